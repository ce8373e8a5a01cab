//! Changes the due time of a stored message.

use std::sync::Arc;

use super::removal::Removal;
use super::{delay, failed, ready, removal, retention};
use crate::apply::step::Step;
use crate::record::{DedupeKind, HistoryEvent, HistoryEventKind, Ticket, min_nonzero};
use crate::state::{Located, MessageState, message_records, messages};
use crate::store::{Position, Store, StoreResult};

/// Takes a message out of the scheduled, ready, retained or failed state. The caller must then reinsert or remove it. For a
/// leased message, use [`super::lease::revoke`] instead.
pub fn withdraw(step: &mut Step<'_, impl Store>, queue_id: u64, found: &Located) -> StoreResult<()> {
    match found.state {
        MessageState::Scheduled => delay::unschedule(step, queue_id, found.position, &found.ticket),
        MessageState::Ready => ready::remove(step, queue_id, found.position, &found.ticket)?,
        MessageState::Retained => retention::remove(step, queue_id, found.position.sequence)?,
        MessageState::Failed => {
            failed::remove(step, queue_id, found.position.sequence)?;
        }
        MessageState::Leased => {}
    }
    Ok(())
}

/// Returns a withdrawn message to its queue with a new due time, which must not be in the past.
pub fn reinsert(step: &mut Step<'_, impl Store>, queue_id: u64, found: &Located, to: Position) -> StoreResult<()> {
    let mut ticket = if found.state.is_parked() { found.ticket.with_all_attempts() } else { found.ticket };
    let event = || HistoryEvent { due_at_ms: to.due_at_ms, ..HistoryEventKind::Rescheduled.into() };
    let queue = step.queues.modify(queue_id);
    queue.reschedules += 1;
    queue.untrack_retry(&mut ticket);
    step.actor.record(queue, to.sequence, &ticket, event);
    // A retry that is brought forward stays first in its group.
    if ticket.group != 0 && (found.state != MessageState::Scheduled || to > found.position) {
        step.ordering_groups(queue_id).advance(ticket.group, to.sequence)?;
    }
    step.timers.disarm_expiry(step.store, queue_id, to.sequence, ticket.expires_at_ms)?;
    // A parked message has no expiry time. In any other state, a message without one has no TTL.
    if (ticket.expires_at_ms != 0 || found.state.is_parked())
        && let Some(mut message) = message_records::read(step.store, queue_id, to.sequence, &ticket)?
    {
        // Like a job that returns from a dead-letter queue, this one gets the TTL that the queue has now.
        let ttl_ms = min_nonzero(message.published_ttl_ms, step.queues[queue_id].settings().message_ttl_ms);
        if found.has_failed() && ttl_ms != message.ttl_ms {
            Arc::make_mut(&mut message).ttl_ms = ttl_ms;
            message_records::replace(step.store, queue_id, to.sequence, &ticket, Arc::clone(&message));
        }
        ticket.expires_at_ms = message.expiry_if_ready_at(to.due_at_ms);
    }
    if found.state.is_parked() && ticket.dedupe() == DedupeKind::Unique {
        reserve_unique_id(step, queue_id, to.sequence, &ticket)?;
    }
    // Only releases are limited while the disk is critically low, so leave the routing to them. An overdue message
    // keeps its place, because a bulk reschedule would otherwise meet it again and again.
    let is_due = to.due_at_ms <= step.clock.now_ms();
    let awaits_release = is_due && ticket.routes_due && step.meta.storage_limits().is_disk_critical;
    let to = if awaits_release && found.state == MessageState::Scheduled { to.min(found.position) } else { to };
    message_records::relocate(step.store, queue_id, to, &mut ticket);
    let disarmed = Ticket { expires_at_ms: 0, ..ticket };
    if ticket.is_expired(step.clock.now_ms()) {
        removal::expire(step, queue_id, to, &disarmed)?;
    } else if !is_due || awaits_release || delay::must_follow_release(step, queue_id, to, &ticket)? {
        delay::schedule(step, queue_id, to, &ticket);
    } else if ticket.routes_due {
        removal::end(step, queue_id, to.sequence, &disarmed, Removal::Routed)?;
    } else {
        step.timers.arm_expiry(step.store, queue_id, to, ticket);
        ready::insert(step, queue_id, to, ticket)?;
        // Defer delivery until the command has finished examining the other messages.
        step.scratch.unblocked.insert(queue_id);
    }
    Ok(())
}

/// Gives a message the ID back that it freed when it was parked, unless another message has taken it.
fn reserve_unique_id(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    sequence: u64,
    ticket: &Ticket,
) -> StoreResult<()> {
    let dedupe = &mut step.queues.modify(queue_id).dedupe;
    if let Some(row) = message_records::read(step.store, queue_id, sequence, ticket)?
        && dedupe.find(step.store, step.clock, &row.dedupe_id)?.is_none()
    {
        dedupe.insert(step.store, step.timers, &row.dedupe_id, sequence, None, 0)?;
    }
    Ok(())
}

/// Removes a message whose lease has ended, and lets its successor take the place of the retry.
pub fn yield_to_successor(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    sequence: u64,
    ticket: &Ticket,
    successor: u64,
) -> StoreResult<()> {
    if let Some(found) = messages::locate(step.store, &step.queues[queue_id], successor)? {
        let Located { state, position, ticket: mut heir } = found;
        if let Some(row) = message_records::read(step.store, queue_id, successor, &heir)? {
            step.actor.attribute_conflict(sequence, &row.publisher);
        }
        withdraw(step, queue_id, &found)?;
        step.timers.disarm_expiry(step.store, queue_id, successor, heir.expires_at_ms)?;
        heir.lease_lost |= ticket.lease_lost;
        if ticket.group != 0 && ticket.group == heir.group && position.due_at_ms <= step.clock.now_ms() {
            step.ordering_groups(queue_id).hand_over(ticket.group, sequence, successor)?;
        }
        if state == MessageState::Scheduled {
            delay::schedule(step, queue_id, position, &heir);
        } else {
            step.timers.arm_expiry(step.store, queue_id, position, heir);
            ready::insert(step, queue_id, position, heir)?;
        }
    }
    removal::end(step, queue_id, sequence, ticket, Removal::Replaced)
}
