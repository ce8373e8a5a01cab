//! A state store that counts its writes.

use dwell_machine::*;
use dwell_storage::state::StateStore;

/// A store that counts puts and deletes.
pub struct CountingStore {
    pub store: StateStore,
    pub writes: u64,
}

impl StoreRead for CountingStore {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Value>, StoreError> {
        self.store.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(RowKey, Value)>, StoreError> {
        self.store.scan(table, from, to, limit)
    }
}

impl Store for CountingStore {
    fn put(&mut self, table: Table, key: &[u8], value: impl Into<Value>) {
        self.writes += 1;
        self.store.put(table, key, value);
    }

    fn insert(&mut self, table: Table, key: &[u8], value: impl Into<Value>) {
        self.writes += 1;
        self.store.insert(table, key, value);
    }

    fn delete(&mut self, table: Table, key: &[u8]) {
        self.writes += 1;
        self.store.delete(table, key);
    }
}

impl CountingStore {
    pub fn apply(&mut self, machine: &mut Machine, at_ms: u64, command: Command) -> Applied {
        let applied = machine.apply(self, at_ms, vec![command]).unwrap();
        self.store.commit(b"applied").unwrap();
        applied
    }
}
