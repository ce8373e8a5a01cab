//! A cache that lets scans jump over runs of deleted rows.
//!
//! A deleted row remains as a tombstone until it is compacted, which can take days, and an iterator steps over every
//! one. A scan that is repeated, such as the search for the next timer, would pay for the same tombstones each time.
//! The first scan that meets a long run therefore records its key range, and commits keep track of the few rows in it.

use std::collections::{BTreeMap, BTreeSet};

use dwell_machine::{RowKey, Table};

use super::overlay::Overlay;

/// The maximum number of rows in one range. A range that gains more rows is shortened.
pub(super) const RANGE_ROWS_MAX: usize = 1024;
/// The maximum number of ranges.
const RANGES_MAX: usize = 256;
/// The maximum number of rows in all ranges. A full cache uses about 1 MiB.
const ROWS_MAX: usize = 8 * RANGE_ROWS_MAX;

/// The key ranges of one store whose committed rows are all known. They affect only performance.
#[derive(Debug, Default)]
pub(super) struct SparseRanges {
    /// The ranges of each table, by their first key. They do not overlap.
    tables: BTreeMap<Table, BTreeMap<RowKey, SparseRange>>,
    /// The number of uses so far, which orders the ranges for eviction.
    uses: u64,
}

#[derive(Debug)]
struct SparseRange {
    /// The exclusive upper bound.
    end: RowKey,
    /// The key of every row in the range.
    keys: BTreeSet<RowKey>,
    last_use: u64,
}

/// The part of a table that starts at some key.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Ahead {
    /// The next row has this key.
    Row(RowKey),
    /// There is no row before `end`.
    Empty { end: RowKey },
    /// Nothing is known before `end`, which is `None` for the end of the table.
    Unknown { end: Option<RowKey> },
}

impl SparseRanges {
    /// Returns what is known about the rows from the key `from` on.
    pub fn ahead(&mut self, table: Table, from: &RowKey) -> Ahead {
        let Some(ranges) = self.tables.get_mut(&table) else { return Ahead::Unknown { end: None } };
        let Some(range) = containing(ranges, from) else {
            return Ahead::Unknown { end: ranges.range(from..).next().map(|(start, _)| start.clone()) };
        };

        self.uses += 1;
        range.last_use = self.uses;
        match range.keys.range(from..).next() {
            Some(key) => Ahead::Row(key.clone()),
            None => Ahead::Empty { end: range.end.clone() },
        }
    }

    /// Records that `keys` are the only rows with `start <= key < end`.
    pub fn insert(&mut self, table: Table, start: RowKey, end: RowKey, keys: &[RowKey]) {
        debug_assert!(start < end && keys.len() <= RANGE_ROWS_MAX);
        self.uses += 1;

        let ranges = self.tables.entry(table).or_default();
        match ranges.range_mut(..&end).next_back().map(|(_, previous)| previous) {
            // A concurrent scan has recorded some of these keys.
            Some(previous) if previous.end > start => {}
            Some(previous) if previous.end == start && previous.keys.len() + keys.len() <= RANGE_ROWS_MAX => {
                previous.end = end;
                previous.keys.extend(keys.iter().cloned());
                previous.last_use = self.uses;
            }
            _ => {
                let keys = keys.iter().cloned().collect();
                ranges.insert(start, SparseRange { end, keys, last_use: self.uses });
            }
        }
        self.evict();
    }

    /// Updates the ranges for writes that are being committed.
    pub fn commit(&mut self, writes: &Overlay) {
        let mut has_grown = false;
        for (table, ranges) in &mut self.tables {
            for (key, write) in writes.of_table(*table) {
                let Some(range) = containing(ranges, key) else { continue };
                if write.value.is_some() {
                    range.add(key);
                    has_grown = true;
                } else {
                    range.keys.remove(key);
                }
            }
        }

        if has_grown {
            self.evict();
        }
    }

    /// Removes the least recently used ranges until the cache is within its limits.
    fn evict(&mut self) {
        while self.is_too_large()
            && let Some(oldest) = self.ranges().map(|range| range.last_use).min()
        {
            self.tables.retain(|_, ranges| {
                ranges.retain(|_, range| range.last_use != oldest);
                !ranges.is_empty()
            });
        }
    }

    fn is_too_large(&self) -> bool {
        self.ranges().count() > RANGES_MAX || self.ranges().map(|range| range.keys.len()).sum::<usize>() > ROWS_MAX
    }

    fn ranges(&self) -> impl Iterator<Item = &SparseRange> {
        self.tables.values().flat_map(BTreeMap::values)
    }
}

impl SparseRange {
    fn add(&mut self, key: &RowKey) {
        self.keys.insert(key.clone());
        if self.keys.len() > RANGE_ROWS_MAX
            && let Some(last) = self.keys.pop_last()
        {
            self.end = last;
        }
    }
}

fn containing<'a>(ranges: &'a mut BTreeMap<RowKey, SparseRange>, key: &RowKey) -> Option<&'a mut SparseRange> {
    ranges.range_mut(..=key).next_back().map(|(_, range)| range).filter(|range| *key < range.end)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const TABLE: Table = Table::Timers;

    fn key(number: usize) -> RowKey {
        RowKey::from(&number.to_be_bytes()[..])
    }

    fn put(ranges: &mut SparseRanges, numbers: impl Iterator<Item = usize>) {
        let mut writes = Overlay::new();
        numbers.for_each(|number| writes.put(TABLE, &key(number), Bytes::new().into()));
        ranges.commit(&writes);
    }

    #[test]
    fn a_range_that_gains_too_many_rows_is_shortened() {
        let mut ranges = SparseRanges::default();
        ranges.insert(TABLE, key(0), key(9000), &[]);
        put(&mut ranges, 10..5000);

        let last = 10 + RANGE_ROWS_MAX - 1;
        assert_eq!(ranges.ahead(TABLE, &key(0)), Ahead::Row(key(10)));
        assert_eq!(ranges.ahead(TABLE, &key(last)), Ahead::Row(key(last)));
        assert_eq!(ranges.ahead(TABLE, &key(last + 1)), Ahead::Unknown { end: None });
    }

    #[test]
    fn an_overlapping_range_is_ignored() {
        let mut ranges = SparseRanges::default();
        ranges.insert(TABLE, key(10), key(20), &[]);
        ranges.insert(TABLE, key(5), key(30), &[]);
        assert_eq!(ranges.ahead(TABLE, &key(5)), Ahead::Unknown { end: Some(key(10)) });
    }

    #[test]
    fn the_least_recently_used_ranges_are_evicted() {
        for rows in [0, RANGE_ROWS_MAX] {
            let mut ranges = SparseRanges::default();
            ranges.insert(TABLE, key(0), key(1), &[]);
            for start in (1..=RANGES_MAX).map(|number| number * 10_000) {
                ranges.insert(TABLE, key(start), key(start + 5000), &[]);
                assert_eq!(ranges.ahead(TABLE, &key(0)), Ahead::Empty { end: key(1) });
                put(&mut ranges, start..start + rows);
                assert!(!ranges.is_too_large());
            }
            assert!(matches!(ranges.ahead(TABLE, &key(10_000)), Ahead::Unknown { .. }));
        }
    }
}
