//! Priority lanes. A lane holds a queue's rows of one table at one priority level, in delivery order.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::record::LaneRecord;
use crate::state::index_head::IndexHead;
use crate::store::{Decodable, Position, Store, StoreRead, StoreResult, Table, Value, corrupt, decode, key, malformed};

/// A queue's rows of one table: one non-empty [`Lane`] per priority, highest first.
#[derive(Debug)]
pub(super) struct Lanes<V> {
    table: Table,
    queue: u64,
    by_priority: BTreeMap<Reverse<u8>, Lane<V>>,
}

impl<V: Decodable + Copy + Into<Value>> Lanes<V> {
    /// Restores the lanes of `table` from those of `records` that belong to it.
    pub fn restore(table: Table, queue: u64, records: &[LaneRecord]) -> Self {
        let lanes = records.iter().filter(|record| record.table == table as u32).map(|record| {
            let head = Position { ready_at_ms: record.head_ready_at_ms, sequence: record.head_sequence };
            let (priority, cache) = (key::priority(record.priority), IndexHead::starting_at(head));
            (Reverse(priority), Lane { table, queue, priority, count: record.count, head, cache })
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
        let Lanes { table, queue, .. } = *self;
        let empty = || Lane { table, queue, priority, count: 0, head: position, cache: IndexHead::default() };
        let lane = self.by_priority.entry(Reverse(priority)).or_insert_with(empty);
        store.put(table, &lane.key(position), value);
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

    /// Removes and returns the first row of a lane.
    #[inline]
    pub fn pop(&mut self, store: &mut impl Store, priority: u8) -> StoreResult<Option<(Position, V)>> {
        let Some(lane) = self.by_priority.get_mut(&Reverse(priority)) else { return Ok(None) };
        let position = lane.first(store)?.0;
        let first = lane.cache.pop_first();
        lane.head = position.successor();
        if lane.delete(store, position) {
            self.by_priority.remove(&Reverse(priority));
        }
        Ok(first)
    }

    pub fn remove(&mut self, store: &mut impl Store, priority: u8, position: Position) {
        let Some(lane) = self.by_priority.get_mut(&Reverse(priority)) else { return };
        lane.cache.remove(position);
        if lane.delete(store, position) {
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
        for (row_key, value) in
            store.scan(self.table, &self.key(self.lower_bound()), &self.key(Position::MAX), limit)?
        {
            let position = key::parse_position(&row_key).ok_or_else(|| malformed(self.table, &row_key))?;
            rows.push((position, decode(self.table, value)?));
        }
        Ok(rows)
    }

    #[inline]
    fn first(&mut self, store: &impl StoreRead) -> StoreResult<&(Position, V)> {
        let Lane { table, queue, priority, count, .. } = *self;
        if self.cache.first().is_none() {
            self.cache.refill(store, table, |position| key::ready(queue, priority, position))?;
        }
        let missing = || corrupt(table, format!("queue {queue} should have {count} rows of priority {priority}"));
        self.cache.first().ok_or_else(missing)
    }

    /// Deletes a row that is not cached. Returns whether the lane is now empty.
    #[inline]
    fn delete(&mut self, store: &mut impl Store, position: Position) -> bool {
        store.delete(self.table, &self.key(position));
        self.count -= 1;
        self.count == 0
    }

    fn record(&self) -> LaneRecord {
        LaneRecord {
            table: self.table as u32,
            priority: self.priority.into(),
            count: self.count,
            head_ready_at_ms: self.head.ready_at_ms,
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
            let mut lane = Lanes::restore(Table::Ready, 1, &[]);
            for (number, step) in steps.into_iter().enumerate() {
                match step {
                    Step::Put(ready_at_ms) => {
                        let position = Position { ready_at_ms, sequence: number as u64 };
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
                        lane = Lanes::restore(Table::Ready, 1, &lane.iter().map(Lane::record).collect::<Vec<_>>());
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
