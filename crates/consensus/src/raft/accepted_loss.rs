//! Tells the next leader that an operator has accepted the loss of committed entries.
//!
//! The leader must treat such a loss as a restore (see [`dwell_machine::AdvanceIds`]), but its own replica may be intact
//! and know nothing of it. A leader can lack committed entries only if a replica that lost them voted for it, so
//! replicas report the loss with their votes.

use std::sync::Arc;

use parking_lot::Mutex;

/// The latest data loss that a replica, or one of its voters, was started with. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct AcceptedLoss(Arc<Mutex<Option<u64>>>);

impl AcceptedLoss {
    /// Returns the Raft term in which the loss was accepted, or `None` if no loss is known.
    pub fn term(&self) -> Option<u64> {
        *self.0.lock()
    }

    /// Records a loss that was accepted in `term`, unless a later one is known.
    pub fn record(&self, term: u64) {
        let mut latest = self.0.lock();
        *latest = Some(term).max(*latest);
    }
}
