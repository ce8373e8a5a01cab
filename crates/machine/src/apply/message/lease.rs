//! Ends leases, and updates the groups and successors that depend on them.

use super::ready;
use crate::apply::step::Step;
use crate::command::Lease;
use crate::effect::{Effect, RevokeReason};
use crate::record::LeaseRecord;
use crate::state::{Located, MessageState, message_records, messages};
use crate::store::{Store, StoreResult, Table, corrupt};

/// Ends a lease, provided that `token` matches or is `None`. The caller must then requeue or remove the message. The
/// returned record names a successor only if that message takes the place of a retry.
#[inline]
pub fn end(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    sequence: u64,
    token: Option<u64>,
) -> StoreResult<Option<LeaseRecord>> {
    let Some(mut lease) = step.lease_handler(queue_id).end(sequence, token) else { return Ok(None) };
    if step.meta.partition().is_some() {
        step.scratch.pulled.insert(lease.consumer);
    }
    if lease.successor != 0 && !release_successor(step, queue_id, lease.successor)? {
        lease.successor = 0;
    }
    if lease.ticket.group != 0 {
        step.ordering_groups(queue_id).release(lease.ticket.group, sequence)?;
    }
    Ok(Some(lease))
}

/// Ends an existing lease and notifies its consumer. See [`end`].
pub fn revoke(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    sequence: u64,
    reason: RevokeReason,
) -> StoreResult<LeaseRecord> {
    let missing = || corrupt(Table::Leases, format!("lease {sequence} of queue {queue_id} is missing"));
    let row = end(step, queue_id, sequence, None)?.ok_or_else(missing)?;
    if let Some(consumer) = step.consumers.get(row.consumer).filter(|it| it.is_attached()) {
        let attachment = consumer.row.attachment;
        let lease = Lease { sequence, token: row.token };
        step.emit(Effect::Revoked { consumer: row.consumer, attachment, lease, reason });
    }
    Ok(row)
}

/// Unblocks a successor, unless it also waits for another lease. Returns whether it takes the place of a retry: it
/// must still be deliverable, and its publisher must have the recall permission.
fn release_successor(step: &mut Step<'_, impl Store>, queue_id: u64, sequence: u64) -> StoreResult<bool> {
    let queue = step.queues.modify(queue_id);
    let Some(Located { state, position, ticket }) = messages::locate(step.store, queue, sequence)? else {
        return Ok(false);
    };
    if state == MessageState::Ready {
        queue.ready.remove_waiting(step.store, position, &ticket);
        ready::insert(step, queue_id, position, ticket)?;
        step.scratch.unblocked.insert(queue_id);
    }
    if state.is_parked() || ticket.is_expired(position.due_at_ms.max(step.clock.now_ms())) {
        return Ok(false);
    }
    let row = message_records::read(step.store, queue_id, sequence, &ticket)?;
    Ok(row.is_some_and(|row| step.recall_patterns.allows(row.recall_pattern.as_deref(), &step.queues[queue_id].name)))
}
