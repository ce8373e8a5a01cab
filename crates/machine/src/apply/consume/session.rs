//! Handlers that attach and detach consumers, change their prefetch limits, and expire their sessions.

use std::collections::BTreeSet;

use crate::apply::error::ApplyResult;
use crate::apply::message::requeue::{Requeue, requeue};
use crate::apply::message::{dispatch, lease};
use crate::apply::step::Step;
use crate::apply::topology::delete_queue;
use crate::command::{Attach, Demand, Detach, Lease, SetCredit};
use crate::effect::{CloseReason, Effect};
use crate::limits::CREDIT_MAX;
use crate::record::HistoryEventKind;
use crate::reply::Reply;
use crate::state::{Counter, Meta, Queue, Resource};
use crate::store::{Store, StoreResult};

/// The maximum number of messages that one attach or detach command requeues. Only a consumer with extra credit can
/// hold more.
const REQUEUED_MAX: usize = CREDIT_MAX as usize;

/// Opens or resumes a consumer session.
pub fn attach(step: &mut Step<'_, impl Store>, command: &Attach) -> ApplyResult {
    let queue_id = step.queues.resolve(&command.queue)?;
    step.consumer_handler(queue_id).check_attach(command)?;
    let existing = step.consumers.find(queue_id, &command.consumer_id);
    let resumed = existing.is_some();
    let displaced = existing.filter(|it| it.is_attached()).map(|it| it.row.attachment);
    let consumer = existing.map_or_else(|| step.meta.next(Counter::Consumer), |it| it.key);
    // A crash counts as a delivery attempt. Otherwise a poison message would never run out of attempts if its
    // consumer always restarted within the session timeout.
    let has_crashed = command.is_new_client
        && existing.is_some_and(|it| !it.is_attached() && !it.row.detached_cleanly)
        && step.queues[queue_id].settings().returns_max().is_some();
    if has_crashed {
        requeue_leases(step, consumer, REQUEUED_MAX, Requeue::SessionExpired)?;
    }
    step.consumer_handler(queue_id).attach(consumer, command);
    if let Some(attachment) = displaced {
        step.emit(Effect::CloseConsumer { consumer, attachment, reason: CloseReason::Displaced });
    }
    let on_demand = step.consumers.get(consumer).is_some_and(|it| it.row.demand.is_some());
    let lost = reconcile(step, queue_id, consumer, command, on_demand)?;
    if has_crashed {
        dispatch::run_and_wake(step, queue_id)?;
    } else {
        dispatch::run(step, queue_id)?;
    }
    if command.is_pulled {
        step.scratch.pulled.insert(consumer);
    }
    Ok(Reply::Attached { consumer, resumed, on_demand, lost })
}

/// Reconciles leases when a consumer reconnects, and returns the claimed leases that are no longer valid. The client
/// lists the leases that it claims in `command.holding`. Any message that is leased to the consumer but missing from
/// that list is sent again. In on-demand mode it is requeued instead, because its token and timeout are stale.
fn reconcile(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    consumer: u64,
    command: &Attach,
    on_demand: bool,
) -> StoreResult<Vec<Lease>> {
    let mut claimed: BTreeSet<Lease> = command.holding.iter().copied().collect();
    let mut missing = step.lease_handler(queue_id).resume(consumer);
    missing.retain(|delivery| !claimed.remove(&Lease { sequence: delivery.sequence, token: delivery.token }));
    for (index, delivery) in missing.into_iter().enumerate() {
        if !on_demand || index >= REQUEUED_MAX {
            step.emit(Effect::Deliver { consumer, attachment: command.attachment, delivery });
        } else if let Some(lease) = lease::end(step, queue_id, delivery.sequence, None)? {
            requeue(
                step,
                queue_id,
                delivery.sequence,
                lease,
                Requeue::Uncounted(0),
                HistoryEventKind::Returned.into(),
            )?;
            step.scratch.unblocked.insert(queue_id);
        }
    }
    Ok(command.holding.iter().copied().filter(|lease| claimed.contains(lease)).collect())
}

/// Adds to the demand of a consumer in on-demand mode, or records that a consumer supports this mode.
pub fn demand(step: &mut Step<'_, impl Store>, command: &Demand) -> ApplyResult {
    let Some(consumer) = step.consumers.attached(command.consumer, command.attachment) else { return Ok(Reply::Done) };
    let queue_id = consumer.row.queue;
    if let Some(demand) = consumer.row.demand {
        step.consumer_handler(queue_id).set_demand(command.consumer, Some(demand.saturating_add(command.count)));
        dispatch::run(step, queue_id)?;
    }
    Ok(Reply::Done)
}

/// Handles a consumer disconnect. Closes the session if `command.close` is set, and otherwise starts the session
/// timeout.
pub fn detach(step: &mut Step<'_, impl Store>, command: &Detach) -> ApplyResult {
    let Some(consumer) = step.consumers.attached(command.consumer, command.attachment) else { return Ok(Reply::Done) };
    let queue_id = consumer.row.queue;
    let held = consumer.held.len();
    step.consumer_handler(queue_id).detach(command);
    if command.close {
        if held > REQUEUED_MAX {
            // Expire the session, so that the following ticks requeue the remaining messages.
            step.consumer_handler(queue_id).revoke(command.consumer);
        }
        close(step, command.consumer, REQUEUED_MAX, Requeue::After(0))?;
    }
    Ok(Reply::Done)
}

/// Detaches all consumers after a leader change.
pub fn detach_all(step: &mut Step<'_, impl Store>) -> Reply {
    let attached = step.consumers.iter().filter(|consumer| consumer.is_attached());
    for (queue_id, key) in attached.map(|it| (it.row.queue, it.key)).collect::<Vec<_>>() {
        step.consumer_handler(queue_id).detach(&Detach { consumer: key, in_order: true, ..Detach::default() });
    }
    Reply::Done
}

/// Changes an attached consumer's credit (its limit on unacknowledged messages).
pub fn set_credit(step: &mut Step<'_, impl Store>, command: &SetCredit) -> ApplyResult {
    let Some(consumer) = step.consumers.attached(command.consumer, command.attachment) else { return Ok(Reply::Done) };
    step.quotas.check_growth(
        &consumer.account,
        Resource::Leases,
        consumer.reserved_leases(),
        command.credit as usize,
    )?;
    let queue_id = consumer.row.queue;
    let owns_queue = consumer.row.exclusive_owner;
    step.consumer_handler(queue_id).set_credit(command);
    if command.cancel && !owns_queue && step.queues[queue_id].settings().amqp.is_some() {
        if is_abandoned(step.meta, &step.queues[queue_id]) {
            delete_queue::remove(step, queue_id);
            return Ok(Reply::Done);
        }
        step.queues.modify(queue_id).touch(step.store, step.timers, step.clock);
    }
    dispatch::run(step, queue_id)?;
    Ok(Reply::Done)
}

/// Returns whether an auto-delete queue has lost its last consumer. An AMQP queue does not wait for cancelled consumers
/// to settle their messages. A queue is kept if a pause has withheld its messages from that consumer.
fn is_abandoned(meta: &Meta, queue: &Queue) -> bool {
    let settings = queue.settings();
    let roster = &queue.roster;
    settings.auto_delete
        && (!meta.is_paused() || queue.message_count() == 0)
        && if settings.amqp.is_some() { roster.subscriber_count() == 0 } else { !roster.has_consumers() }
}

/// Closes expired consumer sessions and requeues up to `limit` of their messages. Returns the amount of work done,
/// counting one unit per message and at least one unit per session.
pub fn expire(step: &mut Step<'_, impl Store>, limit: usize) -> StoreResult<usize> {
    let mut used = 0;
    while used < limit
        && let Some(consumer) = step.consumers.next_expiry()
        && consumer.row.session_deadline_ms <= step.clock.elapsed_ms()
    {
        // Count each session as at least one unit of work, so that the limit also applies to sessions without leases.
        used += close(step, consumer.key, limit - used, Requeue::SessionExpired)?.max(1);
    }
    Ok(used)
}

/// Requeues up to `limit` messages leased to a detached consumer, and removes the consumer once it has no leases left.
/// Returns the number of messages requeued.
fn close(step: &mut Step<'_, impl Store>, key: u64, limit: usize, mode: Requeue) -> StoreResult<usize> {
    let Some(consumer) = step.consumers.get(key) else { return Ok(0) };
    let queue_id = consumer.row.queue;
    let held = consumer.held.len();
    let owns_queue = consumer.row.exclusive_owner;
    let was_cancelled = consumer.row.cancelled;
    requeue_leases(step, key, limit, mode)?;
    if held <= limit {
        step.consumer_handler(queue_id).remove(key);
        let queue = step.queues.modify(queue_id);
        if owns_queue || is_abandoned(step.meta, queue) {
            delete_queue::remove(step, queue_id);
            return Ok(held);
        }
        // The idle timer of an AMQP queue has been running since the consumer was cancelled.
        let is_timer_running = was_cancelled && queue.settings().amqp.is_some() && queue.idle_timer_ms() != 0;
        if !is_timer_running {
            queue.touch(step.store, step.timers, step.clock);
        }
        step.consumer_handler(queue_id).elect_active();
    }
    if held > 0 {
        dispatch::run_and_wake(step, queue_id)?;
    } else {
        dispatch::run(step, queue_id)?;
    }
    Ok(held.min(limit))
}

/// Requeues up to `limit` messages leased to a detached consumer. Messages that the consumer started to process are
/// requeued according to `mode`. Other messages are requeued without counting a delivery attempt.
fn requeue_leases(step: &mut Step<'_, impl Store>, key: u64, limit: usize, mode: Requeue) -> StoreResult<()> {
    let Some(consumer) = step.consumers.get(key) else { return Ok(()) };
    let queue_id = consumer.row.queue;
    let is_shared = consumer.row.attempted_several;
    for sequence in consumer.held.keys().copied().take(limit).collect::<Vec<_>>() {
        let Some(mut lease) = lease::end(step, queue_id, sequence, None)? else { continue };
        lease.is_shared = is_shared;
        let is_attempted = step.consumers.get(key).is_none_or(|consumer| consumer.has_attempted(&lease));
        let mode = if is_attempted { mode } else { Requeue::Uncounted(0) };
        requeue(step, queue_id, sequence, lease, mode, HistoryEventKind::ConsumerLost.into())?;
    }
    Ok(())
}
