//! The in-memory view of one group's log, including changes that are not on disk yet.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use super::entry::LogEntry;
use super::error::LogError;
use super::queue::{decode_position, decode_purge};

/// The prefix of caller-defined keys.
pub(super) const KEY_CALLER: u8 = b'c';
/// The key that stores the last purged log index and the metadata passed to `purge`.
pub(super) const KEY_PURGED: &[u8] = b"purged";
/// The key that marks a log truncation. It holds the first truncated index until the next append, and is empty
/// otherwise.
///
/// raft-engine drops trailing entries only when an append overwrites them. Without this marker, reopening the log
/// between a truncation and the next append would restore the truncated entries.
///
/// The key is overwritten instead of deleted, because raft-engine can forget a deletion when it removes old files. The
/// old marker would then reappear and truncate valid entries.
pub(super) const KEY_TRUNCATED: &[u8] = b"truncated";

/// A single Raft group's log.
pub(super) struct Group {
    pub id: u64,
    state: Mutex<GroupState>,
}

/// The mutable state of a group's log.
#[derive(Default)]
pub(super) struct GroupState {
    /// The last purged log index and the metadata passed to `purge`.
    pub purged: Option<(u64, Bytes)>,
    /// The index range of the entries in the log, or `None` if the log is empty.
    pub entries: Option<Range<u64>>,
    /// The first truncated index. Cleared by the next append.
    pub truncated: Option<u64>,
    /// The caller-defined keys and their values.
    pub values: BTreeMap<Vec<u8>, Bytes>,
    /// The newest entries, which are not on disk yet. Each is paired with the sequence number of its write request.
    unwritten: VecDeque<(u64, LogEntry)>,
    /// A counter incremented whenever entries are removed. Readers use it to detect that a concurrent disk read may be
    /// inconsistent.
    pub removals: u64,
}

/// A range of entries, split into a prefix on disk and a suffix in memory.
pub(super) struct Located {
    pub on_disk: Range<u64>,
    pub in_memory: Vec<LogEntry>,
    pub removals: u64,
}

impl Group {
    /// Creates an empty in-memory log for a Raft group.
    pub fn new(id: u64) -> Self {
        Self { id, state: Mutex::default() }
    }

    /// Loads a group's keys and index range from the engine.
    pub fn load(engine: &raft_engine::Engine, id: u64) -> Result<Self, LogError> {
        let mut state = GroupState::default();
        let mut parsed = Ok(());
        engine
            .scan_raw_messages(id, None, None, false, |key, value| {
                parsed = state.load_key(key, value);
                parsed.is_ok()
            })
            .map_err(|error| LogError::Corrupt(error.to_string()))?;
        parsed?;
        if let (Some(first), Some(last)) = (engine.first_index(id), engine.last_index(id)) {
            state.load_entries(id, first..last + 1)?;
        }
        Ok(Self { id, state: Mutex::new(state) })
    }

    pub fn lock(&self) -> MutexGuard<'_, GroupState> {
        self.state.lock()
    }
}

impl GroupState {
    fn load_key(&mut self, key: &[u8], value: &[u8]) -> Result<(), LogError> {
        match key {
            KEY_PURGED => self.purged = Some(decode_purge(value)?),
            KEY_TRUNCATED => self.truncated = decode_position(value)?,
            [KEY_CALLER, key @ ..] => drop(self.values.insert(key.to_vec(), Bytes::copy_from_slice(value))),
            // Ignore keys written by a newer version.
            _ => {}
        }
        Ok(())
    }

    fn load_entries(&mut self, group: u64, stored: Range<u64>) -> Result<(), LogError> {
        let begin = self.begin();
        if self.purged.is_some() && stored.start > begin {
            return Err(LogError::Corrupt(format!(
                "group {group}: entries {begin} to {} are missing",
                stored.start - 1
            )));
        }
        let end = self.truncated.map_or(stored.end, |truncated| stored.end.min(truncated));
        let entries = stored.start.max(begin)..end;
        self.entries = (!entries.is_empty()).then_some(entries);
        Ok(())
    }

    /// Returns the lowest index that has not been purged.
    pub fn begin(&self) -> u64 {
        self.purged.as_ref().map_or(0, |(index, _)| index + 1)
    }

    /// Returns the index of the next entry to append, or `None` if the log has never been written.
    fn end(&self) -> Option<u64> {
        match (&self.entries, &self.purged) {
            (Some(entries), _) => Some(entries.end),
            (None, Some((index, _))) => Some(index + 1),
            (None, None) => self.truncated,
        }
    }

    /// Checks that `entries` have consecutive indexes, come after the purged range, and leave no gap after the existing
    /// entries.
    pub fn check_append(&self, group: u64, entries: &[LogEntry]) -> Result<(), LogError> {
        let Some(first) = entries.first().map(LogEntry::index) else { return Ok(()) };
        if let Some((purged, _)) = &self.purged
            && first <= *purged
        {
            return Err(LogError::Purged { group, index: first, purged: *purged });
        }
        // A new log may start at any index, because an installed snapshot may cover the earlier entries.
        let begin = self.end().filter(|end| first > *end).unwrap_or(first);
        for (expected, entry) in (begin..).zip(entries) {
            if entry.index() != expected {
                return Err(LogError::Hole { group, index: entry.index(), expected });
            }
        }
        Ok(())
    }

    /// Adds the entries of write request `number` to the in-memory log. Existing entries at or after the first new
    /// index are replaced.
    pub fn append(&mut self, number: u64, entries: Vec<LogEntry>) {
        let (Some(first), Some(last)) = (entries.first().map(LogEntry::index), entries.last().map(LogEntry::index))
        else {
            return;
        };
        if self.entries.as_ref().is_some_and(|entries| first < entries.end) {
            self.remove_from(first);
        }
        self.truncated = None;
        let begin = self.entries.as_ref().map_or(first, |entries| entries.start);
        self.entries = Some(begin..last + 1);
        self.unwritten.extend(entries.into_iter().map(|entry| (number, entry)));
    }

    /// Records a truncation of all entries at or after `index`.
    pub fn truncate(&mut self, index: u64) {
        self.remove_from(index);
        self.truncated = Some(index);
    }

    fn remove_from(&mut self, index: u64) {
        self.removals += 1;
        while self.unwritten.back().is_some_and(|(_, entry)| entry.index() >= index) {
            self.unwritten.pop_back();
        }
        self.entries = self.entries.take().map(|entries| entries.start..entries.end.min(index));
        self.entries = self.entries.take().filter(|entries| !entries.is_empty());
    }

    /// Records a purge of all entries up to and including `index`.
    pub fn purge(&mut self, index: u64, metadata: Bytes) {
        self.removals += 1;
        self.purged = Some((index, metadata));
        while self.unwritten.front().is_some_and(|(_, entry)| entry.index() <= index) {
            self.unwritten.pop_front();
        }
        self.entries = self.entries.take().map(|entries| entries.start.max(index + 1)..entries.end);
        self.entries = self.entries.take().filter(|entries| !entries.is_empty());
    }

    /// Resets the group's in-memory log, as if it had never been written to.
    pub fn erase(&mut self) {
        *self = GroupState { removals: self.removals + 1, ..GroupState::default() };
    }

    /// Releases the in-memory entries that are now on disk. `number` identifies the last completed write request.
    pub fn written(&mut self, number: u64) {
        while self.unwritten.front().is_some_and(|(request, _)| *request <= number) {
            self.unwritten.pop_front();
        }
    }

    /// Splits the log entries in `range` into those on disk and those still in memory.
    pub fn locate(&self, range: Range<u64>) -> Located {
        let entries = self.entries.clone().unwrap_or_default();
        let range = range.start.max(entries.start)..range.end.min(entries.end);
        let first_unwritten = self.unwritten.front().map_or(entries.end, |(_, entry)| entry.index());
        let in_memory = range.start.max(first_unwritten)..range.end;
        let skipped = in_memory.start.saturating_sub(first_unwritten) as usize;
        let count = in_memory.end.saturating_sub(in_memory.start) as usize;
        Located {
            on_disk: range.start..range.end.min(first_unwritten).max(range.start),
            in_memory: self.unwritten.iter().skip(skipped).take(count).map(|(_, entry)| entry.clone()).collect(),
            removals: self.removals,
        }
    }
}
