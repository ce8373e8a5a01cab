//! Keeps messages with the same ID in publish order when they move between queues or are revived.

use super::conflict::Identity;
use super::removal::Removal;
use super::{conflict, delay, removal, reschedule};
use crate::apply::step::Step;
use crate::record::{MessageRecord, Ticket};
use crate::state::versions::Arrival;
use crate::state::{Located, MessageState, message_records};
use crate::store::{Position, Store, StoreResult, Timer};

/// Returns the publisher of a newer message that keeps the given version out of a queue, if there is one.
pub fn superseded_by(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    row: &MessageRecord,
    version: u64,
) -> StoreResult<Option<String>> {
    let (arrival, mut bytes_read) =
        (Arrival { queue: &step.queues[queue_id], row, version, now_ms: step.clock.now_ms() }, 0);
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
    let arrives = if found.ticket.is_early_copy { to.due_at_ms <= step.clock.now_ms() } else { !could_run };
    let ticket = if arrives { resolve(step, queue_id, found.ticket, found.state, to)? } else { Some(found.ticket) };
    if let Some(ticket) = ticket {
        reschedule::reinsert(step, queue_id, &Located { ticket, ..*found }, to)?;
    }
    Ok(ticket.is_some())
}

/// Resolves the conflicts of an [early copy](Ticket::is_early_copy) that has become due. If it remains, it is left
/// scheduled for an ordinary release.
pub fn resolve_early_copy(step: &mut Step<'_, impl Store>, timer: Timer, ticket: Ticket) -> StoreResult<()> {
    let position = Position { due_at_ms: timer.at_ms, sequence: timer.sequence };
    delay::unschedule(step, timer.queue, position, &ticket);
    if let Some(ticket) = resolve(step, timer.queue, ticket, MessageState::Scheduled, position)? {
        step.timers.disarm_expiry(step.store, timer.queue, timer.sequence, ticket.expires_at_ms)?;
        delay::schedule(step, timer.queue, position, ticket);
    }
    Ok(())
}

/// Returns the publisher of a message in a delayed exchange that would have replaced an early copy there.
fn held_replacement_by(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    row: &MessageRecord,
) -> StoreResult<Option<String>> {
    let page = step.upstream(queue_id).find_by_id(step.store, &row.content.message_id, row.version)?;
    step.budget.charge_background(0, 1 + page.sequences.len(), page.bytes_read as usize);
    Ok(page.replaced_by(&step.queues[queue_id], row, step.recall_patterns))
}

/// Applies the conflict rules to a withdrawn message. Returns its new ticket, or `None` if it has ended as replaced.
fn resolve(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    mut ticket: Ticket,
    state: MessageState,
    to: Position,
) -> StoreResult<Option<Ticket>> {
    let is_early_copy = std::mem::take(&mut ticket.is_early_copy);
    if (is_early_copy || step.queues[queue_id].newest_version() != 0)
        && let Some(row) = message_records::read(step.store, queue_id, to.sequence, &ticket)?
        && (state == MessageState::Failed || !(1..=to.due_at_ms).contains(&row.published_expiry_ms))
    {
        let has_action = row.on_conflict_in(queue_id).is_some();
        let version = row.version_or(to.sequence);
        let conflicts = has_action.then(|| conflict::find(step, queue_id, Identity::of(&row, version))).transpose()?;
        let keeps_other = conflicts.as_ref().is_some_and(|it| it.has_viable_waiting) && !row.replaces_in(queue_id);
        let mut replaced_by =
            if keeps_other { Some(row.publisher.clone()) } else { superseded_by(step, queue_id, &row, version)? };
        if replaced_by.is_none() && is_early_copy {
            replaced_by = held_replacement_by(step, queue_id, &row)?;
        }
        if let Some(publisher) = replaced_by {
            step.actor.attribute_conflict(to.sequence, &publisher);
            removal::end(step, queue_id, to.sequence, &ticket, Removal::Replaced)?;
            return Ok(None);
        }
        if let Some(conflicts) = conflicts {
            ticket.lease_lost |= conflicts.has_lost_lease();
            conflicts.attribute_to(step, &row.publisher);
            conflicts.replace_with(step, queue_id, to.sequence)?;
        }
    }
    Ok(Some(ticket))
}
