//! A store wrapper that checks that the state machine follows the `Store` contract.

use dwell_machine::{MemoryStore, RowKey, Store, StoreError, StoreRead, Table, Value};
use prost::Message;

/// A store that panics if a nonexistent row is deleted from a write-once table, because that would leave a needless
/// tombstone in a log-structured store. `MemoryStore` already checks for duplicate puts and inserts.
pub struct StrictStore<'a> {
    rows: &'a mut MemoryStore,
    /// Whether a consumer was drained for a suspect. A drain can start and end within one log entry, so only the
    /// writes show every drain.
    pub has_seen_drain: bool,
}

/// The part of a row of [`Table::Consumers`] that marks a drained consumer.
#[derive(Message)]
struct ConsumerRow {
    #[prost(bool, tag = "18")]
    is_draining: bool,
}

impl<'a> StrictStore<'a> {
    pub fn new(rows: &'a mut MemoryStore) -> Self {
        Self { rows, has_seen_drain: false }
    }
}

impl StoreRead for StrictStore<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Value>, StoreError> {
        self.rows.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(RowKey, Value)>, StoreError> {
        self.rows.scan(table, from, to, limit)
    }
}

impl Store for StrictStore<'_> {
    fn put(&mut self, table: Table, key: &[u8], value: impl Into<Value>) {
        let value: Value = value.into();
        if table == Table::Consumers {
            // The first byte is the format version.
            self.has_seen_drain |= ConsumerRow::decode(&value.encode()[1..]).unwrap().is_draining;
        }
        self.rows.put(table, key, value);
    }

    fn insert(&mut self, table: Table, key: &[u8], value: impl Into<Value>) {
        self.rows.insert(table, key, value);
    }

    fn delete(&mut self, table: Table, key: &[u8]) {
        let is_there = matches!(self.rows.get(table, key), Ok(Some(_)));
        assert!(is_there || !table.is_written_once(), "deleted nonexistent {table:?} row {key:02x?}");
        self.rows.delete(table, key);
    }
}
