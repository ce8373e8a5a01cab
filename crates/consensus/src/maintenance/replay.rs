//! Rebuilds a group's state from a base and the log entries that follow it, without Raft.

use bytes::Bytes;
use dwell_machine::{Batch, BatchError, Change, Command, Machine, Stamp, StoreError, convert};
use dwell_storage::state::{ChunkError, StateError, StateStore, import_chunk, import_convertible_chunk};
use openraft::EntryPayload;

use crate::raft::codec::{CodecError, decode_entry, encode_applied};
use crate::types::StoredMembership;

/// An error from loading a base or replaying a log.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// A chunk of the base is corrupt or has an unsupported format.
    #[error(transparent)]
    Chunk(#[from] ChunkError),
    /// A chunk of the base arrived after a log entry.
    #[error("the base must be complete before the first log entry")]
    LateChunk,
    /// A log entry is corrupt or has an unsupported format.
    #[error("cannot read log entry {0}: {1}")]
    Entry(u64, CodecError),
    /// The commands of a log entry could not be decoded.
    #[error("cannot read the commands of log entry {0}: {1}")]
    Commands(u64, BatchError),
    /// A log entry was skipped or repeated.
    #[error("expected log entry {expected}, but found entry {found}")]
    Sequence {
        /// The index that follows the previous entry.
        expected: u64,
        /// The index of the entry.
        found: u64,
    },
    /// The rows are unreadable or have an unsupported format.
    #[error(transparent)]
    Rows(#[from] StoreError),
    /// The state store could not be written.
    #[error(transparent)]
    State(#[from] StateError),
}

/// A position in a log, which advances up to a given cluster time.
#[derive(Debug)]
pub struct LogCursor {
    index: u64,
    until_ms: u64,
    has_stopped: bool,
}

impl LogCursor {
    /// Creates a cursor that starts after the entry at `index`, and stops before the first entry that was proposed
    /// after `until_ms`.
    pub fn new(index: u64, until_ms: Option<u64>) -> LogCursor {
        LogCursor { index, until_ms: until_ms.unwrap_or(u64::MAX), has_stopped: false }
    }

    /// Returns the index of the last entry that the cursor has passed.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Verifies the next encoded entry, and returns its commands if they must be applied.
    pub fn advance(&mut self, entry: Bytes) -> Result<Option<(Stamp, Vec<Command>)>, ReplayError> {
        if self.has_stopped {
            return Ok(None);
        }
        let expected = self.index.saturating_add(1);
        let entry = decode_entry(entry).map_err(|error| ReplayError::Entry(expected, error))?;
        if entry.log_id.index != expected {
            return Err(ReplayError::Sequence { expected, found: entry.log_id.index });
        }
        let batch = match entry.payload {
            EntryPayload::Normal(proposal) => {
                Some(Batch::decode(proposal.batch().clone()).map_err(|error| ReplayError::Commands(expected, error))?)
            }
            // The restored group gets a membership of its own.
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        };
        if batch.as_ref().is_some_and(|(stamp, _)| stamp.at_ms > self.until_ms) {
            self.has_stopped = true;
            return Ok(None);
        }
        self.index = expected;
        Ok(batch)
    }
}

/// A state store that is being rebuilt. All methods block on disk I/O. Discard it after an error.
pub struct Replay {
    store: StateStore,
    cursor: LogCursor,
    /// The state machine, once the base is complete.
    machine: Option<Machine>,
    /// The applied record of intermediate commits, which belong to no Raft log.
    no_position: Bytes,
}

impl Replay {
    /// Starts to rebuild a state in the empty `store`. `cursor` must be at the position of the base.
    pub fn new(store: StateStore, cursor: LogCursor) -> Replay {
        Replay { store, cursor, machine: None, no_position: encode_applied(None, &StoredMembership::default()) }
    }

    /// Loads one chunk of the base.
    pub fn import(&mut self, chunk: &Bytes) -> Result<(), ReplayError> {
        if self.machine.is_some() {
            return Err(ReplayError::LateChunk);
        }
        import_chunk(&mut self.store, chunk)?;
        Ok(self.store.commit(&self.no_position)?)
    }

    /// Loads one chunk of a 0.3.0 backup. Call [`Replay::convert`] after the last.
    pub fn import_convertible(&mut self, chunk: &Bytes) -> Result<(), ReplayError> {
        import_convertible_chunk(&mut self.store, chunk)?;
        Ok(self.store.commit(&self.no_position)?)
    }

    /// Converts the rows of a 0.3.0 backup, and returns what has changed its meaning.
    pub fn convert(&mut self) -> Result<Vec<Change>, ReplayError> {
        convert(&mut self.store, &mut |store| Ok(store.commit(&self.no_position)?))
    }

    /// Applies the next encoded log entry, unless the cursor has stopped.
    pub fn apply(&mut self, entry: Bytes) -> Result<(), ReplayError> {
        let Some((stamp, commands)) = self.cursor.advance(entry)? else { return Ok(()) };
        let machine = match &mut self.machine {
            Some(machine) => machine,
            closed => closed.insert(Machine::open_supporting(&self.store, self.store.resources().newest_format())?),
        };
        machine.apply(&mut self.store, stamp, commands)?;
        Ok(self.store.commit(&self.no_position)?)
    }

    /// Returns the store and the index of the last entry that it includes. The caller must commit an applied record.
    pub fn finish(self) -> (StateStore, u64) {
        (self.store, self.cursor.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::codec::{encode_entry, log_id_of};
    use crate::types::{Entry, Proposal};

    fn entry(index: u64, at_ms: u64) -> Bytes {
        let payload = EntryPayload::Normal(Proposal::new(Batch::encode(at_ms, [])));
        encode_entry(&Entry { log_id: log_id_of(1, 1, index), payload })
    }

    #[test]
    fn a_cursor_passes_only_a_prefix_even_if_a_later_entry_has_an_earlier_time() {
        let mut cursor = LogCursor::new(4, Some(100));
        let entries = [entry(5, 99), entry(6, 100), entry(7, 101), entry(8, 100)];
        assert_eq!(entries.map(|entry| cursor.advance(entry).unwrap().is_some()), [true, true, false, false]);
        assert_eq!(cursor.index(), 6);
    }

    #[test]
    fn a_skipped_or_repeated_entry_is_an_error() {
        for index in [4, 6] {
            let result = LogCursor::new(4, None).advance(entry(index, 1));
            assert!(matches!(result, Err(ReplayError::Sequence { expected: 5, found }) if found == index));
        }
    }
}
