//! Tests that a cluster under load loses no confirmed messages when a disk runs low on space, fills up, becomes
//! read-only or fails.

use std::time::Duration;

use dwell_checker::load::{Load, RunningLoad};
use dwell_client::{Client, ClientOptions, Error, MutationOutcome, PublishMessage, QueueSettings, Target};
use dwell_local_cluster::{LocalCluster, LocalClusterOptions, LocalNode};
use dwell_test_support::environment::{READY_TIMEOUT, STEADY, binary, has_metric, patient, until};
use dwell_test_support::small_disk::SmallDisk;
use tempfile::TempDir;

use crate::amqp;
use crate::slow::integrity::random_message;

const DISK_BYTES: u64 = 384 << 20;
const WATERMARK_BYTES: u64 = 64 << 20;
/// The disk size for the test that fills the disk with messages.
const LARGER_DISK_BYTES: u64 = 1024 << 20;
const LARGER_WATERMARK_BYTES: u64 = 384 << 20;
const LARGE_BODY_BYTES: usize = 64 << 10;
/// The operations that can be the first to hit a disk failure: a log write, its fsync, or the write that marks a batch
/// as durable.
const FAILED_OPERATIONS: [&str; 3] = ["pwrite", "fdatasync", "marking a batch as durable: Input/output error"];

/// Three nodes, each with its own disk. The fields must be dropped in declaration order.
struct Cluster {
    nodes: LocalCluster,
    disks: Vec<SmallDisk>,
    _directory: TempDir,
}

impl Cluster {
    async fn start(watermark_bytes: u64) -> Cluster {
        Cluster::start_on(DISK_BYTES, watermark_bytes, &[]).await
    }

    async fn start_on(disk_bytes: u64, watermark_bytes: u64, environment: &[(&str, &str)]) -> Cluster {
        let directory = TempDir::with_prefix("dwell-disks-").unwrap();
        let mut options = LocalClusterOptions::new(binary().unwrap(), 3, directory.path());
        options = options.with_environment("DWELL_DISK_FREE_WATERMARK_BYTES", watermark_bytes.to_string());
        options.environment.extend(STEADY.iter().chain(environment).map(|(name, value)| (name.into(), value.into())));
        options = options.with_environment(amqp::LONG_SHUTDOWN_TIMEOUT.0, amqp::LONG_SHUTDOWN_TIMEOUT.1);
        options.ready_timeout = READY_TIMEOUT;
        options.amqp = true;
        let mut disks = Vec::new();
        for id in 1..=3 {
            disks.push(SmallDisk::mount(&directory.path().join(format!("node-{id}/data")), disk_bytes).unwrap());
        }
        let nodes = LocalCluster::start(options).await.unwrap();
        Cluster { nodes, disks, _directory: directory }
    }

    fn node(&self, id: u64) -> &LocalNode {
        self.nodes.node(id).unwrap()
    }

    fn disk(&self, id: u64) -> &SmallDisk {
        &self.disks[id as usize - 1]
    }

    async fn leader(&self) -> u64 {
        self.nodes.leader(READY_TIMEOUT).await.unwrap()
    }

    fn client(&self) -> Client {
        Client::connect_with(self.nodes.client_addresses(), patient()).unwrap()
    }

    /// Waits for the node to exit and returns the tail of its log.
    async fn ended(&self, id: u64) -> String {
        until("the node exits", async || !self.node(id).is_running()).await;
        let error = self.node(id).check_alive().unwrap_err().to_string();
        println!("node {id} exited: {}", error.lines().rev().find(|line| line.starts_with("error:")).unwrap_or(&error));
        error
    }

    async fn restart(&self, id: u64) {
        self.node(id).start().unwrap();
        self.nodes.wait_ready(READY_TIMEOUT).await.unwrap();
    }

    /// Starts a load, and waits until 500 messages are confirmed.
    async fn start_load(&self) -> RunningLoad {
        let load = Load { messages: 6_000, delay_ms_max: 200, body_bytes_min: 1024, ..Load::default() };
        let load = load.start(&self.client()).await.unwrap();
        load.wait_for_confirms(500).await;
        load
    }

    async fn finish_load(&self, load: RunningLoad) {
        load.finish().await.unwrap();
        assert!(self.client().digest().await.unwrap().is_equal());
    }
}

/// Publishes with a short retry deadline, so that a rejection is returned promptly.
async fn publish_once(cluster: &Cluster) -> Result<(), Error> {
    let short_deadline = ClientOptions::default().retry_deadline(Duration::from_millis(200));
    let client = Client::connect_with(cluster.nodes.client_addresses(), short_deadline).unwrap();
    client.publish_one(PublishMessage::new("held", "more")).await.map(drop)
}

async fn wait_until_writable(client: &Client) {
    let is_taken = async || client.publish_one(PublishMessage::new("held", "more")).await.is_ok();
    until("publishes are accepted again", is_taken).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root and loop devices: `make test-cluster` as root"]
async fn low_disk_space_rejects_only_publishes() {
    let cluster = Cluster::start(WATERMARK_BYTES).await;
    let client = cluster.client();
    client.declare_queue("held", QueueSettings::default()).await.unwrap();
    let kept = client.publish_one(PublishMessage::new("held", "recall me")).await.unwrap();
    client.publish_one(PublishMessage::new("held", "consume me")).await.unwrap();
    let load = cluster.start_load().await;

    let leader = cluster.leader().await;
    for short in [leader % 3 + 1, leader] {
        cluster.disk(short).leave_free(WATERMARK_BYTES / 2).unwrap();
        let watermark = if short == leader { "disk" } else { "member" };
        let line = format!("dwell_watermark_reached{{watermark=\"{watermark}\"}} 1");
        until("the leader reports the watermark", async || has_metric(cluster.node(leader), &line).await).await;
        let mut refused = String::new();
        until("a publish is rejected", async || {
            refused = publish_once(&cluster).await.unwrap_err().to_string();
            refused.contains("publishing blocked")
        })
        .await;
        println!("node {short} is low on disk space: {refused}");
        assert!(
            refused.contains(&format!("`disk_free_watermark_bytes` is {} MiB", WATERMARK_BYTES >> 20)),
            "{refused}"
        );
        assert_eq!(refused.contains(&format!("node {short}: ")), short != leader, "{refused}");
        if short != leader {
            // Clients can still consume, acknowledge and recall messages, and can still manage queues. This lets them
            // free up space.
            let recalled = client.recall(Target::handle(&kept.handle)).await.unwrap();
            assert_eq!(recalled.mutated[0].outcome, MutationOutcome::Done, "{recalled:?}");
            let received = client.receive("held", 1, READY_TIMEOUT).await.unwrap();
            received.into_iter().next().unwrap().ack().await.unwrap();
            client.declare_queue("meanwhile", QueueSettings::default()).await.unwrap();
        }
        let status = client.cluster_status(&cluster.node(short).client_address()).await.unwrap();
        assert!(status.exhausted.contains("disk_free_watermark_bytes"), "{status:?}");
        cluster.disk(short).free().unwrap();
        wait_until_writable(&client).await;
    }
    assert_eq!(cluster.leader().await, leader, "the leader should not have changed");
    cluster.finish_load(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root and loop devices: `make test-cluster` as root"]
async fn low_disk_space_blocks_an_amqp_publisher_without_losing_messages() {
    let cluster = Cluster::start(WATERMARK_BYTES).await;
    let (client, leader) = (cluster.client(), cluster.leader().await);
    client.declare_queue("held", QueueSettings::default()).await.unwrap();
    let (connection, channel) = amqp::channel_of(cluster.node(leader % 3 + 1)).await;
    cluster.disk(leader).leave_free(WATERMARK_BYTES / 2).unwrap();
    until("the leader reports the watermark", async || {
        has_metric(cluster.node(leader), "dwell_watermark_reached{watermark=\"disk\"} 1").await
    })
    .await;
    let freeing = async {
        until("the connection is blocked", async || connection.status().blocked()).await;
        assert_eq!(client.queue_counts("held").await.unwrap().ready, 0);
        cluster.disk(leader).free().unwrap();
    };
    let (is_confirmed, ()) = tokio::join!(amqp::publish(&channel, "held", "patient", Default::default()), freeing);
    assert!(is_confirmed);
    until("the connection is unblocked", async || !connection.status().blocked()).await;
    assert_eq!(client.queue_counts("held").await.unwrap().ready, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root and loop devices: `make test-cluster` as root"]
async fn shutdown_requeues_the_deliveries_of_a_blocked_publisher() {
    let cluster = Cluster::start(WATERMARK_BYTES).await;
    let (client, leader) = (cluster.client(), cluster.leader().await);
    client.declare_queue("held", QueueSettings::default()).await.unwrap();
    client.publish_one(PublishMessage::new("held", "taken")).await.unwrap();
    let node = cluster.node(leader % 3 + 1);
    let (connection, channel) = amqp::channel_of(node).await;
    let get = || channel.basic_get("held".into(), Default::default());
    let _held = get().await.unwrap().unwrap();
    cluster.disk(leader).leave_free(WATERMARK_BYTES / 2).unwrap();
    until("publishes are refused", async || {
        has_metric(cluster.node(leader), "dwell_watermark_reached{watermark=\"disk\"} 1").await
    })
    .await;
    let publish = channel.basic_publish("".into(), "held".into(), Default::default(), b"waits", Default::default());
    let _unconfirmed = publish.await.unwrap();
    let stopping = async {
        until("the connection is blocked", async || connection.status().blocked()).await;
        amqp::stop_gracefully(node).await;
    };
    // The AMQP channel does not process any other request until the publish completes.
    let (behind_the_publish, ()) = tokio::join!(get(), stopping);
    assert!(behind_the_publish.is_err());
    assert_eq!(client.queue_counts("held").await.unwrap().ready, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root and loop devices: `make test-cluster` as root"]
async fn publishing_resumes_when_the_backlog_is_consumed() {
    let cluster = Cluster::start_on(LARGER_DISK_BYTES, LARGER_WATERMARK_BYTES, &[]).await;
    let client = cluster.client();
    client.declare_queue("held", QueueSettings::default()).await.unwrap();
    let short_deadline = ClientOptions::default().retry_deadline(Duration::from_secs(2));
    let publisher = Client::connect_with(cluster.nodes.client_addresses(), short_deadline).unwrap();
    let message = || random_message("held", LARGE_BODY_BYTES);
    let refused = loop {
        match publisher.publish((0..16).map(|_| message()).collect()).await {
            Err(error) if error.to_string().contains("disk_free_watermark_bytes") => break error,
            Err(error) => println!("retrying after error: {error}"),
            Ok(_) => {}
        }
    };
    let held = client.queue_counts("held").await.unwrap().ready;
    println!("rejected after {held} messages: {refused}");
    // Make every node's snapshot contain the entire backlog.
    for address in cluster.nodes.client_addresses() {
        client.create_snapshot(&address).await.unwrap();
    }
    let mut consumed = 0;
    while client.queue_counts("held").await.unwrap().ready > 0 {
        let deliveries = client.receive("held", 100, Duration::from_secs(1)).await.unwrap();
        consumed += deliveries.len();
        futures::future::try_join_all(deliveries.iter().map(|delivery| delivery.ack())).await.unwrap();
    }
    println!("consumed {consumed} messages");
    wait_until_writable(&client).await;
    let disk = client.cluster_status(&cluster.node(1).client_address()).await.unwrap().disk.unwrap();
    assert!(disk.free_bytes > 0 && disk.log_bytes > 0 && disk.quarantined_bytes == 0, "{disk:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root and loop devices: `make test-cluster` as root"]
async fn a_node_exits_on_a_full_disk_and_recovers_when_space_is_freed() {
    let cluster = Cluster::start(0).await;
    let load = cluster.start_load().await;
    let leader = cluster.leader().await;
    for full in [leader % 3 + 1, leader] {
        let filling = async {
            cluster.disk(full).leave_free(0).unwrap();
            cluster.ended(full).await
        };
        let log = load.fault(filling).await;
        assert!(log.contains("the log is no longer writable: the disk is full"), "{log}");
        assert!(!log.contains("panicked"), "{log}");
        cluster.disk(full).free().unwrap();
        cluster.restart(full).await;
    }
    cluster.finish_load(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root and loop devices: `make test-cluster` as root"]
async fn a_node_exits_on_a_failed_or_read_only_disk_and_recovers_after_repair() {
    let cluster = Cluster::start(0).await;
    let load = cluster.start_load().await;
    let leader = cluster.leader().await;
    for failing in [leader % 3 + 1, leader] {
        let breaking = async {
            cluster.disk(failing).fail().unwrap();
            cluster.ended(failing).await
        };
        let log = load.fault(breaking).await;
        let names_operation = FAILED_OPERATIONS.iter().any(|operation| log.contains(operation));
        assert!(log.contains("the log is no longer writable") && names_operation, "{log}");
        cluster.disk(failing).repair(true).unwrap();
        cluster.node(failing).start().unwrap();
        let log = cluster.ended(failing).await;
        assert!(log.contains("Read-only file system"), "{log}");
        cluster.disk(failing).repair(false).unwrap();
        cluster.restart(failing).await;
    }
    cluster.finish_load(load).await;
}

/// Publishes 12 MiB, and returns the index of the leader's last log entry.
async fn publish_backlog(client: &Client) -> u64 {
    client.declare_queue("held", QueueSettings::default()).await.unwrap();
    for _ in 0..12 {
        client.publish((0..16).map(|_| random_message("held", LARGE_BODY_BYTES)).collect()).await.unwrap();
    }
    client.leader_status().await.unwrap().last_log_index
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root and loop devices: `make test-cluster` as root"]
async fn a_snapshot_that_does_not_fit_is_built_when_space_is_freed() {
    let cluster = Cluster::start(0).await;
    let (client, node) = (cluster.client(), cluster.node(cluster.leader().await));
    let index = publish_backlog(&client).await;
    cluster.disk(node.id()).leave_free(6 << 20).unwrap();
    let refused = client.create_snapshot(&node.client_address()).await.unwrap_err();
    assert!(refused.to_string().contains("snapshot deferred"), "{refused}");
    client.publish_one(PublishMessage::new("held", "meanwhile")).await.unwrap();
    cluster.disk(node.id()).free().unwrap();
    until("the snapshot is built", async || node.status().await.is_ok_and(|it| it.snapshot_index > index)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root and loop devices: `make test-cluster` as root"]
async fn a_snapshot_that_does_not_fit_is_received_when_space_is_freed() {
    let cluster = Cluster::start_on(DISK_BYTES, 0, &[("DWELL_SNAPSHOT_LOG_ENTRIES_KEPT", "0")]).await;
    let (client, leader) = (cluster.client(), cluster.node(cluster.leader().await));
    let follower = cluster.node(leader.id() % 3 + 1);
    follower.stop().await.unwrap();
    let index = publish_backlog(&client).await;
    until("the log is purged", async || {
        client.publish_one(PublishMessage::new("held", "more")).await.unwrap();
        client.create_snapshot(&leader.client_address()).await.unwrap();
        leader.status().await.is_ok_and(|status| status.purged_index >= index)
    })
    .await;
    cluster.disk(follower.id()).leave_free(6 << 20).unwrap();
    follower.start().unwrap();
    until("the snapshot is refused", async || follower.log_tail().contains("MiB of free disk space")).await;
    cluster.disk(follower.id()).free().unwrap();
    until("the follower catches up", async || follower.status().await.is_ok_and(|it| it.applied_index >= index)).await;
}
