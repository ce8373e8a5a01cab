//! Clocks of servers are wrong, and nothing that was put off comes early or stands still.

use std::fmt;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use dwell_client::{Client, PublishMessage, QueueSettings};
use dwell_tests::environment::{READY_TIMEOUT, TestCluster, leader_status, now_ms, until};
use dwell_tests::wall_clocks::WallClocks;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::sleep;

/// Where messages stand that are due long after the test, and none of which may come.
const FAR: &str = "far";
const HOUR: Duration = Duration::from_secs(3600);
const DAYS_300: Duration = Duration::from_secs(300 * 86_400);
/// Where messages come from that are due soon.
const SOON: &str = "soon";
const DELAY_MS: u64 = 2000;
const DELAY: Duration = Duration::from_millis(DELAY_MS);
/// Nothing with this delay may come sooner: machine time goes 3 % faster than the true time at most.
const DELAY_MIN: Duration = Duration::from_millis(1900);
/// Later than this comes only what something else than clocks holds up, and that holds up messages without a delay as well.
const DELAY_MAX: Duration = Duration::from_millis(2200);
/// Where messages come from that are due at once.
const NOW: &str = "now";
const INTERVAL: Duration = Duration::from_millis(250);
/// So many of these intervals are more than a server waits before it follows clocks that were set, and some time of
/// following them.
const FOLLOWED: usize = 64;
const DAYS_400_MS: i64 = 400 * 86_400_000;
const YEARS_10_MS: i64 = 3650 * 86_400_000;

async fn declare(client: &Client) {
    for queue in [FAR, SOON, NOW] {
        client.declare_queue(queue, QueueSettings::default()).await.unwrap();
    }
    for delay in [HOUR, DAYS_300] {
        client.publish_one(PublishMessage::new(FAR, "far").delay(delay)).await.unwrap();
    }
}

/// How long messages that were due after [`DELAY`] took by this process's clocks, which nobody sets.
struct Took {
    least: Duration,
    half: Duration,
    most: Duration,
    /// The longest that one without a delay took beside them: what disk, machine and elections did to both.
    control: Duration,
}

impl Took {
    fn of(mut all: Vec<Duration>, control: Duration) -> Took {
        all.sort_unstable();
        let took = Took { least: all[0], half: all[(all.len() - 1) / 2], most: all[all.len() - 1], control };
        assert!(took.least >= DELAY_MIN, "early: {took}");
        assert!(took.half <= DELAY_MAX + took.control, "late: {took}");
        took
    }
}

impl fmt::Display for Took {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Took { least, half, most, control } = self;
        write!(f, "{least:.3?} to {most:.3?}, half of them up to {half:.3?}; without a delay up to {control:.3?}")
    }
}

/// Publishes a message with a delay, and waits for it.
async fn delayed(client: &Client) -> Took {
    delays(client, 1, |message| message.delay(DELAY)).await
}

/// Publishes so many messages that are due after [`DELAY`], one after the other, and waits for them.
async fn delays(client: &Client, count: usize, due: impl Fn(PublishMessage) -> PublishMessage) -> Took {
    let sent = Mutex::new(Vec::new());
    let publishing = async {
        for number in 0..count {
            sent.lock().push(Instant::now());
            client.publish_one(due(PublishMessage::new(SOON, number.to_string()))).await.unwrap();
            sleep(INTERVAL).await;
        }
    };
    let receiving = async {
        let mut all = Vec::new();
        while all.len() < count {
            for delivery in client.receive(SOON, 1, Duration::from_secs(1)).await.unwrap() {
                let number: usize = String::from_utf8_lossy(&delivery.message.body).parse().unwrap();
                all.push(sent.lock()[number].elapsed());
                delivery.ack().await.unwrap();
            }
            let oldest = sent.lock().get(all.len()).map_or(Duration::ZERO, Instant::elapsed);
            assert!(oldest < READY_TIMEOUT, "what is due after {DELAY:?} does not come");
        }
        all
    };
    let ((all, ()), control) = beside(client, async { tokio::join!(receiving, publishing) }).await;
    Took::of(all, control)
}

/// Sends messages without a delay, one after the other, while something else is done. Answers how long the slowest took.
async fn beside<T>(client: &Client, work: impl Future<Output = T>) -> (T, Duration) {
    let (slowest, sent) = (Mutex::new(Duration::ZERO), Mutex::new(Instant::now()));
    let sending = async {
        loop {
            *sent.lock() = Instant::now();
            client.publish_one(PublishMessage::new(NOW, "now")).await.unwrap();
            for delivery in client.receive(NOW, 10, READY_TIMEOUT).await.unwrap() {
                delivery.ack().await.unwrap();
            }
            // The machine may stand still during the pause as well.
            sleep(INTERVAL / 5).await;
            let took = sent.lock().elapsed() - INTERVAL / 5;
            let mut slowest = slowest.lock();
            *slowest = took.max(*slowest);
        }
    };
    let done = tokio::select! {
        done = work => done,
        () = sending => unreachable!("it goes on until the work is done"),
    };
    let last = sent.lock().elapsed();
    (done, last.max(*slowest.lock()))
}

/// What is due in an hour and in 300 days still stands there.
async fn nothing_far_is_due(client: &Client) {
    let counts = client.queue_counts(FAR).await.unwrap();
    assert_eq!((counts.scheduled, counts.ready, counts.leased), (2, 0, 0), "what is due in an hour or in 300 days");
}

async fn lead(cluster: &TestCluster, client: &Client, node: u64) {
    let leads = async || {
        client.transfer_leader(Some(node)).await.is_ok() && cluster.leader(READY_TIMEOUT).await.unwrap() == node
    };
    until("the node leads", leads).await;
}

/// One clock is wrong: while its node leads, when it is killed, when it leads again, when all start anew; and is right
/// again.
async fn one_wrong_clock(error_ms: i64) {
    let clocks = WallClocks::new().unwrap();
    let cluster = clocks.start(3).await.unwrap();
    let client = cluster.client();
    declare(&client).await;
    delayed(&client).await;

    let wrong = cluster.leader(READY_TIMEOUT).await.unwrap();
    let (crossing, ()) = tokio::join!(delayed(&client), clocks.set(wrong, error_ms));
    println!("while it was set wrong {crossing}, afterwards {}", delayed(&client).await);
    nothing_far_is_due(&client).await;

    cluster.node(wrong).unwrap().kill().await.unwrap();
    println!("after a failover {}", delayed(&client).await);
    cluster.node(wrong).unwrap().start().unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    lead(&cluster, &client, wrong).await;
    println!("led by it again {}", delayed(&client).await);
    nothing_far_is_due(&client).await;

    cluster.kill_all().await.unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    println!("after all were killed {}", delayed(&client).await);
    lead(&cluster, &client, wrong).await;
    println!("led by it again {}", delayed(&client).await);
    nothing_far_is_due(&client).await;

    let (crossing, ()) = tokio::join!(delayed(&client), clocks.set(wrong, 0));
    println!("while it was set right {crossing}, afterwards {}", delayed(&client).await);
    nothing_far_is_due(&client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_clock_is_400_days_ahead_makes_nothing_early_and_nothing_stand_still() {
    one_wrong_clock(DAYS_400_MS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_clock_is_400_days_behind_makes_nothing_stand_still() {
    one_wrong_clock(-DAYS_400_MS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_clock_is_wrong_by_a_second_to_ten_years_makes_nothing_early_and_nothing_late() {
    let clocks = WallClocks::new().unwrap();
    let cluster = clocks.start(3).await.unwrap();
    let client = cluster.client();
    declare(&client).await;
    for error_ms in [1000, -1000, 60_000, -60_000, 86_400_000, -86_400_000, YEARS_10_MS, -YEARS_10_MS] {
        let wrong = cluster.leader(READY_TIMEOUT).await.unwrap();
        let at_times = delays(&client, 12, |message| message.deliver_at_ms((now_ms() + DELAY_MS) as i64));
        let (took, ()) = tokio::join!(at_times, clocks.set(wrong, error_ms));
        nothing_far_is_due(&client).await;
        println!("the leader's clock {error_ms:+} ms: {took}");
        clocks.set(wrong, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_alone_that_is_started_again_with_a_clock_400_days_ahead_makes_nothing_early() {
    let clocks = WallClocks::new().unwrap();
    let cluster = clocks.start(1).await.unwrap();
    let client = cluster.client();
    declare(&client).await;
    clocks.set(1, DAYS_400_MS).await;
    cluster.kill_all().await.unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    println!("started again {}", delayed(&client).await);
    nothing_far_is_due(&client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clocks_that_are_set_right_soon_after_all_machines_were_started_make_due_what_was_due_during_the_stop() {
    let clocks = WallClocks::new().unwrap();
    let cluster = clocks.start(3).await.unwrap();
    let client = cluster.client();
    declare(&client).await;
    cluster.kill_all().await.unwrap();
    for node in cluster.nodes() {
        // What a machine that is started anew does not believe. A node that was killed early has not written it yet.
        let removed = std::fs::remove_file(node.data_directory().join("CLOCK")).map_err(|error| error.kind());
        assert!(matches!(removed, Ok(()) | Err(ErrorKind::NotFound)), "{removed:?}");
    }
    cluster.start_all().unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    nothing_far_is_due(&client).await;
    join_all((1..=3).map(|id| clocks.set(id, 8 * 3_600_000))).await;
    until("what is due in an hour is due", async || client.queue_counts(FAR).await.unwrap().ready == 1).await;
    assert_eq!(leader_status(&client).await.clock.unwrap().settings, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clocks_that_are_all_stepped_by_a_minute_make_nothing_early_and_nothing_late_by_it() {
    let clocks = WallClocks::new().unwrap();
    let cluster = clocks.start(3).await.unwrap();
    let client = cluster.client();
    declare(&client).await;
    let usual = delays(&client, 8, |message| message.delay(DELAY)).await;
    for error_ms in [60_000, -60_000] {
        let stepping = async {
            join_all((1..=3).map(|id| clocks.set(id, error_ms))).await;
        };
        let (took, ()) = tokio::join!(delays(&client, FOLLOWED, |message| message.delay(DELAY)), stepping);
        nothing_far_is_due(&client).await;
        println!("all clocks {error_ms:+} ms: {took}, usually {usual}");
    }
}
