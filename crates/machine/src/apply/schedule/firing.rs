//! Fires schedules, sharing capacity fairly between users.
//!
//! Schedules and delayed messages both use timers, which fire in time order. One user with many schedules could
//! therefore hold up all delayed messages indefinitely. To prevent this, each `Release` command fires only a few
//! schedules. It marks the remaining due schedules as *pending* and removes their timers. Separate commands then fire
//! the pending schedules, round-robin by user.
//!
//! Schedules also stay pending while the [storage limits](storage_limits) allow no firing.
//!
//! A firing that its target does not accept stays due, and later due times wait behind it. The misfire policy therefore
//! bounds the backlog, as it does after an outage. Retries use the schedule's timer and the same fair queue.

use crate::apply::error::{ApplyError, ApplyResult};
use crate::apply::overlap::{self, SCHEDULE_HEADER};
use crate::apply::publish::accept;
use crate::apply::publish::accept::Limits;
use crate::apply::step::Step;
use crate::apply::storage_limits;
use crate::command::PublishMessage;
use crate::effect::Effect;
use crate::limits::{COST_PER_COPY, FIRINGS_COST_MAX, FIRINGS_STEP_MAX};
use crate::record::{FiringProblem, FiringRecord, ScheduleRecord};
use crate::refusal::Refusal;
use crate::reply::{PublishResult, Reply};
use crate::store::{Store, StoreResult};

/// The header that carries the time at which the schedule was due, in milliseconds since the Unix epoch.
const DUE_HEADER: &str = "dwell-schedule-due-ms";

/// The result of processing one due time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Attempt {
    /// The due time needs no further attempt.
    Done,
    /// The misfire policy skipped the due time.
    Missed,
    /// The target did not accept the message.
    Failed,
}

/// Fires a schedule that has become due. If other schedules are already waiting, the work budget is used up or there
/// is no room for its message, marks the schedule as pending instead.
pub fn on_timer(step: &mut Step<'_, impl Store>, id: u64, at_ms: u64) -> StoreResult<()> {
    let Some(schedule) = step.schedules.by_id().get(&id) else { return Ok(()) };
    let must_wait = step.schedules.has_pending() || step.budget.firings >= FIRINGS_COST_MAX;
    let is_over = schedule.is_finished() && !schedule.is_dormant(step.clock.now_ms());
    if is_over || !must_wait && storage_limits::allow_firing(step.meta, step.queues) {
        return fire_and_charge(step, id);
    }
    step.schedules.defer(step.store, id, at_ms);
    Ok(())
}

/// Fires pending schedules until the log entry's work budget is used up. The users who own the schedules are served
/// round-robin.
pub fn fire_pending(step: &mut Step<'_, impl Store>, mut turn: u64) -> ApplyResult {
    let before = step.budget.firings;
    while step.budget.firings - before < FIRINGS_COST_MAX
        && !step.budget.is_exhausted()
        && let Some(id) = step.schedules.next_pending(turn)
        && storage_limits::allow_firing(step.meta, step.queues)
    {
        fire_and_charge(step, id)?;
        turn = turn.wrapping_add(1);
    }
    Ok(Reply::Done)
}

fn fire_and_charge(step: &mut Step<'_, impl Store>, id: u64) -> StoreResult<()> {
    let before = step.budget.background;
    fire_due_times(step, id)?;
    // Charge a minimum cost, because the schedule's record is written even if no message is published.
    step.budget.firings += (step.budget.background - before).max(COST_PER_COPY);
    Ok(())
}

/// Fires a schedule once for each due time that has passed. If the schedule has finished and its retention period has
/// ended, removes the schedule instead.
fn fire_due_times(step: &mut Step<'_, impl Store>, id: u64) -> StoreResult<()> {
    let now_ms = step.clock.now_ms();
    let schedule = step.schedules.activate(step.clock, id);
    if schedule.is_dormant(now_ms) {
        // A search that finds nothing is the longest one, and costs more than a whole batch of firings.
        step.budget.charge_background(FIRINGS_COST_MAX, 0, 0);
        step.schedule_handler().plan(id, now_ms);
        return Ok(());
    }
    if schedule.is_finished() {
        if !schedule.row().paused {
            step.schedule_handler().remove(id);
        }
        return Ok(());
    }
    schedule.prune_history(now_ms);
    while may_fire(step)
        && let Some(index) = step.schedules[id].due_held(now_ms)
    {
        let held = step.schedules[id].row().held[index].clone();
        if attempt(step, id, held.due_ms, now_ms - held.at_ms)? == Attempt::Failed {
            step.schedule_handler().retry_later(id);
            return Ok(());
        }
        step.schedules.modify(id).remove_held(index);
    }
    for _ in 0..FIRINGS_STEP_MAX {
        if !may_fire(step) {
            break;
        }
        let Some((due_ms, late_ms)) = step.schedules[id].due(now_ms) else { break };
        let after_ms = match attempt(step, id, due_ms, late_ms)? {
            Attempt::Done => due_ms,
            Attempt::Missed => step.schedules[id].skips_to(due_ms, now_ms),
            Attempt::Failed => {
                step.schedule_handler().retry_later(id);
                return Ok(());
            }
        };
        step.schedules.modify(id).advance(after_ms);
    }
    match step.schedules[id].row().next_due_ms {
        // If the clock was set back, a new search could find a due time that has already passed once.
        0 => step.schedule_handler().set_next_due(id, None),
        // `plan` treats the given time as an exclusive lower bound.
        due_ms => step.schedule_handler().plan(id, due_ms - 1),
    }
    Ok(())
}

/// Returns whether the work budget and the storage limits allow another firing.
fn may_fire(step: &Step<'_, impl Store>) -> bool {
    !step.budget.is_exhausted() && storage_limits::allow_firing(step.meta, step.queues)
}

fn attempt(step: &mut Step<'_, impl Store>, id: u64, due_ms: u64, late_ms: u64) -> StoreResult<Attempt> {
    let is_missed = step.schedules.modify(id).count_misfire(late_ms);
    let problem = if is_missed {
        FiringProblem::None
    } else if overlap::is_running(step, id)? {
        FiringProblem::Overlapped
    } else {
        return run(step, id, due_ms);
    };
    let fired_ms = step.clock.now_ms();
    let problem = problem.into();
    report(step, id, FiringRecord { due_ms, fired_ms, problem, skipped: true, ..FiringRecord::default() });
    Ok(if is_missed { Attempt::Missed } else { Attempt::Done })
}

/// Starts a regular run. A failed attempt counts against neither `firings_max` nor `misfires_max`.
fn run(step: &mut Step<'_, impl Store>, id: u64, due_ms: u64) -> StoreResult<Attempt> {
    step.schedules.modify(id).start_run();
    let firing = fire(step, id, due_ms)?;
    let schedule = step.schedules.modify(id);
    if schedule.is_retryable(&firing) {
        schedule.refund_misfire();
        return Ok(Attempt::Failed);
    }
    schedule.count_firing();
    Ok(Attempt::Done)
}

/// Publishes a schedule's message. `due_ms` is the time at which the schedule was due, or 0 if it was triggered
/// manually.
pub fn fire(step: &mut Step<'_, impl Store>, id: u64, due_ms: u64) -> StoreResult<FiringRecord> {
    let message = firing_message(step.schedules[id].row(), due_ms);
    let body_bytes = message.content.body.len();
    let copy_bytes = message.content.copy_bytes();
    let routing_before = step.budget.routing;
    let mut firing = FiringRecord { due_ms, fired_ms: step.clock.now_ms(), ..FiringRecord::default() };
    let published = accept::all(step, vec![message], Limits::Enforce).map(|mut results| results.pop());
    if let Ok(Some(result)) = &published {
        overlap::track_published(step, id, result);
    }
    match published {
        Ok(Some(PublishResult::Stored { sequence })) => firing.sequences.push(sequence),
        Ok(Some(PublishResult::Routed(copies))) => {
            firing.sequences.extend(copies.iter().filter(|copy| copy.first.is_none()).map(|copy| copy.sequence));
        }
        Ok(Some(PublishResult::Rejected { queue })) => {
            (firing.problem, firing.subject) = problem_of(Refusal::QueueFull { queue })
        }
        Ok(Some(PublishResult::Unroutable) | None) => firing.set_problem(FiringProblem::Unroutable),
        Err(ApplyError::Refused(refusal)) => (firing.problem, firing.subject) = problem_of(refusal),
        Err(ApplyError::Store(error)) => return Err(error),
    }
    let copies = firing.sequences.len();
    step.budget.charge_background(step.budget.routing - routing_before, copies + 1, body_bytes + copy_bytes * copies);
    report(step, id, firing.clone());
    Ok(firing)
}

/// Adds a firing to the metrics and to the schedule's history. The caller must write the schedule to the store.
pub(super) fn report(step: &mut Step<'_, impl Store>, id: u64, firing: FiringRecord) {
    step.emit(Effect::Fired { outcome: firing.outcome() });
    step.schedules.modify(id).record_firing(firing);
}

fn firing_message(row: &ScheduleRecord, due_ms: u64) -> PublishMessage {
    let mut message = row.definition.message.clone();
    // Declaring a schedule requires no recall permission, so its messages must not supersede others with their ID.
    message.recall_pattern = (!row.owner.is_empty() && !message.content.message_id.is_empty()).then(String::new);
    message.content.headers.insert(SCHEDULE_HEADER.to_owned(), row.name.clone());
    if due_ms > 0 {
        message.content.headers.insert(DUE_HEADER.to_owned(), due_ms.to_string());
    }
    message
}

/// Returns the stored form of a refused publish: the problem and its subject.
fn problem_of(refusal: Refusal) -> (i32, String) {
    let (problem, subject) = match refusal {
        Refusal::Unroutable { .. } => (FiringProblem::Unroutable, String::new()),
        Refusal::QueueNotFound { queue } => (FiringProblem::QueueNotFound, queue),
        Refusal::ExchangeNotFound { exchange } => (FiringProblem::ExchangeNotFound, exchange),
        Refusal::ExchangeIsInternal { exchange } => (FiringProblem::ExchangeInternal, exchange),
        Refusal::QueueFull { queue } => (FiringProblem::QueueFull, queue),
        Refusal::RecallDenied { queue } => (FiringProblem::RecallDenied, queue),
        _ => (FiringProblem::RoutingLimit, String::new()),
    };
    (problem.into(), subject)
}
