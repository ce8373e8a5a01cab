//! Delivers ready messages to consumers that have spare credit. Deliveries that exceed a log entry's work budget are
//! deferred to later entries.

use std::sync::Arc;

use super::{drain, overflow, ready, removal, throttle};
use crate::apply::lease_handler::Terms;
use crate::apply::step::Step;
use crate::effect::{Delivery, Effect};
use crate::limits::RELEASE_STEP_MAX;
use crate::record::{MessageRecord, Ticket};
use crate::state::{Consumer, Load, Next, Queue, Suspects};
use crate::store::{Position, Store, StoreResult, Table, corrupt};

/// The way in which a message becomes ready.
pub(crate) enum Origin {
    /// The message has no index row. If its record is in memory, the leader need not read it from the store.
    Unindexed(Option<Arc<MessageRecord>>),
    /// The message keeps its `Due` row. It has not expired, and waits for nothing but a consumer.
    ReleasedInPlace,
}

/// Marks a message as ready, or delivers it immediately if a consumer is waiting.
pub fn admit(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    position: Position,
    ticket: &Ticket,
    origin: Origin,
) -> StoreResult<()> {
    let (is_in_place, message) = match origin {
        Origin::Unindexed(message) => (false, message),
        Origin::ReleasedInPlace => (true, None),
    };
    if ticket.is_expired(step.clock.now_ms()) || ticket.zero_ttl && expires_on_arrival(&step.queues[queue_id], ticket) {
        return removal::expire(step, queue_id, position, ticket);
    }
    // Each new message allows one more to be trimmed, so that publishers cannot outpace a length limit.
    step.budget.trimmed = step.budget.trimmed.saturating_sub(1);
    let queue = step.queues.modify(queue_id);
    let is_next = !queue.ready.has_deliverable()
        && queue.may_deliver(step.clock)
        && !step.scratch.suspended.contains(&queue_id)
        && !step.meta.is_paused();
    if ticket.is_group_member() || queue.leases.is_successor(position.sequence) {
        if is_next
            && !queue.leases.is_successor(position.sequence)
            && step.ordering_groups(queue_id).is_free(ticket.group)?
            && let Some(consumer) = step.queues.modify(queue_id).roster.pick(ticket)
        {
            step.ordering_groups(queue_id).acquire(ticket.group, position.sequence)?;
            deliver(step, queue_id, consumer, position, ticket, message);
            return Ok(());
        }
        ready::insert(step, queue_id, position, *ticket)?;
        return run_and_wake(step, queue_id);
    }
    if is_next && let Some(consumer) = queue.roster.pick(ticket) {
        if is_in_place {
            queue.garbage.add_dispatched(ticket.priority, position);
        }
        deliver(step, queue_id, consumer, position, ticket, message);
        return Ok(());
    }
    if is_in_place {
        queue.ready.insert_released(position, *ticket);
    } else {
        queue.ready.insert(step.store, position, *ticket);
    }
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
    // A push queue has no session for a moment after each change of its settings.
    let has_consumer = queue.roster.subscriber_count() > 0 || queue.settings().push.is_some();
    !has_consumer && (!trims_first || queue.fits(Load::single(ticket.bytes, 0), Load::default()))
}

/// Delivers ready messages until none are left or no consumer has credit.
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
    if step.queues[queue_id].has_deliverable(step.clock)
        && !step.meta.is_paused()
        && step.scratch.woken.insert(queue_id)
    {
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
    for _ in 0..leases_max {
        let next = take_next(step, queue_id, u64::MAX, Queue::consumer_demand);
        let Ok(Some((position, ticket))) = &next else {
            next?;
            return finish(step, queue_id);
        };
        let mismatch = || corrupt(Table::Turns, format!("a suspect of queue {queue_id} has an ordinary turn"));
        let consumer = step.queues.modify(queue_id).roster.pick(ticket).ok_or_else(mismatch)?;
        step.budget.dispatched += 1;
        deliver(step, queue_id, consumer, *position, ticket, None);
    }
    let queue = &step.queues[queue_id];
    if queue.is_open(step.clock) && queue.consumer_demand().is_some_and(|suspects| queue.ready.has_next(suspects)) {
        step.queues.set_behind(queue_id, true);
        return drain::watch(step, queue_id);
    }
    finish(step, queue_id)
}

/// Deals with the messages that no consumer can accept.
#[inline]
fn finish(step: &mut Step<'_, impl Store>, queue_id: u64) -> StoreResult<()> {
    let queue = &step.queues[queue_id];
    let trims = queue.settings().trims_front();
    if queue.ready.has_suspect() || queue.throttle.drain.is_some() {
        drain::watch(step, queue_id)?;
    }
    if trims { overflow::trim(step, queue_id) } else { Ok(()) }
}

/// Takes the queue's next message out of the ready state, and charges it to its group. The caller must lease it.
/// Returns `None` if `demand` does, or if the message is larger than `bytes_max`.
///
/// Also removes a limited number of expired messages from the head of the queue. Any remaining expired messages are
/// removed later by their expiry timers.
#[inline(never)] // If it is inlined, the ticket is copied field by field.
pub fn take_next(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    bytes_max: u64,
    demand: impl Fn(&Queue) -> Option<Suspects>,
) -> StoreResult<Option<(Position, Ticket)>> {
    let now_ms = step.clock.now_ms();
    for _ in 0..RELEASE_STEP_MAX {
        let queue = step.queues.modify(queue_id);
        let is_open = |_: &Suspects| {
            queue.may_deliver(step.clock) && !step.scratch.suspended.contains(&queue_id) && !step.meta.is_paused()
        };
        let Some(suspects) = demand(queue).filter(is_open) else { break };
        match queue.next(step.store, suspects)? {
            None => break,
            Some(Next::Ungrouped(priority)) => match queue.ready.pop(step.store, &mut queue.garbage, priority)? {
                Some((position, ticket)) if ticket.is_expired(now_ms) => {
                    removal::expire(step, queue_id, position, &ticket)?
                }
                Some((position, ticket)) if ticket.delivered_bytes() > bytes_max => {
                    queue.ready.insert(step.store, position, ticket);
                    break;
                }
                first => {
                    queue.ready.end_ungrouped_turn(priority);
                    return Ok(first);
                }
            },
            Some(Next::Group(turn)) => match step.ordering_groups(queue_id).peek(&turn)? {
                Some((position, ticket)) if ticket.is_expired(now_ms) => {
                    // Each removal gives the group a new turn, and so repeats dispatch.
                    if step.budget.expired >= RELEASE_STEP_MAX {
                        break;
                    }
                    step.budget.expired += 1;
                    ready::remove(step, queue_id, position, &ticket)?;
                    removal::expire(step, queue_id, position, &ticket)?;
                }
                Some((_, ticket)) if ticket.delivered_bytes() > bytes_max => break,
                Some((position, ticket)) => {
                    step.ordering_groups(queue_id).take(position, &ticket)?;
                    return Ok(Some((position, ticket)));
                }
                // A lowered limit can block any number of groups. The ticks that apply it also continue dispatch.
                None if step.budget.is_half_used() => {
                    step.scratch.unblocked.remove(&queue_id);
                    wake(step, queue_id);
                    break;
                }
                None => {
                    step.budget.charge_background(0, 1, 0);
                    step.scratch.unblocked.insert(queue_id);
                }
            },
        }
    }
    Ok(None)
}

fn deliver(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    consumer: u64,
    position: Position,
    ticket: &Ticket,
    message: Option<Arc<MessageRecord>>,
) {
    let Some(Consumer { row, held, .. }) = step.consumers.get(consumer) else { return };
    debug_assert!(held.len() < row.credit as usize && row.demand != Some(0), "a delivery needs credit and demand");
    debug_assert!(!ticket.alone || held.is_empty(), "a suspect needs an idle consumer");
    let attachment = row.attachment;
    let demand = row.demand;
    // A prefetched message waits in the client for the earlier ones.
    let terms = Terms { consumer, timeout_ms: 0, is_shared: demand.is_none() && !held.is_empty() };
    let delivery = Delivery { message, ..step.lease_handler(queue_id).grant(terms, position, *ticket) };
    step.emit(Effect::Deliver { consumer, attachment, delivery });
    if let Some(demand) = demand {
        step.consumer_handler(queue_id).set_demand(consumer, Some(demand - 1));
    }
}
