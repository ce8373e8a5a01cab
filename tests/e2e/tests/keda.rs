//! Tests that the KEDA scaler's metric rises before messages are due, and stays available when there is no leader.

use std::time::{Duration, Instant};

use dwell_client::{NewTime, Target};
use dwell_proto::externalscaler::external_scaler_client::ExternalScalerClient;
use dwell_proto::externalscaler::{GetMetricsRequest, IsActiveResponse, ScaledObjectRef};
use dwell_proto::v1::{AckRequest, QueueSettings, ReceiveRequest};
use dwell_test_support::environment::{READY_TIMEOUT, STEADY, TestCluster, now_ms};
use dwell_test_support::raw::{RawClient, message, to_lease};
use tonic::transport::{Channel, Endpoint};
use tonic::{Status, Streaming};

const QUEUE: &str = "renderings";
const METRIC: &str = "dwell-messages";
/// A timeout that is much longer than both the follower's replication lag and the scaler stream's polling interval.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a reference to a KEDA `ScaledObject` that counts the messages due within `lead_time`.
fn object(lead_time: &str) -> ScaledObjectRef {
    let metadata = [("queue", QUEUE), ("messagesPerReplica", "5"), ("leadTime", lead_time)];
    let scaler_metadata = metadata.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    ScaledObjectRef { name: "renderers".into(), namespace: "default".into(), scaler_metadata }
}

#[derive(Clone)]
struct Scaler(ExternalScalerClient<Channel>);

impl Scaler {
    /// Creates a client that connects only to the node at `address`.
    fn of(address: &str) -> Scaler {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        Scaler(ExternalScalerClient::new(endpoint.connect_lazy()))
    }

    async fn messages(&mut self, lead_time: &str) -> Result<f64, Status> {
        let scaled_object_ref = Some(object(lead_time));
        let request = GetMetricsRequest { scaled_object_ref, metric_name: METRIC.into() };
        Ok(self.0.get_metrics(request).await?.into_inner().metric_values[0].metric_value_float)
    }

    async fn is_active(&mut self, lead_time: &str) -> bool {
        self.0.is_active(object(lead_time)).await.unwrap().into_inner().result
    }

    /// Polls until the scaler reports `expected` messages, then returns the current Unix time in milliseconds.
    async fn until_messages(&mut self, lead_time: &str, expected: f64) -> u64 {
        let started = Instant::now();
        loop {
            let found = self.messages(lead_time).await;
            if found.as_ref().is_ok_and(|found| *found == expected) {
                return now_ms();
            }
            assert!(started.elapsed() < TIMEOUT, "expected {expected} messages within {lead_time}, got {found:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

async fn change(stream: &mut Streaming<IsActiveResponse>) -> bool {
    let next = tokio::time::timeout(TIMEOUT, stream.message()).await;
    next.expect("timed out waiting for an update").unwrap().expect("the stream ended").result
}

/// Returns the node IDs of the leader and of one follower.
async fn leader_and_follower(cluster: &TestCluster) -> (u64, u64) {
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    (leader, leader % 3 + 1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_reports_work_before_it_is_due() {
    const DELAY_MS: i64 = 70_000;
    const LEAD_MS: u64 = 60_000;
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let (leader, follower) = leader_and_follower(&cluster).await;
    let mut client = RawClient::connect(&cluster.node(leader).unwrap().client_address()).await.unwrap();
    let mut scaler = Scaler::of(&cluster.node(follower).unwrap().client_address());
    client.declare(QUEUE, QueueSettings::default()).await.unwrap();
    scaler.until_messages("1m", 0.0).await;
    let mut stream = scaler.0.stream_is_active(object("1m")).await.unwrap().into_inner();
    assert!(!change(&mut stream).await);

    // These messages are replicated to the follower, but the scaler does not count them. They are due in an hour, and
    // the scaler looks only one minute ahead.
    let later = (0..20).map(|number| message(QUEUE, number.to_string(), Some(3_600_000))).collect();
    client.publish(later).await.unwrap();
    scaler.until_messages("2h", 20.0).await;
    assert_eq!((scaler.messages("1m").await.unwrap(), scaler.is_active("1m").await), (0.0, false));

    let before_ms = now_ms();
    let soon = (0..20).map(|number| message(QUEUE, number.to_string(), Some(DELAY_MS))).collect();
    let soon = client.publish(soon).await.unwrap();
    // The test and the nodes share a clock, so this is a lower bound on the due time.
    let due_ms = before_ms + DELAY_MS.unsigned_abs();
    assert!(change(&mut stream).await);
    let rose_ms = scaler.until_messages("1m", 20.0).await;
    assert!(rose_ms >= due_ms - LEAD_MS, "the metric rose {} ms before the due time", due_ms - rose_ms);
    let counts = client.counts(QUEUE).await.unwrap();
    assert_eq!((counts.scheduled, counts.ready), (40, 0), "the metric should rise before the messages are due");

    // Make the messages due and lease them. The metric must count leased messages, or KEDA would scale down workers
    // that are still busy.
    let sequences = soon.iter().map(|published| published.handle.as_ref().unwrap().sequence);
    let planner = cluster.client();
    planner.reschedule(Target::sequences(QUEUE, sequences), NewTime::delay(Duration::ZERO)).await.unwrap();
    let receive = ReceiveRequest { queue: QUEUE.into(), messages_max: 20, wait_ms: 30_000, ..Default::default() };
    let mut held = Vec::new();
    while held.len() < 20 {
        held.extend(client.messages.receive(receive.clone()).await.unwrap().into_inner().deliveries);
    }
    assert_eq!(scaler.messages("1m").await.unwrap(), 20.0);
    assert!(scaler.is_active("1m").await);
    let leases = held.iter().map(to_lease).collect();
    client.messages.ack(AckRequest { queue: QUEUE.into(), leases }).await.unwrap();
    assert!(!change(&mut stream).await);
    scaler.until_messages("1m", 0.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_are_served_during_failover_and_without_a_leader() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (leader, follower) = leader_and_follower(&cluster).await;
    let other = 6 - leader - follower;
    let mut client = RawClient::connect(&cluster.node(leader).unwrap().client_address()).await.unwrap();
    let mut scaler = Scaler::of(&cluster.node(follower).unwrap().client_address());
    client.declare(QUEUE, QueueSettings::default()).await.unwrap();
    let mut messages = vec![message(QUEUE, "ready", None); 3];
    messages.push(message(QUEUE, "soon", Some(6_000)));
    messages.push(message(QUEUE, "late", Some(3_600_000)));
    client.publish(messages).await.unwrap();
    scaler.until_messages("2h", 5.0).await;
    let mut stream = scaler.0.stream_is_active(object("2h")).await.unwrap().into_inner();
    assert!(change(&mut stream).await);

    // Kill the other two nodes, so that no leader can be elected.
    let (first, second) = tokio::join!(cluster.node(leader).unwrap().kill(), cluster.node(other).unwrap().kill());
    first.and(second).unwrap();
    assert_eq!(scaler.messages("2h").await.unwrap(), 5.0);
    assert!(scaler.is_active("2h").await);
    // The metric includes a message once it is due, even if there is no leader to mark it as ready.
    scaler.until_messages("0s", 4.0).await;
    let silent = tokio::time::timeout(Duration::from_secs(2), stream.message()).await;
    assert!(silent.is_err(), "the stream should stay open without updates, got {silent:?}");

    // Once quorum is restored, a leader is elected and the metric reflects new messages.
    cluster.node(leader).unwrap().start().unwrap();
    let address = cluster.node(follower).unwrap().client_address();
    let mut client = RawClient::connect(&address).await.unwrap();
    let started = Instant::now();
    while let Err(status) = client.publish(vec![message(QUEUE, "more", None)]).await {
        assert!(started.elapsed() < READY_TIMEOUT, "{status}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // The message may be stored more than once, because the retries had no producer sequence number for deduplication.
    let started = Instant::now();
    while scaler.messages("2h").await.unwrap() < 6.0 {
        assert!(started.elapsed() < TIMEOUT, "{:?}", scaler.messages("2h").await);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_streams_do_not_block_shutdown() {
    // Set a very long shutdown timeout, so that the test fails if the node waits for the timeout before stopping.
    let cluster = TestCluster::start_nodes(1, &[("DWELL_SHUTDOWN_TIMEOUT_MS", "600000")]).await.unwrap();
    let node = cluster.node(1).unwrap();
    let mut client = RawClient::connect(&node.client_address()).await.unwrap();
    client.declare(QUEUE, QueueSettings::default()).await.unwrap();
    let mut scaler = Scaler::of(&node.client_address());
    let mut stream = scaler.0.stream_is_active(object("4s")).await.unwrap().into_inner();
    assert!(!change(&mut stream).await);
    node.stop().await.unwrap();
    assert!(stream.message().await.unwrap().is_none(), "the stream should end without an error");
}
