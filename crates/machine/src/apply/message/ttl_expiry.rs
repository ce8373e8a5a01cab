//! Removes messages whose TTL has expired.

use super::{delay, ready, removal};
use crate::apply::step::Step;
use crate::record::ExpiryRecord;
use crate::store::{Position, Store, StoreResult, Timer};

/// Removes a message whose expiry timer has fired. Does nothing if the message is leased.
pub fn on_timer(step: &mut Step<'_, impl Store>, timer: Timer, row: ExpiryRecord) -> StoreResult<()> {
    if step.queues.live(timer.queue).is_none_or(|queue| queue.leases.get(timer.sequence).is_some()) {
        return Ok(());
    }
    let position = Position { due_at_ms: row.due_at_ms, sequence: timer.sequence };
    if row.ticket.is_expired(row.due_at_ms) {
        delay::unschedule(step, timer.queue, position, &row.ticket);
    } else if row.ticket.routes_due
        && step.queues[timer.queue]
            .due
            .get(step.store, row.ticket.priority, position.ranked(row.ticket.rank_offset))?
            .is_some()
    {
        // The message is due, but its routing waits for disk space. It can expire only in its target queues.
        return Ok(());
    } else {
        // The message must be ready by now, because its due time precedes its expiry time and timers fire in order.
        ready::remove(step, timer.queue, position, &row.ticket)?;
        // Dispatch stops after a limited number of expired messages, so it may have more to do.
        step.scratch.unblocked.insert(timer.queue);
    }
    removal::expire(step, timer.queue, position, &row.ticket)
}
