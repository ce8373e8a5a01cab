//! Queries that tell a node when to erase deleted data from its files.

use super::machine::Machine;

/// The rows that, at one moment, awaited a sweep or the cleanup of their deleted queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingDeletions {
    /// Each queue's ID, and the garbage page that its sweep must reach. A deleted queue must disappear instead.
    queues: Vec<(u64, u64)>,
}

impl Machine {
    /// Returns the ID of the latest [`crate::Command::RequestErasure`], or 0. IDs increase.
    pub fn erasure_request_id(&self) -> u64 {
        self.state.meta.row().erasure_request_id
    }

    /// Returns the rows of removed messages that are still stored.
    pub fn pending_deletions(&self) -> PendingDeletions {
        PendingDeletions { queues: self.state.queues.sweep_targets() }
    }

    /// Returns whether all those rows have since been deleted, regardless of any newer ones.
    pub fn has_deleted(&self, pending: &PendingDeletions) -> bool {
        pending.queues.iter().all(|(id, page)| self.state.queues.has_swept(*id, *page))
    }
}
