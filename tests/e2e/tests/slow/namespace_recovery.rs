//! Tests for backing up namespaces, recovering them from corruption, and salvaging them.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use dwell_client::{Client, Error, NamespaceSettings, Permission, PublishMessage, QueueSettings, RestorePoint};
use dwell_local_cluster::{LocalCluster, LocalNode};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, binary, patient, until};
use futures::stream;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::command_line::Shell;
use crate::slow::backup::{Fresh, backup, files_in};
use crate::slow::corrupt_files::{flip_in_snapshots, roll_back_state};

const QUEUE: &str = "kept";
const MESSAGES: usize = 50;
const USER: &str = "reader";
/// Namespace names and replica counts. Each node hosts one of the single-replica namespaces.
const NAMESPACES: [(&str, u32); 4] = [("a", 1), ("b", 1), ("c", 1), ("wide", 3)];

/// Starts a cluster, publishes messages to every namespace and creates a user who can read them. The body of each
/// message is the name of its namespace.
async fn filled() -> TestCluster {
    filled_with(&[]).await
}

async fn filled_with(settings: &[(&str, &str)]) -> TestCluster {
    let cluster = TestCluster::start(settings).await.unwrap();
    let client = cluster.client();
    client.add_user(USER, None, false, Permission::default(), None).await.unwrap();
    for (name, replicas) in NAMESPACES {
        client.create_namespace(name, NamespaceSettings::default().replicas(replicas).queues_max(7)).await.unwrap();
    }
    for name in NAMESPACES.map(|(name, _)| name).into_iter().chain(["default"]) {
        let client = client.with_namespace(name);
        client.set_permission(USER, Permission { read: QUEUE.into(), ..Permission::default() }).await.unwrap();
        client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
        client.publish((0..MESSAGES).map(|_| PublishMessage::new(QUEUE, name)).collect::<Vec<_>>()).await.unwrap();
    }
    // Wait for the replicas to be rebalanced. A node that was slow to respond during namespace creation is not assigned
    // replicas until later.
    until("each node has two replicas", async || {
        let placement = client.placement().await.unwrap();
        placement.moves.is_empty() && placement.nodes.iter().all(|node| node.replicas == 2)
    })
    .await;
    cluster
}

/// Checks that the client's namespace contains the messages originally published to the namespace `origin`. Also checks
/// that a new delayed message is delivered.
async fn check_messages(client: &Client, origin: &str) {
    assert_eq!(client.queue_counts(QUEUE).await.unwrap().ready, MESSAGES as u64, "messages from {origin}");
    let later = PublishMessage::new(QUEUE, origin.to_owned()).delay(Duration::from_millis(100));
    client.publish_one(later).await.unwrap();
    let mut received = Vec::new();
    while received.len() <= MESSAGES {
        let deliveries = client.receive(QUEUE, 100, READY_TIMEOUT).await.unwrap();
        assert!(!deliveries.is_empty(), "only {} messages from {origin} arrived", received.len());
        received.extend(deliveries);
    }
    assert!(received.iter().all(|delivery| delivery.message.body == origin));
}

/// Checks that the only namespaces are `default` and those in `names`, and that their messages, quotas and permissions
/// are intact.
async fn check_namespaces(client: &Client, names: &[&str]) {
    let mut listed = client.list_namespaces().await.unwrap();
    listed.retain(|namespace| namespace.name != "default");
    assert_eq!(listed.iter().map(|namespace| &*namespace.name).collect::<Vec<_>>(), names);
    assert!(listed.iter().all(|namespace| namespace.quotas.is_some_and(|quotas| quotas.queues == 7)));
    let user = client.list_users().await.unwrap().remove(0);
    assert_eq!(user.namespaces.keys().map(String::as_str).collect::<BTreeSet<_>>(), names.iter().copied().collect());
    for name in names.iter().chain(&["default"]) {
        check_messages(&client.with_namespace(*name), name).await;
    }
}

/// Waits until a namespace has three identical replicas.
pub async fn wait_for_equal_digests(client: &Client, name: &str) {
    let client = client.with_namespace(name);
    let are_equal = async || client.digest().await.is_ok_and(|digest| digest.nodes.len() == 3 && digest.is_equal());
    until("three replicas are identical", are_equal).await;
}

async fn add_two_nodes(cluster: &mut LocalCluster, client: &Client) {
    for _ in 0..2 {
        let id = cluster.add_node().unwrap();
        let node = cluster.node(id).unwrap();
        node.start().unwrap();
        until("the new node responds", async || node.status().await.is_ok()).await;
        client.add_member(id, node.peer_address(), node.client_address(), READY_TIMEOUT).await.unwrap();
    }
}

async fn create(cluster: &TestCluster, to: &Path, more: &[&str]) -> Result<Value, String> {
    let servers = cluster.client_addresses().join(",");
    backup(&[&["create", "--to", to.to_str().unwrap(), "--server", &servers], more].concat()).await
}

/// Returns whether the node's `groups` directory holds files from an unfinished restore.
fn has_part_of_a_backup(node: &LocalNode) -> bool {
    let entries = std::fs::read_dir(node.data_directory().join("groups")).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).any(|path| path.extension().is_some())
}

fn names(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|namespace| namespace["name"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_namespaces_restore_into_a_cluster_of_any_size() {
    let old = filled().await;
    let directory = TempDir::with_prefix("dwell-backup-").unwrap();
    let to = directory.path().join("all");
    let all = NAMESPACES.map(|(name, _)| name);
    // Node 1 hosts only some of the namespaces.
    let made = create(&old, &to, &["--node", "1"]).await.unwrap();
    assert_eq!(BTreeSet::from_iter(names(&made["namespaces"])), all.into_iter().chain(["default"]).collect());
    old.kill_all().await.unwrap();

    let three = Fresh::new(3);
    // A node also checks the namespaces that it will not host.
    for chunk in files_in(&to.join("backups/chunks")) {
        let aside = directory.path().join("aside");
        std::fs::rename(&chunk, &aside).unwrap();
        let refused = three.restore(&to, 1).await.unwrap_err();
        assert!(refused.contains(chunk.file_name().unwrap().to_str().unwrap()), "{refused}");
        std::fs::rename(&aside, &chunk).unwrap();
    }
    for node in 1..=3 {
        let restored = three.restore(&to, node).await.unwrap();
        assert_eq!(restored["namespaces"], json!({ "a": [1], "b": [2], "c": [3], "wide": [1, 2, 3] }));
    }
    let client = three.start_and_resume().await;
    check_namespaces(&client, &all).await;
    wait_for_equal_digests(&client, "wide").await;
    drop(three);

    let mut one = Fresh::new(1);
    one.restore(&to, 1).await.unwrap();
    let client = one.start_and_resume().await;
    check_namespaces(&client, &all).await;
    add_two_nodes(&mut one.cluster, &client).await;
    wait_for_equal_digests(&client, "wide").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unavailable_namespace_prevents_only_full_backups() {
    let old = filled().await;
    let directory = TempDir::with_prefix("dwell-backup-").unwrap();
    let [all, wide, default] = ["all", "wide", "default"].map(|name| directory.path().join(name));
    let host = old.client().describe_namespace("b").await.unwrap().node_ids[0];
    old.node(host).unwrap().stop().await.unwrap();
    let refused = create(&old, &all, &[]).await.unwrap_err();
    assert!(refused.contains("namespace `b`") && files_in(&all.join("backups/manifests")).is_empty(), "{refused}");
    assert_eq!(names(&create(&old, &wide, &["--namespace", "wide"]).await.unwrap()["namespaces"]), ["wide"]);
    create(&old, &default, &["--namespace", "default"]).await.unwrap();
    old.kill_all().await.unwrap();

    let fresh = Fresh::new(1);
    fresh.restore(&wide, 1).await.unwrap();
    check_messages(&fresh.start_and_resume().await, "wide").await;
    let fresh = Fresh::new(1);
    let restored = fresh.restore(&default, 1).await.unwrap();
    assert_eq!(restored["omitted"], json!(NAMESPACES.map(|(name, _)| name)));
    check_namespaces(&fresh.start_and_resume().await, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_restores_under_a_new_name_into_a_running_cluster() {
    let cluster = filled().await;
    let directory = TempDir::with_prefix("dwell-backup-").unwrap();
    let client = cluster.client();
    let shell = Shell { servers: cluster.client_addresses() };
    let to = directory.path().join("all");
    create(&cluster, &to, &[]).await.unwrap();
    let restore = |what: &str| format!("namespace restore {what} --from {}", to.display());

    shell.run_failing(&restore("wide"), "namespace `wide` already exists").await;
    shell.run_failing(&restore("default"), "namespace `default` already exists").await;
    shell.run_failing(&restore("copy"), "select a namespace with --source").await;
    shell.run_failing(&restore("copy --source a --replicas 5"), "`replicas` is 5, but only 3").await;
    let point = RestorePoint::default();
    let cut_short = client.restore_namespace("copy", NamespaceSettings::default(), point, stream::empty).await;
    assert!(matches!(cut_short, Err(Error::InvalidArgument(_))), "{cut_short:?}");
    assert_eq!(client.list_namespaces().await.unwrap().len(), NAMESPACES.len() + 1);
    for node in cluster.nodes() {
        until("the partial restore is cleaned up", async || !has_part_of_a_backup(node)).await;
    }

    client.delete_namespace("wide").await.unwrap();
    shell.run_ok(&restore("wide")).await;
    shell.run_ok(&restore("copy --source default")).await;
    shell.run_ok("cluster resume").await;
    // Each restored namespace already has three replicas, so any two nodes can serve it.
    cluster.kill_all().await.unwrap();
    for node in [2, 3] {
        cluster.node(node).unwrap().start().unwrap();
    }
    check_messages(&client.with_namespace("wide"), "wide").await;
    check_messages(&client.with_namespace("copy"), "default").await;
    check_messages(&client, "default").await;
    cluster.node(1).unwrap().start().unwrap();
    wait_for_equal_digests(&client, "copy").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_waits_until_the_namespace_has_moved_to_its_zone() {
    let zone_of = |id: u64| vec![("DWELL_ZONE".into(), format!("zone-{id}").into())];
    let cluster = TestCluster::start_each(3, &[], zone_of).await.unwrap();
    let client = cluster.client();
    let directory = TempDir::with_prefix("dwell-backup-").unwrap();
    let are_known = async || client.placement().await.unwrap().nodes.iter().all(|node| !node.zone.is_empty());
    until("the zones are known", are_known).await;
    let to = directory.path().join("all");
    create(&cluster, &to, &[]).await.unwrap();

    let follower = cluster.leader(READY_TIMEOUT).await.unwrap() % 3 + 1;
    let restore =
        format!("namespace restore copy --source default --from {} --replicas 1 --zone zone-{follower}", to.display());
    Shell { servers: cluster.client_addresses() }.run_ok(&restore).await;
    assert_eq!(client.describe_namespace("copy").await.unwrap().node_ids, [follower]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_restore_is_cleaned_up() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let client = cluster.client();
    let node = cluster.node(1).unwrap();
    let point = RestorePoint::default();
    let restoring = client.restore_namespace("copy", NamespaceSettings::default().replicas(1), point, stream::pending);
    let killing = async {
        until("the restore has started", async || has_part_of_a_backup(node)).await;
        node.kill().await.unwrap();
    };
    let (restored, ()) = tokio::join!(restoring, killing);
    assert!(restored.is_err() && has_part_of_a_backup(node));

    node.start().unwrap();
    until("the partial restore is cleaned up", async || !has_part_of_a_backup(node)).await;
    assert!(client.create_namespace("copy", NamespaceSettings::default().replicas(1)).await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_state_does_not_affect_other_replicas_on_the_node() {
    let cluster = filled().await;
    let client = cluster.client();
    let node = cluster.node(client.describe_namespace("a").await.unwrap().node_ids[0]).unwrap();
    for name in ["wide", "default", "a"] {
        wait_for_equal_digests(&client, "wide").await;
        let group_id = client.describe_namespace(name).await.unwrap().group_id;
        node.kill().await.unwrap();
        let pointer = node.data_directory().join(format!("groups/{group_id}/db-1/CURRENT"));
        std::fs::write(pointer, "MANIFEST-999999\n").unwrap();
        node.start().unwrap();
        cluster.wait_ready(READY_TIMEOUT).await.unwrap();
        assert_eq!(client.with_namespace("a").queue_counts(QUEUE).await.unwrap().ready, MESSAGES as u64);
    }
    for name in ["wide", "default"] {
        wait_for_equal_digests(&client, name).await;
    }
}

/// Starts a cluster, kills node 1, and corrupts its replica of the namespace `name`. The damage cannot be repaired from
/// the node's own data.
async fn with_corrupt_replica(name: &str) -> TestCluster {
    let cluster = filled_with(&[("DWELL_SNAPSHOT_LOG_ENTRIES_KEPT", "0")]).await;
    let client = cluster.client();
    let node = cluster.node(1).unwrap();
    wait_for_equal_digests(&client, "default").await;
    wait_for_equal_digests(&client, name).await;
    let within = client.with_namespace(name);
    let address = node.client_address();
    within.create_snapshot(&address).await.unwrap();
    until("the log is purged", async || within.cluster_status(&address).await.unwrap().purged_index > 0).await;
    // Write two more log entries to ensure that the log purge reaches disk. The purge is written together with the
    // first entry. Once the second entry is applied, that write is durable.
    for queue in ["next", "later"] {
        within.declare_queue(queue, QueueSettings::default()).await.unwrap();
        wait_for_equal_digests(&client, name).await;
    }
    let group_id = client.describe_namespace(name).await.unwrap().group_id;
    node.kill().await.unwrap();
    let replica = node.data_directory().join("groups").join(group_id.to_string());
    roll_back_state(&replica);
    flip_in_snapshots(&replica, "CURRENT");
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_whose_state_and_snapshot_are_corrupt_is_fetched_again() {
    let cluster = with_corrupt_replica("wide").await;
    let node = cluster.node(1).unwrap();
    node.start().unwrap();
    wait_for_equal_digests(&cluster.client(), "wide").await;
    assert!(!node.data_directory().join("damaged-1").exists(), "the node should keep its other data");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn salvage_lists_a_corrupt_replica_as_dropped() {
    let cluster = with_corrupt_replica("wide").await;
    cluster.kill_all().await.unwrap();
    let (report, is_done) = salvage(&cluster, &["--accept-loss"]).await;
    assert!(is_done && names(&report["namespaces_dropped"]).contains(&"wide"), "{report}");
}

/// Runs `dwell cluster salvage` on node 1.
async fn run_salvage(cluster: &TestCluster, more: &[&str]) -> Output {
    let mut command = Command::new(binary().unwrap());
    command.args(["cluster", "salvage", "--output", "json", "--node-id", "1", "--data-dir"]);
    command.arg(cluster.node(1).unwrap().data_directory()).args(more);
    tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap()
}

/// Runs `dwell cluster salvage` on node 1. Returns the JSON output and whether the command succeeded.
pub async fn salvage(cluster: &TestCluster, more: &[&str]) -> (Value, bool) {
    let output = run_salvage(cluster, more).await;
    (serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}")), output.status.success())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn salvage_keeps_local_namespaces_and_lists_the_others_first() {
    let mut cluster = filled().await;
    let client = cluster.client();
    for name in ["default", "wide"] {
        wait_for_equal_digests(&client, name).await;
    }
    let mut listed = client.list_namespaces().await.unwrap();
    listed.retain(|namespace| namespace.name != "default");
    let on_survivor = |is_on: bool| -> Vec<&str> {
        let found = listed.iter().filter(|namespace| namespace.node_ids.contains(&1) == is_on);
        found.map(|namespace| &*namespace.name).collect()
    };
    let kept = on_survivor(true);
    let dropped = on_survivor(false);
    assert_eq!((kept.len(), dropped.len()), (2, 2));
    cluster.kill_all().await.unwrap();
    for lost in [2, 3] {
        cluster.remove_node(lost).unwrap();
    }

    for (more, should_succeed) in [(&[][..], false), (&["--accept-loss"], true)] {
        let (report, is_done) = salvage(&cluster, more).await;
        assert_eq!(
            (names(&report["namespaces_kept"]), names(&report["namespaces_dropped"])),
            (kept.clone(), dropped.clone())
        );
        assert_eq!(is_done, should_succeed);
    }
    let (again, is_done) = salvage(&cluster, &["--accept-loss"]).await;
    assert!(is_done && names(&again["namespaces_kept"]) == kept, "salvage should be idempotent: {again}");

    cluster.start_all().unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    let client = Client::connect_with(cluster.client_addresses(), patient()).unwrap();
    for name in kept.iter().chain(&["default"]) {
        assert!(client.resume_namespace(*name).await.unwrap(), "`{name}` should be paused");
    }
    check_namespaces(&client, &kept).await;
    let gone = client.with_namespace(dropped[0]).queue_counts(QUEUE).await;
    assert!(matches!(gone, Err(Error::NotFound(_))), "{gone:?}");
    add_two_nodes(&mut cluster, &client).await;
    for name in ["default", "wide"] {
        wait_for_equal_digests(&client, name).await;
    }
}
