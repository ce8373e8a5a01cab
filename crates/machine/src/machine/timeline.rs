//! Builds a histogram of the scheduled messages and schedule firings in a time range.
//!
//! Bucket boundaries coincide with those of the stored counts, so message counts are exact and no message or index row
//! is read, except to find what delayed exchanges hold for a single queue.
//!
//! The work is split into steps, because a read blocks the state machine.

use std::ops::{Bound, Range};

use super::core::Machine;
use super::forecast::schedules_reaching;
use super::held_count::HeldCount;
use crate::record::Counts;
use crate::state::{Clock, Queue, Resolution, Schedule};
use crate::store::{StoreRead, StoreResult};

/// The number of buckets that a level of stored counts must yield to be used. Each level is 256 times finer than the
/// one above, so about 4,096 rows are read per queue at most.
const BUCKETS_MIN: u64 = 16;
/// The number of scheduled messages from which a queue's counts are cached. A smaller queue has few rows to read.
const CACHED_MESSAGES_MIN: u64 = 256;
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
    /// Whether the messages that delayed exchanges hold for the selected queue were estimated.
    pub messages_estimated: bool,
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
        self.add_queue(machine, store, queue)?;
        self.add_held(machine, store, queue)?;
        let (schedules, is_complete) = schedules_reaching(&machine.state, queue);
        self.timeline.truncated |= !is_complete;
        Ok(Cursor::ItsSchedules(schedules.iter().map(|schedule| schedule.row().name.clone()).collect()))
    }

    /// Adds what delayed exchanges hold for the only selected queue.
    fn add_held(&mut self, machine: &Machine, store: &impl StoreRead, queue: &Queue) -> StoreResult<()> {
        let (range_ms, bucket_ms) = (self.timeline.range_ms(), self.timeline.bucket_ms);
        let held = HeldCount::new(store, machine.state.upstream(queue.id), range_ms.clone())?;
        let histogram = |queue_ids: &[u64]| -> StoreResult<Vec<u64>> {
            let mut counts = vec![0; self.timeline.buckets.len()];
            for id in queue_ids {
                let add = |at_ms: u64, count| counts[((at_ms - range_ms.start) / bucket_ms) as usize] += count;
                self.resolution.for_each(store, *id, range_ms.clone(), add)?;
            }
            Ok(counts)
        };
        let totals = histogram(&held.whole)?.into_iter().zip(histogram(&held.sampled)?);
        let timeline = &mut self.timeline;
        for ((index, bucket), (whole, sampled)) in (0..).zip(&mut timeline.buckets).zip(totals) {
            let start_ms = range_ms.start + index * bucket_ms;
            bucket.messages += whole + held.share(start_ms..start_ms + bucket_ms, sampled);
        }
        let total: u64 = timeline.buckets.iter().map(|bucket| bucket.messages).sum();
        timeline.queues = Vec::from_iter((total > 0).then(|| (queue.name.clone(), total)));
        (timeline.messages_estimated, timeline.truncated) = (!held.covers(range_ms.end), held.is_truncated);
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
            if self.cost >= cost_max {
                return Ok(Cursor::AllQueues(name.clone()));
            }
            self.cost += 1;
            if is_visible(name) {
                self.add_queue(machine, store, &queues[*id])?;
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

    fn add_queue(&mut self, machine: &Machine, store: &impl StoreRead, queue: &Queue) -> StoreResult<()> {
        let (counts, timeline) = (queue.counts(), &mut self.timeline);
        timeline.counts.scheduled += counts.scheduled;
        timeline.counts.ready += counts.ready;
        timeline.counts.leased += counts.leased;
        timeline.counts.retained += counts.retained;
        timeline.counts.failed += counts.failed;
        timeline.counts.bytes += counts.bytes;
        if counts.scheduled == 0 {
            return Ok(());
        }
        let (mut total, range_ms) = (0, timeline.range_ms());
        self.cost += SEEK_COST;
        let add = |at_ms, count| {
            self.cost += 1;
            total += count;
            if let Some(bucket) = timeline.bucket_at(at_ms) {
                bucket.messages += count;
            }
        };
        if counts.scheduled < CACHED_MESSAGES_MIN {
            self.resolution.for_each(store, queue.id, range_ms, add)?;
        } else {
            machine.state.due.for_each_cached(store, queue.id, self.resolution, range_ms, add)?;
        }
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::*;

    const NOW_MS: u64 = 1_796_083_200_000;
    const HOUR_MS: u64 = 3_600_000;

    /// A store that allows only the reads that are independent of the number of messages.
    struct CountsOnly(MemoryStore);

    impl StoreRead for CountsOnly {
        fn get(&self, table: Table, _: &[u8]) -> StoreResult<Option<Value>> {
            panic!("unexpected lookup in {table:?}")
        }

        fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> StoreResult<Vec<(RowKey, Value)>> {
            assert_eq!(table, Table::DueCounts);
            self.0.scan(table, from, to, limit)
        }
    }

    /// Applies `commands`, and returns the timeline for a user who cannot see `secret`, with the number of steps.
    fn run(commands: impl IntoIterator<Item = Command>, mut scan: TimelineScan) -> (Timeline, usize) {
        let mut store = CountsOnly(MemoryStore::default());
        let mut machine = Machine::open(&store.0).unwrap();
        for command in [queue("q"), queue("secret")].into_iter().chain(commands) {
            let reply = machine.apply(&mut store.0, NOW_MS, vec![command]).unwrap().replies.remove(0);
            assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
        }
        (1..1000).find_map(|steps| Some((scan.step(&machine, &store, |it| it != "secret").unwrap()?, steps))).unwrap()
    }

    fn queue(name: &str) -> Command {
        Command::DeclareQueue(DeclareQueue { queue: name.into(), ..Default::default() })
    }

    fn publish(queue: &str, delay_ms: u64) -> Command {
        let message = PublishMessage { routing_key: queue.into(), delay_ms, ..Default::default() };
        Command::Publish(Publish { messages: vec![message], producer: None })
    }

    /// Declares a schedule that has the name of its queue.
    fn schedule(queue: &str, every_ms: u64, firings_max: u32) -> Command {
        let definition = ScheduleDefinition {
            recurrence: Recurrence { pattern: Some(Pattern::Interval(Interval { every_ms, anchor_ms: NOW_MS + 1 })) },
            message: PublishMessage { routing_key: queue.into(), ..Default::default() },
            firings_max,
            ..Default::default()
        };
        Command::DeclareSchedule(Box::new(DeclareSchedule { schedule: queue.into(), definition, ..Default::default() }))
    }

    /// Counts the times in each bucket of `timeline`.
    fn histogram(timeline: &Timeline, times: impl Iterator<Item = u64> + Clone) -> Vec<u64> {
        let starts = timeline.range_ms().step_by(timeline.bucket_ms as usize);
        starts
            .map(|start| times.clone().filter(|at| (start..start + timeline.bucket_ms).contains(at)).count() as u64)
            .collect()
    }

    proptest! {
        #[test]
        fn message_counts_are_exact_at_every_scale(
            scale in 0..28_u32,
            delays in prop::collection::vec(1..1000_u64, 0..30),
            (offset, span, buckets) in (0..500_u64, 1..1000_u64, 1..200_u64),
        ) {
            let range_ms = NOW_MS + (offset << scale)..NOW_MS + ((offset + span) << scale);
            let commands = delays.iter().flat_map(|delay| ["q", "secret"].map(|name| publish(name, delay << scale)));
            let (timeline, _) = run(commands, TimelineScan::new(None, range_ms.clone(), buckets));
            prop_assert!(timeline.from_ms <= range_ms.start && range_ms.end <= timeline.range_ms().end);
            prop_assert!(timeline.buckets.len() as u64 <= buckets + 1);
            let expected = histogram(&timeline, delays.iter().map(|delay| NOW_MS + (delay << scale)));
            prop_assert_eq!(timeline.buckets.iter().map(|it| it.messages).collect::<Vec<_>>(), expected);
            prop_assert_eq!(timeline.counts.scheduled, delays.len() as u64);
        }
    }

    #[test]
    fn firings_respect_the_range_the_limit_and_visibility() {
        for (every_ms, firings_max, is_estimated) in
            [(60_000, 0, false), (60_000, 90, false), (1000, 0, true), (1000, 5000, true)]
        {
            for selected in [None, Some("q".to_owned())] {
                let scan = TimelineScan::new(selected, NOW_MS + HOUR_MS..NOW_MS + 2 * HOUR_MS, 20);
                let (timeline, _) = run([schedule("q", every_ms, firings_max), schedule("secret", 1000, 0)], scan);
                let count = if firings_max == 0 { 10_000 } else { u64::from(firings_max) };
                let expected = histogram(&timeline, (0..count).map(|index| NOW_MS + 1 + index * every_ms));
                assert_eq!(timeline.buckets.iter().map(|it| it.firings).collect::<Vec<_>>(), expected);
                assert_eq!(timeline.firings_estimated, is_estimated);
            }
        }
    }

    #[test]
    fn cached_counts_follow_publishes_and_releases() {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        machine.apply(&mut store, NOW_MS, vec![queue("q")]).unwrap();
        let mut due_times = Vec::new();
        for now_ms in [NOW_MS, NOW_MS + 60_000, NOW_MS + 120_000] {
            let delays = (1..=2 * CACHED_MESSAGES_MIN).map(|number| number * 1000);
            let commands = delays.clone().map(|it| publish("q", it)).chain([Command::Release(Release::default())]);
            machine.apply(&mut store, now_ms, commands.collect()).unwrap();
            due_times.retain(|due_ms| *due_ms > now_ms);
            due_times.extend(delays.map(|delay_ms| now_ms + delay_ms));
            let mut scan = TimelineScan::new(None, NOW_MS..now_ms + HOUR_MS, 100);
            let timeline = scan.step(&machine, &store, |_| true).unwrap().unwrap();
            let expected = histogram(&timeline, due_times.iter().copied());
            assert_eq!(timeline.buckets.iter().map(|it| it.messages).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn many_queues_are_counted_once_each_in_several_steps() {
        let commands = (0..1000).map(|it| it.to_string()).flat_map(|name| [queue(&name), publish(&name, 1000)]);
        let scan = TimelineScan::new(None, NOW_MS..NOW_MS + HOUR_MS, 10);
        let (timeline, steps) = run(commands.chain([publish("999", 1000)]), scan);
        assert!(steps > 1);
        assert_eq!(timeline.buckets.iter().map(|it| it.messages).sum::<u64>(), 1001);
        assert_eq!((timeline.queues.len(), &timeline.queues[0]), (QUEUES_MAX, &("999".to_owned(), 2)));
    }
}
