//! File descriptor limits, file permissions and the system allocator.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use dwell_client::{Client, PublishMessage, QueueSettings};
use dwell_local_cluster::{LocalCluster, LocalClusterOptions};
use dwell_test_support::environment::{READY_TIMEOUT, binary, until};
use tokio::net::TcpSocket;

/// Starts a single node through a wrapper script, which runs the shell command `line` before launching the server.
async fn node_after(line: &str, directory: &Path) -> (LocalCluster, Client) {
    let script = directory.join("start");
    let text = format!("#!/bin/sh\n{line}\nexec '{}' \"$@\"\n", binary().unwrap().display());
    // Write the script from another process. If this process opened it for writing, a concurrently forked child could
    // inherit the descriptor, and executing the script would fail with `ETXTBSY`.
    let write = ["-c", "printf %s \"$1\" > \"$0\" && chmod +x \"$0\""];
    assert!(std::process::Command::new("sh").args(write).arg(&script).arg(text).status().unwrap().success());
    let options = LocalClusterOptions::new(&script, 1, directory.join("cluster"));
    let cluster = LocalCluster::start(options.with_environment("DWELL_SNAPSHOT_LOG_ENTRIES", "100")).await.unwrap();
    let client = Client::connect(cluster.client_addresses()).unwrap();
    client.declare_queue("jobs", QueueSettings::default()).await.unwrap();
    (cluster, client)
}

/// Publishes until the node takes a snapshot, which requires opening new files.
async fn fill_until_snapshot(cluster: &LocalCluster, client: &Client) {
    until("a snapshot is taken", async || {
        for _ in 0..20 {
            client.publish_one(PublishMessage::new("jobs", "work")).await.unwrap();
        }
        cluster.nodes()[0].status().await.is_ok_and(|status| status.snapshot_index > 0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_cannot_exhaust_file_descriptors() {
    let directory = tempfile::tempdir().unwrap();
    let (cluster, client) = node_after("ulimit -S -n 256; ulimit -H -n 1024", directory.path()).await;
    let node = &cluster.nodes()[0];
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", node.process_id().unwrap())).unwrap();
    let files = limits.lines().find(|line| line.starts_with("Max open files")).unwrap();
    assert_eq!(files.matches("1024").count(), 2, "the soft limit should be raised: {files}");

    // Drop each connection once the node closes it, so that the test process does not run out of file descriptors.
    let mut silent = Vec::new();
    for address in [node.client_address(), node.peer_address(), node.http_address()].iter().cycle().take(1500) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 2], 0).into()).unwrap();
        silent.push(socket.connect(address.parse().unwrap()).await.unwrap());
        silent.retain(|stream| !matches!(stream.try_read(&mut [0; 256]), Ok(0)));
    }
    fill_until_snapshot(&cluster, &client).await;
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_files_are_private() {
    let directory = tempfile::tempdir().unwrap();
    let (cluster, client) = node_after("umask 000", directory.path()).await;
    fill_until_snapshot(&cluster, &client).await;
    cluster.stop_all().await.unwrap();
    let mut directories = vec![cluster.nodes()[0].data_directory()];
    let mut seen = 0;
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory).unwrap().map(Result::unwrap) {
            let metadata = entry.metadata().unwrap();
            assert_eq!(metadata.permissions().mode() & 0o077, 0, "{}", entry.path().display());
            directories.extend(metadata.is_dir().then(|| entry.path()));
            seen += 1;
        }
    }
    assert!(seen > 10, "{seen}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_limits_the_arenas_of_the_system_allocator() {
    let directory = tempfile::tempdir().unwrap();
    let (cluster, _) = node_after("unset MALLOC_ARENA_MAX", directory.path()).await;
    let environment = std::fs::read(format!("/proc/{}/environ", cluster.nodes()[0].process_id().unwrap())).unwrap();
    assert!(environment.split(|byte| *byte == 0).any(|variable| variable == b"MALLOC_ARENA_MAX=1"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_does_not_restart_again_if_its_allocator_settings_were_discarded() {
    let directory = tempfile::tempdir().unwrap();
    let (cluster, _) = node_after("unset MALLOC_ARENA_MAX; export _DWELL_MALLOC_ARENA_MAX=1", directory.path()).await;
    let environment = std::fs::read(format!("/proc/{}/environ", cluster.nodes()[0].process_id().unwrap())).unwrap();
    assert!(!environment.split(|byte| *byte == 0).any(|variable| variable == b"MALLOC_ARENA_MAX=1"));
}
