//! Reports what resuming a paused namespace would set off.

use super::machine::Machine;
use crate::record::PauseRecord;
use crate::state::{Clock, due_before};
use crate::store::{StoreRead, StoreResult, TimerKind};

/// The maximum number of queues whose scheduled messages are counted for a status.
const COUNTED_QUEUES_MAX: usize = 1000;
/// The maximum number of timers that are read for a status.
const COUNTED_TIMERS_MAX: usize = 10_000;

/// The recovery point of a paused namespace, and the work that is overdue in it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PauseStatus {
    /// The cluster time before which every confirmed change was restored.
    pub recovery_point_ms: u64,
    /// The number of messages whose due time has passed, except failed and retained ones.
    pub messages_due: u64,
    /// The number of messages whose expiry time has passed. They expire when the namespace resumes.
    pub messages_expiring: u64,
    /// The number of schedules that have missed at least one due time.
    pub schedules_due: u64,
    /// Whether all messages were counted.
    pub exact: bool,
}

impl Machine {
    /// Returns the status at `now_ms`, or `None` if the namespace is running. Counts only the queues and schedules whose
    /// names pass `filter`. The number of store reads is bounded.
    pub fn pause_status(
        &self,
        store: &impl StoreRead,
        now_ms: u64,
        filter: impl Fn(&str) -> bool,
    ) -> StoreResult<Option<PauseStatus>> {
        let state = &self.state;
        let Some(PauseRecord { recovery_point_ms, .. }) = state.meta.row().pause else { return Ok(None) };
        let mut clock = Clock::restore(state.meta.row());
        clock.advance(now_ms);
        let mut status = PauseStatus { recovery_point_ms, exact: true, ..PauseStatus::default() };

        let queues: Vec<_> =
            state.queues.names().values().map(|id| &state.queues[*id]).filter(|queue| filter(&queue.name)).collect();
        status.messages_due += queues.iter().map(|queue| queue.counts().ready + queue.leases.count()).sum::<u64>();
        let mut delaying = queues.into_iter().filter(|queue| queue.counts().scheduled > 0);
        for queue in delaying.by_ref().take(COUNTED_QUEUES_MAX) {
            let (due, exact) = due_before(store, queue, clock.now_ms().saturating_add(1))?;
            status.messages_due += due;
            status.exact &= exact;
        }

        let timers = state.timers.due(store, &clock, COUNTED_TIMERS_MAX)?;
        let expiries = timers.iter().map(|row| row.timer).filter(|timer| timer.kind == TimerKind::Expire);
        status.messages_expiring =
            expiries.filter(|timer| state.queues.live(timer.queue).is_some_and(|it| filter(&it.name))).count() as u64;
        status.exact &= delaying.next().is_none() && timers.len() < COUNTED_TIMERS_MAX;

        let is_due = |id: u64| (1..=clock.now_ms()).contains(&state.schedules[id].next_due_ms(&clock));
        status.schedules_due =
            state.schedules.names().iter().filter(|(name, id)| is_due(**id) && filter(name)).count() as u64;
        Ok(Some(status))
    }
}
