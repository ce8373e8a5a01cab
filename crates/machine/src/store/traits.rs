//! The key-value store traits, and extension traits for reading and writing typed records.

use bytes::Bytes;
use prost::Message;

use super::error::StoreResult;
use super::key;
use super::row_key::RowKey;
use super::table::Table;
use super::value::{Decodable, Value, decode};
use crate::record::encode;

/// The number of rows that a full scan reads per page.
const SCAN_PAGE: usize = 1000;

/// Read access to an ordered key-value store.
pub trait StoreRead {
    /// Returns the value for a key, if it exists.
    fn get(&self, table: Table, key: &[u8]) -> StoreResult<Option<Value>>;

    /// Returns the value for each key. A store on disk can share the work of reading neighboring keys.
    fn get_many(&self, table: Table, keys: &[RowKey]) -> StoreResult<Vec<Option<Value>>> {
        keys.iter().map(|key| self.get(table, key)).collect()
    }

    /// Returns up to `limit` rows with `from <= key < to`, in order.
    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> StoreResult<Vec<(RowKey, Value)>>;
}

/// An ordered key-value store whose writes are immediately visible to reads.
///
/// The implementation decides when and how writes become durable, but all writes made while applying one log entry must
/// be persisted atomically.
pub trait Store: StoreRead {
    /// Sets the value of a key.
    fn put(&mut self, table: Table, key: &[u8], value: impl Into<Value>);

    /// Inserts a key that must not exist yet. Because there is no older value, the store can skip the disk write
    /// entirely if the key is deleted soon afterward.
    fn insert(&mut self, table: Table, key: &[u8], value: impl Into<Value>);

    /// Removes a key if it exists.
    fn delete(&mut self, table: Table, key: &[u8]);
}

/// Typed reads and paged scans for any store.
pub(crate) trait ReadExt: StoreRead {
    /// Reads and decodes a row.
    fn get_record<R: Decodable>(&self, table: Table, key: &[u8]) -> StoreResult<Option<R>> {
        self.get(table, key)?.map(|value| decode(table, value)).transpose()
    }

    /// Visits the rows with `from <= key < to` in order.
    fn for_each_in(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        mut visit: impl FnMut(&[u8], Value) -> StoreResult<()>,
    ) -> StoreResult<()> {
        let mut next = Some(Bytes::copy_from_slice(from));
        while let Some(from) = next {
            let rows = self.scan(table, &from, to, SCAN_PAGE)?;
            next = rows.get(SCAN_PAGE - 1).map(|(last, _)| key::successor(last));
            rows.into_iter().try_for_each(|(row_key, value)| visit(&row_key, value))?;
        }
        Ok(())
    }

    /// Visits all rows of a table in order.
    fn for_each(&self, table: Table, visit: impl FnMut(&[u8], Value) -> StoreResult<()>) -> StoreResult<()> {
        // This upper bound is greater than every key, because no ID is `u64::MAX` and UTF-8 never contains the byte
        // 0xff.
        self.for_each_in(table, &[], &[0xff; 17], visit)
    }

    /// Visits the decoded rows of a table whose keys are IDs.
    fn for_each_by_id<R: Decodable>(
        &self,
        table: Table,
        mut visit: impl FnMut(u64, R) -> StoreResult<()>,
    ) -> StoreResult<()> {
        self.for_each(table, |row_key, value| visit(key::parse_id(table, row_key)?, decode(table, value)?))
    }
}

impl<S: StoreRead> ReadExt for S {}

/// An extension trait that adds typed and conditional writes to any store.
pub(crate) trait WriteExt: Store {
    /// Encodes and writes a row.
    fn put_record(&mut self, table: Table, key: &[u8], record: &impl Message) {
        self.put(table, key, encode(record));
    }

    /// Deletes a row if it exists. Returns `true` if a row was deleted.
    fn delete_if_present(&mut self, table: Table, key: &[u8]) -> StoreResult<bool> {
        let exists = self.get(table, key)?.is_some();
        if exists {
            self.delete(table, key);
        }
        Ok(exists)
    }
}

impl<S: Store> WriteExt for S {}
