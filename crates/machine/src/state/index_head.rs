//! A cache of the first entries of a stored message index.

use crate::record::Ticket;
use crate::store::{Decodable, Position, RowKey, SortedMap, StoreResult, Table, Value, decode, key, malformed};

/// The maximum number of cached entries. This is also the number of rows that a refill reads.
const ENTRIES_MAX: usize = 64;

/// The first entries of an index that maps positions to records. The cache avoids opening a store iterator for every
/// message, and never affects results. Its owner must report every change to the index.
///
/// The default value describes an empty index.
#[derive(Debug, Default)]
pub(crate) struct IndexHead<V = Ticket> {
    entries: SortedMap<Position, V>,
    /// The position from which entries are not cached, or `None` if all are. Refills start here, so they do not read
    /// the same tombstones twice.
    uncached_from: Option<Position>,
}

impl<V: Decodable> IndexHead<V> {
    /// Creates an unfilled cache for an index that has no entries before `start`.
    pub fn starting_at(start: Position) -> Self {
        IndexHead { entries: SortedMap::default(), uncached_from: Some(start) }
    }

    /// Returns the first entry, or `None` if the index is empty or the cache needs a [refill](Self::refill).
    pub fn first(&self) -> Option<&(Position, V)> {
        self.entries.first()
    }

    /// Removes and returns the [first](Self::first) entry.
    pub fn pop_first(&mut self) -> Option<(Position, V)> {
        self.entries.pop_first()
    }

    /// Returns a lower bound on the first entry's position, or `None` if the index is known to be empty.
    pub fn lower_bound(&self) -> Option<Position> {
        self.first().map(|(position, _)| *position).or(self.uncached_from)
    }

    #[inline]
    pub fn insert(&mut self, position: Position, value: V) {
        if self.uncached_from.is_none_or(|from| position < from) {
            self.entries.insert(position, value);
            if self.entries.len() > ENTRIES_MAX {
                self.uncached_from = self.entries.pop_last().map(|(last, _)| last);
            }
        }
    }

    pub fn remove(&mut self, position: Position) {
        self.entries.remove(&position);
    }

    /// Reads the next rows of `table` if the cache is empty. `scan` takes the first position and a limit, and returns rows
    /// whose keys end with their positions.
    pub fn refill(
        &mut self,
        table: Table,
        scan: impl FnOnce(Position, usize) -> StoreResult<Vec<(RowKey, Value)>>,
    ) -> StoreResult<()> {
        let Some(from) = self.uncached_from.filter(|_| self.entries.is_empty()) else { return Ok(()) };
        let rows = scan(from, ENTRIES_MAX)?;
        let position_of = |row_key: &RowKey| key::parse_position(row_key).ok_or_else(|| malformed(table, row_key));
        let last = rows.get(ENTRIES_MAX - 1).map(|(row_key, _)| position_of(row_key)).transpose()?;
        for (row_key, value) in rows {
            self.entries.insert(position_of(&row_key)?, decode(table, value)?);
        }
        self.uncached_from = last.map(Position::successor);
        Ok(())
    }
}
