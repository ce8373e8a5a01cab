//! Makes a consumer idle, so that a backlog cannot starve a suspect.
//!
//! Other messages overtake a suspect while no consumer is idle. If that lasts, one consumer is *drained*: it gets no
//! messages until it is idle or a time limit passes. The limit doubles after each failure, so it eventually exceeds the
//! duration of the jobs. A consumer that is still running a job from before is never drained.

use crate::apply::step::Step;
use crate::record::DrainRecord;
use crate::state::{Consumer, Timers};
use crate::store::{Store, StoreResult, Timer, TimerKind};

/// The time limit of the first drain.
const FIRST_DURATION_MS: u64 = 5000;
/// The wait before a drain, as a multiple of its time limit.
const WAIT_FACTOR: u64 = 4;

/// Starts the timer if a suspect waits for a consumer, and stops it otherwise.
pub fn watch(step: &mut Step<'_, impl Store>, queue_id: u64) -> StoreResult<()> {
    let queue = &step.queues[queue_id];
    if !queue.ready.has_suspect() || queue.roster.subscriber_count() == 0 || !queue.is_open(step.clock) {
        return stop(step, queue_id);
    }
    if queue.throttle.drain.is_none() { wait(step, queue_id, FIRST_DURATION_MS) } else { Ok(()) }
}

/// Cancels the timer, and lets a drained consumer receive messages again.
pub fn stop(step: &mut Step<'_, impl Store>, queue_id: u64) -> StoreResult<()> {
    let Some(drain) = step.queues.modify(queue_id).throttle.drain.take() else { return Ok(()) };
    if drain.consumer != 0 {
        step.consumer_handler(queue_id).set_draining(drain.consumer, false);
        step.scratch.unblocked.insert(queue_id);
    }
    Timers::cancel_window(step.store, timer(queue_id, drain.timer_ms))
}

pub fn on_timer(step: &mut Step<'_, impl Store>, queue_id: u64) -> StoreResult<()> {
    let Some(drain) = step.queues.live(queue_id).and_then(|queue| queue.throttle.drain) else { return Ok(()) };
    if drain.consumer == 0 {
        let consumer = least_busy(step, queue_id, drain.last_token).unwrap_or(0);
        step.consumer_handler(queue_id).set_draining(consumer, true);
        set_timer(step, queue_id, DrainRecord { consumer, ..drain })
    } else if step.consumers.get(drain.consumer).is_some_and(|consumer| consumer.holds_alone) {
        // The drain has succeeded, and more suspects are waiting.
        set_timer(step, queue_id, drain)
    } else {
        stop(step, queue_id)?;
        wait(step, queue_id, drain.duration_ms.saturating_mul(2))
    }
}

/// Returns the busy consumer with the fewest leases, among those that have settled all leases up to `last_token`.
fn least_busy(step: &mut Step<'_, impl Store>, queue_id: u64, last_token: u64) -> Option<u64> {
    let queue = &step.queues[queue_id];
    step.budget.charge_background(queue.leases.count() as usize, 0, 0);
    let is_recent = |sequence: &u64| queue.leases.get(*sequence).is_some_and(|lease| lease.token > last_token);
    let qualifies = |it: &&Consumer| it.is_attached() && !it.held.is_empty() && it.held.keys().all(is_recent);
    let consumers = queue.roster.subscribers().filter_map(|key| step.consumers.get(key));
    consumers.filter(qualifies).min_by_key(|it| it.held.len()).map(|it| it.key)
}

fn wait(step: &mut Step<'_, impl Store>, queue_id: u64, duration_ms: u64) -> StoreResult<()> {
    let last_token = step.meta.row().last_token;
    set_timer(step, queue_id, DrainRecord { duration_ms, last_token, ..DrainRecord::default() })
}

fn set_timer(step: &mut Step<'_, impl Store>, queue_id: u64, drain: DrainRecord) -> StoreResult<()> {
    let wait_ms = drain.duration_ms.saturating_mul(if drain.consumer == 0 { WAIT_FACTOR } else { 1 });
    let timer_ms = step.timers.wake_within(step.store, step.clock, timer(queue_id, 0), wait_ms)?;
    step.queues.modify(queue_id).throttle.drain = Some(DrainRecord { timer_ms, ..drain });
    Ok(())
}

fn timer(queue: u64, at_ms: u64) -> Timer {
    Timer { at_ms, kind: TimerKind::Drain, queue, sequence: 0 }
}
