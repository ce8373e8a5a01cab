//! Keeps a replica out of elections during its [recovery](crate::replica::recovery).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::accepted_loss::AcceptedLoss;
use super::handle::Raft;
use crate::types::LogId;

/// A flag that restricts voting while a replica is recovering. It is shared by all components that take part in
/// elections, and is cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct RecoveryGate {
    recovering: Arc<AtomicBool>,
    /// The replica's last log ID before recovery began, or `None` if its log was not intact.
    acknowledged: Option<LogId>,
    accepted_loss: AcceptedLoss,
}

impl RecoveryGate {
    /// Creates a gate that prevents a recovering replica from voting. For a healthy replica, use
    /// `RecoveryGate::default`.
    pub fn recovering() -> RecoveryGate {
        RecoveryGate::with_acknowledged(None)
    }

    /// Creates a gate for a recovering replica. `acknowledged` is the ID of the last log entry that the replica had
    /// before recovery began.
    pub fn with_acknowledged(acknowledged: Option<LogId>) -> RecoveryGate {
        RecoveryGate { recovering: Arc::new(AtomicBool::new(true)), acknowledged, ..RecoveryGate::default() }
    }

    /// Returns whether the replica may vote for a candidate whose last log ID is `candidate_last`.
    ///
    /// During recovery, the candidate's log must be at least as up to date as the log that this replica had before
    /// recovery began. Raft separately makes the same check against the replica's current log.
    pub fn admits(&self, candidate_last: Option<LogId>) -> bool {
        !self.is_recovering() || (self.acknowledged.is_some() && candidate_last >= self.acknowledged)
    }

    /// Returns the data loss that the replica reports with its votes.
    pub fn accepted_loss(&self) -> &AcceptedLoss {
        &self.accepted_loss
    }

    /// Returns whether the replica is recovering.
    pub fn is_recovering(&self) -> bool {
        self.recovering.load(Ordering::Acquire)
    }

    /// Allows the replica to vote and become a candidate again. Call this only after the recovery has been durably
    /// marked as complete.
    pub fn end(&self, raft: &Raft) {
        self.recovering.store(false, Ordering::Release);
        raft.runtime_config().elect(true);
    }
}
