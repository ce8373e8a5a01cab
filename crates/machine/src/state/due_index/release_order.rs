//! Merges the scheduled messages of all queues and priorities into the order in which they are released.

use std::collections::{BTreeMap, BTreeSet};

use crate::record::{QueueKind, Ticket};
use crate::state::index_head::IndexHead;
use crate::state::queue::Queue;
use crate::state::queues::Queues;
use crate::store::{Position, StoreRead, StoreResult, Table, Timer};

/// The scheduled messages of one queue and priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    queue_id: u64,
    priority: u8,
    is_holding: bool,
}

/// The lower bound of a [`Source`]. The fields are in sort order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Bound {
    due_at_ms: u64,
    /// The queue's ID, or 0 for all holding queues. Their messages go first, so that they reach their groups before
    /// later members with the same due time are delivered.
    turn: u64,
    rank: u64,
    source: Source,
}

impl Source {
    fn new(queue: &Queue, priority: u8) -> Source {
        Source { queue_id: queue.id, priority, is_holding: queue.kind() == QueueKind::Holding }
    }

    fn bound(self, position: Position) -> Bound {
        let turn = if self.is_holding { 0 } else { self.queue_id };
        Bound { due_at_ms: position.due_at_ms, turn, rank: position.sequence, source: self }
    }
}

impl Bound {
    #[inline]
    fn timer(self) -> Timer {
        Timer::release(self.source.queue_id, Position { due_at_ms: self.due_at_ms, sequence: self.rank })
    }
}

/// A k-way merge over the scheduled messages. It caches up to 64 for each queue and priority.
#[derive(Debug, Default)]
pub(super) struct ReleaseOrder {
    /// The cached rows of every queue and priority that may have a message to release.
    heads: BTreeMap<Source, IndexHead>,
    /// The lower bound of each element of `heads`.
    bounds: BTreeSet<Bound>,
}

impl ReleaseOrder {
    /// Adds the stored rows of a queue to the merge.
    pub fn load(&mut self, store: &impl StoreRead, queue: &Queue) -> StoreResult<()> {
        queue.due.priorities().try_for_each(|priority| {
            self.update(Source::new(queue, priority), |head| *head = IndexHead::starting_at(Position::MIN));
            self.refill(store, queue, priority)
        })
    }

    /// Removes all rows of a queue from the merge.
    pub fn forget(&mut self, queue_id: u64) {
        let first = Source { queue_id, priority: 0, is_holding: false };
        while let Some((&source, _)) = self.heads.range(first..).next().filter(|(it, _)| it.queue_id == queue_id) {
            self.update(source, |head| *head = IndexHead::default());
        }
    }

    pub fn insert(&mut self, queue: &Queue, position: Position, ticket: Ticket) {
        self.update(Source::new(queue, queue.due.key_priority(ticket.priority)), |head| head.insert(position, ticket));
    }

    pub fn remove(&mut self, queue: &Queue, priority: u32, position: Position) {
        self.update(Source::new(queue, queue.due.key_priority(priority)), |head| head.remove(position));
    }

    /// Returns a lower bound on the next release.
    pub fn lower_bound(&self) -> Option<Timer> {
        self.bounds.first().map(|bound| bound.timer())
    }

    /// Returns the next release if it precedes `until`.
    pub fn first_before(
        &mut self,
        store: &impl StoreRead,
        queues: &Queues,
        until: Timer,
    ) -> StoreResult<Option<(Timer, Ticket)>> {
        while let Some(&bound) = self.bounds.first().filter(|bound| bound.timer() < until) {
            match self.heads.get(&bound.source).and_then(IndexHead::first) {
                Some((_, ticket)) => return Ok(Some((bound.timer(), *ticket))),
                None => self.refill(store, &queues[bound.source.queue_id], bound.source.priority)?,
            }
        }
        Ok(None)
    }

    /// Returns whether a queue has a release that precedes `until`.
    pub fn has_before(&mut self, store: &impl StoreRead, queue: &Queue, until: Position) -> StoreResult<bool> {
        for priority in queue.due.priorities() {
            while let Some(head) = self.heads.get(&Source::new(queue, priority))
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
        self.update(Source::new(queue, priority), |head| head.refill(Table::Due, scan))
    }

    /// Changes the cached rows of a queue and priority, and keeps `bounds` consistent with them.
    #[inline]
    fn update<R>(&mut self, source: Source, change: impl FnOnce(&mut IndexHead) -> R) -> R {
        let head = self.heads.entry(source).or_default();
        let before = head.lower_bound();
        let result = change(head);
        let after = head.lower_bound();
        if before != after {
            if let Some(position) = before {
                self.bounds.remove(&source.bound(position));
            }
            self.bounds.extend(after.map(|position| source.bound(position)));
        }
        if after.is_none() {
            self.heads.remove(&source);
        }
        result
    }
}
