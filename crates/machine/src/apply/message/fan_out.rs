//! Copies a message to its target queues when it is dead-lettered, or when it becomes due in an exchange's holding
//! queue.
//!
//! There is no client to return an error to, so the copies may push a queue over its limits. The exception is
//! [`skip_full`]. A large fan-out is split into batches.

use std::collections::BTreeSet;

use super::conflict::Identity;
use super::enqueue::Draft;
use super::targets::{Routes, Targets};
use super::{conflict, enqueue, overflow, version};
use crate::apply::step::Step;
use crate::command::{Due, OnConflict, keys_bytes};
use crate::limits::{BACKGROUND_COST_MAX, FAN_OUT_BATCH_BYTES_MAX, ROUTING_COST_MAX};
use crate::record::{HistoryEvent, HistoryEventKind, MessageRecord, Ticket, encoded_len};
use crate::refusal::Refusal;
use crate::state::{Load, shared_bodies};
use crate::store::{Position, Store, StoreResult, key};

/// The approximate size of the keys and index rows of one copy.
const COPY_OVERHEAD_BYTES: usize = 128;

/// The outcome of one attempt to route a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// Every target queue, if any, has its copy.
    Done,
    /// The only target queue has its copy, from [`forward`].
    Forwarded,
    /// More batches remain. Contains the ID of the last queue in this batch.
    Reached(u64),
    /// Nothing was stored, and the message must be retained.
    Blocked,
}

/// Routes a stored message through `exchange`. The routing cost counts against the log entry's work budget.
///
/// Returns `None` if a routing limit is exceeded. The message then has targets, and must not be dropped.
pub fn targets(step: &mut Step<'_, impl Store>, exchange: &str, key: &str, message: &MessageRecord) -> Option<Targets> {
    let keys: Vec<&str> = std::iter::once(key).chain(message.additional_keys.iter().map(String::as_str)).collect();
    if exchange.is_empty() {
        let queues = keys.into_iter().filter_map(|key| step.queues.resolve_target(key).ok());
        return Some(queues.collect::<BTreeSet<_>>().into());
    }
    let mut budget = ROUTING_COST_MAX;
    let routes = Routes { queues: step.queues, topology: step.topology };
    let found = routes.find(exchange, &keys, &message.content, &mut budget);
    step.budget.charge_background(ROUTING_COST_MAX - budget, 0, 0);
    match found {
        Err(Refusal::ExchangeNotFound { .. }) => Some(Targets::default()),
        found => found.ok(),
    }
}

/// Ends an attempt that stored nothing. Reading the message still counts against the log entry's work budget.
pub fn blocked(step: &mut Step<'_, impl Store>, message: &MessageRecord) -> Progress {
    step.budget.charge_background(0, 1, encoded_len(message));
    Progress::Blocked
}

/// Removes the full AMQP queues with `reject-publish` from `targets`. As in RabbitMQ, they also reject messages that do
/// not come directly from a publisher.
pub fn skip_full(step: &mut Step<'_, impl Store>, targets: &mut Targets, draft: &Draft) -> StoreResult<()> {
    let size = draft.load();
    let full: Vec<u64> =
        targets.queues.iter().copied().filter(|id| overflow::rejects_publish(&step.queues[*id], size)).collect();
    for id in full {
        let copy = copy_for(step, id, draft.clone());
        let is_dead_lettered = step.queues[id].settings().dead_letters_rejected()
            && (copy.on_conflict.is_none() || !copy.row.deaths.is_empty());
        if !is_dead_lettered && needs_room(step, id, &copy)? {
            step.queues.modify(id).totals.refused += 1;
            targets.queues.remove(&id);
        }
    }
    Ok(())
}

/// Returns the copy of a message for one queue, with the conflict action that applies there. A delayed message loses
/// its action in a queue on which its publisher lacked the recall permission. So does one whose deadline passed while it
/// had no route, because it cannot run in the place of another.
pub fn copy_for(step: &mut Step<'_, impl Store>, queue_id: u64, mut copy: Draft) -> Draft {
    copy.on_conflict = copy.row.on_conflict_in(queue_id);
    let is_late = (1..=step.clock.now_ms()).contains(&copy.row.published_expiry_ms);
    let is_forbidden = copy.on_conflict.is_some_and(OnConflict::needs_recall)
        && !step.recall_patterns.allows(copy.row.recall_pattern.as_deref(), &step.queues[queue_id].name);
    if is_late || is_forbidden {
        copy.on_conflict = None;
        copy.row.conflict_action = None;
    }
    copy
}

/// Returns whether a message adds to a queue's length, instead of keeping or replacing a waiting message.
fn needs_room(step: &mut Step<'_, impl Store>, queue_id: u64, copy: &Draft) -> StoreResult<bool> {
    let identity = Identity::of(&copy.row, copy.row.version);
    Ok(conflict::growth(step, queue_id, copy.on_conflict, identity, copy.load())?.is_none())
}

/// Returns the target of a message that can be [forwarded](forward): it has one, which has room for it, and it can
/// meet neither a conflict nor a group there.
pub fn forwarding_target(step: &Step<'_, impl Store>, targets: &Targets, draft: &Draft) -> Option<u64> {
    let target = targets.queues.first().copied().filter(|_| targets.queues.len() == 1)?;
    let queue = &step.queues[target];
    let row = &draft.row;
    let may_conflict =
        row.conflict_action.is_some() || !row.content.message_id.is_empty() && queue.newest_version() != 0;
    let is_plain = !may_conflict && row.group.is_empty() && row.shared_body == 0 && targets.delay_ms.is_none();
    (is_plain && queue.fits(draft.load(), Load::default())).then_some(target)
}

/// Stores a held message in its [only target](forwarding_target). The result is that of [`store_batch`], at less cost.
pub fn forward(step: &mut Step<'_, impl Store>, draft: Draft, target: u64) -> StoreResult<Progress> {
    let bytes = draft.row.content.body.len() + row_bytes(&draft.row);
    step.budget.charge_forwarded(bytes, step.queues[target].is_modified());
    step.meta.count_copied(bytes + COPY_OVERHEAD_BYTES);
    enqueue::insert(step, target, draft)?;
    Ok(Progress::Forwarded)
}

/// Returns the size of one copy of a message, without its body.
fn row_bytes(row: &MessageRecord) -> usize {
    row.content.copy_bytes() + keys_bytes(&row.additional_keys) + row.deaths.iter().map(encoded_len).sum::<usize>()
}

/// Copies a message to the next batch of target queues, skipping queue IDs up to and including `after`. A copy that
/// has no conflict to resolve takes the due time and rank in `place`, if there is one.
pub fn store_batch(
    step: &mut Step<'_, impl Store>,
    mut draft: Draft,
    targets: &Targets,
    after: u64,
    place: Option<Position>,
) -> StoreResult<Progress> {
    let body_bytes = draft.row.content.body.len();
    let row_bytes = row_bytes(&draft.row);
    // Each batch reads and stores the body once, so a larger body needs a larger batch to amortize that cost.
    let batch_max = (FAN_OUT_BATCH_BYTES_MAX.max(body_bytes) / row_bytes.max(1)).max(1);
    let mut remaining = targets.queues.iter().copied().filter(|target| *target > after);
    let batch: Vec<u64> = remaining.by_ref().take(batch_max).collect();
    step.budget.charge_background(0, batch.len() + 1, body_bytes + row_bytes * batch.len().max(1));
    step.meta.count_copied(body_bytes + (row_bytes + COPY_OVERHEAD_BYTES) * batch.len());
    draft.share_body(step.store, step.meta, batch.len())?;
    let size = draft.load();
    let cost_before = step.budget.background;
    for (done, (target, draft)) in batch.iter().zip(std::iter::repeat_n(draft, batch.len())).enumerate() {
        // Only conflict lookups add cost here, and their cost is not known in advance.
        if step.budget.background - cost_before >= BACKGROUND_COST_MAX {
            batch[done..].iter().try_for_each(|_| shared_bodies::release(step.store, draft.row.shared_body))?;
            return Ok(Progress::Reached(batch[done - 1]));
        }
        let mut copy = copy_for(step, *target, draft);
        if let Some(user) = version::superseded_by(step, *target, &copy.row, copy.row.version)? {
            shared_bodies::release(step.store, copy.row.shared_body)?;
            let queue = step.queues.modify(*target);
            queue.totals.deduplicated += 1;
            let ticket = Ticket { message_id: key::hash(&copy.row.content.message_id), ..Ticket::default() };
            let message_id = copy.row.content.message_id.clone();
            let event = || HistoryEvent { message_id, user, ..HistoryEventKind::Replaced.into() };
            queue.record_event(copy.row.version, &ticket, event);
            continue;
        }
        version::apply_newer_actions(step, *target, &mut copy)?;
        let lookups_before = step.budget.command_cost();
        if needs_room(step, *target, &copy)? {
            overflow::admit_forced(step, *target, size, copy.row.priority)?;
            if let Some(place) = place.filter(|_| !matches!(copy.due, Due::At(_))) {
                copy.due = Due::Inherited(place.due_at_ms);
                copy.row.rank_offset = step.meta.next_sequence() - place.sequence;
            }
        }
        conflict::store(step, *target, copy.addressed_to(*target, targets))?;
        // There is no publisher to charge for the lookups.
        step.budget.charge_background(step.budget.command_cost() - lookups_before, 0, 0);
    }
    Ok(remaining.next().and(batch.last().copied()).map_or(Progress::Done, Progress::Reached))
}
