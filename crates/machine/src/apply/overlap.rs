//! Tracks the messages of a schedule's last run, for schedules that skip overlapping runs.
//!
//! The schedule stores references to its messages and looks them up at its next due time. Settling a message therefore
//! costs nothing extra, and every way in which a message can end is covered.

use std::collections::BTreeSet;

use super::step::Step;
use crate::limits::CONFLICTS_MAX;
use crate::record::{MessageRecord, QueueKind, RunMessageRecord, Ticket};
use crate::reply::PublishResult;
use crate::state::{Queue, message_records, messages};
use crate::store::{Store, StoreRead, StoreResult, key};

/// The header that carries the name of the schedule that published a message.
pub const SCHEDULE_HEADER: &str = "dwell-schedule";

/// Returns whether any message of a schedule's last run is unfinished.
pub fn is_running(step: &mut Step<'_, impl Store>, id: u64) -> StoreResult<bool> {
    for message in &step.schedules[id].row().last_run {
        let Some(queue) = step.queues.live(message.queue) else { continue };
        // A message that was replaced by ID lives on under another sequence number.
        let same_id = match message.message_id {
            0 => Vec::new(),
            hash => step.ids.oldest(step.store, queue, hash)?,
        };
        for sequence in std::iter::once(message.sequence).chain(same_id.into_iter().map(|(sequence, _)| sequence)) {
            step.budget.charge_background(0, 1, 0);
            if is_unfinished(step.store, queue, sequence)? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns whether a message of a run is waiting, leased or being routed.
pub fn is_unfinished(store: &impl StoreRead, queue: &Queue, sequence: u64) -> StoreResult<bool> {
    Ok(match messages::locate(store, queue, sequence)? {
        Some(found) => !found.state.is_parked(),
        // A message that has left a holding queue has no state, but its record is not obsolete until it is routed.
        None => {
            queue.kind() == QueueKind::Holding
                && !queue.garbage.ids().contains(sequence)
                && message_records::find(store, queue.id, sequence)?.is_some()
        }
    })
}

/// Adds the messages that a firing published to the schedule's run.
pub fn track_published(step: &mut Step<'_, impl Store>, id: u64, result: &PublishResult) {
    let definition = &step.schedules[id].row().definition;
    if !definition.skip_overlapping {
        return;
    }
    let message = &definition.message;
    let message_id = if message.content.message_id.is_empty() { 0 } else { key::hash(&message.content.message_id) };
    let record = |queue: &str, sequence: u64| {
        Some(RunMessageRecord { queue: step.queues.find(queue)?.id, sequence, message_id })
    };
    let published = match result {
        PublishResult::Stored { sequence } => record(&message.routing_key, *sequence).into_iter().collect(),
        PublishResult::Routed(copies) => copies.iter().filter_map(|copy| record(&copy.queue, copy.sequence)).collect(),
        PublishResult::Unroutable | PublishResult::Rejected { .. } => Vec::new(),
    };
    step.schedules.modify(id).extend_run(published);
}

/// A message of a run that a delayed exchange is about to route.
#[derive(Debug)]
pub struct HeldRun {
    schedule: u64,
    message_id: u64,
    /// The lowest sequence number that a routed copy can have.
    first_sequence: u64,
}

impl HeldRun {
    /// Returns the runs that a departing message belongs to or has replaced. Call this before the copies are stored.
    pub fn find(
        step: &mut Step<'_, impl Store>,
        holding: u64,
        sequence: u64,
        ticket: &Ticket,
        message: &MessageRecord,
    ) -> Vec<HeldRun> {
        let message_id = ticket.message_id;
        let can_replace = message.conflict_action.is_some();
        // Any publisher can set the header, so it does not prove that the message is part of the run.
        let named = message.content.headers.get(SCHEDULE_HEADER).and_then(|name| step.schedules.names().get(name));
        let mut schedules: BTreeSet<u64> = named.copied().into_iter().collect();
        if can_replace {
            schedules.extend(step.schedules.replaceable_by(message_id));
            step.budget.charge_background(schedules.len(), 0, 0);
        }
        let is_in_run = |id: &u64| {
            let row = step.schedules[*id].row();
            let replaces = can_replace && row.definition.message.routing_key == message.routing_key;
            let mut held = row.last_run.iter().filter(|it| it.queue == holding);
            held.any(|it| it.sequence == sequence || replaces && it.message_id == message_id)
        };
        let first_sequence = step.meta.next_sequence();
        let run = |schedule| HeldRun { schedule, message_id, first_sequence };
        schedules.into_iter().filter(is_in_run).take(CONFLICTS_MAX).map(run).collect()
    }

    /// Adds the copies that have just been routed to `queues` to the run.
    pub fn track_routed(self, step: &mut Step<'_, impl Store>, queues: impl Iterator<Item = u64>) -> StoreResult<()> {
        let mut routed = Vec::new();
        for queue in queues {
            let new = self.first_sequence..step.meta.row().last_sequence + 1;
            // There is no new copy if the queue kept an older message with the same ID.
            let sequence = message_records::first_in(step.store, queue, new)?.unwrap_or_default();
            routed.push(RunMessageRecord { queue, sequence, message_id: self.message_id });
        }
        step.schedules.modify(self.schedule).extend_run(routed);
        step.schedules[self.schedule].write(step.store);
        step.budget.charge_background(0, 1, 0);
        Ok(())
    }
}
