//! Deduplication of messages by `dedupe_id`.

use crate::record::{DedupeRecord, ForgetRecord, encode};
use crate::state::clock::Clock;
use crate::state::timers::Timers;
use crate::store::{ReadExt, Store, StoreRead, StoreResult, Table, Timer, TimerKind, WriteExt, key};

/// The deduplication IDs of messages published to one queue. They are stored in [`Table::Dedupe`].
#[derive(Debug)]
pub(crate) struct DedupeIndex {
    queue_id: u64,
    count: u64,
}

impl DedupeIndex {
    pub(super) fn restore(queue_id: u64, count: u64) -> DedupeIndex {
        DedupeIndex { queue_id, count }
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    /// Returns the sequence number of the message that was published with this deduplication ID. Returns `None` if the
    /// ID is unknown or has expired.
    pub fn find(&self, store: &impl StoreRead, clock: &Clock, id: &str) -> StoreResult<Option<u64>> {
        Ok(self.read(store, id)?.filter(|row| row.until_ms > clock.elapsed_ms()).map(|row| row.sequence))
    }

    /// Returns the due time that a calendar gave the message with this deduplication ID. Returns `None` if the message
    /// had no calendar, or if the ID is unknown or has expired.
    pub fn calendar_due_ms(&self, store: &impl StoreRead, clock: &Clock, id: &str) -> StoreResult<Option<u64>> {
        let current = self.read(store, id)?.filter(|row| row.until_ms > clock.elapsed_ms());
        Ok(current.map(|row| row.calendar_due_ms).filter(|due_ms| *due_ms != 0))
    }

    /// Stores a deduplication ID that expires when the monotonic elapsed-time clock reaches `until_ms`. If `until_ms`
    /// is `None`, the ID is kept until its message is removed.
    pub fn insert(
        &mut self,
        store: &mut impl Store,
        timers: &mut Timers,
        id: &str,
        sequence: u64,
        until_ms: Option<u64>,
        calendar_due_ms: u64,
    ) -> StoreResult<()> {
        let row = DedupeRecord { sequence, until_ms: until_ms.unwrap_or(DedupeRecord::UNIQUE), calendar_due_ms };
        // An expired entry for this ID may still exist. Overwriting it is safe, because the old entry's expiry timer is
        // ignored once the ID maps to a different message.
        self.count += u64::from(self.read(store, id)?.is_none());
        store.put_record(Table::Dedupe, &key::dedupe(self.queue_id, id), &row);
        if until_ms.is_some() {
            timers.put_window(store, self.timer(row), encode(&ForgetRecord { name: id.to_owned() }).into());
        }
        Ok(())
    }

    /// Deletes a message's deduplication ID when the message is removed from the queue. Does nothing if a newer message
    /// has reused the ID.
    pub fn remove(&mut self, store: &mut impl Store, id: &str, sequence: u64) -> StoreResult<()> {
        self.count -= u64::from(self.delete_rows(store, id, sequence)?);
        Ok(())
    }

    /// Deletes a message's deduplication entry and the entry's expiry timer, without updating the entry count. Returns
    /// whether the entry existed.
    pub fn delete_rows(&self, store: &mut impl Store, id: &str, sequence: u64) -> StoreResult<bool> {
        let Some(row) = self.read(store, id)?.filter(|row| row.sequence == sequence) else { return Ok(false) };
        store.delete(Table::Dedupe, &key::dedupe(self.queue_id, id));
        if row.until_ms != DedupeRecord::UNIQUE {
            Timers::cancel_window(store, self.timer(row))?;
        }
        Ok(true)
    }

    /// Reads the rows that [`Self::remove`] needs, and ignores the results.
    pub fn look_up_rows(&self, store: &impl StoreRead, id: &str) {
        if let Ok(Some(row)) = self.read(store, id)
            && row.until_ms != DedupeRecord::UNIQUE
            && let Ok(None) = store.get(Table::Windows, &self.timer(row).key())
        {
            drop(store.get(Table::Timers, &self.timer(row).key()));
        }
    }

    /// Removes a deduplication ID when its expiry timer fires. `index` is `None` if the queue no longer exists.
    pub fn expire(index: Option<&mut DedupeIndex>, store: &mut impl Store, timer: Timer, id: &str) -> StoreResult<()> {
        let row_key = key::dedupe(timer.queue, id);
        let row: Option<DedupeRecord> = store.get_record(Table::Dedupe, &row_key)?;
        if row.is_some_and(|row| row.sequence == timer.sequence) {
            store.delete(Table::Dedupe, &row_key);
            if let Some(index) = index {
                index.count -= 1;
            }
        }
        Ok(())
    }

    fn read(&self, store: &impl StoreRead, id: &str) -> StoreResult<Option<DedupeRecord>> {
        if id.is_empty() { Ok(None) } else { store.get_record(Table::Dedupe, &key::dedupe(self.queue_id, id)) }
    }

    fn timer(&self, row: DedupeRecord) -> Timer {
        Timer { at_ms: row.until_ms, kind: TimerKind::Dedupe, queue: self.queue_id, sequence: row.sequence }
    }
}
