//! The state of a single schedule, including its next due time, missed firings and history.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use crate::calendar::Calendar;
use crate::command::ScheduleDefinition;
use crate::limits::{
    FIRING_RETRY_MS_MAX, FIRING_RETRY_MS_MIN, FIRING_RETRY_MS_PER_SCHEDULE, FIRINGS_HELD_MAX, FIRINGS_MAX,
    SCHEDULE_KEPT_MS, TARGETS_MAX,
};
use crate::record::{FiringProblem, FiringRecord, HeldFiringRecord, RunMessageRecord, ScheduleRecord};
use crate::recurrence::{
    ScheduleCalendar, Timetable, has_skippable_occurrence, is_within_bounds, jitter, next_due, parse_timetable,
};
use crate::state::calendars::Calendars;
use crate::state::clock::Clock;
use crate::store::{Store, Table, WriteExt, key};
use crate::time_zones::TimeZoneDatabase;

/// The maximum number of messages that are tracked for the overlap policy. Repeated manual triggers could otherwise
/// grow a schedule's record without bound.
const RUN_MESSAGES_MAX: usize = 2 * TARGETS_MAX;

/// The point from which a schedule continues under a changed calendar.
#[derive(Debug, Clone, Copy)]
pub(super) struct Continuation {
    /// The exclusive lower bound on the next due time.
    pub after_ms: u64,
    /// The first due time that the change skips.
    pub skipped_ms: Option<u64>,
}

/// A schedule, which publishes a message at recurring times.
#[derive(Debug)]
pub(crate) struct Schedule {
    pub id: u64,
    pub(super) row: ScheduleRecord,
    zones: Arc<TimeZoneDatabase>,
    /// The calendar that the definition names.
    calendar: Option<Arc<Calendar>>,
    /// The schedule's recurrence rule. It is parsed lazily, because parsing takes about 100 µs and there may be many
    /// schedules.
    timetable: OnceLock<Option<Timetable>>,
}

impl Schedule {
    pub(in crate::state) fn new(
        id: u64,
        row: ScheduleRecord,
        zones: Arc<TimeZoneDatabase>,
        calendars: &Calendars,
    ) -> Schedule {
        let calendar = calendars.find(&row.definition.calendar).cloned();
        Schedule { id, row, zones, calendar, timetable: OnceLock::new() }
    }

    pub fn row(&self) -> &ScheduleRecord {
        &self.row
    }

    pub fn write(&self, store: &mut impl Store) {
        store.put_record(Table::Schedules, &key::id(self.id), &self.row);
    }

    /// Stores the version of the latest declaration, and its digest if the schedule has been edited since.
    pub fn set_declaration(&mut self, store: &mut impl Store, version: u32, declared_digest: Option<u64>) {
        self.row.version = version;
        self.row.declared_digest = declared_digest;
        self.write(store);
    }

    pub fn next_after(&self, after_ms: u64) -> Option<u64> {
        next_due(&self.row.definition, self.timetable()?, after_ms).filter(|_| !self.has_reached_limit())
    }

    /// Returns the number of firings that remain until `firings_max` is reached, or `None` if there is no limit.
    pub fn firings_left(&self) -> Option<u32> {
        let firings_max = self.row.definition.firings_max;
        (firings_max > 0).then(|| firings_max.saturating_sub(self.row.counted))
    }

    pub fn has_reached_limit(&self) -> bool {
        self.firings_left() == Some(0)
    }

    /// Forgets the previous run.
    pub fn start_run(&mut self) {
        self.row.last_run.clear();
    }

    /// Counts a regular firing against the limit, and resets the backoff.
    pub fn count_firing(&mut self) {
        self.row.counted += u32::from(self.row.definition.firings_max > 0);
        self.row.backoff_ms = 0;
    }

    /// Returns whether a regular firing failed without storing any copy of its message.
    pub fn is_retryable(&self, firing: &FiringRecord) -> bool {
        let stored_nothing = match firing.problem() {
            FiringProblem::None => false,
            // Other queues may have accepted the message, and the full one may have dead-lettered it.
            FiringProblem::QueueFull => !self.row.definition.message.independent,
            _ => true,
        };
        stored_nothing && firing.due_ms != 0 && !firing.skipped
    }

    /// Doubles the backoff, and returns the time of the next retry. That is no later than the next regular firing,
    /// which could otherwise be missed although its target has recovered.
    pub(super) fn back_off(&mut self, now_ms: u64, schedule_count: u64) -> u64 {
        let backoff_ms_max = FIRING_RETRY_MS_MAX.max(schedule_count * FIRING_RETRY_MS_PER_SCHEDULE);
        self.row.backoff_ms = self.row.backoff_ms.saturating_mul(2).clamp(FIRING_RETRY_MS_MIN, backoff_ms_max);
        let regular_ms = self.next_after(now_ms).map_or(u64::MAX, |due_ms| self.fires_at(due_ms));
        now_ms.saturating_add(self.row.backoff_ms).min(regular_ms)
    }

    /// Adds messages to the current run.
    pub fn extend_run(&mut self, messages: Vec<RunMessageRecord>) {
        let run = &mut self.row.last_run;
        run.extend(messages);
        let excess = run.len().saturating_sub(RUN_MESSAGES_MAX);
        run.drain(..excess);
    }

    fn timetable(&self) -> Option<&Timetable> {
        // The recurrence was validated when the schedule was declared.
        self.timetable.get_or_init(|| parse_timetable(&self.row.definition, &self.zones, self.calendar()).ok()).as_ref()
    }

    pub fn calendar(&self) -> Option<ScheduleCalendar> {
        let compiled = Arc::clone(self.calendar.as_ref()?);
        Some(ScheduleCalendar { compiled, settled: self.row.settled })
    }

    /// Estimates the time within a range at which the calendar lets the schedule be due. Without one, that is all of it.
    pub fn active_ms(&self, range_ms: Range<u64>) -> u64 {
        self.timetable().map_or(0, |timetable| timetable.active_ms(range_ms))
    }

    /// Returns whether the schedule has no due time only because its calendar skips all of its occurrences. It is then
    /// kept, because a change of the calendar can revive it.
    pub fn is_dormant(&self, now_ms: u64) -> bool {
        let has_occurrence = |timetable| has_skippable_occurrence(&self.row.definition, timetable, now_ms);
        self.calendar.is_some()
            && self.is_finished()
            && !self.row.paused
            && !self.has_reached_limit()
            && self.timetable().is_some_and(has_occurrence)
    }

    pub fn time_zone(&self) -> Option<&str> {
        self.row.definition.recurrence.time_zone()
    }

    /// Returns `true` if the schedule will never fire again. A finished schedule still has a timer, which deletes the
    /// schedule after the retention period, unless it has reached its firing limit.
    pub fn is_finished(&self) -> bool {
        self.row.next_due_ms == 0 && self.row.held.is_empty()
    }

    /// Returns the actual firing time for `due_ms`, after adding jitter.
    pub fn fires_at(&self, due_ms: u64) -> u64 {
        due_ms.saturating_add(jitter(self.id, due_ms, self.row.definition.jitter_ms))
    }

    /// Returns the time of the next firing, including firings still pending from earlier definitions of the schedule.
    pub(super) fn next_firing_ms(&self) -> Option<u64> {
        let next_ms = (self.row.next_due_ms != 0).then(|| self.fires_at(self.row.next_due_ms));
        self.row.held.iter().map(|held| held.at_ms).chain(next_ms).min()
    }

    /// Saves the next firing if it is due, so that it keeps its jitter under a new definition with the same due times.
    /// Returns the time after which that definition continues, which leaves all other due firings to it.
    pub(super) fn hold_next(&mut self, now_ms: u64) -> u64 {
        match self.row.next_due_ms {
            due_ms if due_ms == 0 || due_ms > now_ms => now_ms,
            due_ms if self.row.held.len() >= FIRINGS_HELD_MAX => due_ms - 1,
            due_ms => {
                let at_ms = self.fires_at(due_ms);
                self.row.held.push(HeldFiringRecord { due_ms, at_ms });
                due_ms
            }
        }
    }

    /// Saves the due firings for `successor`, which has other due times. Skips those that its misfire policy excludes
    /// or that exceed the limit, and returns the first skipped due time.
    pub(super) fn hold_all(&mut self, successor: &ScheduleDefinition, now_ms: u64) -> Option<u64> {
        let held_max = self.firings_left().map_or(FIRINGS_HELD_MAX, |left| FIRINGS_HELD_MAX.min(left as usize));
        let missed_before_ms = now_ms.saturating_sub(successor.misfire_after_ms);
        let mut skipped_ms = None;
        while (1..=now_ms).contains(&self.row.next_due_ms) {
            let due_ms = self.row.next_due_ms;
            if self.row.held.len() >= held_max {
                return skipped_ms.or(Some(due_ms));
            }
            let at_ms = self.fires_at(due_ms);
            if at_ms < missed_before_ms && self.row.held.len() >= successor.misfires_max as usize {
                skipped_ms = Some(due_ms);
                self.advance(missed_before_ms - 1);
            } else {
                self.row.held.push(HeldFiringRecord { due_ms, at_ms });
                self.advance(due_ms);
            }
        }
        skipped_ms
    }

    /// Pauses or resumes the schedule. The caller must then call `ScheduleHandler::plan` to update the next due time.
    pub fn set_paused(&mut self, paused: bool) {
        self.row.paused = paused;
        self.row.misfires = 0;
        if paused {
            self.row.held.clear();
        }
    }

    /// Removes the firings that are past their retention period from the history.
    pub fn prune_history(&mut self, now_ms: u64) {
        self.row.history.retain(|firing| firing.fired_ms >= now_ms.saturating_sub(SCHEDULE_KEPT_MS));
    }

    /// Returns the index of the first carried-over firing that should run at or before `now_ms`.
    pub fn due_held(&self, now_ms: u64) -> Option<usize> {
        self.row.held.iter().position(|held| held.at_ms <= now_ms).filter(|_| !self.has_reached_limit())
    }

    pub fn remove_held(&mut self, index: usize) {
        self.row.held.remove(index);
    }

    /// Returns the next due time and how late its firing is, if it should run at or before `now_ms`.
    pub fn due(&self, now_ms: u64) -> Option<(u64, u64)> {
        let due_ms = Some(self.row.next_due_ms).filter(|due_ms| *due_ms != 0 && !self.has_reached_limit())?;
        Some((due_ms, now_ms.checked_sub(self.fires_at(due_ms))?))
    }

    /// Moves on to the first due time after `after_ms`.
    pub fn advance(&mut self, after_ms: u64) {
        self.row.next_due_ms = self.next_after(after_ms).unwrap_or(0);
    }

    /// Takes back the misfire that a failed attempt has counted, if it was late.
    pub fn refund_misfire(&mut self) {
        self.row.misfires = self.row.misfires.saturating_sub(1);
    }

    /// Updates the misfire count for a firing that is overdue by `late_ms`. Returns whether to skip the firing.
    pub fn count_misfire(&mut self, late_ms: u64) -> bool {
        let mut misfires = self.row.misfires;
        let is_skipped = self.would_skip(&mut misfires, late_ms);
        self.row.misfires = misfires;
        is_skipped
    }

    /// Returns whether to skip a firing that is overdue by `late_ms`. Also updates `misfires`, the number of
    /// consecutive firings that ran despite exceeding the misfire threshold.
    pub fn would_skip(&self, misfires: &mut u32, late_ms: u64) -> bool {
        let definition = &self.row.definition;
        let is_missed = late_ms > definition.misfire_after_ms;
        if is_missed && *misfires >= definition.misfires_max {
            return true;
        }
        *misfires = if is_missed { *misfires + 1 } else { 0 };
        false
    }

    /// Returns the time to fast-forward to after the schedule missed its firing at `due_ms`. All firings up to and
    /// including the returned time are skipped.
    pub fn skips_to(&self, due_ms: u64, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.row.definition.misfire_after_ms).saturating_sub(1).max(due_ms)
    }

    /// Updates the schedule's counters for a firing, and appends the firing to the bounded history.
    pub fn record_firing(&mut self, firing: FiringRecord) {
        if self.is_retryable(&firing) {
            // Keep only the latest attempt, so that retries do not displace the rest of the history.
            self.row.history.pop_if(|last| (last.due_ms, last.problem) == (firing.due_ms, firing.problem));
        } else {
            *if firing.skipped { &mut self.row.skipped } else { &mut self.row.fired } += 1;
        }
        let history = &mut self.row.history;
        history.push(firing);
        let excess = history.len().saturating_sub(FIRINGS_MAX);
        history.drain(..excess);
    }

    /// Switches to another time zone database, and to the calendar that was compiled with it. Returns the time from
    /// which to recompute the next due time, or `None` if the next due time is unaffected.
    pub(super) fn switch_zones(
        &mut self,
        zones: &Arc<TimeZoneDatabase>,
        calendars: &Calendars,
        now_ms: u64,
    ) -> Option<u64> {
        let calendar = calendars.find(&self.row.definition.calendar);
        let has_same_rules = self.time_zone().is_none_or(|name| zones.has_same_rules(&self.zones, name));
        if has_same_rules && calendar.is_none_or(|calendar| self.uses(calendar)) {
            self.zones = Arc::clone(zones);
            return None;
        }

        let before = self.timetable().cloned();
        self.zones = Arc::clone(zones);
        self.calendar = calendar.cloned();
        self.timetable = OnceLock::new();
        match self.row.next_due_ms {
            _ if self.row.paused => None,
            0 => Some(now_ms),
            // Keep the current due time, because it has already passed. The schedule will fire after its jitter delay
            // or at the next timer tick.
            due_ms if due_ms <= now_ms => None,
            due_ms => Some(self.timetable()?.resumes_after(&before?, due_ms, now_ms)),
        }
    }

    /// Returns whether the schedule already follows this form of its calendar.
    pub(super) fn uses(&self, calendar: &Arc<Calendar>) -> bool {
        self.calendar.as_ref().is_some_and(|own| Arc::ptr_eq(own, calendar))
    }

    /// Switches to a changed calendar, so that an occurrence that it moves across the present fires exactly once. The
    /// caller must continue from the returned time.
    pub(super) fn switch_calendar(&mut self, compiled: &Arc<Calendar>, now_ms: u64) -> Option<Continuation> {
        let old = self.timetable()?.clone();
        let new = old.with_calendar(ScheduleCalendar { compiled: Arc::clone(compiled), settled: self.row.settled });
        let mut continuation = self.continuation(&old, &new, now_ms);

        if self.row.definition.moves_occurrences() && self.has_lost_last_due_time(&new) {
            self.row.settled = old.settled_at(continuation.after_ms);
        }
        let new = new.with_calendar(ScheduleCalendar { compiled: Arc::clone(compiled), settled: self.row.settled });
        if !self.row.paused && self.row.suspension.is_none() {
            let skipped_ms = self.hold_moved(&old, &new, continuation.after_ms, now_ms);
            continuation.skipped_ms = continuation.skipped_ms.or(skipped_ms);
        }

        self.calendar = Some(Arc::clone(compiled));
        self.timetable = OnceLock::from(Some(new));
        Some(continuation)
    }

    /// Returns the time after which `new` takes over from `old`. Saves the due firings if the two disagree about them.
    fn continuation(&mut self, old: &Timetable, new: &Timetable, now_ms: u64) -> Continuation {
        let definition = self.row.definition.clone();
        let due_ms = self.row.next_due_ms;
        let after = |after_ms| Continuation { after_ms, skipped_ms: None };
        if due_ms == 0 {
            return after(now_ms);
        }
        if due_ms > now_ms {
            // If the clock was set back, the due times before the planned one have fired.
            let is_ahead = next_due(&definition, old, now_ms).is_some_and(|next_ms| next_ms < due_ms);
            return after(if is_ahead { due_ms - 1 } else { now_ms });
        }

        let overdue = |timetable: &Timetable| -> Vec<u64> {
            let next = |after_ms: &u64| next_due(&definition, timetable, *after_ms);
            let due_times = std::iter::successors(next(&(due_ms - 1)), next);
            due_times.take_while(|next_ms| *next_ms <= now_ms).take(FIRINGS_HELD_MAX + 1).collect()
        };
        if overdue(old) == overdue(new) {
            return after(due_ms - 1);
        }
        Continuation { after_ms: now_ms, skipped_ms: self.hold_all(&definition, now_ms) }
    }

    /// Returns whether the latest firing is at a time at which `new` is not due, so that it may have moved its
    /// occurrence into the future.
    fn has_lost_last_due_time(&self, new: &Timetable) -> bool {
        let held = self.row.held.iter().map(|held| held.due_ms);
        let last_ms = self.row.history.iter().map(|firing| firing.due_ms).chain(held).max();
        // Manual triggers, whose due time is 0, may have displaced the regular firings.
        last_ms.is_some_and(|last_ms| !self.is_due_at(new, last_ms))
    }

    /// Saves the firings that `new` moves from after `after_ms` into the past, so that they run now. Omits those that
    /// merge with another firing under either timetable. Returns the first due time that exceeds the limit.
    fn hold_moved(&mut self, old: &Timetable, new: &Timetable, after_ms: u64, now_ms: u64) -> Option<u64> {
        for (old_ms, due_ms) in old.moved_into_the_past(new, after_ms) {
            let is_held = self.row.held.iter().any(|held| held.due_ms == due_ms);
            if is_held
                || !is_within_bounds(&self.row.definition, old_ms)
                || !is_within_bounds(&self.row.definition, due_ms)
            {
                continue;
            }

            if self.row.held.len() >= FIRINGS_HELD_MAX {
                return Some(due_ms);
            }
            self.row.held.push(HeldFiringRecord { due_ms, at_ms: now_ms });
        }
        None
    }

    fn is_due_at(&self, timetable: &Timetable, at_ms: u64) -> bool {
        at_ms > 0 && next_due(&self.row.definition, timetable, at_ms - 1) == Some(at_ms)
    }

    /// Returns the next due time, or 0 if there is none. The result is correct even if the clock was set back and this
    /// schedule has not been updated yet.
    pub fn next_due_ms(&self, clock: &Clock) -> u64 {
        self.due_after_rewind(clock).unwrap_or(self.row.next_due_ms)
    }

    /// Recomputes the next due time after the clock was set back. Returns `false` if the schedule is already up to
    /// date.
    pub(super) fn apply_rewind(&mut self, clock: &Clock) -> bool {
        let Some(due_ms) = self.due_after_rewind(clock) else { return false };
        self.row.next_due_ms = due_ms;
        self.row.planned_in = clock.epoch();
        true
    }

    fn due_after_rewind(&self, clock: &Clock) -> Option<u64> {
        let rewind = clock.pending_rewind()?;
        let is_pending = self.id >= rewind.replan_from && self.row.planned_in < clock.epoch() && !self.row.paused;
        is_pending.then(|| self.next_after_rewind(rewind.before_ms, rewind.after_ms).unwrap_or(0))
    }

    /// Returns the next due time after the clock was set back from `before_ms` to `after_ms`.
    ///
    /// The schedule resumes from `after_ms`, but does not repeat due times that it has already handled:
    ///
    /// - Due times that the history records as fired, or that were carried over from an earlier definition.
    /// - Due times between `before_ms` and the stored next due time. The schedule had already advanced past these
    ///   before the clock was set back, either this time or on an earlier occasion.
    fn next_after_rewind(&self, before_ms: u64, after_ms: u64) -> Option<u64> {
        let planned = Some(self.row.next_due_ms).filter(|due_ms| *due_ms != 0);
        // Keep the stored due time if it is not in the future, even after the clock was set back.
        if planned.is_some_and(|planned_ms| planned_ms <= after_ms) {
            return planned;
        }
        let surely_passed_ms = before_ms.saturating_sub(self.row.definition.misfire_after_ms)..;
        let mut next = self.next_after(after_ms);
        while let Some(due_ms) = next {
            if surely_passed_ms.contains(&due_ms) || planned.is_some_and(|planned_ms| planned_ms <= due_ms) {
                return planned;
            }
            let mut attempts = self.row.history.iter().filter(|firing| firing.due_ms == due_ms);
            let has_fired = attempts.any(|firing| !firing.skipped && !self.is_retryable(firing));
            if !has_fired && self.row.held.iter().all(|held| held.due_ms != due_ms) {
                return next;
            }
            next = self.next_after(due_ms);
        }
        planned
    }
}
