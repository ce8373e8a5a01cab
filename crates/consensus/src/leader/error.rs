//! Errors returned by membership changes and leadership transfers.

use std::time::Duration;

use crate::types::NodeId;

/// An error from a membership change or a leadership transfer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// This node is not the leader.
    #[error("this node is not the leader")]
    NotLeader,
    /// Another membership change is in progress. Only one can run at a time.
    #[error("another membership change is in progress")]
    InProgress,
    /// The learner did not catch up in time. It may be down, unreachable, or still copying data.
    #[error(
        "node {node_id} at {address} did not catch up within {waited:?} and remains a learner; check that the node is \
         reachable and has the correct ID, then retry or remove the node"
    )]
    NotCaughtUp {
        /// The learner's node ID.
        node_id: NodeId,
        /// The learner's peer address.
        address: String,
        /// The time spent waiting for the learner.
        waited: Duration,
    },
    /// Too few voters are responding for the group to commit entries.
    #[error(
        "no quorum: the voters are {voters:?}, but only {answering:?} responded with an up-to-date log; \
         nothing was changed"
    )]
    NoQuorum {
        /// The current or proposed voters.
        voters: Vec<NodeId>,
        /// The voters that are responding.
        answering: Vec<NodeId>,
    },
    /// The last voter of a group cannot be removed.
    #[error("cannot remove node {0} because it is the last voter")]
    LastVoter(NodeId),
    /// A single node would bootstrap a second cluster if it lost its data after gaining peers.
    #[error(
        "node {0} would start as a new, empty cluster if its data were lost; set its `cluster_id_file` \
         (`--cluster-id-file`) to a new file outside the data volume, restart it, then retry"
    )]
    MayBootstrapAgain(NodeId),
    /// Another member already uses the address.
    #[error("address {address} is already in use by node {node_id}")]
    AddressTaken {
        /// The member that uses the address.
        node_id: NodeId,
        /// The conflicting address.
        address: String,
    },
    /// The requested leader is not a member of the group.
    // The CLI matches on this text to select a hint.
    #[error("node {0} is not a member")]
    NotMember(NodeId),
    /// The requested leader is a learner.
    #[error("node {0} is not a voter")]
    NotVoter(NodeId),
    /// No suitable voter is available to take over as the leader.
    #[error("{}", no_successor(*.0))]
    NoSuccessor(Option<NodeId>),
    /// The node to remove was the leader and has transferred its leadership. The removal must be retried.
    #[error("leadership transferred to node {to} in preparation for removing node {from}; retry the removal")]
    HandedOver {
        /// The previous leader, which is still a member.
        from: NodeId,
        /// The new leader.
        to: NodeId,
    },
    /// The node chosen as the next leader did not take over.
    #[error(
        "leadership transfer to {} failed",
        .0.map_or("another voter".to_owned(), |node_id| format!("node {node_id}"))
    )]
    NotTakenOver(Option<NodeId>),
    /// The change timed out, or this node lost leadership. The change may still be committed.
    #[error("the outcome of the membership change is unknown: {0}")]
    Unknown(String),
    /// openraft rejected the change.
    #[error("the membership change was rejected: {0}")]
    Refused(String),
}

fn no_successor(wanted: Option<NodeId>) -> String {
    match wanted {
        Some(node_id) => format!("node {node_id} is not responding or is too far behind to become leader"),
        None => "no other voter is both responding and sufficiently caught up to become leader".to_owned(),
    }
}
