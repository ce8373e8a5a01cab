//! Tests that graceful shutdowns and rolling restarts neither lose messages nor stall clients.

use std::time::{Duration, Instant};

use dwell_checker::load::Load;
use dwell_client::{Client, ClientOptions, ConsumeOptions, PublishMessage, QueueSettings};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster};

const QUEUE: &str = "restarts";
/// A shutdown timeout long enough that the test fails if a node waits for it to expire instead of stopping promptly.
const STOP_TIMEOUT: (&str, &str) = ("DWELL_SHUTDOWN_TIMEOUT_MS", "600000");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_under_load_loses_nothing_and_transfers_leadership() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let client = cluster.client();
    let load = Load { messages: u64::MAX, rate: 300, delay_ms_max: 0, ..Load::default() };
    let load = load.start_with(&client, &[&client; 4], &[&client; 2]).await.unwrap();
    load.wait_for_confirms(300).await;

    // Restart the current leader first whenever possible, to force several leadership transfers.
    let mut waiting: Vec<u64> = (1..=3).collect();
    let mut led = 0;
    while !waiting.is_empty() {
        let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
        let next = waiting.iter().position(|id| *id == leader).unwrap_or(0);
        let id = waiting.remove(next);
        led += u32::from(id == leader);
        let started = Instant::now();
        load.fault(cluster.node(id).unwrap().stop()).await.unwrap();
        println!("node {id}, leader: {}, stopped within {:?}", id == leader, started.elapsed());
        if id == leader {
            let log = std::fs::read_to_string(cluster.node(id).unwrap().log_path()).unwrap();
            assert!(log.contains("transferred leadership"), "the leader stopped without a transfer: {log}");
        }
        cluster.node(id).unwrap().start().unwrap();
        cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    }
    assert!(led >= 2, "leadership was transferred only {led} times");

    load.wait_for_confirms(300).await;
    load.stop_publishing();
    load.finish().await.unwrap();
    let digest = client.digest().await.unwrap();
    assert!(digest.is_equal(), "{digest:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_node_is_unready_and_finishes_in_flight_calls() {
    let cluster = TestCluster::start(&[STOP_TIMEOUT]).await.unwrap();
    let client = cluster.client();
    client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let follower = cluster.node(leader % 3 + 1).unwrap();
    let pinned = ClientOptions::default().follow_leader(false);
    let through_follower = Client::connect_with(vec![follower.client_address()], pinned).unwrap();
    through_follower.queue_counts(QUEUE).await.unwrap();
    // Start a `receive` request that will stay pending, because its message is only published once shutdown begins.
    // Then complete another request on the same connection, to ensure that the first one has reached the server.
    let mut receiving = std::pin::pin!(through_follower.receive(QUEUE, 1, READY_TIMEOUT));
    tokio::select! {
        biased;
        received = &mut receiving => panic!("receive returned before the publish: {received:?}"),
        counts = through_follower.queue_counts(QUEUE) => assert_eq!(counts.unwrap().ready, 0),
    }
    let (stopped, received, ()) = tokio::join!(follower.stop(), receiving, async {
        let deadline = Instant::now() + READY_TIMEOUT;
        while follower.http_get("/readyz").await.ok() != Some((503, "stopping\n".into())) {
            assert!(Instant::now() < deadline, "the node should not be ready");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert!(follower.is_running(), "the node should wait for the in-flight call");
        client.publish_one(PublishMessage::new(QUEUE, "late")).await.unwrap();
    });
    stopped.unwrap();
    assert_eq!(received.unwrap().len(), 1, "the in-flight call should complete");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_the_whole_cluster_does_not_wait_for_a_new_leader() {
    for nodes in [1, 3] {
        let cluster = TestCluster::start_nodes(nodes, &[STOP_TIMEOUT]).await.unwrap();
        let client = cluster.client();
        client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
        // Open a stream that the client never closes.
        let consumer = client.consume(QUEUE, ConsumeOptions::default()).await.unwrap();
        let started = Instant::now();
        cluster.stop_all().await.unwrap();
        println!("{nodes} nodes stopped within {:?}", started.elapsed());
        drop(consumer);
    }
}
