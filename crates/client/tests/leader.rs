//! Tests for leader discovery and failover.

use std::time::{Duration, Instant};

use crate::fake::{FakeNode, cluster_status, dead_address, long_timeouts};
use dwell_client::{Client, Consistency, Declared, Error, PublishMessage, PublisherOptions, QueueSettings};

async fn declare(client: &Client, queue: &str) -> Result<Declared, Error> {
    client.declare_queue(queue, QueueSettings::default()).await
}

#[tokio::test]
async fn calls_go_to_the_leader_that_a_response_names() {
    let follower = FakeNode::start().await;
    let leader = FakeNode::start().await;
    follower.script.lock().leader = Some(leader.address.clone());
    let client = Client::connect_with([&follower.address], long_timeouts()).unwrap();
    declare(&client, "first").await.unwrap();
    declare(&client, "second").await.unwrap();
    assert_eq!(follower.script.lock().declared, ["first"]);
    assert_eq!(leader.script.lock().declared, ["second"]);
}

#[tokio::test]
async fn calls_avoid_a_discovered_node_that_left_the_cluster() {
    for replacement in [None, Some("theirs")] {
        let follower = FakeNode::start().await;
        let leader = FakeNode::start().await;
        for node in [&follower, &leader] {
            node.script.lock().leader = Some(leader.address.clone());
            node.script.lock().cluster = Some("ours");
        }
        let client = Client::connect_with([&follower.address], long_timeouts()).unwrap();
        declare(&client, "first").await.unwrap();
        declare(&client, "second").await.unwrap();
        leader.script.lock().cluster = replacement;
        declare(&client, "third").await.unwrap();
        assert_eq!(follower.script.lock().declared, ["first", "third"]);
        assert_eq!(leader.script.lock().declared, ["second"]);
    }
}

#[tokio::test]
async fn a_new_cluster_without_an_id_is_not_mistaken_for_the_leader() {
    let follower = FakeNode::start().await;
    let mut foreign = FakeNode::start().await;
    let mut status = cluster_status(2, &[(1, &follower.address), (2, &foreign.address)]);
    status.node_id = 2;
    foreign.script.lock().status = Some(status.clone());
    status.node_id = 1;
    status.cluster_id = "ours".into();
    follower.script.lock().status = Some(status);
    follower.script.lock().unavailable = usize::MAX;
    let options = long_timeouts().retry_deadline(Duration::from_millis(300));
    let client = Client::connect_with([&follower.address], options).unwrap();
    assert!(matches!(client.leader_status().await, Err(Error::Unavailable { .. })));
    client.publish_one(PublishMessage::new("q", "astray")).await.unwrap_err();
    assert!(foreign.published.try_recv().is_err());
}

/// Starts the only node of `cluster`.
async fn only_node_of(cluster: &'static str) -> FakeNode {
    let node = FakeNode::start().await;
    become_only_node_of(&node, cluster);
    node
}

fn become_only_node_of(node: &FakeNode, cluster: &'static str) {
    let mut status = cluster_status(1, &[(1, &node.address)]);
    status.node_id = 1;
    status.cluster_id = cluster.into();
    let mut script = node.script.lock();
    script.cluster = Some(cluster);
    script.status = Some(status);
}

#[tokio::test]
async fn waiting_for_a_leader_lasts_until_the_retry_deadline() {
    let deadline = Duration::from_millis(300);
    let client = Client::connect_with([dead_address()], long_timeouts().retry_deadline(deadline)).unwrap();
    let started = Instant::now();
    let error = client.wait_for_leader().await.unwrap_err();
    assert!(matches!(error, Error::Unavailable { deadline: reported, .. } if reported == deadline), "{error:?}");
    assert!(started.elapsed() >= deadline);
}

#[tokio::test]
async fn a_pinned_client_rejects_another_cluster_at_a_configured_address() {
    let first = only_node_of("ours").await;
    let second = only_node_of("ours").await;
    let connect = |pin| Client::connect_with([&first.address, &second.address], long_timeouts().pin_cluster(pin));
    let pinned = connect(true).unwrap();
    let unpinned = connect(false).unwrap();
    for client in [&pinned, &unpinned] {
        assert_eq!(client.discover().await.unwrap().cluster_id, "ours");
    }

    become_only_node_of(&first, "theirs");
    declare(&pinned, "queue").await.unwrap();
    assert_eq!(second.script.lock().declared, ["queue"]);
    assert!(matches!(pinned.cluster_status(&first.address).await, Err(Error::Unavailable { .. })));
    assert_eq!(pinned.leader_status().await.unwrap().cluster_id, "ours");
    assert_eq!(unpinned.leader_status().await.unwrap().cluster_id, "theirs");
}

#[tokio::test]
async fn leader_hints_are_ignored_without_follow_leader() {
    let follower = FakeNode::start().await;
    let leader = FakeNode::start().await;
    follower.script.lock().leader = Some(leader.address.clone());
    let options = long_timeouts().follow_leader(false);
    let client = Client::connect_with([&follower.address], options).unwrap();
    declare(&client, "first").await.unwrap();
    declare(&client, "second").await.unwrap();
    assert_eq!(follower.script.lock().declared, ["first", "second"]);
}

#[tokio::test]
async fn a_stream_goes_to_the_leader_that_the_cluster_names() {
    let follower = FakeNode::start().await;
    let mut leader = FakeNode::start().await;
    follower.script.lock().status = Some(cluster_status(2, &[(1, &follower.address), (2, &leader.address)]));
    let client = Client::connect_with([&follower.address], long_timeouts()).unwrap();
    let publisher = client.publisher(PublisherOptions::default());
    let _confirm = publisher.publish(vec![PublishMessage::new("q", "body")]).await.unwrap();
    let mut session = leader.publish_session().await;
    assert_eq!(session.request().await.publish.unwrap().messages.len(), 1);
    assert!(client.addresses().contains(&leader.address));
}

#[tokio::test]
async fn a_stream_moves_when_its_response_names_another_leader() {
    let mut follower = FakeNode::start().await;
    let mut leader = FakeNode::start().await;
    follower.script.lock().leader = Some(leader.address.clone());
    let client = Client::connect_with([&follower.address], long_timeouts()).unwrap();
    let publisher = client.publisher(PublisherOptions::default());
    let _confirm = publisher.publish(vec![PublishMessage::new("q", "body")]).await.unwrap();
    let _first = follower.publish_session().await;
    let mut second = leader.publish_session().await;
    assert_eq!(second.request().await.publish.unwrap().producer.unwrap().sequence, 1);
}

#[tokio::test]
async fn retries_honor_the_retry_after_hint() {
    let node = FakeNode::start().await;
    node.script.lock().unavailable = 2;
    node.script.lock().retry_after_ms = Some(80);
    let client = Client::connect_with([&node.address], long_timeouts()).unwrap();
    let began = Instant::now();
    declare(&client, "q").await.unwrap();
    assert!(began.elapsed() >= Duration::from_millis(160), "{:?}", began.elapsed());
}

#[tokio::test]
async fn calls_fail_over_when_the_leader_dies() {
    let mut leader = FakeNode::start().await;
    let other = FakeNode::start().await;
    leader.script.lock().leader = Some(leader.address.clone());
    other.script.lock().leader = Some(leader.address.clone());
    let client = Client::connect_with([&leader.address, &other.address], long_timeouts()).unwrap();
    // Call twice, because only the second call is guaranteed to go to the leader.
    declare(&client, "before").await.unwrap();
    declare(&client, "before").await.unwrap();
    assert!(!leader.script.lock().declared.is_empty());
    leader.kill();
    declare(&client, "after").await.unwrap();
    assert!(other.script.lock().declared.contains(&"after".to_owned()));
}

#[tokio::test]
async fn after_the_deadline_the_error_says_whether_anything_was_sent() {
    let options = long_timeouts().retry_deadline(Duration::from_secs(6));
    let nowhere = Client::connect_with([dead_address()], options.clone()).unwrap();
    let node = FakeNode::start().await;
    node.script.lock().unavailable = usize::MAX;
    let client = Client::connect_with([&node.address], options).unwrap();
    let answers = tokio::join!(declare(&nowhere, "q"), declare(&client, "q"));
    assert!(matches!(answers, (Err(Error::Unavailable { .. }), Err(Error::Timeout { .. }))), "{answers:?}");
}

#[tokio::test]
async fn retried_delete_of_a_missing_queue_has_an_unknown_outcome() {
    let node = FakeNode::start().await;
    let client = Client::connect_with([&node.address], long_timeouts()).unwrap();
    assert!(matches!(client.delete_queue("q", false, false).await, Err(Error::NotFound(_))));
    node.script.lock().unavailable = 1;
    assert!(matches!(client.delete_queue("q", false, false).await, Err(Error::Unknown(_))));
}

#[tokio::test]
async fn stale_reads_set_metadata_and_lists_fetch_all_pages() {
    let node = FakeNode::start().await;
    let client = Client::connect_with([&node.address], long_timeouts()).unwrap();
    client.queue_counts("q").await.unwrap();
    let stale = client.with_consistency(Consistency::Stale);
    let names: Vec<_> = stale.list_queues("").await.unwrap().into_iter().map(|queue| queue.name).collect();
    assert_eq!(names, ["a", "b"]);
    let stale = Some("stale".to_owned());
    assert_eq!(node.script.lock().consistencies, [None, stale.clone(), stale]);
}

#[tokio::test]
async fn an_ack_distinguishes_lost_from_in_doubt_leases() {
    let node = FakeNode::start().await;
    let client = Client::connect_with([&node.address], long_timeouts()).unwrap();
    let received = client.receive("q", 1, Duration::ZERO).await.unwrap();
    let lease = dwell_proto::v1::Lease { sequence: 1, token: 1 };
    received[0].ack().await.unwrap();
    node.script.lock().ack_answers.push_back(Ok(vec![lease]));
    assert!(matches!(received[0].ack().await, Err(Error::LeaseLost)));
    let lost_answer = Err(tonic::Status::unavailable("the leader is gone"));
    node.script.lock().ack_answers.extend([lost_answer, Ok(vec![lease])]);
    assert!(matches!(received[0].ack().await, Err(Error::Unknown(_))));
    assert_eq!(node.script.lock().acknowledged.len(), 4);
}
