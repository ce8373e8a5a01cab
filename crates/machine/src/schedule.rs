//! Recurring publications.

mod expected;
mod firing;
mod line;

use std::sync::{Arc, OnceLock};

use crate::command::{ControlSchedule, DeclareSchedule, DeleteSchedule, Pattern, ScheduleControl, ScheduleDefinition};
use crate::key::{self, Timer, TimerKind};
use crate::limits::{FIRINGS_HELD_MAX, FIRINGS_MAX, SCHEDULE_KEPT_MS};
use crate::machine::{Machine, Step};
use crate::owner::{Good, Owner};
use crate::record::{self, FiringRecord, HeldFiringRecord, ScheduleRecord};
use crate::recurrence::{Timetable, jitter_of, next_due};
use crate::reply::{Refusal, Reply};
use crate::store::{Store, StoreError, Table};
use crate::zones::ZoneDatabase;

pub(crate) use expected::ScheduleTargets;
pub use firing::FiringOutcome;
pub(crate) use line::Line;

/// A schedule.
#[derive(Debug)]
pub(crate) struct Schedule {
    pub row: ScheduleRecord,
    /// The user who declared it last.
    pub owner: Owner,
    /// Those by which it is due.
    zones: Arc<ZoneDatabase>,
    /// Its times, read when they are first asked for: that takes some 100 us, and there may be many schedules.
    timetable: OnceLock<Option<Timetable>>,
}

impl Schedule {
    pub fn new(row: ScheduleRecord, owner: Owner, zones: Arc<ZoneDatabase>) -> Schedule {
        Schedule { row, owner, zones, timetable: OnceLock::new() }
    }

    pub fn next_after(&self, after_ms: u64) -> Option<u64> {
        next_due(&self.row.definition, self.timetable()?, after_ms)
    }

    fn timetable(&self) -> Option<&Timetable> {
        // It was readable when it was declared.
        self.timetable.get_or_init(|| timetable_of(&self.row.definition, &self.zones).ok()).as_ref()
    }

    /// The time zone that it follows; none if it is not due by the time of day.
    pub fn time_zone(&self) -> Option<&str> {
        match &self.row.definition.recurrence.pattern {
            Some(Pattern::Cron(cron)) => Some(&cron.time_zone),
            _ => None,
        }
    }

    /// Lets it be due by other zones. False if the rules of its own are the same.
    fn renew_zones(&mut self, zones: &Arc<ZoneDatabase>) -> bool {
        let agree = self.time_zone().is_none_or(|name| zones.agrees(&self.zones, name));
        self.zones = Arc::clone(zones);
        if !agree {
            self.timetable = OnceLock::new();
        }
        !agree
    }

    /// Whether its expression is in a grammar that not every node has known.
    fn has_grammar(&self) -> bool {
        matches!(&self.row.definition.recurrence.pattern, Some(Pattern::Cron(cron)) if cron.grammar > 0)
    }

    /// When a due time fires.
    pub fn fires_at(&self, id: u64, due_ms: u64) -> u64 {
        due_ms.saturating_add(jitter_of(id, due_ms, self.row.definition.jitter_ms))
    }

    /// Keeps a due time that has come and whose firing has not, before another definition takes the place of the one
    /// that it is of. Of too many, the oldest fires at once.
    fn hold(&mut self, id: u64, now_ms: u64) {
        let due_ms = self.row.next_due_ms;
        if due_ms == 0 || due_ms > now_ms {
            return;
        }
        let at_ms = self.fires_at(id, due_ms);
        self.row.held.push(HeldFiringRecord { due_ms, at_ms });
        let excess = self.row.held.len().saturating_sub(FIRINGS_HELD_MAX);
        for held in self.row.held.iter_mut().take(excess) {
            held.at_ms = held.at_ms.min(now_ms);
        }
    }

    /// The next due times, from the one that it waits for.
    pub fn upcoming(&self, next_due_ms: u64, limit: usize) -> Vec<u64> {
        let first = Some(next_due_ms).filter(|due_ms| *due_ms > 0);
        std::iter::successors(first, |due_ms| self.next_after(*due_ms)).take(limit).collect()
    }

    fn remember(&mut self, firing: FiringRecord) {
        let history = &mut self.row.history;
        history.push(firing);
        let excess = history.len().saturating_sub(FIRINGS_MAX);
        history.drain(..excess);
    }
}

fn timetable_of(definition: &ScheduleDefinition, zones: &ZoneDatabase) -> Result<Timetable, Refusal> {
    Timetable::new(&definition.recurrence, zones).map_err(|error| Refusal::BadRecurrence { reason: error.to_string() })
}

/// Whether two definitions do the same, in whatever grammar their expressions are written.
fn means_the_same(own: &ScheduleDefinition, other: &ScheduleDefinition) -> bool {
    let recurrence = other.recurrence.clone();
    let is_due_alike = own.recurrence.means_the_same(&recurrence);
    is_due_alike && ScheduleDefinition { recurrence, ..own.clone() } == *other
}

/// The first due times of a definition after a time, by these time zones.
pub fn preview(
    definition: &ScheduleDefinition,
    zones: &ZoneDatabase,
    after_ms: u64,
    limit: usize,
) -> Result<Vec<u64>, Refusal> {
    let timetable = timetable_of(definition, zones)?;
    let next = |after_ms: u64| next_due(definition, &timetable, after_ms);
    Ok(std::iter::successors(next(after_ms), |due_ms| next(*due_ms)).take(limit).collect())
}

impl Machine {
    /// Whether there is one that takes a node which knows grammars.
    pub(crate) fn has_schedule_with_grammar(&self) -> bool {
        self.schedules.values().any(Schedule::has_grammar)
    }
}

impl<S: Store> Step<'_, S> {
    pub fn declare_schedule(&mut self, command: DeclareSchedule) -> Reply {
        let DeclareSchedule { schedule: name, definition, replace, rules, owner } = command;
        let owner = self.machine.owners.find(&owner);
        let existing = self.machine.schedule_names.get(&name).copied();
        if let Some((id, schedule)) = existing.and_then(|id| Some((id, self.machine.schedules.get(&id)?))) {
            if schedule.row.definition == definition
                || rules > 0 && means_the_same(&schedule.row.definition, &definition)
            {
                // It may have been the schedule of somebody who is gone, and fires again from now on.
                if self.give_schedule(id, owner) {
                    self.write_schedule(id);
                }
                return Reply::ScheduleDeclared { created: false };
            }
            if !replace {
                return Reply::Refused(Refusal::ScheduleDiffers { schedule: name });
            }
        } else if let Err(refusal) = self.machine.owners.check(&owner, Good::Schedules, 1) {
            return Reply::Refused(refusal);
        }
        let before = existing.and_then(|id| self.machine.schedules.get(&id)).filter(|it| it.row.owner == owner.name());
        let more = definition.memory_bytes().saturating_sub(before.map_or(0, |it| it.row.definition.memory_bytes()));
        if let Err(refusal) =
            timetable_of(&definition, &self.machine.zones).and_then(|_| self.machine.check_definition(&owner, more))
        {
            return Reply::Refused(refusal);
        }
        let id = existing.unwrap_or_else(|| self.new_schedule(&name));
        // What a setting of machine time left to do comes first: what it waits for by now may be held.
        self.adopt_plan(id);
        self.leave_line(id);
        let now_ms = self.now_ms();
        let row = match self.machine.schedules.remove(&id) {
            Some(mut before) => {
                self.machine.schedule_targets.remove(id, &before.row.definition);
                if rules > 0 {
                    before.hold(id, now_ms);
                }
                self.machine.owners.remove_schedule(&before.owner, &before.row.definition);
                ScheduleRecord { definition, misfires: 0, ..before.row }
            }
            None => ScheduleRecord { name, definition, created_at_ms: now_ms, ..ScheduleRecord::default() },
        };
        self.machine.owners.add_schedule(&owner, &row.definition);
        let row = ScheduleRecord { owner: owner.name().to_owned(), ..row };
        self.machine.schedule_targets.add(id, &row.definition);
        let zones = Arc::clone(&self.machine.zones);
        self.machine.schedules.insert(id, Schedule::new(row, owner, zones));
        self.plan(id, now_ms);
        Reply::ScheduleDeclared { created: existing.is_none() }
    }

    /// Notes whose a schedule is from now on. False if it was his before.
    fn give_schedule(&mut self, id: u64, owner: Owner) -> bool {
        let Some(schedule) = self.machine.schedules.get_mut(&id) else { return false };
        if schedule.row.owner == owner.name() {
            return false;
        }
        self.machine.owners.remove_schedule(&schedule.owner, &schedule.row.definition);
        self.machine.owners.add_schedule(&owner, &schedule.row.definition);
        self.machine.line.remove(id, &schedule.row);
        schedule.row.owner = owner.name().to_owned();
        self.machine.line.add(id, &schedule.row);
        schedule.owner = owner;
        true
    }

    fn new_schedule(&mut self, name: &str) -> u64 {
        self.machine.meta.last_schedule += 1;
        let id = self.machine.meta.last_schedule;
        self.machine.schedule_names.insert(name.to_owned(), id);
        id
    }

    pub fn delete_schedule(&mut self, command: &DeleteSchedule) -> Reply {
        let Some(id) = self.machine.schedule_names.get(&command.schedule).copied() else {
            return Reply::Refused(Refusal::ScheduleNotFound { schedule: command.schedule.clone() });
        };
        self.drop_schedule(id);
        Reply::Done
    }

    fn drop_schedule(&mut self, id: u64) {
        if let Some(schedule) = self.machine.schedules.remove(&id) {
            self.machine.owners.remove_schedule(&schedule.owner, &schedule.row.definition);
            self.machine.schedule_names.remove(&schedule.row.name);
            self.machine.line.remove(id, &schedule.row);
            self.machine.schedule_targets.remove(id, &schedule.row.definition);
            self.cancel_schedule_timer(id, schedule.row.timer_ms, schedule.row.timer_in_windows);
            self.store.delete(Table::Schedules, &key::id(id));
        }
    }

    pub fn control_schedule(&mut self, command: &ControlSchedule) -> Result<Reply, StoreError> {
        let id = self.machine.schedule_names.get(&command.schedule).copied();
        let Some((id, schedule)) = id.and_then(|id| Some((id, self.machine.schedules.get_mut(&id)?))) else {
            return Ok(Reply::Refused(Refusal::ScheduleNotFound { schedule: command.schedule.clone() }));
        };
        match command.control() {
            ScheduleControl::Trigger => {
                let firing = self.fire(id, 0)?;
                self.write_schedule(id);
                return Ok(Reply::Triggered { firing });
            }
            ScheduleControl::Pause => {
                schedule.row.paused = true;
                schedule.row.held.clear();
            }
            // Resuming what was not paused changes no plan.
            ScheduleControl::Resume if !schedule.row.paused => return Ok(Reply::Done),
            ScheduleControl::Resume => schedule.row.paused = false,
        }
        schedule.row.misfires = 0;
        self.plan(id, self.now_ms());
        Ok(Reply::Done)
    }

    /// Lets a schedule be due by the zones that are in force now. What it was to fire before and what it is to fire now,
    /// 0: nothing; none if that is the same.
    pub fn follow_zones(&mut self, id: u64) -> Option<(u64, u64)> {
        // What a setting of machine time left to do comes first.
        self.replan(id);
        let now_ms = self.now_ms();
        let zones = Arc::clone(&self.machine.zones);
        let schedule = self.machine.schedules.get_mut(&id)?;
        let before = Arc::clone(&schedule.zones);
        let before_ms = schedule.row.next_due_ms;
        if !schedule.renew_zones(&zones) || schedule.row.paused {
            return None;
        }
        let after_ms = match before_ms {
            0 => now_ms,
            // It has come, and only its jitter is waited for, or the release.
            due_ms if due_ms <= now_ms => return None,
            due_ms => {
                let recurrence = &schedule.row.definition.recurrence;
                schedule.timetable()?.resumes_after(recurrence, &before, due_ms, now_ms)
            }
        };
        // What stays as it was is not written.
        let next_ms = schedule.next_after(after_ms).unwrap_or(0);
        if next_ms == before_ms {
            return None;
        }
        self.plan(id, after_ms);
        Some((before_ms, next_ms))
    }

    /// Sets a schedule's next due time to the first one after a time, and its timer.
    pub fn plan(&mut self, id: u64, after_ms: u64) {
        self.note_planned(id);
        let elapsed_ms = self.elapsed_ms();
        let Some(schedule) = self.machine.schedules.get_mut(&id) else { return };
        let next = if schedule.row.paused { None } else { schedule.next_after(after_ms) };
        schedule.row.next_due_ms = next.unwrap_or(0);
        let next_at_ms = next.map(|due_ms| schedule.fires_at(id, due_ms));
        let held_at_ms = schedule.row.held.iter().map(|held| held.at_ms).min();
        let fires_at_ms = next_at_ms.into_iter().chain(held_at_ms).min();
        let at_ms = match fires_at_ms {
            Some(at_ms) => at_ms,
            None if schedule.row.paused => 0,
            // Nothing will happen any more: it is dropped.
            None => elapsed_ms.saturating_add(SCHEDULE_KEPT_MS),
        };
        self.set_timer(id, at_ms, fires_at_ms.is_none());
    }

    /// Sets when a schedule's timer fires, at once if that has passed; 0: never. A window is in elapsed time.
    fn set_timer(&mut self, id: u64, at_ms: u64, is_window: bool) {
        let now_ms = if is_window { self.elapsed_ms() } else { self.now_ms() };
        // Timers stand in the future, so that none is put where the timer service has been.
        let at_ms = if at_ms == 0 { 0 } else { at_ms.max(now_ms.saturating_add(1)) };
        self.put_schedule_timer(id, at_ms, is_window);
    }

    /// Sets a schedule's timer in place of the one it has, or of its place in line.
    pub fn put_schedule_timer(&mut self, id: u64, at_ms: u64, is_window: bool) {
        self.leave_line(id);
        let in_windows = self.has_windows() && is_window && at_ms > 0;
        let Some(schedule) = self.machine.schedules.get_mut(&id) else { return };
        let before_ms = std::mem::replace(&mut schedule.row.timer_ms, at_ms);
        let was_in_windows = std::mem::replace(&mut schedule.row.timer_in_windows, in_windows);
        self.cancel_schedule_timer(id, before_ms, was_in_windows);
        if at_ms > 0 && is_window {
            self.put_window(schedule_timer(id, at_ms), bytes::Bytes::new());
        } else if at_ms > 0 {
            self.put_timer(schedule_timer(id, at_ms), bytes::Bytes::new());
        }
        self.write_schedule(id);
    }

    pub fn write_schedule(&mut self, id: u64) {
        if let Some(schedule) = self.machine.schedules.get(&id) {
            self.store.put(Table::Schedules, &key::id(id), record::encode(&schedule.row));
        }
    }
}

pub(crate) fn schedule_timer(id: u64, at_ms: u64) -> Timer {
    Timer { at_ms, kind: TimerKind::Schedule, queue: id, sequence: 0 }
}
