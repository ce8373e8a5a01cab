//! Recalls, reschedules or expires one queue's copy of a message that a delayed exchange holds.
//!
//! The copy is routed ahead of time and becomes an ordinary scheduled message. It keeps the sequence number of the held
//! message, so its handle stays valid.

use bytes::Bytes;

use super::action;
use crate::apply::message::removal::Removal;
use crate::apply::message::{delayed_routing, removal, reschedule};
use crate::apply::step::Step;
use crate::command::Mutation;
use crate::record::MutationOutcome;
use crate::state::{Held, exclusions};
use crate::store::{Store, StoreResult};

/// Applies a mutation to the copy for `queue_id`, and keeps the held message from being routed there.
pub fn mutate(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    held: Held,
    mutation: Mutation,
    recall_pattern: Option<&str>,
) -> StoreResult<MutationOutcome> {
    let Held { holding, found, mut row, is_shared } = held;
    let sequence = found.position.sequence;
    let is_recall = matches!(mutation, Mutation::Recall(_));
    if is_recall {
        row.content.body = Bytes::new();
    }
    let mut copy = delayed_routing::send_early(step, holding, &found, row, queue_id)?;
    copy.ticket.is_early_copy = copy.ticket.message_id != 0;
    step.queues.modify(queue_id).early_copies += u64::from(matches!(mutation, Mutation::Reschedule(_)));
    let outcome = action::mutate(step, queue_id, &copy, mutation)?;
    // Without the permission check, a user could bind a queue for a moment, and destroy the messages that an alternate
    // exchange or a later binding would have received.
    if is_shared || !step.recall_patterns.allows(recall_pattern, &step.queues[holding].name) {
        exclusions::add(step.store, step.meta, step.queues, holding, sequence, [queue_id])?;
    } else {
        reschedule::withdraw(step, holding, &found)?;
        let removal = if is_recall { Removal::Recalled } else { Removal::RoutedEarly };
        removal::end(step, holding, sequence, &found.ticket, removal)?;
    }
    Ok(outcome)
}
