//! The firings of schedules, and what becomes of them.

use crate::command::PublishMessage;
use crate::limits::{FIRINGS_STEP_MAX, LOOKS_PER_COPY, SCHEDULE_KEPT_MS};
use crate::machine::{Machine, Step};
use crate::record::{FiringRecord, HeldFiringRecord, ScheduleRecord};
use crate::reply::{Effect, PublishResult, Refusal};
use crate::store::{Store, StoreError};

use super::Schedule;

/// Header of a fired message that names its schedule.
const SCHEDULE_HEADER: &str = "dwell-schedule";
/// Header of a fired message that holds its due time, in milliseconds since the Unix epoch.
const DUE_HEADER: &str = "dwell-schedule-due-ms";
/// The problem of a message that no queue wanted. It is kept in rows: it never changes.
const UNROUTABLE: &str = "unroutable";

/// What became of a due time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FiringOutcome {
    /// At least one queue has stored the message.
    Stored,
    /// All queues that it goes to knew its `dedupe_id` already: nothing was stored.
    Duplicate,
    /// No queue wanted it, or its queue or exchange does not exist.
    Unroutable,
    /// It was not taken: a queue is full, or a limit was met.
    Rejected,
    /// It was missed, and does not fire.
    Skipped,
}

impl FiringOutcome {
    /// All there are.
    pub const ALL: [FiringOutcome; 5] = [
        FiringOutcome::Stored,
        FiringOutcome::Duplicate,
        FiringOutcome::Unroutable,
        FiringOutcome::Rejected,
        FiringOutcome::Skipped,
    ];

    /// In one word, as a metric's label has it.
    pub fn name(self) -> &'static str {
        match self {
            FiringOutcome::Stored => "stored",
            FiringOutcome::Duplicate => "duplicate",
            FiringOutcome::Unroutable => "unroutable",
            FiringOutcome::Rejected => "rejected",
            FiringOutcome::Skipped => "skipped",
        }
    }
}

impl FiringRecord {
    /// What became of it. It is read off what rows have always had: a further column would differ between the nodes of
    /// a cluster that is being upgraded.
    pub fn outcome(&self) -> FiringOutcome {
        let goes_nowhere = |problem: &str| {
            problem == UNROUTABLE || problem.ends_with(" does not exist") || problem.starts_with("no queue is bound ")
        };
        match self.problem.as_str() {
            _ if self.skipped => FiringOutcome::Skipped,
            "" if self.sequences.is_empty() => FiringOutcome::Duplicate,
            "" => FiringOutcome::Stored,
            problem if goes_nowhere(problem) => FiringOutcome::Unroutable,
            _ => FiringOutcome::Rejected,
        }
    }
}

impl Schedule {
    /// Whether a due time that is handled so late is skipped; if not, it counts among those that fired late.
    fn misses(&mut self, late_ms: u64) -> bool {
        let mut misfires = self.row.misfires;
        let is_skipped = self.would_skip(&mut misfires, late_ms);
        self.row.misfires = misfires;
        is_skipped
    }

    /// The same, after so many misfires.
    pub(super) fn would_skip(&self, misfires: &mut u32, late_ms: u64) -> bool {
        let definition = &self.row.definition;
        let is_missed = late_ms > definition.misfire_after_ms;
        if is_missed && *misfires >= definition.misfires_max {
            return true;
        }
        *misfires = if is_missed { *misfires + 1 } else { 0 };
        false
    }

    /// The last due time that is skipped with one, or a time just before the first that is not.
    pub(super) fn skips_to(&self, due_ms: u64, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.row.definition.misfire_after_ms).saturating_sub(1).max(due_ms)
    }
}

impl Machine {
    /// Why a schedule does not fire if it is of a user who was removed.
    fn orphaned(&self, id: u64) -> Option<String> {
        let owner = &self.schedules.get(&id)?.owner;
        self.is_gone(owner.name()).then(|| Refusal::UserNotFound { user: owner.name().to_owned() }.to_string())
    }
}

impl<S: Store> Step<'_, S> {
    /// Fires what is due of a schedule, or drops it if it is long finished.
    pub fn fire_schedule(&mut self, id: u64) -> Result<(), StoreError> {
        let before = self.spent;
        self.fire_due_times(id)?;
        // Its row is written also if all is skipped.
        self.spent_on_firings = self.spent_on_firings.saturating_add((self.spent - before).max(LOOKS_PER_COPY));
        Ok(())
    }

    fn fire_due_times(&mut self, id: u64) -> Result<(), StoreError> {
        let now_ms = self.now_ms();
        let Some(schedule) = self.machine.schedules.get_mut(&id) else { return Ok(()) };
        schedule.row.timer_ms = 0;
        schedule.row.timer_in_windows = false;
        self.adopt_plan(id);
        let Some(schedule) = self.machine.schedules.get_mut(&id) else { return Ok(()) };
        if schedule.row.next_due_ms == 0 && schedule.row.held.is_empty() {
            if !schedule.row.paused {
                self.drop_schedule(id);
            }
            return Ok(());
        }
        let oldest_ms = now_ms.saturating_sub(SCHEDULE_KEPT_MS);
        schedule.row.history.retain(|firing| firing.fired_ms >= oldest_ms);
        let (held, later) = std::mem::take(&mut schedule.row.held).into_iter().partition(|held| held.at_ms <= now_ms);
        schedule.row.held = later;
        self.fire_held(id, held)?;
        for _ in 0..FIRINGS_STEP_MAX {
            let Some(schedule) = self.machine.schedules.get(&id) else { return Ok(()) };
            let due_ms = schedule.row.next_due_ms;
            let at_ms = schedule.fires_at(id, due_ms);
            if due_ms == 0 || at_ms > now_ms || self.has_spent_all() {
                break;
            }
            self.pass_due_time(id, due_ms, now_ms - at_ms)?;
        }
        let due_ms = self.machine.schedules.get(&id).map_or(0, |schedule| schedule.row.next_due_ms);
        // Planned again from just before its due time, it gets its timer.
        self.plan(id, if due_ms == 0 { now_ms } else { due_ms - 1 });
        Ok(())
    }

    /// Fires or skips due times that a definition before has left.
    fn fire_held(&mut self, id: u64, held: Vec<HeldFiringRecord>) -> Result<(), StoreError> {
        let now_ms = self.now_ms();
        for HeldFiringRecord { due_ms, at_ms } in held {
            let Some(schedule) = self.machine.schedules.get_mut(&id) else { return Ok(()) };
            if schedule.misses(now_ms - at_ms) {
                self.skip(id, due_ms, String::new());
            } else if let Some(problem) = self.machine.orphaned(id) {
                self.skip(id, due_ms, problem);
            } else {
                self.fire(id, due_ms)?;
            }
        }
        Ok(())
    }

    /// Fires or skips one due time, and moves on to the next.
    fn pass_due_time(&mut self, id: u64, due_ms: u64, late_ms: u64) -> Result<(), StoreError> {
        let now_ms = self.now_ms();
        let Some(schedule) = self.machine.schedules.get_mut(&id) else { return Ok(()) };
        if schedule.misses(late_ms) {
            let after_ms = schedule.skips_to(due_ms, now_ms);
            schedule.row.next_due_ms = schedule.next_after(after_ms).unwrap_or(0);
            self.skip(id, due_ms, String::new());
            return Ok(());
        }
        schedule.row.next_due_ms = schedule.next_after(due_ms).unwrap_or(0);
        if let Some(problem) = self.machine.orphaned(id) {
            self.skip(id, due_ms, problem);
            return Ok(());
        }
        self.fire(id, due_ms)?;
        Ok(())
    }

    /// Notes that a due time does not fire: it was missed, or there is another problem.
    fn skip(&mut self, id: u64, due_ms: u64, problem: String) {
        let firing =
            FiringRecord { due_ms, fired_ms: self.now_ms(), problem, skipped: true, ..FiringRecord::default() };
        self.effect(Effect::Fired { outcome: firing.outcome() });
        if let Some(schedule) = self.machine.schedules.get_mut(&id) {
            schedule.row.skipped += 1;
            schedule.remember(firing);
        }
    }

    /// Publishes a schedule's message, for a due time or, if that is 0, because it is asked for.
    pub(super) fn fire(&mut self, id: u64, due_ms: u64) -> Result<FiringRecord, StoreError> {
        let fired_ms = self.now_ms();
        let Some(message) = self.machine.schedules.get(&id).map(|schedule| message_of(&schedule.row, due_ms)) else {
            return Ok(FiringRecord::default());
        };
        let (routed, body_bytes, copy_bytes) = (self.routed, message.content.body.len(), message.content.copy_bytes());
        let outcome = self.publish_messages(vec![message])?;
        let (sequences, problem) = match outcome.map(|mut results| results.pop()) {
            Ok(Some(PublishResult::Stored { sequence })) => (vec![sequence], String::new()),
            Ok(Some(PublishResult::Routed(copies))) => {
                let stored = copies.iter().filter(|copy| copy.first.is_none());
                (stored.map(|copy| copy.sequence).collect(), String::new())
            }
            Ok(Some(PublishResult::Rejected { queue })) => (Vec::new(), Refusal::QueueFull { queue }.to_string()),
            Ok(Some(PublishResult::Unroutable) | None) => (Vec::new(), UNROUTABLE.to_owned()),
            Err(refusal) => (Vec::new(), refusal.to_string()),
        };
        self.spend(self.routed - routed, sequences.len());
        self.spend_bytes(body_bytes + copy_bytes * sequences.len());
        let firing = FiringRecord { due_ms, fired_ms, sequences, problem, skipped: false };
        self.effect(Effect::Fired { outcome: firing.outcome() });
        if let Some(schedule) = self.machine.schedules.get_mut(&id) {
            schedule.row.fired += 1;
            schedule.remember(firing.clone());
        }
        Ok(firing)
    }
}

fn message_of(row: &ScheduleRecord, due_ms: u64) -> PublishMessage {
    let mut message = row.definition.message.clone();
    message.content.headers.insert(SCHEDULE_HEADER.to_owned(), row.name.clone());
    if due_ms > 0 {
        message.content.headers.insert(DUE_HEADER.to_owned(), due_ms.to_string());
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_became_of_a_firing_is_read_off_its_record() {
        let with = |sequences: &[u64], problem: &str| FiringRecord {
            sequences: sequences.to_vec(),
            problem: problem.to_owned(),
            ..FiringRecord::default()
        };
        let refused = |refusal: Refusal| with(&[], &refusal.to_string());
        let name = || "q` does not exist".to_owned();
        for (firing, outcome) in [
            (with(&[1], ""), FiringOutcome::Stored),
            (with(&[], ""), FiringOutcome::Duplicate),
            (with(&[], UNROUTABLE), FiringOutcome::Unroutable),
            (refused(Refusal::QueueNotFound { queue: name() }), FiringOutcome::Unroutable),
            (refused(Refusal::ExchangeNotFound { exchange: name() }), FiringOutcome::Unroutable),
            (refused(Refusal::Unroutable { exchange: name(), routing_key: name() }), FiringOutcome::Unroutable),
            (refused(Refusal::QueueFull { queue: name() }), FiringOutcome::Rejected),
            (refused(Refusal::TooManyTargets { limit: 1 }), FiringOutcome::Rejected),
            (FiringRecord { skipped: true, ..with(&[], "") }, FiringOutcome::Skipped),
        ] {
            assert_eq!(firing.outcome(), outcome, "{firing:?}");
        }
    }
}
