//! Range scans that merge database rows with pending writes.

use std::cmp::Ordering;

use bytes::Bytes;
use dwell_machine::{RowKey, StoreError, Table, Value};

use super::database::{Database, Rows};
use super::overlay::Pending;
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

/// Returns up to `limit` database rows, as they would appear after applying the `pending` writes. `pending` must be
/// sorted by key.
pub(super) fn merged<'a>(
    database: &Database,
    pending: impl Iterator<Item = (&'a RowKey, &'a Pending)>,
    table: Table,
    from: &[u8],
    to: &[u8],
    limit: usize,
) -> Result<RowList, StoreError> {
    merged_until(database.rows(table, from, to), pending, table, |found| found.len() >= limit)
}

/// Like [`merged`], but ends once `is_full` accepts the rows found so far.
pub(super) fn merged_until<'a>(
    mut rows: Rows<'_>,
    pending: impl Iterator<Item = (&'a RowKey, &'a Pending)>,
    table: Table,
    mut is_full: impl FnMut(&RowList) -> bool,
) -> Result<RowList, StoreError> {
    let mut found = Vec::new();
    let mut pending = pending.peekable();
    while !is_full(&found) {
        // Take the smaller key next. If the keys are equal, the pending write takes precedence.
        let order = match (pending.peek(), rows.current()) {
            (None, None) => break,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some((pending_key, _)), Some((key, _))) => pending_key[..].cmp(key),
        };
        if order == Ordering::Greater {
            found.extend(rows.current().map(|(key, value)| (RowKey::from(key), Bytes::copy_from_slice(value).into())));
        } else if let Some((key, write)) = pending.next() {
            found.extend(write.value.as_ref().map(|value| (key.clone(), value.clone())));
        }
        if order != Ordering::Less {
            rows.advance();
        }
    }
    // The cursor stops both at the end of the range and on a read error, so check for an error.
    rows.status().map_err(read_error(table))?;
    Ok(found)
}
