//! Nodes of the last release are replaced by this build, one at a time, under load.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dwell_client::{Client, Error, NamespaceSettings, PublishMessage, QueueSettings};
use dwell_local_cluster::{LocalCluster, LocalClusterOptions, LocalNode};
use dwell_tests::environment::{PATIENCE, READY_TIMEOUT, binary, patient, until};
use dwell_tests::history::Recorder;
use dwell_tests::workload::{Consumption, Production, wait_until_drained};
use tempfile::TempDir;

use crate::backup::{Fresh, backup};

/// Names the `dwell` binary of the release.
const OLD_BINARY: &str = "DWELL_OLD_BINARY";
const QUEUE: &str = "load";
/// Holds one message, which the old nodes have stored, throughout.
const KEPT: &str = "kept";
/// Messages that are confirmed between two steps, at least.
const STEP: u64 = 500;

/// Publishes until it is told to stop. Some of the messages are still to become due at each step.
async fn produce(client: Client, recorder: Recorder, stop: Arc<AtomicBool>) {
    for first_id in (0..).step_by(STEP as usize).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let (queue, interval) = (QUEUE.to_owned(), Duration::from_millis(2));
        let production = Production { queue, first_id, messages: STEP, interval, delay_ms_max: 3_000, body_bytes: 256 };
        production.run(client.clone(), recorder.clone()).await.unwrap();
    }
}

async fn goes_on(recorder: &Recorder) {
    let before = recorder.progress().0;
    until("more is confirmed", async || recorder.progress().0 >= before + STEP as usize).await;
}

/// A new leader says which node to upgrade. An old one does not know the call, and the client says why.
async fn check_refusal(cluster: &LocalCluster, client: &Client, old: u64) {
    client.transfer_leader(Some(old)).await.unwrap();
    let refused = client.create_namespace("shop", NamespaceSettings::default()).await.unwrap_err();
    assert!(refused.to_string().contains("upgrade all members first"), "{refused}");
    client.transfer_leader(cluster.nodes().iter().map(LocalNode::id).find(|id| *id != old)).await.unwrap();
    let names_it = async || match client.create_namespace("shop", NamespaceSettings::default()).await {
        // What it has last heard of the others may be of before their upgrade.
        Err(Error::FailedPrecondition(reason)) => {
            reason.contains(&format!("node {old},")) && reason.contains("upgrade it first")
        }
        other => panic!("{other:?}"),
    };
    until("the refusal names the old node", names_it).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the binary of the last release: `make upgrade-test`"]
async fn a_rolling_upgrade_under_load_loses_nothing_and_namespaces_come_with_the_last_node() {
    let old = std::fs::canonicalize(std::env::var_os(OLD_BINARY).expect(OLD_BINARY)).unwrap();
    let directory = TempDir::with_prefix("dwell-upgrade-").unwrap();
    // As a package does it: a node that is started again is what the name stands for then.
    let installed = directory.path().join("dwell");
    symlink(&old, &installed).unwrap();
    let mut options = LocalClusterOptions::new(&installed, 3, directory.path().join("cluster"));
    options.environment.extend(PATIENCE.map(|(name, value)| (name.into(), value.into())));
    let cluster = LocalCluster::start(options).await.unwrap();
    let client = Client::connect_with(cluster.client_addresses(), patient()).unwrap();
    for queue in [QUEUE, KEPT] {
        client.declare_queue(queue, QueueSettings::default()).await.unwrap();
    }
    client.publish_one(PublishMessage::new(KEPT, "of before")).await.unwrap();
    let backups = ["by-old", "by-new"].map(|name| directory.path().join(name));
    create_backup(&old, &cluster, &backups[0]).await;
    create_backup(&binary().unwrap(), &cluster, &backups[1]).await;

    let (recorder, stop) = (Recorder::default(), Arc::new(AtomicBool::new(false)));
    let consumption = Consumption { queue: QUEUE.to_owned(), number: 0, credit: 100 };
    let consumer = consumption.start(&client, recorder.clone()).await.unwrap();
    let producer = tokio::spawn(produce(client.clone(), recorder.clone(), stop.clone()));
    std::fs::remove_file(&installed).unwrap();
    symlink(binary().unwrap(), &installed).unwrap();
    for node in cluster.nodes() {
        goes_on(&recorder).await;
        // A delivery whose acknowledgement was on its way may be repeated, as after a kill.
        recorder.killed();
        if node.id() == 3 {
            check_refusal(&cluster, &client, node.id()).await;
            goes_on(&recorder).await;
            recorder.killed();
        }
        node.stop().await.unwrap();
        node.start().unwrap();
        cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    }
    let is_made = async || client.create_namespace("shop", NamespaceSettings::default()).await.is_ok();
    until("a namespace can be made", is_made).await;
    let shop = client.within("shop");
    shop.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    shop.publish_one(PublishMessage::new(QUEUE, "new")).await.unwrap();
    assert_eq!(shop.receive(QUEUE, 10, READY_TIMEOUT).await.unwrap().len(), 1);
    goes_on(&recorder).await;

    stop.store(true, Ordering::Relaxed);
    producer.await.unwrap();
    let drained = wait_until_drained(&client, QUEUE, READY_TIMEOUT).await;
    let verdict = recorder.history().check(&[]);
    println!("{verdict}");
    drained.unwrap();
    consumer.stop().await.unwrap();
    assert_eq!(verdict.violations, [], "lost, early or unexplained repeated messages");
    assert_eq!((verdict.confirmed, client.queue_counts(KEPT).await.unwrap().ready), (verdict.sent, 1));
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
