//! A queue's settings, counters and indexes.

pub(super) mod lease_table;
mod lane;
mod obsolete_ids;
mod due_rows;
mod garbage;
pub(crate) mod ready_index;
mod failed;
mod history;
mod roster;
pub(crate) mod dedupe;
pub(crate) mod outcome_log;
pub(crate) mod ordering_groups;

use bytes::Bytes;

use super::calendars::Calendars;
use super::clock::Clock;
use super::stall_time::StallTime;
use super::timers::Timers;
use super::user_quotas::Account;
use crate::command::{Content, HistorySettings, Overflow, PUSH_QUEUE_HEADER, QueueSettings, has_push_headers};
use crate::record::{
    AbandonmentRecord, AppliedPolicies, Counts, DeathRecord, EndingRecord, HistoryEvent, LostDeliveriesRecord,
    PushRecord, QueueKind, QueueRecord, ThrottleRecord, Ticket, Totals,
};
use crate::store::{Position, ReadExt, Store, StoreRead, StoreResult, Table, Timer, TimerKind, WriteExt, corrupt, key};
use dedupe::DedupeIndex;
use due_rows::DueRows;
use failed::FailedIndex;
use garbage::Garbage;
use history::History;
use lease_table::LeaseTable;
use outcome_log::OutcomeLog;
use ready_index::{Next, ReadyIndex, Suspects};
use roster::Roster;

/// A queue. [`QueueRecord`] documents the fields that are persisted.
///
/// Each count is private, either here or in the component that owns its index, so that the two change together.
#[derive(Debug)]
pub(crate) struct Queue {
    pub id: u64,
    pub name: String,
    kind: QueueKind,
    pub owner: Account,
    pub created_at_ms: u64,
    pub declared_with: String,
    settings: QueueSettings,
    declared: Option<Box<QueueSettings>>,
    version: u32,
    policies: Option<Box<AppliedPolicies>>,
    pub(super) push: Option<Box<PushRecord>>,
    pub totals: Totals,
    pub reschedules: u64,
    dead_letters: u64,
    stalled_retries: u64,
    abandonment: Option<AbandonmentRecord>,
    pub lost_deliveries: Option<LostDeliveriesRecord>,
    /// The number of scheduled messages.
    scheduled: u64,
    conditional: u64,
    /// The size of the bodies, headers and failure details of all messages.
    bytes: u64,
    /// The number of retained dead letters.
    retained: u64,
    retained_bytes: u64,
    pub failed: FailedIndex,
    last_lost_ending: u64,
    /// The highest version of any message that was stored with a conflict action, or 0 if there has been none.
    newest_version: u64,
    pub due: DueRows,
    pub ready: ReadyIndex,
    pub garbage: Garbage,
    pub leases: LeaseTable,
    pub roster: Roster,
    pub dedupe: DedupeIndex,
    pub outcomes: OutcomeLog,
    pub history: History,
    pub throttle: ThrottleRecord,
    pub cleaned_below: u64,
    pub cleaned_due_ms: u64,
    idle_timer_ms: u64,
    idle_in_windows: bool,
    last_activity_ms: u64,
    pub(super) deleted: bool,
    pub(super) is_behind: bool,
    pub(super) deferred_departures: u64,
    /// Whether the queue has changes that must be written after the current log entry has been applied.
    pub(super) is_dirty: bool,
    /// The queue's [occupancy](Queue::occupancy) as it was last added to the namespace's total.
    pub(super) counted: Occupancy,
}

/// The messages in one or more queues, and their size.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Occupancy {
    pub messages: u64,
    pub bytes: u64,
}

impl Occupancy {
    /// Returns this total after one of its parts has changed from `old` to `new`.
    #[inline]
    pub(super) fn replacing(self, old: Occupancy, new: Occupancy) -> Occupancy {
        Occupancy {
            messages: self.messages.wrapping_sub(old.messages).wrapping_add(new.messages),
            bytes: self.bytes.wrapping_sub(old.bytes).wrapping_add(new.bytes),
        }
    }
}

/// A message count and total size, used to enforce queue limits.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Load {
    pub messages: u64,
    pub bytes: u64,
    /// The portion of `bytes` that is taken up by message bodies.
    pub body_bytes: u64,
}

impl Load {
    pub fn single(body_bytes: u64, extra_bytes: u64) -> Load {
        Load { messages: 1, bytes: body_bytes.saturating_add(extra_bytes), body_bytes }
    }

    pub fn add(&mut self, other: Load) {
        self.messages += other.messages;
        self.bytes += other.bytes;
        self.body_bytes += other.body_bytes;
    }

    /// Returns whether this load is at least as large as `other` in every respect.
    pub fn covers(self, other: Load) -> bool {
        self.messages >= other.messages && self.bytes >= other.bytes && self.body_bytes >= other.body_bytes
    }
}

impl From<&Ticket> for Load {
    fn from(ticket: &Ticket) -> Load {
        Load::single(ticket.bytes, ticket.extra_bytes)
    }
}

impl From<&Content> for Load {
    /// Returns the queue capacity used by one message, counting its body and headers.
    fn from(content: &Content) -> Load {
        Load::single(content.body.len() as u64, content.headers_bytes() as u64)
    }
}

impl Queue {
    /// Builds a queue from its stored record. Leases and consumers are loaded separately.
    pub(super) fn restore(id: u64, row: QueueRecord, owner: Account) -> Queue {
        let due = DueRows::restore(id, &row);
        Queue {
            id,
            kind: row.kind(),
            owner,
            ready: ReadyIndex::restore(id, &row, due.watermark()),
            due,
            garbage: Garbage::restore(id, row.kind(), row.garbage),
            leases: LeaseTable::new(id),
            roster: Roster::restore(&row),
            dedupe: DedupeIndex::restore(id, row.dedupe_entries),
            outcomes: OutcomeLog::restore(row.endings),
            history: History::restore(id, row.history),
            throttle: row.throttle.unwrap_or_default(),
            name: row.name,
            created_at_ms: row.created_at_ms,
            declared_with: row.declared_with,
            settings: row.settings,
            declared: row.declared,
            version: row.version,
            policies: row.policies,
            push: row.push,
            totals: row.totals,
            reschedules: row.reschedules,
            dead_letters: row.dead_letters,
            stalled_retries: row.stalled_retries,
            abandonment: row.abandonment,
            lost_deliveries: row.lost_deliveries,
            scheduled: row.counts.scheduled,
            conditional: row.conditional,
            bytes: row.counts.bytes,
            retained: row.counts.retained,
            retained_bytes: row.retained_bytes,
            failed: FailedIndex::restore(id, row.failed.unwrap_or_default()),
            last_lost_ending: row.last_lost_ending,
            newest_version: row.newest_version,
            cleaned_below: row.cleaned_below,
            cleaned_due_ms: row.cleaned_due_ms,
            idle_timer_ms: row.idle_timer_ms,
            idle_in_windows: row.idle_in_windows,
            last_activity_ms: row.last_activity_ms,
            deleted: row.deleted,
            is_behind: row.is_behind,
            deferred_departures: row.deferred_departures,
            is_dirty: false,
            counted: Occupancy::default(),
        }
    }

    /// Returns the number of messages that have moved from this queue to others.
    pub fn departures(&self) -> u64 {
        self.totals.dead_lettered + self.totals.moved + self.totals.routed
    }

    /// Returns whether a message has left the queue's indexes, but its routing was deferred to a later log entry.
    pub fn has_deferred(&self) -> bool {
        self.deferred_departures > 0
    }

    pub(super) fn record(&self) -> QueueRecord {
        let (last_served, active_consumer) = self.roster.persisted();
        QueueRecord {
            name: self.name.clone(),
            settings: self.settings.clone(),
            created_at_ms: self.created_at_ms,
            counts: self.counts(),
            conditional: self.conditional,
            totals: self.totals,
            due: self.due.record(),
            garbage: self.garbage.record(),
            lanes: self.ready.lane_records(),
            rotation: self.ready.rotation_record(),
            last_served,
            has_had_consumer: self.roster.has_had_consumer(),
            deleted: self.deleted,
            cleaned_below: self.cleaned_below,
            cleaned_due_ms: self.cleaned_due_ms,
            active_consumer,
            dedupe_entries: self.dedupe.count(),
            idle_timer_ms: self.idle_timer_ms,
            idle_in_windows: self.idle_in_windows,
            endings: self.outcomes.appended(),
            last_activity_ms: self.last_activity_ms,
            owner: self.owner.name().to_owned(),
            declared: self.declared.clone(),
            version: self.version,
            policies: self.policies.clone(),
            push: self.push.clone(),
            is_behind: self.is_behind,
            deferred_departures: self.deferred_departures,
            declared_with: self.declared_with.clone(),
            ready_bytes: self.ready.bytes(),
            retained_bytes: self.retained_bytes,
            failed: (self.failed.row().count > 0).then_some(*self.failed.row()),
            last_lost_ending: self.last_lost_ending,
            newest_version: self.newest_version,
            throttle: Some(self.throttle).filter(|row| *row != ThrottleRecord::default()),
            history: *self.history.row(),
            kind: self.kind.into(),
            reschedules: self.reschedules,
            dead_letters: self.dead_letters,
            stalled_retries: self.stalled_retries,
            abandonment: self.abandonment,
            lost_deliveries: self.lost_deliveries,
        }
    }

    #[inline]
    pub fn kind(&self) -> QueueKind {
        self.kind
    }

    /// Returns whether any message is failed or retained, or is a dead letter of another queue.
    pub fn has_failed_jobs(&self) -> bool {
        self.has_dead_letters() || self.retained > 0 || self.failed.row().count > 0
    }

    /// Returns whether any message is a dead letter of another queue.
    pub fn has_dead_letters(&self) -> bool {
        self.dead_letters > 0
    }

    /// Checks that the counts agree with each other. They may disagree while a log entry is being applied.
    pub(super) fn debug_assert_consistent(&self) {
        if cfg!(debug_assertions) && !self.deleted {
            let name = &self.name;
            let failed = self.failed.row();
            debug_assert_eq!(self.scheduled, self.due.count_rows(), "scheduled messages and due rows of `{name}`");
            debug_assert_eq!(self.ready.count(), self.ready.count_rows(), "ready messages and lanes of `{name}`");
            debug_assert!(self.conditional <= self.scheduled, "conditional messages of `{name}`");
            debug_assert!(self.dead_letters <= self.message_count(), "dead letters of `{name}`");
            let live = self.scheduled + self.ready.count() + self.leases.count();
            debug_assert!(self.stalled_retries <= live, "stalled retries of `{name}`");
            debug_assert!(self.retained_bytes + failed.bytes <= self.bytes, "parked bytes of `{name}`");
            debug_assert!(self.retained > 0 || self.retained_bytes == 0, "retained bytes of `{name}`");
            debug_assert!(self.message_count() > 0 || self.bytes == 0, "bytes of the empty queue `{name}`");
            debug_assert!(failed.count == 0 || failed.timer_ms != 0, "retention timer of `{name}`");
        }
    }

    /// Returns whether the current log entry has changed the queue.
    pub fn is_modified(&self) -> bool {
        self.is_dirty
    }

    /// Returns the effective settings, which include the effect of policies.
    #[inline]
    pub fn settings(&self) -> &QueueSettings {
        &self.settings
    }

    /// Returns the settings as declared or updated, without the effect of policies.
    pub fn own_settings(&self) -> &QueueSettings {
        self.policies().map_or(&self.settings, |policies| &policies.own_settings)
    }

    pub fn push_record(&self) -> Option<&PushRecord> {
        self.push.as_deref()
    }

    /// Marks the push headers of a message that leaves this queue, so that they reach no other queue's URL. They are
    /// kept, because a retry may bring the message back.
    pub fn confine_push_headers(&self, content: &mut Content) {
        if has_push_headers(&content.headers) {
            content.headers.entry(PUSH_QUEUE_HEADER.to_owned()).or_insert_with(|| self.name.clone());
        }
    }

    /// Returns whether a message only waits here for its dead-letter target, for which its push headers are then meant.
    pub fn delays_for_target(&self, ticket: &Ticket) -> bool {
        self.push.is_none() && self.kind() == QueueKind::Ordinary && self.awaits_expiry(ticket)
    }

    pub fn policies(&self) -> Option<&AppliedPolicies> {
        self.policies.as_deref()
    }

    /// Returns the settings of the latest declaration, if the queue has since been updated.
    pub fn original_settings(&self) -> Option<&QueueSettings> {
        self.declared.as_deref()
    }

    /// Returns the settings of the latest declaration.
    pub fn declared_settings(&self) -> &QueueSettings {
        self.original_settings().unwrap_or(self.own_settings())
    }

    /// Returns the version of the latest declaration.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Records a declaration whose changes have been applied.
    pub fn set_declaration(&mut self, version: u32, settings: QueueSettings) {
        self.version = version;
        self.declared = (settings != *self.own_settings()).then(|| Box::new(settings));
    }

    pub(super) fn update_settings(&mut self, settings: QueueSettings) {
        let own = self.policies.as_mut().map_or(&mut self.settings, |policies| &mut policies.own_settings);
        let previous = std::mem::replace(own, settings);
        self.declared.get_or_insert_with(|| Box::new(previous));
        self.ready.configure(&self.settings);
    }

    pub(super) fn apply_policies(&mut self, policies: Option<AppliedPolicies>, settings: QueueSettings) {
        self.ready.configure(&settings);
        self.policies = policies.map(Box::new);
        self.settings = settings;
    }

    #[inline]
    pub fn counts(&self) -> Counts {
        Counts {
            scheduled: self.scheduled,
            ready: self.ready.count(),
            leased: self.leases.count(),
            retained: self.retained,
            failed: self.failed.row().count,
            bytes: self.bytes,
        }
    }

    pub fn conditional(&self) -> u64 {
        self.conditional
    }

    pub fn newest_version(&self) -> u64 {
        self.newest_version
    }

    pub fn record_version(&mut self, version: u64) {
        self.newest_version = self.newest_version.max(version);
    }

    pub fn last_lost_ending(&self) -> u64 {
        self.last_lost_ending
    }

    #[inline]
    pub fn record_ending(&mut self, store: &mut impl Store, ending: EndingRecord) -> StoreResult<()> {
        self.outcomes.append(store, self.id, ending)?;
        if ending.lease_lost {
            self.last_lost_ending = self.outcomes.appended();
        }
        Ok(())
    }

    /// Adds a message to the queue's size.
    #[inline]
    pub fn charge(&mut self, ticket: &Ticket) {
        self.bytes += ticket.size();
        self.dead_letters += u64::from(ticket.is_dead_letter);
    }

    /// Subtracts a message from the queue's size.
    #[inline]
    pub fn refund(&mut self, ticket: &Ticket) {
        self.bytes -= ticket.size();
        self.dead_letters -= u64::from(ticket.is_dead_letter);
    }

    /// Returns the number of messages that were requeued for an attempt that is too late.
    pub fn stalled_retries(&self) -> u64 {
        self.stalled_retries
    }

    /// Records that a message that was due at `due_at_ms` has not succeeded, and can run again at `retry_at_ms`.
    pub fn track_retry(
        &mut self,
        ticket: &mut Ticket,
        calendars: &Calendars,
        clock: &Clock,
        due_at_ms: u64,
        retry_at_ms: u64,
    ) {
        if ticket.pending_since_ms == 0 {
            ticket.pending_since_ms = due_at_ms.max(1);
        }

        let since_ms = ticket.pending_since_ms;
        let limit_ms = self.settings.effective_stalled_after_ms();
        let is_too_late = |gate| {
            let calendar = calendars.find(&self.settings.calendar).map(|calendar| calendar.local());
            StallTime { gate, since_ms }.is_too_late(calendar, clock.now_ms(), retry_at_ms, limit_ms)
        };
        let is_stalled = retry_at_ms.saturating_sub(since_ms) >= limit_ms && self.throttle.gate.is_none_or(is_too_late);
        self.set_stalled_retry(ticket, is_stalled);
    }

    /// Reverts [`Self::track_retry`] for a message that leaves the queue, or that a client has given a new due time.
    #[inline]
    pub fn untrack_retry(&mut self, ticket: &mut Ticket) {
        ticket.pending_since_ms = 0;
        self.set_stalled_retry(ticket, false);
    }

    #[inline]
    fn set_stalled_retry(&mut self, ticket: &mut Ticket, is_stalled: bool) {
        self.stalled_retries -= u64::from(ticket.is_stalled_retry);
        self.stalled_retries += u64::from(is_stalled);
        ticket.is_stalled_retry = is_stalled;
    }

    /// Records that the queue has dropped or dead-lettered a message that had not succeeded.
    pub fn record_abandonment(&mut self, clock: &Clock) {
        self.abandonment = Some(AbandonmentRecord { at_ms: clock.elapsed_ms(), successes: self.successes() });
    }

    pub fn abandonment(&self) -> Option<AbandonmentRecord> {
        self.abandonment
    }

    /// Returns the number of messages with which the queue has done what it is for.
    pub fn successes(&self) -> u64 {
        let delayed = if self.may_delay() { self.totals.dead_lettered } else { 0 };
        self.totals.acknowledged + self.totals.routed + delayed
    }

    /// Stores a message as retained or failed, and adds it and its failure details to the queue's size.
    pub fn park(&mut self, store: &mut impl Store, clock: &Clock, sequence: u64, row: &DeathRecord) {
        self.charge(&row.ticket);
        self.bytes += row.failure_bytes();
        if row.failed_at_ms.is_some() {
            self.failed.insert(store, clock, sequence, row);
        } else {
            store.put_record(Table::Retained, &key::message(self.id, sequence), row);
            self.retained += 1;
            self.retained_bytes += row.size();
        }
    }

    /// Takes a message out of [`Table::Retained`] or [`Table::Failed`], and returns its ticket. The message still counts
    /// toward the queue's size, but its failure details are deleted.
    pub fn unpark(&mut self, store: &mut impl Store, table: Table, sequence: u64) -> StoreResult<Ticket> {
        let missing = || corrupt(table, format!("message {sequence} of queue {} is missing", self.id));
        let row: DeathRecord = store.get_record(table, &key::message(self.id, sequence))?.ok_or_else(missing)?;
        self.bytes -= row.failure_bytes();
        if row.failed_at_ms.is_some() {
            self.failed.remove(store, sequence, &row)?;
        } else {
            store.delete(Table::Retained, &key::message(self.id, sequence));
            self.retained -= 1;
            self.retained_bytes -= row.size();
        }
        Ok(row.ticket)
    }

    /// Counts a message that enters (1) or leaves (-1) the scheduled state.
    #[inline]
    pub(super) fn count_scheduled(&mut self, due_ms: u64, ticket: &Ticket, by: i64) {
        self.scheduled = self.scheduled.wrapping_add_signed(by);
        if ticket.is_conditional(due_ms) {
            self.conditional = self.conditional.saturating_add_signed(by);
        }
    }

    /// Returns the number of messages in all states.
    pub fn message_count(&self) -> u64 {
        self.scheduled
            .saturating_add(self.ready.count())
            .saturating_add(self.leases.count())
            .saturating_add(self.retained)
            .saturating_add(self.failed.row().count)
    }

    /// Returns what the queue counts toward the namespace's quotas.
    #[inline]
    pub(super) fn occupancy(&self) -> Occupancy {
        if self.deleted {
            Occupancy::default()
        } else {
            Occupancy { messages: self.message_count(), bytes: self.bytes }
        }
    }

    /// Updates the queue's part of `total`.
    #[inline]
    pub(super) fn count_into(&mut self, total: &mut Occupancy) {
        let current = self.occupancy();
        *total = total.replacing(std::mem::replace(&mut self.counted, current), current);
    }

    /// Returns whether the queue's data can be cleaned up, which is the case once the queue has been deleted and no
    /// messages are waiting to be dead-lettered.
    pub fn awaits_cleanup(&self) -> bool {
        self.deleted && self.deferred_departures == 0
    }

    /// Caps a message priority at the queue's maximum priority.
    pub fn clamp_priority(&self, priority: u32) -> u8 {
        if self.settings.amqp.is_some_and(|amqp| amqp.ignores_priority) {
            return 0;
        }
        key::priority(priority.min(self.settings.priority_max.unwrap_or(u32::MAX)))
    }

    /// Returns whether the queue is neither paused nor closed by its calendar.
    #[inline]
    pub fn is_open(&self, clock: &Clock) -> bool {
        !self.settings.paused && self.throttle.gate.is_none_or(|gate| gate.is_open(clock.now_ms()))
    }

    /// Returns the time at which the queue last opened or was resumed, or 0. No earlier wait counts as lateness.
    pub fn opened_at_ms(&self) -> u64 {
        self.throttle.gate.map_or(0, |gate| gate.opened_at_ms)
    }

    /// Returns the time before the last opening that counts toward `stalled_after` for a message pending since then.
    pub fn pending_earlier_ms(&self, since_ms: u64) -> u64 {
        self.throttle.gate.map_or(0, |gate| StallTime { gate, since_ms }.earlier_ms())
    }

    /// Returns the time from which a ready message's lateness is measured, or `None` if the queue is not open.
    pub fn waiting_since_ms(&self, clock: &Clock, due_at_ms: u64) -> Option<u64> {
        self.is_open(clock).then(|| due_at_ms.max(self.opened_at_ms()))
    }

    /// Returns `true` if the queue has a message to deliver and is open.
    #[inline]
    pub fn has_deliverable(&self, clock: &Clock) -> bool {
        self.is_open(clock) && self.ready.has_deliverable()
    }

    /// Returns what the queue's consumers can take, or `None` if none has credit.
    #[inline]
    pub fn consumer_demand(&self) -> Option<Suspects> {
        self.roster.has_available().then(|| match self.throttle.drain {
            _ if !self.ready.has_suspect() || !self.roster.has_idle() => Suspects::Skipped,
            Some(drain) if drain.consumer != 0 => Suspects::First,
            _ => Suspects::InOrder,
        })
    }

    /// Selects the source of the next delivery.
    #[inline]
    pub fn next(&mut self, store: &impl StoreRead, suspects: Suspects) -> StoreResult<Option<Next>> {
        self.ready.next(store, &self.settings, suspects)
    }

    /// Returns whether the queue is open, and its rate and concurrency limits allow another delivery.
    #[inline]
    pub fn may_deliver(&self, clock: &Clock) -> bool {
        self.is_open(clock) && (!self.settings.throttles() || self.free_slots() > 0 && self.token_wait_ms(clock) == 0)
    }

    /// Returns the time until the queue's rate limit allows another delivery.
    pub fn token_wait_ms(&self, clock: &Clock) -> u64 {
        self.settings.rate_limit.map_or(0, |limit| self.throttle.bucket.wait_ms(limit, clock.elapsed_ms()))
    }

    pub fn free_slots(&self) -> u64 {
        self.settings.leases_max().map_or(u64::MAX, |max| u64::from(max).saturating_sub(self.leases.count()))
    }

    /// Returns the timer that resumes delivery when the rate limit has a token again.
    pub fn throttle_timer(&self) -> Timer {
        Timer { at_ms: self.throttle.timer_ms, kind: TimerKind::Throttle, queue: self.id, sequence: 0 }
    }

    /// Estimates the number of ready messages that additional consumers could start now.
    pub fn deliverable(&self, clock: &Clock) -> u64 {
        if !self.is_open(clock) {
            return 0;
        }

        let ready = self.ready.count();
        let leased = self.leases.count();
        let tokens = match self.settings.rate_limit.map(|it| self.throttle.bucket.available(it, clock.elapsed_ms())) {
            None => u64::MAX,
            Some(0) => 0,
            // Unused tokens mean that the consumers are too slow for the rate. Allow enough growth to exceed an
            // autoscaler's tolerance.
            Some(tokens) => tokens.max(leased / 4),
        };
        let deliverable = self.ready.deliverable().min(tokens).min(self.free_slots());
        // A backlog needs one consumer even between two tokens.
        deliverable.max(u64::from(leased == 0)).min(ready)
    }

    pub fn history_settings(&self) -> HistorySettings {
        self.settings.history.unwrap_or_default()
    }

    /// Returns whether the event for a message's removal repeats its ID. A delay can outlast the publish event, which has
    /// the ID, but only a quiet queue can afford to read it again.
    #[inline]
    pub fn repeats_id_in_history(&self, ticket: &Ticket) -> bool {
        ticket.message_id != 0 && ticket.key_due_ms != 0 && self.history.is_limited_by_age(self.history_settings())
    }

    /// Adds an event to a message's history, if the queue records one for this message.
    #[inline]
    pub fn record_event(&mut self, sequence: u64, ticket: &Ticket, event: impl FnOnce() -> HistoryEvent) {
        if ticket.message_id != 0
            || ticket.has_failed
            || self.settings.history.is_some_and(|history| history.all_messages)
        {
            self.push_event(sequence, ticket, event());
        }
    }

    /// Records the end of an unacknowledged delivery. An event with an error is recorded for any message.
    pub fn record_attempt(&mut self, sequence: u64, ticket: &Ticket, event: HistoryEvent) {
        let event = HistoryEvent { attempt: ticket.attempt(), ..event };
        if event.error.is_empty() && event.stack_trace.is_empty() {
            self.record_event(sequence, ticket, || event);
        } else {
            self.push_event(sequence, ticket, event);
        }
    }

    /// Returns whether the queue has ever had workers: a consumer, or clients that poll and then settle messages.
    ///
    /// Someone who inspects a queue also polls, and then requeues the messages or takes a single one.
    pub fn has_had_workers(&self) -> bool {
        let Totals { acknowledged, rejected, exhausted, .. } = self.totals;
        self.roster.has_had_consumer() || acknowledged > 1 || rejected > 0 || exhausted > 0
    }

    /// Returns whether a message can be expected to leave only by expiring to the dead-letter target.
    pub fn awaits_expiry(&self, ticket: &Ticket) -> bool {
        self.settings().dead_letter.is_some() && ticket.expires_at_ms != 0 && !self.has_had_workers()
    }

    /// Returns whether this is a delay queue of an AMQP client, provided that its messages expire.
    pub fn may_delay(&self) -> bool {
        self.settings.amqp.is_some() && self.settings.dead_letter.is_some() && !self.has_had_workers()
    }

    /// Returns the ticket of the message at `position`, with [`Ticket::delivery_lost`] up to date.
    ///
    /// A restore cannot rewrite millions of tickets in one log entry. Each is marked instead when it is looked up, and
    /// when its message passes to another queue.
    #[inline]
    pub fn with_lost_delivery(&self, position: Position, mut ticket: Ticket) -> Ticket {
        if let Some(lost) = self.lost_deliveries.filter(|lost| position.sequence <= lost.last_sequence) {
            let is_delayed_by_ttl = self.may_delay() && ticket.expires_at_ms != 0;
            let deliverable_at_ms = if is_delayed_by_ttl { ticket.expires_at_ms } else { position.due_at_ms };
            ticket.delivery_lost |= deliverable_at_ms < lost.until_ms;
        }
        ticket
    }

    /// Adds an event to the history of any message, unless the history is disabled.
    pub fn push_event(&mut self, sequence: u64, ticket: &Ticket, event: HistoryEvent) {
        if !self.history_settings().disabled {
            self.history.push(HistoryEvent { sequence, message_id_hash: ticket.message_id, ..event });
        }
    }

    /// Returns whether a message would fit if the queue were empty.
    pub fn can_ever_fit(&self, message: Load) -> bool {
        is_within(message.bytes, self.settings.bytes_max)
            && is_within(message.body_bytes, self.settings.ready_bytes_max)
    }

    /// Returns the load that evictions must remove from a full queue before it stores `message`. This is at most the
    /// message's own load, so a queue that is already over a limit accepts a message that leaves it no fuller.
    pub fn shortfall(&self, message: Load) -> Load {
        let missing = |used: u64, added: u64, limit: u64| match limit {
            0 => 0,
            _ => added.saturating_sub(limit.saturating_sub(used)),
        };
        Load {
            messages: 1,
            bytes: missing(
                self.bytes - self.retained_bytes - self.failed.row().bytes,
                message.bytes,
                self.settings.bytes_max,
            ),
            body_bytes: missing(self.ready.bytes(), message.body_bytes, self.settings.ready_bytes_max),
        }
    }

    /// Returns what counts toward `messages_max`, `bytes_max` and `ready_bytes_max`, without the leased messages in
    /// `leaving`.
    #[inline]
    pub fn used(&self, leaving: Load) -> Load {
        let Counts { scheduled, ready, leased, retained, bytes, .. } = self.counts();
        // Retained dead letters apply backpressure to publishers. They do not count in a queue that evicts messages,
        // where each eviction could add another one instead of making room.
        let (retained, retained_bytes) =
            if self.settings.overflow() == Overflow::Reject { (retained, self.retained_bytes) } else { (0, 0) };
        // Only AMQP queues also count them toward the limits on ready messages, as RabbitMQ does.
        let (as_ready, as_ready_bytes) = if self.settings.amqp.is_some() { (retained, retained_bytes) } else { (0, 0) };
        let messages = match self.settings.limits_ready {
            // The messages in `leaving` are leased, so they do not affect the ready count.
            true => ready + as_ready,
            false => scheduled + ready + leased + retained - leaving.messages,
        };
        let bytes = bytes - leaving.bytes - self.failed.row().bytes - self.retained_bytes + retained_bytes;
        Load { messages, bytes, body_bytes: self.ready.bytes().saturating_add(as_ready_bytes) }
    }

    /// Returns whether the queue has room for the `incoming` messages. `leaving` counts leased messages that are about
    /// to be removed from the queue. Their space is treated as free.
    pub fn fits(&self, incoming: Load, leaving: Load) -> bool {
        let Load { messages, bytes, body_bytes: ready_bytes } = self.used(leaving);
        let ready = self.ready.count();
        // A larger replacement adds only bytes, so it fits even if the queue has too many messages.
        let is_growth = incoming.messages == 0 && incoming.bytes > 0;
        (is_growth || is_within(messages + incoming.messages, self.settings.messages_max))
            && is_within(bytes.saturating_add(incoming.bytes), self.settings.bytes_max)
            && is_within(ready_bytes.saturating_add(incoming.body_bytes), self.settings.ready_bytes_max)
            && (ready + incoming.messages == 0 || !self.settings.amqp.is_some_and(|amqp| amqp.zero_length))
    }

    /// Restarts the idle timer because a client has used the queue.
    pub fn touch(&mut self, store: &mut impl Store, timers: &mut Timers, clock: &Clock) {
        let at_ms = if self.settings.idle_ttl_ms == 0 { 0 } else { clock.deadline_after(self.settings.idle_ttl_ms) };
        if at_ms != self.idle_timer_ms {
            self.set_idle_timer(store, timers, at_ms);
        }
    }

    /// Changes the idle TTL and restarts the idle timer.
    pub fn set_idle_ttl(&mut self, store: &mut impl Store, timers: &mut Timers, clock: &Clock, ttl_ms: u64) {
        self.settings.idle_ttl_ms = ttl_ms;
        self.touch(store, timers, clock);
    }

    /// Sets the idle timer to fire at `at_ms`, replacing any existing timer. Pass 0 to cancel the timer.
    pub fn set_idle_timer(&mut self, store: &mut impl Store, timers: &mut Timers, at_ms: u64) {
        let timer = Timer { at_ms, kind: TimerKind::IdleQueue, queue: self.id, sequence: 0 };
        timers.cancel(store, Timer { at_ms: self.idle_timer_ms, ..timer }, self.idle_in_windows);
        self.idle_timer_ms = at_ms;
        self.idle_in_windows = at_ms != 0 && timers.has_window_table();
        if at_ms != 0 {
            timers.put_window(store, timer, Bytes::new().into());
        }
    }

    pub fn idle_timer_ms(&self) -> u64 {
        self.idle_timer_ms
    }

    pub fn on_idle_timer_migrated(&mut self) {
        self.idle_in_windows = true;
    }

    /// Records that the idle timer has fired. Returns the time at which a message last entered or left the queue.
    pub fn on_idle_timer_fired(&mut self) -> u64 {
        self.idle_timer_ms = 0;
        self.idle_in_windows = false;
        self.last_activity_ms
    }

    /// Records that a message entered or left the queue. To avoid a write, this does not reset the idle timer. Instead,
    /// the time of the last activity is checked when the timer fires.
    #[inline]
    pub fn record_activity(&mut self, clock: &Clock) {
        if self.settings.idle_ttl_ms > 0 {
            self.last_activity_ms = clock.elapsed_ms();
        }
    }
}

/// Returns whether `count` is within `limit`, where a limit of 0 means unlimited.
fn is_within(count: u64, limit: u64) -> bool {
    limit == 0 || count <= limit
}
