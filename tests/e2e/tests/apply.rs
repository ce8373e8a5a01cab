//! `dwell apply` and `dwell namespace export`. The rules of planning are tested in `dwell-apply`.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use dwell_client::{PublishMessage, QueueSettings};
use dwell_test_support::environment::TestCluster;
use tempfile::TempDir;

use crate::command_line::Shell;

const SHOP: &str = r#"
calendars:
  office: {time_zone: Europe/Berlin, weekly: [{days: [friday, monday], start: "09:00", end: "17:00"}]}
policies:
  retry: {pattern: ^wait, message_ttl: 30s}
exchanges:
  later: {kind: direct, routes_when_due: true}
queues:
  jobs: {attempts_max: 3, calendar: office, backoff: {kind: exponential, base: 1s}}
  legacy: {amqp: {queue_type: quorum}}
bindings:
  - {exchange: later, queue: jobs, routing_key: job}
schedules:
  report: {cron: "0 9 1 1 *", message: {queue: legacy, json: {kind: report}}}
  sweep: {every: 30d, paused: true, message: {queue: legacy}}
"#;

fn write(directory: &TempDir, version: u32, objects: &str) -> PathBuf {
    let path = directory.path().join(format!("shop-{version}.yaml"));
    fs::write(&path, format!("name: shop\nversion: {version}\n{objects}")).unwrap();
    path
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_is_applied_updated_and_exported_and_an_old_version_reverts_nothing() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let shell = Shell { servers: cluster.client_addresses() };
    let directory = tempfile::tempdir().unwrap();
    let first = format!("apply {} --prune", write(&directory, 1, SHOP).display());

    let predicted = shell.run_ok(&format!("{first} --dry-run")).await;
    assert!(predicted.contains("queue jobs: to create"), "{predicted}");
    assert!(cluster.client().list_queues("").await.unwrap().is_empty());
    tokio::join!(shell.run_ok(&first), shell.run_ok(&first));
    let repeated = shell.run_ok(&first).await;
    assert!(repeated.contains("0 created, 0 updated, 0 deleted"), "{repeated}");

    let changed = SHOP.replace("attempts_max: 3", "attempts_max: 5").replace("0 9 1", "0 8 1");
    let updated = shell.run_ok(&format!("apply {}", write(&directory, 2, &changed).display())).await;
    assert!(updated.contains("attempts_max: 3 -> 5") && updated.contains("2 updated"), "{updated}");
    assert!(shell.run_ok(&first).await.contains("a higher version has been applied"));

    let exported = directory.path().join("exported.yaml");
    let text = shell.run_ok("namespace export default").await;
    assert!(text.contains("attempts_max: 5"), "{text}");
    fs::write(&exported, text).unwrap();
    let unchanged = shell.run_ok(&format!("apply {} --prune", exported.display())).await;
    assert!(unchanged.contains("0 created, 0 updated, 0 deleted"), "{unchanged}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pruning_spares_other_queues_and_one_for_which_an_exchange_holds_a_message() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let client = cluster.client();
    let shell = Shell { servers: cluster.client_addresses() };
    let directory = tempfile::tempdir().unwrap();
    shell.run_ok(&format!("apply {}", write(&directory, 1, SHOP).display())).await;
    client.declare_queue("other", QueueSettings::default()).await.unwrap();
    client
        .publish_one(PublishMessage::new("job", "held").exchange("later").delay(Duration::from_secs(3600)))
        .await
        .unwrap();

    // Only the server can tell that the empty queue awaits a message.
    let exchange = "exchanges: {later: {kind: direct, routes_when_due: true}}";
    let prune = format!("apply {} --prune", write(&directory, 2, exchange).display());
    let (code, printed, error) = shell.run(&prune).await;
    assert!(code == Some(1) && error.contains("not made"), "{code:?} {printed}{error}");
    assert!(printed.contains("schedule report: deleted") && printed.contains("queue jobs: not deleted"), "{printed}");
    assert_eq!(client.list_queue_bindings("jobs").await.unwrap().len(), 1);

    shell.run_ok("recall later@delayed --all").await;
    shell.run_ok(&prune).await;
    assert!(client.find_queue("jobs").await.unwrap().is_none());
    assert!(client.find_queue("other").await.unwrap().is_some());

    // The version outlives the last object, until the file is retired.
    let prune = format!("apply {} --prune", write(&directory, 3, "").display());
    shell.run_ok(&prune).await;
    let old = format!("apply {}", write(&directory, 1, SHOP).display());
    assert!(shell.run_ok(&old).await.contains("a higher version has been applied"));
    shell.run_ok(&format!("{prune} --retire")).await;
    assert!(client.find_file("shop").await.unwrap().is_none());
}
