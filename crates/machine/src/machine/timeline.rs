//! Builds a histogram of the scheduled messages and schedule firings in a time range.
//!
//! Bucket boundaries coincide with those of the stored counts, so message counts are exact and no message or index row
//! is read. The work is split into steps, because a read blocks the state machine.

use std::ops::{Bound, Range};

use super::core::Machine;
use super::forecast::schedules_reaching;
use crate::record::Counts;
use crate::state::{Clock, Queue, Resolution, Schedule};
use crate::store::{StoreRead, StoreResult};

/// The number of buckets that a level of stored counts must yield to be used. Each level is 256 times finer than the
/// one above, so about 4,096 rows are read per queue at most.
const BUCKETS_MIN: u64 = 16;
/// The number of due times that are computed per schedule. Later ones are extrapolated.
const FIRINGS_MAX: u64 = 1500;
/// The number of queues in [`Timeline::queues`].
const QUEUES_MAX: usize = 50;
/// The cost at which a step ends. One unit is a name, a row or a due time, and takes at most about a microsecond.
const STEP_COST: u64 = 5000;
/// The cost at which the remaining queues and schedules are omitted.
const TOTAL_COST_MAX: u64 = 2_000_000;
/// The cost of positioning an iterator.
const SEEK_COST: u64 = 10;

/// A histogram of what becomes due.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Timeline {
    /// The start of the first bucket, in milliseconds since the Unix epoch.
    pub from_ms: u64,
    /// The width of each bucket.
    pub bucket_ms: u64,
    /// The consecutive buckets.
    pub buckets: Vec<TimelineBucket>,
    /// The names and counts of the 50 queues with the most messages in the range, in descending order.
    pub queues: Vec<(String, u64)>,
    /// The current counts of the selected queues, regardless of the range.
    pub counts: Counts,
    /// Whether some firings were extrapolated.
    pub firings_estimated: bool,
    /// Whether some queues or schedules were omitted to limit the cost.
    pub truncated: bool,
}

/// The counts for one interval of a [`Timeline`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TimelineBucket {
    /// The number of scheduled messages that become due.
    pub messages: u64,
    /// The number of times that a schedule is due.
    pub firings: u64,
}

impl Timeline {
    fn range_ms(&self) -> Range<u64> {
        self.from_ms..self.from_ms + self.bucket_ms * self.buckets.len() as u64
    }

    fn bucket_at(&mut self, at_ms: u64) -> Option<&mut TimelineBucket> {
        self.buckets.get_mut(usize::try_from(at_ms.checked_sub(self.from_ms)? / self.bucket_ms).ok()?)
    }

    /// Adds up to `left` evenly spaced firings in `range_ms`.
    fn extrapolate(&mut self, range_ms: Range<u64>, interval_ms: u64, left: u64) {
        let before =
            |at_ms: u64| at_ms.min(range_ms.end).saturating_sub(range_ms.start).div_ceil(interval_ms).min(left);
        for (index, bucket) in (0..).zip(&mut self.buckets) {
            let start_ms = self.from_ms + index * self.bucket_ms;
            bucket.firings += before(start_ms + self.bucket_ms) - before(start_ms);
        }
        self.firings_estimated = true;
    }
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
    resolution: Resolution,
    cursor: Cursor,
    cost: u64,
}

impl TimelineScan {
    /// Starts a timeline of at most `buckets + 1` buckets that covers `range_ms`, for one queue or for all.
    pub fn new(queue: Option<String>, range_ms: Range<u64>, buckets: u64) -> TimelineScan {
        let span_ms = range_ms.end.saturating_sub(range_ms.start).max(1);
        let resolution = Resolution::at_most(span_ms / BUCKETS_MIN);
        let bucket_ms = span_ms.div_ceil(buckets.max(1)).next_multiple_of(resolution.width_ms());
        // Aligning to the bucket width keeps the buckets in place while a range that starts now moves forward.
        let from_ms = range_ms.start / bucket_ms * bucket_ms;
        let count = (range_ms.start + span_ms - from_ms).div_ceil(bucket_ms);
        let buckets = (0..count).map(|_| TimelineBucket::default()).collect();
        let cursor = queue.map_or(Cursor::AllQueues(String::new()), Cursor::Queue);
        TimelineScan {
            timeline: Timeline { from_ms, bucket_ms, buckets, ..Timeline::default() },
            resolution,
            cursor,
            cost: 0,
        }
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
        while self.cost < cost_max {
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
        self.add_queue(store, queue)?;
        let (schedules, is_complete) = schedules_reaching(&machine.state, queue);
        self.timeline.truncated = !is_complete;
        Ok(Cursor::ItsSchedules(schedules.iter().map(|schedule| schedule.row().name.clone()).collect()))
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
            if self.cost >= cost_max {
                return Ok(Cursor::AllQueues(name.clone()));
            }
            self.cost += 1;
            if is_visible(name) {
                self.add_queue(store, &queues[*id])?;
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
            if is_visible(name) || message.exchange.is_empty() && is_visible(&message.routing_key) {
                self.add_schedule(&schedules[*id], &machine.state.clock);
            }
        }
        Cursor::Done
    }

    fn add_queue(&mut self, store: &impl StoreRead, queue: &Queue) -> StoreResult<()> {
        let (counts, timeline) = (queue.counts(), &mut self.timeline);
        timeline.counts.scheduled += counts.scheduled;
        timeline.counts.ready += counts.ready;
        timeline.counts.leased += counts.leased;
        timeline.counts.retained += counts.retained;
        timeline.counts.bytes += counts.bytes;
        if counts.scheduled == 0 {
            return Ok(());
        }
        let mut total = 0;
        self.cost += SEEK_COST;
        self.resolution.for_each(store, queue.id, timeline.range_ms(), |at_ms, count| {
            self.cost += 1;
            total += count;
            if let Some(bucket) = timeline.bucket_at(at_ms) {
                bucket.messages += count;
            }
        })?;
        let rank = timeline.queues.partition_point(|(_, messages)| *messages >= total);
        if total > 0 && rank < QUEUES_MAX {
            timeline.queues.insert(rank, (queue.name.clone(), total));
            timeline.queues.truncate(QUEUES_MAX);
        }
        Ok(())
    }

    fn add_schedule(&mut self, schedule: &Schedule, clock: &Clock) {
        let range_ms = self.timeline.range_ms();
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
            if seen == FIRINGS_MAX {
                let interval_ms = ((due_ms - first_ms.unwrap_or(due_ms)) / seen).max(1);
                let end_ms = Some(schedule.row().definition.end_at_ms).filter(|end_ms| *end_ms > 0);
                return self.timeline.extrapolate(due_ms..end_ms.unwrap_or(u64::MAX), interval_ms, left - seen);
            }
            if let Some(bucket) = self.timeline.bucket_at(due_ms) {
                bucket.firings += 1;
            }
        }
    }
}
