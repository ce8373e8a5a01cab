//! In-memory layers of writes on top of the database. Uncommitted writes are layered above buffered commits.

use std::cmp::Ordering;

use dwell_machine::{RowKey, SortedMap, Table, Value};

/// The pending write for one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Pending {
    /// Whether the key may exist in a layer below this overlay.
    pub in_base: bool,
    /// The new value, or `None` for a deletion.
    pub value: Option<Value>,
    /// The approximate memory size of the value, in bytes. Caching the size avoids a pointer dereference when the value
    /// is removed.
    value_bytes: usize,
}

/// A sorted set of writes that have not been applied to the underlying buffer or database.
///
/// Write-once tables use RocksDB's `SingleDelete` operation, whose behavior is undefined unless the key was put exactly
/// once since its last deletion. For those tables, the overlay maintains three invariants:
///
/// - A put never follows another put of the same key.
/// - A deletion is not lost when the key is put again.
/// - A row that is both inserted and deleted in the overlay leaves no trace.
///
/// The last invariant also keeps quickly consumed messages from ever reaching the database.
#[derive(Debug)]
pub(super) struct Overlay {
    /// The pending writes of each table, indexed by table tag.
    tables: Vec<SortedMap<RowKey, Pending>>,
    bytes: usize,
}

/// The approximate memory overhead of a pending write, excluding its value.
const PENDING_BYTES: usize = size_of::<(RowKey, Pending)>();

impl Overlay {
    pub fn new() -> Overlay {
        Overlay { tables: vec![SortedMap::default(); Table::TAGS_END], bytes: 0 }
    }

    /// Returns the approximate memory usage, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn get(&self, table: Table, key: &[u8]) -> Option<&Pending> {
        self.tables[table as usize].get(&RowKey::from(key))
    }

    /// Returns the pending writes whose keys are in the range `from..to`.
    pub fn range(&self, table: Table, from: &[u8], to: &[u8]) -> impl Iterator<Item = (&RowKey, &Pending)> {
        self.tables[table as usize].range(RowKey::from(from)..RowKey::from(to))
    }

    /// Inserts or overwrites a value. For a write-once table, the key must not exist in a lower layer.
    #[inline]
    pub fn put(&mut self, table: Table, key: &[u8], value: Value) {
        self.set(table, RowKey::from(key), value, !table.is_written_once());
    }

    /// Inserts a new row. The key must not already exist in this overlay or in a lower layer.
    #[inline]
    pub fn insert(&mut self, table: Table, key: &[u8], value: Value) {
        self.set(table, RowKey::from(key), value, false);
    }

    fn set(&mut self, table: Table, key: RowKey, value: Value, in_base: bool) {
        let value_bytes = value.size();
        self.bytes += value_bytes;
        let rows = &mut self.tables[table as usize];
        match rows.find(&key) {
            Ok(place) => {
                let pending = rows.at_mut(place);
                assert!(pending.value.is_none() || !table.is_written_once(), "{table:?} row {key:?} was written twice");
                self.bytes -= pending.value_bytes;
                pending.value = Some(value);
                pending.value_bytes = value_bytes;
            }
            Err(place) => {
                self.bytes += PENDING_BYTES;
                rows.insert_at(place, key, Pending { in_base, value: Some(value), value_bytes });
            }
        }
    }

    #[inline]
    pub fn delete(&mut self, table: Table, key: &[u8]) {
        self.unset(table, RowKey::from(key));
    }

    fn unset(&mut self, table: Table, key: RowKey) {
        let rows = &mut self.tables[table as usize];
        match rows.find(&key) {
            Ok(place) if rows.at_mut(place).in_base => {
                let pending = rows.at_mut(place);
                self.bytes -= std::mem::take(&mut pending.value_bytes);
                pending.value = None;
            }
            // The row exists only in this overlay, so it needs no tombstone.
            Ok(place) => self.bytes -= PENDING_BYTES + rows.remove_at(place).1.value_bytes,
            Err(place) => {
                self.bytes += PENDING_BYTES;
                rows.insert_at(place, key, Pending { in_base: true, value: None, value_bytes: 0 });
            }
        }
    }

    /// Moves all writes from `above`, a newer overlay, into this one.
    pub fn absorb(&mut self, above: &mut Overlay) {
        for (rows, above) in self.tables.iter_mut().zip(&mut above.tables) {
            for (key, pending) in above.drain() {
                match rows.find(&key) {
                    Err(place) => {
                        self.bytes += PENDING_BYTES + pending.value_bytes;
                        rows.insert_at(place, key, pending);
                    }
                    Ok(place) if pending.value.is_none() && !rows.at_mut(place).in_base => {
                        self.bytes -= PENDING_BYTES + rows.remove_at(place).1.value_bytes;
                    }
                    Ok(place) => {
                        let below = rows.at_mut(place);
                        self.bytes = self.bytes + pending.value_bytes - below.value_bytes;
                        below.value = pending.value;
                        below.value_bytes = pending.value_bytes;
                    }
                }
            }
        }
        above.bytes = 0;
    }

    /// Iterates over the pending writes of one table.
    pub fn of_table(&self, table: Table) -> impl Iterator<Item = (&RowKey, &Pending)> {
        self.tables[table as usize].iter()
    }

    /// Iterates over all pending writes, each with its table.
    pub fn iter(&self) -> impl Iterator<Item = (Table, &RowKey, &Pending)> {
        Table::ALL.into_iter().flat_map(|table| self.of_table(table).map(move |(key, pending)| (table, key, pending)))
    }

    pub fn clear(&mut self) {
        self.tables.iter_mut().for_each(SortedMap::clear);
        self.bytes = 0;
    }
}

/// Merges the writes of two overlays in key order. If both contain a key, `upper` takes precedence.
pub(super) fn layered<'a>(
    upper: impl Iterator<Item = (&'a RowKey, &'a Pending)>,
    lower: impl Iterator<Item = (&'a RowKey, &'a Pending)>,
) -> impl Iterator<Item = (&'a RowKey, &'a Pending)> {
    let mut upper = upper.peekable();
    let mut lower = lower.peekable();
    std::iter::from_fn(move || {
        let order = match (upper.peek(), lower.peek()) {
            (Some((above, _)), Some((below, _))) => above.cmp(below),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        if order == Ordering::Equal {
            lower.next();
        }
        if order == Ordering::Greater { lower.next() } else { upper.next() }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    type Write<'a> = (Table, &'a [u8], bool, Option<Value>);

    fn value(text: &'static str) -> Value {
        bytes::Bytes::from(text).into()
    }

    fn pending(overlay: &Overlay) -> Vec<Write<'_>> {
        overlay.iter().map(|(table, key, pending)| (table, &key[..], pending.in_base, pending.value.clone())).collect()
    }

    #[test]
    fn a_write_once_row_that_is_put_and_deleted_leaves_no_trace() {
        let mut overlay = Overlay::new();
        overlay.put(Table::Messages, b"k", value("v"));
        overlay.delete(Table::Messages, b"k");
        assert_eq!(pending(&overlay), []);
    }

    #[test]
    fn a_row_deleted_and_put_again_is_deleted_first() {
        let mut overlay = Overlay::new();
        overlay.delete(Table::Ready, b"k");
        overlay.put(Table::Ready, b"k", value("new"));
        assert_eq!(pending(&overlay), [(Table::Ready, &b"k"[..], true, Some(value("new")))]);
        overlay.delete(Table::Ready, b"k");
        assert_eq!(pending(&overlay), [(Table::Ready, &b"k"[..], true, None)]);
        overlay.delete(Table::Ready, b"k");
        assert_eq!(pending(&overlay), [(Table::Ready, &b"k"[..], true, None)]);
    }

    #[test]
    fn a_row_that_is_inserted_overwritten_and_deleted_leaves_no_trace() {
        let mut overlay = Overlay::new();
        overlay.insert(Table::Leases, b"k", value("1"));
        overlay.put(Table::Leases, b"k", value("2"));
        overlay.delete(Table::Leases, b"k");
        assert_eq!((pending(&overlay), overlay.bytes()), (vec![], 0));
    }

    #[test]
    fn a_row_deleted_in_a_later_commit_leaves_no_trace() {
        let mut lower = Overlay::new();
        let mut upper = Overlay::new();
        upper.put(Table::Messages, b"k", value("v"));
        upper.delete(Table::Ready, b"old");
        lower.absorb(&mut upper);
        assert_eq!((pending(&upper), upper.bytes()), (vec![], 0));
        upper.delete(Table::Messages, b"k");
        upper.put(Table::Ready, b"old", value("new"));
        assert_eq!(layered_keys(&upper, &lower, Table::Messages), [(&b"k"[..], None)]);
        lower.absorb(&mut upper);
        assert_eq!(pending(&lower), [(Table::Ready, &b"old"[..], true, Some(value("new")))]);
        lower.clear();
        assert_eq!(lower.bytes(), 0);
    }

    #[test]
    fn the_upper_layer_takes_precedence() {
        let mut lower = Overlay::new();
        let mut upper = Overlay::new();
        for key in [b"a", b"b", b"d"] {
            lower.put(Table::Queues, key, value("lower"));
        }
        upper.put(Table::Queues, b"b", value("upper"));
        upper.put(Table::Queues, b"c", value("upper"));
        upper.delete(Table::Queues, b"d");
        let expected: [(&[u8], Option<Value>); 4] =
            [(b"a", Some(value("lower"))), (b"b", Some(value("upper"))), (b"c", Some(value("upper"))), (b"d", None)];
        assert_eq!(layered_keys(&upper, &lower, Table::Queues), expected);
    }

    fn layered_keys<'a>(upper: &'a Overlay, lower: &'a Overlay, table: Table) -> Vec<(&'a [u8], Option<Value>)> {
        let range = |overlay: &'a Overlay| overlay.range(table, b"", b"~");
        let rows = layered(range(upper), range(lower));
        rows.map(|(key, pending)| (&key[..], pending.value.clone())).collect()
    }

    #[test]
    fn deleting_an_overwritable_row_leaves_a_tombstone() {
        let mut overlay = Overlay::new();
        overlay.put(Table::Queues, b"k", value("1"));
        overlay.put(Table::Queues, b"k", value("2"));
        assert_eq!(pending(&overlay), [(Table::Queues, &b"k"[..], true, Some(value("2")))]);
        overlay.delete(Table::Queues, b"k");
        assert_eq!(pending(&overlay), [(Table::Queues, &b"k"[..], true, None)]);
    }

    #[test]
    #[should_panic(expected = "was written twice")]
    fn overwriting_a_write_once_row_panics() {
        let mut overlay = Overlay::new();
        overlay.put(Table::Timers, b"k", value(""));
        overlay.put(Table::Timers, b"k", value(""));
    }
}
