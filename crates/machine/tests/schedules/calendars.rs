//! Tests schedules whose calendars change.

use dwell_machine::limits::{DATES_MAX, SCHEDULE_KEPT_MS};
use dwell_machine::*;
use proptest::prelude::*;

use super::{Node, START_MS, declare, every};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// Returns an hour in December 2026, which starts on a Tuesday.
fn december(day: u64, hour: u64) -> u64 {
    START_MS + (day - 1) * DAY_MS + hour * HOUR_MS
}

/// Returns a calendar that is open from Monday to Friday, 09:00 to 17:00, except on some days in December.
fn office(time_zone: &str, holidays: &[u64]) -> CalendarDefinition {
    let weekly = vec![WeeklyPeriod { days: vec![1, 2, 3, 4, 5], start: "09:00".into(), end: "17:00".into() }];
    let dates = holidays.iter().map(|day| DateEntry { date: format!("2026-12-{day:02}"), ..Default::default() });
    CalendarDefinition { time_zone: time_zone.into(), weekly, dates: dates.collect(), last_year_covered: 0 }
}

fn cron(expression: &str, time_zone: &str, when_closed: WhenClosed) -> ScheduleDefinition {
    let recurrence = Recurrence { pattern: Some(Pattern::Cron(Cron::new(expression, time_zone).unwrap())) };
    ScheduleDefinition {
        recurrence,
        calendar: "office".into(),
        when_closed: when_closed.into(),
        misfire_after_ms: DAY_MS,
        ..every(1000)
    }
}

impl Node {
    fn with_calendar(calendar: CalendarDefinition, definition: &ScheduleDefinition) -> Node {
        let mut node = Node::new(&every(DAY_MS));
        node.set_calendar(calendar);
        node.apply(declare(definition));
        node
    }

    fn set_calendar(&mut self, definition: CalendarDefinition) {
        let version = self.machine.calendar("office").map_or(0, |stored| stored.record.version + 1);
        let declare = DeclareCalendar { calendar: "office".into(), definition, version, owner: String::new() };
        self.apply(Command::DeclareCalendar(Box::new(declare)));
    }

    /// Advances to a whole hour, stopping at each hour before it.
    fn run_until(&mut self, end_ms: u64) {
        while self.now_ms < end_ms {
            self.now_ms += HOUR_MS;
            self.machine.apply(&mut self.store, self.now_ms, vec![Command::Release(Release::default())]).unwrap();
        }
    }

    fn stored_due_times(&self) -> Vec<u64> {
        let history = self.view().history;
        history.iter().filter(|firing| firing.outcome() == FiringOutcome::Stored).map(|firing| firing.due_ms).collect()
    }
}

#[test]
fn a_schedule_that_its_calendar_never_lets_fire_is_refused() {
    let mut node = Node::with_calendar(office("UTC", &[]), &cron("0 3 * * *", "UTC", WhenClosed::SkipDay));
    let commands = vec![
        declare(&cron("0 3 * * *", "UTC", WhenClosed::Skip)),
        declare(&cron("0 9 * * SUN", "UTC", WhenClosed::SkipDay)),
    ];
    let refused = Reply::Refused(Refusal::ScheduleNeverOpen { calendar: "office".into() });
    assert_eq!(node.machine.apply(&mut node.store, START_MS, commands).unwrap().replies, [refused.clone(), refused]);
}

/// In Berlin, 08:00 UTC is 09:00 on the Saturday before summer time, but 10:00 on the Monday to which it would move.
#[test]
fn a_schedule_that_moves_must_repeat_in_the_zone_of_its_calendar() {
    let zone = "Europe/Berlin";
    let daily = cron("0 9 * * *", zone, WhenClosed::NextDay);
    let mut node = Node::with_calendar(office(zone, &[]), &daily);

    let interval = ScheduleDefinition { recurrence: every(DAY_MS).recurrence, ..daily.clone() };
    let moved =
        DeclareCalendar { calendar: "office".into(), definition: office("UTC", &[]), version: 1, owner: String::new() };
    let commands = vec![
        declare(&cron("0 8 * * *", "UTC", WhenClosed::NextDay)),
        declare(&cron("0 8 * * *", "UTC", WhenClosed::PreviousDay)),
        declare(&interval),
        Command::DeclareCalendar(Box::new(moved)),
    ];
    let refused = Reply::Refused(Refusal::ScheduleInOtherZone { calendar: "office".into(), time_zone: zone.into() });
    let in_use = Reply::Refused(Refusal::CalendarZoneInUse { calendar: "office".into(), schedules: 1 });
    let replies = node.machine.apply(&mut node.store, START_MS, commands).unwrap().replies;
    assert_eq!(replies, [refused.clone(), refused.clone(), refused, in_use]);

    let recurrence = Recurrence { pattern: Some(Pattern::Dates(Dates { at_ms: vec![december(5, 8)] })) };
    node.apply(declare(&ScheduleDefinition { recurrence, ..daily }));
    assert_eq!(node.view().next_due_ms, december(7, 8));
}

#[test]
fn closing_a_date_fires_an_occurrence_that_moves_into_the_past_unless_it_merges() {
    for (expression, expected) in
        [("0 18 3 * *", vec![december(2, 18)]), ("0 18 2-4 * *", vec![december(2, 18), december(4, 18)])]
    {
        let mut node = Node::with_calendar(office("UTC", &[]), &cron(expression, "UTC", WhenClosed::PreviousDay));
        node.run_until(december(3, 8));
        node.set_calendar(office("UTC", &[3]));
        node.run_until(december(5, 0));
        assert_eq!(node.stored_due_times(), expected, "{expression}");
    }
}

#[test]
fn an_occurrence_that_moves_into_the_past_fires_however_many_precede_it() {
    let evening = (0..DATES_MAX as u64 - 1).map(|second| december(2, 20) + second * 1000);
    let at_ms = evening.chain([december(3, 7)]).collect();
    let recurrence = Recurrence { pattern: Some(Pattern::Dates(Dates { at_ms })) };
    let definition = ScheduleDefinition { recurrence, ..cron("0 0 * * *", "UTC", WhenClosed::PreviousDay) };
    let mut node = Node::with_calendar(office("UTC", &[]), &definition);

    node.run_until(december(2, 8));
    node.set_calendar(office("UTC", &[3]));
    node.run_until(december(2, 9));
    assert_eq!(node.stored_due_times(), [december(2, 7)]);
}

#[test]
fn a_firing_that_jitter_delays_survives_the_closing_of_its_date() {
    let definition = ScheduleDefinition { jitter_ms: HOUR_MS, ..cron("0 10 * * *", "UTC", WhenClosed::Skip) };
    let mut node = Node::with_calendar(office("UTC", &[]), &definition);
    node.now_ms = december(1, 10);
    node.set_calendar(office("UTC", &[1, 2]));
    node.run_until(december(4, 0));
    assert_eq!(node.stored_due_times(), [december(1, 10), december(3, 10)]);
}

#[test]
fn a_schedule_outlives_a_calendar_that_closes_all_its_times() {
    let mut node = Node::with_calendar(office("UTC", &[]), &cron("0 10 * * *", "UTC", WhenClosed::Skip));
    node.set_calendar(office("Asia/Tokyo", &[]));
    node.advance(SCHEDULE_KEPT_MS);
    node.advance(SCHEDULE_KEPT_MS);
    assert_eq!(Inspector::new(&node.machine).schedule(&node.view()), [Problem::NeverOpen("office".into())]);

    node.set_calendar(office("UTC", &[]));
    assert_eq!(node.view().next_due_ms, december(15, 10));
}

#[test]
fn schedules_whose_times_are_all_closed_take_turns_to_search_again() {
    let definition = cron("0 10 * * *", "UTC", WhenClosed::Skip);
    let mut node = Node::with_calendar(office("UTC", &[]), &definition);
    let second = DeclareSchedule { schedule: "second".into(), definition, ..Default::default() };
    node.apply(Command::DeclareSchedule(Box::new(second)));
    node.set_calendar(office("Asia/Tokyo", &[]));

    node.advance(SCHEDULE_KEPT_MS + DAY_MS);
    assert_eq!(node.machine.schedules_pending(), 1);

    node.apply(Command::FireSchedules(FireSchedules::default()));
    assert_eq!(node.machine.schedules_pending(), 0);
    assert!(node.machine.schedule("second", 0).unwrap().is_dormant);
}

/// Vancouver's offset in December is UTC-8 in the original database, and UTC-7 in the bundled one.
#[test]
fn a_tzdb_update_applies_to_the_calendar_and_keeps_a_moved_local_time() {
    let zone = "America/Vancouver";
    for (definition, before_ms, after_ms) in [
        (cron("0 9 5 * *", zone, WhenClosed::NextDay), december(7, 17), december(7, 16)),
        (cron("0 12-20 * * *", "UTC", WhenClosed::Skip), december(1, 17), december(1, 16)),
    ] {
        let mut node = Node::with_calendar(office(zone, &[]), &definition);
        assert_eq!(node.view().next_due_ms, before_ms);
        node.apply(Command::RenewTimeZones(bundled_tzdb_update()));
        assert_eq!(node.view().next_due_ms, after_ms);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_monthly_occurrence_fires_once_however_its_calendar_changes(
        when_closed in prop::sample::select(vec![WhenClosed::NextDay, WhenClosed::PreviousDay]),
        day in 9..13_u64,
        changes in prop::collection::vec((0..48_u64, prop::sample::subsequence(vec![8_u64, 9, 10, 11, 14], 0..=5)), 1..8),
    ) {
        let mut node = Node::with_calendar(office("UTC", &[]), &cron(&format!("0 12 {day} * *"), "UTC", when_closed));
        node.run_until(december(7, 0));
        for (hours, holidays) in changes {
            node.run_until(node.now_ms + hours * HOUR_MS);
            node.set_calendar(office("UTC", &holidays));
        }

        node.run_until(december(24, 0));
        prop_assert_eq!(node.stored_due_times().len(), 1, "{:?}", node.view().history);
    }
}

#[test]
fn a_timeline_shows_estimated_firings_at_the_end_of_their_queues_pause() {
    let definition =
        ScheduleDefinition { calendar: "office".into(), when_closed: WhenClosed::Skip.into(), ..every(1000) };
    let mut node = Node::with_calendar(office("UTC", &[]), &definition);
    let settings = QueueSettings { paused_until_ms: december(1, 12), ..Default::default() };
    node.apply(Command::UpdateQueue(UpdateQueue {
        queue: "q".into(),
        settings,
        fields: vec!["paused_until_ms".into()],
    }));

    let range_ms = december(1, 9)..december(1, 13);
    let periods = Periods::covering(range_ms, CalendarUnit::Hour, &TimeZoneDatabase::original(), "UTC").unwrap();
    let mut scan = TimelineScan::new(Some("q".into()), periods);
    let timeline = (0..100).find_map(|_| scan.step(&node.machine, &node.store, |_| true).unwrap()).unwrap();
    let firings: Vec<u64> = timeline.buckets.iter().map(|bucket| bucket.firings).collect();
    assert_eq!(firings, [0, 0, 0, 4 * 3600]);
}
