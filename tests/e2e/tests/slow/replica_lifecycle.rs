//! Checks that no confirmed message is lost when parts of a data directory are missing, outdated or swapped, and that
//! removing a replica does not stop a node.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use dwell_client::{Client, NamespaceSettings, PublishMessage, QueueSettings};
use dwell_local_cluster::LocalNode;
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, patient, until};
use futures::future::join_all;

const QUEUE: &str = "orders";
/// The namespaces that correspond to Raft groups 1, 2 and 3, respectively.
const NAMESPACES: [&str; 3] = ["default", "shop", "mail"];
const BATCH: u64 = 10;

/// A cluster with a replica of each namespace on every node.
struct Test {
    cluster: TestCluster,
    client: Client,
    /// The number of confirmed messages in each namespace.
    confirmed: u64,
}

impl Test {
    async fn start(nodes: u32) -> Test {
        let settings = [("DWELL_SNAPSHOT_LOG_ENTRIES_KEPT", "0"), ("DWELL_BALANCE_LEADERS", "false")];
        let cluster = TestCluster::start_nodes(nodes as usize, &settings).await.unwrap();
        let client = cluster.client();
        for name in &NAMESPACES[1..] {
            client.create_namespace(*name, NamespaceSettings::default().replicas(nodes)).await.unwrap();
        }
        for name in NAMESPACES {
            client.with_namespace(name).declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
        }
        let mut test = Test { cluster, client, confirmed: 0 };
        test.publish().await;
        test.assert_complete().await;
        test
    }

    fn node(&self, id: u64) -> &LocalNode {
        self.cluster.node(id).unwrap()
    }

    /// Publishes a batch of messages to each namespace. Each message body contains the name of its namespace.
    async fn publish(&mut self) {
        for name in NAMESPACES {
            let messages: Vec<_> = (0..BATCH).map(|_| PublishMessage::new(QUEUE, name)).collect();
            self.client.with_namespace(name).publish(messages).await.unwrap();
        }
        self.confirmed += BATCH;
    }

    /// Purges all Raft logs, so that no replica can rebuild its state store from its log alone.
    async fn purge_logs(&self) {
        for name in NAMESPACES {
            let client = self.client.with_namespace(name);
            for address in self.cluster.client_addresses() {
                client.create_snapshot(&address).await.unwrap();
                let is_purged = async || client.cluster_status(&address).await.is_ok_and(|now| now.purged_index > 0);
                until("the log is purged", is_purged).await;
            }
        }
    }

    /// Checks that all replicas are identical and hold every confirmed message.
    async fn assert_complete(&self) {
        self.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
        for name in NAMESPACES {
            let client = self.client.with_namespace(name);
            assert_eq!(client.queue_counts(QUEUE).await.unwrap().ready, self.confirmed, "in `{name}`");
            until("the replicas are identical", async || client.digest().await.is_ok_and(|all| all.is_equal())).await;
        }
    }

    /// Publishes a batch that is replicated only to nodes 1 and 2, then stops all nodes. Returns the path to a copy of
    /// node 2's data directory, taken before the batch was published.
    async fn confirm_without_node_3(&mut self) -> PathBuf {
        self.cluster.kill_all().await.unwrap();
        let older = self.node(2).data_directory().with_extension("older");
        replace(&older, &self.node(2).data_directory());
        [1, 2].into_iter().for_each(|id| self.node(id).start().unwrap());
        self.publish().await;
        self.cluster.kill_all().await.unwrap();
        older
    }

    /// Starts nodes 2 and 3, which form a majority. Asserts that node 2 either refuses to vote or still has every
    /// confirmed message.
    async fn assert_no_leader_without_the_last_batch(&self, name: &str) {
        [2, 3].into_iter().for_each(|id| self.node(id).start().unwrap());
        let options = patient().retry_deadline(Duration::from_millis(500)).namespace(name);
        let client = Client::connect_with(self.cluster.client_addresses(), options).unwrap();
        until("node 2 abstains, or a leader responds", async || {
            let counts = client.queue_counts(QUEUE).await;
            counts.iter().for_each(|counts| assert_eq!(counts.ready, self.confirmed, "in `{name}`"));
            counts.is_ok() || abstains(self.node(2)).await
        })
        .await;
    }
}

async fn abstains(node: &LocalNode) -> bool {
    let Ok((_, metrics)) = node.http_get("/metrics").await else { return !node.is_running() };
    let is_gauge = |line: &&str| line.starts_with("dwell_recovering ") || line.starts_with("dwell_replicas_degraded{");
    metrics.lines().filter(is_gauge).any(|line| !line.ends_with(" 0"))
}

/// Copies `source` to `target`, replacing `target` if it exists.
fn replace(target: &Path, source: &Path) {
    if target.exists() {
        fs::remove_dir_all(target).unwrap();
    }
    assert!(Command::new("cp").arg("-a").args([source, target]).status().unwrap().success());
}

/// Temporarily moves the path `part` out of a node's data directory. The returned closure moves it back, replacing
/// anything created at that path in the meantime.
fn hide(node: &LocalNode, part: &str) -> impl FnOnce() + use<> {
    let path = node.data_directory().join(part);
    let hidden = tempfile::tempdir().unwrap();
    replace(hidden.path(), &path);
    fs::remove_dir_all(&path).unwrap();
    move || replace(&path, hidden.path())
}

async fn wait_for_log(node: &LocalNode, text: &str) {
    until(text, async || fs::read_to_string(node.log_path()).unwrap().contains(text)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_only_replica_survives_a_start_without_its_directory() {
    let mut test = Test::start(1).await;
    test.purge_logs().await;
    test.publish().await;
    let node = test.node(1);
    node.kill().await.unwrap();
    let put_back = hide(node, "groups/2");
    node.start().unwrap();
    assert_eq!(test.client.with_namespace("mail").queue_counts(QUEUE).await.unwrap().ready, test.confirmed);
    let is_explained = |(_, text): (u16, String)| text.contains("`shop` is offline") && text.contains("groups/2");
    until("/readyz reports the missing directory", async || node.http_get("/readyz").await.is_ok_and(is_explained))
        .await;
    node.stop().await.unwrap();
    put_back();
    node.start().unwrap();
    test.assert_complete().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_survives_a_start_of_all_nodes_with_a_directory_missing() {
    let mut test = Test::start(3).await;
    test.purge_logs().await;
    for part in ["groups", "groups/2", "log"] {
        test.publish().await;
        test.cluster.kill_all().await.unwrap();
        let hidden: Vec<_> = test.cluster.nodes().iter().map(|node| hide(node, part)).collect();
        test.cluster.start_all().unwrap();
        for node in test.cluster.nodes() {
            until(&format!("the node detects that {part} is missing"), async || abstains(node).await).await;
        }
        test.cluster.stop_all().await.unwrap();
        hidden.into_iter().for_each(|put_back| put_back());
        test.cluster.start_all().unwrap();
        test.assert_complete().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_an_older_or_foreign_log_abstains_until_it_has_recovered() {
    let mut test = Test::start(3).await;
    for (is_foreign, is_witness_lost) in [(false, false), (false, true), (true, false)] {
        let older = test.confirm_without_node_3().await;
        let source = if is_foreign { test.node(3).data_directory() } else { older };
        replace(&test.node(2).data_directory().join("log"), &source.join("log"));
        if is_witness_lost {
            fs::remove_file(test.node(2).data_directory().join("WITNESS")).unwrap();
        }
        test.assert_no_leader_without_the_last_batch("default").await;
        test.node(1).start().unwrap();
        test.assert_complete().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_lost_its_state_and_its_vote_files_elects_no_incomplete_leader() {
    let mut test = Test::start(3).await;
    // In the first iteration, the state store is rebuilt from the log. In the second, it is copied from a peer.
    for _ in 0..2 {
        test.confirm_without_node_3().await;
        drop(["groups/2", "votes"].map(|part| hide(test.node(2), part)));
        test.assert_no_leader_without_the_last_batch("shop").await;
        test.node(1).start().unwrap();
        test.assert_complete().await;
        test.purge_logs().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_lost_its_log_and_its_votes_does_not_start_until_they_are_back() {
    let mut test = Test::start(3).await;
    test.confirm_without_node_3().await;
    for parts in [&["log", "votes"][..], &["log", "votes", "groups"]] {
        let hidden: Vec<_> = parts.iter().map(|part| hide(test.node(2), part)).collect();
        test.assert_no_leader_without_the_last_batch("default").await;
        assert!(test.node(2).check_alive().unwrap_err().to_string().contains("could vote twice in one term"));
        test.cluster.kill_all().await.unwrap();
        hidden.into_iter().for_each(|put_back| put_back());
    }
    test.cluster.start_all().unwrap();
    test.assert_complete().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn swapped_directories_are_recognized_and_kept() {
    let test = Test::start(3).await;
    test.purge_logs().await;
    let node = test.node(2);
    let groups = test.node(2).data_directory().join("groups");
    node.stop().await.unwrap();
    for (from, to) in [("2", "swap"), ("3", "2"), ("swap", "3")] {
        fs::rename(groups.join(from), groups.join(to)).unwrap();
    }
    node.start().unwrap();
    test.assert_complete().await;
    wait_for_log(node, "it belongs to group 3").await;
    assert!(groups.join("2.foreign-1").exists() && groups.join("3.foreign-1").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_can_start_a_single_node_that_lost_its_log() {
    let mut test = Test::start(1).await;
    test.purge_logs().await;
    let node = test.node(1);
    node.kill().await.unwrap();
    drop(hide(node, "log"));
    node.start().unwrap();
    wait_for_log(node, "no other replica to recover from").await;
    until("the node refuses to start", async || !node.is_running()).await;
    let consents = [1, 2, 3].map(|group| node.data_directory().join(format!("groups/{group}/ACCEPT_LOSS")));
    consents.iter().for_each(|file| fs::write(file, "").unwrap());
    node.start().unwrap();
    test.publish().await;
    test.assert_complete().await;
    assert!(!consents.iter().any(|file| file.exists()), "ACCEPT_LOSS should apply to only one start");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_a_namespace_during_its_snapshot_stops_no_node() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let client = cluster.client();
    let addresses = cluster.client_addresses();
    for _ in 0..20 {
        client.create_namespace("shop", NamespaceSettings::default()).await.unwrap();
        let shop = client.with_namespace("shop");
        shop.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
        shop.publish((0..200).map(|_| PublishMessage::new(QUEUE, "body")).collect::<Vec<_>>()).await.unwrap();
        let snapshots = join_all(addresses.iter().map(|address| shop.create_snapshot(address)));
        tokio::join!(snapshots, client.delete_namespace("shop")).1.unwrap();
        for node in cluster.nodes() {
            until("only `default` is left", async || {
                node.check_alive().unwrap();
                fs::read_dir(node.data_directory().join("groups")).unwrap().count() == 1
            })
            .await;
        }
    }
    for node in cluster.nodes() {
        assert!(!fs::read_to_string(node.log_path()).unwrap().contains("corruption detected"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restoring_the_log_after_recovery_revives_single_replica_namespaces() {
    let mut test = Test::start(3).await;
    test.client.create_namespace("single", NamespaceSettings::default().replicas(1)).await.unwrap();
    let single = test.client.with_namespace("single");
    single.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    single.publish_one(PublishMessage::new(QUEUE, "only here")).await.unwrap();
    let id = test.client.describe_namespace("single").await.unwrap().node_ids[0];
    test.node(id).kill().await.unwrap();
    let put_back = hide(test.node(id), "log");
    test.node(id).start().unwrap();
    test.publish().await;
    test.assert_complete().await;
    test.node(id).kill().await.unwrap();
    put_back();
    test.node(id).start().unwrap();
    test.assert_complete().await;
    assert_eq!(single.queue_counts(QUEUE).await.unwrap().ready, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_lost_only_its_state_helps_to_elect_a_complete_leader() {
    let mut test = Test::start(3).await;
    test.purge_logs().await;
    test.node(3).kill().await.unwrap();
    // Make node 1 the leader, so that it has every log entry that node 2 has.
    until("node 1 leads", async || test.client.with_namespace("shop").transfer_leader(Some(1)).await.is_ok()).await;
    test.publish().await;
    test.node(2).kill().await.unwrap();
    test.node(1).kill().await.unwrap();
    drop(hide(test.node(2), "groups/2"));
    [1, 2].into_iter().for_each(|id| test.node(id).start().unwrap());
    test.publish().await;
    assert_eq!(test.client.with_namespace("shop").queue_counts(QUEUE).await.unwrap().ready, test.confirmed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolled_back_node_does_not_start_until_its_data_is_back() {
    let mut test = Test::start(3).await;
    let older = test.confirm_without_node_3().await;
    let node = test.node(2);
    let current = older.with_extension("current");
    replace(&current, &node.data_directory());
    replace(&node.data_directory(), &older);
    node.start().unwrap();
    wait_for_log(node, "the data directory was rolled back").await;
    until("the node refuses to start", async || !node.is_running()).await;
    replace(&node.data_directory(), &current);
    test.cluster.start_all().unwrap();
    test.assert_complete().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolled_back_node_without_a_witness_learns_from_its_leader_and_recovers() {
    let mut test = Test::start(3).await;
    let data = test.node(2).data_directory();
    let older = data.with_extension("older");
    test.node(2).kill().await.unwrap();
    replace(&older, &data);
    // The other nodes lead every namespace from here on.
    test.publish().await;
    test.node(2).start().unwrap();
    test.assert_complete().await;
    test.node(2).kill().await.unwrap();
    replace(&data, &older);
    fs::remove_file(test.node(2).external_witness_file()).unwrap();
    test.node(2).start().unwrap();
    wait_for_log(test.node(2), "has lost acknowledged entries").await;
    wait_for_log(test.node(2), "can vote again").await;
    test.publish().await;
    test.assert_complete().await;
}
