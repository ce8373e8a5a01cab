//! Delivers ready messages to consumers that have spare credit. Deliveries that exceed a log entry's work budget are
//! deferred to later entries.

use std::sync::Arc;

use super::{lease, overflow, ready, removal, throttle};
use crate::apply::step::Step;
use crate::limits::RELEASE_STEP_MAX;
use crate::record::{MessageRecord, Ticket};
use crate::reply::{Delivery, Effect};
use crate::state::{Load, Queue};
use crate::store::{Position, Store, StoreResult};

/// Marks a message as ready, or delivers it immediately if a consumer is waiting. Pass the record in `message` if it is
/// already in memory, so that the leader does not have to read it from the store.
pub fn admit(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    position: Position,
    ticket: Ticket,
    message: Option<Arc<MessageRecord>>,
) -> StoreResult<()> {
    if ticket.is_expired(step.clock.now_ms()) || ticket.zero_ttl && expires_on_arrival(&step.queues[queue_id], &ticket)
    {
        return removal::expire(step, queue_id, position.sequence, &ticket);
    }
    // Each new message allows one more to be trimmed, so that publishers cannot outpace a length limit.
    step.budget.trimmed = step.budget.trimmed.saturating_sub(1);
    if ready::try_block(step, queue_id, position, &ticket)? {
        return overflow::trim(step, queue_id);
    }
    let queue = step.queues.modify(queue_id);
    let is_next =
        !queue.ready.has_deliverable() && queue.may_deliver(step.clock) && !step.suspended.contains(&queue_id);
    if is_next && let Some(consumer) = queue.roster.pick(&ticket) {
        return deliver(step, queue_id, consumer, position, ticket, message);
    }
    queue.ready.insert(step.store, position, ticket);
    if queue.roster.has_available() || queue.settings().throttles() || queue.settings().trims_front() {
        return run_and_wake(step, queue_id);
    }
    // Fast path: the message joins a backlog that only `Receive` requests can take from.
    wake(step, queue_id);
    Ok(())
}

/// Returns whether a message with a TTL of 0 expires because the queue has no consumer. If the message exceeds the
/// limits of an empty classic queue, it overflows instead, as in RabbitMQ.
fn expires_on_arrival(queue: &Queue, ticket: &Ticket) -> bool {
    let trims_first = queue.settings().trims_front() && !queue.settings().is_quorum() && !queue.ready.has_deliverable();
    queue.roster.subscriber_count() == 0 && (!trims_first || queue.fits(Load::single(ticket.bytes, 0), Load::default()))
}

/// Delivers ready messages until none are left or no consumer has credit.
///
/// A suspected poison message is delivered only to a consumer that holds no other leases. If there is no such consumer,
/// delivery stops and later messages wait.
pub fn run(step: &mut Step<'_, impl Store>, queue_id: u64) -> StoreResult<()> {
    if step.queues[queue_id].settings().throttles() {
        // Any command can free a slot or take the last token.
        return run_and_wake(step, queue_id);
    }
    run_up_to(step, queue_id, step.budget.dispatches_left())
}

/// Delivers a queue's ready messages to its consumers. If any messages remain, wakes the `Receive` requests that are
/// waiting for messages.
pub fn run_and_wake(step: &mut Step<'_, impl Store>, queue_id: u64) -> StoreResult<()> {
    run_up_to(step, queue_id, step.budget.dispatches_left())?;
    if !step.queues[queue_id].may_deliver(step.clock) {
        return throttle::set_timer(step, queue_id);
    }
    wake(step, queue_id);
    Ok(())
}

fn wake(step: &mut Step<'_, impl Store>, queue_id: u64) {
    if step.queues[queue_id].has_deliverable() && step.woken.insert(queue_id) {
        step.emit(Effect::Wake { queue: queue_id });
    }
}

/// Resumes deliveries that were deferred because an earlier log entry used up its work budget. The current entry's
/// budget is divided equally among the affected queues.
pub fn catch_up(step: &mut Step<'_, impl Store>) -> StoreResult<()> {
    let behind: Vec<u64> = step.queues.behind().iter().copied().take(step.budget.dispatches_left()).collect();
    let share = step.budget.dispatches_left() / behind.len().max(1);
    for queue_id in behind {
        let has_more_groups = throttle::rescan_groups(step, queue_id)?;
        step.queues.set_behind(queue_id, has_more_groups);
        run_up_to(step, queue_id, share)?;
        throttle::set_timer(step, queue_id)?;
    }
    Ok(())
}

/// Delivers up to `leases_max` messages. Messages that no consumer can accept are then subject to the length limit.
fn run_up_to(step: &mut Step<'_, impl Store>, queue_id: u64, leases_max: usize) -> StoreResult<()> {
    let has_credit = |queue: &Queue| queue.roster.has_available();
    for _ in 0..leases_max {
        let Some((position, ticket)) = pop_ready(step, queue_id, has_credit)? else {
            return overflow::trim(step, queue_id);
        };
        let queue = step.queues.modify(queue_id);
        let Some(consumer) = queue.roster.pick(&ticket) else {
            queue.ready.insert(step.store, position, ticket);
            return overflow::trim(step, queue_id);
        };
        step.budget.dispatched += 1;
        deliver(step, queue_id, consumer, position, ticket, None)?;
    }
    if step.queues[queue_id].has_deliverable() && has_credit(&step.queues[queue_id]) {
        step.queues.set_behind(queue_id, true);
        return Ok(());
    }
    overflow::trim(step, queue_id)
}

/// Removes and returns the queue's next ready message, provided that `has_demand` returns `true`.
///
/// Also removes a limited number of expired messages from the head of the queue. Any remaining expired messages are
/// removed later by their expiry timers.
pub fn pop_ready(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    has_demand: impl Fn(&Queue) -> bool,
) -> StoreResult<Option<(Position, Ticket)>> {
    let now_ms = step.clock.now_ms();
    for _ in 0..RELEASE_STEP_MAX {
        let queue = step.queues.modify(queue_id);
        if !has_demand(queue) || !queue.may_deliver(step.clock) || step.suspended.contains(&queue_id) {
            break;
        }
        let Some((position, ticket)) = queue.ready.pop(step.store, now_ms, queue.settings().aging_ms)? else { break };
        if !ticket.is_expired(now_ms) {
            if ticket.group == 0 || step.ordering_groups(queue_id).confirm(position, &ticket)? {
                return Ok(Some((position, ticket)));
            }
            // A lowered limit can block any number of groups, so the next tick may have to continue.
            step.budget.charge_background(0, 1, 0);
            step.queues.set_behind(queue_id, true);
            if step.budget.is_half_used() {
                wake(step, queue_id);
                break;
            }
            step.unblocked.insert(queue_id);
            continue;
        }
        if ticket.alone {
            step.unblocked.insert(queue_id);
        }
        removal::expire(step, queue_id, position.sequence, &ticket)?;
    }
    Ok(None)
}

fn deliver(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    consumer: u64,
    position: Position,
    ticket: Ticket,
    message: Option<Arc<MessageRecord>>,
) -> StoreResult<()> {
    let delivery = Delivery { message, ..lease::grant(step, queue_id, consumer, 0, position, ticket)? };
    if let Some((attachment, demand)) = step.consumers.get(consumer).map(|it| (it.row.attachment, it.row.demand)) {
        step.emit(Effect::Deliver { consumer, attachment, delivery });
        if let Some(demand) = demand {
            step.consumer_handler(queue_id).set_demand(consumer, Some(demand - 1));
        }
    }
    Ok(())
}
