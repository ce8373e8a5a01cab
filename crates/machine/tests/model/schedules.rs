//! The reference model's implementation of schedules. Cron patterns and calendar intervals are tested separately.

use dwell_machine::{
    ControlSchedule, DeclareSchedule, DeleteSchedule, FiringOutcome, FiringProblem, FiringRecord, Pattern,
    PublishResult, Refusal, Reply, ScheduleControl, ScheduleDefinition,
    limits::{FIRING_RETRY_MS_MAX, FIRING_RETRY_MS_MIN, FIRINGS_HELD_MAX, FIRINGS_MAX, SCHEDULE_KEPT_MS},
};

use crate::model::reference::{Reference, Schedule};

impl Reference {
    pub fn declare_schedule(&mut self, declare: &DeclareSchedule) -> Result<Reply, Refusal> {
        let next_due_ms = next_after(&declare.definition, self.now_ms);
        let name = declare.schedule.clone();
        let finished_at_ms = self.now_ms;
        let definition = declare.definition.clone();
        if let Some(schedule) = self.schedules.get_mut(&name) {
            let version = schedule.version;
            if declare.version < version {
                return Ok(Reply::ScheduleSuperseded { version });
            }
            if declare.version == version && schedule.definition == definition {
                return Ok(Reply::ScheduleDeclared { created: false });
            }
            if declare.version == version {
                return Err(Refusal::ScheduleDiffers { schedule: name, version });
            }
            schedule.version = declare.version;
            if schedule.definition == definition {
                return Ok(Reply::ScheduleUpdated);
            }
            let mut next_due_ms = if schedule.paused { None } else { next_due_ms };
            let mut retry_at_ms = None;
            let mut before = schedule.clone();
            let mut skipped_ms = None;
            if let Some(due_ms) = before.next_due_ms.filter(|due_ms| *due_ms <= self.now_ms) {
                let times = |it: &ScheduleDefinition| (it.recurrence.clone(), it.start_at_ms, it.end_at_ms);
                if times(&definition) != times(&before.definition) {
                    skipped_ms = before.hold_all(&definition, self.now_ms);
                } else if before.held.len() < FIRINGS_HELD_MAX {
                    before.held.push((due_ms, due_ms));
                    next_due_ms = next_after(&definition, due_ms);
                    retry_at_ms = Some(self.now_ms + 1);
                } else {
                    next_due_ms = Some(due_ms);
                    retry_at_ms = Some(self.now_ms + 1);
                }
            }
            // A timer must be set in the future, so overdue firings run 1 ms from now.
            before.held.iter_mut().for_each(|(due_ms, at_ms)| *at_ms = (*due_ms).max(self.now_ms + 1));
            let old = &before.definition;
            let is_new_series = old.recurrence != definition.recurrence || old.start_at_ms != definition.start_at_ms;
            if is_new_series || old.firings_max == 0 {
                before.counted = 0;
            }
            if !old.skip_overlapping {
                before.last_run.clear();
            }
            *schedule =
                Schedule { definition, next_due_ms, finished_at_ms, misfires: 0, failures: 0, retry_at_ms, ..before };
            schedule.stop_at_limit();
            if let Some(due_ms) = skipped_ms {
                let fired_ms = self.now_ms;
                self.remember(&name, FiringRecord { due_ms, fired_ms, skipped: true, ..Default::default() });
            }
            return Ok(Reply::ScheduleUpdated);
        }
        self.last_schedule += 1;
        let schedule = Schedule {
            id: self.last_schedule,
            definition,
            version: declare.version,
            paused: false,
            next_due_ms,
            finished_at_ms,
            misfires: 0,
            fired: 0,
            skipped: 0,
            history: Vec::new(),
            held: Vec::new(),
            counted: 0,
            last_run: Vec::new(),
            failures: 0,
            retry_at_ms: None,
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
        let now_ms = self.now_ms;
        let name = control.schedule.clone();
        let Some(schedule) = self.schedules.get_mut(&name) else {
            return Err(Refusal::ScheduleNotFound { schedule: name });
        };
        match control.control() {
            ScheduleControl::Pause => {
                schedule.paused = true;
                schedule.failures = 0;
                schedule.retry_at_ms = None;
                schedule.next_due_ms = None;
                schedule.held.clear();
            }
            ScheduleControl::Resume if !schedule.paused => {}
            ScheduleControl::Resume => {
                schedule.paused = false;
                schedule.next_due_ms = next_after(&schedule.definition, now_ms);
                schedule.finished_at_ms = now_ms;
                schedule.misfires = 0;
                schedule.stop_at_limit();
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
        while let Some(index) = self.schedules[&name].held.iter().position(|(due_ms, _)| *due_ms <= now_ms)
            && self.schedules[&name].firings_left() > 0
        {
            let has_failed = self.pass(&name, self.schedules[&name].held[index].0).is_none();
            let schedule = self.schedules.get_mut(&name).expect("a firing does not delete schedules");
            if has_failed {
                return schedule.retry_later(now_ms);
            }
            schedule.held.remove(index);
        }
        self.schedules.get_mut(&name).expect("a firing does not delete schedules").stop_at_limit();
        while let Some(due_ms) = self.schedules[&name].next_due_ms.filter(|due_ms| *due_ms <= now_ms) {
            let passed_ms = self.pass(&name, due_ms);
            let schedule = self.schedules.get_mut(&name).expect("a firing does not delete schedules");
            let Some(after_ms) = passed_ms else { return schedule.retry_later(now_ms) };
            schedule.next_due_ms = next_after(&schedule.definition, after_ms);
            schedule.stop_at_limit();
        }
        let schedule = self.schedules.get_mut(&name).expect("a firing does not delete schedules");
        schedule.finished_at_ms = now_ms;
        schedule.failures = 0;
        schedule.retry_at_ms = None;
    }

    /// Fires the schedule for `due_ms`, or skips that firing. Returns the time after which the schedule continues, or
    /// `None` if the firing must be retried.
    fn pass(&mut self, name: &str, due_ms: u64) -> Option<u64> {
        let fired_ms = self.now_ms;
        let schedule = self.schedules.get_mut(name).expect("a firing schedule should exist");
        let misfire_after_ms = schedule.definition.misfire_after_ms;
        let is_missed = fired_ms - due_ms > misfire_after_ms;
        if is_missed && schedule.misfires >= schedule.definition.misfires_max {
            self.remember(name, FiringRecord { due_ms, fired_ms, skipped: true, ..Default::default() });
            return Some(fired_ms - misfire_after_ms - 1);
        }
        let is_done = self.fire_unless_running(name, due_ms);
        let schedule = self.schedules.get_mut(name).expect("a firing schedule should exist");
        schedule.misfires = if is_missed { schedule.misfires + u32::from(is_done) } else { 0 };
        is_done.then_some(due_ms)
    }

    /// Returns `false` if the firing must be retried.
    fn fire_unless_running(&mut self, name: &str, due_ms: u64) -> bool {
        let schedule = self.schedules.get_mut(name).expect("a firing schedule should exist");
        let is_running = schedule.last_run.iter().any(|(queue, sequence, id)| {
            let mut unfinished = self.messages.iter().filter(|(_, it)| it.queue == *queue && !it.is_parked());
            unfinished.any(|(own, it)| own == sequence || (!id.is_empty() && it.record.content.message_id == *id))
        });
        if schedule.definition.skip_overlapping && is_running {
            let fired_ms = self.now_ms;
            let problem = FiringProblem::Overlapped.into();
            self.remember(name, FiringRecord { due_ms, fired_ms, problem, skipped: true, ..Default::default() });
        } else {
            schedule.last_run.clear();
            let firing = self.fire(name, due_ms);
            let schedule = self.schedules.get_mut(name).expect("a firing schedule should exist");
            if schedule.retries(&firing) {
                return false;
            }
            schedule.counted += 1;
            schedule.failures = 0;
        }
        true
    }

    /// Adds a message that was published directly to a queue to the schedule's run.
    fn extend_run(&mut self, name: &str, result: &PublishResult) {
        let sequence = match result {
            PublishResult::Stored { sequence } => *sequence,
            PublishResult::Routed(copies) => copies[0].sequence,
            PublishResult::Unroutable | PublishResult::Rejected { .. } => return,
        };
        let schedule = self.schedules.get_mut(name).expect("a firing schedule should exist");
        let message = &schedule.definition.message;
        if let Some(queue) = self.queues.iter().find(|queue| queue.name == message.routing_key) {
            schedule.last_run.push((queue.id, sequence, message.content.message_id.clone()));
        }
    }

    /// Publishes the schedule's message. `due_ms` is 0 for a manual trigger.
    fn fire(&mut self, name: &str, due_ms: u64) -> FiringRecord {
        let mut message = self.schedules[name].definition.message.clone();
        message.content.headers.insert("dwell-schedule".into(), name.into());
        if due_ms != 0 {
            message.content.headers.insert("dwell-schedule-due-ms".into(), due_ms.to_string());
        }
        let published = self.publish_own(&message);
        if let Ok(result) = &published {
            self.extend_run(name, result);
        }
        let (sequences, problem, subject) = match published {
            Ok(PublishResult::Stored { sequence }) => (vec![sequence], FiringProblem::None, String::new()),
            Ok(PublishResult::Routed(copies)) => {
                let stored = copies.iter().filter(|copy| copy.first.is_none());
                (stored.map(|copy| copy.sequence).collect(), FiringProblem::None, String::new())
            }
            Ok(PublishResult::Unroutable) | Err(Refusal::Unroutable { .. }) => {
                (Vec::new(), FiringProblem::Unroutable, String::new())
            }
            Ok(PublishResult::Rejected { queue }) | Err(Refusal::QueueFull { queue }) => {
                (Vec::new(), FiringProblem::QueueFull, queue)
            }
            Err(Refusal::QueueNotFound { queue }) => (Vec::new(), FiringProblem::QueueNotFound, queue),
            Err(Refusal::ExchangeNotFound { exchange }) => (Vec::new(), FiringProblem::ExchangeNotFound, exchange),
            Err(Refusal::ExchangeIsInternal { exchange }) => (Vec::new(), FiringProblem::ExchangeInternal, exchange),
            Err(refusal) => panic!("unexpected refusal of a firing: {refusal}"),
        };
        let firing =
            FiringRecord { due_ms, fired_ms: self.now_ms, sequences, problem: problem.into(), subject, skipped: false };
        self.remember(name, firing.clone());
        firing
    }

    fn remember(&mut self, name: &str, firing: FiringRecord) {
        let outcome = match (firing.skipped, firing.problem(), firing.sequences.is_empty()) {
            (true, FiringProblem::Overlapped, _) => FiringOutcome::Overlapped,
            (true, ..) => FiringOutcome::Skipped,
            (_, FiringProblem::None, false) => FiringOutcome::Stored,
            (_, FiringProblem::None, true) => FiringOutcome::Duplicate,
            (_, FiringProblem::QueueFull | FiringProblem::ExchangeInternal, _) => FiringOutcome::Rejected,
            _ => FiringOutcome::Unroutable,
        };
        self.fired.push(outcome);
        let schedule = self.schedules.get_mut(name).expect("a firing schedule should exist");
        let is_retried = schedule.retries(&firing);
        schedule.history.pop_if(|last| is_retried && last.due_ms == firing.due_ms && last.problem == firing.problem);
        schedule.fired += u64::from(!firing.skipped && !is_retried);
        schedule.skipped += u64::from(firing.skipped);
        schedule.history.push(firing);
        schedule.history.drain(..schedule.history.len().saturating_sub(FIRINGS_MAX));
    }
}

impl Schedule {
    pub fn retries(&self, firing: &FiringRecord) -> bool {
        let may_be_partial = self.definition.message.independent && firing.problem() == FiringProblem::QueueFull;
        let has_failed = matches!(firing.outcome(), FiringOutcome::Rejected | FiringOutcome::Unroutable);
        has_failed && firing.due_ms != 0 && !may_be_partial
    }

    /// Holds the due firings that `successor` takes over, and returns the first due time that it does not.
    fn hold_all(&mut self, successor: &ScheduleDefinition, now_ms: u64) -> Option<u64> {
        let mut skipped_ms = None;
        while let Some(due_ms) = self.next_due_ms.filter(|due_ms| *due_ms <= now_ms) {
            let is_missed = now_ms - due_ms > successor.misfire_after_ms;
            let (is_held, after_ms) = if self.held.len() >= FIRINGS_HELD_MAX.min(self.firings_left()) {
                (false, now_ms)
            } else if is_missed && self.held.len() >= successor.misfires_max as usize {
                (false, now_ms - successor.misfire_after_ms - 1)
            } else {
                (true, due_ms)
            };
            if is_held {
                self.held.push((due_ms, due_ms));
            } else {
                skipped_ms = skipped_ms.or(Some(due_ms));
            }
            self.next_due_ms = next_after(&self.definition, after_ms);
        }
        skipped_ms
    }

    /// Backs off. The model never has enough schedules to raise the maximum delay.
    fn retry_later(&mut self, now_ms: u64) {
        let backoff_ms = (FIRING_RETRY_MS_MIN << self.failures.min(32)).min(FIRING_RETRY_MS_MAX);
        self.retry_at_ms = next_after(&self.definition, now_ms).into_iter().chain([now_ms + backoff_ms]).min();
        self.failures += 1;
    }

    pub fn firings_left(&self) -> usize {
        match self.definition.firings_max {
            0 => usize::MAX,
            firings_max => firings_max.saturating_sub(self.counted) as usize,
        }
    }

    fn stop_at_limit(&mut self) {
        if self.firings_left() == 0 {
            self.next_due_ms = None;
            self.held.clear();
        }
    }

    /// Returns the due times of the firings that will run up to `until_ms`. Assumes that overdue firings are processed
    /// at `now_ms`.
    pub fn firings_until(&self, now_ms: u64, until_ms: u64) -> Vec<u64> {
        let definition = &self.definition;
        let mut misfires = self.misfires;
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
        Pattern::Cron(_) | Pattern::CalendarInterval(_) => panic!("patterns with a time zone are not generated"),
    };
    (definition.end_at_ms == 0 || next_ms < definition.end_at_ms).then_some(next_ms)
}
