//! Tracks whether a replica's log is complete or is being rebuilt.

use bytes::Bytes;

/// The status of a replica. It is stored in the Raft log, so that it cannot be lost or restored independently of the
/// entries that it describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogStatus {
    /// The log is complete: none of the entries that the replica acknowledged have been lost.
    Complete = 1,
    /// The previous log was lost, and the new log has not caught up with the leader yet.
    Recovering = 2,
    /// The replica was moved to another node. Only its stored Raft vote remains on this node.
    Removed = 3,
}

impl LogStatus {
    pub(super) fn encode(self) -> Bytes {
        Bytes::copy_from_slice(&[self as u8])
    }

    pub(super) fn decode(stored: &[u8]) -> Option<LogStatus> {
        [Self::Complete, Self::Recovering, Self::Removed].into_iter().find(|status| stored == [*status as u8])
    }
}
