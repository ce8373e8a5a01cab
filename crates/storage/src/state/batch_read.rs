//! Reads many rows by key.
//!
//! A consumer's next messages are usually close together in key order. Advancing an iterator over them costs a fraction
//! of a lookup, even of one that is batched with `MultiGet`.

use std::cmp::Ordering;

use bytes::Bytes;
use dwell_machine::{RowKey, Table, Value};

use super::database::Database;
use super::scan::successor;

/// The smallest number of keys that justifies an iterator, which must seek in every level and level-0 file.
const SCAN_KEYS_MIN: usize = 8;
/// The number of keys from which a scan does not fill the block cache. A backlog is read once, and only the last block
/// of each file is needed again by the next scan.
const UNCACHED_KEYS_MIN: usize = 128;
/// The number of leading bytes that the keys of one scan must share. They identify the queue and its kind of key.
const PREFIX_BYTES: usize = 9;
/// A scan ends when it has skipped this many consecutive rows, which costs about as much as a lookup.
const GAP_ROWS_MAX: usize = 16;
/// A scan ends when it has skipped a value of this size, because the iterator reads such values from blob files.
const SKIPPED_BYTES_MAX: usize = 4 << 10;

/// A key, and the place for its value.
pub(super) type Request<'a> = (&'a RowKey, &'a mut Option<Value>);

/// Fills in the value of every key that exists. All values must initially be `None`.
pub(super) fn read(database: &Database, table: Table, mut requests: Vec<Request<'_>>) -> Result<(), rocksdb::Error> {
    requests.sort_unstable_by_key(|(key, _)| *key);
    for neighbors in requests.chunk_by_mut(|(one, _), (two, _)| one.get(..PREFIX_BYTES) == two.get(..PREFIX_BYTES)) {
        if neighbors.len() >= SCAN_KEYS_MIN {
            scan(database, table, neighbors);
        }
    }
    requests.retain(|(_, value)| value.is_none());
    if !requests.is_empty() {
        let values = database.get_many(table, requests.iter().map(|(key, _)| &key[..]))?;
        requests.into_iter().zip(values).for_each(|((_, value), stored)| *value = stored.map(Value::from));
    }
    Ok(())
}

/// Reads sorted keys for as long as they are close together. A read error only ends the scan: the lookups of the
/// remaining keys report it if it affects them.
fn scan(database: &Database, table: Table, requests: &mut [Request<'_>]) {
    let (Some((first, _)), Some((last, _))) = (requests.first(), requests.last()) else { return };
    let mut rows = database.dense_rows(table, first, &successor(last), requests.len() < UNCACHED_KEYS_MIN);
    for (wanted, value) in requests {
        for skipped in 0.. {
            let Some((key, stored)) = rows.current() else { return };
            match key.cmp(wanted) {
                Ordering::Less if skipped == GAP_ROWS_MAX || stored.len() >= SKIPPED_BYTES_MAX => return,
                Ordering::Less => rows.advance(),
                Ordering::Equal => {
                    **value = Some(Bytes::copy_from_slice(stored).into());
                    rows.advance();
                    break;
                }
                Ordering::Greater => break,
            }
        }
    }
}
