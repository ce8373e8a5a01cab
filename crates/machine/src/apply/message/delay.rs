//! Schedules delayed messages and releases them when they are due.

use super::dispatch::Origin;
use super::removal::Removal;
use super::{dispatch, removal};
use crate::apply::step::Step;
use crate::record::{QueueKind, Ticket};
use crate::reply::Released;
use crate::store::{Position, Store, StoreResult, Timer};

/// Schedules a message for a time in the future.
pub fn schedule(step: &mut Step<'_, impl Store>, queue_id: u64, position: Position, ticket: &Ticket) {
    step.due.insert(step.store, step.queues.modify(queue_id), position, *ticket);
    step.timers.arm_expiry(step.store, queue_id, position, *ticket);
}

/// Cancels the scheduled delivery of a message that is not yet due. The message's expiry timer is not cancelled.
pub fn unschedule(step: &mut Step<'_, impl Store>, queue_id: u64, position: Position, ticket: &Ticket) {
    step.due.remove(step.store, step.queues.modify(queue_id), position, ticket);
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
        && step.queues[queue_id].kind() == QueueKind::Ordinary
        && step.due.has_release_before(step.store, &step.queues[queue_id], position.ranked(ticket.rank_offset))?)
}

/// Releases the first scheduled message of a live queue, which has become due. Returns whether that wrote no rows.
/// A held message is left for [`super::follow_up`] to route.
pub fn release(step: &mut Step<'_, impl Store>, timer: Timer, ticket: &Ticket) -> StoreResult<bool> {
    let position = Position { due_at_ms: timer.at_ms, sequence: timer.sequence }.unranked(ticket.rank_offset);
    if ticket.is_expired(position.due_at_ms) {
        unschedule(step, timer.queue, position, ticket);
        return removal::expire(step, timer.queue, position, ticket).map(|()| false);
    }
    step.applied.released.push(Released { queue: timer.queue, due_ms: timer.at_ms });
    if ticket.routes_due {
        return release_held(step, timer.queue, position, ticket).map(|()| false);
    }
    // The first change to a queue in a log entry pays for writing its record, counts and leases.
    let is_modified = step.queues[timer.queue].is_modified();
    let queue = step.queues.modify(timer.queue);
    let may_leave = ticket.zero_ttl || ticket.is_expired(step.clock.now_ms());
    let must_wait = ticket.is_group_member() || queue.leases.is_successor(position.sequence);
    if !may_leave && !must_wait && queue.due.can_release_in_place(position, ticket) {
        let overflowed = queue.totals.overflowed;
        step.due.release_in_place(queue, position, ticket);
        dispatch::admit(step, timer.queue, position, ticket, Origin::ReleasedInPlace)?;
        return Ok(is_modified && step.queues[timer.queue].totals.overflowed == overflowed);
    }
    unschedule(step, timer.queue, position, ticket);
    dispatch::admit(step, timer.queue, position, ticket, Origin::Unindexed(None))?;
    Ok(false)
}

/// Takes a due message out of its holding queue, to be routed.
fn release_held(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    position: Position,
    ticket: &Ticket,
) -> StoreResult<()> {
    let queue = step.queues.modify(queue_id);
    if !ticket.is_group_member() && queue.due.can_release_in_place(position, ticket) {
        step.due.release_in_place(queue, position, ticket);
        queue.garbage.add_dispatched(queue.due.key_priority(ticket.priority).into(), position);
    } else {
        unschedule(step, queue_id, position, ticket);
    }
    removal::end_at(step, queue_id, position, ticket, Removal::Routed)
}
