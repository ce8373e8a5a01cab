//! Priority lanes. A lane holds a queue's rows of one table at one priority level, in delivery order.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::record::LaneRecord;
use crate::state::index_head::IndexHead;
use crate::store::{
    Decodable, Position, ReadExt, RowKey, Store, StoreRead, StoreResult, Table, Value, corrupt, decode, key, malformed,
};

/// A queue's rows of one table: one non-empty [`Lane`] per priority, highest first.
#[derive(Debug)]
pub(super) struct Lanes<V> {
    table: Table,
    queue: u64,
    by_priority: BTreeMap<Reverse<u8>, Lane<V>>,
}

impl<V: Decodable + Copy + Into<Value>> Lanes<V> {
    /// Restores the lanes of `table` from those of `records` that belong to it. Their rows precede `end`.
    pub fn restore(table: Table, queue: u64, records: &[LaneRecord], end: Position) -> Self {
        let lanes = records.iter().filter(|record| record.table == table as u32).map(|record| {
            let head = Position { due_at_ms: record.head_due_at_ms, sequence: record.head_sequence };
            let priority = key::priority(record.priority);
            let cache = IndexHead::starting_at(head);
            (Reverse(priority), Lane { table, queue, priority, count: record.count, head, end, cache })
        });
        Lanes { table, queue, by_priority: lanes.collect() }
    }

    #[inline]
    pub fn save(&self, records: &mut Vec<LaneRecord>) {
        if !self.is_empty() {
            records.extend(self.iter().map(Lane::record));
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.by_priority.is_empty()
    }

    pub fn count(&self) -> u64 {
        self.iter().map(|lane| lane.count).fold(0, u64::saturating_add)
    }

    pub fn contains(&self, priority: u8) -> bool {
        self.by_priority.contains_key(&Reverse(priority))
    }

    #[inline]
    pub fn highest_priority(&self) -> Option<u8> {
        self.by_priority.first_key_value().map(|(priority, _)| priority.0)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Lane<V>> {
        self.by_priority.values()
    }

    #[inline]
    pub fn insert(&mut self, store: &mut impl Store, priority: u8, position: Position, value: V) {
        store.put(self.table, &key::ready(self.queue, priority, position), value);
        self.adopt(priority, position, value);
    }

    /// Adds a row that is already stored. The table must have no other rows between it and the lane.
    #[inline]
    pub fn adopt(&mut self, priority: u8, position: Position, value: V) {
        let Lanes { table, queue, .. } = *self;
        let empty =
            || Lane { table, queue, priority, count: 0, head: position, end: position, cache: IndexHead::default() };
        let lane = self.by_priority.entry(Reverse(priority)).or_insert_with(empty);
        lane.end = lane.end.max(position.successor());
        lane.count += 1;
        lane.head = lane.head.min(position);
        lane.cache.insert(position, value);
    }

    /// Returns the first row of a lane.
    pub fn first(&mut self, store: &impl StoreRead, priority: u8) -> StoreResult<Option<(Position, V)>> {
        self.by_priority.get_mut(&Reverse(priority)).map(|lane| lane.first(store).copied()).transpose()
    }

    /// Returns the first row of each lane.
    pub fn firsts(&mut self, store: &impl StoreRead) -> impl Iterator<Item = StoreResult<(Position, V)>> {
        self.by_priority.values_mut().map(|lane| lane.first(store).copied())
    }

    /// Removes and returns the first row of a lane, but leaves it in the store.
    #[inline]
    pub fn advance(&mut self, store: &impl StoreRead, priority: u8) -> StoreResult<Option<(Position, V)>> {
        let Some(lane) = self.by_priority.get_mut(&Reverse(priority)) else { return Ok(None) };
        let position = lane.first(store)?.0;
        let first = lane.cache.pop_first();
        lane.head = position.successor();
        lane.count -= 1;
        if lane.count == 0 {
            self.by_priority.remove(&Reverse(priority));
        }
        Ok(first)
    }

    /// Removes and returns the first row of a lane.
    #[inline]
    pub fn pop(&mut self, store: &mut impl Store, priority: u8) -> StoreResult<Option<(Position, V)>> {
        let first = self.advance(store, priority)?;
        Ok(first.inspect(|(position, _)| store.delete(self.table, &key::ready(self.queue, priority, *position))))
    }

    /// Reads a row of a lane.
    pub fn get(&self, store: &impl StoreRead, priority: u8, position: Position) -> StoreResult<Option<V>> {
        let lane = self.by_priority.get(&Reverse(priority)).filter(|lane| (lane.head..lane.end).contains(&position));
        lane.map_or(Ok(None), |lane| store.get_record(self.table, &lane.key(position)))
    }

    /// Reads up to `limit` rows from the key `from` on.
    pub fn scan(&self, store: &impl StoreRead, from: &[u8], limit: usize) -> StoreResult<Vec<(RowKey, Value)>> {
        let mut rows = Vec::new();
        for lane in self.iter() {
            let first = lane.key(lane.lower_bound());
            rows.extend(store.scan(self.table, from.max(&first), &lane.key(lane.end), limit - rows.len())?);
            if rows.len() == limit {
                break;
            }
        }
        Ok(rows)
    }

    pub fn remove(&mut self, store: &mut impl Store, priority: u8, position: Position) {
        let Some(lane) = self.by_priority.get_mut(&Reverse(priority)) else { return };
        lane.cache.remove(position);
        store.delete(self.table, &lane.key(position));
        lane.count -= 1;
        if lane.count == 0 {
            self.by_priority.remove(&Reverse(priority));
        }
    }

    /// Fills the lanes' caches while `reads`, the remaining budget of store reads, lasts.
    pub fn fill_caches(&mut self, store: &impl StoreRead, reads: &mut usize) -> StoreResult<()> {
        for lane in self.by_priority.values_mut().filter(|lane| lane.cache.first().is_none()).take(*reads) {
            lane.first(store)?;
            *reads -= 1;
        }
        Ok(())
    }
}

/// A queue's rows of one table at one priority level.
#[derive(Debug)]
pub(super) struct Lane<V> {
    table: Table,
    queue: u64,
    pub priority: u8,
    count: u64,
    /// A lower bound on the first position. Only inserts and removals change this value, so it is the same on every
    /// replica regardless of what is cached.
    head: Position,
    /// An exclusive upper bound on the positions. Rows outside `head..end` do not belong to the lane.
    end: Position,
    cache: IndexHead<V>,
}

impl<V: Decodable + Copy> Lane<V> {
    /// Returns a lower bound on the first position. Scans start there to skip tombstones.
    pub fn lower_bound(&self) -> Position {
        self.cache.lower_bound().unwrap_or(self.head)
    }

    #[inline]
    pub fn key(&self, position: Position) -> [u8; 25] {
        key::ready(self.queue, self.priority, position)
    }

    /// Returns the first row, or `None` if it is not cached and `reads`, the budget of store reads, is used up.
    pub fn peek(&self, store: &impl StoreRead, reads: &mut usize) -> StoreResult<Option<(Position, V)>> {
        if self.cache.first().is_some() || *reads == 0 {
            return Ok(self.cache.first().copied());
        }
        *reads -= 1;
        Ok(self.scan(store, 1)?.pop())
    }

    /// Reads the first `limit` rows from the store.
    pub fn scan(&self, store: &impl StoreRead, limit: usize) -> StoreResult<Vec<(Position, V)>> {
        let mut rows = Vec::new();
        for (row_key, value) in store.scan(self.table, &self.key(self.lower_bound()), &self.key(self.end), limit)? {
            let position = key::parse_position(&row_key).ok_or_else(|| malformed(self.table, &row_key))?;
            rows.push((position, decode(self.table, value)?));
        }
        Ok(rows)
    }

    #[inline]
    fn first(&mut self, store: &impl StoreRead) -> StoreResult<&(Position, V)> {
        let Lane { table, queue, priority, count, end, .. } = *self;
        if self.cache.first().is_none() {
            let at = |position| key::ready(queue, priority, position);
            self.cache.refill(table, |from, limit| store.scan(table, &at(from), &at(end), limit))?;
        }
        let missing = || corrupt(table, format!("queue {queue} should have {count} rows of priority {priority}"));
        self.cache.first().ok_or_else(missing)
    }

    fn record(&self) -> LaneRecord {
        LaneRecord {
            table: self.table as u32,
            priority: self.priority.into(),
            count: self.count,
            head_due_at_ms: self.head.due_at_ms,
            head_sequence: self.head.sequence,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::MemoryStore;
    use crate::record::Ticket;

    #[derive(Debug, Clone)]
    enum Step {
        Put(u64),
        TakeFirst,
        Remove(usize),
        Peek,
        Restart,
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            6 => (0u64..1000).prop_map(Step::Put),
            4 => Just(Step::TakeFirst),
            2 => any::<usize>().prop_map(Step::Remove),
            1 => Just(Step::Peek),
            1 => Just(Step::Restart),
        ]
    }

    proptest! {
        #[test]
        fn a_lane_behaves_like_a_sorted_map(steps in prop::collection::vec(step(), 1..600)) {
            let mut store = MemoryStore::default();
            let mut model = BTreeMap::new();
            let mut lane = Lanes::restore(Table::Ready, 1, &[], Position::MAX);
            for (number, step) in steps.into_iter().enumerate() {
                match step {
                    Step::Put(due_at_ms) => {
                        let position = Position { due_at_ms, sequence: number as u64 };
                        let ticket = Ticket { priority: 7, delivery_count: number as u32, ..Ticket::default() };
                        lane.insert(&mut store, 7, position, ticket);
                        model.insert(position, ticket);
                    }
                    Step::TakeFirst => {
                        prop_assert_eq!(lane.pop(&mut store, 7).unwrap(), model.pop_first());
                    }
                    Step::Remove(pick) => {
                        if let Some(position) = model.keys().nth(pick % model.len().max(1)).copied() {
                            model.remove(&position);
                            lane.remove(&mut store, 7, position);
                        }
                    }
                    Step::Peek => {
                        let first = model.first_key_value().map(|(position, ticket)| (*position, *ticket));
                        prop_assert_eq!(lane.first(&store, 7).unwrap(), first);
                    }
                    Step::Restart => {
                        lane = Lanes::restore(Table::Ready, 1, &lane.iter().map(Lane::record).collect::<Vec<_>>(), Position::MAX);
                    }
                }
                prop_assert_eq!(lane.is_empty(), model.is_empty());
                prop_assert_eq!(store.rows().count(), model.len());
            }
            while let Some(first) = model.pop_first() {
                prop_assert_eq!(lane.pop(&mut store, 7).unwrap(), Some(first));
            }
        }
    }
}
