//! Tests that whatever can undo a recall starts paused, and reports a true recovery point.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use dwell_backup::Repository;
use dwell_client::{Client, NamespaceSettings, Permission, PublishMessage, QueueSettings, Target};
use dwell_local_cluster::LocalNode;
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, binary, patient, until};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

use crate::command_line::Shell;
use crate::slow::backup::{Fresh, create};

const QUEUE: &str = "orders";

/// Publishes a message, and returns it as a target.
async fn publish(client: &Client) -> Target {
    client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    Target::handle(&client.publish_one(PublishMessage::new(QUEUE, "job")).await.unwrap().handle)
}

/// Publishes another message, and returns the cluster time of its log entry.
async fn publish_time_ms(client: &Client) -> i64 {
    let handle = client.publish_one(PublishMessage::new(QUEUE, "later")).await.unwrap().handle;
    client.get_message(&handle).await.unwrap().published_at_ms
}

async fn until_replicated(client: &Client) {
    let are_equal = async || client.digest().await.is_ok_and(|digest| digest.nodes.len() == 3 && digest.is_equal());
    until("three replicas are identical", are_equal).await;
}

async fn recovery_point_ms(client: &Client, name: &str) -> i64 {
    client.pause_status(name).await.unwrap().unwrap_or_else(|| panic!("`{name}` should be paused")).recovery_point_ms
}

/// Runs `dwell cluster salvage` with an archive. Returns the JSON output.
async fn salvage(node: &LocalNode, archive: &Path, more: &[&str]) -> Value {
    let mut command = Command::new(binary().unwrap());
    command.args(["cluster", "salvage", "--output", "json", "--node-id", &node.id().to_string(), "--data-dir"]);
    let output =
        command.arg(node.data_directory()).args(more).env("DWELL_ARCHIVE_URL", archive).output().await.unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

/// Waits until the archive has everything that the namespace of `client` has confirmed.
async fn until_archived(client: &Client, archive: &Path, namespace: &str) {
    let index = client.create_backup(None).await.unwrap().begin.index;
    until("the archive has everything", async || {
        let Ok(repository) = Repository::open(&archive.to_str().unwrap().parse().unwrap(), None).await else {
            return false;
        };
        let plan = repository.plan_namespace(&dwell_backup::Target::Latest, namespace).await;
        plan.is_ok_and(|plans| plans[0].last_index >= index)
    })
    .await;
}

async fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().await.unwrap().success());
}

fn has_lost_data(node: &LocalNode) -> bool {
    node.data_directory().join("groups/1/DATA_LOST").exists()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_salvage_recommends_a_newer_archive_and_starts_paused() {
    let archive = TempDir::new().unwrap();
    let elsewhere = TempDir::new().unwrap();
    let url = archive.path().to_str().unwrap();
    let cluster =
        TestCluster::start(&[("DWELL_ARCHIVE_URL", url), ("DWELL_ARCHIVE_INTERVAL_MS", "200")]).await.unwrap();
    cluster.client().create_namespace("shop", NamespaceSettings::default().replicas(3)).await.unwrap();
    let shop = cluster.client().with_namespace("shop");
    let job = publish(&shop).await;
    until_replicated(&shop).await;
    let [outdated, current, _] = cluster.nodes() else { panic!("expected three nodes") };
    outdated.kill().await.unwrap();
    shop.recall(job.clone()).await.unwrap();
    let missed_ms = publish_time_ms(&shop).await;
    until("the archive has everything", async || {
        let Ok(repository) = Repository::open(&url.parse().unwrap(), None).await else { return false };
        let archived = repository.archive_ranges().await.unwrap_or_default();
        let ends = archived.iter().filter_map(|namespace| namespace.ranges.last());
        ends.filter(|range| range.end().cast_signed() > missed_ms).count() == 2
    })
    .await;
    cluster.kill_all().await.unwrap();

    let report = salvage(outdated, archive.path(), &[]).await;
    assert_eq!(report["recommendation"], "archive", "{report}");
    assert_eq!(report["archive"]["namespaces"][1]["newer"], "archive", "{report}");
    let report = salvage(current, archive.path(), &[]).await;
    assert_eq!(report["recommendation"], "salvage", "{report}");
    let report = salvage(outdated, elsewhere.path(), &["--accept-loss"]).await;
    assert_eq!(report["recommendation"], "unknown", "{report}");
    assert!(report["archive"]["error"].as_str().unwrap().starts_with("the archive cannot be read"), "{report}");

    outdated.start_with(&[("DWELL_ARCHIVE_URL", elsewhere.path().to_str().unwrap())]).unwrap();
    let shop = Client::connect_with([outdated.client_address()], patient().namespace("shop")).unwrap();
    assert!((1..=missed_ms).contains(&recovery_point_ms(&shop, "shop").await));
    assert!(shop.receive(QUEUE, 1, Duration::ZERO).await.unwrap().is_empty());
    assert_eq!(shop.queue_counts(QUEUE).await.unwrap().ready, 1, "the recall is lost");
    shop.recall(job).await.unwrap();
    assert!(shop.resume_namespace("shop").await.unwrap());
    assert_eq!(shop.queue_counts(QUEUE).await.unwrap().ready, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_salvage_reports_a_fork_whichever_history_is_longer_and_names_its_users() {
    let archive = TempDir::new().unwrap();
    let elsewhere = TempDir::new().unwrap();
    let settings = [("DWELL_ARCHIVE_URL", archive.path().to_str().unwrap()), ("DWELL_ARCHIVE_INTERVAL_MS", "200")];
    let cluster = TestCluster::start_nodes(1, &settings).await.unwrap();
    let node = cluster.node(1).unwrap();
    let client = cluster.client();
    let data = node.data_directory();
    let older = node.data_directory().with_extension("older");
    client.add_user("leaver", None, true, Permission::default(), None).await.unwrap();
    client.create_namespace("shop", NamespaceSettings::default().replicas(1)).await.unwrap();
    let shop = client.with_namespace("shop");
    let publish_many = async |count| {
        for _ in 0..count {
            publish(&shop).await;
        }
    };
    publish_many(1).await;
    node.stop().await.unwrap();
    copy(&data, &older).await;
    node.start().unwrap();
    publish_many(20).await;
    until_archived(&shop, archive.path(), "shop").await;
    node.kill().await.unwrap();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&older, &data).unwrap();
    fs::remove_file(node.external_witness_file()).unwrap();
    assert_eq!(salvage(node, archive.path(), &[]).await["recommendation"], "archive");

    // The node does not see the old archive, so only the hashes reveal the fork.
    for count in [2, 60] {
        node.start_with(&[("DWELL_ARCHIVE_URL", elsewhere.path().to_str().unwrap())]).unwrap();
        publish_many(count).await;
        node.stop().await.unwrap();
        let report = salvage(node, archive.path(), &[]).await;
        assert_eq!(report["recommendation"], "forked", "{report}");
        assert_eq!(report["archive"]["namespaces"][1]["newer"], "both", "{report}");
    }
    let report = salvage(node, elsewhere.path(), &["--accept-loss"]).await;
    assert_eq!(report["users"], json!(["leaver"]), "{report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_that_missed_a_step_back_in_time_is_older_than_the_archive() {
    let archive = TempDir::new().unwrap();
    let settings = [("DWELL_ARCHIVE_URL", archive.path().to_str().unwrap()), ("DWELL_ARCHIVE_INTERVAL_MS", "200")];
    let cluster = TestCluster::start_nodes(1, &settings).await.unwrap();
    let node = cluster.node(1).unwrap();
    let client = cluster.client();
    let data = node.data_directory();
    let older = node.data_directory().with_extension("older");
    let shell = Shell { servers: cluster.client_addresses() };
    let ahead = humantime::format_rfc3339_seconds(SystemTime::now() + Duration::from_secs(2 * 86_400));
    shell.query(&format!("cluster time set --to {ahead} --yes")).await;
    let job = publish(&client).await;
    until_archived(&client, archive.path(), "default").await;
    node.stop().await.unwrap();
    copy(&data, &older).await;
    node.start().unwrap();
    publish(&client).await;
    shell.query("cluster time set --to agreed --yes").await;
    client.recall(job).await.unwrap();
    until_archived(&client, archive.path(), "default").await;
    node.kill().await.unwrap();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&older, &data).unwrap();

    let report = salvage(node, archive.path(), &[]).await;
    assert_eq!(report["recommendation"], "archive", "{report}");
    let point = humantime::parse_rfc3339(report["recovery_point"].as_str().unwrap()).unwrap();
    assert!(point <= SystemTime::now(), "{report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_accepted_rollback_starts_paused_once() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let node = cluster.node(1).unwrap();
    let client = cluster.client();
    let data = node.data_directory();
    let older = node.data_directory().with_extension("older");
    let job = publish(&client).await;
    let kept_ms = publish_time_ms(&client).await;
    node.stop().await.unwrap();
    copy(&data, &older).await;
    node.start().unwrap();
    client.recall(job).await.unwrap();
    let missed_ms = publish_time_ms(&client).await;
    node.kill().await.unwrap();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&older, &data).unwrap();
    node.start().unwrap();
    until("the node refuses to start", async || !node.is_running()).await;

    fs::remove_file(node.external_witness_file()).unwrap();
    node.start().unwrap();
    assert!((kept_ms..missed_ms).contains(&recovery_point_ms(&client, "default").await));
    assert!(client.receive(QUEUE, 1, Duration::ZERO).await.unwrap().is_empty());
    client.resume_namespace("default").await.unwrap();
    until("the loss is settled", async || !has_lost_data(node)).await;
    node.kill().await.unwrap();
    node.start().unwrap();
    assert_eq!(client.receive(QUEUE, 1, READY_TIMEOUT).await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_accepted_loss_pauses_only_if_its_replica_helps_to_elect_a_leader() {
    let cluster = TestCluster::start(&[("DWELL_BALANCE_LEADERS", "false")]).await.unwrap();
    let client = cluster.client();
    let [first, second, third] = cluster.nodes() else { panic!("expected three nodes") };
    let lead = async |id| until("the node leads", async || client.transfer_leader(Some(id)).await.is_ok()).await;
    let start_accepting_loss = async |node: &LocalNode| {
        let consent = node.data_directory().join("groups/1/ACCEPT_LOSS");
        fs::write(&consent, "").unwrap();
        node.start().unwrap();
        until("the loss is settled", async || !consent.exists() && !has_lost_data(node)).await;
    };
    let job = publish(&client).await;
    lead(first.id()).await;
    second.kill().await.unwrap();
    start_accepting_loss(second).await;
    lead(second.id()).await;
    publish(&client).await;
    assert_eq!(client.pause_status("default").await.unwrap(), None);

    lead(first.id()).await;
    until_replicated(&client).await;
    third.kill().await.unwrap();
    client.recall(job).await.unwrap();
    let missed_ms = publish_time_ms(&client).await;
    cluster.kill_all().await.unwrap();
    for part in ["log", "groups/1"] {
        fs::remove_dir_all(second.data_directory().join(part)).unwrap();
    }
    fs::create_dir(second.data_directory().join("groups/1")).unwrap();
    third.start().unwrap();
    start_accepting_loss(second).await;
    assert!((1..missed_ms).contains(&recovery_point_ms(&client, "default").await));
    assert!(client.receive(QUEUE, 1, Duration::ZERO).await.unwrap().is_empty());
    assert_eq!(client.queue_counts(QUEUE).await.unwrap().ready, 2, "the recall and the last publish are lost");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_names_its_users_and_keeps_the_recovery_point_of_paused_data() {
    let directory = TempDir::new().unwrap();
    let [first, second] = ["first", "second"].map(|name| directory.path().join(name));
    let old = TestCluster::start_nodes(1, &[]).await.unwrap();
    old.client().add_user("leaver", None, true, Permission::default(), None).await.unwrap();
    old.client().create_namespace("shop", NamespaceSettings::default().replicas(1)).await.unwrap();
    let point = create(&first, &old.client_addresses(), None).await.unwrap()["recovery_point"].take();
    old.kill_all().await.unwrap();

    let paused = Fresh::new(1);
    assert_eq!(paused.restore(&first, 1).await.unwrap()["users"], json!(["leaver"]));
    paused.start().await.resume_namespace("default").await.unwrap();
    let servers = paused.cluster.client_addresses();
    assert_eq!(create(&second, &servers, None).await.unwrap()["recovery_point"], point, "`shop` is still paused");

    // Only the first member hosts `shop`.
    let fresh = Fresh::new(3);
    let [host, other] = [fresh.restore(&second, 1).await.unwrap(), fresh.restore(&second, 2).await.unwrap()];
    assert_eq!([&host["recovery_point"], &other["recovery_point"]], [&point; 2]);
    assert_eq!(host["cluster_id"], other["cluster_id"]);
    assert_eq!(host["paused"]["shop"]["recovery_point"], point);
    assert_ne!(host["paused"]["default"]["recovery_point"], point);
    assert!(!fresh.cluster.node(2).unwrap().data_directory().join("groups/2").exists());

    let restore = format!("namespace restore copy --source shop --replicas 1 --from {}", second.display());
    assert_eq!(Shell { servers }.query(&restore).await[0]["recovery_point"], point);
}
