//! Tests how a node learns from its peers that it was removed.

use dwell_consensus::types::{DEFAULT_GROUP, NodeId};
use dwell_machine::COMMAND_FORMAT;
use dwell_proto::peer::raft_client::RaftClient;
use dwell_proto::peer::{LogId, ReportRequest, ReportResponse, Route};
use openraft::ChangeMembers;

use super::cluster::{TestCluster, undisturbed_options};

/// Polls node 1 as `caller`, whose newest membership entry is `membership`.
async fn poll(cluster: &TestCluster, caller: NodeId, membership: LogId) -> ReportResponse {
    let mut client = RaftClient::connect(format!("http://{}", cluster.listen_address(1))).await.unwrap();
    let route = Route {
        group_id: DEFAULT_GROUP,
        from_node_id: caller,
        to_node_id: 1,
        command_format: COMMAND_FORMAT,
        ..Route::default()
    };
    let request = ReportRequest { route: Some(route), known_version: None, membership: Some(membership) };
    client.report(request).await.unwrap().into_inner()
}

async fn is_removed(cluster: &TestCluster, caller: NodeId, membership: LogId) -> bool {
    poll(cluster, caller, membership).await.caller_is_removed
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_never_recorded_as_holding_data_is_told_of_its_removal() {
    let mut cluster = TestCluster::three(undisturbed_options()).await;
    let initial = LogId::default();
    assert!(!is_removed(&cluster, 3, initial).await);

    cluster.kill(3);
    let removal =
        cluster.raft(1).change_membership(ChangeMembers::RemoveVoters([3].into()), false).await.unwrap().log_id;
    cluster.wait(1, "the removal is applied", |metrics| metrics.last_applied >= Some(removal)).await;
    assert!(is_removed(&cluster, 3, initial).await);

    let added_again = LogId { term: removal.leader_id.term, node_id: 1, index: removal.index + 1 };
    assert!(!is_removed(&cluster, 3, added_again).await, "a node that is behind the caller cannot tell");

    assert_eq!(poll(&cluster, 2, initial).await.newer_members, [cluster.listen_address(1), cluster.listen_address(2)]);
    assert!(poll(&cluster, 2, added_again).await.newer_members.is_empty(), "an older membership must grant no trust");
}
