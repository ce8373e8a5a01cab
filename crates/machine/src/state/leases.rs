//! The deadlines of the leases in a namespace.

use std::collections::BTreeSet;

use super::queue::lease_table::LeaseTable;
use crate::record::{LeaseRecord, LeaseRunRecord};
use crate::store::{ReadExt, Store, StoreResult, Table, WriteExt, decode};

/// A placeholder consumer key for leases granted by `Receive` requests. These requests have no consumer session.
pub(crate) const NO_CONSUMER: u64 = 0;

/// An index of all leases by deadline. Its methods also update the affected queue's [`LeaseTable`].
#[derive(Debug, Default)]
pub(crate) struct Leases {
    /// The leases that have a deadline, as `(deadline, queue ID, sequence number)`. Deadlines use the monotonic
    /// (elapsed time) clock.
    deadlines: BTreeSet<(u64, u64, u64)>,
}

impl Leases {
    /// Loads a stored run.
    pub(super) fn restore(&mut self, table: &mut LeaseTable, run: u64, record: LeaseRunRecord) -> StoreResult<()> {
        record.leases.iter().for_each(|lease| self.watch(table.queue_id, lease));
        table.restore(run, record)
    }

    #[inline]
    pub fn insert(&mut self, table: &mut LeaseTable, lease: LeaseRecord) {
        self.watch(table.queue_id, &lease);
        table.insert(lease);
    }

    #[inline]
    fn watch(&mut self, queue_id: u64, lease: &LeaseRecord) {
        if lease.deadline_ms > 0 {
            self.deadlines.insert((lease.deadline_ms, queue_id, lease.sequence));
        }
    }

    /// Removes a message's lease. If `token` is given, the lease must have that token.
    #[inline]
    pub fn remove(&mut self, table: &mut LeaseTable, sequence: u64, token: Option<u64>) -> Option<LeaseRecord> {
        let lease = table.remove(sequence, token)?;
        if lease.deadline_ms > 0 {
            self.deadlines.remove(&(lease.deadline_ms, table.queue_id, sequence));
        }
        Some(lease)
    }

    /// Changes a message's lease, if it has one. The holder must stay the same.
    pub fn update(&mut self, table: &mut LeaseTable, sequence: u64, change: impl FnOnce(&mut LeaseRecord)) {
        if let Some(mut lease) = self.remove(table, sequence, None) {
            change(&mut lease);
            self.insert(table, lease);
        }
    }

    /// Takes every stored lease from its holder and makes it expire. The following timer ticks requeue the messages in
    /// bounded steps. The store must not be in use by a state machine.
    pub fn invalidate_all(store: &mut impl Store) -> StoreResult<()> {
        let mut rows: Vec<(Vec<u8>, LeaseRunRecord)> = Vec::new();
        store.for_each(Table::Leases, |row_key, value| {
            rows.push((row_key.to_vec(), decode(Table::Leases, value)?));
            Ok(())
        })?;
        for (row_key, run) in rows {
            let leases = run.leases.into_iter().map(LeaseRecord::invalidated).collect();
            store.put_record(Table::Leases, &row_key, &LeaseRunRecord { leases });
        }
        Ok(())
    }

    /// Returns the deadline, queue ID and message sequence number of the lease that expires first.
    pub fn next_expiry(&self) -> Option<(u64, u64, u64)> {
        self.deadlines.first().copied()
    }
}
