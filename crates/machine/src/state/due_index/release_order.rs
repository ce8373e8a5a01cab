//! Merges the scheduled messages of all queues and priorities into the order in which they are released.

use std::collections::{BTreeMap, BTreeSet};

use crate::record::Ticket;
use crate::state::index_head::IndexHead;
use crate::state::queue::Queue;
use crate::state::queues::Queues;
use crate::store::{Position, StoreRead, StoreResult, Table, Timer};

/// A k-way merge over the scheduled messages. It caches up to 64 for each queue and priority.
#[derive(Debug, Default)]
pub(super) struct ReleaseOrder {
    /// The cached rows of every queue and priority that may have a message to release.
    heads: BTreeMap<(u64, u8), IndexHead>,
    /// The lower bound and priority of each element of `heads`.
    bounds: BTreeSet<(Timer, u8)>,
}

impl ReleaseOrder {
    /// Adds the stored rows of a queue to the merge.
    pub fn load(&mut self, store: &impl StoreRead, queue: &Queue) -> StoreResult<()> {
        queue.due.priorities().try_for_each(|priority| {
            self.update(queue.id, priority, |head| *head = IndexHead::starting_at(Position::MIN));
            self.refill(store, queue, priority)
        })
    }

    /// Removes all rows of a queue from the merge.
    pub fn forget(&mut self, queue_id: u64) {
        while let Some((&(_, priority), _)) = self.heads.range((queue_id, 0)..=(queue_id, u8::MAX)).next() {
            self.update(queue_id, priority, |head| *head = IndexHead::default());
        }
    }

    pub fn insert(&mut self, queue: &Queue, position: Position, ticket: Ticket) {
        self.update(queue.id, queue.due.key_priority(ticket.priority), |head| head.insert(position, ticket));
    }

    pub fn remove(&mut self, queue: &Queue, priority: u32, position: Position) {
        self.update(queue.id, queue.due.key_priority(priority), |head| head.remove(position));
    }

    /// Returns a lower bound on the next release.
    pub fn lower_bound(&self) -> Option<Timer> {
        self.bounds.first().map(|(timer, _)| *timer)
    }

    /// Returns the next release if it precedes `until`.
    pub fn first_before(
        &mut self,
        store: &impl StoreRead,
        queues: &Queues,
        until: Timer,
    ) -> StoreResult<Option<(Timer, Ticket)>> {
        while let Some(&(timer, priority)) = self.bounds.first().filter(|(timer, _)| *timer < until) {
            match self.heads.get(&(timer.queue, priority)).and_then(IndexHead::first) {
                Some((_, ticket)) => return Ok(Some((timer, *ticket))),
                None => self.refill(store, &queues[timer.queue], priority)?,
            }
        }
        Ok(None)
    }

    /// Returns whether a queue has a release that precedes `until`.
    pub fn has_before(&mut self, store: &impl StoreRead, queue: &Queue, until: Position) -> StoreResult<bool> {
        for priority in queue.due.priorities() {
            while let Some(head) = self.heads.get(&(queue.id, priority))
                && head.lower_bound().is_some_and(|bound| bound < until)
            {
                if head.first().is_some() {
                    return Ok(true);
                }
                self.refill(store, queue, priority)?;
            }
        }
        Ok(false)
    }

    fn refill(&mut self, store: &impl StoreRead, queue: &Queue, priority: u8) -> StoreResult<()> {
        let scan = |from, limit| queue.due.scan(store, priority, from, Position::MAX, limit);
        self.update(queue.id, priority, |head| head.refill(Table::Due, scan))
    }

    /// Changes the cached rows of a queue and priority, and keeps `bounds` consistent with them.
    #[inline]
    fn update<R>(&mut self, queue_id: u64, priority: u8, change: impl FnOnce(&mut IndexHead) -> R) -> R {
        let head = self.heads.entry((queue_id, priority)).or_default();
        let before = head.lower_bound();
        let result = change(head);
        let after = head.lower_bound();
        if before != after {
            if let Some(position) = before {
                self.bounds.remove(&(Timer::release(queue_id, position), priority));
            }
            self.bounds.extend(after.map(|position| (Timer::release(queue_id, position), priority)));
        }
        if after.is_none() {
            self.heads.remove(&(queue_id, priority));
        }
        result
    }
}
