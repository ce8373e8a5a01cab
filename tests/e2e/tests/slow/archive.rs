//! Tests that the archive continues through failovers and outages, reports what it has missed, and holds one
//! history.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fs;
use std::path::{Path, PathBuf};

use dwell_backup::{Repository, Target};
use dwell_client::{Client, NamespaceSettings, PublishMessage, QueueSettings};
use dwell_local_cluster::LocalNode;
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, has_metric, leader_status, now_ms, until};
use dwell_test_support::stores::copy_directory;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use tempfile::TempDir;

fn settings(archive: &Path) -> [(&str, &str); 3] {
    [
        ("DWELL_SNAPSHOT_LOG_ENTRIES_KEPT", "0"),
        ("DWELL_ARCHIVE_INTERVAL_MS", "200"),
        ("DWELL_ARCHIVE_URL", archive.to_str().unwrap()),
    ]
}

/// A directory for an archive, which can be made unreachable by swapping it with a file.
pub struct Store(TempDir);

impl Store {
    pub fn new() -> Store {
        let store = Store(tempfile::tempdir().unwrap());
        fs::create_dir(store.0.path().join("store")).unwrap();
        fs::write(store.0.path().join("aside"), "not a directory").unwrap();
        store
    }

    /// Returns the archive's location, except during an outage.
    pub fn path(&self) -> PathBuf {
        self.0.path().join("store/archive")
    }

    /// Returns the archive's location during an outage.
    fn aside(&self) -> PathBuf {
        self.0.path().join("aside/archive")
    }

    pub fn set_reachable(&self, is_reachable: bool) {
        let [store, aside] = ["store", "aside"].map(|name| self.0.path().join(name));
        assert_ne!(store.is_dir(), is_reachable);
        // In two steps, a node could create the directory again.
        renameat_with(CWD, &store, CWD, &aside, RenameFlags::EXCHANGE).unwrap();
    }
}

/// Publishes `count` messages, in an entry each.
async fn publish(client: &Client, count: usize) {
    client.declare_queue("orders", QueueSettings::default()).await.unwrap();
    for _ in 0..count {
        client.publish_one(PublishMessage::new("orders", "body")).await.unwrap();
    }
}

async fn purge(client: &Client, node: &LocalNode, index: u64) {
    until("the log is purged", async || {
        client.create_snapshot(&node.client_address()).await.is_ok()
            && node.status().await.is_ok_and(|status| status.purged_index >= index)
    })
    .await;
}

/// Publishes a message, and waits until every node has purged its entry.
async fn publish_and_purge(cluster: &TestCluster) {
    let client = cluster.client();
    publish(&client, 1).await;
    let index = leader_status(&client).await.last_log_index;
    for node in cluster.nodes() {
        purge(&client, node, index).await;
    }
    // A purge becomes durable with the next write.
    publish(&client, 1).await;
}

/// Returns the paths of the archived segments and bases.
fn logs(archive: &Path) -> BTreeSet<PathBuf> {
    let list = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path());
    list(archive.join("archive/groups"))
        .flat_map(|group| ["log", "bases"].map(|name| group.join(name)))
        .flat_map(list)
        .collect()
}

/// Like [`ranges_of`], for the namespace `default`.
pub async fn ranges(archive: &Path) -> usize {
    ranges_of(archive, "default").await
}

/// Waits until a namespace's archive reaches the present, and returns the number of its restorable ranges.
async fn ranges_of(archive: &Path, name: &str) -> usize {
    let location = archive.to_str().unwrap().parse().unwrap();
    let now_ms = now_ms();
    let mut count = 0;
    until("the archive reaches the present", async || {
        let Ok(repository) = Repository::open(&location, None).await else { return false };
        let namespaces = repository.archive_ranges().await.unwrap_or_default();
        let Some(namespace) = namespaces.into_iter().find(|it| it.namespace == name) else { return false };
        count = namespace.ranges.len();
        namespace.ranges.last().is_some_and(|range| *range.end() >= now_ms)
    })
    .await;
    count
}

async fn is_forked(cluster: &TestCluster) -> bool {
    let status = cluster.nodes()[0].status().await.unwrap().archive.unwrap();
    status.error.contains("has forked") && status.recovery_point_ms.is_none()
}

async fn until_forked(cluster: &TestCluster) {
    until("the fork is reported", async || is_forked(cluster).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_leaves_no_gap_although_each_node_misses_a_snapshot() {
    let store = Store::new();
    let cluster = TestCluster::start(&settings(&store.path())).await.unwrap();
    assert_eq!(ranges(&store.path()).await, 1);

    store.set_reachable(false);
    let client = cluster.client();
    for absent in cluster.nodes() {
        absent.kill().await.unwrap();
        publish(&client, 2).await;
        for node in cluster.nodes().iter().filter(|node| node.is_running()) {
            until("a snapshot is created", async || client.create_snapshot(&node.client_address()).await.is_ok()).await;
        }
        // A leader postpones its purge while it tries to reach a follower, so let the other node take over.
        until("the leader changes", async || client.transfer_leader(None).await.is_ok()).await;
        absent.start().unwrap();
        cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    }
    store.set_reachable(true);
    assert_eq!(ranges(&store.path()).await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_archives_the_entries_that_only_replicas_without_the_store_have() {
    let store = Store::new();
    let url = store.path();
    // Node 1 has no archive at first, so it purges its log.
    let url_of = |id| Vec::from_iter((id != 1).then(|| ("DWELL_ARCHIVE_URL".into(), url.clone().into())));
    let cluster = TestCluster::start_each(3, &settings(&url)[..2], url_of).await.unwrap();
    let client = cluster.client();
    let node = &cluster.nodes()[0];
    until("node 2 is the leader", async || client.transfer_leader(Some(2)).await.is_ok()).await;
    assert_eq!(ranges(&store.path()).await, 1);

    store.set_reachable(false);
    publish(&client, 2).await;
    purge(&client, node, leader_status(&client).await.last_log_index).await;
    publish(&client, 1).await;
    node.stop().await.unwrap();

    node.start_with(&[("DWELL_ARCHIVE_URL", store.aside().to_str().unwrap())]).unwrap();
    until("node 1 is the leader", async || client.transfer_leader(Some(1)).await.is_ok()).await;
    assert_eq!(ranges(&store.aside()).await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolled_back_cluster_stays_out_of_its_archive_until_it_gets_another() {
    let archive = tempfile::tempdir().unwrap();
    let copy = tempfile::tempdir().unwrap();
    let mut settings = settings(archive.path());
    // At this interval, `default` usually does not follow the progress of `shop` before the rollback.
    settings[1] = ("DWELL_ARCHIVE_INTERVAL_MS", "1000");
    let mut cluster = TestCluster::start_nodes(1, &settings).await.unwrap();
    let directory = cluster.directory().unwrap().to_owned();
    cluster.client().create_namespace("shop", NamespaceSettings::default().replicas(1)).await.unwrap();
    ranges_of(archive.path(), "shop").await;
    // Without a restart after the snapshot, the abandoned history differs only in `shop`.
    cluster.nodes()[0].pause().unwrap();
    copy_directory(&directory, copy.path());
    cluster.nodes()[0].resume().unwrap();
    publish(&cluster.client().with_namespace("shop"), 5).await;
    ranges_of(archive.path(), "shop").await;
    cluster.kill_all().await.unwrap();
    let abandoned = logs(archive.path());

    // The new history overtakes the archive before it can notice, with the same terms and leaders.
    fs::remove_dir_all(&directory).unwrap();
    copy_directory(copy.path(), &directory);
    let unreachable = Store::new();
    unreachable.set_reachable(false);
    let node = &cluster.nodes()[0];
    node.start_with(&[("DWELL_ARCHIVE_URL", unreachable.path().to_str().unwrap())]).unwrap();
    for namespace in ["default", "shop"] {
        publish(&cluster.client().with_namespace(namespace), 30).await;
    }
    cluster.restart(&settings).await.unwrap();
    until_forked(&cluster).await;
    // Without the entries to compare, only the cluster's record of the fork remains.
    cluster.restart(&settings[..1]).await.unwrap();
    publish_and_purge(&cluster).await;
    cluster.restart(&settings).await.unwrap();
    until_forked(&cluster).await;
    assert_eq!(logs(archive.path()), abandoned);

    let another = tempfile::tempdir().unwrap();
    cluster.restart(&self::settings(another.path())).await.unwrap();
    assert_eq!(ranges(another.path()).await, 1);
    assert_eq!(leader_status(&cluster.client()).await.archive.unwrap().error, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_runs_beside_the_original_writes_to_no_namespace() {
    let archive = tempfile::tempdir().unwrap();
    let settings = settings(archive.path());
    let mut original = TestCluster::start_nodes(1, &settings).await.unwrap();
    original.client().create_namespace("shop", NamespaceSettings::default().replicas(1)).await.unwrap();
    ranges_of(archive.path(), "shop").await;
    let mut copy = TestCluster::start_nodes(1, &[]).await.unwrap();
    for cluster in [&original, &copy] {
        cluster.stop_all().await.unwrap();
    }
    let [from, to] = [&original, &copy].map(|cluster| cluster.directory().unwrap().join("node-1"));
    fs::remove_dir_all(&to).unwrap();
    copy_directory(&from, &to);

    // Each start commits entries in both namespaces. Nothing is published, because the copy may redirect clients to the
    // original.
    tokio::try_join!(original.restart(&settings), copy.restart(&settings)).unwrap();
    until("one of them reports the fork", async || is_forked(&original).await || is_forked(&copy).await).await;
    let (writer, other) = if is_forked(&copy).await { (original, copy) } else { (copy, original) };
    assert_eq!(ranges_of(archive.path(), "shop").await, 1);
    assert!(is_forked(&other).await && !is_forked(&writer).await);
    let repository = Repository::open(&archive.path().to_str().unwrap().parse().unwrap(), None).await.unwrap();
    repository.verify(None, |_, _| Ok::<_, Infallible>(())).await.unwrap();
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
    until("the gap is counted", async || has_metric(&cluster.nodes()[0], "dwell_archive_gaps_total 1").await).await;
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
    ranges_of(archive.path(), "idle").await;
    let repository = Repository::open(&archive.path().to_str().unwrap().parse().unwrap(), None).await.unwrap();
    let plan = async || repository.plan_namespace(&Target::Latest, "idle").await.map(|mut plans| plans.remove(0));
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
