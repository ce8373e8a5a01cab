//! Priority lanes. Each lane holds a queue's ready messages at one priority level, in delivery order.
//!
//! A lane's index entries are kept in the store. The first few are also held in a small cache, the *window*, to avoid
//! opening a store iterator for every delivery. The cache never affects the results.

use crate::record::{LaneRecord, Ticket};
use crate::store::{Position, SortedMap, Store, StoreError, StoreResult, Table, decode, key};

/// The maximum number of index entries to cache. This is also the batch size for refilling the cache.
const WINDOW_MAX: usize = 64;

/// The portion of the stored index that is cached in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Coverage {
    /// All index entries are cached.
    All,
    /// All index entries up to and including this position are cached.
    Through(Position),
    /// The cache has not been loaded yet.
    Nothing,
}

/// A queue's ready messages at one priority level, in delivery order.
#[derive(Debug)]
pub(crate) struct Lane {
    queue: u64,
    priority: u8,
    count: u64,
    /// A lower bound on the position of the first message. Only inserts and removals change this value, so it is the
    /// same on every replica regardless of what is cached.
    head: Position,
    /// A replica-local lower bound on the position of the first message. Each scan advances this bound past the
    /// tombstones of expired messages, so that later scans do not read them again.
    scanned_to: Position,
    window: SortedMap<Position, Ticket>,
    coverage: Coverage,
}

impl Lane {
    /// Creates an empty index for one priority level of a queue. The first message will be inserted at `head`.
    pub fn new(queue: u64, priority: u8, head: Position) -> Lane {
        Lane {
            queue,
            priority,
            count: 0,
            head,
            scanned_to: head,
            window: SortedMap::default(),
            coverage: Coverage::All,
        }
    }

    /// Restores the index for one priority level from its stored record.
    pub fn restore(queue: u64, record: &LaneRecord) -> Lane {
        let head = Position { ready_at_ms: record.head_ready_at_ms, sequence: record.head_sequence };
        Lane {
            queue,
            priority: key::priority(record.priority),
            count: record.count,
            head,
            scanned_to: head,
            window: SortedMap::default(),
            coverage: Coverage::Nothing,
        }
    }

    pub fn record(&self) -> LaneRecord {
        LaneRecord {
            priority: self.priority.into(),
            count: self.count,
            head_ready_at_ms: self.head.ready_at_ms,
            head_sequence: self.head.sequence,
        }
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Adds a message.
    pub fn put(&mut self, store: &mut impl Store, position: Position, ticket: Ticket) {
        store.put(Table::Ready, &key::ready(self.queue, self.priority, position), ticket);
        self.count += 1;
        self.head = self.head.min(position);
        self.scanned_to = self.scanned_to.min(position);
        let covered = match self.coverage {
            Coverage::All => true,
            Coverage::Through(end) => position <= end,
            Coverage::Nothing => false,
        };
        if covered {
            self.window.insert(position, ticket);
            if self.window.len() > WINDOW_MAX {
                self.window.pop_last();
                self.coverage = self.window.last().map_or(Coverage::Nothing, |(last, _)| Coverage::Through(*last));
            }
        }
    }

    /// Returns the position of the first message, or `None` if the lane is empty.
    pub fn first(&mut self, store: &impl Store) -> StoreResult<Option<Position>> {
        if self.count > 0 && self.window.is_empty() {
            self.fill(store)?;
        }
        Ok(self.window.first().map(|(position, _)| *position))
    }

    /// Returns the first message's position without its round-robin offset, or `None` if the lane is empty.
    pub fn first_without_offset(&mut self, store: &impl Store) -> StoreResult<Option<Position>> {
        self.first(store)?;
        Ok(self.window.first().map(|(position, ticket)| position.without_offset(ticket.turn_offset_ms)))
    }

    /// Returns `true` if [`Lane::first`] does not need to read from the store.
    pub fn is_cached(&self) -> bool {
        self.count == 0 || !self.window.is_empty()
    }

    /// Returns a lower bound on the first message's position, for use as the start of a scan.
    pub fn head(&self) -> Position {
        self.head
    }

    /// Removes and returns the first message, or returns `None` if the lane is empty.
    pub fn take_first(&mut self, store: &mut impl Store) -> StoreResult<Option<(Position, Ticket)>> {
        if self.count == 0 {
            return Ok(None);
        }
        if self.window.is_empty() {
            self.fill(store)?;
        }
        let Some((position, ticket)) = self.window.pop_first() else {
            return Err(StoreError::Corrupt {
                table: Table::Ready,
                reason: format!("queue {} should have {} rows of priority {}", self.queue, self.count, self.priority),
            });
        };
        self.head = position.successor();
        self.removed(store, position);
        Ok(Some((position, ticket)))
    }

    /// Removes the message at `position`.
    pub fn remove(&mut self, store: &mut impl Store, position: Position) {
        self.window.remove(&position);
        self.removed(store, position);
    }

    fn removed(&mut self, store: &mut impl Store, position: Position) {
        store.delete(Table::Ready, &key::ready(self.queue, self.priority, position));
        self.count -= 1;
        if self.count == 0 {
            self.coverage = Coverage::All;
        }
    }

    fn fill(&mut self, store: &impl Store) -> StoreResult<()> {
        let end = Position { ready_at_ms: u64::MAX, sequence: u64::MAX };
        let from = key::ready(self.queue, self.priority, self.head.max(self.scanned_to));
        let to = key::ready(self.queue, self.priority, end);
        let rows = store.scan(Table::Ready, &from, &to, WINDOW_MAX)?;
        self.coverage = Coverage::All;
        if rows.len() == WINDOW_MAX
            && let Some((last, _)) = rows.last()
        {
            self.coverage = Coverage::Through(parse_position(last)?);
        }
        for (row_key, value) in rows {
            self.window.insert(parse_position(&row_key)?, decode(Table::Ready, value)?);
        }
        self.scanned_to = self.window.first().map_or(self.scanned_to, |(first, _)| *first);
        Ok(())
    }
}

fn parse_position(row_key: &[u8]) -> StoreResult<Position> {
    key::parse_ready(row_key)
        .ok_or_else(|| StoreError::Corrupt { table: Table::Ready, reason: format!("key {row_key:02x?} is malformed") })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::MemoryStore;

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
            let start = Position { ready_at_ms: 0, sequence: 0 };
            let mut lane = Lane::new(1, 7, start);
            for (number, step) in steps.into_iter().enumerate() {
                match step {
                    Step::Put(ready_at_ms) => {
                        let position = Position { ready_at_ms, sequence: number as u64 };
                        let ticket = Ticket { priority: 7, delivery_count: number as u32, ..Ticket::default() };
                        lane.put(&mut store, position, ticket);
                        model.insert(position, ticket);
                    }
                    Step::TakeFirst => {
                        prop_assert_eq!(lane.take_first(&mut store).unwrap(), model.pop_first());
                    }
                    Step::Remove(pick) => {
                        if let Some(position) = model.keys().nth(pick % model.len().max(1)).copied() {
                            model.remove(&position);
                            lane.remove(&mut store, position);
                        }
                    }
                    Step::Peek => {
                        let first = model.first_key_value().map(|(position, _)| *position);
                        prop_assert_eq!(lane.first(&store).unwrap(), first);
                    }
                    Step::Restart => lane = Lane::restore(1, &lane.record()),
                }
                prop_assert_eq!(lane.is_empty(), model.is_empty());
                prop_assert_eq!(store.rows().count(), model.len());
            }
            while let Some(first) = model.pop_first() {
                prop_assert_eq!(lane.take_first(&mut store).unwrap(), Some(first));
            }
        }
    }
}
