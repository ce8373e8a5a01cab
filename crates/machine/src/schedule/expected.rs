//! The firings to come of schedules, as a forecast of a queue counts them.
//!
//! Which schedules publish to a queue by its name is kept in an index; those that publish to an exchange are routed as
//! the exchange routes now. So many schedules are looked at, and so many due times, that a forecast takes a few
//! milliseconds at most: what lies beyond is estimated from the pace before it.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::{PublishMessage, ScheduleDefinition};
use crate::limits::{FIRINGS_FORECAST_MAX, LOOKS_MAX, SCHEDULES_FORECAST_MAX};
use crate::machine::Machine;

use super::Schedule;

/// Which schedules publish where.
#[derive(Debug, Default)]
pub(crate) struct ScheduleTargets {
    by_queue: BTreeMap<String, BTreeSet<u64>>,
    to_exchanges: BTreeSet<u64>,
}

impl ScheduleTargets {
    pub fn add(&mut self, id: u64, definition: &ScheduleDefinition) {
        let message = &definition.message;
        if message.exchange.is_empty() {
            self.by_queue.entry(message.routing_key.clone()).or_default().insert(id);
        } else {
            self.to_exchanges.insert(id);
        }
    }

    pub fn remove(&mut self, id: u64, definition: &ScheduleDefinition) {
        self.to_exchanges.remove(&id);
        let routing_key = &definition.message.routing_key;
        if let Some(ids) = self.by_queue.get_mut(routing_key) {
            ids.remove(&id);
            if ids.is_empty() {
                self.by_queue.remove(routing_key);
            }
        }
    }

    /// True if one publishes to a queue by its name.
    pub fn has_queue(&self, queue: &str) -> bool {
        self.by_queue.contains_key(queue)
    }

    /// Those that publish to a queue by its name, and then those that publish to an exchange.
    fn candidates(&self, queue: &str) -> impl Iterator<Item = u64> {
        self.by_queue.get(queue).into_iter().flatten().chain(&self.to_exchanges).copied()
    }
}

/// How many firings there are within a horizon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FiringCount {
    pub firings: u64,
    /// False: some are estimated, or of too many schedules not counted.
    pub exact: bool,
}

impl Machine {
    /// The firings to come whose messages would be ready in a queue before each of these times.
    pub(crate) fn firings_before(&self, queue_id: u64, now_ms: u64, until_ms: &[u64]) -> Vec<FiringCount> {
        let mut counts = vec![FiringCount { firings: 0, exact: true }; until_ms.len()];
        let Some(queue) = self.queues.get(&queue_id) else { return counts };
        let mut candidates = self.schedule_targets.candidates(&queue.name);
        let looked_at: Vec<u64> = candidates.by_ref().take(SCHEDULES_FORECAST_MAX).collect();
        if candidates.next().is_some() {
            counts.iter_mut().for_each(|count| count.exact = false);
        }
        let schedules: Vec<(u64, &Schedule)> =
            looked_at.iter().filter_map(|id| Some((*id, self.schedules.get(id)?))).collect();
        let mut looks = LOOKS_MAX;
        let reaching = schedules.into_iter().filter(|(_, schedule)| self.publishes_to(schedule, queue_id, &mut looks));
        let reaching: Vec<(u64, &Schedule)> = reaching.collect();
        if looks == 0 {
            counts.iter_mut().for_each(|count| count.exact = false);
        }
        let steps = FIRINGS_FORECAST_MAX / reaching.len().max(1);
        for (id, schedule) in reaching {
            let ready_ms = ReadyTime::of(&schedule.row.definition.message, queue.settings.default_delay_ms);
            let next_due_ms = self.next_due_of(id, schedule);
            let upcoming = Upcoming { id, next_due_ms, ready: ready_ms };
            schedule.count_firings(upcoming, now_ms, until_ms, steps, &mut counts);
        }
        counts
    }

    fn publishes_to(&self, schedule: &Schedule, queue_id: u64, looks: &mut usize) -> bool {
        let message = &schedule.row.definition.message;
        if schedule.row.paused || self.topology.declaration(&message.exchange).is_some_and(|exchange| exchange.internal)
        {
            return false;
        }
        // The index has found it by the name of the queue.
        message.exchange.is_empty()
            || self
                .topology
                .route(&message.exchange, &[&message.routing_key], (&message.content).into(), looks)
                .is_ok_and(|queues| queues.contains(&queue_id))
    }
}

/// What a schedule is to fire.
#[derive(Clone, Copy)]
struct Upcoming {
    /// The schedule's.
    id: u64,
    /// The due time that it waits for; 0: none.
    next_due_ms: u64,
    ready: ReadyTime,
}

/// When a message is ready that fires at a time.
#[derive(Clone, Copy)]
struct ReadyTime {
    delay_ms: u64,
    deliver_at_ms: u64,
}

impl ReadyTime {
    fn of(message: &PublishMessage, default_delay_ms: u64) -> ReadyTime {
        let delay_ms = match message.delay_ms {
            _ if message.deliver_at_ms > 0 => 0,
            0 if message.immediate => 0,
            0 => default_delay_ms,
            delay_ms => delay_ms,
        };
        ReadyTime { delay_ms, deliver_at_ms: message.deliver_at_ms }
    }

    fn after(self, fires_ms: u64) -> u64 {
        fires_ms.saturating_add(self.delay_ms).max(self.deliver_at_ms)
    }
}

impl Schedule {
    /// Adds the firings whose messages are ready before each of these times, looking at so many due times.
    fn count_firings(
        &self,
        upcoming: Upcoming,
        now_ms: u64,
        until_ms: &[u64],
        steps: usize,
        counts: &mut [FiringCount],
    ) {
        let Upcoming { id, next_due_ms, ready } = upcoming;
        let mut misfires = self.row.misfires;
        let mut add = |fires_ms: u64| {
            if self.would_skip(&mut misfires, now_ms.saturating_sub(fires_ms)) {
                return false;
            }
            for (count, until_ms) in counts.iter_mut().zip(until_ms) {
                count.firings += u64::from(ready.after(fires_ms) < *until_ms);
            }
            true
        };
        for held in &self.row.held {
            add(held.at_ms);
        }
        let last_ms = until_ms.iter().copied().max().unwrap_or(0);
        let is_within = |due_ms: &u64| ready.after(*due_ms) < last_ms;
        let mut next_ms = Some(next_due_ms).filter(|due_ms| *due_ms > 0 && is_within(due_ms));
        // Where the due times begin that are not skipped, and how many there were from there on.
        let (mut first_ms, mut seen) = (next_due_ms, 0);
        for _ in 0..steps.max(2) {
            let Some(due_ms) = next_ms else { return };
            let after_ms = if add(self.fires_at(id, due_ms)) {
                seen += 1;
                due_ms
            } else {
                self.skips_to(due_ms, now_ms)
            };
            next_ms = self.next_after(after_ms).filter(is_within);
            if after_ms != due_ms {
                (first_ms, seen) = (next_ms.unwrap_or(after_ms), 0);
            }
        }
        let Some(beyond_ms) = next_ms else { return };
        // From the first due time to this one it took so long: the rest come at the same pace, up to the end.
        let pace_ms = (beyond_ms.saturating_sub(first_ms) / seen.max(1)).max(1);
        let end_ms = Some(self.row.definition.end_at_ms).filter(|end_ms| *end_ms > 0).unwrap_or(u64::MAX);
        for (count, until_ms) in counts.iter_mut().zip(until_ms) {
            if ready.after(beyond_ms) < *until_ms {
                let left_ms = until_ms.saturating_sub(ready.delay_ms).min(end_ms).saturating_sub(beyond_ms);
                count.firings = count.firings.saturating_add(left_ms.div_ceil(pace_ms));
                count.exact = false;
            }
        }
    }
}
