//! Tests log divergence, where the leader is missing entries that a replica has committed. The replica must report the
//! divergence and preserve those entries.

use std::process::Command;

use dwell_client::{Client, Consistency, IncompleteReads, NamespaceSettings, PublishMessage, QueueSettings};
use dwell_test_support::environment::{STEADY, TestCluster, leader_status, patient, until};

use crate::command_line::Shell;

/// The queue that exists only on the diverged replica.
const LOST: &str = "lost";

async fn fill(client: &Client, queue: &str, entries: usize) {
    client.declare_queue(queue, QueueSettings::default()).await.unwrap();
    for _ in 0..entries {
        client.publish_one(PublishMessage::new(queue, "confirmed")).await.unwrap();
    }
}

/// Makes node 1 diverge and checks the result. Messages are first committed on nodes 1 and 2. Node 2's data is then
/// rolled back, and nodes 2 and 3 elect a leader before node 1 restarts.
async fn check_divergence(namespace: &str, new_entries: usize, purge: bool) {
    let settings = [("DWELL_SNAPSHOT_LOG_ENTRIES_KEPT", "0"), ("DWELL_BALANCE_LEADERS", "false")];
    let cluster = TestCluster::start(&[settings, STEADY].concat()).await.unwrap();
    let [diverged, rolled_back, absent] = cluster.nodes() else { panic!("expected three nodes") };
    cluster.client().create_namespace("shop", NamespaceSettings::default()).await.unwrap();
    let client = cluster.client().with_namespace(namespace);
    for client in [cluster.client(), client.with_namespace("shop")] {
        until("node 1 is the leader", async || client.transfer_leader(Some(1)).await.is_ok()).await;
        until("the replicas are equal", async || client.digest().await.is_ok_and(|it| it.is_equal())).await;
    }
    let data = rolled_back.data_directory();
    let copy = rolled_back.data_directory().with_extension("copy");
    rolled_back.stop().await.unwrap();
    assert!(Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap().success());
    rolled_back.start().unwrap();
    // Node 1 must keep its majority throughout. An election without node 3 would commit an entry in every namespace,
    // and all of them would diverge.
    for client in [cluster.client(), client.with_namespace("shop")] {
        until("node 2 has rejoined", async || client.digest().await.is_ok_and(|it| it.is_equal())).await;
    }
    absent.stop().await.unwrap();
    fill(&client, LOST, 20).await;
    cluster.kill_all().await.unwrap();

    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(copy, data).unwrap();
    std::fs::remove_file(rolled_back.external_witness_file()).unwrap();
    rolled_back.start().unwrap();
    absent.start().unwrap();
    let client = cluster.client().with_namespace(namespace);
    fill(&client, "other", new_entries).await;
    if purge {
        let leader = cluster.node(leader_status(&client).await.node_id).unwrap().client_address();
        let index = client.create_snapshot(&leader).await.unwrap().snapshot_index;
        until("the log is purged", async || leader_status(&client).await.purged_index >= index).await;
    }

    diverged.start().unwrap();
    until("the node reports the divergence", async || {
        let Ok((code, reason)) = diverged.http_get("/readyz").await else { return false };
        assert_eq!(code, 503, "{reason}");
        reason.contains(&format!("namespace `{namespace}`: the log has diverged"))
    })
    .await;
    let is_counted = async || !diverged.http_get("/metrics").await.unwrap().1.contains("dwell_replicas_diverged 0");
    until("the metric reports the divergence", is_counted).await;
    let shell = Shell { servers: cluster.client_addresses() };
    shell.run_failing(&format!("cluster digest --namespace {namespace}"), "no digest from node 1").await;
    let backup = client.create_backup(Some(1)).await.unwrap_err().to_string();
    assert!(backup.contains("node 1 cannot replicate from its leader"), "{backup}");

    if namespace == "default" {
        let local = Client::connect_with([diverged.client_address()], patient().follow_leader(false)).unwrap();
        let local = local.with_consistency(Consistency::Stale);
        let reads = IncompleteReads::default();
        assert!(local.allow_incomplete(&reads).queue_counts(LOST).await.unwrap().ready > 0);
        assert!(reads.reason().unwrap().contains("diverged"), "{reads:?}");
        // Changes to users no longer reach the diverged node, so it gives up the leadership of `shop`.
        let shop = client.with_namespace("shop");
        until("leadership is transferred to node 1", async || shop.transfer_leader(Some(1)).await.is_ok()).await;
        until("another node leads", async || leader_status(&shop).await.node_id != 1).await;
        fill(&shop, "served", 1).await;
    }
    assert_eq!(client.cluster_status(&diverged.client_address()).await.unwrap().snapshot_index, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_diverged_node_refuses_the_log_of_its_leader() {
    check_divergence("default", 40, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_diverged_node_refuses_a_snapshot_that_ends_before_its_own_log() {
    check_divergence("default", 1, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_diverged_replica_of_a_namespace_is_not_overwritten_by_a_snapshot() {
    check_divergence("shop", 40, true).await;
}
