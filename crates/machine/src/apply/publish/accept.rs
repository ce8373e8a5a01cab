//! Stores published messages in their queues, subject to deduplication and queue limits.

use super::route;
use super::route::Route;
use crate::apply::error::ApplyResult;
use crate::apply::message::enqueue::Draft;
use crate::apply::message::targets::Targets;
use crate::apply::message::{conflict, enqueue, follow_up, overflow};
use crate::apply::step::Step;
use crate::command::{OnConflict, PublishMessage};
use crate::effect::Effect;
use crate::limits::DEDUPE_ENTRIES_MAX;
use crate::record::ConflictResult;
use crate::reply::{OriginalState, PublishResult, RoutedCopy};
use crate::state::{Load, MessageState, Queue, messages};
use crate::store::{Store, StoreRead, StoreResult};

/// Whether a full queue may reject a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limits {
    Enforce,
    /// The messages cannot be rejected, because the queue limits were already checked. A transaction does that before
    /// it applies its acks.
    Checked,
}

/// The message that represents a publish in one queue. For a duplicate, this is the original message.
struct Placement {
    queue_id: u64,
    sequence: u64,
    is_duplicate: bool,
    conflict: Option<ConflictResult>,
}

/// Routes and stores messages. If routing fails for any message, none are stored.
pub fn all(
    step: &mut Step<'_, impl Store>,
    messages: Vec<PublishMessage>,
    limits: Limits,
) -> ApplyResult<Vec<PublishResult>> {
    let routes = route::all(step, &messages)?;
    let now_ms = step.clock.now_ms();
    let mut results = Vec::with_capacity(messages.len());
    step.budget.long_previews = 0;
    for (message, route) in messages.into_iter().zip(routes) {
        // An earlier message of this request may be leaving a delayed exchange. This one must find it in its queue.
        if message.on_conflict.is_some() && step.scratch.departures.iter().any(|departure| departure.row.is_routed) {
            follow_up::run(step)?;
        }
        results.push(match route {
            // Fast path: the message goes directly to one queue and needs no special handling.
            Route::Named(queue_id)
                if message.dedupe_id.is_empty()
                    && !message.from_x_delay
                    && !step.queues[queue_id].settings().dead_letters_rejected() =>
            {
                if step.queues[queue_id].settings().has_limit() && !admit(step, queue_id, &message, limits)? {
                    reject(step, queue_id)
                } else if message.on_conflict.is_none() {
                    PublishResult::Stored {
                        sequence: enqueue::insert(step, queue_id, Draft::published(message, now_ms))?,
                    }
                } else {
                    let (sequence, conflict) = conflict::store(step, queue_id, Draft::published(message, now_ms))?;
                    let queue = step.queues[queue_id].name.clone();
                    PublishResult::Routed(vec![RoutedCopy { queue, sequence, first: None, conflict }])
                }
            }
            route => store_routed(step, message, route, limits)?,
        });
    }
    Ok(results)
}

fn store_routed(
    step: &mut Step<'_, impl Store>,
    message: PublishMessage,
    route: Route,
    mut limits: Limits,
) -> StoreResult<PublishResult> {
    let route = held_original(step, &message, &route)?.map_or(route, Route::Held);
    let mut copies = Vec::new();
    let mut targets = Vec::new();
    for queue_id in route.queues() {
        let queue = step.queues.modify(queue_id);
        let is_index_full = !message.dedupe_id.is_empty() && queue.dedupe.count() >= DEDUPE_ENTRIES_MAX;
        match queue.dedupe.find(step.store, step.clock, &message.dedupe_id)? {
            Some(sequence) => {
                queue.totals.deduplicated += 1;
                queue.record_activity(step.clock);
                copies.push(Placement { queue_id, sequence, is_duplicate: true, conflict: None });
            }
            None if is_index_full && limits == Limits::Enforce => return Ok(reject(step, queue_id)),
            None => targets.push(queue_id),
        }
    }
    // One queue must not evict messages for a publish that another one rejects.
    if limits == Limits::Enforce && !message.independent && targets.len() > 1 {
        for &queue_id in &targets {
            let fits = fits_without_eviction(step, queue_id, &message)?;
            if !fits.map_or_else(|| overflow::accepts(step, queue_id, &message), Ok)? {
                return Ok(reject(step, queue_id));
            }
        }
        limits = Limits::Checked;
    }
    let mut rejected = None;
    for queue_id in std::mem::take(&mut targets) {
        if admit(step, queue_id, &message, limits)? {
            targets.push(queue_id);
        } else if message.independent {
            rejected = Some(reject(step, queue_id));
            let has_action = action_in(step, queue_id, &message).is_some();
            // If dead letters cannot leave the queue, rejected publishes must not pile up in it.
            let queue = &step.queues[queue_id];
            let is_dead_lettered = queue.settings().dead_letters_rejected() && !has_action;
            targets.extend((is_dead_lettered && queue.counts().retained == 0).then_some(queue_id));
        } else {
            return Ok(reject(step, queue_id));
        }
    }
    copies.extend(store_copies(step, message, &route, targets)?);
    copies.sort_unstable_by_key(|copy| copy.queue_id);
    let describe = |&Placement { queue_id, sequence, is_duplicate, conflict }: &Placement| {
        let queue = &step.queues[queue_id];
        let first = if is_duplicate { Some(original_state(step.store, queue, sequence)?) } else { None };
        Ok(RoutedCopy { queue: queue.name.clone(), sequence, first, conflict })
    };
    Ok(match (rejected, route, copies.as_slice()) {
        (Some(rejected), ..) => rejected,
        (None, _, []) => PublishResult::Unroutable,
        (None, Route::Named(_), &[Placement { sequence, is_duplicate: false, conflict: None, .. }]) => {
            PublishResult::Stored { sequence }
        }
        (None, _, copies) => PublishResult::Routed(copies.iter().map(describe).collect::<StoreResult<_>>()?),
    })
}

/// Applies a queue's limits to a message, and returns whether the queue accepts it.
fn admit(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    message: &PublishMessage,
    limits: Limits,
) -> StoreResult<bool> {
    match (fits_without_eviction(step, queue_id, message)?, limits) {
        (Some(fits), _) => Ok(fits || limits == Limits::Checked),
        (None, Limits::Enforce) => overflow::admit(step, queue_id, message),
        (None, Limits::Checked) => overflow::make_room(step, queue_id, message).map(|()| true),
    }
}

/// Returns whether a message fits, or `None` if the overflow policy decides that. A replacement evicts nothing.
fn fits_without_eviction(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    message: &PublishMessage,
) -> StoreResult<Option<bool>> {
    if !step.queues[queue_id].settings().has_limit() {
        return Ok(Some(true));
    }
    let growth = growth(step, queue_id, message)?;
    let queue = &step.queues[queue_id];
    Ok(growth.map(|growth| growth.bytes == 0 || queue.settings().trims_front() || queue.fits(growth, Load::default())))
}

/// Returns the [additional room](conflict::growth) that a published message needs if it has a conflict.
pub fn growth(step: &mut Step<'_, impl Store>, queue_id: u64, message: &PublishMessage) -> StoreResult<Option<Load>> {
    let action = action_in(step, queue_id, message);
    conflict::growth(step, queue_id, action, message.into(), Load::from(&message.content))
}

/// Returns the conflict action that applies to a published message in one queue.
fn action_in(step: &mut Step<'_, impl Store>, queue_id: u64, message: &PublishMessage) -> Option<OnConflict> {
    step.recall_patterns.permitted(message.on_conflict, message.recall_pattern.as_deref(), &step.queues[queue_id].name)
}

/// Stores a copy of the message in each of `queues`.
fn store_copies(
    step: &mut Step<'_, impl Store>,
    message: PublishMessage,
    route: &Route,
    queues: Vec<u64>,
) -> StoreResult<Vec<Placement>> {
    let targets = if let Route::Found(targets) = route { targets } else { &Targets::default() };
    if message.from_x_delay && targets.delay_ms.is_none() {
        queues.iter().for_each(|queue_id| report_ignored_delay(step, *queue_id));
    }
    let keys = message.stored_keys().to_vec();
    let primary_key = (!keys.is_empty()).then(|| message.routing_key.clone());
    let mut draft = Draft::published(message, step.clock.now_ms());
    draft.routes_due = matches!(route, Route::Held(_));
    if let Some(primary_key) = primary_key {
        draft.row.routing_key = primary_key;
        draft.row.additional_keys = keys;
    }
    draft.share_body(step.store, step.meta, queues.len())?;
    std::iter::repeat_n(draft, queues.len())
        .zip(queues)
        .map(|(mut draft, queue_id)| {
            let pattern = draft.row.recall_pattern.as_deref();
            let queue = &step.queues[queue_id].name;
            draft.on_conflict = step.recall_patterns.permitted(draft.on_conflict, pattern, queue);
            let (sequence, conflict) = conflict::store(step, queue_id, draft.addressed_to(queue_id, targets))?;
            Ok(Placement { queue_id, sequence, is_duplicate: false, conflict })
        })
        .collect()
}

fn report_ignored_delay(step: &mut Step<'_, impl Store>, queue_id: u64) {
    let queue = step.queues.modify(queue_id);
    queue.totals.delays_ignored += 1;
    if queue.totals.delays_ignored == 1 {
        step.applied.effects.push(Effect::DelayIgnored { queue: queue.name.clone() });
    }
}

/// Returns the ID of the exchange's holding queue if it has a message that this one duplicates or conflicts with.
///
/// A publish that is already due bypasses the holding queue. Without this check, a late retry would be stored twice,
/// and a conflict action could not keep the held message's body or due time.
fn held_original(step: &mut Step<'_, impl Store>, message: &PublishMessage, route: &Route) -> StoreResult<Option<u64>> {
    let is_delayed = || step.topology.declaration(&message.exchange).is_some_and(|it| it.routes_when_due);
    if message.dedupe_id.is_empty() && message.on_conflict.is_none() || !is_delayed() {
        return Ok(None);
    }
    let Some(queue_id) = step.queues.holding_queue(&message.exchange) else { return Ok(None) };
    if route.queues().all(|id| id != queue_id) && growth(step, queue_id, message)?.is_some() {
        return Ok(Some(queue_id));
    }
    Ok(step.queues[queue_id].dedupe.find(step.store, step.clock, &message.dedupe_id)?.map(|_| queue_id))
}

fn reject(step: &mut Step<'_, impl Store>, queue_id: u64) -> PublishResult {
    let queue = step.queues.modify(queue_id);
    queue.totals.refused += 1;
    queue.record_activity(step.clock);
    PublishResult::Rejected { queue: queue.name.clone() }
}

/// Returns the current state of the original message, to include in the reply to a duplicate publish.
pub fn original_state(store: &impl StoreRead, queue: &Queue, sequence: u64) -> StoreResult<OriginalState> {
    Ok(match messages::locate(store, queue, sequence)?.map(|found| found.state) {
        Some(MessageState::Scheduled) => OriginalState::Scheduled,
        Some(MessageState::Ready) => OriginalState::Ready,
        Some(MessageState::Leased) => OriginalState::Leased,
        Some(MessageState::Retained | MessageState::Failed) | None => OriginalState::Gone,
    })
}
