//! Counts the jobs that workers could run, for autoscalers.

mod tally;
mod upcoming;

use std::iter::Sum;
use std::ops::Add;

use self::tally::Tally;
use super::forecast::{DueCount, count_firings, schedules_reaching};
use super::machine::Machine;
use crate::apply::overlap::is_unfinished;
use crate::limits::FIRINGS_FORECAST_MAX;
use crate::state::{OpeningHours, Schedule, id_index};
use crate::store::{StoreRead, StoreResult, key};

/// The jobs of a queue that are running, or that are ready or due within a lead time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Workload {
    /// The number of jobs that additional workers could run together. See [`Machine::workload`].
    pub waiting: u64,
    /// The number of jobs that are leased.
    pub leased: u64,
    /// The number of jobs that a limit, their group or the lease of an older version keeps out of `waiting`.
    pub blocked: u64,
}

impl Add for Workload {
    type Output = Workload;

    fn add(self, other: Workload) -> Workload {
        Workload {
            waiting: self.waiting.saturating_add(other.waiting),
            leased: self.leased.saturating_add(other.leased),
            blocked: self.blocked.saturating_add(other.blocked),
        }
    }
}

impl Sum for Workload {
    fn sum<I: Iterator<Item = Workload>>(workloads: I) -> Workload {
        workloads.fold(Workload::default(), Add::add)
    }
}

impl Machine {
    /// Returns a queue's workload, or `None` if the queue does not exist.
    ///
    /// `waiting` is the number of jobs that unlimited idle workers would start by `now_ms + lead_time_ms`, inclusive,
    /// if no lease ended and no ready job expired meanwhile. The candidates are the ready, scheduled and held messages
    /// and the firings of schedules. A job that expires before it is due, a skipped firing and the jobs of a paused
    /// queue or namespace are neither waiting nor blocked. Nor are those that wait for an opening, or for the end of a
    /// pause, beyond the lead time.
    ///
    /// A rate limit spreads jobs out, so it admits fewer of them than it has tokens over the lead time:
    ///
    /// - While it holds back ready jobs, it admits only its current tokens. If the queue's own limit has any, the
    ///   workers are too few, and it admits at least `leased / 4` to exceed an autoscaler's tolerance.
    /// - Otherwise, it admits the tokens of the lead time, up to its burst or one second's worth, whichever is larger.
    ///
    /// Stored counts suffice unless upcoming messages have groups, are successors, expire first or must be routed. Then
    /// the first few thousand are examined, and the rest are extrapolated.
    pub fn workload(
        &self,
        store: &impl StoreRead,
        queue: &str,
        now_ms: u64,
        lead_time_ms: u64,
    ) -> StoreResult<Option<Workload>> {
        let Some(queue) = self.state.queues.find(queue) else { return Ok(None) };
        let state = &self.state;
        let leased = queue.leases.count();
        let deliverable = queue.ready.deliverable();
        let open_ms = OpeningHours::new(queue.settings(), &state.calendars).open_within(now_ms, lead_time_ms);
        let Some(lead_time_ms) = open_ms.filter(|_| !queue.settings().paused && !self.is_paused()) else {
            return Ok(Some(Workload { leased, ..Workload::default() }));
        };

        let mut tally = Tally::new(state, store, queue, now_ms, lead_time_ms);
        upcoming::count(&mut tally)?;
        add_firings(&mut tally)?;
        let tokens = match tally.tokens(queue.settings().rate_limit, queue.throttle.bucket, deliverable) {
            0 => 0,
            tokens => tokens.max(deliverable.min(leased / 4)),
        };
        let waiting = tally.jobs.deliverable.min(tokens).min(queue.free_slots());
        Ok(Some(Workload { waiting, leased, blocked: tally.jobs.all.saturating_sub(waiting) }))
    }
}

fn add_firings(tally: &mut Tally<'_, impl StoreRead>) -> StoreResult<()> {
    let (schedules, _) = schedules_reaching(tally.state, tally.queue);
    for schedule in &schedules {
        let mut due = [DueCount { horizon_ms: tally.lead_time_ms, messages: 0, firings: 0, exact: true }];
        let steps = FIRINGS_FORECAST_MAX / schedules.len();
        count_firings(schedule, tally.queue, &tally.state.clock, tally.now_ms, steps, &mut due);
        let mut firings = due[0].firings.min(schedule.firings_left().map_or(u64::MAX, u64::from));
        let definition = &schedule.row().definition;
        if definition.skip_overlapping && firings > 0 {
            firings = (!is_running(tally, schedule, steps)?).into();
        }
        let group = &definition.message.group;
        tally.add(if group.is_empty() { 0 } else { key::hash(group) }, firings)?;
    }
    Ok(())
}

/// Returns whether one of the last `limit` messages of a schedule's run is unfinished.
fn is_running(tally: &Tally<'_, impl StoreRead>, schedule: &Schedule, limit: usize) -> StoreResult<bool> {
    for message in schedule.row().last_run.iter().rev().take(limit) {
        let Some(queue) = tally.state.queues.live(message.queue) else { continue };
        let replacement = id_index::scan(tally.store, queue, message.message_id, 0, 1)?;
        if !replacement.is_empty() || is_unfinished(tally.store, queue, message.sequence)? {
            return Ok(true);
        }
    }
    Ok(false)
}
