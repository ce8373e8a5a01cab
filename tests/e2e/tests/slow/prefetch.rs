//! Tests that lookups in a backlog that is not cached read their files before they are applied.

use std::time::Duration;

use dwell_client::{Client, ConflictAction, MutationOutcome, PublishMessage, PublisherOptions, QueueSettings, Target};
use dwell_local_cluster::LocalNode;
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, assert_equal_digests};
use futures::StreamExt as _;

/// The number of messages per queue. They fill about as many blocks as there are lookups.
const MESSAGES: u64 = 50_000;
const LOOKUPS: u64 = 500;
const FILE_READS_MAX: u64 = LOOKUPS / 5;
const MONTH_SECONDS: u64 = 30 * 86_400;

fn order(queue: &str, number: u64) -> PublishMessage {
    let delay = Duration::from_secs(3600 + number * 1_000_003 % MONTH_SECONDS);
    PublishMessage::new(queue, vec![0; 100]).message_id(format!("order-{number}")).delay(delay)
}

fn looked_up() -> impl Iterator<Item = u64> {
    (0..LOOKUPS).map(|lookup| lookup * (MESSAGES / LOOKUPS))
}

/// Fills a queue, and moves its rows to files whose blocks are not cached.
async fn fill(cluster: &TestCluster, queue: &str) {
    let client = cluster.client();
    client.declare_queue(queue, QueueSettings::default()).await.unwrap();
    for first in (0..MESSAGES).step_by(1000) {
        client.publish((first..first + 1000).map(|number| order(queue, number)).collect()).await.unwrap();
    }

    assert_equal_digests(&client, 3).await;
    for address in cluster.client_addresses() {
        client.create_snapshot(&address).await.unwrap();
    }
}

async fn file_reads(node: &LocalNode) -> u64 {
    let (_, text) = node.http_get("/metrics").await.unwrap();
    let value = text.lines().find_map(|line| line.strip_prefix("dwell_apply_file_reads_total "));
    value.unwrap().parse().unwrap()
}

/// Runs `work`, and checks the file reads with which the leader and each follower apply it.
async fn assert_prefetched(cluster: &TestCluster, what: &str, work: impl Future<Output = ()>) {
    let mut before = Vec::new();
    for node in cluster.nodes() {
        before.push(file_reads(node).await);
    }

    work.await;
    assert_equal_digests(&cluster.client(), 3).await;

    for (node, before) in cluster.nodes().iter().zip(before) {
        let reads = file_reads(node).await - before;
        println!("node {}: {reads} file reads in apply for {LOOKUPS} {what}", node.id());
        assert!(reads <= FILE_READS_MAX);
    }
}

async fn recall(client: &Client, queue: &str) {
    let recall_one = |number| async move {
        let recalled = client.recall(Target::message_id(queue, format!("order-{number}"))).await.unwrap();
        assert_eq!(recalled.outcome(), MutationOutcome::Done);
    };
    futures::stream::iter(looked_up()).for_each_concurrent(8, recall_one).await;
}

async fn recall_by_handle(client: &Client, queue: &str) {
    let first = client.messages_by_id(queue, "order-0").next().await.unwrap().unwrap();
    let first_sequence = first.handle.unwrap().sequence;
    for number in looked_up() {
        let recalled = client.recall(Target::sequences(queue, [first_sequence + number])).await.unwrap();
        assert_eq!(recalled.outcome(), MutationOutcome::Done);
    }
}

async fn replace(client: &Client, queue: &str) {
    let publisher = client.publisher(PublisherOptions::default());
    for number in looked_up() {
        publisher.publish_one(order(queue, number).on_conflict(ConflictAction::Replace)).await.unwrap();
    }
    assert_eq!(client.queue_counts(queue).await.unwrap().scheduled, MESSAGES);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lookups_do_not_read_files_in_apply_on_the_leader_on_a_follower_or_in_replay() {
    let cluster = TestCluster::start(&[("DWELL_STATE_MEMORY_BYTES", "12582912")]).await.unwrap();
    let client = cluster.client();
    fill(&cluster, "replaced").await;
    assert_prefetched(&cluster, "replacements", replace(&client, "replaced")).await;
    fill(&cluster, "handles").await;
    assert_prefetched(&cluster, "recalls by handle", recall_by_handle(&client, "handles")).await;
    fill(&cluster, "recalled").await;
    assert_prefetched(&cluster, "recalls", recall(&client, "recalled")).await;

    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let follower = cluster.nodes().iter().find(|node| node.id() != leader).unwrap();
    follower.kill().await.unwrap();
    follower.start().unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    assert_equal_digests(&client, 3).await;

    let reads = file_reads(follower).await;
    println!("{reads} file reads in apply for the replay of {LOOKUPS} recalls");
    assert!((1..=FILE_READS_MAX).contains(&reads), "the queue's own rows should have been read, and little else");
}
