//! Keeps messages that are rejected or run out of attempts in a queue without a dead-letter target.
//!
//! A failed message uses no memory. One timer per queue drops the oldest ones when they exceed the age or size limit.

use bytes::Bytes;

use super::removal;
use crate::apply::step::{Departure, Step};
use crate::limits::FAILED_OVERHEAD_BYTES;
use crate::record::{DeathRecord, Disposition, FailedRecord, HistoryEventKind, Ticket};
use crate::state::{Queue, Timers, messages, versions};
use crate::store::{Position, Store, StoreResult, Table, Timer, TimerKind, WriteExt, corrupt, key, malformed};

/// The maximum number of messages that one timer drops.
const DROPPED_MAX: usize = 500;

/// Keeps a message that has been removed from its queue as failed.
pub fn insert(step: &mut Step<'_, impl Store>, departure: Departure) -> StoreResult<()> {
    removal::record_departure(step, &departure, Disposition::Failed);
    let Departure { queue_id, sequence, row } = departure;
    let ticket = Ticket { expires_at_ms: 0, ..row.ticket };
    let row = DeathRecord { ticket, retained_at_ms: step.clock.now_ms(), ..row };
    step.store.put_record(Table::Failed, &key::message(queue_id, sequence), &row);
    step.store.put(Table::FailedOrder, &order_key(queue_id, sequence, &row), Bytes::new());
    step.ids.set_parked(step.store, queue_id, ticket.message_id, sequence, true);
    versions::track(step.store, step.meta, ticket.message_id)?;
    let queue = step.queues.modify(queue_id);
    if queue.failed.count == 0 {
        queue.failed.oldest_ms = step.clock.elapsed_ms();
    }
    queue.bytes += ticket.size();
    queue.failed.count += 1;
    queue.failed.bytes += ticket.size();
    queue.failed.stored_bytes += stored_bytes(&row);
    // Dropping two for each new message keeps a burst of failures from outpacing the timer.
    drop_oldest(step, queue_id, 2)
}

/// Takes a message out of the failed state, and returns its ticket. It still counts toward the queue's size.
pub fn remove(step: &mut Step<'_, impl Store>, queue_id: u64, sequence: u64) -> StoreResult<Ticket> {
    let queue = step.queues.modify(queue_id);
    let missing = || corrupt(Table::Failed, format!("message {sequence} of queue {queue_id} is missing"));
    let row = messages::read_parked(step.store, queue, sequence)?.ok_or_else(missing)?;
    step.store.delete(Table::Failed, &key::message(queue_id, sequence));
    step.store.delete(Table::FailedOrder, &order_key(queue_id, sequence, &row));
    step.ids.set_parked(step.store, queue_id, row.ticket.message_id, sequence, false);
    versions::untrack(step.store, step.meta, row.ticket.message_id)?;
    queue.failed.count -= 1;
    queue.failed.bytes -= row.ticket.size();
    queue.failed.stored_bytes -= stored_bytes(&row);
    if queue.failed.count == 0 {
        Timers::cancel_window(step.store, timer(queue))?;
        queue.failed = FailedRecord::default();
    }
    Ok(row.ticket)
}

/// Drops a batch of messages that exceed a limit, and sets the timer for the next batch.
pub fn trim(step: &mut Step<'_, impl Store>, queue_id: u64) -> StoreResult<()> {
    let Some(queue) = step.queues.try_modify(queue_id) else { return Ok(()) };
    Timers::cancel_window(step.store, timer(queue))?;
    queue.failed.timer_ms = 0;
    drop_oldest(step, queue_id, DROPPED_MAX)
}

fn drop_oldest(step: &mut Step<'_, impl Store>, queue_id: u64, limit: usize) -> StoreResult<()> {
    let (queue, now_ms) = (&step.queues[queue_id], step.clock.elapsed_ms());
    let from = key::message(queue_id, queue.failed.oldest_ms);
    let is_due = wait_ms(queue, now_ms) == Some(0);
    let rows =
        if is_due { step.store.scan(Table::FailedOrder, &from, &key::id(queue_id + 1), limit)? } else { Vec::new() };
    for (row_key, _) in rows {
        let (at_ms, sequence) = key::parse_triple(&row_key).ok_or_else(|| malformed(Table::FailedOrder, &row_key))?;
        step.queues.modify(queue_id).failed.oldest_ms = at_ms;
        if wait_ms(&step.queues[queue_id], now_ms) != Some(0) {
            break;
        }
        let ticket = remove(step, queue_id, sequence)?;
        let queue = step.queues.modify(queue_id);
        queue.bytes -= ticket.size();
        queue.totals.failed_dropped += 1;
        queue.record_event(sequence, &ticket, || HistoryEventKind::Dropped.into());
        step.budget.charge_background(0, 1, 0);
        removal::erase(step, queue_id, sequence, &ticket)?;
    }
    let queue = step.queues.modify(queue_id);
    if let Some(wait_ms) = wait_ms(queue, now_ms) {
        queue.failed.timer_ms = step.timers.wake_within(step.store, step.clock, timer(queue), wait_ms)?;
    }
    Ok(())
}

/// Returns a lower bound on the time until a message must be dropped, or `None` if there are none.
fn wait_ms(queue: &Queue, now_ms: u64) -> Option<u64> {
    let settings = queue.settings().failed.unwrap_or_default();
    let left_ms = queue.failed.oldest_ms.saturating_add(settings.effective_retention_ms()).saturating_sub(now_ms);
    (queue.failed.count > 0).then_some(if queue.failed.stored_bytes > settings.effective_bytes_max() {
        0
    } else {
        left_ms
    })
}

fn stored_bytes(row: &DeathRecord) -> u64 {
    row.ticket.size().saturating_add(FAILED_OVERHEAD_BYTES + row.explanation.len() as u64)
}

fn order_key(queue_id: u64, sequence: u64, row: &DeathRecord) -> [u8; 24] {
    key::due(queue_id, Position { due_at_ms: row.failed_at_ms.unwrap_or(0), sequence })
}

fn timer(queue: &Queue) -> Timer {
    Timer { at_ms: queue.failed.timer_ms, kind: TimerKind::Failed, queue: queue.id, sequence: 0 }
}
