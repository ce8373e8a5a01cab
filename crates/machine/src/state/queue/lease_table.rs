//! The leases of one queue.
//!
//! All leases are held in memory. Those that one log entry grants are stored together, as a *run*, so a batch of
//! deliveries or acks writes a row or two. A lease that changes moves to the run of the entry that changes it.

use std::collections::BTreeSet;

use crate::command::Lease;
use crate::record::{LeaseRecord, LeaseRun, LeaseRunRecord};
use crate::store::{SortedMap, Store, StoreResult, Table, corrupt, key};

/// The factor by which a run's memory may exceed that of its remaining leases.
const SLACK_MAX: usize = 3;

/// The place of a lease.
#[derive(Debug, Clone, Copy)]
struct RunSlot {
    run: u64,
    index: usize,
}

/// A queue's leases, by message sequence number. Changes go through [`Leases`](crate::state::Leases).
#[derive(Debug, Default)]
pub(crate) struct LeaseTable {
    pub(in crate::state) queue_id: u64,
    by_sequence: SortedMap<u64, RunSlot>,
    runs: SortedMap<u64, LeaseRun>,
    /// The first run of the current log entry. It and the later ones are not stored yet.
    first_new: Option<u64>,
    /// The runs that the current log entry has changed, with repetitions.
    changed: Vec<u64>,
    /// The leases that have a successor, as `(successor, leased message)`.
    successors: BTreeSet<(u64, u64)>,
}

impl LeaseTable {
    pub fn new(queue_id: u64) -> LeaseTable {
        LeaseTable { queue_id, ..LeaseTable::default() }
    }

    pub fn count(&self) -> u64 {
        self.by_sequence.len() as u64
    }

    pub fn get(&self, sequence: u64) -> Option<&LeaseRecord> {
        let slot = self.by_sequence.get(&sequence)?;
        Some(self.runs.get(&slot.run)?.get(slot.index))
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

    /// Returns the earliest time since which a leased message has been pending.
    ///
    /// To bound the cost, this examines the first `limit` messages, and the run that has been unchanged the longest.
    /// The former finds a lease that is extended, and the latter one that is simply held.
    pub fn pending_since_ms(&self, limit: usize) -> Option<u64> {
        let first = self.sequences_from(0).take(limit).filter_map(|sequence| self.get(sequence));
        let oldest_run = self.runs.first().filter(|_| self.by_sequence.len() > limit);
        let unchanged = oldest_run.map(|(_, run)| run.record().leases).unwrap_or_default();
        first.chain(&unchanged).map(LeaseRecord::pending_since_ms).min()
    }

    /// Loads a stored run, or replaces the copy in memory.
    pub(in crate::state) fn restore(&mut self, run: u64, record: LeaseRunRecord) -> StoreResult<()> {
        record.leases.iter().enumerate().for_each(|(index, lease)| self.index(lease, RunSlot { run, index }));
        let too_long = || corrupt(Table::Leases, format!("run {run} of queue {} is too long", self.queue_id));
        self.runs.insert(run, LeaseRun::restore(record).ok_or_else(too_long)?);
        Ok(())
    }

    #[inline]
    pub(in crate::state) fn insert(&mut self, lease: LeaseRecord) {
        let slot = match self.runs.last_mut() {
            Some((run, leases)) if self.first_new.is_some() && !leases.is_full() => {
                RunSlot { run: *run, index: leases.push(lease) }
            }
            last => {
                let run = last.map_or(0, |(run, _)| run + 1);
                let mut leases = LeaseRun::default();
                let index = leases.push(lease);
                self.runs.insert(run, leases);
                self.first_new.get_or_insert(run);
                self.changed.push(run);
                RunSlot { run, index }
            }
        };
        self.index(&lease, slot);
    }

    /// Removes a message's lease. If `token` is given, the lease must have that token.
    #[inline]
    pub(in crate::state) fn remove(&mut self, sequence: u64, token: Option<u64>) -> Option<LeaseRecord> {
        let entry = self.by_sequence.find(&sequence).ok()?;
        let RunSlot { run, index } = *self.by_sequence.at_mut(entry);
        let leases = self.runs.get_mut(&run)?;
        let lease = *leases.get(index);
        if token.is_some_and(|token| !lease.has_token(token)) {
            return None;
        }
        leases.end(index);
        self.by_sequence.remove_at(entry);
        if lease.successor != 0 {
            self.successors.remove(&(lease.successor, sequence));
        }
        if self.changed.last() != Some(&run) {
            self.changed.push(run);
        }
        Some(lease)
    }

    /// Writes the runs that the current log entry has changed.
    pub(in crate::state) fn flush(&mut self, store: &mut impl Store) -> StoreResult<()> {
        let mut changed = std::mem::take(&mut self.changed);
        let first_new = self.first_new.take();
        changed.sort_unstable();
        changed.dedup();
        for run in changed {
            match self.runs.get(&run) {
                Some(leases) if leases.count() == 0 => drop(self.runs.remove(&run)),
                Some(leases) if leases.count() * SLACK_MAX < leases.capacity() => self.restore(run, leases.record())?,
                _ => {}
            }
            let row_key = key::message(self.queue_id, run);
            match (self.runs.get(&run).cloned(), first_new.is_some_and(|first| run >= first)) {
                (Some(leases), true) => store.insert(Table::Leases, &row_key, leases),
                (Some(leases), false) => store.put(Table::Leases, &row_key, leases),
                (None, false) => store.delete(Table::Leases, &row_key),
                (None, true) => {}
            }
        }
        Ok(())
    }

    #[inline]
    fn index(&mut self, lease: &LeaseRecord, slot: RunSlot) {
        if lease.successor != 0 {
            self.successors.insert((lease.successor, lease.sequence));
        }
        self.by_sequence.insert(lease.sequence, slot);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryStore;

    #[test]
    fn a_lease_that_is_held_is_found_behind_those_of_earlier_messages() {
        let mut table = LeaseTable::new(1);
        table.insert(LeaseRecord { sequence: 9, due_at_ms: 100, ..LeaseRecord::default() });
        table.flush(&mut MemoryStore::default()).unwrap();
        for sequence in 0..5 {
            table.insert(LeaseRecord { sequence, due_at_ms: 200, ..LeaseRecord::default() });
        }

        assert_eq!(table.pending_since_ms(2), Some(100));
    }

    #[test]
    fn a_long_lease_does_not_keep_its_whole_run_in_memory() {
        let mut table = LeaseTable::new(1);
        let mut store = MemoryStore::default();
        (0..2000).for_each(|sequence| table.insert(LeaseRecord { sequence, ..LeaseRecord::default() }));
        for sequence in (0..2000).filter(|sequence| sequence % 600 != 7) {
            table.flush(&mut store).unwrap();
            let capacity: usize = table.runs.iter().map(|(_, run)| run.capacity()).sum();
            assert!(capacity <= SLACK_MAX * table.count() as usize);
            assert_eq!(table.remove(sequence, None).unwrap().sequence, sequence);
        }
        assert_eq!((table.get(1207).unwrap().sequence, store.rows().count()), (1207, 4));
    }
}
