//! Tests that data corrupted on disk or in transit does not spread to other nodes, and that background scrubbing
//! detects corruption.

mod network;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use dwell_client::{Client, DEFAULT_NAMESPACE, Error, NamespaceSettings, PublishMessage, QueueSettings};
use dwell_local_cluster::LocalNode;
use dwell_test_support::environment::{TestCluster, until};

use crate::command_line::Shell;

const NAMESPACE: &str = "shop";
const QUEUE: &str = "orders";
const MESSAGES: u64 = 150;
/// A message body size, and the extension of the RocksDB files that store bodies of that size.
const BLOBS: (usize, &str) = (8000, "blob");
const TABLES: (usize, &str) = (2000, "sst");

/// A test cluster with a namespace that has three replicas.
struct Test {
    cluster: TestCluster,
    client: Client,
    group_id: u64,
    replicas: Vec<u64>,
}

/// Returns an incompressible message.
pub fn random_message(queue: &str, bytes: usize) -> PublishMessage {
    // Without optimization, `rand` produces only a few megabytes per second.
    let mut body = vec![0; bytes];
    std::io::Read::read_exact(&mut std::fs::File::open("/dev/urandom").unwrap(), &mut body).unwrap();
    PublishMessage::new(queue, body)
}

impl Test {
    async fn start(nodes: usize, body_bytes: usize, environment: &[(&str, &str)]) -> Test {
        let environment = [environment, &[("DWELL_BALANCE_LEADERS", "false")]].concat();
        let cluster = TestCluster::start_nodes(nodes, &environment).await.unwrap();
        cluster.client().create_namespace(NAMESPACE, NamespaceSettings::default().replicas(3)).await.unwrap();
        Test::fill(cluster, NAMESPACE, body_bytes).await
    }

    async fn fill(cluster: TestCluster, name: &str, body_bytes: usize) -> Test {
        let client = cluster.client().with_namespace(name);
        client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
        for _ in 0..MESSAGES / 5 {
            client.publish((0..5).map(|_| random_message(QUEUE, body_bytes)).collect()).await.unwrap();
        }
        let namespace = client.describe_namespace(name).await.unwrap();
        let test = Test { cluster, client, group_id: namespace.group_id, replicas: namespace.node_ids };
        test.until_intact().await;
        test
    }

    fn victim(&self) -> &LocalNode {
        self.cluster.node(self.replicas[0]).unwrap()
    }

    /// Makes the target node the leader, then flips a bit in one of its state store files. Chooses a file that is not
    /// part of any snapshot.
    async fn corrupt_state(&self, extension: &str) {
        self.victim().stop().await.unwrap();
        self.victim().start().unwrap();
        until("the victim is the leader", async || self.client.transfer_leader(Some(self.replicas[0])).await.is_ok())
            .await;
        let path = largest(&self.victim().data_directory().join(format!("groups/{}/db-1", self.group_id)), extension);
        flip(&path, fs::metadata(&path).unwrap().len() / 2);
    }

    /// Waits until every replica can read its entire state store and all state digests match.
    async fn until_intact(&self) {
        let agree = async || {
            self.client
                .digest()
                .await
                .is_ok_and(|digest| digest.nodes.len() == self.replicas.len() && digest.is_equal())
        };
        until("all replicas are intact", agree).await;
        assert_eq!(self.client.queue_counts(QUEUE).await.unwrap().ready, MESSAGES);
    }

    async fn until_detected(&self) {
        until("the corruption is detected", async || total(self.victim(), "dwell_corruption_total").await > 0).await;
    }

    /// Runs `work`, restarting the corrupted node whenever it exits. No other node may exit.
    async fn supervised(&self, work: impl Future<Output = ()>) {
        let supervisor = async {
            loop {
                for node in self.cluster.nodes().iter().filter(|node| !node.is_running()) {
                    assert_eq!(node.id(), self.victim().id(), "the corruption has spread: {}", node.log_tail());
                    node.start().unwrap();
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::select! {
            () = work => {}
            () = supervisor => {}
        }
    }

    async fn run(&self, line: &str) -> (Option<i32>, String, String) {
        Shell { servers: self.cluster.client_addresses() }.run(line).await
    }
}

fn largest(directory: &Path, extension: &str) -> PathBuf {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let matching = paths.filter(|path| path.extension().is_some_and(|found| found == extension));
    matching.max_by_key(|path| fs::metadata(path).unwrap().len()).unwrap()
}

fn flip(path: &Path, offset: u64) {
    let byte = fs::read(path).unwrap()[offset as usize];
    File::options().write(true).open(path).unwrap().write_all_at(&[byte ^ 1], offset).unwrap();
}

/// Returns the sum of the node's metric series whose names start with `prefix`.
async fn total(node: &LocalNode, prefix: &str) -> u64 {
    let (_, text) = node.http_get("/metrics").await.unwrap_or_default();
    text.lines().filter_map(|line| line.strip_prefix(prefix)?.rsplit(' ').next()?.parse::<u64>().ok()).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_does_not_copy_the_leaders_corruption() {
    for (body_bytes, extension) in [BLOBS, TABLES] {
        let test = Test::start(4, body_bytes, &[]).await;
        test.corrupt_state(extension).await;
        test.supervised(async {
            test.client.drain_node(test.replicas[1]).await.unwrap();
            let expected: BTreeSet<u64> = (1..=4).filter(|id| *id != test.replicas[1]).collect();
            until("the replica has moved", async || {
                let members = test.client.leader_status().await.map(|status| status.members).unwrap_or_default();
                members.iter().map(|member| member.node_id).collect::<BTreeSet<_>>() == expected
            })
            .await;
            test.until_intact().await;
        })
        .await;
        for node in test.cluster.nodes() {
            assert_eq!(total(node, "dwell_corruption_total").await > 0, node.id() == test.victim().id());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_of_the_default_namespace_does_not_adopt_corruption() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let test = Test::fill(cluster, DEFAULT_NAMESPACE, BLOBS.0).await;
    test.corrupt_state(BLOBS.1).await;
    assert!(test.client.create_snapshot(&test.victim().client_address()).await.is_err(), "a snapshot was built");
    test.supervised(test.until_detected()).await;
    test.supervised(test.until_intact()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_replica_yields_no_backup() {
    let test = Test::start(3, BLOBS.0, &[]).await;
    test.corrupt_state(BLOBS.1).await;
    test.supervised(async {
        let download = async {
            let mut backup = test.client.create_backup(Some(test.victim().id())).await?;
            while backup.next().await?.is_some() {}
            Ok::<_, dwell_client::Error>(())
        };
        assert!(download.await.is_err(), "a backup was completed");
        test.until_detected().await;
        test.until_intact().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scrubber_finds_corruption_in_unread_data() {
    let test = Test::start(3, BLOBS.0, &[("DWELL_SCRUB_INTERVAL_MS", "500")]).await;
    test.corrupt_state(BLOBS.1).await;
    test.supervised(test.until_detected()).await;
    test.supervised(test.until_intact()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scrub_command_shows_progress_and_names_the_corrupt_replica() {
    let environment = [("DWELL_SCRUB_INTERVAL_MS", "0"), ("DWELL_SCRUB_BYTES_PER_SECOND", "1000000")];
    let test = Test::start(3, BLOBS.0, &environment).await;
    let (code, results, progress) = test.run("cluster scrub").await;
    assert!(code == Some(0) && results.matches(": clean").count() == 6, "{results}{progress}");
    assert!(progress.contains("namespace `shop`: verified"), "{progress}");

    test.corrupt_state(BLOBS.1).await;
    let (code, results, errors) = test.run("cluster scrub --namespace shop").await;
    let expected = format!("node {}, namespace `shop`: corrupt", test.victim().id());
    assert!(code == Some(1) && results.contains(&expected) && results.contains(".blob"), "{results}{errors}");
    test.supervised(test.until_detected()).await;
    test.supervised(test.until_intact()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scrub_repairs_applied_log_entries_without_a_restart() {
    let test = Test::start(3, BLOBS.0, &[("DWELL_SCRUB_INTERVAL_MS", "0")]).await;
    let body = test.client.receive(QUEUE, 1, Duration::from_secs(30)).await.unwrap()[0].message.body.clone();
    let log = largest(&test.victim().data_directory().join("log"), "raftlog");
    flip(&log, fs::read(&log).unwrap().windows(32).position(|window| window == &body[..32]).unwrap() as u64);
    let scrub = async || test.client.scrub(&test.victim().client_address(), |_| {}).await.unwrap();
    let first = scrub().await;
    assert!(first.repaired && first.corruption.contains("log"), "{first:?}");
    assert_eq!(scrub().await.corruption, "");
    assert_eq!(total(test.victim(), "dwell_scrubs_total{outcome=\"repaired\"}").await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_a_namespace_ends_its_scrub() {
    // Limit the scrub rate so that verifying all checksums would take a minute.
    let test = Test::start(3, 50_000, &[("DWELL_SCRUB_BYTES_PER_SECOND", "131072")]).await;
    let address = test.victim().client_address();
    let started = tokio::sync::Notify::new();
    let delete = async {
        started.notified().await;
        test.client.delete_namespace(NAMESPACE).await.unwrap();
    };
    let (scrubbed, ()) = tokio::join!(test.client.scrub(&address, |_| started.notify_one()), delete);
    assert!(matches!(scrubbed, Err(Error::Unavailable { .. })), "{scrubbed:?}");
    let directory = test.victim().data_directory().join(format!("groups/{}", test.group_id));
    until("the replica is removed", async || !directory.exists()).await;
    assert_eq!(total(test.victim(), "dwell_corruption_total").await, 0);
    test.victim().check_alive().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scrubber_leaves_an_only_replica_in_service() {
    let cluster = TestCluster::start_nodes(1, &[("DWELL_SCRUB_INTERVAL_MS", "200")]).await.unwrap();
    let client = cluster.client();
    let node = cluster.node(1).unwrap();
    client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    client.publish((0..10).map(|_| random_message(QUEUE, BLOBS.0)).collect()).await.unwrap();
    client.create_snapshot(&node.client_address()).await.unwrap();
    let path = largest(&node.data_directory().join("groups/1/db-1"), BLOBS.1);
    flip(&path, fs::metadata(&path).unwrap().len() / 2);
    until("several scrubs detect the corruption", async || {
        total(node, "dwell_scrubs_total{outcome=\"corrupt\"}").await > 2
    })
    .await;
    assert_eq!(client.receive(QUEUE, 1, Duration::ZERO).await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn draining_a_corrupt_only_replica_neither_stops_nor_deletes_it() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    cluster.client().create_namespace(NAMESPACE, NamespaceSettings::default().replicas(1)).await.unwrap();
    let test = Test::fill(cluster, NAMESPACE, BLOBS.0).await;
    test.corrupt_state(BLOBS.1).await;
    test.client.drain_node(test.victim().id()).await.unwrap();
    until("the move is refused", async || test.victim().log_tail().contains("cannot move or add replicas")).await;
    assert_eq!(test.client.queue_counts(QUEUE).await.unwrap().ready, MESSAGES);

    // The corruption is detected while taking a snapshot, and the replica is then rebuilt from its log. An operator
    // authorizes the rebuild by creating the `ACCEPT_LOSS` file.
    let directory = test.victim().data_directory().join(format!("groups/{}", test.group_id));
    fs::write(directory.join("ACCEPT_LOSS"), "").unwrap();
    test.client.create_snapshot(&test.victim().client_address()).await.unwrap_err();
    until("the replica has moved", async || !directory.exists()).await;
    largest(&directory.with_extension("retained-1").join("db-1"), BLOBS.1);
    assert_eq!(test.client.queue_counts(QUEUE).await.unwrap().ready, MESSAGES);
}
