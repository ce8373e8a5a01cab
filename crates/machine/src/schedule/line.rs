//! Schedules that are due and wait for their turn.
//!
//! Timers fire in order of time. Were schedules to fire right there, however many they are, one user's could keep the delayed messages of
//! all others behind them for ever. So a release step fires a few, and puts the others in line, which takes their timers out of the way.
//! The line is worked off by commands of its own, and there the users take turns.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::FireSchedules;
use crate::key::Timer;
use crate::limits::FIRINGS_LOOKS_MAX;
use crate::machine::{Machine, Step};
use crate::record::ScheduleRecord;
use crate::reply::Reply;
use crate::store::{Store, StoreError};

/// Of each user who has any in line: since when, and the schedule's id. It follows from their rows.
#[derive(Debug, Default)]
pub(crate) struct Line(BTreeMap<String, BTreeSet<(u64, u64)>>);

impl Line {
    /// Takes a schedule in, if its row says that it stands in line.
    pub fn add(&mut self, id: u64, row: &ScheduleRecord) {
        if row.in_line_since_ms > 0 {
            self.0.entry(row.owner.clone()).or_default().insert((row.in_line_since_ms, id));
        }
    }

    /// Before its row is changed, or goes.
    pub fn remove(&mut self, id: u64, row: &ScheduleRecord) {
        if let Some(own) = self.0.get_mut(&row.owner) {
            own.remove(&(row.in_line_since_ms, id));
            if own.is_empty() {
                self.0.remove(&row.owner);
            }
        }
    }

    /// The one that has waited longest, of the user whose turn it is.
    fn first(&self, turn: u64) -> Option<u64> {
        let place = turn.checked_rem(self.0.len() as u64)?;
        self.0.values().nth(place as usize)?.first().map(|(_, id)| *id)
    }
}

impl Machine {
    /// True while [`FireSchedules`] is wanted.
    pub fn has_schedules_in_line(&self) -> bool {
        !self.line.0.is_empty()
    }

    /// How many schedules are due and wait for their turn.
    pub fn schedules_in_line(&self) -> usize {
        self.line.0.values().map(BTreeSet::len).sum()
    }
}

impl<S: Store> Step<'_, S> {
    /// A schedule's timer has fired, and is gone.
    pub fn fire_or_line_up(&mut self, timer: Timer) -> Result<(), StoreError> {
        let has_to_wait = self.machine.has_schedules_in_line() || self.spent_on_firings >= FIRINGS_LOOKS_MAX;
        // One that is only kept for a while fires nothing.
        if !has_to_wait || !self.machine.has_turns() || self.is_window(timer) {
            return self.fire_schedule(timer.queue);
        }
        if let Some(schedule) = self.machine.schedules.get_mut(&timer.queue) {
            let row = &mut schedule.row;
            (row.timer_ms, row.timer_in_windows, row.in_line_since_ms) = (0, false, timer.at_ms);
            self.machine.line.add(timer.queue, row);
            self.write_schedule(timer.queue);
        }
        Ok(())
    }

    pub fn fire_schedules(&mut self, command: &FireSchedules) -> Result<Reply, StoreError> {
        let (mut turn, before) = (command.turn, self.spent_on_firings);
        while self.spent_on_firings - before < FIRINGS_LOOKS_MAX
            && !self.has_spent_all()
            && let Some(id) = self.machine.line.first(turn)
        {
            self.leave_line(id);
            self.fire_schedule(id)?;
            turn = turn.wrapping_add(1);
        }
        Ok(Reply::Done)
    }

    /// Its row is still to be written.
    pub fn leave_line(&mut self, id: u64) {
        if let Some(schedule) = self.machine.schedules.get_mut(&id) {
            self.machine.line.remove(id, &schedule.row);
            schedule.row.in_line_since_ms = 0;
        }
    }
}
