//! Keeps dead letters in their source queue until they can be routed.
//!
//! A retained message has a row in [`Table::Retained`] and uses no memory. It has no timer either. Instead, a command
//! that may create a route requests a scan of the table, which [`super::follow_up::retry_retained`] runs in batches.

use bytes::Bytes;

use crate::apply::step::{Departure, Step};
use crate::record::{DeathRecord, RetryScanRecord, Ticket};
use crate::state::{Clock, Meta, id_index, versions};
use crate::store::{Store, StoreResult, Table, decode, key, malformed};

/// The pause after a batch that routed nothing. It limits the cost of scanning a large backlog while clients keep
/// changing unrelated routes.
const SCAN_PAUSE_MS: u64 = 100;

/// Retains a dead letter in the queue that it was removed from.
pub fn insert(step: &mut Step<'_, impl Store>, Departure { queue_id, sequence, row }: Departure) -> StoreResult<()> {
    // The attempts explain the failure, so they are reset only when the message leaves this state.
    let ticket = Ticket { expires_at_ms: 0, routes_due: row.is_routed, ..row.ticket };
    let row = DeathRecord { ticket, retained_at_ms: step.clock.now_ms(), ..row };
    step.queues.modify(queue_id).park(step.store, step.clock, sequence, &row);
    step.ids.reindex(step.store, queue_id, sequence, ticket.message_id, id_index::retained_hash(ticket.message_id));
    step.meta.retention().messages += 1;
    versions::track(step.store, step.meta, ticket.message_id)
}

/// Takes a message out of the retained state. It still counts toward the queue's size.
pub fn remove(step: &mut Step<'_, impl Store>, queue_id: u64, sequence: u64) -> StoreResult<()> {
    let ticket = step.queues.modify(queue_id).unpark(step.store, Table::Retained, sequence)?;
    step.ids.reindex(step.store, queue_id, sequence, id_index::retained_hash(ticket.message_id), ticket.message_id);
    let retention = step.meta.retention();
    retention.messages -= 1;
    retention.awaits_space &= retention.messages > 0;
    versions::untrack(step.store, step.meta, ticket.message_id)
}

/// Schedules another routing attempt for all retained messages. A scan in progress finishes first, so that frequent
/// requests cannot starve the messages at the end of the table.
pub fn request_scan(meta: &mut Meta) {
    if meta.row().retention.as_ref().is_some_and(|retention| retention.messages > 0) {
        let scan = meta.retention().scan.get_or_insert_default();
        scan.repeats = !scan.from.is_empty();
    }
}

/// Returns whether some messages may be retained only because there was no disk space for their copies.
pub fn awaits_space(meta: &Meta) -> bool {
    meta.row().retention.as_ref().is_some_and(|retention| retention.awaits_space)
}

/// Returns the cluster time at which the next batch is due, or `None` if no scan is pending or routing is paused.
pub fn next_due_ms(meta: &Meta, clock: &Clock) -> Option<u64> {
    let retention = meta.row().retention.as_ref().filter(|it| it.scan.is_some() && !meta.is_routing_paused())?;
    Some(clock.to_cluster_time(retention.paused_until_ms).max(clock.now_ms()))
}

/// Reads the next `limit` messages of the pending scan.
pub fn next_batch(step: &mut Step<'_, impl Store>, limit: usize) -> StoreResult<Vec<Departure>> {
    let Some(scan) = &step.meta.retention().scan else { return Ok(Vec::new()) };
    let mut batch = Vec::new();
    for (row_key, value) in step.store.scan(Table::Retained, &scan.from, &key::id(u64::MAX), limit)? {
        let (queue_id, sequence) = key::parse_message(&row_key).ok_or_else(|| malformed(Table::Retained, &row_key))?;
        batch.push(Departure { queue_id, sequence, row: decode(Table::Retained, value)? });
    }
    Ok(batch)
}

/// Records the end of a batch. `next` is the first message that was not examined, or `None` at the end of the table.
pub fn finish_batch(step: &mut Step<'_, impl Store>, next: Option<Departure>, made_progress: bool) {
    let is_paused = step.meta.is_routing_paused();
    let retention = step.meta.retention();
    let repeats = retention.scan.as_ref().is_some_and(|scan| scan.repeats);
    retention.paused_until_ms = step.clock.deadline_after(if made_progress { 0 } else { SCAN_PAUSE_MS });
    retention.scan = match next {
        Some(Departure { queue_id, sequence, .. }) => {
            Some(RetryScanRecord { from: Bytes::copy_from_slice(&key::message(queue_id, sequence)), repeats })
        }
        None => repeats.then(RetryScanRecord::default),
    };
    retention.awaits_space &= retention.scan.is_some() || is_paused;
}
