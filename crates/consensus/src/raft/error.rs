//! Errors returned when reading a replica's state.

use crate::types::NodeId;

/// The maximum number of pending digest requests. The limit is low because each digest reads the entire state store.
pub(crate) const WAITING_MAX: usize = 8;

/// The maximum number of log entries between the applied index and the index requested for a state digest. A limit is
/// needed because an idle leader has to append entries until it reaches the requested index.
pub(crate) const AHEAD_MAX: u64 = 100_000;

/// An error reading a replica's state.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// This node cannot serve the read because it is not the leader.
    #[error("this node is not the leader")]
    NotLeader,
    /// Raft has stopped.
    #[error("the node is stopping: {0}")]
    Stopped(String),
}

/// An error returned after a timeout while waiting for a replica to apply the log up to a given index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("node {node_id} did not reach log index {index} (last applied: {applied}); check its /readyz endpoint")]
pub struct NotReached {
    pub(super) node_id: NodeId,
    pub(super) index: u64,
    pub(super) applied: u64,
}

/// An error computing a state digest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DigestError {
    /// The state at the requested index no longer exists, because later entries have been applied.
    #[error("cannot compute a digest at index {index}: this node has already applied index {applied}")]
    Passed {
        /// The requested index.
        index: u64,
        /// This node's applied index.
        applied: u64,
    },
    /// The requested index is too far ahead of this node's applied index to wait for.
    #[error("index {index} is more than {AHEAD_MAX} entries ahead of this node's applied index ({applied})")]
    TooFarAhead {
        /// The requested index.
        index: u64,
        /// This node's applied index.
        applied: u64,
    },
    /// Too many digest requests are pending. The number is limited because each request reads the entire state store.
    #[error("too many pending digest requests (limit {WAITING_MAX}); retry later")]
    TooManyWaiting,
    /// The replica did not reach the requested log index in time, because the log is advancing slowly or not at all.
    #[error(transparent)]
    NotReached(#[from] NotReached),
    /// The state store could not be read.
    #[error("cannot read the state store: {0}")]
    Unreadable(String),
    /// Raft has stopped.
    #[error("the node is stopping")]
    Stopped,
}
