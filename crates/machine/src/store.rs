//! The ordered keys and values that the machine keeps its state in.

use bytes::Bytes;

use crate::row_key::RowKey;
use crate::sorted_map::SortedMap;
use crate::value::Value;

/// A storage fault: nothing of the machine's doing, and fatal to the node.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages say it")]
pub enum StoreError {
    #[error("reading {table:?} failed: {reason}")]
    Read { table: Table, reason: String },
    #[error("a file with {table:?} is damaged: {reason}")]
    Damaged { table: Table, reason: String },
    #[error("a value of {table:?} is not readable: {reason}")]
    Corrupt { table: Table, reason: String },
}

/// The kinds of rows. A table's tag is the first byte of its keys on disk: never change or reuse one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Table {
    /// One row: time, counters, positions.
    Meta = 1,
    /// Queue id → settings, counts, lanes.
    Queues = 2,
    /// Consumer → session.
    Consumers = 3,
    /// Producer id → last sequence.
    Producers = 4,
    /// Producer id and sequence → outcome.
    Outcomes = 5,
    /// Queue and sequence → message.
    Messages = 6,
    /// Queue, priority, time of becoming ready and sequence → ticket.
    Ready = 7,
    /// Due time → what falls due.
    Timers = 8,
    /// Queue and sequence → lease.
    Leases = 9,
    /// Queue and sequence → place, of messages that moved.
    Places = 10,
    /// Exchange → declaration.
    Exchanges = 11,
    /// Binding → what is bound to what.
    Bindings = 12,
    /// Body → bytes, of a message that was stored in several queues.
    Bodies = 13,
    /// Body → how many messages share it.
    BodyShares = 14,
    /// Queue, due time and sequence of a scheduled message → nothing.
    Due = 15,
    /// Queue, level and stretch of time → how many messages are due in it.
    DueCounts = 16,
    /// Queue, hash of the application message id and sequence → nothing.
    MessageIds = 17,
    /// Queue, ordering group, priority, time of becoming ready and sequence → ticket, of ready messages that wait
    /// for others of their group.
    Waiting = 18,
    /// Queue and ordering group → who is next.
    Groups = 19,
    /// Queue and `dedupe_id` → first message.
    Dedupe = 20,
    /// Schedule → definition and state.
    Schedules = 21,
    /// User name → hash of the password, permissions.
    Users = 22,
    /// One row, once the time zones were renewed: their edition and rules.
    Zones = 23,
    /// Elapsed time → what is forgotten, dropped or deleted then. Empty until machine time is set for the first time.
    Windows = 24,
    /// Queue and number → how some of its messages ended. Empty until a command of format 5 is applied.
    Endings = 25,
    /// Group → namespace; and under 0 the last id given out, with the draining nodes. Empty until one of these is needed.
    Catalog = 26,
}

impl Table {
    /// Every table.
    pub const ALL: [Table; 26] = [
        Table::Meta,
        Table::Queues,
        Table::Consumers,
        Table::Producers,
        Table::Outcomes,
        Table::Messages,
        Table::Ready,
        Table::Timers,
        Table::Leases,
        Table::Places,
        Table::Exchanges,
        Table::Bindings,
        Table::Bodies,
        Table::BodyShares,
        Table::Due,
        Table::DueCounts,
        Table::MessageIds,
        Table::Waiting,
        Table::Groups,
        Table::Dedupe,
        Table::Schedules,
        Table::Users,
        Table::Zones,
        Table::Windows,
        Table::Endings,
        Table::Catalog,
    ];

    /// Above the greatest tag.
    pub const TAGS_END: usize = 27;

    /// True if a key of this table is never put again before it was deleted. A log-structured store can then
    /// drop the pair without carrying a tombstone down (RocksDB's single delete).
    pub fn is_written_once(self) -> bool {
        matches!(
            self,
            Table::Outcomes
                | Table::Messages
                | Table::Ready
                | Table::Timers
                | Table::Windows
                | Table::Places
                | Table::Bodies
                | Table::Due
                | Table::MessageIds
                | Table::Waiting
        )
    }
}

/// Ordered rows, for reading.
pub trait StoreRead {
    /// The value of a key.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Value>, StoreError>;

    /// Up to `limit` rows with `from <= key < to`, in order.
    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(RowKey, Value)>, StoreError>;
}

/// Ordered rows. Writes are seen by the reads that follow; when and how they become durable is the
/// implementation's business, as long as all writes of a log entry become so together.
pub trait Store: StoreRead {
    /// Sets the value of a key.
    fn put(&mut self, table: Table, key: &[u8], value: impl Into<Value>);

    /// Sets the value of a key that is not there. A store that knows so need not write a row that comes and goes.
    fn insert(&mut self, table: Table, key: &[u8], value: impl Into<Value>);

    /// Removes a key, if it is there.
    fn delete(&mut self, table: Table, key: &[u8]);
}

/// A store in memory, for tests and simulation.
#[derive(Debug, Clone)]
pub struct MemoryStore {
    /// By the table's tag.
    tables: Vec<SortedMap<RowKey, Value>>,
}

impl Default for MemoryStore {
    fn default() -> MemoryStore {
        MemoryStore { tables: vec![SortedMap::default(); Table::TAGS_END] }
    }
}

impl MemoryStore {
    /// All rows in order, as they would be on disk.
    pub fn rows(&self) -> impl Iterator<Item = (Table, &[u8], Bytes)> {
        let of_table = |table: Table| self.tables[table as usize].iter().map(move |(key, value)| (table, key, value));
        Table::ALL.into_iter().flat_map(of_table).map(|(table, key, value)| (table, &key[..], value.encode()))
    }

    fn set(&mut self, table: Table, key: RowKey, value: Value, may_overwrite: bool) {
        let rows = &mut self.tables[table as usize];
        match rows.find(&key) {
            Ok(place) if may_overwrite => *rows.at_mut(place) = value,
            Ok(_) => panic!("{table:?} row {key:?} was there already"),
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
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Value>, StoreError> {
        Ok(self.tables[table as usize].get(&RowKey::from(key)).cloned())
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(RowKey, Value)>, StoreError> {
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
