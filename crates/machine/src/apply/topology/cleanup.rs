//! Incrementally removes the stored data of deleted queues.

use crate::apply::message::{drain, reschedule};
use crate::apply::step::Step;
use crate::command::HistorySettings;
use crate::record::{MessageRecord, PlaceRecord, encoded_len};
use crate::state::{Queue, Timers, last_failures, messages, shared_bodies, versions};
use crate::store::{Position, ReadExt, RecordKey, Store, StoreResult, Table, WriteExt, decode, key};

/// The approximate maximum number of bytes to read in one pass when cleaning up deleted queues.
///
/// Limiting only the message count is not enough, because cleanup also reads the bodies. Messages are read a few at a
/// time, so that they fit in memory even if every body has the maximum size.
const CLEANUP_BYTES_MAX: usize = 8 * 1024 * 1024;

const CLEANUP_PAGE: usize = 8;

/// Cleans up after deleted queues, removing up to `limit` messages and queue records. Reads at most [`CLEANUP_BYTES_MAX`]
/// bytes plus one page of messages.
pub fn run(step: &mut Step<'_, impl Store>, mut limit: usize) -> StoreResult<()> {
    let mut bytes = 0;
    while limit > 0
        && bytes < CLEANUP_BYTES_MAX
        && let Some(queue_id) = step.queues.next_cleanup()
    {
        // The scan below would take the records of acknowledged messages for live ones.
        let garbage = &mut step.queues.modify(queue_id).garbage;
        if !garbage.is_empty() {
            limit = limit.saturating_sub(garbage.sweep(step.store, step.meta, step.timers, step.clock, false)?);
            continue;
        }
        let Queue { cleaned_due_ms, cleaned_below, .. } = step.queues[queue_id];
        let from = RecordKey { queue: queue_id, due_ms: cleaned_due_ms, sequence: cleaned_below }.encode();
        let rows = step.store.scan(Table::Messages, &from, &key::id(queue_id + 1), limit.min(CLEANUP_PAGE))?;
        limit -= rows.len().max(1);
        if rows.is_empty() {
            limit = limit.saturating_sub(clean_up_queue(step, queue_id)?);
        }
        for (row_key, value) in rows {
            let message = decode(Table::Messages, value)?;
            bytes += encoded_len(&message);
            let RecordKey { due_ms, sequence, .. } = RecordKey::parse(&row_key)?;
            step.store.delete(Table::Messages, &row_key);
            clean_up_message(step, queue_id, sequence, &message)?;
            let queue = step.queues.modify(queue_id);
            queue.cleaned_due_ms = due_ms;
            queue.cleaned_below = sequence + 1;
        }
    }
    Ok(())
}

/// Deletes a batch of an empty queue's history, and then the queue itself if no history remains. Returns the number of
/// history pages deleted.
fn clean_up_queue(step: &mut Step<'_, impl Store>, queue_id: u64) -> StoreResult<usize> {
    let queue = step.queues.modify(queue_id);
    let disabled = HistorySettings { disabled: true, ..Default::default() };
    let deleted = queue.history.trim(step.store, step.timers, step.clock, disabled)?;
    if queue.history.row().bytes == 0 {
        Timers::cancel_window(step.store, queue.throttle_timer())?;
        drain::stop(step, queue_id)?;
        step.due.cancel_releases(queue_id);
        step.queues.remove(step.store, step.quotas, queue_id)?;
    }
    Ok(deleted)
}

/// Deletes all rows that refer to a message in any state.
fn clean_up_message(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    sequence: u64,
    message: &MessageRecord,
) -> StoreResult<()> {
    step.lease_handler(queue_id).end(sequence, None);
    let parked = messages::locate_parked(step.store, &step.queues[queue_id], sequence)?;
    if let Some(parked) = &parked {
        reschedule::withdraw(step, queue_id, parked)?;
    }
    last_failures::erase(step.store, queue_id, sequence)?;
    if message.is_tracked {
        versions::untrack(step.store, step.meta, key::hash(&message.content.message_id))?;
    }
    let store = &mut *step.store;
    let message_key = key::message(queue_id, sequence);
    let place: Option<PlaceRecord> = store.get_record(Table::Places, &message_key)?;
    if place.is_some() {
        store.delete(Table::Places, &message_key);
    }
    let (due_at_ms, expires_at_ms) = message.current_times(place);
    let position = Position { due_at_ms, sequence };
    let priority = key::priority(message.priority);
    store.delete_if_present(Table::Ready, &key::ready(queue_id, priority, position))?;
    // A parked message has no expiry timer, and a write-once row must not be deleted twice.
    if parked.is_none() {
        step.timers.disarm_expiry(store, queue_id, sequence, expires_at_ms)?;
    }
    let ranked = position.ranked(place.map_or(message.rank_offset, |place| place.rank_offset));
    match step.queues[queue_id].due.get(store, message.priority, ranked)? {
        Some(ticket) => step.due.remove(store, step.queues.modify(queue_id), position, &ticket),
        None => drop(store.delete_if_present(Table::Due, &key::ready(queue_id, priority, position))?),
    }
    if !message.content.message_id.is_empty() {
        let hash = key::hash(&message.content.message_id);
        store.delete_if_present(Table::MessageIds, &key::message_id(queue_id, hash, sequence))?;
    }
    step.queues[queue_id].dedupe.delete_rows(store, &message.dedupe_id, sequence)?;
    shared_bodies::release(store, message.shared_body)?;
    let group = if message.group.is_empty() { 0 } else { key::hash(&message.group) };
    let is_member = store.delete_if_present(Table::Waiting, &key::ready(queue_id, priority, ranked))?
        && store.delete_if_present(Table::GroupMembers, &key::member(queue_id, group, priority, ranked))?;
    if is_member || group != 0 { step.ordering_groups(queue_id).delete(group) } else { Ok(()) }
}
