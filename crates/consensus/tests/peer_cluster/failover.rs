//! Tests that a dead leader is replaced without waiting for the election timeout. See [`undisturbed_options`].

use std::time::{Duration, Instant};

use dwell_consensus::raft::options::RaftOptions;
use openraft::raft::TransferLeaderRequest;

use super::cluster::{TestCluster, patient_options, undisturbed_options};
use super::proxy::Line;
use super::stores;

async fn kill_leader(cluster: &mut TestCluster) -> (u64, Duration, Duration) {
    let old = cluster.wait_for_leader().await;
    let killed = cluster.kill(old);
    // On a busy machine, the next candidate may depose the first one before it has committed anything.
    for _ in 0..4 {
        let new = cluster.wait_for_leader().await;
        let elected = killed.elapsed();
        cluster.wait_for_writes(new).await;
        if cluster.raft(new).client_write(stores::message("after the kill")).await.is_ok() {
            return (new, elected, killed.elapsed());
        }
    }
    panic!("no successor of node {old} accepted a write");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_leader_that_dies_is_replaced_immediately() {
    for _ in 0..3 {
        let mut cluster = TestCluster::three(undisturbed_options()).await;
        let written = cluster.raft(1).client_write(stores::queue()).await.unwrap();
        for node in [2, 3] {
            cluster.wait(node, "the first entries are applied", |m| m.last_applied >= Some(written.log_id)).await;
        }
        let (new, elected, confirmed) = kill_leader(&mut cluster).await;
        println!("idle: node {new} elected after {elected:?}, first confirm after {confirmed:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_dies_under_load_is_replaced_immediately() {
    for _ in 0..3 {
        let mut cluster = TestCluster::three(undisturbed_options()).await;
        let leader = cluster.raft(1);
        leader.client_write(stores::queue()).await.unwrap();
        let (started, wait_for_start) = tokio::sync::oneshot::channel();
        let load = tokio::spawn(async move {
            let mut started = Some(started);
            for n in 0_u32.. {
                if leader.client_write(stores::message(vec![n as u8; 10_000])).await.is_err() {
                    return;
                }
                if n == 100 {
                    let _ = started.take().map(|started| started.send(()));
                }
            }
        });
        wait_for_start.await.unwrap();
        let (new, elected, confirmed) = kill_leader(&mut cluster).await;
        println!("load: node {new} elected after {elected:?}, first confirm after {confirmed:?}");
        load.abort();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_five_node_cluster_replaces_two_successive_leaders_immediately() {
    let mut cluster = TestCluster::new(5, undisturbed_options());
    cluster.start_all().await;
    let written = cluster.raft(1).client_write(stores::queue()).await.unwrap();
    for node in 2..=5 {
        cluster.wait(node, "the first entries are applied", |m| m.last_applied >= Some(written.log_id)).await;
    }
    for _ in 0..2 {
        let (new, elected, confirmed) = kill_leader(&mut cluster).await;
        println!("five: node {new} elected after {elected:?}, first confirm after {confirmed:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_second_candidate_takes_over_if_the_first_has_an_older_log() {
    let mut cluster = TestCluster::new(3, undisturbed_options());
    let mut proxy = cluster.reach_through_proxy(2, Line::PERFECT).await;
    cluster.start_all().await;
    let leader = cluster.raft(1);
    let written = leader.client_write(stores::queue()).await.unwrap();
    for node in [2, 3] {
        cluster.wait(node, "the first entries are applied", |m| m.last_applied >= Some(written.log_id)).await;
    }
    proxy.cut().await;
    let written = leader.client_write(stores::message("unknown to node 2")).await.unwrap();
    cluster.wait(3, "node 3 has the entry", |m| m.last_log_index >= Some(written.log_id.index)).await;
    let behind = cluster.wait(2, "node 2 lacks the entry", |m| m.last_log_index < Some(written.log_id.index)).await;
    drop(leader);

    let killed = cluster.kill(1);
    proxy.fix().await;
    // Node 2 starts an election first, but node 3 has a newer log and refuses to vote for node 2.
    let takeover = TransferLeaderRequest::new(behind.vote, 2, None);
    cluster.raft(2).handle_transfer_leader(takeover).await.unwrap().unwrap();
    assert_eq!(cluster.wait_for_leader().await, 3);
    cluster.wait_for_writes(3).await;
    cluster.raft(3).client_write(stores::message("after the kill")).await.unwrap();
    println!("second candidate: confirmed after {:?}", killed.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_ends_its_streams_before_it_dies_is_replaced_soon() {
    let options = RaftOptions { heartbeat_interval: Duration::from_millis(100), ..undisturbed_options() };
    let mut cluster = TestCluster::three(options).await;
    let written = cluster.raft(1).client_write(stores::queue()).await.unwrap();
    for node in [2, 3] {
        cluster.wait(node, "the first entries are applied", |m| m.last_applied >= Some(written.log_id)).await;
    }
    // Shut down Raft first to close its streams cleanly, so that the followers do not see a broken stream when the
    // process is killed.
    cluster.raft(1).shutdown().await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let killed = cluster.kill(1);
    let new = cluster.wait_for_leader().await;
    println!("streams ended: node {new} elected after {:?}", killed.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_leader_is_replaced() {
    let mut cluster = TestCluster::three(patient_options()).await;
    let written = cluster.raft(1).client_write(stores::queue()).await.unwrap();
    for node in [2, 3] {
        cluster.wait(node, "the first entries are applied", |m| m.last_applied >= Some(written.log_id)).await;
    }
    // Raft stops but the server and its connections stay up, so only a timeout can detect the failure.
    let stopped = Instant::now();
    cluster.raft(1).shutdown().await.unwrap();
    let old = cluster.nodes.remove(&1).unwrap();
    let new = cluster.wait_for_leader().await;
    println!("silence: node {new} elected after {:?}", stopped.elapsed());
    assert_eq!(cluster.metric(new, "dwell_dead_leaders_total"), 0.0, "the old leader is still reachable");
    drop(old);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_transfers_leadership_on_request() {
    let cluster = TestCluster::three(undisturbed_options()).await;
    let written = cluster.raft(1).client_write(stores::queue()).await.unwrap();
    cluster.wait(3, "the first entries are applied", |m| m.last_applied >= Some(written.log_id)).await;
    let asked = Instant::now();
    cluster.raft(1).trigger().transfer_leader(3).await.unwrap();
    cluster.wait(3, "node 3 leads", |m| m.current_leader == Some(3)).await;
    cluster.wait_for_writes(3).await;
    println!("transfer: accepted writes after {:?}", asked.elapsed());
    for node in [1, 2, 3] {
        assert_eq!(cluster.metric(node, "dwell_dead_leaders_total"), 0.0);
    }
}
