//! Handles changes to cluster time.
//!
//! The command that sets the time rewrites only the timers of queues' gates, because a queue must not deliver while it
//! is closed. Subsequent `Release` commands recompute the due times of schedules in batches. When cluster time is set
//! for the first time, these commands also move duration-based timers to a separate table. In the meantime, the state
//! machine behaves as if this work were already complete.

use crate::apply::error::ApplyResult;
use crate::apply::message::gate;
use crate::apply::step::{Step, System};
use crate::apply::topology::push;
use crate::command::SetClusterTime;
use crate::effect::Effect;
use crate::limits::{DEDUPE_WINDOW_MS_MAX, REPLAN_STEP_MAX, SCHEDULE_KEPT_MS, SET_TIME_MS_MAX, SET_TIME_TOLERANCE_MS};
use crate::refusal::Refusal;
use crate::reply::{Reply, TimeSet};
use crate::state::{Clock, Queue, Queues, Schedules, Timers};
use crate::store::{Store, StoreResult, Timer, TimerKind};

/// Sets cluster time at an administrator's request.
#[cold]
pub fn set(step: &mut Step<'_, impl Store>, system: &mut System<'_>, command: SetClusterTime) -> ApplyResult {
    check(step.clock, step.timers, command)?;
    let before_ms = step.clock.now_ms();
    let after_ms = command.at_ms;
    change(step, system, after_ms, command.expected_epoch.saturating_add(1));
    Ok(Reply::ClusterTimeSet(TimeSet {
        before_ms,
        after_ms,
        leases: step.queues.unordered().map(|queue| queue.leases.count()).sum(),
        sessions: step.consumers.detached_count() as u64,
        dedupe_ids: step.queues.unordered().map(|queue| queue.dedupe.count()).sum(),
        schedules: if after_ms < before_ms { step.schedules.by_id().len() as u64 } else { 0 },
    }))
}

fn check(clock: &Clock, timers: &Timers, command: SetClusterTime) -> Result<(), Refusal> {
    let settings = clock.changes();
    let now_ms = clock.now_ms();
    let SetClusterTime { at_ms, expected_now_ms, expected_epoch } = command;
    if settings != expected_epoch {
        return Err(Refusal::TimeWasSet { settings, expected: expected_epoch });
    }
    if now_ms.abs_diff(expected_now_ms) > SET_TIME_TOLERANCE_MS {
        let tolerance_ms = SET_TIME_TOLERANCE_MS;
        return Err(Refusal::TimeMismatch { now_ms, expected_ms: expected_now_ms, tolerance_ms });
    }
    if at_ms == 0 || at_ms > SET_TIME_MS_MAX {
        return Err(Refusal::TimeOutOfRange { at_ms, limit_ms: SET_TIME_MS_MAX });
    }
    if is_in_progress(clock, timers) {
        return Err(Refusal::TimeBeingSet);
    }
    Ok(())
}

/// Returns whether timers or schedules are still being updated after the last change to cluster time.
pub fn is_in_progress(clock: &Clock, timers: &Timers) -> bool {
    timers.is_migrating() || clock.pending_rewind().is_some()
}

/// Handles a log entry that disagrees with this state machine about how many times an administrator has set cluster
/// time.
///
/// `changes` is the number of adjustments made before the timestamp `at_ms` was taken. If the state machine has applied
/// more adjustments than that, it ignores the outdated timestamp. If it has applied fewer, it catches up by adjusting
/// its own time. The second case occurs only in namespace groups, because they take their timestamps from the system
/// group, where the administrator sets the time.
#[cold]
pub fn follow(step: &mut Step<'_, impl Store>, system: &mut System<'_>, at_ms: u64, changes: u64) {
    if changes < step.clock.changes() || !(1..=SET_TIME_MS_MAX).contains(&at_ms) {
        return;
    }
    if step.clock.now_ms() == 0 {
        // Initialize the clock first. Otherwise, elapsed time would start at 0, which stored records use to mean
        // "never".
        step.clock.advance(at_ms);
    }
    change(step, system, at_ms, changes);
}

fn change(step: &mut Step<'_, impl Store>, system: &mut System<'_>, after_ms: u64, changes: u64) {
    let before_ms = step.clock.now_ms();
    if !step.timers.has_window_table() {
        let longest_ms = before_ms.saturating_add(DEDUPE_WINDOW_MS_MAX.max(SCHEDULE_KEPT_MS));
        let last_window_ms = step.queues.unordered().map(Queue::idle_timer_ms).fold(longest_ms, u64::max);
        step.timers.start_migration(last_window_ms.saturating_add(1));
    }
    step.clock.set(after_ms, changes);
    if after_ms < before_ms {
        step.clock.replan_from((!step.schedules.by_id().is_empty()).then_some(1));
        step.timers.rewind(after_ms);
        gate::rewind(step);
        push::rewind_holds(step, before_ms - after_ms);
        // Otherwise, expired console sessions would become valid again.
        if !system.console_sessions.end(step.store, |_| true).is_empty() {
            step.emit(Effect::UsersChanged);
        }
    }
}

/// Updates the next batch of timers and schedules after a change to cluster time. Returns the number of timers
/// examined, which is at most half of `RELEASE_STEP_MAX`.
pub fn resume(step: &mut Step<'_, impl Store>) -> StoreResult<usize> {
    let Step { store, timers, queues, schedules, .. } = step;
    let examined = timers.migrate(*store, |store, timer| claim_window(store, queues, schedules, timer))?;
    if let Some(rewind) = step.clock.pending_rewind() {
        let mut ids = step.schedules.by_id().range(rewind.replan_from..).map(|(id, _)| *id);
        let batch = ids.by_ref().take(REPLAN_STEP_MAX).collect::<Vec<_>>();
        let next = ids.next();
        for id in batch {
            step.schedule_handler().replan(id);
        }
        step.clock.replan_from(next);
    }
    Ok(examined)
}

/// Returns whether a timer measures elapsed time instead of cluster time. The caller must move such a timer to the
/// table of elapsed-time timers. For an idle-queue or schedule timer, this function also records the move in the queue
/// or schedule.
pub fn claim_window(store: &mut impl Store, queues: &mut Queues, schedules: &mut Schedules, timer: Timer) -> bool {
    match timer.kind {
        TimerKind::Release | TimerKind::Expire | TimerKind::Gate => false,
        TimerKind::Dedupe
        | TimerKind::Producer
        | TimerKind::Death
        | TimerKind::Throttle
        | TimerKind::Group
        | TimerKind::Drain
        | TimerKind::Failed
        | TimerKind::Sweep
        | TimerKind::History => true,
        TimerKind::Schedule => schedules.claim_window(store, timer.queue),
        TimerKind::IdleQueue => {
            if let Some(queue) = queues.try_modify(timer.queue) {
                queue.on_idle_timer_migrated();
            }
            true
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::command::{Command, Release, Stamp};
    use crate::{Machine, MemoryStore};

    #[test]
    fn an_entry_stamped_before_cluster_time_was_set_does_not_undo_it() {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        let mut apply = |at_ms, settings, command| {
            machine.apply(&mut store, Stamp { at_ms, settings: Some(settings) }, vec![command]).unwrap();
            machine.now_ms()
        };
        assert_eq!(apply(900_000, 0, Command::adopt_format(crate::COMMAND_FORMAT)), 900_000);
        let set = SetClusterTime { at_ms: 5000, expected_now_ms: 900_000, expected_epoch: 0 };
        assert_eq!(apply(900_001, 0, Command::SetClusterTime(set)), 5000);
        // This entry's timestamp comes from a leader that had not applied the time change yet, so it is ignored.
        assert_eq!(apply(900_002, 0, Command::Release(Release::default())), 5000);
        assert_eq!(apply(5001, 1, Command::Release(Release::default())), 5001);
        assert_eq!(apply(4000, 1, Command::Release(Release::default())), 5001, "cluster time must not go backward");
    }
}
