//! Builds a histogram of the scheduled messages and schedule firings in a time range.
//!
//! Buckets are periods of local time. Their message counts are exact sums of stored counts, so no message or index row
//! is read, except to find what delayed exchanges hold for a single queue.
//!
//! Work that becomes due while its queue is closed counts in the bucket of the next opening. For such a queue, each
//! bucket therefore has its own range of due times, which ends with the last open time before the bucket's end.
//!
//! The work is split into steps, because a read blocks the state machine.

use std::ops::{Bound, Range};
use std::sync::Arc;

use super::forecast::schedules_reaching;
use super::held_count::HeldCount;
use super::machine::Machine;
use super::period_counts::PeriodCounts;
use crate::command::Pattern;
use crate::record::Counts;
use crate::recurrence::periods::Periods;
use crate::state::{Clock, OpeningHours, Queue, Schedule};
use crate::store::{StoreRead, StoreResult};

/// The number of due times that are computed per schedule. Later ones are extrapolated.
const FIRINGS_MAX: u64 = 1500;
/// The number of queues in [`Timeline::queues`].
const QUEUES_MAX: usize = 50;
/// The cost at which a step ends. One unit is a name, a count or a due time, and takes at most about a microsecond.
const STEP_COST: u64 = 5000;
/// The cost of searching a queue's opening hours for the edge of one bucket.
const EDGE_COST: u64 = 4;
/// The cost at which the remaining queues and schedules are omitted.
const TOTAL_COST_MAX: u64 = 2_000_000;

/// A histogram of what becomes due.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Timeline {
    /// The consecutive buckets.
    pub buckets: Vec<TimelineBucket>,
    /// The names and counts of the 50 queues with the most messages in the range, in descending order.
    pub queues: Vec<(String, u64)>,
    /// The current counts of the selected queues, regardless of the range.
    pub counts: Counts,
    /// Whether the messages that delayed exchanges hold for the selected queue were estimated.
    pub messages_estimated: bool,
    /// Whether the firings of a schedule with uneven intervals were extrapolated.
    pub firings_estimated: bool,
    /// Whether some queues or schedules were omitted to limit the cost.
    pub truncated: bool,
}

/// The counts for one interval of a [`Timeline`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TimelineBucket {
    /// The start, in milliseconds since the Unix epoch.
    pub start_ms: u64,
    /// The exclusive end.
    pub end_ms: u64,
    /// The number of scheduled messages that become due, and of the messages that wait for an opening in the interval.
    pub messages: u64,
    /// The number of times that a schedule is due.
    pub firings: u64,
}

impl Timeline {
    /// Adds up to `left` evenly spaced firings in `range_ms`. `periods` has the due times of each bucket.
    fn extrapolate(&mut self, periods: &Periods, range_ms: Range<u64>, interval_ms: u64, left: u64) {
        let before =
            |at_ms: u64| at_ms.min(range_ms.end).saturating_sub(range_ms.start).div_ceil(interval_ms).min(left);
        for (bucket, due_ms) in self.buckets.iter_mut().zip(periods.ranges_ms()) {
            bucket.firings += before(due_ms.end) - before(due_ms.start);
        }
    }

    /// Lists a queue if it is among those with the most messages.
    fn rank(&mut self, queue: String, total: u64) {
        let rank = self.queues.partition_point(|(_, messages)| *messages >= total);
        if total > 0 && rank < QUEUES_MAX {
            self.queues.insert(rank, (queue, total));
            self.queues.truncate(QUEUES_MAX);
        }
    }
}

/// The holding queues of which only some messages go to the selected queue.
#[derive(Debug)]
struct Shared {
    held: HeldCount,
    reads: PeriodCounts,
    /// Their messages per bucket, for any destination.
    totals: Vec<u64>,
}

/// The next part of a [`TimelineScan`].
#[derive(Debug)]
enum Cursor {
    /// The only selected queue.
    Queue(String),
    /// The remaining schedules that publish to the only selected queue.
    ItsSchedules(Vec<String>),
    /// All queues from this name on.
    AllQueues(String),
    /// All schedules from this name on.
    AllSchedules(String),
    Done,
}

/// A resumable computation of a [`Timeline`].
#[derive(Debug)]
pub struct TimelineScan {
    timeline: Timeline,
    /// The intervals of the buckets.
    intervals: Arc<Periods>,
    /// The due times that count toward each bucket, for the current queue or schedule.
    periods: Arc<Periods>,
    /// The queue that is being counted, and its total so far. It is completed before `cursor` moves on.
    current: Option<(String, u64)>,
    reads: PeriodCounts,
    shared: Option<Shared>,
    cursor: Cursor,
    cost: u64,
}

impl TimelineScan {
    /// Starts a timeline with one bucket per period, for one queue or for all.
    pub fn new(queue: Option<String>, periods: Periods) -> TimelineScan {
        let bucket = |it: Range<u64>| TimelineBucket { start_ms: it.start, end_ms: it.end, messages: 0, firings: 0 };
        let timeline = Timeline { buckets: periods.ranges_ms().map(bucket).collect(), ..Timeline::default() };
        let cursor = queue.map_or(Cursor::AllQueues(String::new()), Cursor::Queue);
        let reads = PeriodCounts::new(&periods);
        let periods = Arc::new(periods);
        let intervals = Arc::clone(&periods);
        TimelineScan { timeline, intervals, periods, current: None, reads, shared: None, cursor, cost: 0 }
    }

    /// Performs a few milliseconds of work, and returns the timeline once it is complete.
    ///
    /// A timeline of all queues includes only the queues whose names pass `is_visible`, and the schedules whose own
    /// name or destination passes it.
    pub fn step(
        &mut self,
        machine: &Machine,
        store: &impl StoreRead,
        is_visible: impl Fn(&str) -> bool,
    ) -> StoreResult<Option<Timeline>> {
        let cost_max = self.cost + STEP_COST;
        while self.count_current(store, cost_max)? {
            self.cursor = match std::mem::replace(&mut self.cursor, Cursor::Done) {
                Cursor::Done => return Ok(Some(std::mem::take(&mut self.timeline))),
                _ if self.cost >= TOTAL_COST_MAX => {
                    self.timeline.truncated = true;
                    Cursor::Done
                }
                Cursor::Queue(name) => self.add_only_queue(machine, store, &name)?,
                Cursor::ItsSchedules(names) => self.add_last_schedule(machine, names),
                Cursor::AllQueues(from) => self.add_queues(machine, store, &from, cost_max, &is_visible)?,
                Cursor::AllSchedules(from) => self.add_schedules(machine, &from, cost_max, &is_visible),
            };
        }
        Ok(None)
    }

    fn add_only_queue(&mut self, machine: &Machine, store: &impl StoreRead, name: &str) -> StoreResult<Cursor> {
        let Some(queue) = machine.state.queues.find(name) else { return Ok(Cursor::Done) };
        self.follow_hours(machine, Some(queue));
        self.start_queue(machine, queue);
        self.add_held(machine, store, queue)?;
        let (schedules, is_complete) = schedules_reaching(&machine.state, queue);
        self.timeline.truncated |= !is_complete;
        Ok(Cursor::ItsSchedules(schedules.iter().map(|schedule| schedule.row().name.clone()).collect()))
    }

    /// Adds what delayed exchanges hold for the only selected queue.
    fn add_held(&mut self, machine: &Machine, store: &impl StoreRead, queue: &Queue) -> StoreResult<()> {
        let queues = &machine.state.queues;
        let range_ms = self.periods.range_ms();
        if range_ms.is_empty() {
            return Ok(());
        }

        let held = HeldCount::new(store, machine.state.contents(queue.id), range_ms.clone())?;
        self.timeline.messages_estimated = !held.covers(range_ms.end);
        self.timeline.truncated = held.is_truncated;
        let mut reads = PeriodCounts::new(&self.periods);
        held.whole.iter().for_each(|id| self.reads.push(&queues[*id], &self.periods));
        if self.timeline.messages_estimated {
            held.sampled.iter().for_each(|id| reads.push(&queues[*id], &self.periods));
        }
        self.shared = Some(Shared { held, reads, totals: vec![0; self.timeline.buckets.len()] });
        Ok(())
    }

    fn add_last_schedule(&mut self, machine: &Machine, mut names: Vec<String>) -> Cursor {
        let Some(name) = names.pop() else { return Cursor::Done };
        if let Some(id) = machine.state.schedules.names().get(&name) {
            self.add_schedule(&machine.state.schedules[*id], &machine.state.clock);
        }
        Cursor::ItsSchedules(names)
    }

    fn add_queues(
        &mut self,
        machine: &Machine,
        store: &impl StoreRead,
        from: &str,
        cost_max: u64,
        is_visible: impl Fn(&str) -> bool,
    ) -> StoreResult<Cursor> {
        let queues = &machine.state.queues;
        for (name, id) in queues.names().range::<str, _>((Bound::Included(from), Bound::Unbounded)) {
            if !self.count_current(store, cost_max)? {
                return Ok(Cursor::AllQueues(name.clone()));
            }
            self.cost += 1;
            if is_visible(name) {
                let queue = &queues[*id];
                self.follow_hours(machine, (queue.counts().scheduled > 0).then_some(queue));
                self.start_queue(machine, queue);
            }
        }
        Ok(Cursor::AllSchedules(String::new()))
    }

    fn add_schedules(
        &mut self,
        machine: &Machine,
        from: &str,
        cost_max: u64,
        is_visible: impl Fn(&str) -> bool,
    ) -> Cursor {
        let schedules = &machine.state.schedules;
        for (name, id) in schedules.names().range::<str, _>((Bound::Included(from), Bound::Unbounded)) {
            if self.cost >= cost_max {
                return Cursor::AllSchedules(name.clone());
            }
            self.cost += 1;
            let message = &schedules[*id].row().definition.message;
            let has_visible_queue = message.exchange.is_empty() && is_visible(&message.routing_key);
            if is_visible(name) || has_visible_queue {
                let queue = machine.state.queues.find(&message.routing_key).filter(|_| has_visible_queue);
                self.follow_hours(machine, queue);
                self.add_schedule(&schedules[*id], &machine.state.clock);
            }
        }
        Cursor::Done
    }

    /// Assigns due times to buckets by the opening hours of `queue`. No reads may be pending.
    fn follow_hours(&mut self, machine: &Machine, queue: Option<&Queue>) {
        let periods = match queue.and_then(|queue| opening_hours(machine, queue)) {
            None if Arc::ptr_eq(&self.periods, &self.intervals) => return,
            None => Arc::clone(&self.intervals),
            Some(hours) => {
                self.cost += EDGE_COST * self.intervals.edges_ms().len() as u64;
                Arc::new(due_periods(&self.intervals, hours))
            }
        };

        self.reads = PeriodCounts::new(&periods);
        self.periods = periods;
    }

    /// Adds the ready messages of a closed queue to the bucket in which it opens, and returns how many it has added.
    fn add_backlog(&mut self, machine: &Machine, queue: &Queue) -> u64 {
        if queue.is_open(&machine.state.clock) || queue.settings().paused {
            return 0;
        }

        self.cost += EDGE_COST;
        let opens_at_ms = OpeningHours::new(queue.settings(), &machine.state.calendars).next_opening(machine.now_ms());
        let bucket = opens_at_ms.and_then(|at_ms| self.intervals.containing(at_ms..at_ms.saturating_add(1)));
        let Some(index) = bucket else { return 0 };

        let ready = queue.counts().ready;
        self.timeline.buckets[index].messages += ready;
        ready
    }

    fn start_queue(&mut self, machine: &Machine, queue: &Queue) {
        let backlog = self.add_backlog(machine, queue);
        let counts = queue.counts();
        let timeline = &mut self.timeline;
        timeline.counts.scheduled += counts.scheduled;
        timeline.counts.ready += counts.ready;
        timeline.counts.leased += counts.leased;
        timeline.counts.retained += counts.retained;
        timeline.counts.failed += counts.failed;
        timeline.counts.bytes += counts.bytes;
        self.current = Some((queue.name.clone(), backlog));
        self.reads.push(queue, &self.periods);
    }

    /// Continues to count the current queue. Returns `true` if it is complete and the step has budget left.
    fn count_current(&mut self, store: &impl StoreRead, cost_max: u64) -> StoreResult<bool> {
        let buckets = &mut self.timeline.buckets;
        let Some((_, total)) = &mut self.current else { return Ok(self.cost < cost_max) };
        let mut add = |index: usize, count: u64| {
            buckets[index].messages += count;
            *total += count;
        };
        while self.cost < cost_max && !self.reads.is_done() {
            self.cost += self.reads.read_next(store, &self.periods, &mut add)?;
        }
        if let Some(Shared { reads, totals, .. }) = &mut self.shared {
            while self.cost < cost_max && !reads.is_done() {
                self.cost += reads.read_next(store, &self.periods, |index, count| totals[index] += count)?;
            }
        }
        if self.cost >= cost_max {
            return Ok(false);
        }
        if let Some(Shared { held, totals, .. }) = self.shared.take() {
            for (index, range_ms) in self.periods.ranges_ms().enumerate().filter(|(_, range_ms)| !range_ms.is_empty()) {
                add(index, held.share(range_ms, totals[index]));
            }
        }
        if let Some((queue, total)) = self.current.take() {
            self.timeline.rank(queue, total);
        }
        Ok(true)
    }

    fn add_schedule(&mut self, schedule: &Schedule, clock: &Clock) {
        let range_ms = self.periods.range_ms();
        let definition = &schedule.row().definition;
        let left = schedule.firings_left().map_or(u64::MAX, u64::from);
        let first_ms = match schedule.next_due_ms(clock) {
            due_ms if due_ms == 0 || schedule.row().paused => None,
            // Firings before the range matter only if they use up a limit.
            due_ms if due_ms < range_ms.start && left == u64::MAX => schedule.next_after(range_ms.start - 1),
            due_ms => Some(due_ms),
        };
        let due_times = std::iter::successors(first_ms, |due_ms| schedule.next_after(*due_ms));
        for (seen, due_ms) in (0..left).zip(due_times.take_while(|due_ms| *due_ms < range_ms.end)) {
            self.cost += 1;
            if seen == FIRINGS_MAX && !definition.calendar.is_empty() {
                let interval_ms = (schedule.active_ms(first_ms.unwrap_or(due_ms)..due_ms) / seen).max(1);
                return self.extrapolate_in_calendar(schedule, due_ms, interval_ms, left - seen);
            }
            if seen == FIRINGS_MAX {
                let interval_ms = if let Some(Pattern::Interval(interval)) = &definition.recurrence.pattern {
                    interval.every_ms
                } else {
                    self.timeline.firings_estimated = true;
                    ((due_ms - first_ms.unwrap_or(due_ms)) / seen).max(1)
                };
                let end_ms = Some(definition.end_at_ms).filter(|end_ms| *end_ms > 0);
                return self.timeline.extrapolate(
                    &self.periods,
                    due_ms..end_ms.unwrap_or(u64::MAX),
                    interval_ms,
                    left - seen,
                );
            }
            if let Some(index) = self.periods.containing(due_ms..due_ms + 1) {
                self.timeline.buckets[index].firings += 1;
            }
        }
    }

    /// Adds up to `left` firings from `from_ms` on, one for each `interval_ms` in which the calendar allows them.
    fn extrapolate_in_calendar(&mut self, schedule: &Schedule, from_ms: u64, interval_ms: u64, left: u64) {
        let end_ms = Some(schedule.row().definition.end_at_ms).filter(|end_ms| *end_ms > 0).unwrap_or(u64::MAX);
        self.timeline.firings_estimated = true;
        self.cost += self.timeline.buckets.len() as u64;

        let mut active_ms = schedule.active_ms(from_ms..self.periods.range_ms().start.min(end_ms));
        for (bucket, due_ms) in self.timeline.buckets.iter_mut().zip(self.periods.ranges_ms()) {
            let before = active_ms.div_ceil(interval_ms).min(left);
            active_ms += schedule.active_ms(due_ms.start.max(from_ms)..due_ms.end.min(end_ms));
            bucket.firings += active_ms.div_ceil(interval_ms).min(left) - before;
        }
    }
}

/// Returns the times at which a queue's waiting messages can start, or `None` if it is open from now on.
fn opening_hours<'a>(machine: &'a Machine, queue: &Queue) -> Option<OpeningHours<'a>> {
    let clock = &machine.state.clock;
    let hours = OpeningHours::new(queue.settings(), &machine.state.calendars);
    if hours.is_always_open(clock.now_ms()) {
        return None;
    }

    // A closed queue's overdue messages have missed its earlier hours.
    Some(if queue.is_open(clock) { hours } else { hours.not_before(clock.now_ms()) })
}

/// Returns the due times of the work that starts in each interval.
fn due_periods(intervals: &Periods, hours: OpeningHours<'_>) -> Periods {
    let mut searched_ms = 0;
    let mut open_until_ms = 0;
    intervals.with_edges(|edge_ms| {
        open_until_ms = hours.open_until(searched_ms..edge_ms).unwrap_or(open_until_ms);
        searched_ms = edge_ms;
        open_until_ms
    })
}

#[cfg(test)]
mod tests;
