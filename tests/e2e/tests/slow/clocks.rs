//! Tests that incorrect server clocks do not cause early or stalled deliveries.

use std::fmt;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use dwell_client::{Client, PublishMessage, QueueSettings};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, leader_status, now_ms, until};
use dwell_test_support::wall_clocks::WallClocks;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::sleep;

/// The queue for messages that are due long after the test ends and must not be delivered.
const FAR: &str = "far";
const HOUR: Duration = Duration::from_secs(3600);
const DAYS_300: Duration = Duration::from_secs(300 * 86_400);
/// The queue for messages with a short delay.
const SOON: &str = "soon";
const DELAY_MS: u64 = 2000;
const DELAY: Duration = Duration::from_millis(DELAY_MS);
/// The minimum acceptable latency of a message published with a delay of `DELAY`. It is slightly less than `DELAY`,
/// because cluster time may run up to 3% faster than real time.
const DELAY_MIN: Duration = Duration::from_millis(1900);
/// The maximum acceptable latency of a message published with a delay of `DELAY`, including a margin for clock
/// corrections. A higher latency is tolerated only if messages without a delay also arrive late.
const DELAY_MAX: Duration = Duration::from_millis(2200);
/// The queue for control messages, which have no delay and provide a latency baseline.
const NOW: &str = "now";
const INTERVAL: Duration = Duration::from_millis(250);
/// How long to keep measuring latency after a clock jump, in units of `INTERVAL`. The servers wait before they start
/// adjusting cluster time, so the measurement must outlast that wait.
const CLOCK_STEP_INTERVALS: usize = 64;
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

/// The latencies of messages published with a delay of [`DELAY`]. They are measured in the test process, whose clock is
/// not skewed.
struct Latencies {
    least: Duration,
    half: Duration,
    most: Duration,
    /// The highest latency in the control group, which consists of undelayed messages sent alongside the delayed ones.
    /// This latency serves as a baseline, because disk stalls, CPU stalls and elections affect both kinds of messages.
    control: Duration,
}

impl Latencies {
    fn of(mut all: Vec<Duration>, control: Duration) -> Latencies {
        all.sort_unstable();
        let took = Latencies { least: all[0], half: all[(all.len() - 1) / 2], most: all[all.len() - 1], control };
        assert!(took.least >= DELAY_MIN, "early: {took}");
        // A delayed message can meet two stalls: one when it is published, and another when it is due.
        assert!(took.half <= DELAY_MAX + 2 * took.control, "late: {took}");
        took
    }
}

impl fmt::Display for Latencies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Latencies { least, half, most, control } = self;
        write!(f, "{least:.3?} to {most:.3?}, median {half:.3?}; control messages up to {control:.3?}")
    }
}

/// Publishes one delayed message and measures its latency.
async fn delayed(client: &Client) -> Latencies {
    delays(client, 1, |message| message.delay(DELAY)).await
}

/// Publishes `count` messages in sequence, each due after [`DELAY`], and measures their latencies.
async fn delays(client: &Client, count: usize, due: impl Fn(PublishMessage) -> PublishMessage) -> Latencies {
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
            assert!(oldest < READY_TIMEOUT, "a message delayed by {DELAY:?} was not delivered");
        }
        all
    };
    let ((all, ()), control) = with_control_messages(client, async { tokio::join!(receiving, publishing) }).await;
    Latencies::of(all, control)
}

/// Runs `work` while sending undelayed control messages one at a time. Returns the result of `work` and the highest
/// latency of any control message.
async fn with_control_messages<T>(client: &Client, work: impl Future<Output = T>) -> (T, Duration) {
    let slowest = Mutex::new(Duration::ZERO);
    let sent = Mutex::new(Instant::now());
    let sending = async {
        loop {
            *sent.lock() = Instant::now();
            client.publish_one(PublishMessage::new(NOW, "now")).await.unwrap();
            for delivery in client.receive(NOW, 10, READY_TIMEOUT).await.unwrap() {
                delivery.ack().await.unwrap();
            }
            // Count any oversleep as latency, because the host can also stall during the sleep.
            sleep(INTERVAL / 5).await;
            let took = sent.lock().elapsed() - INTERVAL / 5;
            let mut slowest = slowest.lock();
            *slowest = took.max(*slowest);
        }
    };
    let done = tokio::select! {
        done = work => done,
        () = sending => unreachable!("the control loop never returns"),
    };
    let last = sent.lock().elapsed();
    (done, last.max(*slowest.lock()))
}

/// Asserts that the messages due in an hour and in 300 days are still scheduled.
async fn nothing_far_is_due(client: &Client) {
    let counts = client.queue_counts(FAR).await.unwrap();
    assert_eq!((counts.scheduled, counts.ready, counts.leased), (2, 0, 0), "both messages should still be scheduled");
}

async fn lead(cluster: &TestCluster, client: &Client, node: u64) {
    let leads = async || {
        client.transfer_leader(Some(node)).await.is_ok() && cluster.leader(READY_TIMEOUT).await.unwrap() == node
    };
    until("the node is the leader", leads).await;
}

/// Offsets the leader's clock by `error_ms`, then fails over, makes the original node the leader again, restarts the
/// cluster and corrects the clock. Checks delivery times after each step.
async fn one_wrong_clock(error_ms: i64) {
    let clocks = WallClocks::new().unwrap();
    let cluster = clocks.start(3).await.unwrap();
    let client = cluster.client();
    declare(&client).await;
    delayed(&client).await;

    let wrong = cluster.leader(READY_TIMEOUT).await.unwrap();
    let (crossing, ()) = tokio::join!(delayed(&client), clocks.set(wrong, error_ms));
    println!("during the clock step: {crossing}; afterward: {}", delayed(&client).await);
    nothing_far_is_due(&client).await;

    cluster.node(wrong).unwrap().kill().await.unwrap();
    println!("after a failover: {}", delayed(&client).await);
    cluster.node(wrong).unwrap().start().unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    lead(&cluster, &client, wrong).await;
    println!("with the faulty node as leader again: {}", delayed(&client).await);
    nothing_far_is_due(&client).await;

    cluster.kill_all().await.unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    println!("after a full restart: {}", delayed(&client).await);
    lead(&cluster, &client, wrong).await;
    println!("with the faulty node as leader again: {}", delayed(&client).await);
    nothing_far_is_due(&client).await;

    let (crossing, ()) = tokio::join!(delayed(&client), clocks.set(wrong, 0));
    println!("during the correction: {crossing}; afterward: {}", delayed(&client).await);
    nothing_far_is_due(&client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs libfaketime: `make test-cluster`"]
async fn a_leader_clock_400_days_ahead_causes_no_early_delivery_or_stall() {
    one_wrong_clock(DAYS_400_MS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs libfaketime: `make test-cluster`"]
async fn a_leader_clock_400_days_behind_causes_no_stall() {
    one_wrong_clock(-DAYS_400_MS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs libfaketime: `make test-cluster`"]
async fn leader_clock_errors_do_not_affect_delivery_times() {
    let clocks = WallClocks::new().unwrap();
    let cluster = clocks.start(3).await.unwrap();
    let client = cluster.client();
    declare(&client).await;
    for error_ms in [1000, -1000, YEARS_10_MS, -YEARS_10_MS] {
        let wrong = cluster.leader(READY_TIMEOUT).await.unwrap();
        let at_times = delays(&client, 12, |message| message.due_at_ms((now_ms() + DELAY_MS) as i64));
        let (took, ()) = tokio::join!(at_times, clocks.set(wrong, error_ms));
        nothing_far_is_due(&client).await;
        println!("the leader's clock {error_ms:+} ms: {took}");
        clocks.set(wrong, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs libfaketime: `make test-cluster`"]
async fn a_single_node_restarted_with_a_future_clock_delivers_nothing_early() {
    let clocks = WallClocks::new().unwrap();
    let cluster = clocks.start(1).await.unwrap();
    let client = cluster.client();
    declare(&client).await;
    clocks.set(1, DAYS_400_MS).await;
    cluster.kill_all().await.unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    println!("after a restart: {}", delayed(&client).await);
    nothing_far_is_due(&client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs libfaketime: `make test-cluster`"]
async fn a_clock_step_after_a_reboot_ends_no_delay_until_the_time_is_set() {
    let clocks = WallClocks::new().unwrap();
    let cluster = clocks.start(3).await.unwrap();
    let client = cluster.client();
    declare(&client).await;
    cluster.kill_all().await.unwrap();
    for node in cluster.nodes() {
        // A reboot invalidates the `CLOCK` file, so simulate one by deleting the file. It may not exist if the node was
        // killed soon after starting.
        let removed = std::fs::remove_file(node.data_directory().join("CLOCK")).map_err(|error| error.kind());
        assert!(matches!(removed, Ok(()) | Err(ErrorKind::NotFound)), "{removed:?}");
    }
    cluster.start_all().unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    let clock = async || leader_status(&client).await.clock.unwrap();
    until("the clocks agree", async || clock().await.error_us.is_some()).await;
    join_all((1..=3).map(|id| clocks.set(id, 8 * 3_600_000))).await;
    let is_slewing = async || {
        let clock = clock().await;
        clock.error_us() > 3_600_000_000 && clock.slew_ppm > 0
    };
    until("cluster time slews toward the clocks", is_slewing).await;
    delayed(&client).await;
    nothing_far_is_due(&client).await;

    client.set_cluster_time(None, &clock().await).await.unwrap();
    until("the overdue message is ready", async || client.queue_counts(FAR).await.unwrap().ready == 1).await;
    assert_eq!(clock().await.epoch, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs libfaketime: `make test-cluster`"]
async fn stepping_all_clocks_does_not_affect_delays() {
    let clocks = WallClocks::new().unwrap();
    let cluster = clocks.start(3).await.unwrap();
    let client = cluster.client();
    declare(&client).await;
    let usual = delays(&client, 8, |message| message.delay(DELAY)).await;
    for error_ms in [60_000, -60_000] {
        let stepping = async {
            join_all((1..=3).map(|id| clocks.set(id, error_ms))).await;
        };
        let (took, ()) = tokio::join!(delays(&client, CLOCK_STEP_INTERVALS, |message| message.delay(DELAY)), stepping);
        nothing_far_is_due(&client).await;
        println!("all clocks {error_ms:+} ms: {took}, baseline {usual}");
    }
}
