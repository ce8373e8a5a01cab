//! A store wrapper that checks that the state machine follows the `Store` contract.

use dwell_machine::{MemoryStore, RowKey, Store, StoreError, StoreRead, Table, Value};

/// A store that panics if a nonexistent row is deleted from a write-once table, because that would leave a needless
/// tombstone in a log-structured store. `MemoryStore` already checks for duplicate puts and inserts.
pub struct StrictStore<'a>(pub &'a mut MemoryStore);

impl StoreRead for StrictStore<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Value>, StoreError> {
        self.0.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(RowKey, Value)>, StoreError> {
        self.0.scan(table, from, to, limit)
    }
}

impl Store for StrictStore<'_> {
    fn put(&mut self, table: Table, key: &[u8], value: impl Into<Value>) {
        self.0.put(table, key, value);
    }

    fn insert(&mut self, table: Table, key: &[u8], value: impl Into<Value>) {
        self.0.insert(table, key, value);
    }

    fn delete(&mut self, table: Table, key: &[u8]) {
        let is_there = matches!(self.0.get(table, key), Ok(Some(_)));
        assert!(is_there || !table.is_written_once(), "deleted nonexistent {table:?} row {key:02x?}");
        self.0.delete(table, key);
    }
}
