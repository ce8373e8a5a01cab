//! Deletes queues, either on request or when their idle TTL expires.

use super::exchange;
use crate::apply::error::ApplyResult;
use crate::apply::message::{gate, retention};
use crate::apply::step::Step;
use crate::command::DeleteQueue;
use crate::effect::{CloseReason, Effect};
use crate::refusal::Refusal;
use crate::reply::Reply;
use crate::routing::Destination;
use crate::state::{Consumer, Queue};
use crate::store::{Store, StoreResult};

/// The interval at which an idle queue checks whether its dead letters still wait for disk space.
const SPACE_CHECK_INTERVAL_MS: u64 = 1000;

/// Deletes a queue if the command's preconditions, such as `if_empty`, are met.
pub fn delete(step: &mut Step<'_, impl Store>, command: DeleteQueue) -> ApplyResult {
    let queue = &step.queues[step.queues.resolve(&command.queue)?];
    let id = queue.id;
    let messages = queue.message_count();
    let consumers = queue.roster.reported_count();
    let waiting = messages - queue.leases.count();
    if command.if_empty && messages > 0 {
        return Err(Refusal::QueueNotEmpty { queue: command.queue, messages }.into());
    }
    if command.if_none_waits && waiting > 0 {
        return Err(Refusal::QueueHasBacklog { queue: command.queue, messages: waiting }.into());
    }
    if command.if_unused && consumers > 0 {
        return Err(Refusal::QueueInUse { queue: command.queue, consumers }.into());
    }
    if command.if_empty
        && let Some((holding, is_certain)) = step.contents(id).find_holder(step.store, &mut 0)?
    {
        let holding_queue = step.queues[holding].name.clone();
        return Err(Refusal::QueueAwaitsHeld { queue: command.queue, holding_queue, is_certain }.into());
    }
    remove(step, id);
    Ok(Reply::QueueDeleted { messages })
}

/// Deletes a queue whose idle timer has fired, unless it is still in use.
///
/// To prevent message loss, a queue is also considered in use if it contains messages, awaits held ones, is the target
/// of a schedule, or is a dead-letter target. The `idle_discards` setting disables this protection, except for dead
/// letters that wait for disk space.
pub fn on_idle_timer(step: &mut Step<'_, impl Store>, queue_id: u64) -> StoreResult<()> {
    let Some(Queue { name, .. }) = step.queues.live(queue_id) else { return Ok(()) };
    let is_target = step.queues.is_dead_letter_target(name) || step.schedules.targeting(Some(name)).next().is_some();
    let queue = step.queues.modify(queue_id);
    let elapsed_ms = step.clock.elapsed_ms();
    let last_activity_ms = queue.on_idle_timer_fired();
    // A queue with an open session is not idle. Closing the session restarts the idle timer. If the session owns the
    // queue exclusively, closing it deletes the queue instead.
    let is_in_use = match queue.settings().amqp {
        // In RabbitMQ, the unacknowledged messages of a cancelled consumer do not keep a queue alive.
        Some(_) => queue.roster.subscriber_count() > 0 || queue.roster.owner().is_some(),
        None => queue.roster.sessions().next().is_some(),
    };
    if is_in_use {
        return Ok(());
    }
    let is_needed = is_target || queue.message_count() > 0;
    let is_needed = is_needed || !queue.settings().idle_discards && may_await_held(step, queue_id)?;
    let queue = step.queues.modify(queue_id);
    let used_ms = if is_needed { elapsed_ms } else { last_activity_ms };
    let idle_at_ms = used_ms.saturating_add(queue.settings().idle_ttl_ms);
    if !queue.settings().idle_discards && idle_at_ms > elapsed_ms {
        queue.set_idle_timer(step.store, step.timers, idle_at_ms);
    } else if queue.counts().retained > 0 && retention::awaits_space(step.meta) {
        queue.set_idle_timer(step.store, step.timers, step.clock.deadline_after(SPACE_CHECK_INTERVAL_MS));
    } else {
        remove(step, queue_id);
    }
    Ok(())
}

/// Returns whether a delayed exchange may have a message for an empty queue.
fn may_await_held(step: &mut Step<'_, impl Store>, queue_id: u64) -> StoreResult<bool> {
    let contents = step.contents(queue_id);
    let mut bytes_read = 0;
    let may_await = contents.is_routing() || contents.find_holder(step.store, &mut bytes_read)?.is_some();
    step.budget.charge_background(0, 0, bytes_read as usize);
    Ok(may_await)
}

/// Marks a queue as deleted, and removes its bindings and consumers. Its messages and leases are deleted incrementally
/// in the background.
pub fn remove(step: &mut Step<'_, impl Store>, id: u64) {
    step.queues.modify(id).set_idle_timer(step.store, step.timers, 0);
    gate::remove(step, id);
    step.queues.mark_deleted(id);
    super::push::remove(step, id);
    exchange::remove_bindings(step, step.topology.bindings_touching(Destination::Queue(id)));
    for consumer in step.queues[id].roster.sessions().collect::<Vec<_>>() {
        if let Some(removed) = step.consumer_handler(id).remove(consumer).filter(Consumer::is_attached) {
            let attachment = removed.row.attachment;
            step.emit(Effect::CloseConsumer { consumer, attachment, reason: CloseReason::QueueDeleted });
        }
    }
    step.emit(Effect::QueueChanged { queue: id });
}
