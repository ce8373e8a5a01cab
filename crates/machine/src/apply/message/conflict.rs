//! Resolves a publish against the messages in the queue that have the same message ID.
//!
//! A scheduled or ready message can be kept or replaced. A leased message cannot, so the new message becomes its
//! *successor*: it is blocked until the lease ends, and it takes the place of any retry. An older body therefore never
//! runs after a newer one, or at the same time.
//!
//! A message displaces others only in the queues that its publisher's recall pattern covers. Elsewhere, it loses any
//! action other than *keep*, and [`find`] hides from it whatever it would remove.

use std::sync::Arc;

use bytes::Bytes;

use super::enqueue::Draft;
use super::removal::Removal;
use super::{enqueue, removal, reschedule};
use crate::apply::step::Step;
use crate::command::{ConflictAction, Due, OnConflict, PublishMessage};
use crate::record::{ConflictOutcome, ConflictResult, MessageRecord, Ticket};
use crate::state::{Load, Located, id_index, message_records, messages, shared_bodies};
use crate::store::{Position, Store, StoreResult, Value, key};

/// The size above which a conflicting message is read only once per log entry.
const LARGE_BYTES: usize = 4096;

/// The fields of a new message that determine its conflicts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Identity<'a> {
    message_id: &'a str,
    /// In a delayed exchange, messages with different keys do not conflict, because they can reach different queues.
    routing_key: &'a str,
    recall_pattern: Option<&'a str>,
    /// The version after which messages conflict only if their publishers have the recall permission. It is `None` for
    /// a new message, which has no later versions, and with *keep*, which yields to any message.
    protected_version: Option<u64>,
}

impl<'a> Identity<'a> {
    /// Returns the identity of a record with the given version, which is 0 for a new message.
    pub fn of(row: &'a MessageRecord, version: u64) -> Self {
        let keeps = row.conflict_action == Some(ConflictAction::Keep.into());
        Identity {
            message_id: &row.content.message_id,
            routing_key: &row.routing_key,
            recall_pattern: row.recall_pattern.as_deref(),
            protected_version: (version != 0 && !keeps).then_some(version),
        }
    }
}

impl<'a> From<&'a PublishMessage> for Identity<'a> {
    fn from(message: &'a PublishMessage) -> Self {
        Identity {
            message_id: &message.content.message_id,
            routing_key: &message.routing_key,
            recall_pattern: message.recall_pattern.as_deref(),
            protected_version: None,
        }
    }
}

/// The messages in one queue that conflict with a new message.
#[derive(Debug, Default)]
pub(super) struct Conflicts {
    /// The scheduled and ready messages. The last one is kept, or passes on its place. It is the newest that can be
    /// delivered before it expires or that replaces older bodies, or else the newest of all.
    waiting: Vec<Located>,
    /// Whether any of `waiting` can be delivered before it expires.
    pub has_viable_waiting: bool,
    leased: Vec<u64>,
    /// The time from which the maximum wait of the last waiting message is measured.
    first_published_at_ms: u64,
    /// The absolute expiry time of the last waiting message, or 0.
    published_expiry_ms: u64,
}

/// Stores a message in a queue, and applies its conflict action if it has one. Returns the sequence number of the
/// message that was stored or kept.
pub fn store(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    mut draft: Draft,
) -> StoreResult<(u64, Option<ConflictResult>)> {
    let Some(options) = draft.on_conflict else { return Ok((enqueue::insert(step, queue_id, draft)?, None)) };
    let identity = Identity::of(&draft.row, draft.row.version);
    let conflicts = find(step, queue_id, identity)?;
    let now_ms = step.clock.now_ms();
    let requested_ms = draft.due.resolve(now_ms, step.queues[queue_id].settings().default_delay_ms);
    let result = conflicts.resolve(conflicts.waiting.last(), options, requested_ms, now_ms);
    // A message that arrives from another queue is not the current user's.
    if draft.row.version == 0 {
        step.actor.user().clone_into(&mut draft.row.publisher);
    }
    conflicts.attribute_to(step, &draft.row.publisher);
    if let Some(old) = conflicts.waiting.last()
        && conflicts.keep(step, queue_id, old, result, draft.delivery_lost)?
    {
        shared_bodies::release(step.store, draft.row.shared_body)?;
        step.queues.modify(queue_id).totals.deduplicated += 1;
        return Ok((old.position.sequence, Some(result)));
    }
    let sequence = step.meta.next_sequence();
    if let Some(old) = conflicts.waiting.last() {
        inherit_place(step, queue_id, old, Position { due_at_ms: result.due_at_ms, sequence }, &mut draft.row)?;
    }
    draft.lease_lost |= conflicts.has_lost_lease();
    draft.received_earlier |= conflicts.was_received();
    draft.delivery_lost |= conflicts.has_lost_delivery();
    conflicts.replace_with(step, queue_id, sequence)?;
    let queue = step.queues.modify(queue_id);
    queue.record_version(draft.row.version_or(sequence));
    if result.outcome() == ConflictOutcome::Inserted && !draft.row.deaths.is_empty() {
        // Like any other dead letter, this one is subject to `reject-publish-dlx`.
        draft.on_conflict = None;
    }
    draft.due = Due::Inherited(result.due_at_ms);
    draft.row.first_published_at_ms = conflicts.first_published_at_ms;
    draft.row.conflict_action = Some(options.action);
    enqueue::insert(step, queue_id, draft)?;
    step.queues.modify(queue_id).ready.inherited_number = 0;
    Ok((sequence, Some(result)))
}

/// Gives a replacement at `new` the old message's place in its group, unless it is postponed or has another group.
fn inherit_place(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    old: &Located,
    new: Position,
    row: &mut MessageRecord,
) -> StoreResult<()> {
    let Located { position, ticket, .. } = old;
    if row.group.is_empty() || key::hash(&row.group) != ticket.group || new.due_at_ms > position.due_at_ms {
        return Ok(());
    }
    if new.due_at_ms == position.due_at_ms {
        row.rank_offset = new.sequence - position.ranked(ticket.rank_offset).sequence;
    }
    let mut groups = step.ordering_groups(queue_id);
    groups.queue.ready.inherited_number = groups.number(ticket)?;
    groups.hand_over(ticket.group, position.sequence, new.sequence)
}

/// Returns the additional room that a message of the given size needs if it keeps or replaces a waiting message.
/// Returns `None` if it would be stored as an additional message.
pub fn growth(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    options: Option<OnConflict>,
    identity: Identity<'_>,
    size: Load,
) -> StoreResult<Option<Load>> {
    let Some(options) = options else { return Ok(None) };
    Ok(find(step, queue_id, identity)?.waiting.last().map(|old| match options.action() {
        ConflictAction::Keep | ConflictAction::ReplaceDueTime if old.ticket.expires_at_ms == 0 => Load::default(),
        _ => Load {
            messages: 0,
            bytes: size.bytes.saturating_sub(old.ticket.size()),
            body_bytes: size.body_bytes.saturating_sub(old.ticket.bytes),
        },
    }))
}

impl Conflicts {
    /// Makes the history name `publisher` for the messages that are about to be replaced or rescheduled.
    pub fn attribute_to(&self, step: &mut Step<'_, impl Store>, publisher: &str) {
        for old in &self.waiting {
            step.actor.attribute_conflict(old.position.sequence, publisher);
        }
    }

    /// Gives `old` its new due time if `result` keeps it, and returns whether it does. `delivery_lost` is that of the new
    /// message, which may have brought `old` forward once before, in the lost entries.
    fn keep(
        &self,
        step: &mut Step<'_, impl Store>,
        queue_id: u64,
        old: &Located,
        result: ConflictResult,
        delivery_lost: bool,
    ) -> StoreResult<bool> {
        let is_kept = matches!(result.outcome(), ConflictOutcome::Kept | ConflictOutcome::Rescheduled);
        let to = Position { due_at_ms: result.due_at_ms, ..old.position };
        if is_kept && to != old.position {
            reschedule::withdraw(step, queue_id, old)?;
            let delivery_lost = delivery_lost || old.ticket.delivery_lost;
            let ticket = Ticket { debounced_since_ms: self.first_published_at_ms, delivery_lost, ..old.ticket };
            reschedule::reinsert(step, queue_id, &Located { ticket, ..*old }, to)?;
        }
        Ok(is_kept)
    }

    /// Returns whether a handler has received one of the messages. A successor continues the job of a leased message,
    /// however that lease ends.
    pub fn was_received(&self) -> bool {
        !self.leased.is_empty() || self.waiting.iter().any(|old| old.ticket.was_received())
    }

    /// Returns whether a handler may still be running one of the waiting messages.
    pub fn has_lost_lease(&self) -> bool {
        self.waiting.iter().any(|old| old.ticket.lease_lost)
    }

    /// Returns whether a restore may have lost a delivery of one of the waiting messages.
    pub fn has_lost_delivery(&self) -> bool {
        self.waiting.iter().any(|old| old.ticket.delivery_lost)
    }

    /// Removes the other waiting messages, and makes `successor` wait for the leased ones. Call this before that message
    /// is inserted, or it could be delivered immediately.
    pub fn replace_with(&self, step: &mut Step<'_, impl Store>, queue_id: u64, successor: u64) -> StoreResult<()> {
        for old in self.waiting.iter().filter(|old| old.position.sequence != successor) {
            reschedule::withdraw(step, queue_id, old)?;
            removal::end(step, queue_id, old.position.sequence, &old.ticket, Removal::Replaced)?;
        }
        for leased in &self.leased {
            step.leases.update(&mut step.queues.modify(queue_id).leases, *leased, |it| it.successor = successor);
        }
        Ok(())
    }

    fn resolve(&self, old: Option<&Located>, options: OnConflict, requested_ms: u64, now_ms: u64) -> ConflictResult {
        let result =
            |outcome: ConflictOutcome, due_at_ms, capped| ConflictResult { outcome: outcome.into(), due_at_ms, capped };
        let Some(old) = old else {
            let outcome = if self.leased.is_empty() { ConflictOutcome::Inserted } else { ConflictOutcome::Successor };
            // The queue's default delay can exceed the maximum wait.
            let capped = (1..requested_ms.saturating_sub(now_ms)).contains(&options.max_wait_ms);
            return result(outcome, if capped { now_ms + options.max_wait_ms } else { requested_ms }, capped);
        };
        let old_ms = old.position.due_at_ms;
        let latest_ms = match options.max_wait_ms {
            0 => u64::MAX,
            max_wait_ms => self.first_published_at_ms.saturating_add(max_wait_ms).max(old_ms).max(now_ms),
        };
        let due_ms = requested_ms.min(latest_ms);
        let capped = latest_ms < requested_ms;
        // A message that stays due keeps its place, so that frequent updates cannot starve it behind a backlog.
        let due_ms = if due_ms == now_ms { old_ms.min(now_ms) } else { due_ms };
        match options.action() {
            ConflictAction::Keep if !old.ticket.is_expired(old_ms.max(now_ms)) => {
                result(ConflictOutcome::Kept, old_ms, false)
            }
            ConflictAction::ReplaceDueTime
                if !old.ticket.is_expired(old_ms.max(now_ms)) && !(1..=due_ms).contains(&self.published_expiry_ms) =>
            {
                result(ConflictOutcome::Rescheduled, due_ms, capped)
            }
            ConflictAction::ReplaceBody => result(ConflictOutcome::Replaced, old_ms, false),
            // A message that would expire is never kept, because neither message would then be delivered.
            _ => result(ConflictOutcome::Replaced, due_ms, capped),
        }
    }
}

pub(super) fn find(step: &mut Step<'_, impl Store>, queue_id: u64, identity: Identity<'_>) -> StoreResult<Conflicts> {
    let queue = &step.queues[queue_id];
    let hash = key::hash(identity.message_id);
    let mut candidates = step.ids.oldest(step.store, queue, hash)?;
    if candidates.is_empty() {
        return Ok(Conflicts::default());
    }
    // A lease has only one successor, so that message must be found even if it is beyond the limit.
    let leases = candidates.iter().filter_map(|(sequence, _)| queue.leases.get(*sequence));
    let successors = leases.filter(|lease| lease.successor != 0).map(|lease| (lease.successor, Bytes::new().into()));
    candidates.extend(successors.collect::<Vec<_>>());
    step.budget.charge_copies(candidates.len().saturating_sub(1), 0);
    candidates.sort_by_key(|(sequence, _)| *sequence);
    candidates.dedup_by_key(|(sequence, _)| *sequence);
    // The messages with the same ID that must stay as they are, because one of the publishers lacks the permission.
    let mut conflicts = Conflicts::default();
    let mut exempt = Vec::new();
    let mut has_current = false;
    for (sequence, id_row) in candidates {
        let has_same_id = |row: &Arc<MessageRecord>| row.content.message_id == identity.message_id;
        let Some(row) = read_metadata(step, queue_id, sequence, id_row)?.filter(has_same_id) else { continue };
        let queue = &step.queues[queue_id];
        if identity.protected_version.is_some_and(|version| version < row.version_or(sequence))
            && !step.recall_patterns.allows(row.recall_pattern.as_deref(), &queue.name)
        {
            exempt.push(sequence);
            continue;
        }
        if queue.leases.get(sequence).is_some() {
            conflicts.leased.push(sequence);
        } else if let Some(found) = messages::locate_unleased(step.store, queue, sequence, &row)?
            && !found.state.is_parked()
            && (!found.ticket.routes_due
                || row.routing_key == identity.routing_key
                || queue.leases.is_successor(sequence))
        {
            let expires_first = found.ticket.is_expired(found.position.due_at_ms.max(step.clock.now_ms()));
            if expires_first && !step.recall_patterns.allows(identity.recall_pattern, &queue.name) {
                exempt.push(sequence);
                continue;
            }
            let is_current = !expires_first || row.replaces_in(queue_id);
            if has_current && !is_current {
                conflicts.waiting.insert(0, found);
                continue;
            }
            has_current |= is_current;
            conflicts.first_published_at_ms = match row.first_published_at_ms {
                _ if found.ticket.debounced_since_ms != 0 => found.ticket.debounced_since_ms,
                _ if found.ticket.was_delivered() => step.clock.now_ms(),
                0 => row.published_at_ms,
                first_ms => first_ms,
            };
            conflicts.published_expiry_ms = row.published_expiry_ms;
            conflicts.waiting.push(found);
            conflicts.has_viable_waiting |= !expires_first;
        }
    }
    // A lease has only one successor, and an exempt one keeps that place.
    let leases = &step.queues[queue_id].leases;
    conflicts.leased.retain(|leased| leases.get(*leased).is_some_and(|lease| !exempt.contains(&lease.successor)));
    Ok(conflicts)
}

/// Reads at least the conflict fields of a message. A batch of small publishes must not be able to read the same
/// large bodies again and again.
fn read_metadata(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    sequence: u64,
    id_row: Value,
) -> StoreResult<Option<Arc<MessageRecord>>> {
    let mut id_row = id_index::decode_row(id_row)?;
    if let Some(fields) = id_row.as_mut().and_then(|id_row| id_row.conflict_fields.take()) {
        return Ok(Some(fields.into()));
    }
    if let Some(row) = step.scratch.large_messages.get(&(queue_id, sequence)) {
        return Ok(Some(Arc::clone(row)));
    }
    let row = match id_row {
        Some(id_row) => message_records::read_indexed(step.store, queue_id, sequence, &id_row)?,
        None => message_records::find(step.store, queue_id, sequence)?,
    };
    if let Some(row) = row.as_deref().filter(|row| row.content.size() > LARGE_BYTES) {
        step.budget.charge_copies(0, row.content.size());
        step.scratch.large_messages.insert((queue_id, sequence), Arc::new(row.conflict_fields()));
    }
    Ok(row)
}
