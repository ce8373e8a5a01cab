//! Tests for restoring a namespace and a cluster from the archive.

use std::time::Duration;

use dwell_client::{NamespaceSettings, PublishMessage, QueueSettings, Target};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, now_ms, until};
use serde_json::json;
use tempfile::TempDir;

use crate::command_line::Shell;
use crate::slow::backup::Fresh;

const QUEUE: &str = "orders";
/// A body size whose log entry needs several upload requests.
const LARGE_BYTES: usize = 5 << 20;
/// A generous bound on the difference between a single node's cluster time and the wall clock.
const CLOCK_ERROR_MS: u64 = 250;

/// Returns a cluster time that is after all earlier writes, once it can be restored as the namespace `copy`.
async fn copy_of_shop(shell: &Shell, url: &str, copy: &str) -> u64 {
    let at_ms = now_ms() + CLOCK_ERROR_MS;
    let restore = format!("namespace restore {copy} --source shop --from {url} --time {at_ms}");
    until("the archive covers the time", async || shell.run(&restore).await.0 == Some(0)).await;
    until("the time has passed", async || now_ms() > at_ms + CLOCK_ERROR_MS).await;
    at_ms
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_has_the_messages_and_namespaces_of_the_given_time() {
    let directory = TempDir::with_prefix("dwell-archive-").unwrap();
    let url = directory.path().to_str().unwrap();
    let settings = [("DWELL_ARCHIVE_URL", url), ("DWELL_ARCHIVE_INTERVAL_MS", "200")];
    let old = TestCluster::start_nodes(1, &settings).await.unwrap();
    let client = old.client();
    let shell = Shell { servers: old.client_addresses() };
    client.create_namespace("shop", NamespaceSettings::default()).await.unwrap();
    // Everything after the first base must come from the log.
    until("a base exists", async || shell.run(&format!("backup list {url}")).await.1.contains("shop")).await;
    let shop = client.with_namespace("shop");
    shop.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let kept = shop.publish_one(PublishMessage::new(QUEUE, vec![7_u8; LARGE_BYTES])).await.unwrap().handle;
    let recalled = shop.publish_one(PublishMessage::new(QUEUE, "recalled")).await.unwrap().handle;
    shop.recall(Target::handle(&recalled)).await.unwrap();
    let before_ms = copy_of_shop(&shell, url, "before").await.to_string();
    shop.recall(Target::handle(&kept)).await.unwrap();
    copy_of_shop(&shell, url, "after").await;
    for (name, ready) in [("before", 1), ("after", 0)] {
        assert_eq!(client.with_namespace(name).queue_counts(QUEUE).await.unwrap().ready, ready, "{name}");
        assert!(client.pause_status(name).await.unwrap().is_some(), "{name} should be paused");
    }
    client.delete_namespace("shop").await.unwrap();
    old.kill_all().await.unwrap();

    let fresh = Fresh::new(3);
    let elsewhere = TempDir::new().unwrap();
    let config = elsewhere.path().join("dwell.toml");
    std::fs::write(&config, format!("archive_url = {url:?}")).unwrap();
    let refused = fresh.restore_with(directory.path(), 1, &["--config", config.to_str().unwrap()]).await.unwrap_err();
    assert!(refused.contains("holds the archive of another cluster"), "{refused}");
    for node in 1..=3 {
        let restored = fresh.restore_with(directory.path(), node, &["--time", &before_ms]).await.unwrap();
        assert_eq!(restored["namespaces"], json!({ "shop": [1] }));
        assert_eq!(restored["paused"]["shop"]["messages_due"].as_u64(), (node == 1).then_some(1));
    }
    let client = fresh.start().await;
    assert!(client.digest().await.unwrap().is_equal());
    let shop = client.with_namespace("shop");
    assert!(shop.receive(QUEUE, 10, Duration::ZERO).await.unwrap().is_empty());
    assert!(client.resume_namespace("shop").await.unwrap());
    assert_eq!(shop.queue_counts(QUEUE).await.unwrap().ready, 1);
    assert_eq!(shop.receive(QUEUE, 10, READY_TIMEOUT).await.unwrap()[0].message.body.len(), LARGE_BYTES);
}
