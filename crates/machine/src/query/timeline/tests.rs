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
    let count = |it: &TimelineBucket| times.clone().filter(|at| (it.start_ms..it.end_ms).contains(at)).count();
    timeline.buckets.iter().map(|it| count(it) as u64).collect()
}

fn periods(range_ms: Range<u64>, unit: CalendarUnit, zone: &str) -> Periods {
    Periods::covering(range_ms, unit, &TimeZoneDatabase::original(), zone).unwrap()
}

fn minutes(range_ms: Range<u64>) -> Periods {
    periods(range_ms, CalendarUnit::Minute, "UTC")
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn message_counts_are_exact_in_every_unit_and_zone(
        (unit, span_hours_max) in prop::sample::select(vec![
            (CalendarUnit::Minute, 8_u64),
            (CalendarUnit::Hour, 400),
            (CalendarUnit::Day, 400 * 24),
            (CalendarUnit::Month, 3000 * 24),
        ]),
        zone in prop::sample::select(vec!["UTC", "Asia/Kathmandu", "America/New_York", "Australia/Lord_Howe"]),
        (offset_ms, percent) in (1000 * HOUR_MS..9000 * HOUR_MS, 1..=100_u64),
        picks in prop::collection::vec((any::<prop::sample::Index>(), 0..1000_u64), 0..200),
    ) {
        let from_ms = NOW_MS + offset_ms;
        let span_ms = span_hours_max * HOUR_MS * percent / 100;
        let periods = periods(from_ms..from_ms + span_ms, unit, zone);
        let mut times = Vec::new();
        for (index, permille) in picks {
            let edge_ms = *index.get(periods.edges_ms());
            times.extend([edge_ms - 1, edge_ms, from_ms + span_ms * permille / 1000]);
        }
        let commands = times.iter().map(|at_ms| publish("q", at_ms - NOW_MS)).chain([publish("secret", offset_ms)]);
        let (timeline, _) = run(commands, TimelineScan::new(None, periods));
        let expected = histogram(&timeline, times.iter().copied());
        prop_assert_eq!(timeline.buckets.iter().map(|it| it.messages).collect::<Vec<_>>(), expected);
        prop_assert_eq!(timeline.counts.scheduled, times.len() as u64);
    }
}

#[test]
fn one_queue_is_counted_in_steps_and_in_detail_only_at_the_edges() {
    let delays = (1..=300 * 24).map(|hours| hours * HOUR_MS);
    for (unit, expected_steps) in [(CalendarUnit::Day, 2), (CalendarUnit::Month, 1)] {
        let periods = periods(NOW_MS..NOW_MS + 365 * 24 * HOUR_MS, unit, "Asia/Kathmandu");
        let (timeline, steps) = run(delays.clone().map(|it| publish("q", it)), TimelineScan::new(None, periods));
        let expected = histogram(&timeline, delays.clone().map(|delay_ms| NOW_MS + delay_ms));
        assert_eq!(timeline.buckets.iter().map(|it| it.messages).collect::<Vec<_>>(), expected);
        assert_eq!((timeline.queues, steps), (vec![("q".to_owned(), 300 * 24)], expected_steps));
    }
}

#[test]
fn a_frequent_cron_schedule_is_marked_as_estimated() {
    let Command::DeclareSchedule(mut declare) = schedule("q", 0, 0) else { unreachable!() };
    declare.definition.recurrence.pattern = Some(Pattern::Cron(Cron::new("* * * * *", "UTC".to_owned()).unwrap()));
    let scan = TimelineScan::new(None, periods(NOW_MS..NOW_MS + 72 * HOUR_MS, CalendarUnit::Day, "UTC"));
    let (timeline, _) = run([Command::DeclareSchedule(declare)], scan);
    assert_eq!((timeline.buckets[2].firings, timeline.firings_estimated), (1440, true));
}

#[test]
fn firings_respect_the_range_the_limit_and_visibility() {
    for (every_ms, firings_max) in [(60_000, 0), (60_000, 90), (1000, 0), (1000, 5000)] {
        for selected in [None, Some("q".to_owned())] {
            let scan = TimelineScan::new(selected, minutes(NOW_MS + HOUR_MS..NOW_MS + 2 * HOUR_MS));
            let (timeline, _) = run([schedule("q", every_ms, firings_max), schedule("secret", 1000, 0)], scan);
            let count = if firings_max == 0 { 10_000 } else { u64::from(firings_max) };
            let expected = histogram(&timeline, (0..count).map(|index| NOW_MS + 1 + index * every_ms));
            assert_eq!(timeline.buckets.iter().map(|it| it.firings).collect::<Vec<_>>(), expected);
            assert!(!timeline.firings_estimated);
        }
    }
}

#[test]
fn counts_follow_publishes_and_releases() {
    let mut store = MemoryStore::default();
    let mut machine = Machine::open(&store).unwrap();
    machine.apply(&mut store, NOW_MS, vec![queue("q")]).unwrap();
    let mut due_times = Vec::new();
    for now_ms in [NOW_MS, NOW_MS + 60_000, NOW_MS + 120_000] {
        let delays = (1..=512_u64).map(|number| number * 1000);
        let commands = delays.clone().map(|it| publish("q", it)).chain([Command::Release(Release::default())]);
        machine.apply(&mut store, now_ms, commands.collect()).unwrap();
        due_times.retain(|due_ms| *due_ms > now_ms);
        due_times.extend(delays.map(|delay_ms| now_ms + delay_ms));
        let mut scan = TimelineScan::new(None, minutes(NOW_MS..now_ms + HOUR_MS));
        let timeline = scan.step(&machine, &store, |_| true).unwrap().unwrap();
        let expected = histogram(&timeline, due_times.iter().copied());
        assert_eq!(timeline.buckets.iter().map(|it| it.messages).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn many_queues_are_counted_once_each_in_several_steps() {
    let commands = (0..1000).map(|it| it.to_string()).flat_map(|name| [queue(&name), publish(&name, 1000)]);
    let scan = TimelineScan::new(None, minutes(NOW_MS..NOW_MS + HOUR_MS));
    let (timeline, steps) = run(commands.chain([publish("999", 1000)]), scan);
    assert!(steps > 1);
    assert_eq!(timeline.buckets.iter().map(|it| it.messages).sum::<u64>(), 1001);
    assert_eq!((timeline.queues.len(), &timeline.queues[0]), (QUEUES_MAX, &("999".to_owned(), 2)));
}
