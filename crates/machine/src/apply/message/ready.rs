//! Moves messages into and out of the ready state. A successor joins its group only when the lease that it waits for
//! has ended.

use crate::apply::step::Step;
use crate::record::Ticket;
use crate::store::{Position, Store, StoreResult};

/// Makes a message ready without delivering it.
#[inline]
pub fn insert(step: &mut Step<'_, impl Store>, queue_id: u64, position: Position, ticket: Ticket) -> StoreResult<()> {
    let queue = step.queues.modify(queue_id);
    if queue.leases.is_successor(position.sequence) {
        queue.ready.insert_waiting(step.store, position, ticket);
    } else if ticket.is_group_member() {
        step.ordering_groups(queue_id).insert(position, ticket)?;
    } else {
        queue.ready.insert(step.store, position, ticket);
    }
    Ok(())
}

/// Takes a message out of the ready state.
pub fn remove(step: &mut Step<'_, impl Store>, queue_id: u64, position: Position, ticket: &Ticket) -> StoreResult<()> {
    let queue = step.queues.modify(queue_id);
    if queue.leases.is_successor(position.sequence) {
        queue.ready.remove_waiting(step.store, position, ticket);
    } else if ticket.is_group_member() {
        step.ordering_groups(queue_id).remove(position, ticket)?;
    } else {
        queue.ready.remove(step.store, position, ticket)?;
    }
    Ok(())
}
