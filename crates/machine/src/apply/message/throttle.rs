//! Resumes delivery when a rate limit has a token again, or when limits have changed.
//!
//! A queue sets its timer only while a message waits for a token, so an idle queue causes no ticks.

use crate::apply::step::Step;
use crate::command::QueueSettings;
use crate::effect::Effect;
use crate::store::{Store, StoreResult, Table, Timer, key};

/// The maximum number of one queue's groups to which a tick applies changed limits.
const RESCAN_GROUPS_MAX: usize = 500;

/// Sets a queue's timer if a message is waiting for the rate limit.
pub fn set_timer(step: &mut Step<'_, impl Store>, queue_id: u64) -> StoreResult<()> {
    let queue = step.queues.modify(queue_id);
    let wait_ms = queue.token_wait_ms(step.clock);
    if wait_ms > 0 && queue.has_deliverable(step.clock) {
        queue.throttle.timer_ms = step.timers.wake_within(step.store, step.clock, queue.throttle_timer(), wait_ms)?;
    }
    Ok(())
}

pub fn on_queue_timer(step: &mut Step<'_, impl Store>, queue_id: u64) {
    if let Some(queue) = step.queues.try_modify(queue_id) {
        queue.throttle.timer_ms = 0;
        step.scratch.unblocked.insert(queue_id);
    }
}

pub fn on_group_timer(step: &mut Step<'_, impl Store>, timer: Timer) -> StoreResult<()> {
    if step.queues.live(timer.queue).is_some() {
        step.ordering_groups(timer.queue).on_timer(timer.sequence)?;
    } else if step.queues.try_modify(timer.queue).is_some() {
        step.ordering_groups(timer.queue).delete(timer.sequence)?;
    } else {
        // A group without messages can outlive its queue.
        step.store.delete(Table::Groups, &key::group(timer.queue, timer.sequence));
    }
    Ok(())
}

/// Applies a change of a queue's effective settings to its groups and consumers.
pub fn on_settings_changed(step: &mut Step<'_, impl Store>, queue_id: u64, before: &QueueSettings) {
    let queue = step.queues.modify(queue_id);
    let on_demand = queue.settings().delivers_on_demand();
    let group_settings =
        |it: &QueueSettings| (it.group_rate_limit, it.group_concurrency_max, it.round_robin, it.aging_ms);
    if group_settings(queue.settings()) != group_settings(before) {
        queue.throttle.rescan_from = Some(0);
        step.queues.set_behind(queue_id, true);
    }
    if on_demand == before.delivers_on_demand() {
        return;
    }
    for key in step.queues[queue_id].roster.sessions().collect::<Vec<_>>() {
        if let Some(consumer) = step.consumers.get(key).filter(|it| it.is_attached() && it.row.supports_demand)
            && consumer.row.demand.is_some() != on_demand
        {
            step.emit(Effect::FlowChanged { consumer: key, attachment: consumer.row.attachment, on_demand });
            step.consumer_handler(queue_id).set_demand(key, on_demand.then_some(0));
        }
    }
}

/// Applies changed limits to the next batch of a queue's groups. Returns whether more groups remain.
pub fn rescan_groups(step: &mut Step<'_, impl Store>, queue_id: u64) -> StoreResult<bool> {
    if step.queues[queue_id].throttle.rescan_from.is_some() && !step.budget.is_half_used() {
        let examined = step.ordering_groups(queue_id).rescan(RESCAN_GROUPS_MAX)?;
        step.budget.charge_background(0, examined, 0);
    }
    Ok(step.queues[queue_id].throttle.rescan_from.is_some())
}
