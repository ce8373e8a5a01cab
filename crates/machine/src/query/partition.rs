//! Queries that the coordinators of a partitioned namespace need.

use super::machine::Machine;
use crate::command::{Lease, Partition, TopologyChange};
use crate::store::{ReadExt as _, StoreRead, StoreResult, Table, key};

impl Machine {
    /// Returns the partition that this state belongs to, if it is one and has had a leader.
    pub fn partition(&self) -> Option<Partition> {
        self.state.meta.partition()
    }

    /// Returns a consumer's leases that have a deadline, and a token of at least `first_token`.
    pub fn expiring_leases(&self, consumer: u64, first_token: u64) -> Vec<Lease> {
        let Some(consumer) = self.state.consumers.get(consumer) else { return Vec::new() };
        let Some(queue) = self.state.queues.live(consumer.row.queue) else { return Vec::new() };
        let held = consumer.held.keys().filter_map(|sequence| queue.leases.get(*sequence));
        let expiring = held.filter(|lease| lease.deadline_ms != 0 && lease.token >= first_token);
        expiring.map(|lease| Lease { sequence: lease.sequence, token: lease.token }).collect()
    }

    /// Returns the numbers of the last topology change that all partitions are known to have applied, and of the last
    /// that this one has applied.
    pub fn topology_numbers(&self) -> (u64, u64) {
        let meta = self.state.meta.row();
        (meta.topology_confirmed, meta.topology_applied)
    }

    /// Returns one of the last [`TOPOLOGY_CHANGES_MAX`](crate::limits::TOPOLOGY_CHANGES_MAX) topology changes.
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
