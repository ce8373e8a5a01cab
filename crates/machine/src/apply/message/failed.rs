//! Keeps messages that are rejected or run out of attempts in a queue without a dead-letter target.
//!
//! A failed message uses no memory. One timer per queue drops the oldest ones when they exceed the age or size limit.

use super::removal;
use crate::apply::step::{Departure, Step};
use crate::record::{DeathRecord, Disposition, HistoryEventKind, Ticket};
use crate::state::{id_index, versions};
use crate::store::{Store, StoreResult, Table, key, malformed};

/// The maximum number of messages that one timer drops.
const DROPPED_MAX: usize = 500;

/// Keeps a message that has been removed from its queue as failed.
pub fn insert(step: &mut Step<'_, impl Store>, departure: Departure) -> StoreResult<()> {
    removal::record_departure(step, &departure, Disposition::Failed);
    let Departure { queue_id, sequence, row } = departure;
    let ticket = Ticket { expires_at_ms: 0, ..row.ticket };
    let row = DeathRecord { ticket, retained_at_ms: step.clock.now_ms(), ..row };
    step.ids.reindex(step.store, queue_id, sequence, ticket.message_id, id_index::failed_hash(ticket.message_id));
    versions::track(step.store, step.meta, ticket.message_id)?;
    let queue = step.queues.modify(queue_id);
    queue.park(step.store, step.clock, sequence, &row);
    // Dropping the older messages would not make room for this one.
    if queue.failed.is_oversized(queue.settings().failed, &row) {
        return drop_message(step, queue_id, sequence);
    }
    // Dropping two for each new message keeps a burst of failures from outpacing the timer.
    drop_oldest(step, queue_id, 2)
}

/// Takes a message out of the failed state, and returns its ticket. It still counts toward the queue's size.
pub fn remove(step: &mut Step<'_, impl Store>, queue_id: u64, sequence: u64) -> StoreResult<Ticket> {
    let ticket = step.queues.modify(queue_id).unpark(step.store, Table::Failed, sequence)?;
    step.ids.reindex(step.store, queue_id, sequence, id_index::failed_hash(ticket.message_id), ticket.message_id);
    versions::untrack(step.store, step.meta, ticket.message_id)?;
    Ok(ticket)
}

/// Drops a batch of messages that exceed a limit, and sets the timer for the next batch.
pub fn trim(step: &mut Step<'_, impl Store>, queue_id: u64) -> StoreResult<()> {
    let Some(queue) = step.queues.try_modify(queue_id) else { return Ok(()) };
    queue.failed.cancel_timer(step.store)?;
    drop_oldest(step, queue_id, DROPPED_MAX)
}

fn drop_oldest(step: &mut Step<'_, impl Store>, queue_id: u64, limit: usize) -> StoreResult<()> {
    let queue = &step.queues[queue_id];
    let now_ms = step.clock.elapsed_ms();
    let settings = queue.settings().failed;
    let from = key::message(queue_id, queue.failed.row().oldest_ms);
    let is_due = queue.failed.wait_ms(settings, now_ms) == Some(0) && !step.meta.is_paused();
    let rows =
        if is_due { step.store.scan(Table::FailedOrder, &from, &key::id(queue_id + 1), limit)? } else { Vec::new() };
    for (row_key, _) in rows {
        let (at_ms, sequence) = key::parse_triple(&row_key).ok_or_else(|| malformed(Table::FailedOrder, &row_key))?;
        step.queues.modify(queue_id).failed.advance(at_ms);
        if step.queues[queue_id].failed.wait_ms(settings, now_ms) != Some(0) {
            break;
        }
        drop_message(step, queue_id, sequence)?;
    }
    let queue = step.queues.modify(queue_id);
    if let Some(wait_ms) = queue.failed.wait_ms(settings, now_ms) {
        queue.failed.wake(step.store, step.timers, step.clock, wait_ms)?;
    }
    Ok(())
}

fn drop_message(step: &mut Step<'_, impl Store>, queue_id: u64, sequence: u64) -> StoreResult<()> {
    let ticket = remove(step, queue_id, sequence)?;
    let queue = step.queues.modify(queue_id);
    queue.refund(&ticket);
    queue.totals.failed_dropped += 1;
    queue.record_abandonment(step.clock);
    queue.record_event(sequence, &ticket, || HistoryEventKind::Dropped.into());
    step.budget.charge_background(0, 1, 0);
    removal::erase(step, queue_id, sequence, &ticket)
}
