//! Applies a queue's overflow policy when the queue is full.
//!
//! A native queue makes room before it stores a message, and evicts its lowest priority first. An AMQP queue with
//! `drop-head` behaves as in RabbitMQ: it stores the message, and is then [trimmed](trim) from the front.

use super::removal::Removal;
use super::{ready, removal};
use crate::apply::step::Step;
use crate::command::{Overflow, PublishMessage};
use crate::limits::{DEAD_LETTER_EVICTIONS_MAX, FEW_EVICTIONS, LONG_PREVIEWS_MAX, OVERFLOW_STEP_MAX};
use crate::record::DeathReason;
use crate::state::{Load, Queue};
use crate::store::{Store, StoreResult};

/// The maximum number of messages that one log entry trims from a backlog. Dead-lettering them leaves part of the work
/// budget for timers.
const TRIMMED_MAX: usize = 500;

/// The cost of previewing one eviction, which can read two rows.
const COST_PER_PREVIEWED: usize = 20;

/// Applies the queue's overflow policy for a published message. Returns whether the queue accepts the message, and
/// evicts nothing if it does not.
pub fn admit(step: &mut Step<'_, impl Store>, queue_id: u64, message: &PublishMessage) -> StoreResult<bool> {
    let is_accepted = accepts(step, queue_id, message)?;
    if is_accepted {
        make_room(step, queue_id, message)?;
    }
    Ok(is_accepted)
}

/// Evicts as much as the overflow policy allows for a published message.
pub fn make_room(step: &mut Step<'_, impl Store>, queue_id: u64, message: &PublishMessage) -> StoreResult<()> {
    let queue = &step.queues[queue_id];
    let size = Load::from(&message.content);
    if !queue.settings().trims_front() && queue.can_ever_fit(size) {
        evict_for(step, queue_id, size, message.priority)?;
    }
    Ok(())
}

/// Returns whether a published message fits, or evictions would make room for it.
pub fn accepts(step: &mut Step<'_, impl Store>, queue_id: u64, message: &PublishMessage) -> StoreResult<bool> {
    let queue = &step.queues[queue_id];
    let size = Load::from(&message.content);
    if queue.settings().trims_front() {
        // Only ready messages can be trimmed.
        return Ok(queue.counts().ready > 0 || queue.fits(Load::default(), Load::default()));
    }
    if queue.fits(size, Load::default()) {
        return Ok(true);
    }
    let can_evict = queue.settings().overflow() != Overflow::Reject && evictable(queue, message.priority).is_some();
    if !can_evict || !queue.can_ever_fit(size) {
        return Ok(false);
    }
    let needed = queue.shortfall(size);
    let priority = queue.clamp_priority(message.priority);
    if Load::single(0, 0).covers(needed) || preview_evictions(step, queue_id, priority, FEW_EVICTIONS)?.covers(needed) {
        return Ok(true);
    }
    // A rejected request changes nothing, so a client could repeat an unbounded amount of this work.
    step.budget.long_previews += 1;
    Ok(step.budget.long_previews <= LONG_PREVIEWS_MAX
        && preview_evictions(step, queue_id, priority, OVERFLOW_STEP_MAX)?.covers(needed))
}

/// Returns the load of the first `limit` messages that [`evict_for`] would remove for a message of `priority`.
fn preview_evictions(step: &mut Step<'_, impl Store>, queue_id: u64, priority: u8, limit: usize) -> StoreResult<Load> {
    let mut freed = Load::default();
    for ticket in step.queues[queue_id].ready.lowest(step.store, priority, limit)? {
        freed.add(Load::from(&ticket));
    }
    step.budget.routing += limit * COST_PER_PREVIEWED;
    Ok(freed)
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
        let before = step.scratch.departures.len();
        evict_for(step, queue_id, size, priority)?;
        step.budget.displaced += step.scratch.departures.len() - before;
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
    // In a transaction or a paused namespace, a queue is trimmed later, after its consumers have taken what they can.
    while is_over(&step.queues[queue_id]) && !step.scratch.suspended.contains(&queue_id) && !step.meta.is_paused() {
        if step.budget.trimmed >= TRIMMED_MAX {
            step.queues.set_behind(queue_id, true);
            break;
        }
        let Some(highest) = step.queues[queue_id].ready.highest_priority() else { break };
        step.budget.trimmed += 1;
        evict(step, queue_id, highest, Removal::Died(DeathReason::Overflow))?;
    }
    Ok(())
}

/// Evicts the oldest ready message of a priority.
fn evict(step: &mut Step<'_, impl Store>, queue_id: u64, priority: u8, removal: Removal) -> StoreResult<()> {
    let Some((position, ticket)) = step.queues.modify(queue_id).ready.oldest(step.store, priority)? else {
        return Ok(());
    };
    ready::remove(step, queue_id, position, &ticket)?;
    removal::end_at(step, queue_id, position, &ticket, removal)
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
        evict(step, queue_id, lowest, removal)?;
    }
    Ok(step.queues[queue_id].fits(size, Load::default()))
}
