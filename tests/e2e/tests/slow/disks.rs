//! Tests that a cluster under load loses no confirmed messages when a disk runs low on space, fills up, becomes
//! read-only or fails.

use std::process::Command;
use std::time::{Duration, Instant};

use dwell_checker::load::{Load, RunningLoad};
use dwell_client::{
    Client, ClientOptions, Error, MutationOutcome, NamespaceSettings, PublishMessage, QueueSettings,
    ScheduleDefinition, Target,
};
use dwell_local_cluster::{LocalCluster, LocalClusterOptions, LocalNode};
use dwell_test_support::environment::{READY_TIMEOUT, STEADY, binary, has_metric, patient, until};
use dwell_test_support::small_disk::SmallDisk;
use tempfile::TempDir;

use crate::amqp;
use crate::slow::archive::{Store, ranges};
use crate::slow::integrity::random_message;

const DISK_BYTES: u64 = 384 << 20;
const WATERMARK_BYTES: u64 = 64 << 20;
/// The disk size for the tests that fill the disks with messages.
const SMALL_DISK_BYTES: u64 = 256 << 20;
/// An amount of free space that is critically low with [`WATERMARK_BYTES`].
const CRITICAL_BYTES: u64 = 28 << 20;
const AT_WATERMARK: &str = "dwell_watermark_reached{watermark=\"disk\"} 1";
const LARGE_BODY_BYTES: usize = 64 << 10;
/// The operations that can be the first to hit a disk failure: a log write, its fsync, or the write that marks a batch
/// as durable.
const FAILED_OPERATIONS: [&str; 3] = ["pwrite", "fdatasync", "marking a batch as durable: Input/output error"];

/// A cluster whose nodes each have their own disk. The fields must be dropped in declaration order.
struct Cluster {
    nodes: LocalCluster,
    disks: Vec<SmallDisk>,
    _directory: TempDir,
}

impl Cluster {
    async fn start(watermark_bytes: u64) -> Cluster {
        Cluster::start_on(3, DISK_BYTES, watermark_bytes, &[]).await
    }

    async fn start_on(nodes: usize, disk_bytes: u64, watermark_bytes: u64, environment: &[(&str, &str)]) -> Cluster {
        let directory = TempDir::with_prefix("dwell-disks-").unwrap();
        let mut options = LocalClusterOptions::new(binary().unwrap(), nodes, directory.path());
        options = options.with_environment("DWELL_DISK_FREE_WATERMARK_BYTES", watermark_bytes.to_string());
        options.environment.extend(STEADY.iter().chain(environment).map(|(name, value)| (name.into(), value.into())));
        options = options.with_environment(amqp::LONG_SHUTDOWN_TIMEOUT.0, amqp::LONG_SHUTDOWN_TIMEOUT.1);
        options.ready_timeout = READY_TIMEOUT;
        options.amqp = true;
        let mut disks = Vec::new();
        for id in 1..=nodes {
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

    /// Fills the disks of `nodes` until `free_bytes` remain, and waits until the nodes report the watermark.
    async fn fill(&self, nodes: impl IntoIterator<Item = u64>, free_bytes: u64) {
        for id in nodes {
            self.disk(id).leave_free(free_bytes).unwrap();
            until("the node reports the watermark", async || has_metric(self.node(id), AT_WATERMARK).await).await;
        }
    }

    fn assert_running(&self) {
        self.nodes.nodes().iter().for_each(|node| node.check_alive().unwrap());
    }

    /// Waits until no node stores much more than its log. Fails if a node exits.
    async fn wait_until_reclaimed(&self) {
        for node in self.nodes.nodes() {
            until("the space is reclaimed", async || {
                self.assert_running();
                // The node's own figures can be half a minute old. `du` counts hard links once.
                let du = Command::new("du").arg("-sm").arg(node.data_directory().join("groups")).output().unwrap();
                String::from_utf8_lossy(&du.stdout).split('\t').next().unwrap().parse::<u64>().unwrap() < 12
            })
            .await;
        }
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

    /// Starts a load, and waits until 200 messages are confirmed.
    async fn start_load(&self) -> RunningLoad {
        let load = Load { messages: u64::MAX, rate: 200, delay_ms_max: 200, body_bytes_min: 1024, ..Load::default() };
        let load = load.start(&self.client()).await.unwrap();
        load.wait_for_confirms(200).await;
        load
    }

    async fn finish_load(&self, load: RunningLoad) {
        load.wait_for_confirms(200).await;
        load.stop_publishing();
        load.finish().await.unwrap();
        assert!(self.client().digest().await.unwrap().is_equal());
    }
}

/// Returns a client with a short retry deadline, so that a rejection is returned promptly.
fn hasty(cluster: &Cluster) -> Client {
    let short_deadline = ClientOptions::default().retry_deadline(Duration::from_secs(1));
    Client::connect_with(cluster.nodes.client_addresses(), short_deadline).unwrap()
}

/// Returns the error of a publish that a watermark rejects.
async fn refusal(cluster: &Cluster) -> String {
    let mut refused = String::new();
    until("a publish is rejected", async || {
        refused = hasty(cluster).publish_one(PublishMessage::new("held", "more")).await.unwrap_err().to_string();
        refused.contains("publishing blocked")
    })
    .await;
    refused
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
    let leader = cluster.leader().await;
    client.declare_queue("held", QueueSettings::default()).await.unwrap();
    let kept = client.publish_one(PublishMessage::new("held", "recall me")).await.unwrap();
    client.publish_one(PublishMessage::new("held", "consume me")).await.unwrap();
    let yearly = || ScheduleDefinition::cron("0 0 1 1 *").message(PublishMessage::new("held", "fired"));
    client.declare_schedule("old", yearly()).await.unwrap();

    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    cluster.fill(followers, CRITICAL_BYTES).await;
    let by_member = "dwell_watermark_reached{watermark=\"member\"} 1";
    until("the leader lacks a majority with room", async || has_metric(cluster.node(leader), by_member).await).await;
    assert!(refusal(&cluster).await.contains(": publishing blocked"), "the error should name a follower");
    cluster.fill([leader], CRITICAL_BYTES).await;
    let refused = refusal(&cluster).await;
    assert!(refused.contains(&format!("`disk_free_watermark_bytes` is {} MiB", WATERMARK_BYTES >> 20)), "{refused}");
    let status = client.cluster_status(&cluster.node(leader).client_address()).await.unwrap();
    assert!(status.exhausted.contains("disk_free_watermark_bytes"), "{status:?}");

    let recalled = client.recall(Target::handle(&kept.handle)).await.unwrap();
    assert_eq!(recalled.mutated[0].outcome, MutationOutcome::Done, "{recalled:?}");
    let received = client.receive("held", 1, READY_TIMEOUT).await.unwrap();
    received.into_iter().next().unwrap().ack().await.unwrap();
    client.declare_queue("meanwhile", QueueSettings::default()).await.unwrap();
    client.declare_schedule("old", yearly()).await.unwrap();
    let refused = hasty(&cluster).declare_schedule("new", yearly()).await.map(drop).unwrap_err();
    assert!(matches!(refused, Error::ResourceExhausted(_)), "{refused}");
    assert_eq!(cluster.leader().await, leader, "no other node has more room");
    (1..=3).for_each(|id| cluster.disk(id).free().unwrap());
    wait_until_writable(&client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root and loop devices: `make test-cluster` as root"]
async fn one_node_that_is_low_on_disk_space_does_not_stop_the_majority() {
    let cluster = Cluster::start(WATERMARK_BYTES).await;
    let client = cluster.client();
    let low = cluster.leader().await;
    cluster.fill([low], WATERMARK_BYTES / 4 * 3).await;
    until("another node leads", async || cluster.leader().await != low).await;
    // Publish more than the low node can store.
    let mut index = 0;
    for _ in 0..4 {
        index = publish_backlog(&client).await;
    }
    cluster.assert_running();
    assert!(has_metric(cluster.node(low), "dwell_disk_critical 1").await);
    assert!(cluster.node(low).status().await.unwrap().applied_index < index);

    // The node catches up from a snapshot, although its disk has no room for the log.
    client.delete_queue("held", false, false).await.unwrap();
    until("the node catches up", async || cluster.node(low).status().await.unwrap().applied_index > index).await;
    cluster.disk(low).free().unwrap();
    assert!(client.digest().await.unwrap().is_equal());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root and loop devices: `make test-cluster` as root"]
async fn a_delayed_backlog_stops_at_the_watermark_and_can_be_deleted() {
    const DAY_MS: i64 = 24 * 60 * 60 * 1000;
    let cluster =
        Cluster::start_on(1, SMALL_DISK_BYTES, WATERMARK_BYTES / 2, &[("DWELL_STATE_MEMORY_BYTES", "33554432")]).await;
    let client = cluster.client();
    let publisher = hasty(&cluster);
    client.declare_queue("held", QueueSettings::default()).await.unwrap();
    // Small messages are sorted by due time, so compaction rewrites all of them.
    let message = |number: i64| random_message("held", 3500).delay_ms(DAY_MS + number * 7919 % 1000 * DAY_MS / 100);
    let mut refused_since = None;
    // A node also rejects publishes briefly while it purges its log or replaces its snapshot.
    while refused_since.is_none_or(|since: Instant| since.elapsed() < Duration::from_secs(5)) {
        cluster.assert_running();
        let published = publisher.publish((0..250).map(message).collect()).await;
        let is_refused = published.is_err_and(|error| matches!(error, Error::ResourceExhausted(_)));
        refused_since = is_refused.then(|| refused_since.unwrap_or_else(Instant::now));
    }
    let held = client.queue_counts("held").await.unwrap();
    assert!(held.bytes > SMALL_DISK_BYTES / 8, "{held:?}");
    client.delete_queue("held", false, false).await.unwrap();
    cluster.wait_until_reclaimed().await;
    client.declare_queue("held", QueueSettings::default()).await.unwrap();
    wait_until_writable(&client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root and loop devices: `make test-cluster` as root"]
async fn schedules_stop_at_a_quota_and_at_the_watermark() {
    const SCHEDULES: usize = 12;
    let cluster = Cluster::start_on(3, SMALL_DISK_BYTES, 96 << 20, &[]).await;
    cluster.client().create_namespace("shop", NamespaceSettings::default().replicas(3).messages_max(20)).await.unwrap();
    let shop = cluster.client().with_namespace("shop");
    shop.declare_queue("held", QueueSettings::default()).await.unwrap();
    for number in 0..SCHEDULES {
        let often = ScheduleDefinition::every(Duration::from_millis(100)).message(random_message("held", 60_000));
        shop.declare_schedule(number.to_string(), often).await.unwrap();
    }
    let all_wait = async || {
        cluster.assert_running();
        has_metric(cluster.node(1), &format!("dwell_schedules_pending {SCHEDULES}")).await
    };
    until("the schedules wait at the quota", &all_wait).await;
    assert_eq!(shop.queue_counts("held").await.unwrap().ready, 20);

    cluster.client().update_namespace("shop", NamespaceSettings::default().messages_max(0)).await.unwrap();
    until("the schedules fire again", async || shop.queue_counts("held").await.unwrap().ready > 20).await;
    until("the schedules wait at the watermark", async || {
        all_wait().await && shop.queue_counts("held").await.unwrap().bytes > SMALL_DISK_BYTES / 8
    })
    .await;
    shop.delete_queue("held", false, false).await.unwrap();
    cluster.wait_until_reclaimed().await;
    shop.declare_queue("held", QueueSettings::default()).await.unwrap();
    until("the schedules resume", async || shop.queue_counts("held").await.unwrap().ready > 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root and loop devices: `make test-cluster` as root"]
async fn low_disk_space_blocks_an_amqp_publisher_without_losing_messages() {
    let cluster = Cluster::start(WATERMARK_BYTES).await;
    let client = cluster.client();
    let leader = cluster.leader().await;
    client.declare_queue("held", QueueSettings::default()).await.unwrap();
    let (connection, channel) = amqp::channel_of(cluster.node(leader % 3 + 1)).await;
    cluster.fill([leader % 3 + 1, leader], WATERMARK_BYTES / 4 * 3).await;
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
    let client = cluster.client();
    let leader = cluster.leader().await;
    client.declare_queue("held", QueueSettings::default()).await.unwrap();
    client.publish_one(PublishMessage::new("held", "taken")).await.unwrap();
    let node = cluster.node(leader % 3 + 1);
    let (connection, channel) = amqp::channel_of(node).await;
    let get = || channel.basic_get("held".into(), Default::default());
    let _held = get().await.unwrap().unwrap();
    cluster.fill([(leader + 1) % 3 + 1, leader], WATERMARK_BYTES / 4 * 3).await;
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
    let cluster = Cluster::start_on(3, SMALL_DISK_BYTES, WATERMARK_BYTES, &[]).await;
    let client = cluster.client();
    client.declare_queue("held", QueueSettings::default()).await.unwrap();
    let publisher = hasty(&cluster);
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
    cluster.wait_until_reclaimed().await;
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
    cluster.client().declare_queue("held", QueueSettings::default()).await.unwrap();
    for full in [leader % 3 + 1, leader] {
        let filling = async {
            // The log preallocates space and the node frees some, so the load alone can take long to hit the limit.
            until("a write fails", async || {
                cluster.disk(full).leave_free(0).unwrap();
                let _ = hasty(&cluster).publish_one(random_message("held", 4 * LARGE_BODY_BYTES)).await;
                !cluster.node(full).is_running()
            })
            .await;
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
    let client = cluster.client();
    let node = cluster.node(cluster.leader().await);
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
    let cluster = Cluster::start_on(3, DISK_BYTES, 0, &[("DWELL_SNAPSHOT_LOG_ENTRIES_KEPT", "0")]).await;
    let client = cluster.client();
    let leader = cluster.node(cluster.leader().await);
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root and loop devices: `make test-cluster` as root"]
async fn an_outage_of_the_archive_costs_a_gap_and_does_not_fill_the_disk() {
    let store = Store::new();
    let url = store.path();
    let settings = [("DWELL_ARCHIVE_URL", url.to_str().unwrap()), ("DWELL_ARCHIVE_INTERVAL_MS", "200")];
    let cluster = Cluster::start_on(1, SMALL_DISK_BYTES, WATERMARK_BYTES / 4, &settings).await;
    let client = cluster.client();
    client.declare_queue("passing", QueueSettings::default()).await.unwrap();
    assert_eq!(ranges(&store.path()).await, 1);

    store.set_reachable(false);
    let message = random_message("passing", LARGE_BODY_BYTES * 4);
    for _ in 0..SMALL_DISK_BYTES / (LARGE_BODY_BYTES as u64 * 4) * 3 / 2 {
        client.publish_one(message.clone()).await.unwrap();
        client.receive("passing", 1, READY_TIMEOUT).await.unwrap().pop().unwrap().ack().await.unwrap();
    }
    cluster.assert_running();
    store.set_reachable(true);
    assert_eq!(ranges(&store.path()).await, 2);
}
