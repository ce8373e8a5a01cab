//! Priority lanes. Each lane holds a queue's ready messages at one priority level, in delivery order.

use crate::record::{LaneRecord, Ticket};
use crate::state::index_head::IndexHead;
use crate::store::{Position, Store, StoreError, StoreRead, StoreResult, Table, decode, key, malformed};

/// A queue's ready messages at one priority level, in delivery order.
#[derive(Debug)]
pub(crate) struct Lane {
    queue: u64,
    priority: u8,
    count: u64,
    /// A lower bound on the position of the first message. Only inserts and removals change this value, so it is the
    /// same on every replica regardless of what is cached.
    head: Position,
    cache: IndexHead,
}

impl Lane {
    /// Creates an empty index for one priority level of a queue. The first message will be inserted at `head`.
    pub fn new(queue: u64, priority: u8, head: Position) -> Lane {
        Lane { queue, priority, count: 0, head, cache: IndexHead::default() }
    }

    /// Restores the index for one priority level from its stored record.
    pub fn restore(queue: u64, record: &LaneRecord) -> Lane {
        let head = Position { ready_at_ms: record.head_ready_at_ms, sequence: record.head_sequence };
        Lane {
            queue,
            priority: key::priority(record.priority),
            count: record.count,
            head,
            cache: IndexHead::starting_at(head),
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
        self.cache.insert(position, ticket);
    }

    /// Returns the position of the first message, or `None` if the lane is empty.
    pub fn first(&mut self, store: &impl Store) -> StoreResult<Option<Position>> {
        self.fill(store)?;
        Ok(self.cache.first().map(|(position, _)| *position))
    }

    /// Returns the first message's position without its round-robin offset, or `None` if the lane is empty. Does not
    /// fill the cache.
    pub fn peek(&self, store: &impl StoreRead) -> StoreResult<Option<Position>> {
        if self.is_cached() {
            return Ok(self.cache.first().map(|(position, ticket)| position.without_offset(ticket.turn_offset_ms)));
        }
        Ok(self.scan(store, 1)?.pop().map(|(position, ticket)| position.without_offset(ticket.turn_offset_ms)))
    }

    /// Reads the first `limit` messages from the store. Their positions include the round-robin offset.
    pub fn scan(&self, store: &impl StoreRead, limit: usize) -> StoreResult<Vec<(Position, Ticket)>> {
        let [from, until] = [self.head, Position::MAX].map(|position| key::ready(self.queue, self.priority, position));
        let mut messages = Vec::new();
        for (row_key, value) in store.scan(Table::Ready, &from, &until, limit)? {
            let position = key::parse_position(&row_key).ok_or_else(|| malformed(Table::Ready, &row_key))?;
            messages.push((position, decode(Table::Ready, value)?));
        }
        Ok(messages)
    }

    /// Returns `true` if [`Lane::first`] does not need to read from the store.
    pub fn is_cached(&self) -> bool {
        self.count == 0 || self.cache.first().is_some()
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
        self.fill(store)?;
        let Some((position, ticket)) = self.cache.pop_first() else {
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
        self.cache.remove(position);
        self.removed(store, position);
    }

    fn removed(&mut self, store: &mut impl Store, position: Position) {
        store.delete(Table::Ready, &key::ready(self.queue, self.priority, position));
        self.count -= 1;
        if self.count == 0 {
            self.cache = IndexHead::default();
        }
    }

    pub fn fill(&mut self, store: &impl Store) -> StoreResult<()> {
        if self.is_cached() {
            return Ok(());
        }
        self.cache.refill(store, Table::Ready, |position| key::ready(self.queue, self.priority, position))
    }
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
