//! A rolling upgrade from the previous release to this build, under load.

use std::os::unix::fs::symlink;
use std::path::Path;

use dwell_checker::load::Load;
use dwell_client::{Client, Error, NamespaceSettings, PublishMessage, QueueSettings};
use dwell_local_cluster::{LocalCluster, LocalClusterOptions, LocalNode};
use dwell_test_support::environment::{READY_TIMEOUT, TIMEOUT, binary, patient, until};
use tempfile::TempDir;

use crate::backup::{Fresh, backup};

/// The environment variable that holds the path of the previous release's `dwell` binary.
const OLD_BINARY: &str = "DWELL_OLD_BINARY";
const QUEUE: &str = "load";
/// A queue that holds a single message, which must survive the upgrade.
const KEPT: &str = "kept";
/// The minimum number of messages to confirm between two steps of the upgrade.
const STEP: u64 = 500;

/// Checks that a mixed-version cluster refuses to create namespaces. An upgraded leader reports which node to upgrade.
/// A leader on the old version does not implement the RPC, so the client generates the error message instead.
async fn check_refusal(cluster: &LocalCluster, client: &Client, old: u64) {
    client.transfer_leader(Some(old)).await.unwrap();
    let refused = client.create_namespace("shop", NamespaceSettings::default()).await.unwrap_err();
    assert!(refused.to_string().contains("upgrade all members first"), "{refused}");
    client.transfer_leader(cluster.nodes().iter().map(LocalNode::id).find(|id| *id != old)).await.unwrap();
    let names_it = async || match client.create_namespace("shop", NamespaceSettings::default()).await {
        // The error may briefly name a node that is already upgraded, because the leader's version information can be
        // stale.
        Err(Error::FailedPrecondition(reason)) => {
            reason.contains(&format!("node {old},")) && reason.contains("upgrade it first")
        }
        other => panic!("{other:?}"),
    };
    until("the refusal names the old node", names_it).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the binary of the last release: `make upgrade-test`"]
async fn a_rolling_upgrade_under_load_loses_nothing_and_enables_namespaces_when_complete() {
    let old = std::fs::canonicalize(std::env::var_os(OLD_BINARY).expect(OLD_BINARY)).unwrap();
    let directory = TempDir::with_prefix("dwell-upgrade-").unwrap();
    // Simulate a package upgrade: a restarted node runs whichever binary the symlink points to at that time.
    let installed = directory.path().join("dwell");
    symlink(&old, &installed).unwrap();
    let mut options = LocalClusterOptions::new(&installed, 3, directory.path().join("cluster"));
    options.environment.extend(TIMEOUT.map(|(name, value)| (name.into(), value.into())));
    let cluster = LocalCluster::start(options).await.unwrap();
    let client = Client::connect_with(cluster.client_addresses(), patient()).unwrap();
    client.declare_queue(KEPT, QueueSettings::default()).await.unwrap();
    client.publish_one(PublishMessage::new(KEPT, "of before")).await.unwrap();
    let backups = ["by-old", "by-new"].map(|name| directory.path().join(name));
    create_backup(&old, &cluster, &backups[0]).await;
    create_backup(&binary().unwrap(), &cluster, &backups[1]).await;

    let load = Load { messages: u64::MAX, ..Load::default() }.start(&client).await.unwrap();
    std::fs::remove_file(&installed).unwrap();
    symlink(binary().unwrap(), &installed).unwrap();
    for node in cluster.nodes() {
        load.wait_for_confirms(STEP).await;
        if node.id() == 3 {
            load.fault(check_refusal(&cluster, &client, node.id())).await;
            load.wait_for_confirms(STEP).await;
        }
        load.fault(node.stop()).await.unwrap();
        node.start().unwrap();
        cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    }
    let is_created = async || client.create_namespace("shop", NamespaceSettings::default()).await.is_ok();
    until("a namespace can be created", is_created).await;
    let shop = client.with_namespace("shop");
    shop.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    shop.publish_one(PublishMessage::new(QUEUE, "new")).await.unwrap();
    assert_eq!(shop.receive(QUEUE, 10, READY_TIMEOUT).await.unwrap().len(), 1);
    load.wait_for_confirms(STEP).await;

    load.stop_publishing();
    load.finish().await.unwrap();
    assert_eq!(client.queue_counts(KEPT).await.unwrap().ready, 1);
    let digest = client.digest().await.unwrap();
    assert!(digest.is_equal(), "{digest:?}");
    drop(cluster);

    for from in backups {
        backup(&["verify", from.to_str().unwrap()]).await.unwrap();
        let fresh = Fresh::new(1);
        fresh.restore(&from, 1).await.unwrap();
        assert_eq!(fresh.start().await.queue_counts(KEPT).await.unwrap().ready, 1, "{}", from.display());
    }
}

async fn create_backup(program: &Path, cluster: &LocalCluster, to: &Path) {
    let mut command = std::process::Command::new(program);
    command.args(["backup", "create", "--server", &cluster.client_addresses().join(","), "--to"]).arg(to);
    let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
    assert!(output.status.success(), "{output:?}");
}
