//! Queries about outboxes.

use super::machine::Machine;
use crate::command::OutboxId;
use crate::record::OutboxRecord;

impl Machine {
    /// Returns the status of an outbox, if it exists.
    pub fn outbox(&self, id: &OutboxId) -> Option<&OutboxRecord> {
        self.state.outboxes.by_id().get(id)
    }

    /// Returns all outboxes, sorted by user and name.
    pub fn outboxes(&self) -> impl Iterator<Item = &OutboxRecord> {
        self.state.outboxes.by_id().values()
    }

    /// Returns whether any relay is absent or has reported a problem.
    pub fn has_unhealthy_outbox(&self) -> bool {
        self.outboxes().any(OutboxRecord::is_unhealthy)
    }
}
