//! Tests snapshot transfer to followers that need purged entries.

use std::time::{Duration, Instant};

use dwell_consensus::raft::codec::{log_id_of, vote};
use dwell_consensus::raft::options::RaftOptions;
use dwell_consensus::raft::recovery_gate::RecoveryGate;
use dwell_consensus::types::{DEFAULT_GROUP, Entry};
use dwell_proto::peer::raft_client::RaftClient;
use dwell_proto::peer::snapshot_part::Part;
use dwell_proto::peer::{RaftVote, Route, SnapshotBegin, SnapshotPart};
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use tonic::Code;

use super::cluster::{TestCluster, undisturbed_options};
use super::proxy::Line;
use super::stores;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_starts_late_receives_a_snapshot_and_then_entries() {
    let options = RaftOptions { snapshot_log_entries_kept: 0, ..undisturbed_options() };
    let mut cluster = TestCluster::new(3, options);
    cluster.start(1).await;
    cluster.start(2).await;
    cluster.form().await;
    let leader = cluster.raft(1);
    leader.client_write(stores::queue()).await.unwrap();
    let mut last = None;
    // Write enough data for the transfer to need several chunks.
    for n in 0..40_u8 {
        last = Some(leader.client_write(stores::message(random_bytes(n, 100_000))).await.unwrap().log_id);
    }
    leader.trigger().snapshot().await.unwrap();
    cluster.wait(1, "the log is purged up to the snapshot", |m| m.purged >= last).await;

    cluster.start(3).await;
    let caught_up = cluster.wait(3, "node 3 installs a snapshot", |m| m.last_applied >= last).await;
    assert!(caught_up.snapshot >= last, "{caught_up}");
    assert!(cluster.metric(1, "dwell_peer_snapshot_bytes_total") > 3_000_000.0);
    assert_eq!(stores::contents(&cluster.raft(3)).await, stores::contents(&leader).await);

    let next = leader.client_write(stores::message("after the snapshot")).await.unwrap();
    cluster.wait(3, "node 3 applies later entries", |m| m.last_applied >= Some(next.log_id)).await;
    assert_eq!(stores::contents(&cluster.raft(3)).await, stores::contents(&leader).await);

    // Node 3 is a voter, so the leader still has a majority without node 2.
    cluster.kill(2);
    leader.client_write(stores::message("with node 3 alone")).await.unwrap();
}

/// The timeout applies only to a stalled transfer. If it limited the total duration, this transfer would never finish.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_snapshot_transfer_may_outlast_the_stall_timeout() {
    let stall_timeout = Duration::from_secs(4);
    let options =
        RaftOptions { snapshot_log_entries_kept: 0, snapshot_stall_timeout: stall_timeout, ..undisturbed_options() };
    let mut cluster = TestCluster::new(3, options);
    let line = Line { bytes_per_second: 4e6 };
    let _proxy = cluster.reach_through_proxy(3, line).await;
    cluster.start(1).await;
    cluster.start(2).await;
    cluster.form().await;
    let leader = cluster.raft(1);
    leader.client_write(stores::queue()).await.unwrap();
    let mut last = None;
    for n in 0..24 {
        last = Some(leader.client_write(stores::message(random_bytes(n, 1_000_000))).await.unwrap().log_id);
    }
    leader.trigger().snapshot().await.unwrap();
    cluster.wait(1, "the log is purged up to the snapshot", |m| m.purged >= last).await;
    let started = Instant::now();
    cluster.start(3).await;
    cluster.wait(3, "node 3 installs a snapshot", |m| m.last_applied >= last).await;
    println!("a snapshot over a slow link took {:?}", started.elapsed());
    assert!(
        started.elapsed() > stall_timeout,
        "the transfer was too fast to test the timeout: {:?}",
        started.elapsed()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_missed_1024_leader_changes_refuses_a_snapshot_until_the_loss_is_accepted() {
    let mut cluster = TestCluster::new(3, undisturbed_options());
    let gate = RecoveryGate::default();
    cluster.gates.insert(3, gate.clone());
    cluster.start_all().await;
    let shared = cluster.raft(1).client_write(stores::queue()).await.unwrap().log_id;
    for node in [2, 3] {
        cluster.wait(node, "the entry is applied", |m| m.last_applied >= Some(shared)).await;
    }
    let mut client = RaftClient::connect(format!("http://{}", cluster.listen_address(3))).await.unwrap();
    let route = Some(Route {
        group_id: DEFAULT_GROUP,
        from_node_id: 2,
        to_node_id: 3,
        command_format: dwell_machine::COMMAND_FORMAT,
        ..Route::default()
    });
    let after = |changes: u64| log_id_of(shared.leader_id.term + changes, 1, shared.index + changes);
    let source = cluster.raft(2);
    for (changes, is_loss_accepted, is_refused) in [(1023, false, false), (1024, false, true), (1025, true, false)] {
        // Only node 2 receives the first entry of each new term.
        let last = Some(after(changes));
        let term = after(changes).leader_id.term;
        let entries = (1..=changes).map(|n| Entry { log_id: after(n), payload: EntryPayload::Blank }).collect();
        let request =
            AppendEntriesRequest { vote: vote(term, 1, true), prev_log_id: Some(shared), entries, leader_commit: last };
        source.append_entries(request).await.unwrap().unwrap();
        cluster.wait(2, "the terms are applied", |m| m.last_applied >= last).await;
        source.trigger().snapshot().await.unwrap();
        cluster.wait(2, "the snapshot is built", |m| m.snapshot >= last).await;

        if is_loss_accepted {
            gate.accepted_loss().record(shared.leader_id.term);
        }
        let manifest = source.get_snapshot().await.unwrap().unwrap().snapshot.manifest_bytes();
        let leader = RaftVote { term: term + 1, node_id: 2, committed: true };
        let begin = SnapshotPart { part: Some(Part::Begin(SnapshotBegin { route, vote: Some(leader), manifest })) };
        let status = client.install_snapshot(futures::stream::iter([begin])).await.unwrap_err();
        // A node that accepts the manifest goes on to miss the files.
        let (code, reason) = match is_refused {
            true => (Code::FailedPrecondition, "1024 or more leader changes"),
            false => (Code::InvalidArgument, "without an `end` message"),
        };
        assert!(status.code() == code && status.message().contains(reason), "after {changes} changes: {status}");
    }
}

/// Returns deterministic, incompressible bytes.
fn random_bytes(seed: u8, length: usize) -> Vec<u8> {
    let mut state = u64::from(seed) + 1;
    let step = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 56) as u8
    };
    (0..length).map(step).collect()
}
