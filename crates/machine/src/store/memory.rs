//! An in-memory store.

use bytes::Bytes;

use super::digest::{DigestBuilder, StateDigest};
use super::error::StoreResult;
use super::row_key::RowKey;
use super::sorted_map::SortedMap;
use super::table::Table;
use super::traits::{Store, StoreRead};
use super::value::Value;

/// An in-memory store for tests and simulation.
#[derive(Debug, Clone)]
pub struct MemoryStore {
    /// The tables, indexed by tag.
    tables: Vec<SortedMap<RowKey, Value>>,
}

impl Default for MemoryStore {
    fn default() -> MemoryStore {
        MemoryStore { tables: vec![SortedMap::default(); Table::TAGS_END] }
    }
}

impl MemoryStore {
    /// Returns all rows in order, in their on-disk encoding.
    pub fn rows(&self) -> impl Iterator<Item = (Table, &[u8], Bytes)> {
        let table_rows = |table: Table| self.tables[table as usize].iter().map(move |(key, value)| (table, key, value));
        Table::ALL.into_iter().flat_map(table_rows).map(|(table, key, value)| (table, &key[..], value.encode()))
    }

    /// Returns the digest of all rows.
    pub fn digest(&self) -> StateDigest {
        let mut digest = DigestBuilder::default();
        self.rows().for_each(|(table, key, value)| digest.add(table, key, &value));
        digest.finish()
    }

    fn set(&mut self, table: Table, key: RowKey, value: Value, may_overwrite: bool) {
        let rows = &mut self.tables[table as usize];
        match rows.find(&key) {
            Ok(place) if may_overwrite => *rows.at_mut(place) = value,
            Ok(_) => panic!("{table:?} row {key:?} already exists"),
            Err(place) => rows.insert_at(place, key, value),
        }
    }

    fn unset(&mut self, table: Table, key: &RowKey) {
        self.tables[table as usize].remove(key);
    }
}

impl PartialEq for MemoryStore {
    fn eq(&self, other: &MemoryStore) -> bool {
        self.rows().eq(other.rows())
    }
}

impl Eq for MemoryStore {}

impl StoreRead for MemoryStore {
    fn get(&self, table: Table, key: &[u8]) -> StoreResult<Option<Value>> {
        Ok(self.tables[table as usize].get(&RowKey::from(key)).cloned())
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> StoreResult<Vec<(RowKey, Value)>> {
        if from >= to {
            return Ok(Vec::new());
        }
        let rows = self.tables[table as usize].range(RowKey::from(from)..RowKey::from(to));
        Ok(rows.take(limit).map(|(key, value)| (key.clone(), value.clone())).collect())
    }
}

impl Store for MemoryStore {
    #[inline]
    fn put(&mut self, table: Table, key: &[u8], value: impl Into<Value>) {
        self.set(table, RowKey::from(key), value.into(), !table.is_written_once());
    }

    #[inline]
    fn insert(&mut self, table: Table, key: &[u8], value: impl Into<Value>) {
        self.set(table, RowKey::from(key), value.into(), false);
    }

    #[inline]
    fn delete(&mut self, table: Table, key: &[u8]) {
        self.unset(table, &RowKey::from(key));
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn every_tag_is_below_the_end() {
        assert_eq!(Table::ALL.iter().map(|table| *table as usize + 1).max(), Some(Table::TAGS_END));
    }
}
