//! The ready messages of a queue, in delivery order.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::lane::Lane;
use crate::record::{LaneRecord, QueueRecord, Ticket};
use crate::store::{Position, Store, StoreRead, StoreResult, Table, key};

/// A queue's ready messages: one non-empty [`Lane`] per priority, highest first.
#[derive(Debug)]
pub(crate) struct ReadyIndex {
    queue_id: u64,
    lanes: BTreeMap<Reverse<u8>, Lane>,
    /// The number of ready messages, including messages that are blocked by their ordering group.
    count: u64,
    /// The total body size of the ready messages, if the queue tracks it.
    bytes: Option<u64>,
}

impl ReadyIndex {
    pub(super) fn restore(queue_id: u64, row: &QueueRecord) -> ReadyIndex {
        let lanes = row.lanes.iter().map(|lane| (Reverse(key::priority(lane.priority)), Lane::restore(queue_id, lane)));
        let bytes = row.settings.tracks_ready_bytes().then_some(row.ready_bytes);
        ReadyIndex { queue_id, lanes: lanes.collect(), count: row.counts.ready, bytes }
    }

    pub(super) fn lane_records(&self) -> Vec<LaneRecord> {
        self.lanes.values().map(Lane::record).collect()
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes.unwrap_or(0)
    }

    pub(super) fn track_bytes(&mut self, is_tracked: bool) {
        self.bytes = is_tracked.then_some(self.bytes());
    }

    pub fn has_deliverable(&self) -> bool {
        !self.lanes.is_empty()
    }

    /// Returns the number of ready messages that are not blocked.
    pub(super) fn deliverable_count(&self) -> u64 {
        self.lanes.values().map(Lane::count).fold(0, u64::saturating_add)
    }

    /// Returns the lowest priority among the messages that can be delivered.
    pub fn lowest_priority(&self) -> Option<u8> {
        self.lanes.last_key_value().map(|(priority, _)| priority.0)
    }

    /// Returns up to `limit` deliverable messages of at most `priority_max`, lowest priority first. Their positions
    /// include the round-robin offset.
    pub fn lowest(
        &self,
        store: &impl StoreRead,
        priority_max: u8,
        limit: usize,
    ) -> StoreResult<Vec<(Position, Ticket)>> {
        let mut messages = Vec::new();
        for (_, lane) in self.lanes.range(Reverse(priority_max)..).rev() {
            messages.extend(lane.scan(store, limit - messages.len())?);
            if messages.len() == limit {
                break;
            }
        }
        Ok(messages)
    }

    /// Returns the start key for scanning the queue's deliverable messages, or `None` if there are no such messages.
    pub fn first_key(&self) -> Option<Bytes> {
        let (priority, lane) = self.lanes.first_key_value()?;
        Some(Bytes::copy_from_slice(&key::ready(self.queue_id, priority.0, lane.head())))
    }

    /// Fills the lanes' caches while `reads`, the remaining budget of store reads, lasts.
    pub fn fill_caches(&mut self, store: &impl Store, reads: &mut usize) -> StoreResult<()> {
        for lane in self.lanes.values_mut().filter(|lane| !lane.is_cached()).take(*reads) {
            lane.fill(store)?;
            *reads -= 1;
        }
        Ok(())
    }

    /// Returns the time at which the oldest deliverable message became ready. `reads` is the remaining budget of store
    /// reads. If the budget runs out, the result is only a lower bound. With round-robin delivery, it is the ready time
    /// of the message whose turn is next.
    pub fn ready_since_ms(&self, store: &impl StoreRead, reads: &mut usize) -> StoreResult<Option<u64>> {
        let mut times = Vec::new();
        for lane in self.lanes.values() {
            let first = if lane.is_cached() || *reads > 0 { lane.peek(store)? } else { Some(lane.head()) };
            *reads = reads.saturating_sub(usize::from(!lane.is_cached()));
            times.extend(first.map(|first| first.ready_at_ms));
        }
        Ok(times.into_iter().min())
    }

    pub fn insert(&mut self, store: &mut impl Store, position: Position, ticket: Ticket) {
        let (priority, position) = (key::priority(ticket.priority), position.with_offset(ticket.turn_offset_ms));
        let lane = self.lanes.entry(Reverse(priority)).or_insert_with(|| Lane::new(self.queue_id, priority, position));
        lane.put(store, position, ticket);
        self.increment(&ticket);
    }

    /// Removes and returns the next message to deliver. A message gains one priority level for every `aging_ms` that it
    /// has waited.
    pub fn pop(
        &mut self,
        store: &mut impl Store,
        now_ms: u64,
        aging_ms: u64,
    ) -> StoreResult<Option<(Position, Ticket)>> {
        let next = match aging_ms {
            0 => self.lanes.first_key_value().map(|(priority, _)| *priority),
            _ => self.first_by_age(store, now_ms, aging_ms)?,
        };
        next.map_or(Ok(None), |priority| self.pop_priority(store, priority.0))
    }

    /// Removes and returns the first message that has the given priority.
    pub fn pop_priority(&mut self, store: &mut impl Store, priority: u8) -> StoreResult<Option<(Position, Ticket)>> {
        let Some(lane) = self.lanes.get_mut(&Reverse(priority)) else { return Ok(None) };
        let mut first = lane.take_first(store)?;
        if lane.is_empty() {
            self.lanes.remove(&Reverse(priority));
        }
        if let Some((position, ticket)) = &mut first {
            *position = position.without_offset(ticket.turn_offset_ms);
            self.decrement(ticket);
        }
        Ok(first)
    }

    /// Returns the priority level to deliver from next. Levels are compared by the effective priority of their first
    /// message, which rises in proportion to the time that the message has waited.
    fn first_by_age(&mut self, store: &impl Store, now_ms: u64, aging_ms: u64) -> StoreResult<Option<Reverse<u8>>> {
        let mut best = None;
        for (priority, lane) in &mut self.lanes {
            let Some(first) = lane.first(store)? else { continue };
            let gained = now_ms.saturating_sub(first.ready_at_ms) / aging_ms;
            let effective = u64::from(priority.0).saturating_add(gained).min(u8::MAX.into());
            best = best.max(Some((effective, Reverse(first), *priority)));
        }
        Ok(best.map(|(_, _, priority)| priority))
    }

    /// Removes the message at `position`, which does not have to be at the front of the queue.
    pub fn remove(&mut self, store: &mut impl Store, position: Position, ticket: &Ticket) {
        let priority = Reverse(key::priority(ticket.priority));
        if let Some(lane) = self.lanes.get_mut(&priority) {
            lane.remove(store, position.with_offset(ticket.turn_offset_ms));
            if lane.is_empty() {
                self.lanes.remove(&priority);
            }
            self.decrement(ticket);
        }
    }

    /// Adds a message that is due but cannot be delivered until `group` releases it.
    pub fn insert_blocked(&mut self, store: &mut impl Store, group: u64, position: Position, ticket: Ticket) {
        let row_key = key::waiting(self.queue_id, group, key::priority(ticket.priority), position);
        store.put(Table::Waiting, &row_key, Ticket { turn_offset_ms: 0, ..ticket });
        self.increment(&ticket);
    }

    /// Removes a message that was added with [`Self::insert_blocked`].
    pub fn remove_blocked(&mut self, store: &mut impl Store, group: u64, position: Position, ticket: &Ticket) {
        store.delete(Table::Waiting, &key::waiting(self.queue_id, group, key::priority(ticket.priority), position));
        self.decrement(ticket);
    }

    /// Adds a message to the count and total size of the ready messages.
    #[inline]
    fn increment(&mut self, ticket: &Ticket) {
        self.count += 1;
        self.bytes = self.bytes.map(|bytes| bytes.saturating_add(ticket.bytes));
    }

    /// Subtracts a message from the count and total size of the ready messages.
    ///
    /// Messages that became ready before byte tracking was enabled were never added to the total. If there are any such
    /// messages, the total is an underestimate until the index becomes empty.
    #[inline]
    fn decrement(&mut self, ticket: &Ticket) {
        self.count -= 1;
        self.bytes = self.bytes.map(|bytes| bytes.saturating_sub(ticket.bytes));
    }
}
