//! Computes the due times of published messages that have a calendar.
//!
//! This precedes routing. The rest of a publish therefore sees an ordinary due time, which overrides a queue's default
//! delay, starts the TTL, and makes a delayed exchange hold the message.

use super::route::Resolver;
use crate::apply::error::ApplyResult;
use crate::apply::message::targets::Routes;
use crate::apply::step::Step;
use crate::command::{CalendarTiming, Due, PublishMessage};
use crate::limits::{HORIZON_MS, ROUTING_COST_MAX};
use crate::refusal::Refusal;
use crate::reply::{PublishResult, RoutedCopy};
use crate::store::{Store, StoreResult};

/// The time that a calendar searches for one cost unit. It takes a step at each transition of its time zone.
const SEARCHED_MS_PER_COST_UNIT: u64 = 10 * 24 * 60 * 60 * 1000;

/// The due times of a command's messages, in order. Empty if none of them has a calendar.
#[derive(Debug, Default)]
pub struct DueTimes(Vec<Option<Computed>>);

#[derive(Debug)]
struct Computed {
    due_ms: u64,
    dedupe_id: String,
}

impl DueTimes {
    /// Sets `due_at_ms` in each message that has a calendar. Changes no state.
    #[inline]
    pub fn compute(step: &mut Step<'_, impl Store>, messages: &mut [PublishMessage]) -> ApplyResult<DueTimes> {
        if messages.iter().all(|message| message.calendar.is_none()) {
            return Ok(DueTimes::default());
        }

        let mut budget = ROUTING_COST_MAX;
        let computed = messages.iter_mut().map(|message| set_due_time(step, message, &mut budget));
        let computed: ApplyResult<Vec<_>> = computed.collect();
        step.budget.routing = step.budget.routing.saturating_add(ROUTING_COST_MAX - budget);
        computed.map(DueTimes)
    }

    /// Returns the due times for the reply to a command with the given results.
    #[inline]
    pub fn report(self, step: &Step<'_, impl Store>, results: &[PublishResult]) -> StoreResult<Vec<u64>> {
        if self.0.is_empty() {
            return Ok(Vec::new());
        }

        let reported = self.0.iter().zip(results).map(|(computed, result)| match (computed, result) {
            (None, _) | (_, PublishResult::Unroutable | PublishResult::Rejected { .. }) => Ok(0),
            (Some(computed), PublishResult::Stored { .. }) => Ok(computed.due_ms),
            (Some(computed), PublishResult::Routed(copies)) => due_time_of_copies(step, computed, copies),
        });
        reported.collect()
    }
}

fn set_due_time(
    step: &mut Step<'_, impl Store>,
    message: &mut PublishMessage,
    budget: &mut usize,
) -> ApplyResult<Option<Computed>> {
    let Some(timing) = message.calendar.as_deref() else { return Ok(None) };
    let computed = due_time(step, message, timing);
    let now_ms = step.clock.now_ms();
    let searched_ms = computed.as_ref().map_or(HORIZON_MS, |due_ms| due_ms.saturating_sub(now_ms));
    step.budget.routing = step.budget.routing.saturating_add((searched_ms / SEARCHED_MS_PER_COST_UNIT) as usize);

    let due_ms = match computed {
        // If the original was due at once, it bypassed the holding queue, which would not recognize its retry.
        Ok(due_ms) if would_be_held(step, message, due_ms) => {
            original_due_time(step, message, budget)?.unwrap_or(due_ms)
        }
        Ok(due_ms) => due_ms,
        // A retry must succeed even if the calendar has since been changed or deleted.
        Err(refusal) => original_due_time(step, message, budget)?.ok_or(refusal)?,
    };

    message.due_at_ms = due_ms;
    Ok(Some(Computed { due_ms, dedupe_id: message.dedupe_id.clone() }))
}

fn due_time(step: &Step<'_, impl Store>, message: &PublishMessage, timing: &CalendarTiming) -> Result<u64, Refusal> {
    let now_ms = step.clock.now_ms();
    let requested_ms = Due::requested_by(message).resolve(now_ms, 0);
    let due_ms = step.calendars.due_time(timing, requested_ms, now_ms, step.tzdb.database())?;

    // As without a calendar, a message that is due at once simply expires if its deadline has passed in transit.
    if due_ms > now_ms && (1..=due_ms).contains(&message.expires_at_ms) {
        return Err(Refusal::ExpiresBeforeDue { calendar: timing.name.clone(), due_at_ms: due_ms });
    }
    Ok(due_ms)
}

fn would_be_held(step: &Step<'_, impl Store>, message: &PublishMessage, due_ms: u64) -> bool {
    due_ms > step.clock.now_ms() && step.topology.declaration(&message.exchange).is_some_and(|it| it.routes_when_due)
}

/// Returns the due time that a calendar gave the original, if every destination would skip `message` as a duplicate.
fn original_due_time(
    step: &Step<'_, impl Store>,
    message: &PublishMessage,
    budget: &mut usize,
) -> StoreResult<Option<u64>> {
    if message.dedupe_id.is_empty() {
        return Ok(None);
    }

    let original_in = |id: u64| step.queues[id].dedupe.calendar_due_ms(&*step.store, step.clock, &message.dedupe_id);
    if let Some(holding) = step.queues.holding_queue(&message.exchange)
        && let Some(due_ms) = original_in(holding)?
    {
        return Ok(Some(due_ms));
    }

    let state = Routes { queues: step.queues, topology: step.topology };
    let resolver = Resolver { state, now_ms: step.clock.now_ms() };
    let Ok(route) = resolver.route(message, budget) else { return Ok(None) };
    let originals: Option<Vec<u64>> = route.queues().map(original_in).collect::<StoreResult<_>>()?;
    Ok(originals.and_then(|due_times_ms| due_times_ms.first().copied()))
}

/// Returns the due time in the first queue that has stored the message, or else that of the first original.
fn due_time_of_copies(step: &Step<'_, impl Store>, computed: &Computed, copies: &[RoutedCopy]) -> StoreResult<u64> {
    if let Some(stored) = copies.iter().find(|copy| copy.first.is_none()) {
        // A conflict action can keep the due time of the waiting message.
        return Ok(stored.conflict.map_or(computed.due_ms, |conflict| conflict.due_at_ms));
    }

    let Some(queue) = copies.first().and_then(|copy| step.queues.find(&copy.queue)) else { return Ok(0) };
    Ok(queue.dedupe.calendar_due_ms(&*step.store, step.clock, &computed.dedupe_id)?.unwrap_or(0))
}
