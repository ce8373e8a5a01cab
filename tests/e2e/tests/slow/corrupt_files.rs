//! Tests that a node detects corrupt files, never serves corrupt data, and recovers from its peers without losing
//! messages.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use dwell_checker::actor::{body, id_of};
use dwell_client::{Client, QueueSettings};
use dwell_local_cluster::LocalNode;
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, until};
use dwell_test_support::raw::{RawClient, message};
use tokio::time::Instant;

const QUEUE: &str = "orders";
/// Message body sizes, chosen so that RocksDB stores most bodies in SST files and some in blob files.
const BODY_BYTES: [usize; 3] = [64, 700, 6_000];
const PER_REQUEST: u64 = 5;
/// The delivery delay that is applied to every fourth message.
const DELAY_MS: i64 = 1_500;

fn expected_body(number: u64) -> bytes::Bytes {
    body(number, BODY_BYTES[number as usize % BODY_BYTES.len()])
}

struct Test {
    cluster: TestCluster,
    published: u64,
}

impl Test {
    async fn start() -> Test {
        // Take frequent snapshots, so that SST files are written and the log is purged. Disable background checksum
        // scrubbing, because it could make a node exit when the test is not ready to restart it.
        let environment = [
            ("DWELL_SCRUB_INTERVAL_MS", "0"),
            ("DWELL_SNAPSHOT_LOG_ENTRIES", "150"),
            ("DWELL_SNAPSHOT_LOG_ENTRIES_KEPT", "20"),
        ];
        let cluster = TestCluster::start(&environment).await.unwrap();
        let client = cluster.client();
        client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
        Test { cluster, published: 0 }
    }

    fn node(&self, id: u64) -> &LocalNode {
        self.cluster.node(id).unwrap()
    }

    async fn leader(&self) -> u64 {
        self.cluster.leader(READY_TIMEOUT).await.unwrap()
    }

    /// Publishes `count` messages through the leader and adds them to the expected total.
    async fn publish(&mut self, count: u64) {
        let leader = self.leader().await;
        let mut client = RawClient::connect(&self.node(leader).client_address()).await.unwrap();
        for first in (self.published..self.published + count).step_by(PER_REQUEST as usize) {
            let numbers = first..first + PER_REQUEST;
            let delay = |number: u64| number.is_multiple_of(4).then_some(DELAY_MS);
            let messages = numbers.map(|number| message(QUEUE, expected_body(number), delay(number))).collect();
            client.publish(messages).await.unwrap();
        }
        self.published += count;
    }

    /// Waits until a node is ready, restarting it whenever it exits. Returns whether the node detected corruption.
    async fn supervise(&self, id: u64) -> bool {
        let node = self.node(id);
        let deadline = Instant::now() + READY_TIMEOUT;
        let mut starts = 0;
        loop {
            if !node.is_running() {
                node.start().unwrap();
                starts += 1;
                assert!(starts < 6, "node {id} keeps exiting: {}", node.log_tail());
            }
            let data = node.data_directory();
            if matches!(node.http_get("/readyz").await, Ok((200, _))) {
                assert!(!data.join("DAMAGED").exists());
                let (_, metrics) = node.http_get("/metrics").await.unwrap();
                assert!(metrics.contains("dwell_recovering 0"), "{metrics}");
                return metrics
                    .lines()
                    .any(|line| line.starts_with("dwell_corruption_total{") && !line.ends_with(" 0"));
            }
            assert!(Instant::now() < deadline, "node {id} is not ready: {}", node.log_tail());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Stops a follower, corrupts its files and lets it recover. Then kills the leader while the third node is lagging,
    /// so that only the recovered follower can win the election.
    async fn round(&mut self, what: &str, corruption: impl FnOnce(&Path)) {
        self.publish(400).await;
        let leader = self.leader().await;
        let victim = (1..=3).find(|node| *node != leader).unwrap();
        let other = (1..=3).find(|node| ![leader, victim].contains(node)).unwrap();
        // Stop the node gracefully. If it were killed, its log could end with an unconfirmed write, and damage to such
        // a write is not treated as corruption.
        self.node(victim).stop().await.unwrap();
        corruption(&self.node(victim).data_directory());
        self.publish(50).await;
        assert!(self.supervise(victim).await, "{what}: the corruption was not detected");

        self.node(other).kill().await.unwrap();
        self.publish(50).await;
        // The recovered node has all committed entries in its log, although it may not have applied them yet.
        self.node(leader).kill().await.unwrap();
        self.node(other).start().unwrap();
        assert_eq!(self.leader().await, victim, "{what}: the only node with all entries should be elected");
        self.node(leader).start().unwrap();
        self.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    }

    /// Consumes all messages and checks that they are intact, restarting any node that exits.
    async fn consume_all(&self) {
        let client = Client::connect(self.cluster.client_addresses()).unwrap();
        let mut acknowledged = BTreeMap::new();
        let deadline = Instant::now() + Duration::from_secs(180);
        while (acknowledged.len() as u64) < self.published {
            assert!(Instant::now() < deadline, "received only {} of {} messages", acknowledged.len(), self.published);
            for node in self.cluster.nodes().iter().filter(|node| !node.is_running()) {
                println!("node {} exited: {}", node.id(), node.log_tail().lines().last().unwrap_or_default());
                node.start().unwrap();
            }
            let Ok(deliveries) = client.receive(QUEUE, 200, Duration::from_secs(2)).await else { continue };
            for delivery in &deliveries {
                let number = id_of(&delivery.message.body).unwrap();
                assert_eq!(delivery.message.body, expected_body(number), "message {number} is corrupted");
            }
            let acks = futures::future::join_all(deliveries.iter().map(|delivery| delivery.ack())).await;
            for (delivery, ack) in deliveries.iter().zip(acks) {
                let times: &mut u32 = acknowledged.entry(id_of(&delivery.message.body).unwrap()).or_default();
                *times += u32::from(ack.is_ok());
            }
            acknowledged.retain(|_, times| *times > 0);
        }
        assert!(acknowledged.values().all(|times| *times == 1), "acknowledged more than once");
        assert_eq!(acknowledged.keys().copied().collect::<Vec<_>>(), (0..self.published).collect::<Vec<_>>());
    }
}

/// Maps `NotFound` to `None`, because a running node can delete files and directories at any time.
fn if_exists<T>(result: io::Result<T>) -> Option<T> {
    match result {
        Ok(found) => Some(found),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => panic!("{error}"),
    }
}

fn files(directory: &Path, extensions: &[&str]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in if_exists(fs::read_dir(directory)).into_iter().flatten() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path, extensions));
        } else if path.extension().is_some_and(|extension| extensions.iter().any(|wanted| extension == *wanted)) {
            found.push(path);
        }
    }
    found.sort();
    found
}

fn last_log_file(data: &Path) -> PathBuf {
    files(&data.join("log"), &["raftlog"]).pop().unwrap()
}

/// Returns the offset at which a log file's records end and its preallocated space begins.
fn end_of(file: &Path) -> u64 {
    let bytes = fs::read(file).unwrap();
    bytes.iter().rposition(|byte| *byte != 0).unwrap() as u64 + 1
}

fn open(file: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).open(file)
}

fn flip(file: &File, position: u64) {
    let mut byte = [0];
    file.read_exact_at(&mut byte, position).unwrap();
    byte[0] ^= 0x10;
    file.write_all_at(&byte, position).unwrap();
}

/// Flips one bit per 512 bytes in each RocksDB SST file and blob file.
fn flip_state(data: &Path) {
    let tables = files(&data.join("groups"), &["sst", "blob"]);
    // Corrupt each file only once. The same file can belong to both a snapshot and the database, and flipping its bits
    // twice would undo the corruption.
    let mut flipped = BTreeSet::new();
    for table in tables.iter().filter_map(|table| if_exists(open(table))) {
        let metadata = table.metadata().unwrap();
        if flipped.insert(metadata.ino()) {
            (20..metadata.len()).step_by(512).for_each(|position| flip(&table, position));
        }
    }
    assert!(!flipped.is_empty(), "no tables found on disk");
}

/// Deletes a Raft group's state store but keeps its snapshots. The store then opens without error, but is far behind
/// the log.
pub(crate) fn roll_back_state(group: &Path) {
    fs::remove_file(group.join("CURRENT")).unwrap();
    let entries = fs::read_dir(group).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| !path.ends_with("snapshots")).for_each(|database| fs::remove_dir_all(database).unwrap());
}

/// Flips a bit in the file called `name` in every snapshot of a Raft group.
pub(crate) fn flip_in_snapshots(group: &Path, name: &str) {
    let snapshots = fs::read_dir(group.join("snapshots")).unwrap().map(|entry| entry.unwrap().path());
    let flipped = snapshots.filter_map(|snapshot| if_exists(open(&snapshot.join(name)))).map(|file| flip(&file, 10));
    assert!(flipped.count() > 0, "no snapshot found");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_recovers_from_rolled_back_state_and_a_corrupt_snapshot() {
    let mut test = Test::start().await;
    test.publish(1_000).await;
    let client = test.cluster.client();
    for address in test.cluster.client_addresses() {
        let is_purged = async || client.cluster_status(&address).await.is_ok_and(|status| status.purged_index > 0);
        until("the log is purged", is_purged).await;
    }
    // Test both files, because their corruption has different effects. A corrupt `MANIFEST` prevents the snapshot from
    // being recognized, but a corrupt `CURRENT` does not.
    for name in ["MANIFEST", "CURRENT"] {
        test.round(&format!("missing state and corrupt snapshot {name}"), |data| {
            roll_back_state(&data.join("groups/1"));
            flip_in_snapshots(&data.join("groups/1"), name);
        })
        .await;
    }
    test.consume_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_corrupt_files_recovers_and_nothing_confirmed_is_lost_or_corrupted() {
    let mut test = Test::start().await;
    test.publish(1_000).await;
    test.round("bit flip in the last log record", |data| {
        let file = last_log_file(data);
        flip(&open(&file).unwrap(), end_of(&file) - 30);
    })
    .await;
    test.round("corrupt state tables", flip_state).await;
    test.round("missing CURRENT file", |data| fs::remove_file(data.join("groups/1/CURRENT")).unwrap()).await;
    test.round("missing IDENTITY file", |data| fs::remove_file(data.join("log/IDENTITY")).unwrap()).await;
    test.round("missing log directory", |data| fs::remove_dir_all(data.join("log")).unwrap()).await;

    // Finally, corrupt the files of a running leader. The leader detects the corruption when it reads those files.
    let leader = test.leader().await;
    test.publish(500).await;
    flip_state(&test.node(leader).data_directory());
    test.consume_all().await;
    let recovered = test.supervise(leader).await;
    println!("the leader recovered: {recovered}, after {} messages", test.published);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_refuses_to_start_with_corrupt_files() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let client = cluster.client();
    client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let node = cluster.node(1).unwrap();
    node.stop().await.unwrap();
    let file = last_log_file(&node.data_directory());
    flip(&open(&file).unwrap(), end_of(&file) - 30);
    for _ in 0..2 {
        node.start().unwrap();
        let deadline = Instant::now() + READY_TIMEOUT;
        while node.is_running() {
            assert!(Instant::now() < deadline, "the node keeps running with corrupt files");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert!(node.log_tail().contains("dwell backup restore"), "{}", node.log_tail());
        node.stop().await.unwrap();
    }
    assert!(node.data_directory().join("log").exists() && !node.data_directory().join("damaged-1").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_state_but_no_votes_refuses_to_start() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let client = cluster.client();
    let node = cluster.node(1).unwrap();
    client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    client.create_snapshot(&node.client_address()).await.unwrap();
    node.stop().await.unwrap();
    for part in ["log", "votes"] {
        fs::remove_dir_all(node.data_directory().join(part)).unwrap();
    }
    node.start().unwrap();
    until("the node exits", async || !node.is_running()).await;
    assert!(node.log_tail().contains("could vote twice in one term"), "{}", node.log_tail());
}
