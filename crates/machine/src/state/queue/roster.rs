//! Tracks the consumers of one queue, and selects the consumer for each message.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::record::{QueueRecord, Ticket};
use crate::state::consumer::{Availability, Consumer};

/// A key that sorts consumers by descending priority. Ties are broken by the consumer key.
type Rank = (Reverse<i32>, u64);

/// The consumers of one queue. Available consumers of the highest priority are served round-robin.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    /// The keys of all the queue's consumers, including disconnected consumers.
    members: BTreeSet<u64>,
    cancelled: BTreeSet<u64>,
    /// The subscribers that have not attached since a restore.
    restored: BTreeSet<u64>,
    /// The consumers that can accept another message.
    available: BTreeSet<Rank>,
    /// The available consumers that have no unacknowledged messages.
    idle: BTreeSet<Rank>,
    last_served: u64,
    has_had_consumer: bool,
    is_single_active: bool,
    /// The key of the single active consumer, or 0 if there is none.
    active: u64,
    /// The key of the session that owns the queue exclusively. This session is not included in `members`.
    owner: Option<u64>,
}

impl Roster {
    pub(super) fn restore(row: &QueueRecord) -> Roster {
        Roster {
            last_served: row.last_served,
            has_had_consumer: row.has_had_consumer,
            is_single_active: row.settings.single_active_consumer,
            active: row.active_consumer,
            ..Roster::default()
        }
    }

    /// Returns the key of the most recently served consumer and the key of the single active consumer.
    pub(super) fn persisted(&self) -> (u64, u64) {
        (self.last_served, self.active)
    }

    pub(in crate::state) fn insert(&mut self, consumer: &Consumer) {
        if consumer.row.exclusive_owner {
            self.owner = Some(consumer.key);
        } else {
            self.members.insert(consumer.key);
            self.has_had_consumer = true;
            set_membership(&mut self.cancelled, consumer.key, consumer.row.cancelled);
            set_membership(&mut self.restored, consumer.key, consumer.row.predates_restore && !consumer.row.cancelled);
            self.update_availability(consumer);
        }
    }

    pub(in crate::state) fn remove(&mut self, consumer: &Consumer) {
        self.owner.take_if(|key| *key == consumer.key);
        self.members.remove(&consumer.key);
        self.cancelled.remove(&consumer.key);
        self.restored.remove(&consumer.key);
        self.available.remove(&rank(consumer));
        self.idle.remove(&rank(consumer));
    }

    pub(in crate::state) fn update_availability(&mut self, consumer: &Consumer) {
        let availability = consumer.availability();
        set_membership(&mut self.available, rank(consumer), availability != Availability::Unavailable);
        set_membership(&mut self.idle, rank(consumer), availability == Availability::Idle);
    }

    /// In a single-active-consumer queue, activates the first connected consumer if no consumer is active.
    pub(in crate::state) fn elect_active(&mut self, is_attached: impl Fn(&u64) -> bool) {
        if self.is_single_active && (!self.members.contains(&self.active) || self.cancelled.contains(&self.active)) {
            let first = self.subscribers().find(is_attached);
            self.active = first.unwrap_or(0);
        }
    }

    /// Returns the key of the session that owns the queue exclusively.
    pub fn owner(&self) -> Option<u64> {
        self.owner
    }

    /// Counts a pusher as a past consumer, even if it never got to attach.
    pub fn record_pusher(&mut self) {
        self.has_had_consumer = true;
    }

    pub fn has_had_consumer(&self) -> bool {
        self.has_had_consumer
    }

    pub fn has_consumers(&self) -> bool {
        !self.members.is_empty()
    }

    /// Returns the session keys of all consumers, followed by the exclusive owner's key.
    pub fn sessions(&self) -> impl Iterator<Item = u64> {
        self.members.iter().copied().chain(self.owner)
    }

    /// Returns the keys of the consumers that are not [cancelled](crate::SetCredit::cancel).
    pub fn subscribers(&self) -> impl Iterator<Item = u64> {
        self.members.difference(&self.cancelled).copied()
    }

    /// Returns the keys above `key` of all consumers, including cancelled ones.
    pub fn members_after(&self, key: u64) -> impl Iterator<Item = u64> {
        self.members.range(key.saturating_add(1)..).copied()
    }

    /// Returns whether a consumer waits to become the single active consumer.
    pub fn is_standby(&self, key: u64) -> bool {
        self.is_single_active && self.active != key
    }

    pub fn subscriber_count(&self) -> u64 {
        (self.members.len() - self.cancelled.len()) as u64
    }

    /// Returns the number of subscribers to report. A restored session keeps its place, but may never have a client.
    pub fn reported_count(&self) -> u64 {
        self.subscriber_count() - self.restored.len() as u64
    }

    /// Returns whether any consumer can accept another message.
    #[inline]
    pub fn has_available(&self) -> bool {
        if self.is_single_active { self.available.contains(&self.active_rank()) } else { !self.available.is_empty() }
    }

    /// Returns whether any consumer can accept a suspect.
    pub fn has_idle(&self) -> bool {
        if self.is_single_active { self.idle.contains(&self.active_rank()) } else { !self.idle.is_empty() }
    }

    /// Selects a consumer for a message, using round-robin order.
    pub fn pick(&mut self, ticket: &Ticket) -> Option<u64> {
        let candidates = if ticket.alone { &self.idle } else { &self.available };
        if self.is_single_active {
            return candidates.contains(&self.active_rank()).then_some(self.active);
        }
        let (highest, first) = *candidates.first()?;
        let after_last = (highest, self.last_served.saturating_add(1))..=(highest, u64::MAX);
        let next = if candidates.len() > 1 { candidates.range(after_last).next() } else { None };
        self.last_served = next.map_or(first, |(_, key)| *key);
        Some(self.last_served)
    }

    /// Returns the sort key of the single active consumer. Consumer priorities are always 0 in single-active-consumer
    /// mode.
    fn active_rank(&self) -> Rank {
        (Reverse(0), self.active)
    }
}

fn rank(consumer: &Consumer) -> Rank {
    (Reverse(consumer.row.priority), consumer.key)
}

fn set_membership<T: Ord>(set: &mut BTreeSet<T>, item: T, is_member: bool) {
    if is_member {
        set.insert(item);
    } else {
        set.remove(&item);
    }
}
