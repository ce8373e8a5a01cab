//! A replica's view of the status of its Raft group.

use openraft::async_runtime::watch::WatchReceiver;

use super::handle::Raft;
use crate::identity::ClusterIdentity;
use crate::types::{LogId, NodeAddress, NodeId};

/// This node's view of a Raft group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupStatus {
    /// The current term.
    pub term: u64,
    /// The leader's node ID, or `None` if there is no leader. A node that is not a member, or that belongs to another
    /// cluster, is never reported as the leader.
    pub leader_id: Option<NodeId>,
    /// Index of the last entry in this node's log. Like the other indexes, it is 0 if there is no such entry.
    pub last_log_index: u64,
    /// Index of the last entry that this node knows is committed.
    pub committed_index: u64,
    /// Index of the last entry applied on this node.
    pub applied_index: u64,
    /// Index of the last entry that the latest snapshot covers.
    pub snapshot_index: u64,
    /// The index up to which the log has been purged.
    pub purged_index: u64,
    /// Each member's ID, address and voter status.
    pub members: Vec<(NodeId, NodeAddress, bool)>,
    /// The error that stopped Raft, if any.
    pub failure: Option<String>,
}

impl GroupStatus {
    pub(crate) fn new(raft: &Raft, identity: &ClusterIdentity) -> GroupStatus {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |log_id: Option<LogId>| log_id.map_or(0, |log_id| log_id.index);
        let membership = &metrics.membership_config;
        let voters: std::collections::BTreeSet<NodeId> = membership.voter_ids().collect();
        let is_ours = |node_id: &NodeId| membership.get_node(node_id).is_some() && !identity.is_foreign(*node_id);
        GroupStatus {
            term: metrics.current_term,
            leader_id: metrics.current_leader.filter(is_ours),
            last_log_index: metrics.last_log_index.unwrap_or(0),
            committed_index: index(metrics.local_committed),
            applied_index: index(metrics.last_applied),
            snapshot_index: index(metrics.snapshot),
            purged_index: index(metrics.purged),
            members: membership.nodes().map(|(id, address)| (*id, address.clone(), voters.contains(id))).collect(),
            failure: metrics.running_state.as_ref().err().map(ToString::to_string),
        }
    }
}
