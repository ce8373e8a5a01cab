//! Ends the pause with which a restored namespace starts.
//!
//! A paused namespace dispatches nothing, and its ticks leave due timers in place. Cluster time keeps advancing, so the
//! state is that of a namespace whose ticks are late, and it catches up as it would after an outage.

use super::error::ApplyResult;
use super::step::Step;
use super::tick;
use crate::reply::Reply;
use crate::store::Store;

/// Resumes deliveries and timers.
#[cold]
pub fn resume(step: &mut Step<'_, impl Store>) -> ApplyResult {
    if !step.meta.is_paused() {
        return Ok(Reply::Done);
    }
    step.meta.end_pause();
    for queue_id in step.queues.names().values().copied().collect::<Vec<_>>() {
        // Clients had no chance to use the queue, so its idle time starts again.
        if step.queues[queue_id].idle_timer_ms() != 0 {
            step.queues.modify(queue_id).touch(step.store, step.timers, step.clock);
        }
        if step.queues[queue_id].counts().ready > 0 {
            step.scratch.suspended.insert(queue_id);
        }
    }
    // Release overdue messages before dispatching those that were published during the pause.
    let reply = tick::run(step, 0);
    step.scratch.unblocked.append(&mut step.scratch.suspended);
    reply
}
