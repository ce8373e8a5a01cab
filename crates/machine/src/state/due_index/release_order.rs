//! Merges the scheduled messages of all queues into the order in which they are released.

use std::collections::{BTreeMap, BTreeSet};

use crate::record::Ticket;
use crate::state::index_head::IndexHead;
use crate::store::{Position, StoreRead, StoreResult, Table, Timer, key};

/// A k-way merge over the rows of [`Table::Due`] that hold a ticket. It caches up to 64 rows of each queue.
#[derive(Debug, Default)]
pub(super) struct ReleaseOrder {
    /// The cached rows of every queue that may have a message to release.
    heads: BTreeMap<u64, IndexHead>,
    /// The lower bound of each element of `heads`.
    bounds: BTreeSet<Timer>,
}

impl ReleaseOrder {
    /// Adds the stored rows of a queue to the merge.
    pub fn load(&mut self, store: &impl StoreRead, queue_id: u64) -> StoreResult<()> {
        self.update(queue_id, |head| *head = IndexHead::starting_at(Position::MIN));
        self.refill(store, queue_id)
    }

    /// Removes all rows of a queue from the merge.
    pub fn forget(&mut self, queue_id: u64) {
        self.update(queue_id, |head| *head = IndexHead::default());
    }

    pub fn insert(&mut self, queue_id: u64, position: Position, ticket: Ticket) {
        self.update(queue_id, |head| head.insert(position, ticket));
    }

    pub fn remove(&mut self, queue_id: u64, position: Position) {
        self.update(queue_id, |head| head.remove(position));
    }

    /// Returns a lower bound on the next release.
    pub fn lower_bound(&self) -> Option<Timer> {
        self.bounds.first().copied()
    }

    /// Returns the next release if it precedes `until`.
    pub fn first_before(&mut self, store: &impl StoreRead, until: Timer) -> StoreResult<Option<(Timer, Ticket)>> {
        while let Some(timer) = self.lower_bound().filter(|timer| *timer < until) {
            match self.heads.get(&timer.queue).and_then(IndexHead::first) {
                Some((_, ticket)) => return Ok(Some((timer, *ticket))),
                None => self.refill(store, timer.queue)?,
            }
        }
        Ok(None)
    }

    /// Returns whether a queue has a release that precedes `until`.
    pub fn has_before(&mut self, store: &impl StoreRead, queue_id: u64, until: Position) -> StoreResult<bool> {
        while let Some(head) = self.heads.get(&queue_id).filter(|head| head.lower_bound().is_some_and(|it| it < until))
        {
            if head.first().is_some() {
                return Ok(true);
            }
            self.refill(store, queue_id)?;
        }
        Ok(false)
    }

    fn refill(&mut self, store: &impl StoreRead, queue_id: u64) -> StoreResult<()> {
        self.update(queue_id, |head| head.refill(store, Table::Due, |position| key::due(queue_id, position)))
    }

    /// Changes a queue's cached rows, and keeps `bounds` consistent with them.
    #[inline]
    fn update<R>(&mut self, queue_id: u64, change: impl FnOnce(&mut IndexHead) -> R) -> R {
        let head = self.heads.entry(queue_id).or_default();
        let before = head.lower_bound();
        let result = change(head);
        let after = head.lower_bound();
        if before != after {
            if let Some(position) = before {
                self.bounds.remove(&Timer::release(queue_id, position));
            }
            self.bounds.extend(after.map(|position| Timer::release(queue_id, position)));
        }
        if after.is_none() {
            self.heads.remove(&queue_id);
        }
        result
    }
}
