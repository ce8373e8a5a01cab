//! Applies a queue's overflow policy when the queue is full.
//!
//! A native queue makes room before it stores a message, and evicts its lowest priority first. An AMQP queue with
//! `drop-head` behaves as in RabbitMQ: it stores the message, and is then [trimmed](trim) from the front.

use super::removal;
use super::removal::Removal;
use crate::apply::step::Step;
use crate::command::{Overflow, PublishMessage};
use crate::limits::{DEAD_LETTER_EVICTIONS_MAX, OVERFLOW_STEP_MAX};
use crate::record::{DeathReason, Ticket};
use crate::state::{Load, Queue};
use crate::store::{Store, StoreResult};

/// The maximum number of messages that one log entry trims from a backlog. Dead-lettering them leaves part of the work
/// budget for timers.
const TRIMMED_MAX: usize = 500;

/// Applies the queue's overflow policy for a published message. Returns whether the message fits.
pub fn admit(step: &mut Step<'_, impl Store>, queue_id: u64, message: &PublishMessage) -> StoreResult<bool> {
    let queue = &step.queues[queue_id];
    let (may_fit, evicts) = (may_admit(queue, message), !queue.settings().trims_front());
    Ok(may_fit && (!evicts || evict_for(step, queue_id, Load::from(&message.content), message.priority)?))
}

/// Returns whether a published message fits, or the queue can evict a message for it.
pub fn may_admit(queue: &Queue, message: &PublishMessage) -> bool {
    if queue.settings().trims_front() {
        // Only deliverable messages can be trimmed. Others, such as a blocked ordering group, must not grow unbounded.
        return queue.ready.has_deliverable() || queue.fits(Load::default(), Load::default());
    }
    let size = Load::from(&message.content);
    let can_evict = queue.settings().overflow() != Overflow::Reject && evictable(queue, message.priority).is_some();
    queue.can_ever_fit(size) && (can_evict || queue.fits(size, Load::default()))
}

/// Returns the priority level from which a message of `priority` would evict, if there is one.
fn evictable(queue: &Queue, priority: u32) -> Option<u8> {
    queue.ready.lowest_priority().filter(|lowest| *lowest <= queue.clamp_priority(priority))
}

/// Tries to make room for a message that cannot be rejected, such as a dead letter. Evicts other messages only if the
/// queue's overflow policy allows it.
pub fn admit_forced(step: &mut Step<'_, impl Store>, queue_id: u64, size: Load, priority: u32) -> StoreResult<()> {
    if step.queues[queue_id].settings().trims_front() {
        return Ok(());
    }
    // Evictions can cascade, because an evicted message may be dead-lettered to another full queue. Stop when the
    // eviction limit or work budget is reached. Do not defer the remaining evictions to later log entries, because the
    // cascade could then continue forever.
    if step.budget.displaced < DEAD_LETTER_EVICTIONS_MAX && !step.budget.is_exhausted() {
        let before = step.departures.len();
        evict_for(step, queue_id, size, priority)?;
        step.budget.displaced += step.departures.len() - before;
    }
    Ok(())
}

/// Returns whether an AMQP queue with `reject-publish` is too full for a message.
pub fn rejects_publish(queue: &Queue, size: Load) -> bool {
    queue.settings().amqp.is_some() && !queue.settings().trims_front() && !queue.fits(size, Load::default())
}

/// Removes messages from the front of an AMQP queue until it is within its limits. If the work budget runs out, the
/// next tick continues.
pub fn trim(step: &mut Step<'_, impl Store>, queue_id: u64) -> StoreResult<()> {
    let is_over = |queue: &Queue| queue.settings().trims_front() && !queue.fits(Load::default(), Load::default());
    // A suspended queue is trimmed later, after its consumers have taken what they can.
    while is_over(&step.queues[queue_id]) && !step.suspended.contains(&queue_id) {
        if step.budget.trimmed >= TRIMMED_MAX {
            step.queues.set_behind(queue_id, true);
            break;
        }
        let front = step.queues.modify(queue_id).ready.pop(step.store, step.clock.now_ms(), 0)?;
        let Some((position, ticket)) = front else { break };
        step.budget.trimmed += 1;
        evict(step, queue_id, position.sequence, &ticket, Removal::Died(DeathReason::Overflow))?;
    }
    Ok(())
}

fn evict(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    sequence: u64,
    ticket: &Ticket,
    removal: Removal,
) -> StoreResult<()> {
    if ticket.alone {
        step.unblocked.insert(queue_id);
    }
    removal::end(step, queue_id, sequence, ticket, removal)
}

/// Evicts ready messages to make room for a new message. Returns whether the new message fits.
///
/// The lowest-priority messages are evicted first, in queue order. Messages with a higher priority than the new message
/// are never evicted.
fn evict_for(step: &mut Step<'_, impl Store>, queue_id: u64, size: Load, priority: u32) -> StoreResult<bool> {
    for _ in 0..OVERFLOW_STEP_MAX {
        let queue = step.queues.modify(queue_id);
        let removal = match queue.settings().overflow() {
            _ if queue.fits(size, Load::default()) => return Ok(true),
            Overflow::Reject => break,
            Overflow::DropHead => Removal::Evicted,
            Overflow::DeadLetterHead => Removal::Died(DeathReason::Overflow),
        };
        let Some(lowest) = evictable(queue, priority) else { break };
        let Some((position, ticket)) = queue.ready.pop_priority(step.store, lowest)? else { break };
        evict(step, queue_id, position.sequence, &ticket, removal)?;
    }
    Ok(step.queues[queue_id].fits(size, Load::default()))
}
