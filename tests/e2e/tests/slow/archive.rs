//! Tests that the archive continues through failovers and outages, and reports what it has missed.

use std::fs;
use std::path::Path;

use dwell_backup::{Repository, Target};
use dwell_client::{Client, NamespaceSettings, PublishMessage, QueueSettings};
use dwell_test_support::environment::{TestCluster, has_metric, leader_status, now_ms, until};

fn settings(archive: &Path) -> [(&str, &str); 3] {
    [
        ("DWELL_SNAPSHOT_LOG_ENTRIES_KEPT", "0"),
        ("DWELL_ARCHIVE_INTERVAL_MS", "200"),
        ("DWELL_ARCHIVE_URL", archive.to_str().unwrap()),
    ]
}

/// Publishes a message, and makes Raft purge its entry on every node.
async fn publish_and_purge(cluster: &TestCluster) {
    let client = cluster.client();
    client.declare_queue("orders", QueueSettings::default()).await.unwrap();
    client.publish_one(PublishMessage::new("orders", "body")).await.unwrap();
    let index = leader_status(&client).await.last_log_index;
    for node in cluster.nodes() {
        until("the log is purged", async || {
            client.create_snapshot(&node.client_address()).await.is_ok()
                && node.status().await.is_ok_and(|status| status.purged_index >= index)
        })
        .await;
    }
    // A purge becomes durable with the next write.
    client.publish_one(PublishMessage::new("orders", "body")).await.unwrap();
}

/// Waits until the archive reaches the present, and returns the number of its restorable ranges.
async fn ranges(archive: &Path) -> usize {
    let (location, now_ms, mut count) = (archive.to_str().unwrap().parse().unwrap(), now_ms(), 0);
    until("the archive reaches the present", async || {
        let Ok(repository) = Repository::open(&location, None).await else { return false };
        let Some(namespace) = repository.archive_ranges().await.unwrap_or_default().pop() else { return false };
        count = namespace.ranges.len();
        namespace.ranges.last().is_some_and(|range| *range.end() >= now_ms)
    })
    .await;
    count
}

async fn until_failing(client: &Client) {
    until("an error is reported", async || !leader_status(client).await.archive.unwrap().error.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_and_a_failover_during_an_outage_leave_no_gap() {
    let directory = tempfile::tempdir().unwrap();
    let [store, mount, link] = ["store", "mount", "link"].map(|name| directory.path().join(name));
    fs::create_dir(&store).unwrap();
    fs::write(&mount, "not a directory").unwrap();
    let mut cluster = TestCluster::start(&settings(&store.join("archive"))).await.unwrap();
    assert_eq!(ranges(&store.join("archive")).await, 1);

    cluster.restart(&settings(&mount.join("archive"))).await.unwrap();
    until_failing(&cluster.client()).await;
    publish_and_purge(&cluster).await;
    cluster.node(leader_status(&cluster.client()).await.node_id).unwrap().kill().await.unwrap();

    std::os::unix::fs::symlink(&store, &link).unwrap();
    fs::rename(&link, &mount).unwrap();
    assert_eq!(ranges(&store.join("archive")).await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_purged_before_their_upload_are_reported_as_a_gap() {
    let archive = tempfile::tempdir().unwrap();
    let settings = settings(archive.path());
    let mut cluster = TestCluster::start_nodes(1, &settings).await.unwrap();
    assert_eq!(ranges(archive.path()).await, 1);
    cluster.restart(&settings[..1]).await.unwrap();
    publish_and_purge(&cluster).await;
    cluster.restart(&settings).await.unwrap();
    assert_eq!(ranges(archive.path()).await, 2);
    assert!(has_metric(&cluster.nodes()[0], "dwell_archive_gaps_total 1").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_starts_an_upload_before_the_interval_ends() {
    let archive = tempfile::tempdir().unwrap();
    let mut settings = settings(archive.path());
    settings[1] = ("DWELL_ARCHIVE_INTERVAL_MS", "3600000");
    let cluster = TestCluster::start_nodes(1, &settings).await.unwrap();
    until("the first base is uploaded", async || archive.path().join("archive/groups/1/bases").exists()).await;
    let repository = Repository::open(&archive.path().to_str().unwrap().parse().unwrap(), None).await.unwrap();
    // The first round may overlap the upload that follows the base.
    for _ in 0..2 {
        let index = leader_status(&cluster.client()).await.last_log_index;
        publish_and_purge(&cluster).await;
        let is_archived =
            async || repository.plan(&Target::Latest).await.is_ok_and(|plan| plan.root.last_index > index);
        until("the purged entries are archived", is_archived).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_namespace_gets_a_new_base_and_recovery_point_when_time_is_set_back() {
    let archive = tempfile::tempdir().unwrap();
    let cluster = TestCluster::start_nodes(1, &settings(archive.path())).await.unwrap();
    let client = cluster.client();
    ranges(archive.path()).await;
    let began_ms = now_ms();
    client.create_namespace("idle", NamespaceSettings::default().replicas(1)).await.unwrap();
    ranges(archive.path()).await;
    let repository = Repository::open(&archive.path().to_str().unwrap().parse().unwrap(), None).await.unwrap();
    let plan = async || repository.plan_namespace(&Target::Latest, "idle").await;
    until("the namespace is archived", async || plan().await.is_ok_and(|plan| plan.last_index > 1)).await;
    assert!(plan().await.unwrap().base.chunks.is_empty(), "the archive starts at the namespace's creation");
    assert_ne!(plan().await.unwrap().base.time_ms, 0);

    let clock = leader_status(&client).await.clock.unwrap();
    client.set_cluster_time(Some(began_ms as i64 - 3_600_000), &clock).await.unwrap();
    until("the archive follows", async || {
        plan().await.is_ok_and(|plan| plan.base.time_ms.max(plan.recovery_point_ms) < began_ms)
    })
    .await;
}
