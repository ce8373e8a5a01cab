//! A cursor that merges database rows with buffered writes.

use std::cmp::Ordering;
use std::iter::Peekable;

use bytes::Bytes;
use dwell_machine::{RowKey, Value};

use super::database::Rows;
use super::overlay::Pending;

/// The state of one key.
pub(super) enum Entry {
    /// A row of the database that has no buffered write.
    Stored(RowKey, Value),
    /// A row whose value is buffered.
    Buffered(RowKey, Value),
    /// A buffered deletion.
    Deleted,
}

/// A cursor over database rows and buffered writes, in key order.
pub(super) struct Merge<'a, Writes: Iterator> {
    rows: Rows<'a>,
    writes: Peekable<Writes>,
    /// Whether the current database row has been used. The database's cursor advances only when another entry is
    /// needed, because it may have to cross many tombstones.
    is_row_used: bool,
}

impl<'a, 'w, Writes: Iterator<Item = (&'w RowKey, &'w Pending)>> Merge<'a, Writes> {
    /// Creates a cursor. `writes` must be sorted by key.
    pub fn new(rows: Rows<'a>, writes: Writes) -> Self {
        Merge { rows, writes: writes.peekable(), is_row_used: false }
    }

    /// Returns the next entry, or `None` at the end of the range.
    pub fn next_entry(&mut self) -> Result<Option<Entry>, rocksdb::Error> {
        if std::mem::take(&mut self.is_row_used) {
            self.rows.advance();
        }
        let row = self.rows.current();
        if row.is_none() {
            // The database's cursor stops both at the end of the range and on an error.
            self.rows.status()?;
        }

        let order = match (self.writes.peek(), row) {
            (None, _) => Ordering::Greater,
            (Some(_), None) => Ordering::Less,
            (Some((written, _)), Some((stored, _))) => written[..].cmp(stored),
        };
        self.is_row_used = row.is_some() && order != Ordering::Less;

        if order == Ordering::Greater {
            return Ok(row.map(|(key, value)| Entry::Stored(key.into(), Bytes::copy_from_slice(value).into())));
        }
        Ok(self.writes.next().map(|(key, write)| match &write.value {
            Some(value) => Entry::Buffered(key.clone(), value.clone()),
            None => Entry::Deleted,
        }))
    }
}
