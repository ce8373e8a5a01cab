//! Keeps messages with the same ID in publish order when they move between queues or are revived.

use super::conflict::Identity;
use super::enqueue::Draft;
use super::removal::Removal;
use super::{conflict, removal, reschedule};
use crate::apply::step::Step;
use crate::command::{ConflictAction, Due};
use crate::limits::CONFLICTS_MAX;
use crate::record::{MessageRecord, Ticket};
use crate::state::versions::Arrival;
use crate::state::{Located, MessageState, id_index, message_records, messages};
use crate::store::{Position, Store, StoreResult, key};

/// Returns the publisher of a newer message that keeps the given version out of a queue, if there is one.
pub fn superseded_by(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    row: &MessageRecord,
    version: u64,
) -> StoreResult<Option<String>> {
    let arrival = Arrival { queue: &step.queues[queue_id], row, version, now_ms: step.clock.now_ms() };
    let mut bytes_read = 0;
    let publisher = arrival.superseded_by(step.store, step.recall_patterns, &mut bytes_read)?;
    step.budget.charge_background(0, 0, bytes_read as usize);
    Ok(publisher)
}

/// Returns a withdrawn message to its queue with a new due time, and returns `false` if it was superseded instead.
///
/// A message that was parked or about to expire did not exclude other versions, so its conflicts are resolved again.
pub fn reinsert(step: &mut Step<'_, impl Store>, queue_id: u64, found: &Located, to: Position) -> StoreResult<bool> {
    let could_run = match found.state {
        MessageState::Leased => true,
        MessageState::Retained | MessageState::Failed => false,
        _ => !found.ticket.is_expired(found.position.due_at_ms.max(step.clock.now_ms())),
    };
    let ticket = if could_run { Some(found.ticket) } else { resolve(step, queue_id, found.ticket, to)? };
    if let Some(ticket) = ticket {
        reschedule::reinsert(step, queue_id, &Located { ticket, ..*found }, to)?;
    }
    Ok(ticket.is_some())
}

/// Applies the conflict actions of the newer messages that would have kept `copy`, had it been in the queue when they
/// were published. Those that no handler has received end as replaced, and *replace due time* passes on its time.
pub fn apply_newer_actions(step: &mut Step<'_, impl Store>, queue_id: u64, copy: &mut Draft) -> StoreResult<()> {
    let now_ms = step.clock.now_ms();
    let version = copy.row.version;
    let queue = &step.queues[queue_id];
    if queue.newest_version() <= version || copy.on_conflict.is_some() || !copy.row.deaths.is_empty() {
        return Ok(());
    }
    let hash = key::hash(&copy.row.content.message_id);
    for sequence in id_index::scan(step.store, queue, hash, version, CONFLICTS_MAX)? {
        let queue = &step.queues[queue_id];
        let Some(newer) = message_records::find(step.store, queue_id, sequence)? else { continue };
        step.budget.charge_background(0, 1, newer.size());
        if !(Arrival { queue, row: &copy.row, version, now_ms }).is_kept_by(sequence, &newer) {
            continue;
        }
        let Some(found) = messages::locate_unleased(step.store, queue, sequence, &newer)? else { continue };
        let moves_due_time = newer.conflict_action == Some(ConflictAction::ReplaceDueTime.into());
        let due_at_ms = if moves_due_time { found.position.due_at_ms.max(now_ms) } else { now_ms };
        // A message that would expire is never kept, because neither message would then be delivered.
        let expires = (1..=due_at_ms).contains(&copy.row.published_expiry_ms) || copy.row.zero_ttl;
        if found.ticket.was_received() || queue.leases.is_successor(sequence) || expires {
            continue;
        }
        if moves_due_time {
            copy.due = Due::At(due_at_ms);
        }
        copy.delivery_lost |= found.ticket.delivery_lost;
        step.actor.attribute_conflict(sequence, &newer.publisher);
        reschedule::withdraw(step, queue_id, &found)?;
        removal::end(step, queue_id, sequence, &found.ticket, Removal::Replaced)?;
    }
    Ok(())
}

/// Applies the conflict rules to a withdrawn message. Returns its new ticket, or `None` if it has ended as replaced.
fn resolve(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    mut ticket: Ticket,
    to: Position,
) -> StoreResult<Option<Ticket>> {
    if step.queues[queue_id].newest_version() != 0
        && let Some(row) = message_records::read(step.store, queue_id, to.sequence, &ticket)?
        && !(1..=to.due_at_ms).contains(&row.published_expiry_ms)
    {
        let has_action = row.on_conflict_in(queue_id).is_some();
        let version = row.version_or(to.sequence);
        let conflicts = has_action.then(|| conflict::find(step, queue_id, Identity::of(&row, version))).transpose()?;
        let keeps_other = conflicts.as_ref().is_some_and(|it| it.has_viable_waiting) && !row.replaces_in(queue_id);
        let replaced_by =
            if keeps_other { Some(row.publisher.clone()) } else { superseded_by(step, queue_id, &row, version)? };
        if let Some(publisher) = replaced_by {
            step.actor.attribute_conflict(to.sequence, &publisher);
            removal::end(step, queue_id, to.sequence, &ticket, Removal::Replaced)?;
            return Ok(None);
        }
        if let Some(conflicts) = conflicts {
            ticket.lease_lost |= conflicts.has_lost_lease();
            ticket.received_earlier |= conflicts.was_received();
            ticket.delivery_lost |= conflicts.has_lost_delivery();
            conflicts.attribute_to(step, &row.publisher);
            conflicts.replace_with(step, queue_id, to.sequence)?;
        }
    }
    Ok(Some(ticket))
}
