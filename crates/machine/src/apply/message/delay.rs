//! Schedules delayed messages and releases them when they are due.

use super::removal::Removal;
use super::{dispatch, removal};
use crate::apply::step::Step;
use crate::command::HOLDING_QUEUE_SUFFIX;
use crate::record::Ticket;
use crate::reply::Released;
use crate::store::{Position, Store, StoreResult, Timer};

/// Schedules a message for a time in the future.
pub fn schedule(step: &mut Step<'_, impl Store>, queue_id: u64, position: Position, ticket: Ticket) {
    let becomes_ready = !ticket.is_expired(position.ready_at_ms);
    step.queues.modify(queue_id).count_scheduled(position.ready_at_ms, &ticket, 1);
    step.due.insert(step.store, queue_id, key_position(position, &ticket), becomes_ready.then_some(ticket));
    step.timers.arm_expiry(step.store, queue_id, position, ticket);
}

/// Cancels the scheduled delivery of a message that is not yet due. The message's expiry timer is not cancelled.
pub fn unschedule(step: &mut Step<'_, impl Store>, queue_id: u64, position: Position, ticket: &Ticket) {
    step.queues.modify(queue_id).count_scheduled(position.ready_at_ms, ticket, -1);
    step.due.remove(step.store, queue_id, key_position(position, ticket));
}

/// Returns the position in the key of a scheduled message. The row of a message that expires before it is due has no
/// ticket, so its key must have the sequence number instead of the rank.
#[inline]
pub fn key_position(position: Position, ticket: &Ticket) -> Position {
    if ticket.is_expired(position.ready_at_ms) { position } else { position.ranked(ticket.rank_offset) }
}

/// Returns whether a due message must wait for a release, because it could otherwise overtake an overdue message of
/// its group.
#[inline]
pub fn must_follow_release(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    position: Position,
    ticket: &Ticket,
) -> StoreResult<bool> {
    Ok(ticket.group != 0
        && !step.queues[queue_id].name.ends_with(HOLDING_QUEUE_SUFFIX)
        && step.due.has_release_before(step.store, queue_id, key_position(position, ticket))?)
}

/// Releases a delayed message that has become due. Returns `true` if the message was waiting in an exchange's holding
/// queue and must now be routed.
pub fn release(step: &mut Step<'_, impl Store>, timer: Timer, ticket: Ticket) -> StoreResult<bool> {
    if step.queues.live(timer.queue).is_none() {
        return Ok(false);
    }
    let position = Position { ready_at_ms: timer.at_ms, sequence: timer.sequence };
    step.queues.modify(timer.queue).count_scheduled(position.ready_at_ms, &ticket, -1);
    step.due.remove(step.store, timer.queue, position);
    let position = position.unranked(ticket.rank_offset);
    step.applied.released.push(Released { queue: timer.queue, due_ms: timer.at_ms });
    if ticket.routes_due {
        removal::end(step, timer.queue, position.sequence, &ticket, Removal::Routed)?;
    } else {
        dispatch::admit(step, timer.queue, position, ticket, None)?;
    }
    Ok(ticket.routes_due)
}
