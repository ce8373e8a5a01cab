//! Tests a failover in which the leader freezes after leasing a message but before sending it to the consumer.

use std::time::Duration;

use dwell_client::{BrowseOptions, Client, MessageState, MutationOutcome, Target};
use dwell_proto::v1::consume_response::Response;
use dwell_proto::v1::{Attach, PublishMessage, QueueSettings};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, until};
use dwell_test_support::raw::{RawClient, RawConsumer, message};

const QUEUE: &str = "work";
/// The number of messages to publish. This is more than a connection can buffer if the client stops reading.
const MESSAGES: usize = 300;
const BODY_BYTES: usize = 64 * 1024;
/// The HTTP/2 flow control window. It is smaller than one message, so the server cannot finish sending any message
/// until the consumer starts reading.
const WINDOW_BYTES: u32 = 16 * 1024;
/// The minimum time to keep a process paused. A node detects pauses of one second or more.
const SILENCE: Duration = Duration::from_millis(1200);

/// A cluster that has failed over from a paused leader. The paused node still has unsent deliveries.
struct Fixture {
    cluster: TestCluster,
    frozen: u64,
    /// The consumer that the unsent deliveries are addressed to.
    consumer: RawConsumer,
    /// A client for the nodes that are still running.
    others: Client,
}

/// Delivers [`MESSAGES`] ungrouped messages and the first of two grouped messages to a consumer, then pauses the leader
/// and waits for the failover.
async fn freeze() -> Fixture {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let frozen = cluster.leader(READY_TIMEOUT).await.unwrap();
    let address = cluster.node(frozen).unwrap().client_address();
    let mut raw = RawClient::connect_with_window(&address, Some(WINDOW_BYTES)).await.unwrap();
    raw.declare(QUEUE, QueueSettings::default()).await.unwrap();
    for _ in 0..MESSAGES / 10 {
        raw.publish(vec![message(QUEUE, vec![7; BODY_BYTES], None); 10]).await.unwrap();
    }
    let grouped = ["first", "second"].map(|body| PublishMessage { group: "g".into(), ..message(QUEUE, body, None) });
    raw.publish(grouped.into()).await.unwrap();
    // The consumer does not read its deliveries, so they queue up on the leader once the connection's buffers are full.
    let attach = Attach { queue: QUEUE.into(), credit: 1000, session_timeout_ms: 100, ..Default::default() };
    let consumer = raw.attach(attach).await.unwrap();
    let others = Client::connect(cluster.client_addresses()).unwrap();
    let all_leased = async || others.queue_counts(QUEUE).await.unwrap().leased == MESSAGES as u64 + 1;
    until("all messages are leased", all_leased).await;

    cluster.node(frozen).unwrap().pause().unwrap();
    let another_leads = async || {
        let statuses = cluster.statuses().await;
        statuses.iter().any(|status| status.leader_id.is_some_and(|leader| leader != frozen))
    };
    until("another node is the leader", another_leads).await;
    let all_ready = async || others.queue_counts(QUEUE).await.is_ok_and(|counts| counts.leased == 0);
    until("the consumer's messages are requeued", all_ready).await;
    Fixture { cluster, frozen, consumer, others }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumed_leader_sends_no_recalled_messages() {
    let Fixture { cluster, frozen, mut consumer, others } = freeze().await;
    let page =
        others.browse_page(QUEUE, MessageState::Ready, &BrowseOptions::default(), Default::default()).await.unwrap();
    let sequences: Vec<u64> = page.messages.iter().map(|stored| stored.handle.as_ref().unwrap().sequence).collect();
    let recalled = others.recall(Target::sequences(QUEUE, sequences)).await.unwrap();
    assert!(recalled.mutated.iter().all(|mutated| mutated.outcome == MutationOutcome::Revoked), "{recalled:?}");
    assert!(!recalled.mutated.is_empty());

    assert!(consumer.deliveries_within(SILENCE).await.is_none(), "no message should fit in the window");
    cluster.node(frozen).unwrap().resume().unwrap();
    while let Ok(response) = consumer.next().await {
        if let Response::Deliveries(stale) = response {
            panic!("{} stale deliveries were sent", stale.deliveries.len());
        }
    }
    let (_, metrics) = cluster.node(frozen).unwrap().http_get("/metrics").await.unwrap();
    assert!(metrics.contains("dwell_connections_fenced_total 1"), "the connection should have been fenced");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumed_leader_that_was_not_replaced_keeps_its_consumers() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let node = &cluster.nodes()[0];
    let mut raw = RawClient::connect(&node.client_address()).await.unwrap();
    raw.declare(QUEUE, QueueSettings::default()).await.unwrap();
    let mut consumer = raw.attach(Attach { queue: QUEUE.into(), credit: 1, ..Default::default() }).await.unwrap();
    node.pause().unwrap();
    assert!(consumer.is_silent(SILENCE).await);
    node.resume().unwrap();
    raw.publish(vec![message(QUEUE, "afterwards", None)]).await.unwrap();
    consumer.take(1).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumed_leader_does_not_deliver_a_group_to_a_second_consumer() {
    let Fixture { cluster, frozen, mut consumer, others } = freeze().await;
    let second = 'found: loop {
        for delivery in others.receive(QUEUE, 100, READY_TIMEOUT).await.unwrap() {
            if delivery.message.body == "second" {
                break 'found delivery;
            }
            delivery.ack().await.unwrap();
        }
    };
    cluster.node(frozen).unwrap().resume().unwrap();
    while let Ok(response) = consumer.next().await {
        let Response::Deliveries(stale) = response else { continue };
        let first = stale.deliveries.iter().find(|delivery| delivery.message.as_ref().unwrap().body == "first");
        let counts = first.map(|first| (first.attempt, second.attempt));
        assert_eq!(counts, None, "both messages of the group are in flight (delivery counts shown)");
    }
}
