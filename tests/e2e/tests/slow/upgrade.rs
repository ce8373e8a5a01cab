//! Tests a rolling upgrade to the next format under load, and that data of another format is refused.

use std::path::Path;

use dwell_checker::load::Load;
use dwell_client::{Client, NamespaceSettings, PublishMessage, QueueSettings};
use dwell_local_cluster::LocalNode;
use dwell_machine::{COMMAND_FORMAT, NEXT_FORMAT, UnsupportedFormat};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, binary, patient, until};
use dwell_test_support::stores::{file_contents, reseal_directory};
use tokio::process::Command;

use crate::command_line::Shell;
use crate::slow::backup::{self, Fresh};

/// The environment that makes a node behave like the next release.
const UPGRADED: &[(&str, &str)] = &[("DWELL_TEST_NEXT_FORMAT", "1")];
/// A queue that holds a single message, which must survive the upgrade.
const KEPT: &str = "kept";
/// The minimum number of messages to confirm between two steps of the upgrade.
const STEP: u64 = 100;

/// Returns whether a node has recorded that the cluster adopted the next format.
fn has_adopted(node: &LocalNode) -> bool {
    node.data_directory().join("FORMAT").exists()
}

/// Checks that a stopped node refuses to start with data of format `found`.
async fn check_exit(node: &LocalNode, found: u32) {
    node.start().unwrap();
    until("the node exits", async || !node.is_running()).await;
    let log = node.log_tail();
    let refusal = UnsupportedFormat { found, supported: COMMAND_FORMAT };
    assert!(log.contains(&refusal.to_string()), "{log}");
}

/// Like [`check_exit`], but also checks that the node changes no file.
async fn check_refusal(node: &LocalNode, found: u32) {
    let before = file_contents(&node.data_directory());
    check_exit(node, found).await;
    assert!(file_contents(&node.data_directory()) == before, "the data directory was modified");
}

/// Checks that a namespace holds the message that was published before the upgrade.
async fn check_kept(client: &Client, namespace: &str) {
    assert_eq!(client.with_namespace(namespace).queue_counts(KEPT).await.unwrap().ready, 1);
}

/// Checks that the upgraded program restores a backup.
async fn check_restore(backup: &Path) {
    let fresh = Fresh::with_environment(1, UPGRADED);
    fresh.restore(backup, 1).await.unwrap();
    check_kept(&fresh.start().await, "shop").await;
}

/// Checks that the upgraded program turns a stopped node into a new cluster.
async fn check_salvage(node: &LocalNode) {
    let mut command = Command::new(binary().unwrap());
    command.args(["cluster", "salvage", "--accept-loss", "--node-id", &node.id().to_string(), "--data-dir"]);
    let output = command.arg(node.data_directory()).envs(UPGRADED.iter().copied()).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    node.start_with(UPGRADED).unwrap();
    check_kept(&Client::connect_with([node.client_address()], patient()).unwrap(), "shop").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_of_an_older_format_is_left_untouched_instead_of_being_recovered_from_peers() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    cluster.client().declare_queue(KEPT, QueueSettings::default()).await.unwrap();
    let node = cluster.node(1).unwrap();
    node.stop().await.unwrap();
    reseal_directory(&node.data_directory(), 1);
    check_refusal(node, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(debug_assertions), ignore = "only a server with debug assertions supports the next format")]
async fn a_rolling_upgrade_under_load_loses_nothing_and_adopts_the_next_format_when_complete() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let client = cluster.client();
    client.create_namespace("shop", NamespaceSettings::default()).await.unwrap();
    let shop = client.with_namespace("shop");
    shop.declare_queue(KEPT, QueueSettings::default()).await.unwrap();
    shop.publish_one(PublishMessage::new(KEPT, "of before")).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let [before, after] = ["before", "after"].map(|name| directory.path().join(name));
    backup::create(&before, &cluster.client_addresses(), None).await.unwrap();

    let load = Load { messages: u64::MAX, rate: 200, ..Load::default() }.start(&client).await.unwrap();
    // Node 1 is rolled back once, which it would refuse if the cluster had adopted the format too early.
    for (id, environment) in [(1, UPGRADED), (2, UPGRADED), (1, &[][..]), (1, UPGRADED), (3, UPGRADED)] {
        load.wait_for_confirms(STEP).await;
        assert!(!cluster.nodes().iter().any(has_adopted), "the format was adopted before node 3 was upgraded");
        let node = cluster.node(id).unwrap();
        load.fault(node.stop()).await.unwrap();
        node.start_with(environment).unwrap();
        cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    }
    until("every node has adopted the next format", async || cluster.nodes().iter().all(has_adopted)).await;
    load.wait_for_confirms(STEP).await;

    load.stop_publishing();
    load.finish().await.unwrap();
    check_kept(&client, "shop").await;
    let digest = client.digest().await.unwrap();
    assert!(digest.is_equal(), "{digest:?}");

    let node = cluster.node(1).unwrap();
    node.stop().await.unwrap();
    // A crash just after the adoption leaves no `FORMAT` file.
    let format = node.data_directory().join("FORMAT");
    let hidden = node.data_directory().with_extension("format");
    std::fs::rename(&format, &hidden).unwrap();
    check_exit(node, NEXT_FORMAT).await;
    std::fs::rename(hidden, format).unwrap();
    check_refusal(node, NEXT_FORMAT).await;
    node.start_with(UPGRADED).unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();

    backup::create(&after, &cluster.client_addresses(), None).await.unwrap();
    let shell = Shell { servers: cluster.client_addresses() };
    shell.run_ok(&format!("namespace restore copy --source shop --from {}", after.display())).await;
    check_kept(&client, "copy").await;
    cluster.kill_all().await.unwrap();

    check_restore(&before).await;
    check_restore(&after).await;
    let refusal = UnsupportedFormat { found: NEXT_FORMAT, supported: COMMAND_FORMAT };
    let error = Fresh::new(1).restore(&after, 1).await.unwrap_err();
    assert!(error.contains(&refusal.to_string()), "{error}");
    check_salvage(node).await;
}
