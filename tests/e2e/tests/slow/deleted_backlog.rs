//! Tests that an idle node frees the disk space of a deleted backlog.

use std::path::Path;
use std::time::{Duration, Instant};

use dwell_client::QueueSettings;
use dwell_test_support::environment::TestCluster;

use super::integrity::random_message;

const MESSAGES: u64 = 10_000;
const BATCH: u64 = 500;
const BODY_BYTES: u64 = 2000;

/// Returns the total size of the table files under `directory`, including those of snapshots.
fn table_bytes(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let size = |entry: std::fs::DirEntry| match entry.path().extension() {
        Some(extension) if extension == "sst" => entry.metadata().map_or(0, |metadata| metadata.len()),
        _ => table_bytes(&entry.path()),
    };
    entries.map(size).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_node_frees_the_space_of_a_deleted_backlog() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let node = &cluster.nodes()[0];
    let client = cluster.client();
    client.declare_queue("jobs", QueueSettings::default()).await.unwrap();
    for _ in 0..MESSAGES / BATCH {
        let messages: Vec<_> = (0..BATCH).map(|_| random_message("jobs", BODY_BYTES as usize)).collect();
        client.publish(messages).await.unwrap();
    }
    client.create_snapshot(&node.client_address()).await.unwrap();
    assert!(table_bytes(&node.data_directory()) > MESSAGES * BODY_BYTES);

    client.delete_queue("jobs", false, false).await.unwrap();

    // The node looks twice a minute. It flushes the deletions the first time, and replaces its snapshot the second.
    let deadline = Instant::now() + Duration::from_secs(300);
    while table_bytes(&node.data_directory()) > MESSAGES * BODY_BYTES / 10 {
        assert!(Instant::now() < deadline, "the space was not freed");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
