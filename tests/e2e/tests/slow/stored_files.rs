//! Tests that the server can use the files that an earlier build wrote.
//!
//! The golden file holds the directory of a killed node, with its backup and archive.

use std::path::{Path, PathBuf};
use std::process::Command;

use dwell_test_support::environment::{READY_TIMEOUT, until};
use dwell_test_support::golden;

use crate::command_line::Shell;
use crate::slow::backup::{Fresh, create};

const FILE: &str = "node.tar.gz";

/// Returns a body that is stored in a blob file of a snapshot, and one that is only in the Raft log.
fn bodies() -> [String; 2] {
    ["x".repeat(100_000), "logged".to_owned()]
}

pub fn directory_of(node: &Fresh) -> PathBuf {
    let directory = node.cluster.nodes()[0].data_directory().parent().unwrap().to_owned();
    std::fs::create_dir_all(&directory).unwrap();
    directory
}

pub fn tar(file: &str, directory: &Path, arguments: &[&str]) {
    let file = golden::path(file);
    let status = Command::new("tar").current_dir(directory).arg("-zf").arg(file).args(arguments).status();
    assert!(status.unwrap().success());
}

async fn record() {
    let node = Fresh::new(1);
    let [large, small] = bodies();
    let directory = directory_of(&node);
    let shell = Shell { servers: node.cluster.client_addresses() };
    let archive = directory.join("archive");
    node.cluster.nodes()[0].start_with(&[("DWELL_ARCHIVE_URL", archive.to_str().unwrap())]).unwrap();
    node.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    shell.run_ok("namespace create shop").await;
    shell.run_ok("--namespace shop queue declare orders").await;
    shell.run_ok(&format!("--namespace shop publish orders --body {large}")).await;
    // An erasure builds snapshots and purges the log.
    shell.run_ok("cluster erase").await;
    shell.run_ok(&format!("--namespace shop publish orders --body {small}")).await;
    create(&directory.join("backup"), &shell.servers, None).await.unwrap();
    until("both messages are archived", async || {
        let copy = Fresh::new(1);
        let restored = copy.restore(&archive, 1).await;
        restored.is_ok_and(|restored| restored["paused"]["shop"]["messages_due"].as_u64() == Some(2))
    })
    .await;
    node.cluster.kill_all().await.unwrap();
    tar(FILE, &directory, &["-c", "--exclude=server.log", "."]);
}

async fn start_and_check(node: &Fresh) {
    node.start().await;
    let shell = Shell { servers: node.cluster.client_addresses() };
    let messages = shell.query("--namespace shop list orders --with-bodies").await;
    let found: Vec<String> = messages.iter().map(|message| message["body"].as_str().unwrap().to_owned()).collect();
    assert_eq!(found, bodies());
    shell.run_ok("--namespace shop publish orders --body new").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recorded_data_directory_backup_and_archive_keep_their_messages() {
    if golden::should_record(FILE) {
        record().await;
    }
    let node = Fresh::new(1);
    let directory = directory_of(&node);
    tar(FILE, &directory, &["-x", "--no-same-owner"]);
    start_and_check(&node).await;
    for repository in ["backup", "archive"] {
        let restored = Fresh::new(1);
        restored.restore(&directory.join(repository), 1).await.unwrap();
        start_and_check(&restored).await;
    }
}
