//! Tests log replication to followers.

use std::time::Instant;

use dwell_consensus::raft::options::RaftOptions;
use dwell_consensus::types::TypeConfig;
use futures::{StreamExt, stream};
use openraft::RaftMetrics;
use openraft::network::{NetStreamAppend as _, RPCOption};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::cluster::{DEADLINE, TestCluster, undisturbed_options};
use super::proxy::Line;
use super::stores;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_applies_all_writes() {
    let cluster = TestCluster::three(undisturbed_options()).await;
    let leader = cluster.raft(1);
    leader.client_write(stores::queue()).await.unwrap();
    let bodies = (0..2_000_u32).map(|n| stores::message(n.to_be_bytes().to_vec()));
    let mut last = 0;
    let mut written = leader.client_write_many(bodies, Default::default()).await.unwrap();
    while let Some(response) = written.next().await {
        last = response.unwrap().unwrap().log_id.index;
    }
    let contents = stores::contents(&leader).await;
    assert!(contents.contains("2000"), "{contents}");
    for node in [2, 3] {
        cluster.wait(node, "everything is applied", |m| m.last_applied.is_some_and(|id| id.index >= last)).await;
        assert_eq!(stores::contents(&cluster.raft(node)).await, contents);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn append_requests_are_pipelined() {
    const REQUESTS: u64 = 50;
    let mut cluster = TestCluster::new(3, undisturbed_options()).with_one_entry_per_request();
    let proxy = cluster.reach_through_proxy(3, Line::PERFECT).await;
    cluster.start_all().await;
    let leader = cluster.raft(1);
    let before = leader.client_write(stores::queue()).await.unwrap().log_id;
    cluster.wait(3, "the first entries are applied", |m| m.last_applied >= Some(before)).await;
    proxy.hold_answers(true);
    let proposals = (0..REQUESTS).map(|n| stores::message(n.to_be_bytes().to_vec()));
    let written = leader.client_write_many(proposals, Default::default()).await.unwrap();
    assert_eq!(
        written.filter(|response| std::future::ready(matches!(response, Ok(Ok(_))))).count().await as u64,
        REQUESTS
    );
    let all_came = |m: &RaftMetrics<TypeConfig>| m.last_log_index >= Some(before.index + REQUESTS);
    cluster.wait(3, "all requests arrive while responses are held back", all_came).await;
    proxy.hold_answers(false);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_entry_larger_than_a_usual_grpc_message_is_replicated() {
    let cluster = TestCluster::three(undisturbed_options()).await;
    let leader = cluster.raft(1);
    leader.client_write(stores::queue()).await.unwrap();
    let response = leader.client_write(stores::message(vec![7; 17 << 20])).await.unwrap();
    for node in [2, 3] {
        cluster.wait(node, "the entry is applied", |m| m.last_applied >= Some(response.log_id)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reconnected_follower_catches_up_immediately_and_keeps_its_leader() {
    let mut cluster = TestCluster::new(3, undisturbed_options());
    let mut proxy = cluster.reach_through_proxy(3, Line::PERFECT).await;
    cluster.start_all().await;
    let leader = cluster.raft(1);
    leader.client_write(stores::queue()).await.unwrap();
    let before = cluster.wait(3, "node 1 leads", |m| m.current_leader == Some(1)).await;
    proxy.cut().await;
    let response = leader.client_write(stores::message("meanwhile")).await.unwrap();
    proxy.fix().await;
    let back = Instant::now();
    let after = cluster.wait(3, "node 3 has caught up", |m| m.last_applied >= Some(response.log_id)).await;
    println!("the reconnected follower caught up after {:?}", back.elapsed());
    // The broken streams must not cause an election, because the leader is still alive.
    assert_eq!(after.vote, before.vote);
    assert_eq!(cluster.metric(3, "dwell_dead_leaders_total"), 0.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_ends_if_its_next_entry_has_been_purged() {
    let cluster = TestCluster::three(RaftOptions { snapshot_log_entries_kept: 0, ..undisturbed_options() }).await;
    let leader = cluster.raft(1);
    let earlier = Some(leader.client_write(stores::queue()).await.unwrap().log_id);
    let purged = Some(leader.client_write(stores::message("last")).await.unwrap().log_id);
    cluster.wait(2, "the entries are applied", |m| m.last_applied == purged).await;
    leader.trigger().snapshot().await.unwrap();
    let metrics = cluster.wait(1, "the log is purged", |m| m.purged == purged).await;

    let empty =
        |prev_log_id| AppendEntriesRequest { vote: metrics.vote, prev_log_id, entries: vec![], leader_commit: purged };
    let requests = stream::iter([purged, earlier].map(empty)).chain(stream::pending());
    let mut client = cluster.peer_client(1, 2).await;
    let answers = client.stream_append(requests, RPCOption::new(DEADLINE)).await.unwrap();
    let matched = answers.map(|answer| answer.unwrap().unwrap()).collect::<Vec<_>>();
    assert_eq!(tokio::time::timeout(DEADLINE, matched).await.expect("the stream should end"), [purged, earlier]);
}

/// openraft's requests can hold a lock that it needs for the next stream.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_requests_of_an_abandoned_stream_are_dropped() {
    let cluster = TestCluster::three(undisturbed_options()).await;
    let (requests, input) = mpsc::channel(1);
    let mut client = cluster.peer_client(1, 2).await;
    drop(client.stream_append(ReceiverStream::new(input), RPCOption::new(DEADLINE)).await.unwrap());
    tokio::time::timeout(DEADLINE, requests.closed()).await.expect("the requests should be dropped");
}
