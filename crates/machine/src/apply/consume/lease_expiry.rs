//! Expiry of leases whose deadline has passed. [`LeaseHandler`](crate::apply::lease_handler::LeaseHandler) sets the
//! deadlines.

use crate::apply::message::dispatch;
use crate::apply::message::requeue::{Requeue, requeue};
use crate::apply::step::Step;
use crate::store::{Store, StoreResult, Table, corrupt};

/// Revokes up to `limit` expired leases and requeues their messages. Returns the number of leases revoked.
pub fn run(step: &mut Step<'_, impl Store>, limit: usize) -> StoreResult<usize> {
    let mut ended = 0;
    while ended < limit
        && let Some((deadline_ms, queue_id, sequence)) = step.leases.next_expiry()
        && deadline_ms <= step.clock.elapsed_ms()
    {
        ended += 1;
        let Some(lease) = step.lease_handler(queue_id).end(sequence, None) else {
            return Err(corrupt(Table::Leases, format!("expired lease {sequence} of queue {queue_id} is missing")));
        };
        if step.queues.live(queue_id).is_some() {
            requeue(step, queue_id, sequence, lease, Requeue::AfterBackoff)?;
            dispatch::run_and_wake(step, queue_id)?;
        }
    }
    Ok(ended)
}
