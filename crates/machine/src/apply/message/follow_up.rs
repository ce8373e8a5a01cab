//! Follow-up work that runs after each command. Dead letters and due messages are routed to their target queues, and
//! newly available messages are delivered.

use std::sync::Arc;

use super::fan_out::Progress;
use super::{dead_letter, delayed_routing, dispatch, failed, removal, retention};
use crate::apply::step::{Departure, Step};
use crate::limits::RELEASE_STEP_MAX;
use crate::record::{DeathRecord, Disposition, encode};
use crate::state::versions;
use crate::store::{Position, Store, StoreResult, Timer, TimerKind};

/// Runs all work that the last command queued. Routing that exceeds the log entry's work budget is deferred to a later
/// entry.
///
/// Dead-lettering a message can trigger a delivery, which in turn can dead-letter more messages. This function uses a
/// loop so that such chains do not cause deep recursion.
pub fn run(step: &mut Step<'_, impl Store>) -> StoreResult<()> {
    loop {
        if let Some(departure) = step.scratch.departures.pop_front() {
            if departure.row.failed_at_ms.is_some() {
                failed::insert(step, departure)?;
            } else if step.budget.is_exhausted() {
                defer(step, &departure)?;
            } else {
                send(step, departure)?;
            }
        } else if let Some(queue_id) = step.scratch.unblocked.pop_first() {
            if step.queues.live(queue_id).is_some() {
                dispatch::run_and_wake(step, queue_id)?;
            }
        } else {
            return Ok(());
        }
    }
}

/// Resumes routing a message that was deferred because an earlier log entry exhausted its work budget.
pub fn on_timer(step: &mut Step<'_, impl Store>, timer: Timer, row: DeathRecord) -> StoreResult<()> {
    // Skip the message if its queue was deleted and is already being cleaned up. The cleanup will remove the message.
    // The count of messages awaiting routing needs no update, because cleanup only starts once that count is zero.
    if step.queues.try_modify(timer.queue).is_none_or(|queue| queue.awaits_cleanup()) {
        return Ok(());
    }
    step.queues.adjust_deferred(timer.queue, -1);
    let hash = row.ticket.message_id;
    let mut departure = Departure { queue_id: timer.queue, sequence: timer.sequence, row };
    // Routing that was in progress at the recovery point finishes during the pause.
    if step.meta.is_paused() {
        departure = with_lost_delivery(step, departure, 0);
    }
    send(step, departure)?;
    versions::untrack(step.store, step.meta, hash)
}

/// Tries to route the next batch of retained dead letters, if a scan is due.
pub fn retry_retained(step: &mut Step<'_, impl Store>) -> StoreResult<()> {
    if retention::next_due_ms(step.meta, step.clock).is_none_or(|due_ms| due_ms > step.clock.now_ms()) {
        return Ok(());
    }
    // The extra message marks the start of the next batch.
    let mut batch = retention::next_batch(step, RELEASE_STEP_MAX + 1)?.into_iter();
    let mut made_progress = false;
    for departure in batch.by_ref().take(RELEASE_STEP_MAX) {
        let Departure { queue_id, sequence, .. } = departure;
        let retained_at_ms = departure.row.retained_at_ms;
        let departure = with_lost_delivery(step, departure, retained_at_ms);
        let progress = if step.queues.live(queue_id).is_some() { route(step, &departure)? } else { Progress::Blocked };
        if progress != Progress::Blocked {
            retention::remove(step, queue_id, sequence)?;
            step.queues.modify(queue_id).refund(&departure.row.ticket);
            record(step, departure, progress)?;
            made_progress = true;
        }
        if step.budget.is_exhausted() || step.meta.is_routing_paused() {
            break;
        }
    }
    retention::finish_batch(step, batch.next(), made_progress);
    run(step)
}

/// Marks a message that has waited for its routing since `since_ms`, if that was before a restore.
fn with_lost_delivery(step: &Step<'_, impl Store>, mut departure: Departure, since_ms: u64) -> Departure {
    if let Some(queue) = step.queues.live(departure.queue_id) {
        let position = Position { due_at_ms: since_ms, sequence: departure.sequence };
        departure.row.ticket = queue.with_lost_delivery(position, departure.row.ticket);
    }
    departure
}

fn send(step: &mut Step<'_, impl Store>, departure: Departure) -> StoreResult<()> {
    let progress = route(step, &departure)?;
    record(step, departure, progress)
}

fn route(step: &mut Step<'_, impl Store>, departure: &Departure) -> StoreResult<Progress> {
    if must_wait_for_space(step, departure) {
        step.meta.retention().awaits_space = true;
        return Ok(Progress::Blocked);
    }
    let Departure { queue_id, sequence, row } = departure;
    let message = step.scratch.read_ahead.read(step.store, *queue_id, *sequence, &row.ticket, step.clock.now_ms())?;
    match message.map(Arc::unwrap_or_clone) {
        Some(message) if departure.row.is_routed => delayed_routing::send(step, departure, message),
        Some(message) => dead_letter::send(step, departure, message),
        None => Ok(Progress::Done),
    }
}

/// Returns whether a dead letter must be retained until there is disk space for its copies. A delayed exchange waits by
/// not releasing its messages instead.
///
/// Routing that has started always finishes. A queue that is deleted, or will be when its clients leave, would lose
/// what it retains.
fn must_wait_for_space(step: &Step<'_, impl Store>, Departure { queue_id, row, .. }: &Departure) -> bool {
    step.meta.is_routing_paused()
        && row.reached == 0
        && !row.is_routed
        && step.queues.live(*queue_id).is_some_and(|it| !it.settings().auto_delete && it.roster.owner().is_none())
}

/// Deletes, defers or retains the original message after a routing attempt.
fn record(step: &mut Step<'_, impl Store>, mut departure: Departure, progress: Progress) -> StoreResult<()> {
    match progress {
        Progress::Done => removal::erase(step, departure.queue_id, departure.sequence, &departure.row.ticket)?,
        Progress::Forwarded => {
            removal::erase_forwarded(step, departure.queue_id, departure.sequence, &departure.row.ticket)?;
        }
        Progress::Reached(queue_id) => {
            departure.row.reached = queue_id;
            defer(step, &departure)?;
        }
        Progress::Blocked => {
            removal::record_departure(step, &departure, Disposition::Retained);
            retention::insert(step, departure)?;
        }
    }
    Ok(())
}

fn defer(step: &mut Step<'_, impl Store>, departure: &Departure) -> StoreResult<()> {
    let Departure { queue_id, sequence, .. } = *departure;
    let timer = Timer { at_ms: step.clock.deadline_after(1), kind: TimerKind::Death, queue: queue_id, sequence };
    step.timers.put_window(step.store, timer, encode(&departure.row).into());
    step.queues.adjust_deferred(queue_id, 1);
    versions::track(step.store, step.meta, departure.row.ticket.message_id)
}
