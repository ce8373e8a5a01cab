//! All schedules of a namespace, with their indexes and timers.

pub(crate) mod active_tzdb;
pub(crate) mod schedule;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use self::schedule::Schedule;
use super::calendars::Calendars;
use super::clock::Clock;
use super::timers::Timers;
use super::user_quotas::{Resource, UserQuotas};
use crate::command::{DeclareSchedule, Owner, Suspension};
use crate::limits::SCHEDULE_KEPT_MS;
use crate::record::{MovedSchedule, ScheduleRecord};
use crate::refusal::Refusal;
use crate::store::{Store, Table, Timer, TimerKind, key};
use crate::time_zones::TimeZoneDatabase;

/// A set of `(target queue, schedule ID)` pairs. The queue is `None` if the schedule publishes to an exchange.
type TargetIndex = BTreeSet<(Option<String>, u64)>;

/// All schedules, indexed by ID, name and target. This type also tracks which schedules are pending, meaning that they
/// are due but have not fired yet.
///
/// `schedules[id]` and [`Schedules::modify`] panic if the ID is unknown.
#[derive(Debug, Default)]
pub(crate) struct Schedules {
    by_id: BTreeMap<u64, Schedule>,
    by_name: BTreeMap<String, u64>,
    targets: TargetIndex,
    /// A `(message ID hash, schedule ID)` pair for each schedule whose run can be replaced in a delayed exchange.
    replaceable: BTreeSet<(u64, u64)>,
    /// A `(calendar, schedule ID)` pair for each schedule that has a calendar.
    calendars: BTreeSet<(String, u64)>,
    /// For each user, the schedules that are waiting to fire, as `(waiting since, schedule ID)`.
    pending: BTreeMap<String, BTreeSet<(u64, u64)>>,
    /// The entries of `targets` for the schedules that a suspension has paused.
    forbidden: TargetIndex,
    /// The entries of `targets` for the schedules whose failed firing awaits a retry.
    retrying: TargetIndex,
}

impl std::ops::Index<u64> for Schedules {
    type Output = Schedule;

    fn index(&self, id: u64) -> &Schedule {
        &self.by_id[&id]
    }
}

impl Schedules {
    pub fn by_id(&self) -> &BTreeMap<u64, Schedule> {
        &self.by_id
    }

    pub fn names(&self) -> &BTreeMap<String, u64> {
        &self.by_name
    }

    /// Returns a schedule's ID, or an error if the schedule does not exist.
    pub fn resolve(&self, name: &str) -> Result<u64, Refusal> {
        self.by_name.get(name).copied().ok_or_else(|| Refusal::ScheduleNotFound { schedule: name.to_owned() })
    }

    /// Returns a mutable reference to a schedule. The caller must write any changes to the store.
    pub fn modify(&mut self, id: u64) -> &mut Schedule {
        self.by_id.get_mut(&id).expect("a stored schedule ID should refer to an existing schedule")
    }

    /// Returns the schedules that publish directly to `queue`. If `queue` is `None`, returns the schedules that publish
    /// to an exchange.
    pub fn targeting(&self, queue: Option<&str>) -> impl Iterator<Item = &Schedule> {
        self.find(&self.targets, queue)
    }

    /// Like [`Self::targeting`], but returns only the schedules that a suspension has paused.
    pub fn forbidden_targeting(&self, queue: Option<&str>) -> impl Iterator<Item = &Schedule> {
        self.find(&self.forbidden, queue)
    }

    /// Returns whether a schedule that publishes directly to `queue` is suspended, or is retrying a failed firing.
    pub fn has_failing(&self, queue: &str) -> bool {
        self.forbidden_targeting(Some(queue)).chain(self.find(&self.retrying, Some(queue))).next().is_some()
    }

    fn find<'a>(&'a self, index: &'a TargetIndex, queue: Option<&str>) -> impl Iterator<Item = &'a Schedule> {
        let target = queue.map(str::to_owned);
        index.range((target.clone(), 0)..=(target, u64::MAX)).map(|(_, id)| &self[*id])
    }

    /// Returns the schedules that skip overlapping runs, and that publish this message ID hash to an exchange.
    pub fn replaceable_by(&self, hash: u64) -> impl Iterator<Item = u64> {
        self.replaceable.range((hash, 0)..=(hash, u64::MAX)).map(|(_, id)| *id)
    }

    /// Returns the schedules that name a calendar, in ID order.
    pub fn with_calendar(&self, calendar: &str) -> impl Iterator<Item = &Schedule> {
        self.calendars.range((calendar.to_owned(), 0)..=(calendar.to_owned(), u64::MAX)).map(|(_, id)| &self[*id])
    }

    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    pub fn pending_count(&self) -> usize {
        self.pending.values().map(BTreeSet::len).sum()
    }

    pub fn forbidden_count(&self) -> usize {
        self.forbidden.len()
    }

    /// Records whether a suspension has paused a schedule. The caller must write the schedule to the store.
    pub fn set_forbidden(&mut self, id: u64, forbidden: bool) {
        self.modify(id).row.forbidden = forbidden;
        let entry = target(&self[id]);
        if forbidden {
            self.forbidden.insert(entry);
        } else {
            self.forbidden.remove(&entry);
        }
    }

    /// Records why a schedule must not fire. The caller must write the schedule to the store.
    pub fn set_suspension(&mut self, id: u64, suspension: Option<Suspension>) {
        self.modify(id).row.suspension = suspension.map(i32::from);
    }

    /// Returns the next schedule to fire. Users are served round-robin based on the counter `turn`, and each user's
    /// longest-waiting schedule fires first.
    pub fn next_pending(&self, turn: u64) -> Option<u64> {
        let place = turn.checked_rem(self.pending.len() as u64)?;
        self.pending.values().nth(place as usize)?.first().map(|(_, id)| *id)
    }

    /// Marks a schedule as waiting to fire. Called when the schedule's timer expires.
    pub fn defer(&mut self, store: &mut impl Store, id: u64, since_ms: u64) {
        let row = &mut self.modify(id).row;
        row.timer_ms = 0;
        row.timer_in_windows = false;
        row.pending_since_ms = since_ms;
        self.index_pending(id);
        self[id].write(store);
    }

    /// Prepares a schedule for firing by clearing its timer and pending state.
    pub fn activate(&mut self, clock: &Clock, id: u64) -> &mut Schedule {
        self.unindex_pending(id);
        let schedule = self.modify(id);
        schedule.row.timer_ms = 0;
        schedule.row.timer_in_windows = false;
        schedule.row.pending_since_ms = 0;
        schedule.apply_rewind(clock);
        schedule
    }

    /// If the schedule has finished, marks its retention timer as migrated to `Table::Windows` and returns `true`. The
    /// timers of unfinished schedules are not migrated.
    pub fn claim_window(&mut self, store: &mut impl Store, id: u64) -> bool {
        let Some(schedule) = self.by_id.get_mut(&id).filter(|schedule| schedule.is_finished()) else { return false };
        schedule.row.timer_in_windows = true;
        schedule.write(store);
        true
    }

    /// Adds a schedule to all indexes and counts it against its owner's quota.
    pub(super) fn link(&mut self, quotas: &mut UserQuotas, schedule: Schedule) {
        let id = schedule.id;
        let owner = quotas.account(&schedule.row.owner);
        quotas.add(&owner, Resource::Schedules, 1);
        quotas.add(&owner, Resource::DefinitionBytes, schedule.row.definition.memory_bytes());
        self.by_name.insert(schedule.row.name.clone(), id);
        self.targets.insert(target(&schedule));
        self.replaceable.extend(replaceable(&schedule));
        self.calendars.extend(calendar_entry(&schedule));
        self.forbidden.extend(schedule.row.forbidden.then(|| target(&schedule)));
        self.by_id.insert(id, schedule);
        self.index_pending(id);
        self.index_retrying(id);
    }

    /// Removes a schedule from all indexes and releases its quota. This is the inverse of [`Self::link`].
    fn unlink(&mut self, quotas: &mut UserQuotas, id: u64) -> Option<Schedule> {
        self.unindex_pending(id);
        let schedule = self.by_id.remove(&id)?;
        let owner = quotas.account(&schedule.row.owner);
        quotas.remove(&owner, Resource::Schedules, 1);
        quotas.remove(&owner, Resource::DefinitionBytes, schedule.row.definition.memory_bytes());
        self.forbidden.remove(&target(&schedule));
        self.retrying.remove(&target(&schedule));
        self.by_name.remove(&schedule.row.name);
        self.targets.remove(&target(&schedule));
        if let Some(entry) = replaceable(&schedule) {
            self.replaceable.remove(&entry);
        }
        if let Some(entry) = calendar_entry(&schedule) {
            self.calendars.remove(&entry);
        }
        Some(schedule)
    }

    fn index_retrying(&mut self, id: u64) {
        let schedule = &self.by_id[&id];
        if schedule.row.backoff_ms > 0 {
            self.retrying.insert(target(schedule));
        } else if !self.retrying.is_empty() {
            self.retrying.remove(&target(schedule));
        }
    }

    fn index_pending(&mut self, id: u64) {
        let row = &self.by_id[&id].row;
        if row.pending_since_ms > 0 {
            self.pending.entry(row.owner.clone()).or_default().insert((row.pending_since_ms, id));
        }
    }

    fn unindex_pending(&mut self, id: u64) {
        let Some(Schedule { row, .. }) = self.by_id.get(&id) else { return };
        let Some(pending) = self.pending.get_mut(&row.owner) else { return };
        pending.remove(&(row.pending_since_ms, id));
        if pending.is_empty() {
            self.pending.remove(&row.owner);
        }
    }
}

/// A handler that modifies schedules while keeping their stored records, indexes, timers and quotas consistent.
pub(crate) struct ScheduleHandler<'a, S> {
    pub store: &'a mut S,
    pub clock: &'a Clock,
    pub zones: &'a Arc<TimeZoneDatabase>,
    pub calendars: &'a Calendars,
    pub schedules: &'a mut Schedules,
    pub timers: &'a mut Timers,
    pub quotas: &'a mut UserQuotas,
}

impl<S: Store> ScheduleHandler<'_, S> {
    /// Creates a schedule or replaces its definition, and then computes its next due time. Returns the first due time
    /// that the replacement skips, which the caller must report.
    pub fn put(&mut self, id: u64, command: DeclareSchedule) -> Option<u64> {
        let DeclareSchedule { schedule: name, definition, owner, owner_id, version, .. } = command;
        let now_ms = self.clock.now_ms();
        let mut after_ms = now_ms;
        let mut skipped_ms = None;
        let row = match self.schedules.unlink(self.quotas, id) {
            Some(mut before) => {
                // If the clock was set back, recompute the next due time first. Otherwise, an outdated due time would
                // be held.
                before.apply_rewind(self.clock);
                if definition.has_same_due_times(&before.row.definition) {
                    after_ms = before.hold_next(now_ms);
                } else {
                    skipped_ms = before.hold_all(&definition, now_ms);
                    before.row.settled = None;
                }
                if !definition.continues_count_of(&before.row.definition) {
                    before.row.counted = 0;
                }
                if !definition.skip_overlapping {
                    before.row.last_run.clear();
                }
                if before.row.owner != owner || before.row.owner_id != owner_id {
                    before.row.transferred_at_ms = now_ms;
                }
                ScheduleRecord { definition, owner, owner_id, misfires: 0, suspension: None, ..before.row }
            }
            None => ScheduleRecord {
                name,
                definition,
                owner,
                owner_id,
                version,
                created_at_ms: now_ms,
                ..ScheduleRecord::default()
            },
        };
        self.schedules.link(self.quotas, Schedule::new(id, row, Arc::clone(self.zones), self.calendars));
        self.plan(id, after_ms);
        skipped_ms
    }

    /// Transfers a schedule to another user.
    pub fn set_owner(&mut self, id: u64, owner: Owner) {
        let Some(mut schedule) = self.schedules.unlink(self.quotas, id) else { return };
        schedule.row.owner = owner.name;
        schedule.row.owner_id = owner.id;
        schedule.row.transferred_at_ms = self.clock.now_ms();
        schedule.write(self.store);
        self.schedules.link(self.quotas, schedule);
    }

    pub fn remove(&mut self, id: u64) {
        let Some(Schedule { row, .. }) = self.schedules.unlink(self.quotas, id) else { return };
        self.timers.cancel(self.store, schedule_timer(id, row.timer_ms), row.timer_in_windows);
        self.store.delete(Table::Schedules, &key::id(id));
    }

    /// Advances a schedule to its first due time after `after_ms`, sets its timer, and writes the schedule to the
    /// store.
    pub fn plan(&mut self, id: u64, after_ms: u64) {
        let schedule = &self.schedules[id];
        let is_stopped = schedule.row.paused || schedule.row.suspension.is_some();
        self.set_next_due(id, if is_stopped { None } else { schedule.next_after(after_ms) });
    }

    /// Like [`Self::plan`], but takes the next due time instead of computing it.
    pub fn set_next_due(&mut self, id: u64, due_ms: Option<u64>) {
        let schedule = self.schedules.modify(id);
        schedule.row.planned_in = self.clock.epoch();
        schedule.row.next_due_ms = due_ms.unwrap_or(0);
        schedule.row.backoff_ms = 0;
        if schedule.has_reached_limit() {
            // Set no retention timer. If the schedule were deleted, the next unchanged declaration would restart it.
            schedule.row.held.clear();
            return self.set_timer(id, 0, false);
        }
        match schedule.next_firing_ms() {
            // Make sure that the deadline is in the future. Each timer scan resumes where the previous one stopped, so
            // it could miss a timer that is set in the past.
            Some(at_ms) => self.set_timer(id, at_ms.max(self.clock.now_ms().saturating_add(1)), false),
            None if schedule.row.paused => self.set_timer(id, 0, false),
            None => self.set_timer(id, self.clock.deadline_after(SCHEDULE_KEPT_MS), true),
        }
    }

    /// Sets a schedule's timer for the retry of a failed firing, which stays due.
    pub fn retry_later(&mut self, id: u64) {
        let schedule_count = self.schedules.by_id.len() as u64;
        let at_ms = self.schedules.modify(id).back_off(self.clock.now_ms(), schedule_count);
        self.set_timer(id, at_ms, false);
    }

    /// Updates a schedule's next due time and its timer after the clock has been set back.
    pub fn replan(&mut self, id: u64) {
        let schedule = self.schedules.modify(id);
        if !schedule.apply_rewind(self.clock) {
            return;
        }
        // The schedule has finished, so leave its retention timer unchanged.
        let Some(at_ms) = schedule.next_firing_ms() else { return schedule.write(self.store) };
        // If the timer is already due, rewind the timer scan position so that timers still fire in order.
        if at_ms <= self.clock.now_ms() {
            self.timers.rewind(at_ms);
        }
        self.set_timer(id, at_ms, false);
    }

    /// Switches a schedule to the current time zone database. If the next due time changes, returns the old and new
    /// times.
    pub fn switch_zones(&mut self, id: u64) -> Option<MovedSchedule> {
        self.replan(id);
        let schedule = self.schedules.modify(id);
        let from_ms = schedule.switch_zones(self.zones, self.calendars, self.clock.now_ms())?;
        let before_ms = schedule.row.next_due_ms;
        let after_ms = schedule.next_after(from_ms).unwrap_or(0);
        if after_ms == before_ms {
            return None;
        }
        self.plan(id, from_ms);
        Some(MovedSchedule { schedule: self.schedules[id].row.name.clone(), before_ms, after_ms })
    }

    /// Switches a schedule to the current form of its calendar. Returns the first due time that this skips, which the
    /// caller must report.
    pub fn switch_calendar(&mut self, id: u64) -> Option<u64> {
        let calendars = self.calendars;
        let schedule = &self.schedules[id];
        let compiled = calendars.find(&schedule.row.definition.calendar).filter(|compiled| !schedule.uses(compiled))?;
        self.replan(id);

        let schedule = self.schedules.modify(id);
        let planned_ms = schedule.row.next_due_ms;
        let held_count = schedule.row.held.len();
        let settled = schedule.row.settled;
        let continuation = schedule.switch_calendar(compiled, self.clock.now_ms())?;

        // An unaffected schedule keeps its timer, its backoff and its place among the pending ones.
        let is_stopped = schedule.row.paused || schedule.row.suspension.is_some();
        let next_ms = if is_stopped { None } else { schedule.next_after(continuation.after_ms) };
        if next_ms.unwrap_or(0) != planned_ms || schedule.row.held.len() != held_count {
            self.set_next_due(id, next_ms);
        } else if schedule.row.settled != settled {
            schedule.write(self.store);
        }
        continuation.skipped_ms
    }

    /// Sets a schedule's timer to `at_ms`, or cancels the timer if `at_ms` is 0. Also clears the schedule's pending
    /// state and writes the schedule to the store.
    fn set_timer(&mut self, id: u64, at_ms: u64, is_window: bool) {
        self.schedules.unindex_pending(id);
        self.schedules.index_retrying(id);
        let row = &mut self.schedules.modify(id).row;
        self.timers.cancel(self.store, schedule_timer(id, row.timer_ms), row.timer_in_windows);
        row.timer_ms = at_ms;
        row.pending_since_ms = 0;
        row.timer_in_windows = is_window && self.timers.has_window_table();
        if is_window {
            self.timers.put_window(self.store, schedule_timer(id, at_ms), Bytes::new().into());
        } else if at_ms > 0 {
            self.timers.put(self.store, schedule_timer(id, at_ms), Bytes::new());
        }
        self.schedules[id].write(self.store);
    }
}

fn schedule_timer(id: u64, at_ms: u64) -> Timer {
    Timer { at_ms, kind: TimerKind::Schedule, queue: id, sequence: 0 }
}

fn replaceable(schedule: &Schedule) -> Option<(u64, u64)> {
    let definition = &schedule.row.definition;
    let message_id = &definition.message.content.message_id;
    (definition.skip_overlapping && !definition.message.exchange.is_empty() && !message_id.is_empty())
        .then(|| (key::hash(message_id), schedule.id))
}

fn calendar_entry(schedule: &Schedule) -> Option<(String, u64)> {
    let calendar = &schedule.row.definition.calendar;
    (!calendar.is_empty()).then(|| (calendar.clone(), schedule.id))
}

fn target(schedule: &Schedule) -> (Option<String>, u64) {
    let message = &schedule.row.definition.message;
    (message.exchange.is_empty().then(|| message.routing_key.clone()), schedule.id)
}
