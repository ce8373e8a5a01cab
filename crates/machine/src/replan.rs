//! Planning schedules anew after machine time was set back.
//!
//! A due time that has fired does not fire again, as far as can be known: those that the history shows, and those of the
//! last `misfire_after` before the setting, of which none can have been skipped. From there up to the one that it waits
//! for it has passed over all, if not now then when time was set back before. All others after the new machine time are
//! due again.

use crate::machine::{Machine, Step};
use crate::schedule::{Schedule, schedule_timer};
use crate::store::Store;

impl Schedule {
    /// What it waits for once machine time was set back from `before_ms` to `after_ms`.
    fn next_after_setting(&self, before_ms: u64, after_ms: u64) -> Option<u64> {
        let planned = Some(self.row.next_due_ms).filter(|due_ms| *due_ms != 0);
        // It has not fired yet, and is due already.
        if planned.is_some_and(|planned_ms| planned_ms <= after_ms) {
            return planned;
        }
        let surely_passed_ms = before_ms.saturating_sub(self.row.definition.misfire_after_ms)..;
        let mut next = self.next_after(after_ms);
        while let Some(due_ms) = next {
            if surely_passed_ms.contains(&due_ms) || planned.is_some_and(|planned_ms| planned_ms <= due_ms) {
                return planned;
            }
            let has_fired = self.row.history.iter().any(|firing| firing.due_ms == due_ms && !firing.skipped);
            if !has_fired {
                return next;
            }
            next = self.next_after(due_ms);
        }
        planned
    }

    /// When it fires next; 0: it is not due any more.
    fn fires_next_at(&self, id: u64) -> u64 {
        let next = Some(self.row.next_due_ms).filter(|due_ms| *due_ms != 0);
        let next_at_ms = next.map(|due_ms| self.fires_at(id, due_ms));
        let held_at_ms = self.row.held.iter().map(|held| held.at_ms);
        next_at_ms.into_iter().chain(held_at_ms).min().unwrap_or(0)
    }
}

impl Machine {
    /// What a schedule waits for, also if it is still to be planned anew; 0: nothing.
    pub(crate) fn next_due_of(&self, id: u64, schedule: &Schedule) -> u64 {
        match &self.meta.time {
            Some(time) if self.is_unplanned(id, schedule) => {
                schedule.next_after_setting(time.before_ms, time.after_ms).unwrap_or(0)
            }
            _ => schedule.row.next_due_ms,
        }
    }

    /// True if a schedule is still to be planned anew.
    fn is_unplanned(&self, id: u64, schedule: &Schedule) -> bool {
        let Some(time) = &self.meta.time else { return false };
        let is_before = time.replan_from == 0 || id < time.replan_from;
        !is_before && schedule.row.planned_in < time.settings && !schedule.row.paused
    }
}

impl<S: Store> Step<'_, S> {
    /// Plans a schedule anew and sets its timer, if that is still to be done.
    pub fn replan(&mut self, id: u64) {
        if !self.adopt_plan(id) {
            return;
        }
        let Some(schedule) = self.machine.schedules.get(&id) else { return };
        let at_ms = schedule.fires_next_at(id);
        if at_ms == 0 {
            // It is kept for what is left of its time.
            self.write_schedule(id);
            return;
        }
        // It may be due by now: then it fires in its turn, and not as one that was put where the timer service has been.
        if at_ms <= self.now_ms() {
            self.open_the_past(at_ms);
        }
        self.put_schedule_timer(id, at_ms, false);
    }

    /// Gives a schedule the due time that it has since machine time was set back. False: that was done before.
    pub fn adopt_plan(&mut self, id: u64) -> bool {
        let Some(schedule) = self.machine.schedules.get(&id) else { return false };
        if !self.machine.is_unplanned(id, schedule) {
            return false;
        }
        let next_due_ms = self.machine.next_due_of(id, schedule);
        self.note_planned(id);
        if let Some(schedule) = self.machine.schedules.get_mut(&id) {
            schedule.row.next_due_ms = next_due_ms;
        }
        true
    }

    /// Notes that a schedule's plan is that of the present machine time.
    pub fn note_planned(&mut self, id: u64) {
        let settings = self.machine.meta.time.as_ref().map_or(0, |time| time.settings);
        if let Some(schedule) = self.machine.schedules.get_mut(&id) {
            schedule.row.planned_in = settings;
        }
    }

    /// Notes that the timer of a schedule that is only kept stands among those in elapsed time.
    pub fn note_moved_timer(&mut self, id: u64) {
        if let Some(schedule) = self.machine.schedules.get_mut(&id) {
            schedule.row.timer_in_windows = true;
            self.write_schedule(id);
        }
    }

    /// Deletes a schedule's timer, from the table that it stands in.
    pub fn cancel_schedule_timer(&mut self, id: u64, at_ms: u64, in_windows: bool) {
        self.cancel_window(schedule_timer(id, at_ms), in_windows);
    }
}
