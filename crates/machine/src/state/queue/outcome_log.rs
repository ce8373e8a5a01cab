//! A bounded log that records why each message left a queue, for example because it was acknowledged or expired. It is
//! used to answer requests to recall, reschedule or expire a message that no longer exists.
//!
//! Outcomes are stored in chunks of [`ENDINGS_PER_ROW`], one chunk per database row. The newest chunk is buffered in
//! memory and written once per Raft log entry. Starting a new chunk deletes the oldest chunk.

use crate::limits::{ENDINGS_KEPT_MIN, ENDINGS_PER_ROW};
use crate::record::{EndingRecord, EndingsRecord};
use crate::store::{ReadExt, Store, StoreRead, StoreResult, Table, key};

/// The number of full chunks that the outcome log retains, in addition to the chunk that is being filled.
const FULL_ROWS: u64 = ENDINGS_KEPT_MIN / ENDINGS_PER_ROW;

/// A bounded log of the messages recently removed from a queue. It records the reason for each removal, such as
/// acknowledgement or expiry.
#[derive(Debug)]
pub(crate) struct OutcomeLog {
    /// The number of entries ever appended, including evicted ones.
    appended: u64,
    /// The outcomes in the newest, partially filled chunk. `None` if that chunk has not been loaded or started yet.
    tail: Option<Vec<EndingRecord>>,
    /// Whether `tail` contains outcomes that have not been written to the store.
    is_changed: bool,
}

impl OutcomeLog {
    pub fn restore(appended: u64) -> OutcomeLog {
        OutcomeLog { appended, tail: None, is_changed: false }
    }

    pub fn appended(&self) -> u64 {
        self.appended
    }

    /// Returns whether any outcome has been evicted.
    pub fn has_evicted(&self) -> bool {
        self.rows().start > 0
    }

    /// Returns the range of chunk numbers in use, including the partially filled chunk.
    fn rows(&self) -> std::ops::Range<u64> {
        let newest = self.appended.saturating_sub(1) / ENDINGS_PER_ROW;
        newest.saturating_sub(FULL_ROWS)..self.appended.div_ceil(ENDINGS_PER_ROW)
    }

    /// Appends a message outcome to the current chunk, and stores the chunk if it is now full. Call
    /// [`write`](Self::write) to store a partially filled chunk.
    pub(super) fn append(&mut self, store: &mut impl Store, queue_id: u64, ending: EndingRecord) -> StoreResult<()> {
        let row = self.appended / ENDINGS_PER_ROW;
        let place = self.appended % ENDINGS_PER_ROW;
        let mut tail = match self.tail.take() {
            Some(tail) => tail,
            None if place == 0 => Vec::new(),
            None => read_page(store, queue_id, row)?,
        };
        if place == 0
            && let Some(oldest) = row.checked_sub(FULL_ROWS + 1)
        {
            store.delete(Table::Endings, &key::message(queue_id, oldest));
        }
        tail.push(ending);
        self.appended += 1;
        self.is_changed = place + 1 < ENDINGS_PER_ROW;
        if self.is_changed {
            self.tail = Some(tail);
        } else {
            write_page(store, queue_id, row, &tail);
        }
        Ok(())
    }

    /// Writes any buffered outcomes to the store.
    pub(in crate::state) fn write(&mut self, store: &mut impl Store, queue_id: u64) {
        if std::mem::take(&mut self.is_changed)
            && let Some(tail) = &self.tail
        {
            write_page(store, queue_id, self.appended / ENDINGS_PER_ROW, tail);
        }
    }

    /// Deletes the queue's outcome log from the store.
    pub fn delete(&self, store: &mut impl Store, queue_id: u64) {
        for row in self.rows() {
            store.delete(Table::Endings, &key::message(queue_id, row));
        }
    }

    /// Returns all retained entries, oldest first.
    pub fn read(&self, store: &impl StoreRead, queue_id: u64) -> StoreResult<Vec<EndingRecord>> {
        let mut endings = Vec::new();
        for row in self.rows() {
            match &self.tail {
                Some(tail) if row == self.appended / ENDINGS_PER_ROW => endings.extend_from_slice(tail),
                _ => endings.append(&mut read_page(store, queue_id, row)?),
            }
        }
        Ok(endings)
    }
}

fn read_page(store: &impl StoreRead, queue_id: u64, row: u64) -> StoreResult<Vec<EndingRecord>> {
    Ok(store.get_record::<EndingsRecord>(Table::Endings, &key::message(queue_id, row))?.unwrap_or_default().endings)
}

fn write_page(store: &mut impl Store, queue_id: u64, row: u64, endings: &[EndingRecord]) {
    store.put(Table::Endings, &key::message(queue_id, row), EndingsRecord { endings: endings.to_vec() });
}

/// A cached copy of one queue's message outcomes. The cache avoids repeated store reads when a single Raft log entry
/// looks up many removed messages.
#[derive(Debug, Default)]
pub(crate) struct OutcomeCache {
    queue_id: Option<u64>,
    endings: Vec<EndingRecord>,
}

impl OutcomeCache {
    /// Returns the outcomes of a queue's recently removed messages, oldest first.
    pub fn read(&mut self, store: &impl StoreRead, queue_id: u64, log: &OutcomeLog) -> StoreResult<&[EndingRecord]> {
        if self.queue_id != Some(queue_id) {
            *self = OutcomeCache { queue_id: Some(queue_id), endings: log.read(store, queue_id)? };
        }
        Ok(&self.endings)
    }

    /// Adds an outcome to the cache. Call this before appending the same outcome to `log`.
    #[inline]
    pub fn append(&mut self, queue_id: u64, log: &OutcomeLog, ending: EndingRecord) {
        if self.queue_id == Some(queue_id) {
            self.endings.push(ending);
            // Starting a new chunk may evict the oldest outcomes from the log, so invalidate the cache.
            self.queue_id.take_if(|_| log.appended.is_multiple_of(ENDINGS_PER_ROW));
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::MemoryStore;
    use crate::record::EndingKind;

    fn ending(sequence: u64) -> EndingRecord {
        EndingRecord { sequence, kind: EndingKind::Recalled.into(), message_id: sequence % 7, lease_lost: false }
    }

    #[test]
    fn recent_outcomes_survive_restarts_in_a_bounded_number_of_rows() {
        let mut store = MemoryStore::default();
        let mut endings = OutcomeLog::restore(0);
        for sequence in 1..=5000 {
            endings.append(&mut store, 1, ending(sequence)).unwrap();
            if sequence % 33 == 0 {
                endings.write(&mut store, 1);
                endings = OutcomeLog::restore(endings.appended());
            }
            let read = endings.read(&store, 1).unwrap();
            let kept = sequence.min(ENDINGS_KEPT_MIN);
            assert!((kept..=kept + ENDINGS_PER_ROW).contains(&(read.len() as u64)), "{} of {sequence}", read.len());
            assert_eq!(read.last(), Some(&ending(sequence)));
            assert!(read.is_sorted_by_key(|ending| ending.sequence));
            assert!(store.rows().count() as u64 <= FULL_ROWS + 1);
        }
        endings.delete(&mut store, 1);
        assert_eq!(store, MemoryStore::default());
    }
}
