//! The reference model's implementation of schedules. Cron patterns are tested separately.

use dwell_machine::{
    ControlSchedule, DeclareSchedule, DeleteSchedule, FiringOutcome, FiringRecord, Pattern, PublishResult, Refusal,
    Reply, ScheduleControl, ScheduleDefinition,
    limits::{FIRINGS_MAX, SCHEDULE_KEPT_MS},
};

use crate::reference::{Reference, Schedule};

impl Reference {
    pub fn declare_schedule(&mut self, declare: &DeclareSchedule) -> Result<Reply, Refusal> {
        let next_due_ms = next_after(&declare.definition, self.now_ms);
        let (name, finished_at_ms) = (declare.schedule.clone(), self.now_ms);
        let definition = declare.definition.clone();
        if let Some(schedule) = self.schedules.get_mut(&name) {
            if schedule.definition == definition {
                return Ok(Reply::ScheduleDeclared { created: false });
            }
            if !declare.replace {
                return Err(Refusal::ScheduleDiffers { schedule: name });
            }
            let next_due_ms = if schedule.paused { None } else { next_due_ms };
            let mut before = schedule.clone();
            if let Some(due_ms) = before.next_due_ms.filter(|due_ms| *due_ms <= self.now_ms) {
                before.held.push((due_ms, due_ms));
            }
            // A timer must be set in the future, so overdue firings run 1 ms from now.
            before.held.iter_mut().for_each(|(due_ms, at_ms)| *at_ms = (*due_ms).max(self.now_ms + 1));
            *schedule = Schedule { definition, next_due_ms, finished_at_ms, misfires: 0, ..before };
            return Ok(Reply::ScheduleDeclared { created: false });
        }
        self.last_schedule += 1;
        let schedule = Schedule {
            id: self.last_schedule,
            definition,
            paused: false,
            next_due_ms,
            finished_at_ms,
            misfires: 0,
            fired: 0,
            skipped: 0,
            history: Vec::new(),
            held: Vec::new(),
        };
        self.schedules.insert(name, schedule);
        Ok(Reply::ScheduleDeclared { created: true })
    }

    pub fn delete_schedule(&mut self, delete: &DeleteSchedule) -> Result<Reply, Refusal> {
        let schedule = delete.schedule.clone();
        let deleted = self.schedules.remove(&schedule);
        deleted.map(|_| Reply::Done).ok_or(Refusal::ScheduleNotFound { schedule })
    }

    pub fn control_schedule(&mut self, control: &ControlSchedule) -> Result<Reply, Refusal> {
        let (now_ms, name) = (self.now_ms, control.schedule.clone());
        let Some(schedule) = self.schedules.get_mut(&name) else {
            return Err(Refusal::ScheduleNotFound { schedule: name });
        };
        match control.control() {
            ScheduleControl::Pause => {
                schedule.paused = true;
                schedule.next_due_ms = None;
                schedule.held.clear();
            }
            ScheduleControl::Resume if !schedule.paused => {}
            ScheduleControl::Resume => {
                schedule.paused = false;
                schedule.next_due_ms = next_after(&schedule.definition, now_ms);
                schedule.finished_at_ms = now_ms;
                schedule.misfires = 0;
            }
            ScheduleControl::Trigger => return Ok(Reply::Triggered { firing: self.fire(&name, 0) }),
        }
        Ok(Reply::Done)
    }

    /// Processes a schedule's due times, or deletes the schedule if it has finished.
    pub fn release_schedule(&mut self, id: u64) {
        let now_ms = self.now_ms;
        let named = self.schedules.iter().find(|(_, schedule)| schedule.id == id);
        let name = named.map(|(name, _)| name.clone()).expect("a schedule with a timer should exist");
        let schedule = self.schedules.get_mut(&name).expect("the schedule was just found");
        if schedule.next_due_ms.is_none() && schedule.held.is_empty() {
            self.schedules.remove(&name);
            return;
        }
        schedule.history.retain(|firing| firing.fired_ms >= now_ms.saturating_sub(SCHEDULE_KEPT_MS));
        let (come, later) = std::mem::take(&mut schedule.held).into_iter().partition(|(due_ms, _)| *due_ms <= now_ms);
        let come: Vec<(u64, u64)> = come;
        schedule.held = later;
        for (due_ms, _) in come {
            self.pass(&name, due_ms);
        }
        while let Some(due_ms) = self.schedules[&name].next_due_ms.filter(|due_ms| *due_ms <= now_ms) {
            let definition = self.schedules[&name].definition.clone();
            let after_ms = match self.pass(&name, due_ms) {
                true => due_ms,
                false => due_ms.max(now_ms - definition.misfire_after_ms - 1),
            };
            let schedule = self.schedules.get_mut(&name).expect("a firing does not delete schedules");
            schedule.next_due_ms = next_after(&definition, after_ms);
        }
        self.schedules.get_mut(&name).expect("a firing does not delete schedules").finished_at_ms = now_ms;
    }

    /// Fires the schedule for `due_ms`, or skips that firing. Returns `true` if the schedule fired.
    fn pass(&mut self, name: &str, due_ms: u64) -> bool {
        let fired_ms = self.now_ms;
        let schedule = self.schedules.get_mut(name).expect("a firing schedule should exist");
        let is_missed = fired_ms - due_ms > schedule.definition.misfire_after_ms;
        let fires = !is_missed || schedule.misfires < schedule.definition.misfires_max;
        if fires {
            schedule.misfires = if is_missed { schedule.misfires + 1 } else { 0 };
            self.fire(name, due_ms);
        } else {
            self.remember(name, FiringRecord { due_ms, fired_ms, skipped: true, ..Default::default() });
        }
        fires
    }

    /// Publishes the schedule's message. `due_ms` is 0 for a manual trigger.
    fn fire(&mut self, name: &str, due_ms: u64) -> FiringRecord {
        let mut message = self.schedules[name].definition.message.clone();
        message.content.headers.insert("dwell-schedule".into(), name.into());
        if due_ms != 0 {
            message.content.headers.insert("dwell-schedule-due-ms".into(), due_ms.to_string());
        }
        let (sequences, problem) = match self.publish_own(&message) {
            Ok(PublishResult::Stored { sequence }) => (vec![sequence], String::new()),
            Ok(PublishResult::Routed(copies)) => {
                let stored = copies.iter().filter(|copy| copy.first.is_none());
                (stored.map(|copy| copy.sequence).collect(), String::new())
            }
            Ok(PublishResult::Unroutable) => (Vec::new(), "unroutable".into()),
            Ok(PublishResult::Rejected { queue }) => (Vec::new(), format!("queue `{queue}` is full")),
            // For these two errors, the firing history stores a hard-coded string instead of the `Display` output,
            // because the stored text must never change.
            Err(Refusal::ExchangeIsInternal { exchange }) => {
                let reason = "other exchanges may lead to it, and nobody may publish to it";
                (Vec::new(), format!("exchange `{exchange}` is internal: {reason}"))
            }
            Err(Refusal::TooManyTargets { limit }) => {
                (Vec::new(), format!("a message would reach more than {limit} queues, the limit"))
            }
            Err(refusal) => (Vec::new(), refusal.to_string()),
        };
        let firing = FiringRecord { due_ms, fired_ms: self.now_ms, sequences, problem, skipped: false };
        self.remember(name, firing.clone());
        firing
    }

    fn remember(&mut self, name: &str, firing: FiringRecord) {
        let outcome = match (firing.skipped, firing.problem.as_str(), firing.sequences.is_empty()) {
            (true, ..) => FiringOutcome::Skipped,
            (_, "", false) => FiringOutcome::Stored,
            (_, "", true) => FiringOutcome::Duplicate,
            (_, problem, _) if problem.ends_with("is full") || problem.contains("is internal") => {
                FiringOutcome::Rejected
            }
            _ => FiringOutcome::Unroutable,
        };
        self.fired.push(outcome);
        let schedule = self.schedules.get_mut(name).expect("a firing schedule should exist");
        schedule.fired += u64::from(!firing.skipped);
        schedule.skipped += u64::from(firing.skipped);
        schedule.history.push(firing);
        schedule.history.drain(..schedule.history.len().saturating_sub(FIRINGS_MAX));
    }
}

impl Schedule {
    /// Returns the due times of the firings that will run up to `until_ms`. Assumes that overdue firings are processed
    /// at `now_ms`.
    pub fn firings_until(&self, now_ms: u64, until_ms: u64) -> Vec<u64> {
        let (definition, mut misfires) = (&self.definition, self.misfires);
        let mut passes = |due_ms: u64| {
            let is_missed = now_ms.saturating_sub(due_ms) > definition.misfire_after_ms;
            let fires = !is_missed || misfires < definition.misfires_max;
            misfires = match (is_missed, fires) {
                (true, true) => misfires + 1,
                (true, false) => misfires,
                (false, _) => 0,
            };
            fires
        };
        let held = self.held.iter().map(|(due_ms, _)| *due_ms);
        let mut firings: Vec<u64> = held.filter(|due_ms| passes(*due_ms)).collect();
        let mut next_ms = self.next_due_ms;
        while let Some(due_ms) = next_ms.filter(|due_ms| *due_ms <= until_ms) {
            let after_ms = match passes(due_ms) {
                true => {
                    firings.push(due_ms);
                    due_ms
                }
                false => due_ms.max(now_ms - definition.misfire_after_ms - 1),
            };
            next_ms = next_after(definition, after_ms);
        }
        firings
    }
}

/// Returns the first due time after `after_ms`.
pub fn next_after(definition: &ScheduleDefinition, after_ms: u64) -> Option<u64> {
    assert_eq!(definition.jitter_ms, 0, "the model does not support jitter");
    let from_ms = (after_ms + 1).max(definition.start_at_ms);
    let next_ms = match definition.recurrence.pattern.as_ref()? {
        Pattern::Interval(interval) => {
            let missing_ms = match interval.anchor_ms.checked_sub(from_ms) {
                Some(ahead_ms) => ahead_ms % interval.every_ms,
                None => (interval.every_ms - (from_ms - interval.anchor_ms) % interval.every_ms) % interval.every_ms,
            };
            from_ms + missing_ms
        }
        Pattern::Dates(dates) => dates.at_ms.iter().copied().filter(|at_ms| *at_ms >= from_ms).min()?,
        Pattern::Cron(_) => panic!("cron patterns are not generated"),
    };
    (definition.end_at_ms == 0 || next_ms < definition.end_at_ms).then_some(next_ms)
}
