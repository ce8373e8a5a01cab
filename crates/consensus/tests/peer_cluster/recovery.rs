//! Tests that a node recovering from corruption stays out of elections until it has caught up.

use dwell_consensus::peer::{PeerLinks, PeerMetrics};
use dwell_consensus::raft::codec::log_id_of;
use dwell_consensus::raft::log_store::status::LogStatus;
use dwell_consensus::raft::recovery_gate::RecoveryGate;
use dwell_consensus::replica::recovery::caught_up;
use dwell_consensus::types::DEFAULT_GROUP;
use dwell_proto::peer::append_request::Part;
use dwell_proto::peer::raft_client::RaftClient;
use dwell_proto::peer::{
    AppendEnd, AppendEntries, AppendRequest, LogId, PositionRequest, RaftVote, Route, TransferLeaderRequest,
    VoteRequest,
};
use tonic::Code;

use super::cluster::{TestCluster, patient_options, undisturbed_options};
use super::stores;

const RECOVERING: u64 = 3;

/// Tells the recovering node what it has acknowledged to node 1, and waits for the response.
async fn send_heartbeat(cluster: &TestCluster, sender_term: u64, acknowledged: LogId) {
    let mut client = RaftClient::connect(format!("http://{}", cluster.listen_address(RECOVERING))).await.unwrap();
    let route = Route {
        group_id: DEFAULT_GROUP,
        from_node_id: 1,
        to_node_id: RECOVERING,
        command_format: dwell_machine::COMMAND_FORMAT,
        ..Route::default()
    };
    let heartbeat = AppendEntries {
        vote: Some(RaftVote { term: sender_term, node_id: 1, committed: true }),
        acknowledged: Some(acknowledged),
        ..AppendEntries::default()
    };
    let parts = [Part::Begin(route), Part::Entries(heartbeat), Part::End(AppendEnd {})];
    let requests = futures::stream::iter(parts.map(|part| AppendRequest { part: Some(part) }));
    client.append(requests).await.unwrap().into_inner().message().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovering_node_neither_votes_nor_campaigns_until_it_has_caught_up() {
    let mut cluster = TestCluster::new(3, patient_options());
    let gate = RecoveryGate::recovering();
    cluster.gates.insert(RECOVERING, gate.clone());
    cluster.start_all().await;
    cluster.raft(1).client_write(stores::queue()).await.unwrap();
    let written = cluster.raft(1).client_write(stores::message("one")).await.unwrap();
    cluster.wait(RECOVERING, "the entries are applied", |m| m.last_applied >= Some(written.log_id)).await;

    let address = format!("http://{}", cluster.listen_address(RECOVERING));
    let mut client = RaftClient::connect(address).await.unwrap();
    let route = Some(Route {
        group_id: DEFAULT_GROUP,
        from_node_id: 2,
        to_node_id: RECOVERING,
        command_format: dwell_machine::COMMAND_FORMAT,
        ..Route::default()
    });
    for pre_vote in [false, true] {
        let vote = Some(RaftVote { term: 99, node_id: 2, committed: false });
        let leadership_transfer_from = Some(RaftVote { term: 1, node_id: 1, committed: true });
        let request = VoteRequest { route, vote, leadership_transfer_from, pre_vote, ..VoteRequest::default() };
        assert_eq!(client.vote(request).await.unwrap_err().code(), Code::Unavailable);
    }
    let from_leader = Some(RaftVote { term: 1, node_id: 1, committed: true });
    let transfer = TransferLeaderRequest { route, from_leader, new_leader_node_id: RECOVERING, last_log_id: None };
    assert_eq!(client.transfer_leader(transfer).await.unwrap_err().code(), Code::Unavailable);
    let position = client.position(PositionRequest { route }).await.unwrap_err();
    assert_eq!(position.code(), Code::FailedPrecondition, "only a leader reports its log position");

    // A replica that looked new makes this call when the delay before its first election ends.
    assert!(!gate.allow_elections(&cluster.raft(RECOVERING)));

    // The two surviving nodes would form a majority, but the recovering node does not vote.
    cluster.kill(1);
    tokio::time::sleep(3 * patient_options().election_timeout_max).await;
    let term = cluster.wait(RECOVERING, "metrics are available", |_| true).await.current_term;
    assert_eq!(term, 1, "no leader should be elected, and the recovering node must not campaign");

    gate.end(&cluster.raft(RECOVERING));
    let leader = cluster.wait_for_leader().await;
    cluster.wait_for_writes(leader).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_has_caught_up_once_it_has_applied_the_leaders_log() {
    let mut cluster = TestCluster::new(3, undisturbed_options());
    cluster.gates.insert(RECOVERING, RecoveryGate::recovering());
    cluster.start(1).await;
    cluster.start(2).await;
    cluster.form().await;
    cluster.raft(1).client_write(stores::queue()).await.unwrap();
    let mut last = None;
    for number in 0..50 {
        last = Some(cluster.raft(1).client_write(stores::message(number.to_string())).await.unwrap().log_id);
    }
    cluster.start(RECOVERING).await;
    let raft = cluster.raft(RECOVERING);
    let links = PeerLinks::new(PeerMetrics::new(&prometheus::Registry::new()).unwrap());
    let caught_up = caught_up(&raft, &links, DEFAULT_GROUP, RECOVERING);
    tokio::time::timeout(super::cluster::DEADLINE, caught_up).await.expect("the node should catch up");
    let metrics = cluster.wait(RECOVERING, "metrics are available", |_| true).await;
    assert!(metrics.last_applied >= last, "{metrics:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_learns_of_the_loss_that_a_voter_has_accepted() {
    let mut cluster = TestCluster::new(2, undisturbed_options());
    let leader = RecoveryGate::default();
    let voter = RecoveryGate::default();
    voter.accepted_loss().record(0);
    cluster.gates.extend([(1, leader.clone()), (2, voter)]);
    cluster.start_all().await;
    assert_eq!(cluster.wait_for_leader().await, 1);
    assert_eq!(leader.accepted_loss().term(), Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_begins_recovery_only_if_it_lacks_what_it_acknowledged_to_its_leader() {
    let mut cluster = TestCluster::new(3, undisturbed_options());
    let gate = RecoveryGate::default();
    cluster.gates.insert(RECOVERING, gate.clone());
    cluster.start_all().await;
    let last = cluster.raft(1).client_write(stores::queue()).await.unwrap().log_id;
    cluster.wait(RECOVERING, "the entries are applied", |m| m.last_applied >= Some(last)).await;
    let term = last.leader_id.term;
    let log = &cluster.nodes[&RECOVERING].log;
    // The last case finds the gate closed but the log unmarked, as a concurrent stream would.
    for (sender_term, missing, recovers) in [(term, 0, false), (term - 1, 1, false), (term, 1, true), (term, 1, true)] {
        log.mark_complete().await.unwrap();
        send_heartbeat(&cluster, sender_term, LogId { term, node_id: 1, index: last.index + missing }).await;
        assert_eq!(gate.is_recovering(), recovers, "term {sender_term}, {missing} missing");
        let is_marked = log.status().unwrap() == Some(LogStatus::Recovering);
        assert_eq!(is_marked, recovers, "the mark must precede the response");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_without_its_state_store_stops_voting_if_its_log_was_rolled_back() {
    for has_recovered in [false, true] {
        let mut cluster = TestCluster::new(3, undisturbed_options());
        let stored = log_id_of(1, 1, 100);
        let gate = RecoveryGate::with_acknowledged(Some(stored));
        cluster.gates.insert(RECOVERING, gate.clone());
        cluster.start_all().await;
        let last = cluster.raft(1).client_write(stores::queue()).await.unwrap().log_id;
        cluster.wait(RECOVERING, "the entries are applied", |m| m.last_applied >= Some(last)).await;
        let term = last.leader_id.term;
        let log = &cluster.nodes[&RECOVERING].log;
        log.mark_complete().await.unwrap();

        send_heartbeat(&cluster, term, LogId { term: 1, node_id: 1, index: stored.index }).await;
        assert!(gate.admits(Some(stored)), "the stored log has every acknowledged entry");
        assert_eq!(log.status().unwrap(), Some(LogStatus::Complete));

        if has_recovered {
            gate.end(&cluster.raft(RECOVERING));
        }
        send_heartbeat(&cluster, term, LogId { term, node_id: 1, index: stored.index + 1 }).await;
        assert!(!gate.admits(Some(stored)), "the candidate lacks an acknowledged entry");
        assert_eq!(log.status().unwrap(), Some(LogStatus::Recovering));
    }
}
