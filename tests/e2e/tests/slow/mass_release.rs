//! Tests the delivery of many messages that are all due in the same second.
//!
//! They are enough for at least ten release entries. The state machine's `scale` tests and the benchmarks use millions.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use dwell_checker::actor::{body, id_of};
use dwell_checker::checkers::Distribution;
use dwell_checker::load::wait_until_drained;
use dwell_client::{Client, ConsumeOptions, Delivery, PublishMessage, PublisherOptions, QueueSettings};
use dwell_test_support::environment::{STEADY, TestCluster, now_ms, now_us};
use futures::StreamExt as _;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

const QUEUE: &str = "mass";
const OTHER_QUEUE: &str = "other";
const MESSAGES: u64 = 60_000;
const BODY_BYTES: usize = 100;
const BATCH: u64 = 1_000;
const PUBLISHERS: u64 = 4;
const CONSUMERS: usize = 4;
const CREDIT: u32 = 1_000;
const CONSUMED_WITHIN: Duration = Duration::from_secs(600);
const MEMORY_BYTES_MAX: u64 = 1 << 30;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_messages_due_in_one_second_are_consumed_and_do_not_stall_other_queues() {
    let (cluster, client, due_second) = filled().await;

    let prober = Prober::start(cluster.client_addresses());
    let seen = Arc::new(Seen::new());
    let consumers = consume(&client, &seen).await;
    let due = Instant::now() + Duration::from_millis((due_second * 1000).saturating_sub(now_ms()));
    wait_until_consumed(&cluster, &seen, due).await;
    let took = due.elapsed();
    println!("consumed all messages {took:?} after they were due");
    wait_until_drained(&client, QUEUE).await.unwrap();
    let confirms = prober.stop(due_second * 1000 * 1000);
    drop(consumers);

    println!("confirm latency on the other queue, in ms: {confirms:?}");
    println!("delivered early: {}, delivered more than once: {}", seen.early(), seen.repeated());
    for node in cluster.nodes() {
        let peak = node.memory_peak_bytes().unwrap();
        println!("node {}: at most {} MiB resident", node.id(), peak >> 20);
        assert!(peak < MEMORY_BYTES_MAX, "node {} used {peak} bytes", node.id());
    }
    assert_eq!((seen.early(), seen.repeated()), (0, 0));
    assert!(confirms.count > 0, "no confirms were measured");
    // Check that publishing was not blocked while the messages were becoming ready. A blocked publish would have taken
    // almost as long as the whole release.
    assert!(confirms.max / 1000.0 < took.as_secs_f64() / 2.0, "a confirm took {} ms of {took:?}", confirms.max);
}

/// Starts a cluster and schedules all messages, making sure that none becomes due in the meantime. Returns the cluster,
/// a client and the due time in Unix seconds.
async fn filled() -> (TestCluster, Client, u64) {
    let mut max_wait = 1;
    loop {
        let cluster = TestCluster::start(&STEADY).await.unwrap();
        let client = cluster.client();
        for queue in [QUEUE, OTHER_QUEUE] {
            client.declare_queue(queue, QueueSettings::default()).await.unwrap();
        }
        let due_second = due_second(&client, max_wait).await;
        let published_from = Instant::now();
        publish_all(&client, due_second).await;
        println!("published {MESSAGES} in {:?}", published_from.elapsed());
        let counts = client.queue_counts(QUEUE).await.unwrap();
        if now_ms() < due_second * 1000 {
            assert_eq!((counts.scheduled, counts.ready), (MESSAGES, 0));
            return (cluster, client, due_second);
        }
        println!("publishing ran past the due time; retrying with a larger margin");
        max_wait += 1;
    }
}

/// Estimates when all messages will have been published, as a Unix time in seconds. The estimate is extrapolated from a
/// sample and includes a safety margin.
async fn due_second(client: &Client, max_wait: u32) -> u64 {
    const SAMPLE: u64 = MESSAGES / 10;
    client.declare_queue("sample", QueueSettings::default()).await.unwrap();
    let started = Instant::now();
    publish_range(client.clone(), "sample", 0..SAMPLE, now_ms() / 1000 + 3_600).await;
    let forecast = started.elapsed() * u32::try_from(MESSAGES / SAMPLE).unwrap();
    println!("a sample of {SAMPLE} took {:?}: all should take about {forecast:?}", started.elapsed());
    client.delete_queue("sample", false, false).await.unwrap();
    now_ms() / 1000 + (forecast * 2 * max_wait).as_secs() + 3
}

async fn publish_all(client: &Client, due_second: u64) {
    let each = MESSAGES / PUBLISHERS;
    let mut publishers = JoinSet::new();
    for publisher in 0..PUBLISHERS {
        let range = publisher * each..(publisher + 1) * each;
        publishers.spawn(publish_range(client.clone(), QUEUE, range, due_second));
    }
    publishers.join_all().await;
}

/// Publishes one message for each number in `range`. The due times are spread over the one-second interval given by
/// `due_second`.
async fn publish_range(client: Client, queue: &'static str, range: std::ops::Range<u64>, due_second: u64) {
    let publisher = client.publisher(PublisherOptions::default());
    let batches = range.clone().step_by(BATCH as usize).map(|first| {
        let numbers = first..(first + BATCH).min(range.end);
        numbers
            .map(|number| {
                let due_ms = i64::try_from(due_second * 1000 + number % 1000).unwrap();
                PublishMessage::new(queue, body(number, BODY_BYTES)).due_at_ms(due_ms)
            })
            .collect::<Vec<_>>()
    });
    // Limit the number of in-flight batches to bound the client's memory usage. Each batch is large enough to fill a
    // log entry.
    let mut confirms =
        futures::stream::iter(batches).map(|batch| async { publisher.publish(batch).await.unwrap().await }).buffered(8);
    while let Some(confirmed) = confirms.next().await {
        confirmed.unwrap();
    }
}

/// Delivery counts per message, and the number of early deliveries.
struct Seen {
    deliveries: Vec<AtomicU64>,
    distinct: AtomicUsize,
    early: AtomicUsize,
}

impl Seen {
    fn new() -> Self {
        let deliveries = (0..MESSAGES).map(|_| AtomicU64::new(0)).collect();
        Self { deliveries, distinct: AtomicUsize::new(0), early: AtomicUsize::new(0) }
    }

    fn record(&self, number: u64, due_at_ms: i64, received_at_us: u64) {
        if received_at_us < u64::try_from(due_at_ms).unwrap() * 1000 {
            self.early.fetch_add(1, Ordering::Relaxed);
        }
        if self.deliveries[usize::try_from(number).unwrap()].fetch_add(1, Ordering::Relaxed) == 0 {
            self.distinct.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn distinct(&self) -> usize {
        self.distinct.load(Ordering::Relaxed)
    }

    fn early(&self) -> usize {
        self.early.load(Ordering::Relaxed)
    }

    fn repeated(&self) -> usize {
        self.deliveries.iter().filter(|count| count.load(Ordering::Relaxed) > 1).count()
    }
}

/// Starts consumers that acknowledge every message. Dropping the result stops them.
async fn consume(client: &Client, seen: &Arc<Seen>) -> JoinSet<()> {
    let mut consumers = JoinSet::new();
    for _ in 0..CONSUMERS {
        let options = ConsumeOptions::default().credit(CREDIT);
        let consumer = client.consume(QUEUE, options).await.unwrap();
        let seen = seen.clone();
        consumers.spawn(consumer.ready_chunks(CREDIT as usize / 4).for_each_concurrent(None, move |deliveries| {
            let deliveries: Vec<Delivery> = deliveries.into_iter().map(Result::unwrap).collect();
            let received_at_us = now_us();
            for delivery in &deliveries {
                seen.record(id_of(&delivery.message.body).unwrap(), delivery.due_at_ms, received_at_us);
            }
            async move {
                // If the host stalls, the connection can break before these acknowledgements are confirmed. The test
                // still verifies them at the end, by checking that the queue is empty.
                let acknowledged = Delivery::ack_all(&deliveries).await;
                assert!(matches!(acknowledged, Ok(()) | Err(dwell_client::Error::Unknown(_))), "{acknowledged:?}");
            }
        }));
    }
    consumers
}

async fn wait_until_consumed(cluster: &TestCluster, seen: &Seen, due: Instant) {
    tokio::time::sleep_until(due).await;
    let mut ticks = tokio::time::interval(Duration::from_millis(100));
    for tick in 0.. {
        ticks.tick().await;
        if seen.distinct() == MESSAGES as usize {
            return;
        }
        if tick % 100 == 0 {
            println!("{} s after due: {} consumed", due.elapsed().as_secs(), seen.distinct());
        }
        assert!(cluster.nodes().iter().all(|node| node.is_running()), "a node died");
        assert!(due.elapsed() < CONSUMED_WITHIN, "only {} of {MESSAGES} messages arrived", seen.distinct());
    }
}

/// A publisher that measures confirm latency by sending one message at a time to a separate queue. It has its own
/// thread and connections, so that the load on the main client does not distort the measurement.
struct Prober {
    stop: watch::Sender<bool>,
    thread: std::thread::JoinHandle<Vec<(u64, u64)>>,
}

impl Prober {
    fn start(addresses: Vec<String>) -> Self {
        let (stop, stopped) = watch::channel(false);
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(probe(addresses, stopped))
        });
        Self { stop, thread }
    }

    /// Stops the prober and returns the confirm latencies of messages sent at or after `from_us`.
    fn stop(self, from_us: u64) -> Distribution {
        self.stop.send_replace(true);
        let mut measured = self.thread.join().unwrap();
        measured.retain(|(sent_at_us, _)| *sent_at_us >= from_us);
        measured.sort_by_key(|(_, took_us)| std::cmp::Reverse(*took_us));
        for (sent_at_us, took_us) in measured.iter().take(5) {
            println!("{} ms after due a confirm took {} ms", (sent_at_us - from_us) / 1000, took_us / 1000);
        }
        Distribution::of(measured.into_iter().map(|(_, took_us)| took_us as f64 / 1000.0).collect())
    }
}

async fn probe(addresses: Vec<String>, stopped: watch::Receiver<bool>) -> Vec<(u64, u64)> {
    let client = Client::connect(addresses).unwrap();
    let publisher = client.publisher(PublisherOptions::default());
    let mut measured = Vec::new();
    let mut ticks = tokio::time::interval(Duration::from_millis(20));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !*stopped.borrow() {
        ticks.tick().await;
        let sent_at_us = now_us();
        let started = Instant::now();
        let message = PublishMessage::new(OTHER_QUEUE, body(0, BODY_BYTES));
        publisher.publish(vec![message]).await.unwrap().await.unwrap();
        measured.push((sent_at_us, started.elapsed().as_micros() as u64));
    }
    measured
}
