//! Setting machine time, and working off what that entails.
//!
//! The command itself costs the same however much there is. What is left is done by the release pulses after it, in
//! bounded steps: timers in elapsed time move to their own table (once in a machine's life), and schedules are planned
//! anew. Everything that is asked in the meantime is answered as if that were done.

use bytes::Bytes;

use crate::command::SetMachineTime;
use crate::key::{self, Timer};
use crate::limits::{
    DEDUPE_WINDOW_MS_MAX, MOVE_STEP_MAX, REPLAN_STEP_MAX, SCHEDULE_KEPT_MS, SET_TIME_MS_MAX, SET_TIME_TOLERANCE_MS,
};
use crate::machine::{Machine, Step, malformed};
use crate::record::TimeRecord;
use crate::reply::{Refusal, Reply, TimeSet};
use crate::store::{Store, StoreError, Table};

impl Machine {
    /// True while a setting of machine time is being worked off.
    pub fn is_setting_time(&self) -> bool {
        self.meta.time.as_ref().is_some_and(|time| !time.moving_from.is_empty() || time.replan_from != 0)
    }
}

impl<S: Store> Step<'_, S> {
    pub fn set_machine_time(&mut self, command: &SetMachineTime) -> Reply {
        if let Err(refusal) = self.check_setting(command) {
            return Reply::Refused(refusal);
        }
        let (before_ms, after_ms) = (self.now_ms(), command.at_ms);
        self.set_time(after_ms, command.expected_settings.saturating_add(1));
        let queues = || self.machine.queues.values().filter(|queue| !queue.deleted);
        Reply::MachineTimeSet(TimeSet {
            before_ms,
            after_ms,
            leases: queues().map(|queue| queue.leases.len() as u64).sum(),
            sessions: self.machine.session_deadlines.len() as u64,
            dedupe_ids: queues().map(|queue| queue.dedupe_entries).sum(),
            schedules: if after_ms < before_ms { self.machine.schedules.len() as u64 } else { 0 },
        })
    }

    /// Takes note of an entry that was stamped after another number of settings than this machine knows of.
    ///
    /// Fewer: its time is from before the last one, and says nothing. More: time was set in the first group, by whose clock all
    /// groups stamp, and is set here now. That never happens in the first group itself, whose stamps count what it has applied.
    #[cold]
    pub fn follow_setting(&mut self, at_ms: u64, settings: u64) {
        if settings < self.machine.time_settings() || !(1..=SET_TIME_MS_MAX).contains(&at_ms) {
            return;
        }
        if self.now_ms() == 0 {
            // Elapsed time would begin at 0, which stands for "never" in the rows.
            self.machine.meta.now_ms = at_ms;
        }
        self.set_time(at_ms, settings);
    }

    fn set_time(&mut self, after_ms: u64, settings: u64) {
        let before_ms = self.now_ms();
        let mut time = match self.machine.meta.time.take() {
            Some(time) => time,
            None => self.first_setting(),
        };
        time.settings = settings.saturating_add(time.foreign_settings);
        let shift_ms = i128::from(time.shift_ms) + i128::from(after_ms) - i128::from(before_ms);
        time.shift_ms = i64::try_from(shift_ms).unwrap_or(if shift_ms < 0 { i64::MIN } else { i64::MAX });
        if time.replan_from != 0 {
            // A setting that is followed cannot wait for the one before. To schedules that are not planned yet the two are one.
            (time.before_ms, time.after_ms) = (time.before_ms.max(before_ms), after_ms);
        } else if after_ms < before_ms {
            (time.before_ms, time.after_ms) = (before_ms, after_ms);
        }
        if after_ms < before_ms {
            time.replan_from = u64::from(!self.machine.schedules.is_empty());
        }
        self.machine.meta.time = Some(time);
        self.machine.meta.now_ms = after_ms;
        if after_ms < before_ms {
            self.open_the_past(after_ms);
        }
    }

    fn check_setting(&self, command: &SetMachineTime) -> Result<(), Refusal> {
        let (settings, now_ms) = (self.machine.time_settings(), self.now_ms());
        let SetMachineTime { at_ms, expected_now_ms, expected_settings } = *command;
        if settings != expected_settings {
            return Err(Refusal::TimeWasSet { settings, expected: expected_settings });
        }
        if now_ms.abs_diff(expected_now_ms) > SET_TIME_TOLERANCE_MS {
            let tolerance_ms = SET_TIME_TOLERANCE_MS;
            return Err(Refusal::TimeElsewhere { now_ms, expected_ms: expected_now_ms, tolerance_ms });
        }
        if at_ms == 0 || at_ms > SET_TIME_MS_MAX {
            return Err(Refusal::TimeOutOfRange { at_ms, limit_ms: SET_TIME_MS_MAX });
        }
        if self.machine.is_setting_time() {
            return Err(Refusal::TimeBeingSet);
        }
        Ok(())
    }

    /// Begins the walk that moves the timers in elapsed time: none of them stands further away than they last.
    fn first_setting(&self) -> TimeRecord {
        let machine = &self.machine;
        let longest_ms = DEDUPE_WINDOW_MS_MAX.max(SCHEDULE_KEPT_MS);
        let idle_ms = machine.queues.values().map(|queue| queue.idle_timer_ms).max().unwrap_or_default();
        let moving_from = match machine.meta.timer_floor.as_ref() {
            [] => Bytes::copy_from_slice(&key::timers_from(0)),
            floor => Bytes::copy_from_slice(floor),
        };
        TimeRecord {
            moving_from,
            moving_until_ms: machine.meta.now_ms.saturating_add(longest_ms).max(idle_ms).saturating_add(1),
            ..TimeRecord::default()
        }
    }

    /// Lets timers be put again at times that were over, from this one on.
    pub fn open_the_past(&mut self, from_ms: u64) {
        let Some(time) = &mut self.machine.meta.time else { return };
        let floor = &mut self.machine.meta.timer_floor;
        let lowered = Bytes::copy_from_slice(&key::timers_from(from_ms));
        if *floor > lowered {
            time.spent_floor = time.spent_floor.clone().max(std::mem::replace(floor, lowered));
        }
    }

    /// Goes on with what a setting of machine time entails. Says how many rows it went through, at most about half of
    /// what a release step may.
    pub fn work_off_setting(&mut self) -> Result<usize, StoreError> {
        if !self.machine.is_setting_time() {
            return Ok(0);
        }
        let moved = self.move_windows()?;
        self.replan_schedules();
        Ok(moved)
    }

    fn move_windows(&mut self) -> Result<usize, StoreError> {
        let Some(time) = &self.machine.meta.time else { return Ok(0) };
        if time.moving_from.is_empty() {
            return Ok(0);
        }
        // What has fired since is gone, and the way there is full of tombstones.
        let from = time.moving_from.clone().max(self.machine.meta.timer_floor.clone());
        let until = key::timers_from(time.moving_until_ms);
        let rows = self.store.scan(Table::Timers, &from, &until, MOVE_STEP_MAX)?;
        let (examined, next) = (rows.len(), rows.last().map(|(row_key, _)| [row_key.as_ref(), &[0]].concat()));
        for (row_key, value) in rows {
            let timer = Timer::parse(&row_key).ok_or_else(|| malformed(Table::Timers, &row_key))?;
            if self.is_window(timer) {
                self.move_window(timer, value);
            }
        }
        if let Some(time) = &mut self.machine.meta.time {
            time.moving_from = next.filter(|_| examined == MOVE_STEP_MAX).unwrap_or_default().into();
        }
        self.machine.find_next_timer(self.store)?;
        Ok(examined)
    }

    fn replan_schedules(&mut self) {
        let Some(from) = self.machine.meta.time.as_ref().map(|time| time.replan_from).filter(|from| *from != 0) else {
            return;
        };
        let mut ids: Vec<u64> =
            self.machine.schedules.range(from..).map(|(id, _)| *id).take(REPLAN_STEP_MAX + 1).collect();
        let next = if ids.len() > REPLAN_STEP_MAX { ids.pop() } else { None };
        for id in ids {
            self.replan(id);
        }
        if let Some(time) = &mut self.machine.meta.time {
            time.replan_from = next.unwrap_or(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, Release, Stamp};
    use crate::store::MemoryStore;

    #[test]
    fn an_entry_stamped_before_machine_time_was_set_does_not_undo_it() {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        let mut apply = |at_ms, settings, command| {
            machine.apply(&mut store, Stamp { at_ms, settings: Some(settings) }, vec![command]).unwrap();
            machine.now_ms()
        };
        assert_eq!(apply(900_000, 0, Command::adopt_current_format()), 900_000);
        let set = SetMachineTime { at_ms: 5000, expected_now_ms: 900_000, expected_settings: 0 };
        assert_eq!(apply(900_001, 0, Command::SetMachineTime(set)), 5000);
        // The leader, or a new one, had not applied it yet.
        assert_eq!(apply(900_002, 0, Command::Release(Release {})), 5000);
        assert_eq!(apply(5001, 1, Command::Release(Release {})), 5001);
        assert_eq!(apply(4000, 1, Command::Release(Release {})), 5001, "it does not run backwards");
    }
}
