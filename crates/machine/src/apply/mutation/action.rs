//! Applies a [`Change`] to a single message.

use crate::apply::message::enqueue::Draft;
use crate::apply::message::removal::Removal;
use crate::apply::message::{conflict, fan_out, lease, removal, reschedule, version};
use crate::apply::step::Step;
use crate::command::{Due, has_push_headers, release_push_headers};
use crate::effect::RevokeReason;
use crate::record::{
    ConflictOutcome, DeathReason, DedupeKind, EndingKind, HistoryEvent, HistoryEventKind, MessageRecord,
    MutationOutcome, Ticket,
};
use crate::state::mutation_rules::{Action, Change, Request};
use crate::state::{Counter, Located, MessageState, held, message_records, shared_bodies, versions};
use crate::store::{Position, Store, StoreResult};

/// The place of a rescheduled member of a group among the members with the same due time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rank {
    Keep,
    /// The message follows those that were published or rescheduled before. A message that has been delivered keeps its
    /// rank, because its group was waiting for it.
    Last,
}

/// Applies a change that `request` has just decided on. If the message is leased, the lease is revoked.
pub fn apply(
    step: &mut Step<'_, impl Store>,
    request: &Request<'_>,
    change: Change,
    rank: Rank,
) -> StoreResult<MutationOutcome> {
    step.actor.select(change.found.position.sequence);
    if change.queue_id != request.queue_id && matches!(change.action, Action::Recall) {
        record_in_destination(step, request.queue_id, &change)?;
    }
    // Withdrawing the message must not delete the finished versions of its ID while it may still arrive.
    let may_arrive = change.found.state.is_parked() || matches!(change.action, Action::Move(..));
    let tracked_id = if may_arrive { change.found.ticket.message_id } else { 0 };
    versions::track(step.store, step.meta, tracked_id)?;
    let outcome = withdraw_and_apply(step, change, rank)?;
    versions::untrack(step.store, step.meta, tracked_id)?;
    Ok(outcome)
}

fn withdraw_and_apply(step: &mut Step<'_, impl Store>, change: Change, rank: Rank) -> StoreResult<MutationOutcome> {
    let outcome = change.outcome();
    let successor = withdraw(step, &change)?;
    let Change { queue_id, mut found, action, .. } = change;
    found.ticket.lease_lost |= found.state == MessageState::Leased;
    let sequence = found.position.sequence;
    let now_ms = step.clock.now_ms();
    match action {
        Action::Recall => removal::end(step, queue_id, sequence, &found.ticket, Removal::Recalled(ending_of(outcome)))?,
        Action::Expire => removal::end(step, queue_id, sequence, &found.ticket, Removal::Died(DeathReason::Expired))?,
        Action::Reschedule(_) if successor != 0 => {
            reschedule::yield_to_successor(step, queue_id, sequence, &found.ticket, successor)?;
        }
        Action::Reschedule(to) => {
            if rank == Rank::Last && found.ticket.group != 0 && !is_waited_for(step, queue_id, &found)? {
                found.ticket.rank_offset = sequence.wrapping_sub(step.meta.next(Counter::Sequence));
            }
            let to = Position { due_at_ms: to.due_ms(now_ms).max(now_ms), sequence };
            if !version::reinsert(step, queue_id, &found, to)? {
                return Ok(MutationOutcome::Replaced);
            }
        }
        Action::Revive => {
            let is_stored = version::reinsert(step, queue_id, &found, Position { due_at_ms: now_ms, sequence })?;
            debug_assert!(is_stored, "a superseded job must stay failed");
        }
        Action::Move(target, row) => move_to(step, queue_id, &found, target, *row)?,
    }
    Ok(outcome)
}

/// Returns whether a member of a group has been delivered, or has taken the place of one that has.
fn is_waited_for(step: &mut Step<'_, impl Store>, queue_id: u64, found: &Located) -> StoreResult<bool> {
    Ok(found.ticket.was_delivered()
        || found.state == MessageState::Leased
        || step.ordering_groups(queue_id).is_current(found.ticket.group, found.position.sequence)?)
}

/// Takes a message out of its state. Returns the sequence number of a successor that takes its place, or 0.
fn withdraw(step: &mut Step<'_, impl Store>, change: &Change) -> StoreResult<u64> {
    let Change { queue_id, found, action, .. } = change;
    if found.state != MessageState::Leased {
        reschedule::withdraw(step, *queue_id, found)?;
        return Ok(0);
    }
    debug_assert!(!matches!(action, Action::Revive | Action::Move(..)), "a leased message cannot be retried or moved");
    let reason = match action {
        Action::Recall => RevokeReason::Recalled,
        Action::Expire => RevokeReason::Expired,
        Action::Reschedule(_) | Action::Revive | Action::Move(..) => RevokeReason::Rescheduled,
    };
    let sequence = found.position.sequence;
    let successor = lease::revoke(step, *queue_id, sequence, reason)?.successor;
    let queue = step.queues.modify(*queue_id);
    queue.totals.revoked += 1;
    if reason != RevokeReason::Recalled {
        let event = || HistoryEvent { attempt: found.ticket.attempt(), ..HistoryEventKind::Revoked.into() };
        step.actor.record(queue, sequence, &found.ticket, event);
    }
    // Revoking the lease frees up the consumer to receive another message.
    step.scratch.unblocked.insert(*queue_id);
    Ok(successor)
}

/// Returns what later requests learn about a message whose recall had the given outcome.
fn ending_of(outcome: MutationOutcome) -> EndingKind {
    match outcome {
        MutationOutcome::Revoked => EndingKind::Revoked,
        MutationOutcome::RetryCancelled => EndingKind::RetryCancelled,
        MutationOutcome::Failed => EndingKind::Discarded,
        MutationOutcome::Replaced => EndingKind::Replaced,
        _ => EndingKind::Recalled,
    }
}

/// Records the recall of a message that another queue stores in the queue that was asked, where the caller will look.
fn record_in_destination(step: &mut Step<'_, impl Store>, destination: u64, change: &Change) -> StoreResult<()> {
    let Located { position, ticket, .. } = &change.found;
    let removal = Removal::Recalled(ending_of(change.outcome()));
    removal::record_outcome(step, destination, position.sequence, ticket, removal)?;
    let row = message_records::read(step.store, change.queue_id, position.sequence, ticket)?;
    let message_id = row.map(|row| row.content.message_id.clone()).unwrap_or_default();
    let event = || HistoryEvent { message_id, ..removal.event().into() };
    step.actor.record(step.queues.modify(destination), position.sequence, ticket, event);
    Ok(())
}

/// Returns whether a holding queue or a delay queue would pass a message on to `target` anyway.
fn is_waiting_for(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    ticket: &Ticket,
    row: &MessageRecord,
    target: u64,
) -> bool {
    let queue = &step.queues[queue_id];
    let (exchange, key) = match (held::exchange_of(queue), &queue.settings().dead_letter) {
        (Some(exchange), _) => (exchange.to_owned(), None),
        (None, Some(next)) if queue.delays_for_target(ticket) => (next.exchange.clone(), next.routing_key.clone()),
        _ => return false,
    };
    let targets = fan_out::targets(step, &exchange, key.as_ref().unwrap_or(&row.routing_key), row);
    targets.is_some_and(|targets| targets.queues.contains(&target))
}

/// Stores a withdrawn message in the queue `target`, with its due time and all its attempts.
fn move_to(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    found: &Located,
    target: u64,
    mut row: MessageRecord,
) -> StoreResult<()> {
    let Located { position, ticket, .. } = found;
    if has_push_headers(&row.content.headers) && is_waiting_for(step, queue_id, ticket, &row, target) {
        release_push_headers(&mut row.content.headers, &step.queues[queue_id].name);
    } else {
        step.queues[queue_id].confine_push_headers(&mut row.content);
    }
    row.exchange.clear();
    row.routing_key.clear();
    row.additional_keys.clear();
    row.published_at_ms = step.clock.now_ms();
    row.ttl_ms = row.published_ttl_ms;
    row.zero_ttl = false;
    if let Some(death) = row.deaths.first_mut() {
        death.moved = true;
    }
    // Restore the original exchange and routing key, in case the message is dead-lettered again.
    let death = row.failure().filter(|it| it.queue == step.queues[target].name && !it.exchange.is_empty());
    if let Some(death) = death.cloned() {
        row.exchange = death.exchange;
        row.routing_key = death.routing_key;
    }
    row.leave(queue_id, position.sequence, &Ticket { zero_ttl: false, ..*ticket }, false);
    let dedupe_id = std::mem::take(&mut row.dedupe_id);
    let due = Due::At(row.due_at_ms);
    let mut draft = Draft::moved(row, ticket, due);
    let is_unique = ticket.dedupe() == DedupeKind::Unique;
    if is_unique && step.queues[target].dedupe.find(step.store, step.clock, &dedupe_id)?.is_none() {
        draft.dedupe = DedupeKind::Unique;
        draft.row.dedupe_id = dedupe_id;
    }
    // Removing the original message must not delete a shared body.
    shared_bodies::retain(step.store, draft.row.shared_body, 1)?;
    removal::end(step, queue_id, position.sequence, ticket, Removal::Moved)?;
    draft.on_conflict = draft.row.on_conflict_in(target);
    let (_, conflict) = conflict::store(step, target, draft)?;
    debug_assert!(
        conflict.is_none_or(|it| !matches!(it.outcome(), ConflictOutcome::Kept | ConflictOutcome::Rescheduled)),
        "a message that its target would discard must stay where it is"
    );
    Ok(())
}
