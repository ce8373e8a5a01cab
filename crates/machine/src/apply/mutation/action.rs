//! Recalls, reschedules, expires or redrives a single message.

use std::sync::Arc;

use crate::apply::message::enqueue::Draft;
use crate::apply::message::removal::Removal;
use crate::apply::message::{delay, enqueue, removal, retention};
use crate::apply::step::Step;
use crate::command::{Due, Mutation};
use crate::record::Ticket;
use crate::state::{FilterScan, Load, Located, MessageState, messages, shared_bodies};
use crate::store::{Position, Store, StoreResult};

/// Recalls, reschedules or expires a message. If the message is leased, the lease is revoked.
pub fn mutate(step: &mut Step<'_, impl Store>, queue_id: u64, found: &Located, mutation: Mutation) -> StoreResult<()> {
    remove_from_state(step, queue_id, found)?;
    let sequence = found.position.sequence;
    match mutation {
        Mutation::Recall(_) => removal::end(step, queue_id, sequence, &found.ticket, Removal::Recalled),
        Mutation::ExpireNow(_) => removal::expire(step, queue_id, sequence, &found.ticket),
        Mutation::Reschedule(to) => {
            let now_ms = step.clock.now_ms();
            reschedule(step, queue_id, Position { ready_at_ms: to.due_ms(now_ms).max(now_ms), sequence }, found.ticket)
        }
    }
}

fn remove_from_state(step: &mut Step<'_, impl Store>, queue_id: u64, found: &Located) -> StoreResult<()> {
    match found.state {
        MessageState::Scheduled => delay::unschedule(step, queue_id, found.position, &found.ticket),
        MessageState::Ready => step.ordering_groups(queue_id).remove_ready(found.position, &found.ticket)?,
        MessageState::Retained => retention::remove(step, queue_id, found.position.sequence, &found.ticket),
        MessageState::Leased => {
            step.lease_handler(queue_id).end(found.position.sequence, None);
            // Revoking the lease frees up the consumer to receive another message.
            step.unblocked.insert(queue_id);
        }
    }
    Ok(())
}

fn reschedule(step: &mut Step<'_, impl Store>, queue_id: u64, to: Position, mut ticket: Ticket) -> StoreResult<()> {
    if ticket.group != 0 {
        step.ordering_groups(queue_id).advance(to.sequence, &ticket)?;
    }
    step.timers.disarm_expiry(step.store, queue_id, to.sequence, ticket.expires_at_ms)?;
    if let Some(message) = messages::read_row(step.store, queue_id, to.sequence)? {
        ticket.expires_at_ms = message.expiry_if_ready_at(to.ready_at_ms);
    }
    messages::relocate(step.store, queue_id, to, &mut ticket);
    let disarmed = Ticket { expires_at_ms: 0, ..ticket };
    if ticket.is_expired(step.clock.now_ms()) {
        removal::expire(step, queue_id, to.sequence, &disarmed)?;
    } else if to.ready_at_ms > step.clock.now_ms() {
        delay::schedule(step, queue_id, to, ticket);
    } else if ticket.routes_due {
        removal::end(step, queue_id, to.sequence, &disarmed, Removal::Routed)?;
    } else {
        step.timers.arm_expiry(step.store, queue_id, to, ticket);
        if ticket.group == 0 || step.ordering_groups(queue_id).admit(to, &ticket)? {
            step.queues.modify(queue_id).ready.insert(step.store, to, ticket);
        }
        // Defer delivery until the command has finished examining the other messages.
        step.unblocked.insert(queue_id);
    }
    Ok(())
}

/// Moves a message to the queue `to`, keeping its due time. If `to` is `None`, the message returns to the queue that
/// last dead-lettered it. The outcome is added to the counters in `scan`.
pub fn redrive(
    step: &mut Step<'_, impl Store>,
    scan: &mut FilterScan<'_>,
    found: &Located,
    to: Option<u64>,
) -> StoreResult<()> {
    let Some((target, message)) = scan.redrive_target(step.store, step.queues, found, to)? else { return Ok(()) };
    let mut row = Arc::unwrap_or_clone(message);
    // A retained dead letter that is redriven to its own queue keeps its route and needs no additional room.
    let changes_queue = target != scan.queue_id;
    if changes_queue {
        (row.exchange, row.routing_key, row.additional_keys) = Default::default();
    }
    (row.published_at_ms, row.ttl_ms) = (step.clock.now_ms(), 0);
    if found.state == MessageState::Retained {
        row.expire_at_ms = 0;
    }
    if let Some(death) = row.deaths.first_mut() {
        death.redriven = true;
        // Restore the original exchange and routing key, in case the message is dead-lettered again.
        if to.is_none() && changes_queue && !death.exchange.is_empty() {
            (row.exchange, row.routing_key) = (death.exchange.clone(), death.routing_key.clone());
        }
    }
    let draft = Draft::moved(row, &found.ticket, Due::At(found.position.ready_at_ms));
    // Skip the message if the target queue is full. Making room could evict messages that this redrive has just moved.
    if changes_queue && !step.queues[target].fits(draft.load(), Load::default()) {
        scan.progress.not_redriven.queue_full += 1;
        return Ok(());
    }
    // Increment the shared body's reference count first. Otherwise, removing the original message could delete the
    // body.
    shared_bodies::retain(step.store, draft.row.shared_body, 1)?;
    remove_from_state(step, scan.queue_id, found)?;
    removal::end(step, scan.queue_id, found.position.sequence, &found.ticket, Removal::Redriven)?;
    enqueue::insert(step, target, draft)?;
    scan.progress.mutated += 1;
    Ok(())
}
