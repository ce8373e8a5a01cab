//! Forecasts how many scheduled messages and schedule firings will become due in a queue. A forecast covers one or more
//! look-ahead periods, called *horizons*.
//!
//! If a schedule publishes to an exchange, the forecast uses the exchange's current bindings. To finish within a few
//! milliseconds, a forecast examines a limited number of schedules and due times, and extrapolates later firings.

use super::held_count::HeldCount;
use super::machine::Machine;
use crate::command::{Due, PublishMessage};
use crate::limits::{FIRINGS_FORECAST_MAX, ROUTING_COST_MAX, SCHEDULES_FORECAST_MAX};
use crate::record::Counts;
use crate::state::{Clock, OpeningHours, Queue, Schedule, State, due_before};
use crate::store::{StoreRead, StoreResult};

/// A forecast of the number of messages that will become due in a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Forecast {
    /// The queue's current message counts, by state.
    pub counts: Counts,
    /// The number of due messages for each requested horizon (look-ahead period).
    pub due: Vec<DueCount>,
}

/// The number of messages that are due within one forecast horizon (look-ahead period).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DueCount {
    /// The length of the look-ahead period, measured from the time of the forecast.
    pub horizon_ms: u64,
    /// The number of scheduled messages that are due within the look-ahead period, including those that delayed
    /// exchanges hold for the queue.
    pub messages: u64,
    /// The number of messages that the queue will receive from schedules within the look-ahead period, assuming that
    /// the bindings do not change and that no firing is skipped because of an overlap.
    pub firings: u64,
    /// Whether `messages` and `firings` are exact counts. This is `false` if firings were estimated, or if too many
    /// messages are held, or are due near the end of the look-ahead period, to count them individually.
    pub exact: bool,
}

impl DueCount {
    /// Returns the exclusive end time of the forecast horizon.
    fn until_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_add(self.horizon_ms).saturating_add(1)
    }
}

impl Machine {
    /// Returns a queue's current message counts and the number of messages that will be due within each horizon,
    /// measured from `now_ms`. Returns `None` if the queue does not exist.
    ///
    /// A message that becomes due while the queue is closed, or in a pause with an end, counts from the next opening.
    pub fn forecast(
        &self,
        store: &impl StoreRead,
        queue: &str,
        now_ms: u64,
        horizons_ms: &[u64],
    ) -> StoreResult<Option<Forecast>> {
        let Some(queue) = self.state.queues.find(queue) else { return Ok(None) };
        let hours = OpeningHours::new(queue.settings(), &self.state.calendars);
        let open_ms: Vec<_> = horizons_ms.iter().map(|horizon_ms| hours.open_within(now_ms, *horizon_ms)).collect();
        let counted_ms: Vec<u64> = open_ms.iter().flatten().copied().collect();
        let mut counted = self.count_due(store, queue, now_ms, &counted_ms)?.into_iter();

        let due = horizons_ms.iter().zip(open_ms).map(|(&horizon_ms, open_ms)| {
            let closed = DueCount { horizon_ms, messages: 0, firings: 0, exact: true };
            open_ms.and_then(|_| counted.next()).map_or(closed, |count| DueCount { horizon_ms, ..count })
        });
        Ok(Some(Forecast { counts: queue.counts(), due: due.collect() }))
    }

    /// Counts what becomes due within each horizon, whether or not the queue is open.
    fn count_due(
        &self,
        store: &impl StoreRead,
        queue: &Queue,
        now_ms: u64,
        horizons_ms: &[u64],
    ) -> StoreResult<Vec<DueCount>> {
        let (schedules, is_complete) = schedules_reaching(&self.state, queue);
        let mut due = Vec::with_capacity(horizons_ms.len());
        let last_ms = now_ms.saturating_add(horizons_ms.iter().copied().max().unwrap_or(0));
        let held = HeldCount::new(store, self.state.contents(queue.id), 0..last_ms.saturating_add(1))?;
        for &horizon_ms in horizons_ms {
            let count = DueCount { horizon_ms, messages: 0, firings: 0, exact: true };
            let (messages, exact) = due_before(store, queue, count.until_ms(now_ms))?;
            let (upstream, is_counted) = held.due_before(store, &self.state.queues, count.until_ms(now_ms))?;
            let messages = messages.saturating_add(upstream);
            due.push(DueCount { messages, exact: exact && is_counted && is_complete, ..count });
        }
        for schedule in &schedules {
            let left = schedule.firings_left().map_or(u64::MAX, u64::from);
            let limits: Vec<u64> = due.iter().map(|count| count.firings.saturating_add(left)).collect();
            count_firings(schedule, queue, &self.state.clock, now_ms, FIRINGS_FORECAST_MAX / schedules.len(), &mut due);
            for (count, limit) in due.iter_mut().zip(limits) {
                count.firings = count.firings.min(limit);
            }
        }
        Ok(due)
    }
}

/// Returns the running schedules that publish to a queue, and whether the list is complete.
pub(super) fn schedules_reaching<'a>(state: &'a State, queue: &'a Queue) -> (Vec<&'a Schedule>, bool) {
    let State { schedules, topology, .. } = state;
    let mut candidates = schedules.targeting(Some(&queue.name)).chain(schedules.targeting(None));
    let mut budget = ROUTING_COST_MAX;
    let reaches = |schedule: &&Schedule| {
        let PublishMessage { exchange, routing_key, content, .. } = &schedule.row().definition.message;
        let can_fire = !schedule.row().paused && topology.declaration(exchange).is_none_or(|it| !it.internal);
        let mut route = || topology.route(exchange, &[routing_key], content.into(), &mut budget, |_| None);
        can_fire && (exchange.is_empty() || route().is_ok_and(|queues| queues.contains(&queue.id)))
    };
    let reaching = candidates.by_ref().take(SCHEDULES_FORECAST_MAX).filter(reaches).collect();
    (reaching, candidates.next().is_none() && budget > 0)
}

/// Adds a schedule's upcoming firings to `counts`. A firing is counted in each forecast period within which its message
/// becomes ready. Computes up to `steps` due times exactly and estimates the rest.
pub(super) fn count_firings(
    schedule: &Schedule,
    queue: &Queue,
    clock: &Clock,
    now_ms: u64,
    steps: usize,
    counts: &mut [DueCount],
) {
    let next_due_ms = schedule.next_due_ms(clock);
    let due = Due::requested_by(&schedule.row().definition.message);
    let due_at = |fires_ms| due.resolve(fires_ms, queue.settings().default_delay_ms);
    let delay_ms = if matches!(due, Due::At(_)) { 0 } else { due_at(0) };
    let last_ms = counts.iter().map(|count| count.until_ms(now_ms)).max().unwrap_or(0);
    let mut misfires = schedule.row().misfires;
    let mut add = |fires_ms: u64| {
        if schedule.would_skip(&mut misfires, now_ms.saturating_sub(fires_ms)) {
            return false;
        }
        for count in counts.iter_mut() {
            count.firings += u64::from(due_at(fires_ms) < count.until_ms(now_ms));
        }
        true
    };
    for held in &schedule.row().held {
        add(held.at_ms);
    }
    let is_within = |due_ms: &u64| due_at(*due_ms) < last_ms;
    let mut next_ms = Some(next_due_ms).filter(|due_ms| *due_ms > 0 && is_within(due_ms));
    // Track the first due time and the number of consecutive firings that were not skipped. They are used later to
    // compute the average interval between firings.
    let mut first_ms = next_due_ms;
    let mut seen = 0;
    for _ in 0..steps.max(2) {
        let Some(due_ms) = next_ms else { return };
        let after_ms = if add(schedule.fires_at(due_ms)) {
            seen += 1;
            due_ms
        } else {
            schedule.skips_to(due_ms, now_ms)
        };
        next_ms = schedule.next_after(after_ms).filter(is_within);
        if after_ms != due_ms {
            first_ms = next_ms.unwrap_or(after_ms);
            seen = 0;
        }
    }
    let Some(beyond_ms) = next_ms else { return };
    // Extrapolate the remaining firings from the average interval so far, up to the schedule's end time. The time
    // at which its calendar allows no firing does not count.
    let pace_ms = (schedule.active_ms(first_ms..beyond_ms) / seen.max(1)).max(1);
    let end_ms = Some(schedule.row().definition.end_at_ms).filter(|end_ms| *end_ms > 0).unwrap_or(u64::MAX);
    for count in counts.iter_mut() {
        if due_at(beyond_ms) < count.until_ms(now_ms) {
            let until_ms = count.until_ms(now_ms).saturating_sub(delay_ms).min(end_ms);
            let left_ms = schedule.active_ms(beyond_ms..until_ms);
            count.firings = count.firings.saturating_add(left_ms.div_ceil(pace_ms));
            count.exact = false;
        }
    }
}
