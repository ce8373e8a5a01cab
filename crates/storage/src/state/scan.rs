//! Range scans over the database, the commit buffers and uncommitted writes.

use std::iter::Peekable;

use dwell_machine::{RowKey, StoreError, Table, Value};
use rocksdb::ErrorKind;

use super::committed::Layers;
use super::database::{DENSE_TOMBSTONES_MAX, Rows};
use super::merge::{Entry, Merge};
use super::overlay::Pending;
use super::sparse_ranges::{Ahead, RANGE_ROWS_MAX};
use crate::corruption::{CorruptPart, CorruptionSignal, is_database_corruption};

/// A table's rows.
pub(super) type RowList = Vec<(RowKey, Value)>;

pub(super) fn read_error(table: Table) -> impl FnOnce(rocksdb::Error) -> StoreError {
    move |error| {
        let reason = error.to_string();
        if is_database_corruption(&error) {
            StoreError::CorruptFiles { table, reason }
        } else {
            StoreError::Read { table, reason }
        }
    }
}

/// Reports corruption if `read` is a corruption error. Returns `read` unchanged.
pub(super) fn reported<T>(read: Result<T, StoreError>, corruption: &CorruptionSignal) -> Result<T, StoreError> {
    read.inspect_err(|error| {
        if matches!(error, StoreError::CorruptFiles { .. }) {
            corruption.report(CorruptPart::State, error);
        }
    })
}

/// Returns the smallest key that is greater than `key`.
pub(super) fn successor(key: &[u8]) -> RowKey {
    RowKey::from(&[key, &[0]].concat()[..])
}

/// Returns the rows of a cursor as they would appear after the `pending` writes, which must be sorted by key. Ends once
/// `is_full` accepts the rows found so far.
///
/// Unlike [`rows`], this needs no lock on the committed state, but it steps over every deleted row.
pub(super) fn merged_until<'a>(
    rows: Rows<'_>,
    pending: impl Iterator<Item = (&'a RowKey, &'a Pending)>,
    table: Table,
    mut is_full: impl FnMut(&RowList) -> bool,
) -> Result<RowList, StoreError> {
    let mut merge = Merge::new(rows, pending);
    let mut found = Vec::new();
    while !is_full(&found)
        && let Some(entry) = merge.next_entry().map_err(read_error(table))?
    {
        if let Entry::Stored(key, value) | Entry::Buffered(key, value) = entry {
            found.push((key, value));
        }
    }
    Ok(found)
}

/// Returns up to `limit` committed rows with `from <= key < to`, as they would appear after the `uncommitted` writes.
/// Those must be in the same range, and sorted by key.
pub(super) fn rows<'a>(
    layers: &Layers,
    uncommitted: impl Iterator<Item = (&'a RowKey, &'a Pending)>,
    table: Table,
    from: &[u8],
    to: &[u8],
    limit: usize,
) -> Result<RowList, StoreError> {
    let mut scan = Scan { layers, table, uncommitted: uncommitted.peekable(), found: Vec::new(), limit };
    scan.run(from.into(), &to.into()).map_err(read_error(table))?;
    Ok(scan.found)
}

/// A scan in progress. No commit can happen while it borrows `layers`.
struct Scan<'a, Writes: Iterator> {
    layers: &'a Layers,
    table: Table,
    uncommitted: Peekable<Writes>,
    found: RowList,
    limit: usize,
}

impl<'w, Writes: Iterator<Item = (&'w RowKey, &'w Pending)>> Scan<'_, Writes> {
    fn run(&mut self, mut from: RowKey, to: &RowKey) -> Result<(), rocksdb::Error> {
        while from < *to && !self.is_full() {
            let ahead = self.layers.sparse_ranges().ahead(self.table, &from);
            from = match ahead {
                Ahead::Row(key) if key < *to => {
                    self.look_up(&key)?;
                    successor(&key)
                }
                Ahead::Row(end) | Ahead::Empty { end } => end,
                Ahead::Unknown { end } => self.read_dense(&from, end.as_ref().map_or(to, |end| end.min(to)))?,
            };
        }

        while !self.is_full()
            && let Some((key, write)) = self.uncommitted.next()
        {
            self.add_uncommitted(key, write);
        }
        Ok(())
    }

    /// Reads rows until the first long run of deleted ones has been crossed. Returns the key at which to continue.
    fn read_dense(&mut self, from: &RowKey, to: &RowKey) -> Result<RowKey, rocksdb::Error> {
        let layers = self.layers;
        let table = self.table;
        let mut merge = Merge::new(layers.database().dense_rows(table, from, to, true), layers.range(table, from, to));
        let mut last_key = None;
        let mut deletions = 0;

        while deletions <= DENSE_TOMBSTONES_MAX {
            match merge.next_entry() {
                Ok(Some(Entry::Stored(key, value) | Entry::Buffered(key, value))) => {
                    last_key = Some(key.clone());
                    deletions = 0;
                    self.add_committed(key, value);
                }
                Ok(Some(Entry::Deleted)) => deletions += 1,
                Ok(None) => return Ok(to.clone()),
                Err(error) if error.kind() == ErrorKind::Incomplete => break,
                Err(error) => return Err(error),
            }
            if self.is_full() {
                return Ok(to.clone());
            }
        }

        let start = last_key.map_or_else(|| from.clone(), |key| successor(&key));
        if start < *to { self.read_sparse(start, to) } else { Ok(start) }
    }

    /// Reads up to the next row in the database, however many deleted rows precede it, and records that range for later
    /// scans. Returns the end of the range.
    fn read_sparse(&mut self, start: RowKey, to: &RowKey) -> Result<RowKey, rocksdb::Error> {
        let layers = self.layers;
        let table = self.table;
        let mut merge = Merge::new(layers.database().rows(table, &start, to), layers.range(table, &start, to));
        let mut keys = Vec::new();

        let end = loop {
            let Some(entry) = merge.next_entry()? else { break to.clone() };
            let is_last = matches!(entry, Entry::Stored(..)) || keys.len() + 1 == RANGE_ROWS_MAX;
            let (Entry::Stored(key, value) | Entry::Buffered(key, value)) = entry else { continue };
            keys.push(key.clone());
            self.add_committed(key.clone(), value);
            if is_last {
                break successor(&key);
            }
        };

        layers.sparse_ranges().insert(table, start.clone(), end.clone(), &keys);
        Ok(end)
    }

    fn look_up(&mut self, key: &RowKey) -> Result<(), rocksdb::Error> {
        let value = match self.layers.pending(self.table, key) {
            Some(write) => write.value.clone(),
            None => self.layers.database().get(self.table, key)?.map(Value::from),
        };
        if let Some(value) = value {
            self.add_committed(key.clone(), value);
        }
        Ok(())
    }

    /// Adds the uncommitted rows up to `key`, and then the committed row unless an uncommitted write replaces it.
    fn add_committed(&mut self, key: RowKey, value: Value) {
        while !self.is_full() {
            let Some((written, write)) = self.uncommitted.next_if(|(written, _)| **written <= key) else {
                self.found.push((key, value));
                return;
            };
            self.add_uncommitted(written, write);
            if *written == key {
                return;
            }
        }
    }

    fn add_uncommitted(&mut self, key: &RowKey, write: &Pending) {
        self.found.extend(write.value.as_ref().map(|value| (key.clone(), value.clone())));
    }

    fn is_full(&self) -> bool {
        self.found.len() >= self.limit
    }
}
