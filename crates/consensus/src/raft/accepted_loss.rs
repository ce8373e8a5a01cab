//! Tells the next leader that an operator has accepted the loss of committed entries.
//!
//! The leader must treat such a loss as a restore (see [`dwell_machine::AdvanceIds`]), but its own replica may be intact
//! and know nothing of it. A leader can lack committed entries only if a replica that lost them voted for it, so
//! replicas report the loss with their votes.

use tokio::sync::watch;

/// The latest data loss that a replica, or one of its voters, has yet to report. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct AcceptedLoss(watch::Sender<Option<u64>>);

impl AcceptedLoss {
    /// Returns the Raft term in which the loss was accepted, or `None` if no loss is known.
    pub fn term(&self) -> Option<u64> {
        *self.0.borrow()
    }

    /// Waits until a loss is known, and returns its [term](Self::term).
    pub async fn known(&self) -> u64 {
        let mut changes = self.0.subscribe();
        loop {
            if let Some(term) = self.term() {
                return term;
            }
            // The channel cannot close, because `self` is a sender.
            let _ = changes.changed().await;
        }
    }

    /// Records a loss that was accepted in `term`, unless a later one is known.
    pub fn record(&self, term: u64) {
        self.0.send_modify(|latest| *latest = Some(term).max(*latest));
    }

    /// Stops reporting the loss that was accepted in `term`.
    pub fn forget(&self, term: u64) {
        self.0.send_modify(|latest| *latest = latest.filter(|latest| *latest > term));
    }
}
