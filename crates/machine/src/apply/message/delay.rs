//! Schedules delayed messages and releases them when they are due.

use super::removal::Removal;
use super::{dispatch, removal};
use crate::apply::step::Step;
use crate::record::Ticket;
use crate::reply::Released;
use crate::store::{Position, Store, StoreResult, Timer};

/// Schedules a message for a time in the future.
pub fn schedule(step: &mut Step<'_, impl Store>, queue_id: u64, position: Position, ticket: Ticket) {
    let becomes_ready = !ticket.is_expired(position.ready_at_ms);
    step.queues.modify(queue_id).scheduled += 1;
    step.due.insert(step.store, queue_id, position, becomes_ready.then_some(ticket));
    step.timers.arm_expiry(step.store, queue_id, position, ticket);
}

/// Cancels the scheduled delivery of a message that is not yet due. The message's expiry timer is not cancelled.
pub fn unschedule(step: &mut Step<'_, impl Store>, queue_id: u64, position: Position) {
    step.queues.modify(queue_id).scheduled -= 1;
    step.due.remove(step.store, queue_id, position);
}

/// Releases a delayed message that has become due. Returns `true` if the message was waiting in an exchange's holding
/// queue and must now be routed.
pub fn release(step: &mut Step<'_, impl Store>, timer: Timer, ticket: Ticket) -> StoreResult<bool> {
    if step.queues.live(timer.queue).is_none() {
        return Ok(false);
    }
    let position = Position { ready_at_ms: timer.at_ms, sequence: timer.sequence };
    step.queues.modify(timer.queue).scheduled -= 1;
    step.due.remove(step.store, timer.queue, position);
    step.applied.released.push(Released { queue: timer.queue, due_ms: timer.at_ms });
    if ticket.routes_due {
        removal::end(step, timer.queue, timer.sequence, &ticket, Removal::Routed)?;
    } else {
        dispatch::admit(step, timer.queue, position, ticket, None)?;
    }
    Ok(ticket.routes_due)
}
