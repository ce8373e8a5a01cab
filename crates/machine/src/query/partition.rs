//! Queries that the coordinators of a partitioned namespace need.

use super::machine::Machine;
use crate::command::TopologyChange;
use crate::store::{ReadExt as _, StoreRead, StoreResult, Table, key};

impl Machine {
    /// Returns the numbers of the last topology change that all partitions are known to have applied, which only
    /// partition 0 tracks, and of the last that this one has applied.
    pub fn topology_numbers(&self) -> (u64, u64) {
        let meta = self.state.meta.row();
        (meta.topology_trimmed, meta.topology_applied)
    }

    /// Returns a topology change of partition 0, unless it has been trimmed.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn topology_change(&self, store: &impl StoreRead, number: u64) -> StoreResult<Option<TopologyChange>> {
        store.get_record(Table::TopologyChanges, &key::id(number))
    }

    /// Returns a queue's ID and whether it could deliver a message now, or `None` if it does not exist.
    pub fn readiness(&self, queue: &str) -> Option<(u64, bool)> {
        let queue = self.state.queues.find(queue)?;
        Some((queue.id, queue.has_deliverable(&self.state.clock) && !self.state.meta.is_paused()))
    }
}
