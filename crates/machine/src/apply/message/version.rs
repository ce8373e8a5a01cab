//! Keeps messages with the same ID in publish order when they move between queues or are revived.
//!
//! A message keeps its [version](MessageRecord::version) and its conflict action wherever it moves. It is *superseded*
//! in a queue that has a newer message with its ID, provided that one of the two has a conflict action there. The
//! queue's bounded outcome log extends this rule to messages that have recently finished.

use super::removal::Removal;
use super::{conflict, removal, reschedule};
use crate::apply::step::Step;
use crate::record::MessageRecord;
use crate::state::{Located, MessageState, Meta, messages};
use crate::store::{Position, Store, StoreResult, key};

/// Records the version of a message that is about to get a new sequence number in another queue.
pub fn preserve(meta: &Meta, row: &mut MessageRecord, sequence: u64) {
    if meta.has_v0_2() && !row.content.message_id.is_empty() {
        row.version = row.version_or(sequence);
    }
}

/// Returns whether a message with the given version must not be stored in a queue, because of a newer message.
pub fn is_superseded(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    row: &MessageRecord,
    version: u64,
) -> StoreResult<bool> {
    let has_action = row.on_conflict_in(queue_id).is_some();
    let is_overtaken = version < step.queues[queue_id].newest_version && !row.content.message_id.is_empty();
    if version == 0 || !has_action && !is_overtaken {
        return Ok(false);
    }
    let cost_before = step.budget.publish_cost();
    let conflicts = conflict::find(step, queue_id, row.into())?;
    // There is no publisher to charge for the lookups.
    step.budget.charge_background(step.budget.publish_cost() - cost_before, usize::from(is_overtaken), 0);
    let newest = if has_action { conflicts.newest } else { conflicts.newest_with_action };
    if version < newest || !is_overtaken {
        return Ok(version < newest);
    }
    let hash = key::hash(&row.content.message_id);
    let endings = step.outcomes.read(step.store, queue_id, &step.queues[queue_id].outcomes)?;
    Ok(endings.iter().any(|ending| ending.message_id == hash && version < ending.version))
}

/// Returns a withdrawn message to its queue with a new due time, and returns `false` if it was superseded instead.
///
/// A message that was retained or about to expire did not exclude other versions, so its conflicts are resolved again.
pub fn reinsert(step: &mut Step<'_, impl Store>, queue_id: u64, found: &Located, to: Position) -> StoreResult<bool> {
    let could_run = match found.state {
        MessageState::Leased => true,
        MessageState::Retained => false,
        _ => !found.ticket.is_expired(found.position.ready_at_ms.max(step.clock.now_ms())),
    };
    if !could_run
        && step.queues[queue_id].newest_version != 0
        && let Some(row) = messages::read_row(step.store, queue_id, to.sequence)?
        && !(1..=to.ready_at_ms).contains(&row.expire_at_ms)
    {
        if is_superseded(step, queue_id, &row, row.version_or(to.sequence))? {
            removal::end(step, queue_id, to.sequence, &found.ticket, Removal::Replaced)?;
            return Ok(false);
        }
        if row.on_conflict_in(queue_id).is_some() {
            conflict::find(step, queue_id, row.as_ref().into())?.replace_with(step, queue_id, to.sequence)?;
        }
    }
    reschedule::reinsert(step, queue_id, to, found.ticket)?;
    Ok(true)
}
