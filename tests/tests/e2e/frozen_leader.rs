//! A leader stands still between leasing a message and sending it, and is replaced meanwhile.

use std::time::Duration;

use dwell_client::{BrowseOptions, Client, MessageState, RevisionOutcome, Target};
use dwell_proto::v1::consume_response::Response;
use dwell_proto::v1::{Attach, PublishMessage, QueueSettings};
use dwell_tests::environment::{READY_TIMEOUT, TestCluster, until};
use dwell_tests::raw::{RawClient, RawConsumer, message};

const QUEUE: &str = "work";
/// More than a connection takes on the way for a client that does not read.
const MESSAGES: usize = 300;
const BODY_BYTES: usize = 64 * 1024;
/// Less than a message: whichever arrives whole was sent after the consumer began to read.
const WINDOW_BYTES: u32 = 16 * 1024;
/// So long a process is kept standing at least: it takes a second for a standstill.
const SILENCE: Duration = Duration::from_millis(1200);

/// A leader that stands still and has been replaced, with deliveries that it has not sent.
struct Scene {
    cluster: TestCluster,
    frozen: u64,
    /// Whom they were meant for.
    consumer: RawConsumer,
    /// Of the other nodes.
    others: Client,
}

/// Leases [`MESSAGES`] and, behind them, the first of an ordering group of two.
async fn freeze() -> Scene {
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
    // It is leased all of them, and reads none: what does not fit into its connection waits in the leader.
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
    until("another node leads", another_leads).await;
    let all_ready = async || others.queue_counts(QUEUE).await.is_ok_and(|counts| counts.leased == 0);
    until("what the consumer held is there again", all_ready).await;
    Scene { cluster, frozen, consumer, others }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_that_was_recalled_while_a_leader_stood_still_is_sent_by_it_afterwards() {
    let Scene { cluster, frozen, mut consumer, others } = freeze().await;
    let page =
        others.browse_page(QUEUE, MessageState::Ready, &BrowseOptions::default(), Default::default()).await.unwrap();
    let sequences: Vec<u64> = page.messages.iter().map(|stored| stored.handle.as_ref().unwrap().sequence).collect();
    let recalled = others.recall(Target::sequences(QUEUE, sequences)).await.unwrap();
    assert!(recalled.revised.iter().all(|revised| revised.outcome == RevisionOutcome::Done), "{recalled:?}");
    assert!(!recalled.revised.is_empty());

    assert!(consumer.deliveries_within(SILENCE).await.is_none(), "no message fits into the window");
    cluster.node(frozen).unwrap().resume().unwrap();
    while let Ok(response) = consumer.next().await {
        if let Response::Deliveries(stale) = response {
            panic!("{} messages were sent", stale.deliveries.len());
        }
    }
    let (_, metrics) = cluster.node(frozen).unwrap().http_get("/metrics").await.unwrap();
    assert!(metrics.contains("dwell_connections_fenced_total 1"), "the stream has ended for another reason");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_stood_still_and_was_not_replaced_keeps_its_consumers() {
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
async fn a_leader_that_stood_still_sets_no_second_consumer_to_work_on_a_group() {
    let Scene { cluster, frozen, mut consumer, others } = freeze().await;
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
        let counts = first.map(|first| (first.delivery_count, second.delivery_count));
        assert_eq!(counts, None, "both messages of the group are worked on, with these delivery counts");
    }
}
