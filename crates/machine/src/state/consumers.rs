//! The consumer sessions in a namespace.

use std::collections::{BTreeMap, BTreeSet};

use super::clock::Clock;
use super::consumer::Consumer;
use super::queue::Queue;
use super::user_quotas::{Account, Resource, UserQuotas};
use crate::command::{Attach, Detach, SetCredit};
use crate::record::{ConsumerRecord, LeaseRecord};
use crate::refusal::Refusal;
use crate::store::{ReadExt, SortedMap, Store, StoreResult, Table, WriteExt, key};

/// The consumers, indexed by key, by ID and by session deadline. Changes go through [`ConsumerHandler`].
#[derive(Debug, Default)]
pub(crate) struct Consumers {
    by_key: BTreeMap<u64, Consumer>,
    /// Maps a consumer ID and a queue ID to the consumer's internal key.
    by_id: BTreeMap<(String, u64), u64>,
    /// The disconnected consumers, as `(session deadline, consumer key)`. Deadlines are measured on the monotonic
    /// clock.
    session_deadlines: BTreeSet<(u64, u64)>,
}

impl Consumers {
    #[inline]
    pub fn get(&self, key: u64) -> Option<&Consumer> {
        self.by_key.get(&key)
    }

    /// Returns the consumer with this key, but only if `attachment` is the ID of its current stream.
    pub fn attached(&self, key: u64, attachment: u64) -> Option<&Consumer> {
        self.get(key).filter(|consumer| consumer.is_attached() && consumer.row.attachment == attachment)
    }

    /// Looks up a consumer by queue ID and consumer ID.
    pub fn find(&self, queue_id: u64, consumer_id: &str) -> Option<&Consumer> {
        self.get(*self.by_id.get(&(consumer_id.to_owned(), queue_id))?)
    }

    /// Returns all consumers in key order.
    pub fn iter(&self) -> impl Iterator<Item = &Consumer> {
        self.by_key.values()
    }

    pub fn detached_count(&self) -> usize {
        self.session_deadlines.len()
    }

    /// Returns the detached consumer whose session expires first.
    pub fn next_expiry(&self) -> Option<&Consumer> {
        self.get(self.session_deadlines.first()?.1)
    }

    /// Adds a consumer to the in-memory indexes, without writing it to the store.
    pub(super) fn restore(&mut self, queue: &mut Queue, quotas: &mut UserQuotas, key: u64, row: ConsumerRecord) {
        self.by_id.insert((row.consumer_id.clone(), row.queue), key);
        let account = account_for(queue, quotas, &row.user);
        self.link(queue, quotas, Consumer { key, row, account, held: SortedMap::default(), holds_alone: false });
    }

    /// Marks every stored session as [restored](ConsumerRecord::predates_restore). The store must not be in use by a
    /// state machine.
    pub fn mark_restored(store: &mut impl Store) -> StoreResult<()> {
        let mut rows = Vec::new();
        store.for_each_by_id(Table::Consumers, |key, row: ConsumerRecord| {
            rows.push((key, ConsumerRecord { predates_restore: true, ..row }));
            Ok(())
        })?;
        for (key, row) in rows {
            store.put_record(Table::Consumers, &key::id(key), &row);
        }
        Ok(())
    }

    /// Records that a consumer holds a new lease.
    #[inline]
    pub fn add_lease(&mut self, queue: &mut Queue, quotas: &mut UserQuotas, lease: &LeaseRecord) {
        let Some(consumer) = self.by_key.get_mut(&lease.consumer) else {
            return quotas.add(&queue.owner, Resource::Leases, 1);
        };
        let before = consumer.availability();
        consumer.held.insert(lease.sequence, ());
        consumer.holds_alone |= lease.ticket.alone;
        // The consumer's credit already counts against the user's quota, so count only the leases in excess of the
        // credit. Only a pulled consumer, or the loading of the state, adds excess leases.
        if consumer.held.len() > consumer.row.credit as usize {
            quotas.add(&consumer.account, Resource::Leases, 1);
        }
        if consumer.availability() != before {
            queue.roster.update_availability(consumer);
        }
    }

    /// Removes a lease from its consumer after the lease has ended.
    #[inline]
    pub fn remove_lease(&mut self, queue: &mut Queue, quotas: &mut UserQuotas, lease: &LeaseRecord) {
        let Some(consumer) = self.by_key.get_mut(&lease.consumer) else {
            return quotas.remove(&queue.owner, Resource::Leases, 1);
        };
        let before = consumer.availability();
        if consumer.held.remove(&lease.sequence).is_some() && consumer.held.len() >= consumer.row.credit as usize {
            quotas.remove(&consumer.account, Resource::Leases, 1);
        }
        consumer.holds_alone &= !lease.ticket.alone;
        if consumer.availability() != before {
            queue.roster.update_availability(consumer);
        }
    }

    /// Adds a consumer to the indexes and updates the quota counters. The indexes and counters must stay in sync with
    /// the consumer's record.
    fn link(&mut self, queue: &mut Queue, quotas: &mut UserQuotas, consumer: Consumer) {
        if !consumer.is_attached() {
            self.session_deadlines.insert((consumer.row.session_deadline_ms, consumer.key));
        }
        quotas.add(&consumer.account, Resource::Consumers, 1);
        quotas.add(&consumer.account, Resource::Leases, consumer.reserved_leases());
        queue.roster.insert(&consumer);
        self.by_key.insert(consumer.key, consumer);
    }

    /// Removes a consumer from the indexes and quota counters. This is the inverse of [`Self::link`].
    fn unlink(&mut self, queue: &mut Queue, quotas: &mut UserQuotas, key: u64) -> Option<Consumer> {
        let consumer = self.by_key.remove(&key)?;
        self.session_deadlines.remove(&(consumer.row.session_deadline_ms, key));
        quotas.remove(&consumer.account, Resource::Consumers, 1);
        quotas.remove(&consumer.account, Resource::Leases, consumer.reserved_leases());
        queue.roster.remove(&consumer);
        Some(consumer)
    }
}

/// A handler that modifies a queue's consumers. It keeps the stored records, the indexes, the queue's consumer list and
/// the user quotas consistent.
///
/// A consumer and its credit count against the quota of the user who attached the consumer. Leases that do not belong
/// to a consumer count against the quota of the user who declared the queue. There is at most one such lease per
/// message in the queue.
pub(crate) struct ConsumerHandler<'a, S> {
    pub store: &'a mut S,
    pub clock: &'a Clock,
    pub consumers: &'a mut Consumers,
    pub queue: &'a mut Queue,
    pub quotas: &'a mut UserQuotas,
}

impl<S: Store> ConsumerHandler<'_, S> {
    /// Checks that a consumer can attach without violating queue exclusivity or exceeding a quota. A disconnected
    /// consumer is treated as attached until its session expires or is closed.
    pub fn check_attach(&mut self, command: &Attach) -> Result<(), Refusal> {
        let existing = self.consumers.find(self.queue.id, &command.consumer_id);
        if let Some(Consumer { row, .. }) = existing
            && row.instance_id == command.instance_id
            && (1..row.epoch).contains(&command.epoch)
        {
            return Err(Refusal::StaleAttach { epoch: command.epoch, current: row.epoch });
        }
        let key = existing.map(|it| it.key);
        let roster = &self.queue.roster;
        if command.exclusive_owner || existing.is_some_and(|it| it.row.exclusive_owner) {
            // A queue has at most one exclusive owner. A session cannot switch between being the owner and being a
            // regular consumer when it reattaches.
            if !command.exclusive_owner || key != roster.owner() {
                return Err(Refusal::QueueHasExclusiveOwner { queue: command.queue.clone() });
            }
        } else if !command.cancelled
            && let Some(other) = roster.subscribers().find(|other| Some(*other) != key)
            && (command.exclusive || self.consumers.get(other).is_some_and(|other| other.row.exclusive))
        {
            return Err(Refusal::QueueInExclusiveUse { queue: command.queue.clone() });
        }
        let account = account_for(self.queue, self.quotas, &command.user);
        if existing.is_none() {
            self.quotas.check(&account, Resource::Consumers, 1)?;
        }
        let reserved = existing.map_or(0, Consumer::reserved_leases);
        self.quotas.check_growth(&account, Resource::Leases, reserved, command.credit as usize)
    }

    /// Opens a consumer session. If a session with this key already exists, it is resumed and keeps its leases.
    pub fn attach(&mut self, key: u64, command: &Attach) {
        let row = ConsumerRecord {
            consumer_id: command.consumer_id.clone(),
            queue: self.queue.id,
            attachment: command.attachment,
            credit: command.credit,
            session_timeout_ms: command.session_timeout_ms,
            user: command.user.clone(),
            priority: if self.queue.settings().single_active_consumer { 0 } else { command.priority },
            exclusive: command.exclusive,
            exclusive_owner: command.exclusive_owner,
            cancelled: command.cancelled,
            epoch: command.epoch,
            instance_id: command.instance_id,
            worker: command.worker.clone(),
            address: command.address.clone(),
            supports_demand: command.supports_demand,
            is_pulled: command.is_pulled,
            demand: (command.supports_demand && self.queue.settings().delivers_on_demand()).then_some(0),
            ..ConsumerRecord::default()
        };
        self.store.put_record(Table::Consumers, &key::id(key), &row);
        let account = account_for(self.queue, self.quotas, &row.user);
        match self.consumers.unlink(self.queue, self.quotas, key) {
            Some(before) => self.consumers.link(self.queue, self.quotas, Consumer { row, account, ..before }),
            None => self.consumers.restore(self.queue, self.quotas, key, row),
        }
        self.elect_active();
    }

    /// Changes a consumer's credit, and cancels the consumer if requested.
    pub fn set_credit(&mut self, command: &SetCredit) {
        self.update(command.consumer, |row| {
            row.credit = command.credit;
            row.cancelled |= command.cancel;
        });
        if command.cancel {
            self.elect_active();
        }
    }

    /// Sets a consumer's outstanding demand. `None` lets the consumer prefetch.
    pub fn set_demand(&mut self, key: u64, demand: Option<u32>) {
        self.update(key, |row| row.demand = demand);
    }

    pub fn set_draining(&mut self, key: u64, is_draining: bool) {
        self.update(key, |row| row.is_draining = is_draining);
    }

    /// Detaches a consumer, starts its session timeout, and records which of its deliveries count as attempts.
    pub fn detach(&mut self, command: &Detach) {
        let &Detach { consumer: key, in_order, started, unsent, .. } = command;
        let Some(consumer) = self.consumers.get(key) else { return };
        let tokens = || consumer.held.keys().filter_map(|sequence| Some(self.queue.leases.get(*sequence)?.token));
        // The client may have started processing one more message than it reported, but none that it did not receive.
        let next = started.map(|started| tokens().filter(|token| *token > started).min().unwrap_or(started));
        let received = unsent.checked_sub(1).map(|received| received.max(started.unwrap_or(0)));
        let attempted_through = next.into_iter().chain(received).min();
        let attempted = tokens().filter(|token| attempted_through.is_none_or(|last| *token <= last)).count();
        let clock = self.clock;
        self.update(key, |row| {
            row.session_deadline_ms = clock.deadline_after(row.session_timeout_ms);
            row.detached_cleanly = in_order;
            row.attempted_through = attempted_through;
            // A pulled consumer may also hold messages in other partitions.
            row.attempted_several = attempted > 1 || row.is_pulled;
        });
    }

    /// Makes a consumer session expire on the next timer tick, regardless of its timeout.
    pub fn revoke(&mut self, key: u64) {
        let clock = self.clock;
        self.update(key, |row| (row.session_timeout_ms, row.session_deadline_ms) = (0, clock.deadline_after(0)));
    }

    /// Removes a consumer without releasing its leases.
    pub fn remove(&mut self, key: u64) -> Option<Consumer> {
        let consumer = self.consumers.unlink(self.queue, self.quotas, key)?;
        self.consumers.by_id.remove(&(consumer.row.consumer_id.clone(), self.queue.id));
        self.quotas.add(&self.queue.owner, Resource::Leases, consumer.held.len());
        self.store.delete(Table::Consumers, &key::id(key));
        Some(consumer)
    }

    /// Elects a single active consumer if the queue needs one.
    pub fn elect_active(&mut self) {
        self.queue.roster.elect_active(|key| self.consumers.get(*key).is_some_and(Consumer::is_attached));
    }

    fn update(&mut self, key: u64, change: impl FnOnce(&mut ConsumerRecord)) {
        let Some(mut consumer) = self.consumers.unlink(self.queue, self.quotas, key) else { return };
        change(&mut consumer.row);
        self.store.put_record(Table::Consumers, &key::id(key), &consumer.row);
        self.consumers.link(self.queue, self.quotas, consumer);
    }
}

fn account_for(queue: &Queue, quotas: &mut UserQuotas, user: &str) -> Account {
    if user.is_empty() { queue.owner.clone() } else { quotas.account(user) }
}
