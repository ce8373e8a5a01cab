//! The collection of queues in a namespace.

use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::FxHashMap;

use super::clock::Clock;
use super::meta::Meta;
use super::queue::{Occupancy, Queue};
use super::timers::Timers;
use super::user_quotas::{Resource, UserQuotas};
use crate::command::HOLDING_QUEUE_SUFFIX;
use crate::command::{QueueSettings, holding_queue};
use crate::record::{AppliedPolicies, PushRecord, QueueRecord};
use crate::refusal::Refusal;
use crate::store::{Store, StoreResult, Table, corrupt, key};

/// The queues, indexed by ID and by name. Includes deleted queues whose data has not been cleaned up yet.
///
/// `queues[id]` and [`Queues::modify`] panic if the ID is unknown. An ID taken from a consumer, lease, binding or name
/// lookup is always valid. A timer can outlive its queue, so timer handlers must check that the queue exists.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    /// The queues, keyed by ID. A hash map is used for speed, because each message needs several lookups. To keep
    /// replicas deterministic, never rely on the iteration order.
    by_id: FxHashMap<u64, Queue>,
    by_name: BTreeMap<String, u64>,
    /// The queues that send their dead letters directly to another queue, as `(target queue name, source queue ID)`
    /// pairs.
    dead_letter_targets: BTreeSet<(String, u64)>,
    /// A `(calendar, queue ID)` pair for each queue that has a calendar and is not deleted.
    calendars: BTreeSet<(String, u64)>,
    /// The queues that have push settings and are not deleted.
    pushed: BTreeSet<u64>,
    /// The deleted queues whose data is ready to be cleaned up.
    cleanups: BTreeSet<u64>,
    /// The queues whose deliveries were deferred because a log entry reached its work limit.
    behind: BTreeSet<u64>,
    /// The modified queues. They are written after the current log entry has been applied.
    dirty: Vec<u64>,
    /// The sum of [`Queue::counted`]. It is current except for the modified queues.
    counted: Occupancy,
}

impl std::ops::Index<u64> for Queues {
    type Output = Queue;

    #[inline]
    fn index(&self, id: u64) -> &Queue {
        &self.by_id[&id]
    }
}

impl Queues {
    /// Returns the queue with this ID, or `None` if the queue has been deleted.
    #[inline]
    pub fn live(&self, id: u64) -> Option<&Queue> {
        self.by_id.get(&id).filter(|queue| !queue.deleted)
    }

    /// Returns all queues that are not deleted, in arbitrary order. Use this method only when the order cannot affect
    /// the result, as in a sum.
    pub fn unordered(&self) -> impl Iterator<Item = &Queue> {
        self.by_id.values().filter(|queue| !queue.deleted)
    }

    /// Returns the total for all queues that are not deleted. Visits only those that the current log entry has
    /// modified.
    pub fn occupancy(&self) -> Occupancy {
        let modified = self.dirty.iter().filter_map(|id| self.by_id.get(id));
        modified.fold(self.counted, |total, queue| total.replacing(queue.counted, queue.occupancy()))
    }

    /// Computes the total occupancy, once the queues and their leases have been loaded.
    pub(super) fn count_all(&mut self) {
        for id in self.by_name.values() {
            if let Some(queue) = self.by_id.get_mut(id) {
                queue.count_into(&mut self.counted);
            }
        }
    }

    /// Returns the queues with the given IDs, which must exist.
    pub fn select(&self, ids: &[u64]) -> impl Iterator<Item = &Queue> {
        ids.iter().map(|id| &self[*id])
    }

    /// Returns a map from queue name to queue ID. Deleted queues are excluded.
    pub fn names(&self) -> &BTreeMap<String, u64> {
        &self.by_name
    }

    pub fn find(&self, name: &str) -> Option<&Queue> {
        self.by_id.get(self.by_name.get(name)?)
    }

    /// Returns a queue's ID, or an error if the queue does not exist.
    #[inline]
    pub fn resolve(&self, name: &str) -> Result<u64, Refusal> {
        self.by_name.get(name).copied().ok_or_else(|| Refusal::QueueNotFound { queue: name.to_owned() })
    }

    /// Returns the ID of a queue that a routing key or a binding names. Only its exchange may fill a holding queue.
    #[inline(always)] // As a call, it adds measurably to the instructions of every publish.
    pub fn resolve_target(&self, name: &str) -> Result<u64, Refusal> {
        let id = self.resolve(name)?;
        if name.ends_with(HOLDING_QUEUE_SUFFIX) {
            return Err(Refusal::HoldingQueueTarget { queue: name.to_owned() });
        }
        Ok(id)
    }

    /// Returns the ID of the queue that holds an exchange's delayed messages, or `None` if there is no such queue.
    pub fn holding_queue(&self, exchange: &str) -> Option<u64> {
        self.find(&holding_queue(exchange)).map(|queue| queue.id)
    }

    /// Returns a mutable reference to a queue and marks the queue dirty, so that it is written at the next flush.
    #[inline]
    pub fn modify(&mut self, id: u64) -> &mut Queue {
        self.try_modify(id).expect("a stored queue ID should refer to an existing queue")
    }

    /// Returns a mutable reference to a queue, or `None` if the queue has been deleted and cleaned up.
    #[inline]
    pub fn try_modify(&mut self, id: u64) -> Option<&mut Queue> {
        let queue = self.by_id.get_mut(&id)?;
        if !std::mem::replace(&mut queue.is_dirty, true) {
            self.dirty.push(id);
        }
        Some(queue)
    }

    /// Looks up the queue that a record in `table` refers to. Used when loading the state machine from the store.
    pub(super) fn referenced_by(&mut self, table: Table, id: u64) -> StoreResult<&mut Queue> {
        self.by_id.get_mut(&id).ok_or_else(|| corrupt(table, format!("queue {id} is missing")))
    }

    /// Adds a queue to the in-memory state and charges it to its owner's quota. Does not write to the store.
    pub fn insert(&mut self, quotas: &mut UserQuotas, id: u64, row: QueueRecord) {
        let owner = quotas.account(&row.owner);
        quotas.add(&owner, Resource::Queues, 1);
        let queue = Queue::restore(id, row, owner);
        if queue.push.is_some() {
            self.pushed.insert(id);
            quotas.add(&queue.owner, Resource::PushQueues, 1);
        }
        if queue.is_behind {
            self.behind.insert(id);
        }
        if queue.awaits_cleanup() {
            self.cleanups.insert(id);
        } else if !queue.deleted {
            self.by_name.insert(queue.name.clone(), id);
            self.dead_letter_targets.extend(dead_letter_target(&queue));
            self.calendars.extend(calendar_entry(&queue));
        }
        self.by_id.insert(id, queue);
    }

    /// Replaces a queue's own settings. The caller must then apply the policies to the queue again.
    pub fn update_settings(&mut self, id: u64, settings: QueueSettings) {
        self.remove_dead_letter_target(id);
        self.unindex_calendar(id);
        self.modify(id).update_settings(settings);
        self.calendars.extend(calendar_entry(&self.by_id[&id]));
        self.dead_letter_targets.extend(dead_letter_target(&self.by_id[&id]));
    }

    /// Replaces a queue's policies and the effective settings that result from them.
    pub fn apply_policies(&mut self, id: u64, policies: Option<AppliedPolicies>, settings: QueueSettings) {
        self.remove_dead_letter_target(id);
        self.modify(id).apply_policies(policies, settings);
        self.dead_letter_targets.extend(dead_letter_target(&self.by_id[&id]));
    }

    /// Returns the queues that name a calendar, in ID order.
    pub fn with_calendar(&self, calendar: &str) -> impl Iterator<Item = &Queue> {
        self.calendars.range((calendar.to_owned(), 0)..=(calendar.to_owned(), u64::MAX)).map(|(_, id)| &self[*id])
    }

    fn unindex_calendar(&mut self, id: u64) {
        if let Some(entry) = calendar_entry(&self.by_id[&id]) {
            self.calendars.remove(&entry);
        }
    }

    /// Returns the IDs of the queues that have push settings.
    pub fn pushed(&self) -> &BTreeSet<u64> {
        &self.pushed
    }

    /// Replaces a queue's push credentials. While it has any, it counts toward its owner's quota of push queues.
    pub fn set_push_record(&mut self, quotas: &mut UserQuotas, id: u64, record: Option<PushRecord>) {
        let owner = &self.by_id[&id].owner;
        if record.is_some() && self.pushed.insert(id) {
            quotas.add(owner, Resource::PushQueues, 1);
        } else if record.is_none() && self.pushed.remove(&id) {
            quotas.remove(owner, Resource::PushQueues, 1);
        }
        self.modify(id).push = record.map(Box::new);
    }

    /// Marks a queue as deleted, which hides it from clients and frees its name. Its data is cleaned up in the
    /// background.
    pub fn mark_deleted(&mut self, id: u64) {
        self.modify(id).deleted = true;
        self.by_name.remove(&self.by_id[&id].name);
        self.unindex_calendar(id);
        self.remove_dead_letter_target(id);
        self.set_behind(id, false);
        self.adjust_deferred(id, 0);
    }

    /// Removes a deleted queue after all of its messages have been cleaned up.
    pub fn remove(&mut self, store: &mut impl Store, quotas: &mut UserQuotas, id: u64) -> StoreResult<()> {
        self.cleanups.remove(&id);
        if let Some(mut queue) = self.by_id.remove(&id) {
            queue.count_into(&mut self.counted);
            quotas.remove(&queue.owner, Resource::Queues, 1);
            queue.outcomes.delete(store, id);
            queue.leases.flush(store)?;
        }
        store.delete(Table::Queues, &key::id(id));
        Ok(())
    }

    /// Adjusts a queue's count of messages waiting to be dead-lettered. Cleanup of a deleted queue waits until the
    /// count reaches 0.
    pub fn adjust_deferred(&mut self, id: u64, by: i64) {
        let queue = self.modify(id);
        queue.deferred_departures = queue.deferred_departures.saturating_add_signed(by);
        if queue.awaits_cleanup() {
            self.cleanups.insert(id);
        } else {
            self.cleanups.remove(&id);
        }
    }

    /// Returns whether any queue, even a deleted one, has messages whose routing was deferred.
    pub fn any_deferred(&self) -> bool {
        self.by_id.values().any(|queue| queue.deferred_departures > 0)
    }

    /// Returns each queue that has obsolete rows, with the garbage page that follows them. For a deleted queue, that is
    /// a page that no sweep reaches.
    pub fn sweep_targets(&self) -> Vec<(u64, u64)> {
        let queues = self.by_id.values().filter(|queue| queue.deleted || !queue.garbage.is_empty());
        queues.map(|queue| (queue.id, if queue.deleted { u64::MAX } else { queue.garbage.pages().end })).collect()
    }

    /// Returns whether a queue has been cleaned up, or its sweep has reached `page`.
    pub fn has_swept(&self, id: u64, page: u64) -> bool {
        self.by_id.get(&id).is_none_or(|queue| queue.garbage.pages().start >= page)
    }

    /// Returns the queues, even deleted ones, that have obsolete rows. Visits every queue.
    pub fn awaiting_sweep(&self) -> BTreeSet<u64> {
        self.by_id.values().filter(|queue| !queue.garbage.is_empty()).map(|queue| queue.id).collect()
    }

    pub fn next_cleanup(&self) -> Option<u64> {
        self.cleanups.first().copied()
    }

    /// Returns the queues whose deliveries were postponed until the next timer tick.
    pub fn behind(&self) -> &BTreeSet<u64> {
        &self.behind
    }

    pub fn set_behind(&mut self, id: u64, is_behind: bool) {
        self.modify(id).is_behind = is_behind;
        if is_behind {
            self.behind.insert(id);
        } else {
            self.behind.remove(&id);
        }
    }

    /// Returns whether another queue sends its dead letters to the queue called `name`.
    pub fn is_dead_letter_target(&self, name: &str) -> bool {
        self.dead_letter_targets.range((name.to_owned(), 0)..).next().is_some_and(|(target, _)| target == name)
    }

    fn remove_dead_letter_target(&mut self, id: u64) {
        if let Some(target) = dead_letter_target(&self[id]) {
            self.dead_letter_targets.remove(&target);
        }
    }

    /// Implements [`crate::Machine::ready_since`].
    pub fn ready_since(&mut self, store: &impl Store, clock: &Clock, limit: usize) -> StoreResult<Vec<(String, u64)>> {
        let mut reads = READY_READS_MAX;
        let mut found = Vec::new();
        for (name, id) in self.by_name.iter().take(limit) {
            let Some(queue) = self.by_id.get_mut(id) else { continue };
            // Filled caches leave the next call's budget to the queues that this one could not read.
            queue.ready.fill_caches(store, &mut reads)?;
            let due_at_ms = queue.ready.ready_since_ms(store, &mut reads)?;
            let since_ms = due_at_ms.and_then(|due_at_ms| queue.waiting_since_ms(clock, due_at_ms));
            found.push((name.clone(), since_ms.unwrap_or(0)));
        }
        Ok(found)
    }

    /// Writes the modified queues to the store.
    pub(super) fn flush(
        &mut self,
        store: &mut impl Store,
        meta: &mut Meta,
        timers: &mut Timers,
        clock: &Clock,
    ) -> StoreResult<()> {
        for id in self.dirty.drain(..) {
            if let Some(queue) = self.by_id.get_mut(&id) {
                queue.debug_assert_consistent();
                queue.is_dirty = false;
                queue.count_into(&mut self.counted);
                queue.leases.flush(store)?;
                queue.garbage.flush(store, meta, timers, clock, queue.ready.has_released())?;
                queue.outcomes.write(store, id);
                queue.history.flush(store, timers, clock, queue.history_settings())?;
                store.put(Table::Queues, &key::id(id), queue.record());
            }
        }
        Ok(())
    }
}

/// The maximum number of store reads per call to [`Queues::ready_since`]. Each read fetches about 64 index entries.
const READY_READS_MAX: usize = 100;

fn dead_letter_target(queue: &Queue) -> Option<(String, u64)> {
    let dead_letter = queue.settings().dead_letter.as_ref().filter(|it| it.exchange.is_empty())?;
    Some((dead_letter.routing_key.clone().filter(|target| *target != queue.name)?, queue.id))
}

/// Returns a queue's entry in the index of calendars. No policy sets a calendar.
fn calendar_entry(queue: &Queue) -> Option<(String, u64)> {
    let calendar = &queue.own_settings().calendar;
    (!calendar.is_empty()).then(|| (calendar.clone(), queue.id))
}
