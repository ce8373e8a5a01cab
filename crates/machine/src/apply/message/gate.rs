//! Opens and closes a queue, as its pause and its calendar require.
//!
//! Dispatch consults only the queue's [`GateRecord`], never a calendar. The gate closes by the clock, so a late tick
//! cannot cause a delivery outside the hours. It opens by a timer, so the messages that were due earlier are ready by
//! then, and start in the order of their priorities.

use bytes::Bytes;

use crate::apply::step::Step;
use crate::command::QueueSettings;
use crate::limits::HORIZON_MS;
use crate::record::GateRecord;
use crate::state::{Calendars, OpeningHours, Queue};
use crate::store::{Store, Timer, TimerKind};

/// Recomputes a queue's gate after a change of its settings, of its calendar or of the time.
pub fn update(step: &mut Step<'_, impl Store>, queue_id: u64) {
    let now_ms = step.clock.now_ms();
    let queue = &step.queues[queue_id];
    let before = queue.throttle.gate.unwrap_or_default();
    let mut gate = plan(queue.settings(), step.calendars, now_ms);

    let is_open = gate.is_open(now_ms);
    let is_changed = is_open != before.is_open(now_ms);
    let is_interrupted = is_changed || !is_open;
    // The last opening is in the future if cluster time was set back.
    gate.opened_at_ms = if is_open && is_changed { now_ms } else { before.opened_at_ms.min(now_ms) };

    let end_ms = before.closes_at_ms.map_or(now_ms, |closes_at_ms| closes_at_ms.min(now_ms));
    if is_interrupted && before.opened_at_ms < end_ms {
        gate.last_start_ms = before.opened_at_ms;
        gate.last_end_ms = end_ms;
    } else if before.last_end_ms <= now_ms {
        gate.last_start_ms = before.last_start_ms;
        gate.last_end_ms = before.last_end_ms;
    }

    if gate != before {
        replace(step, queue_id, gate);
    }
    if is_changed {
        step.scratch.unblocked.insert(queue_id);
    }
}

/// Recomputes the gates after cluster time was set back, which can undo an opening or a closing. Visits every queue.
pub fn rewind(step: &mut Step<'_, impl Store>) {
    let is_affected = |queue: &&Queue| queue.throttle.gate.is_some() || queue.settings().paused_until_ms > 0;
    let queues = step.queues.names().values().map(|id| &step.queues[*id]);
    let queue_ids: Vec<u64> = queues.filter(is_affected).map(|queue| queue.id).collect();

    for queue_id in queue_ids {
        update(step, queue_id);
        // If the clock closed the gate and its timer has not fired, the gate is open again without having changed.
        if step.queues[queue_id].has_deliverable(step.clock) {
            step.scratch.unblocked.insert(queue_id);
        }
    }
}

pub fn on_timer(step: &mut Step<'_, impl Store>, queue_id: u64) {
    let Some(gate) = step.queues.live(queue_id).and_then(|queue| queue.throttle.gate) else { return };
    step.queues.modify(queue_id).throttle.gate = Some(GateRecord { timer_ms: 0, ..gate });
    update(step, queue_id);

    // The clock has already closed the gate, but a consumer may still be drained for a suspect.
    step.scratch.unblocked.insert(queue_id);
}

/// Removes the gate of a queue that is being deleted.
pub fn remove(step: &mut Step<'_, impl Store>, queue_id: u64) {
    replace(step, queue_id, GateRecord::default());
}

/// Returns the gate that the settings require at `now_ms`, without its past.
fn plan(settings: &QueueSettings, calendars: &Calendars, now_ms: u64) -> GateRecord {
    let closed_until = |timer_ms| GateRecord { closes_at_ms: Some(0), timer_ms, ..GateRecord::default() };
    if settings.paused {
        return closed_until(0);
    }
    if now_ms < settings.paused_until_ms {
        return closed_until(settings.paused_until_ms);
    }
    if settings.calendar.is_empty() {
        return GateRecord::default();
    }

    // A search ends at the horizon, so the timer continues it from there.
    let horizon_ms = now_ms.saturating_add(HORIZON_MS);
    let hours = OpeningHours::new(settings, calendars);
    let opens_at_ms = hours.next_opening(now_ms).unwrap_or(horizon_ms);
    if opens_at_ms > now_ms {
        return closed_until(opens_at_ms);
    }

    let closes_at_ms = hours.next_closing(now_ms).unwrap_or(horizon_ms);
    GateRecord { closes_at_ms: Some(closes_at_ms), timer_ms: closes_at_ms, ..GateRecord::default() }
}

/// Stores a queue's gate, and moves its timer.
fn replace(step: &mut Step<'_, impl Store>, queue_id: u64, gate: GateRecord) {
    let stored = &mut step.queues.modify(queue_id).throttle.gate;
    let before = stored.unwrap_or_default();
    *stored = (gate != GateRecord::default()).then_some(gate);
    if gate.timer_ms == before.timer_ms {
        return;
    }

    let timer = |at_ms| Timer { at_ms, kind: TimerKind::Gate, queue: queue_id, sequence: 0 };
    step.timers.cancel(step.store, timer(before.timer_ms), false);
    if gate.timer_ms != 0 {
        step.timers.put(step.store, timer(gate.timer_ms), Bytes::new());
    }
}
