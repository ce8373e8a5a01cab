//! Counts the jobs that workers could run, for autoscalers.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::Sum;
use std::ops::Add;

use super::core::Machine;
use super::forecast::{DueCount, count_firings, schedules_reaching};
use super::held_count::{HeldCount, extrapolate, sum_due};
use crate::apply::overlap::is_unfinished;
use crate::command::{ConflictAction, Filter, RateLimit};
use crate::limits::{CONFLICTS_MAX, FIRINGS_FORECAST_MAX};
use crate::record::{GroupRecord, Ticket, TokenBucket};
use crate::state::versions::Arrival;
use crate::state::{Held, Queue, RecallPatterns, Schedule, State, due_before, id_index, messages, scan_index};
use crate::store::{ReadExt, StoreRead, StoreResult, Table, decode, key, malformed};

/// The maximum number of a queue's scheduled messages that are examined. The rest are extrapolated.
const SCAN_MAX: usize = 5000;
/// The charge for looking up one message, in bytes.
const LOOKUP_BYTES: u64 = 1024;

/// The jobs of a queue that are running, or that are ready or due within a lead time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Workload {
    /// The number of jobs that additional workers could run together. See [`Machine::workload`].
    pub waiting: u64,
    /// The number of jobs that are leased.
    pub leased: u64,
    /// The number of jobs that a limit, their group or the lease of an older version keeps out of `waiting`.
    pub blocked: u64,
}

impl Add for Workload {
    type Output = Workload;

    fn add(self, other: Workload) -> Workload {
        Workload {
            waiting: self.waiting.saturating_add(other.waiting),
            leased: self.leased.saturating_add(other.leased),
            blocked: self.blocked.saturating_add(other.blocked),
        }
    }
}

impl Sum for Workload {
    fn sum<I: Iterator<Item = Workload>>(workloads: I) -> Workload {
        workloads.fold(Workload::default(), Add::add)
    }
}

impl Machine {
    /// Returns a queue's workload, or `None` if the queue does not exist.
    ///
    /// `waiting` is the number of jobs that unlimited idle workers would start by `now_ms + lead_time_ms`, inclusive,
    /// if no lease ended and no ready job expired meanwhile. The candidates are the ready, scheduled and held messages
    /// and the firings of schedules. A job that expires before it is due, a skipped firing and the jobs of a paused
    /// queue are neither waiting nor blocked.
    ///
    /// A rate limit spreads jobs out, so it admits fewer of them than it has tokens over the lead time:
    ///
    /// - While it holds back ready jobs, it admits only its current tokens. If the queue's own limit has any, the
    ///   workers are too few, and it admits at least `leased / 4` to exceed an autoscaler's tolerance.
    /// - Otherwise, it admits the tokens of the lead time, up to its burst or one second's worth, whichever is larger.
    ///
    /// Stored counts suffice unless upcoming messages have groups, are successors, expire first or must be routed. Then
    /// the first few thousand are examined, and the rest are extrapolated. A conflict between messages with one ID that
    /// will arise within the lead time is predicted only for a held message in the same group.
    pub fn workload(
        &self,
        store: &impl StoreRead,
        queue: &str,
        now_ms: u64,
        lead_time_ms: u64,
    ) -> StoreResult<Option<Workload>> {
        let Some(queue) = self.state.queues.find(queue) else { return Ok(None) };
        let (state, leased, startable) = (&self.state, queue.leases.count(), queue.ready.startable());
        if queue.settings().paused {
            return Ok(Some(Workload { leased, ..Workload::default() }));
        }
        let jobs = Jobs { all: queue.counts().ready, startable };
        let mut tally = Tally { state, store, queue, now_ms, lead_time_ms, jobs, groups: BTreeMap::new() };
        tally.add_scheduled()?;
        tally.add_held()?;
        tally.add_firings()?;
        let tokens = match tally.tokens(queue.settings().rate_limit, queue.throttle.bucket, startable) {
            0 => 0,
            tokens => tokens.max(startable.min(leased / 4)),
        };
        let waiting = tally.jobs.startable.min(tokens).min(queue.free_slots());
        Ok(Some(Workload { waiting, leased, blocked: tally.jobs.all.saturating_sub(waiting) }))
    }
}

/// A number of jobs, and how many of them could start if the queue itself had no limits.
#[derive(Debug, Clone, Copy)]
struct Jobs {
    all: u64,
    startable: u64,
}

/// A group that has upcoming jobs.
struct Group {
    jobs: Jobs,
    /// See [`GroupRecord::current`].
    current: u64,
    slots: u64,
    tokens: u64,
}

/// A running count of one queue's jobs.
struct Tally<'a, S> {
    state: &'a State,
    store: &'a S,
    queue: &'a Queue,
    now_ms: u64,
    lead_time_ms: u64,
    jobs: Jobs,
    groups: BTreeMap<u64, Group>,
}

impl<S: StoreRead> Tally<'_, S> {
    /// Returns the exclusive end of the lead time.
    fn until_ms(&self) -> u64 {
        self.now_ms.saturating_add(self.lead_time_ms).saturating_add(1)
    }

    fn add_scheduled(&mut self) -> StoreResult<()> {
        let (total, _) = due_before(self.store, self.queue, self.until_ms())?;
        if self.queue.conditional == 0 && !self.queue.leases.has_successors() {
            return self.add(0, None, total);
        }
        let (filter, mut trail) = (Filter { due_before_ms: self.until_ms(), ..Filter::default() }, Vec::new());
        for (row_key, value) in scan_index(self.store, self.queue, Table::Due, &filter, &[], SCAN_MAX)? {
            trail.push(self.jobs);
            let ticket: Ticket = decode(Table::Due, value)?;
            let position = key::parse_position(&row_key).ok_or_else(|| malformed(Table::Due, &row_key))?;
            match position.unranked(ticket.rank_offset).sequence {
                _ if ticket.is_expired(position.ready_at_ms) => {}
                sequence if self.queue.leases.is_successor(sequence) => self.jobs.all += 1,
                sequence => self.add(ticket.group, Some(sequence), 1)?,
            }
        }
        if trail.len() == SCAN_MAX {
            self.extrapolate(&trail, total);
        }
        Ok(())
    }

    fn add_held(&mut self) -> StoreResult<()> {
        let (store, upstream, until_ms) = (self.store, self.state.upstream(self.queue.id), self.until_ms());
        let has_versions = self.queue.newest_version != 0;
        let needs_sample = |holding: &Queue| has_versions || holding.newest_version != 0 || holding.conditional > 0;
        let (mut trail, mut ids, mut patterns) = (Vec::new(), BTreeSet::new(), RecallPatterns::default());
        let count = HeldCount::visiting(store, upstream, 0..until_ms, needs_sample, |held, bytes_read| {
            trail.push(self.jobs);
            let is_job = self.is_additional(&held, &mut ids, &mut patterns, bytes_read)?;
            self.add(held.found.ticket.group, None, is_job.into())
        })?;
        if !count.covers(until_ms) {
            self.extrapolate(
                &trail,
                count.share(0..until_ms, sum_due(store, upstream.queues, &count.sampled, until_ms)?.0),
            );
        }
        self.add(0, None, sum_due(store, upstream.queues, &count.whole, until_ms)?.0)
    }

    /// Returns whether a held message will arrive, and can run beside the other jobs with its ID. `ids` collects the ID
    /// hashes of those that arrive.
    fn is_additional(
        &self,
        held: &Held,
        ids: &mut BTreeSet<u64>,
        patterns: &mut RecallPatterns,
        bytes_read: &mut u64,
    ) -> StoreResult<bool> {
        let (Held { found, row, .. }, queue) = (held, self.queue);
        let arrival = Arrival { queue, row, version: row.version_or(found.position.sequence), now_ms: self.now_ms };
        if found.ticket.is_expired(found.position.ready_at_ms)
            || arrival.is_superseded(self.store, patterns, bytes_read)?
        {
            return Ok(false);
        }
        let is_first = ids.insert(found.ticket.message_id);
        let options = patterns.permitted(row.on_conflict_in(queue.id), row.recall_pattern.as_deref(), &queue.name);
        let Some(options) = options else { return Ok(true) };
        let keeps_time = matches!(options.action(), ConflictAction::Keep | ConflictAction::ReplaceBody);
        for sequence in id_index::scan(self.store, queue, found.ticket.message_id, 0, CONFLICTS_MAX)? {
            let Some(other) = messages::locate(self.store, queue, sequence)? else { continue };
            *bytes_read += LOOKUP_BYTES.max(other.ticket.size());
            let due_ms = other.position.ready_at_ms;
            if !other.ticket.is_expired(due_ms) && (keeps_time || due_ms < self.until_ms()) {
                return Ok(false);
            }
        }
        Ok(is_first)
    }

    fn add_firings(&mut self) -> StoreResult<()> {
        let (schedules, _) = schedules_reaching(self.state, self.queue);
        for schedule in &schedules {
            let mut due = [DueCount { horizon_ms: self.lead_time_ms, messages: 0, firings: 0, exact: true }];
            let steps = FIRINGS_FORECAST_MAX / schedules.len();
            count_firings(schedule, self.queue, &self.state.clock, self.now_ms, steps, &mut due);
            let mut firings = due[0].firings.min(schedule.firings_left().map_or(u64::MAX, u64::from));
            let definition = &schedule.row().definition;
            if definition.skip_overlapping && firings > 0 {
                firings = (!self.is_running(schedule, steps)?).into();
            }
            let group = &definition.message.group;
            self.add(if group.is_empty() { 0 } else { key::hash(group) }, None, firings)?;
        }
        Ok(())
    }

    /// Returns whether one of the last `limit` messages of a schedule's run is unfinished.
    fn is_running(&self, schedule: &Schedule, limit: usize) -> StoreResult<bool> {
        for message in schedule.row().last_run.iter().rev().take(limit) {
            let Some(queue) = self.state.queues.live(message.queue) else { continue };
            let replacement = id_index::scan(self.store, queue, message.message_id, 0, 1)?;
            if !replacement.is_empty() || is_unfinished(self.store, queue, message.sequence)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Adds upcoming jobs to a group, or to none if `id` is 0. `sequence` identifies a job that the queue already has.
    fn add(&mut self, id: u64, sequence: Option<u64>, count: u64) -> StoreResult<()> {
        let mut startable = count;
        if id != 0 {
            let mut group = self.groups.remove(&id).map_or_else(|| self.read_group(id), Ok)?;
            // A retry can use the slot that it occupies.
            group.slots += u64::from(sequence == Some(group.current));
            group.jobs.all = group.jobs.all.saturating_add(count);
            startable = group.jobs.all.min(group.slots).min(group.tokens).saturating_sub(group.jobs.startable);
            group.jobs.startable += startable;
            self.groups.insert(id, group);
        }
        self.jobs =
            Jobs { all: self.jobs.all.saturating_add(count), startable: self.jobs.startable.saturating_add(startable) };
        Ok(())
    }

    fn read_group(&self, id: u64) -> StoreResult<Group> {
        let row: GroupRecord =
            self.store.get_record(Table::Groups, &key::group(self.queue.id, id))?.unwrap_or_default();
        let (settings, ready) = (self.queue.settings(), row.lanes.iter().map(|lane| lane.count).sum::<u64>());
        let occupied = u64::from(row.leased) + u64::from(row.current != 0 && row.retry.is_none());
        let slots = u64::from(settings.group_concurrency_max.max(1)).saturating_sub(occupied);
        let tokens = self.tokens(settings.group_rate_limit, row.bucket.unwrap_or_default(), ready.min(slots));
        Ok(Group { jobs: Jobs { all: ready, startable: row.startable }, current: row.current, slots, tokens })
    }

    /// Returns the number of jobs that a rate limit admits, if `ready` jobs wait for nothing else.
    fn tokens(&self, limit: Option<RateLimit>, bucket: TokenBucket, ready: u64) -> u64 {
        let (Some(limit), clock) = (limit, &self.state.clock) else { return u64::MAX };
        let at_ms = clock.elapsed_ms().saturating_add(self.now_ms.saturating_sub(clock.now_ms()));
        let available = bucket.available(limit, at_ms);
        if ready > available {
            return available;
        }
        let per_second = (u64::from(limit.count) * 1000).div_ceil(limit.interval_ms.max(1));
        bucket.available_within(limit, at_ms, self.lead_time_ms).min(per_second.max(limit.burst.into())).max(available)
    }

    /// Extends a sample to `total` messages. `trail` has the count before each sampled message. Only its second half
    /// sets the trend, because the first messages of a group find it free.
    fn extrapolate(&mut self, trail: &[Jobs], total: u64) {
        let Some(middle) = trail.get(trail.len() / 2) else { return };
        let (rest, tries) = (total.saturating_sub(trail.len() as u64), trail.len().div_ceil(2) as u64);
        self.jobs.all += extrapolate(rest, self.jobs.all - middle.all, tries);
        self.jobs.startable += extrapolate(rest, (self.jobs.startable - middle.startable).min(tries), tries);
    }
}
