//! Moves messages into and out of the ready state. A ready message is blocked while it waits for its ordering group, or
//! for the lease of an older message with the same ID.

use crate::apply::step::Step;
use crate::record::Ticket;
use crate::store::{Position, Store, StoreResult, key};

/// Stores a newly ready message as blocked if it must wait, and returns whether it did. Otherwise, the caller must
/// deliver the message or add it to the ready index.
#[inline]
pub fn try_block(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    position: Position,
    ticket: &Ticket,
) -> StoreResult<bool> {
    if ticket.message_id != 0 && step.queues[queue_id].leases.is_successor(position.sequence) {
        step.queues.modify(queue_id).ready.insert_blocked(step.store, key::SUCCESSORS, position, *ticket);
        return Ok(true);
    }
    Ok(ticket.group != 0 && !step.ordering_groups(queue_id).admit(position, ticket)?)
}

/// Makes a message ready without delivering it.
pub fn insert(step: &mut Step<'_, impl Store>, queue_id: u64, position: Position, ticket: Ticket) -> StoreResult<()> {
    if !try_block(step, queue_id, position, &ticket)? {
        step.queues.modify(queue_id).ready.insert(step.store, position, ticket);
    }
    Ok(())
}

/// Takes a deliverable or blocked message out of the ready state.
pub fn remove(step: &mut Step<'_, impl Store>, queue_id: u64, position: Position, ticket: &Ticket) -> StoreResult<()> {
    let queue = step.queues.modify(queue_id);
    if queue.leases.is_successor(position.sequence) {
        queue.ready.remove_blocked(step.store, key::SUCCESSORS, position, ticket);
        return Ok(());
    }
    step.ordering_groups(queue_id).remove_ready(position, ticket)
}
