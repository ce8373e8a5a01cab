//! Leases and their deadlines. Each lease is held in memory and persisted in [`Table::Leases`].

use std::collections::BTreeSet;

use crate::command::Lease;
use crate::record::LeaseRecord;
use crate::store::{ReadExt, SortedMap, Store, StoreResult, Table, decode, key};

/// A placeholder consumer key for leases granted by `Receive` requests. These requests have no consumer session.
pub(crate) const NO_CONSUMER: u64 = 0;

/// The leases of one queue, keyed by message sequence number. Only [`Leases`] can modify this table.
#[derive(Debug)]
pub(crate) struct LeaseTable {
    queue_id: u64,
    by_sequence: SortedMap<u64, LeaseRecord>,
    /// The leases that have a successor, as `(successor, leased message)`.
    successors: BTreeSet<(u64, u64)>,
}

impl LeaseTable {
    pub fn new(queue_id: u64) -> LeaseTable {
        LeaseTable { queue_id, by_sequence: SortedMap::default(), successors: BTreeSet::new() }
    }

    pub fn count(&self) -> u64 {
        self.by_sequence.len() as u64
    }

    pub fn get(&self, sequence: u64) -> Option<&LeaseRecord> {
        self.by_sequence.get(&sequence)
    }

    pub fn has_successors(&self) -> bool {
        !self.successors.is_empty()
    }

    /// Returns whether a message must wait for the lease of an older message with the same ID.
    #[inline]
    pub fn is_successor(&self, sequence: u64) -> bool {
        !self.successors.is_empty() && self.successors.range((sequence, 0)..=(sequence, u64::MAX)).next().is_some()
    }

    /// Returns the stored lease if its token matches the token that the client sent.
    pub fn verify(&self, lease: &Lease) -> Option<&LeaseRecord> {
        self.get(lease.sequence).filter(|row| row.has_token(lease.token))
    }

    /// Returns the sequence numbers of the leased messages in order, starting at `first`.
    pub fn sequences_from(&self, first: u64) -> impl Iterator<Item = u64> {
        self.by_sequence.from(&first).map(|(sequence, _)| *sequence)
    }
}

/// An index of all leases by deadline. Its methods also update the store and the affected queue's [`LeaseTable`].
#[derive(Debug, Default)]
pub(crate) struct Leases {
    /// The leases that have a deadline, as `(deadline, queue ID, sequence number)`. Deadlines use the monotonic
    /// (elapsed time) clock.
    deadlines: BTreeSet<(u64, u64, u64)>,
}

impl Leases {
    /// Adds a lease to the in-memory indexes, without writing it to the store.
    #[inline]
    pub(super) fn restore(&mut self, table: &mut LeaseTable, sequence: u64, lease: LeaseRecord) {
        if lease.deadline_ms > 0 {
            self.deadlines.insert((lease.deadline_ms, table.queue_id, sequence));
        }
        if lease.successor != 0 {
            table.successors.insert((lease.successor, sequence));
        }
        table.by_sequence.insert(sequence, lease);
    }

    #[inline]
    pub fn insert(&mut self, store: &mut impl Store, table: &mut LeaseTable, sequence: u64, lease: LeaseRecord) {
        store.insert(Table::Leases, &key::message(table.queue_id, sequence), lease);
        self.restore(table, sequence, lease);
    }

    /// Removes a message's lease. If `token` is given, the lease must have that token.
    #[inline]
    pub fn remove(
        &mut self,
        store: &mut impl Store,
        table: &mut LeaseTable,
        sequence: u64,
        token: Option<u64>,
    ) -> Option<LeaseRecord> {
        let slot = table.by_sequence.find(&sequence).ok()?;
        if token.is_some_and(|token| !table.by_sequence.at_mut(slot).has_token(token)) {
            return None;
        }
        let (_, lease) = table.by_sequence.remove_at(slot);
        if lease.successor != 0 {
            table.successors.remove(&(lease.successor, sequence));
        }
        if lease.deadline_ms > 0 {
            self.deadlines.remove(&(lease.deadline_ms, table.queue_id, sequence));
        }
        store.delete(Table::Leases, &key::message(table.queue_id, sequence));
        Some(lease)
    }

    /// Changes a lease's deadline. Pass 0 to remove the deadline.
    pub fn set_deadline(&mut self, store: &mut impl Store, table: &mut LeaseTable, sequence: u64, deadline_ms: u64) {
        let Some(&before) = table.get(sequence) else { return };
        self.deadlines.remove(&(before.deadline_ms, table.queue_id, sequence));
        let lease = LeaseRecord { deadline_ms, ..before };
        store.put(Table::Leases, &key::message(table.queue_id, sequence), lease);
        self.restore(table, sequence, lease);
    }

    /// Records that the holder of a lease has other messages too.
    pub fn set_shared(store: &mut impl Store, table: &mut LeaseTable, sequence: u64) {
        if let Ok(slot) = table.by_sequence.find(&sequence) {
            let lease = table.by_sequence.at_mut(slot);
            lease.is_shared = true;
            store.put(Table::Leases, &key::message(table.queue_id, sequence), *lease);
        }
    }

    /// Makes the message `successor` wait for a lease. Any previous successor must already have been removed.
    pub fn set_successor(&mut self, store: &mut impl Store, table: &mut LeaseTable, sequence: u64, successor: u64) {
        if let Some(lease) = self.remove(store, table, sequence, None) {
            self.insert(store, table, sequence, LeaseRecord { successor, ..lease });
        }
    }

    /// Takes every stored lease from its holder and makes it expire. The following timer ticks requeue the messages in
    /// bounded steps. The store must not be in use by a state machine.
    pub fn invalidate_all(store: &mut impl Store) -> StoreResult<()> {
        let mut rows: Vec<(Vec<u8>, LeaseRecord)> = Vec::new();
        store.for_each(Table::Leases, |row_key, value| {
            rows.push((row_key.to_vec(), decode(Table::Leases, value)?));
            Ok(())
        })?;
        for (row_key, lease) in rows {
            store.put(Table::Leases, &row_key, lease.invalidated());
        }
        Ok(())
    }

    /// Returns the deadline, queue ID and message sequence number of the lease that expires first.
    pub fn next_expiry(&self) -> Option<(u64, u64, u64)> {
        self.deadlines.first().copied()
    }
}
