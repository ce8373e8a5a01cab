//! Tests the due times of schedules with a calendar. Unless stated, it is open from Monday to Friday, 09:00 to 17:00.

use std::collections::BTreeSet;
use std::sync::Arc;

use proptest::prelude::*;

use super::{Timetable, parse_timetable};
use crate::calendar::Calendar;
use crate::command::WhenClosed::{NextDay, PreviousDay, Skip, SkipDay};
use crate::command::{
    CalendarDefinition, CalendarInterval, Cron, DateEntry, Interval, Pattern, Recurrence, ScheduleDefinition,
    WeeklyPeriod, WhenClosed,
};
use crate::limits::FIRINGS_HELD_MAX;
use crate::time_zones::TimeZoneDatabase;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
const BERLIN: &str = "Europe/Berlin";

fn at(time: &str) -> u64 {
    time.parse::<jiff::Timestamp>().unwrap().as_millisecond().cast_unsigned()
}

fn date(day: u64) -> String {
    jiff::Timestamp::from_millisecond((day * DAY_MS).cast_signed()).unwrap().strftime("%F").to_string()
}

fn calendar(time_zone: &str, days: &[i32], holidays: impl IntoIterator<Item = String>) -> Arc<Calendar> {
    let weekly = vec![WeeklyPeriod { days: days.into(), start: "09:00".into(), end: "17:00".into() }];
    let dates = holidays.into_iter().map(|date| DateEntry { date, ..DateEntry::default() }).collect();
    let definition = CalendarDefinition { time_zone: time_zone.into(), weekly, dates, last_year_covered: 0 };
    Arc::new(Calendar::new(&definition, &TimeZoneDatabase::original()).unwrap())
}

fn office(holidays: impl IntoIterator<Item = String>) -> Arc<Calendar> {
    calendar(BERLIN, &[1, 2, 3, 4, 5], holidays)
}

fn cron(expression: &str, time_zone: &str) -> Pattern {
    Pattern::Cron(Cron::new(expression, time_zone).unwrap())
}

fn timetable(pattern: Pattern, calendar: Option<Arc<Calendar>>, when_closed: WhenClosed) -> Timetable {
    let recurrence = Recurrence { pattern: Some(pattern) };
    let definition = ScheduleDefinition { recurrence, when_closed: when_closed.into(), ..Default::default() };
    parse_timetable(&definition, &TimeZoneDatabase::original(), calendar.map(Into::into)).unwrap()
}

fn due_times(timetable: &Timetable, after_ms: u64) -> impl Iterator<Item = u64> {
    std::iter::successors(timetable.next_after(after_ms), move |due_ms| timetable.next_after(*due_ms))
}

#[test]
fn each_policy_has_its_due_times() {
    for (expression, when_closed, after, expected) in [
        ("0 8,16,17 * * *", Skip, "2027-01-08T00:00+01", ["2027-01-08T16:00+01", "2027-01-11T16:00+01"]),
        ("0 18 * * *", SkipDay, "2027-01-08T00:00+01", ["2027-01-08T18:00+01", "2027-01-11T18:00+01"]),
        ("0 18 L * *", PreviousDay, "2027-12-01T00:00+01", ["2027-12-30T18:00+01", "2028-01-31T18:00+01"]),
        // Occurrences that meet fire once.
        ("0 9 * * *", NextDay, "2027-01-08T12:00+01", ["2027-01-11T09:00+01", "2027-01-12T09:00+01"]),
        // The occurrence is before the start of the search.
        ("0 9 1 * *", NextDay, "2027-05-02T12:00+02", ["2027-05-03T09:00+02", "2027-06-01T09:00+02"]),
        // The clock skips 02:30 on Sunday.
        ("30 2 * * *", NextDay, "2027-03-27T00:00+01", ["2027-03-29T02:30+02", "2027-03-30T02:30+02"]),
    ] {
        let timetable = timetable(cron(expression, BERLIN), Some(office(["2027-12-31".to_owned()])), when_closed);
        let found: Vec<u64> = due_times(&timetable, at(after)).take(2).collect();
        assert_eq!(found, expected.map(at), "{expression}");
    }
}

/// The closure has far more occurrences than any search has steps.
#[test]
fn a_search_passes_a_long_closure_at_once() {
    let first_day = at("2027-01-04T00:00Z") / DAY_MS;
    let calendar = office((first_day..first_day + 200 * 7).map(date));
    for pattern in [cron("* * * * * *", BERLIN), Pattern::Interval(Interval { every_ms: 100, anchor_ms: 0 })] {
        for (when_closed, hour) in [(Skip, 9), (SkipDay, 0), (NextDay, 0), (PreviousDay, 0)] {
            let timetable = timetable(pattern.clone(), Some(Arc::clone(&calendar)), when_closed);
            let expected_ms = at("2030-11-04T00:00+01") + hour * HOUR_MS;
            assert_eq!(timetable.next_after(at("2027-01-02T00:00+01")), Some(expected_ms), "{when_closed:?}");
        }
    }
}

#[test]
fn an_estimate_counts_only_the_time_in_which_a_schedule_can_be_due() {
    let week_ms = at("2027-01-04T00:00+01")..at("2027-01-11T00:00+01");
    for (when_closed, hours) in [(Skip, 5 * 8), (SkipDay, 5 * 24), (NextDay, 5 * 24)] {
        let timetable = timetable(cron("* * * * *", BERLIN), Some(office([])), when_closed);
        assert_eq!(timetable.active_ms(week_ms.clone()), hours * HOUR_MS);
    }
}

/// Returns a pattern whose occurrences follow real time, or name a time of day that no transition skips.
fn pattern(kind: usize, minutes: u64, time_zone: &str, anchor_ms: u64) -> Pattern {
    match kind {
        0 => Pattern::Interval(Interval { every_ms: minutes * 60_000 + 7, anchor_ms }),
        1 => cron("10,40 * * * SAT,SUN,WED", time_zone),
        2 => cron("15 1,2,23 */2 * *", "UTC"),
        3 => cron("0 8,12 */3 * *", time_zone),
        _ => Pattern::CalendarInterval(CalendarInterval {
            days: 5,
            anchor_ms,
            time_zone: time_zone.into(),
            ..CalendarInterval::default()
        }),
    }
}

proptest! {
    /// The model examines every occurrence, and finds those that merge by searching for due times.
    #[test]
    fn the_first_occurrences_show_what_a_change_moves_into_the_past(
        times in prop::sample::select(vec!["0 12", "*/10 0-23", "*/10 *", "5 3,20"]),
        weekdays in prop::sample::subsequence(vec!["MON", "TUE", "WED", "THU", "FRI", "SAT"], 1..=3),
        holidays in prop::array::uniform2(prop::collection::btree_set(0..7_u64, 0..5)),
        when_closed in prop::sample::select(vec![NextDay, PreviousDay]),
        elapsed_ms in 0..7 * DAY_MS,
    ) {
        let start_ms = at("2027-01-11T00:00Z");
        let now_ms = start_ms + elapsed_ms;
        let pattern = cron(&format!("{times} * * {}", weekdays.join(",")), BERLIN);
        let calendars = holidays.map(|days| office(days.iter().map(|day| date(start_ms / DAY_MS + day))));
        let [old, new] = calendars.clone().map(|calendar| timetable(pattern.clone(), Some(calendar), when_closed));

        let moved = |calendar: &Calendar, at_ms| {
            let day = calendar.local().day_of(at_ms);
            let day = match when_closed {
                NextDay => calendar.next_working_day(day - 1),
                _ => calendar.previous_working_day(day + 1),
            };
            calendar.local().same_time_on(day, at_ms).unwrap()
        };
        let is_due = |timetable: &Timetable, at_ms: u64| timetable.next_after(at_ms - 1) == Some(at_ms);
        let plain = timetable(pattern, None, Skip);
        let expected: BTreeSet<u64> = due_times(&plain, start_ms - 3 * DAY_MS)
            .take_while(|at_ms| *at_ms < start_ms + 8 * DAY_MS)
            .map(|at_ms| (moved(&calendars[0], at_ms), moved(&calendars[1], at_ms)))
            .filter(|(old_ms, new_ms)| *old_ms > now_ms && *new_ms <= now_ms)
            .filter(|(old_ms, new_ms)| !is_due(&new, *old_ms) && !is_due(&old, *new_ms))
            .map(|(_, new_ms)| new_ms)
            .collect();

        let found: BTreeSet<u64> = old.moved_into_the_past(&new, now_ms).into_iter().map(|(_, at_ms)| at_ms).collect();
        prop_assert!(found.is_subset(&expected));
        prop_assert!(found == expected || found.len() > FIRINGS_HELD_MAX, "{} of {}", found.len(), expected.len());
    }

    #[test]
    fn due_times_match_a_model_that_moves_each_occurrence(
        (time_zone, transition) in prop::sample::select(vec![
            (BERLIN, "2027-03-28T12:00Z"),
            (BERLIN, "2027-10-31T12:00Z"),
            ("America/Havana", "2027-03-14T12:00Z"),
            ("America/Santiago", "2027-04-04T12:00Z"),
            ("America/Nuuk", "2027-03-28T12:00Z"),
            ("Australia/Lord_Howe", "2027-04-04T12:00Z"),
        ]),
        days in prop::sample::subsequence(vec![1, 2, 3, 4, 5, 6, 7], 1..=7),
        holidays in prop::collection::btree_set(0..14_u64, 0..8),
        when_closed in prop::sample::select(vec![Skip, SkipDay, NextDay, PreviousDay]),
        (kind, minutes) in (0..5_usize, prop_oneof![25..90_u64, 90..5000_u64]),
        probes in prop::collection::vec(0..10 * DAY_MS, 10),
    ) {
        let from_ms = at(transition) - 5 * DAY_MS;
        let until_ms = from_ms + 10 * DAY_MS;
        let earliest_ms = from_ms - 25 * DAY_MS;
        let calendar = calendar(time_zone, &days, holidays.iter().map(|day| date(from_ms / DAY_MS + day)));
        let pattern = pattern(kind, minutes, time_zone, earliest_ms);

        let local = calendar.local();
        let adjust = |at_ms: u64| {
            let day = local.day_of(at_ms);
            match when_closed {
                Skip => local.is_open(at_ms).then_some(at_ms),
                _ if calendar.is_working_day(day) => Some(at_ms),
                SkipDay => None,
                NextDay => local.same_time_on(calendar.next_working_day(day), at_ms),
                PreviousDay => local.same_time_on(calendar.previous_working_day(day), at_ms),
            }
        };
        let plain = timetable(pattern.clone(), None, Skip);
        let occurrences = due_times(&plain, earliest_ms - 1).take_while(|at_ms| *at_ms < until_ms + 25 * DAY_MS);
        let expected: BTreeSet<u64> = occurrences.filter_map(adjust).filter(|at_ms| *at_ms < until_ms).collect();

        let adjusted = timetable(pattern, Some(Arc::clone(&calendar)), when_closed);
        let edges = expected.range(from_ms..).flat_map(|due_ms| [due_ms - 1, *due_ms]);
        for after_ms in probes.iter().map(|probe_ms| from_ms + probe_ms).chain(edges) {
            let found = adjusted.next_after(after_ms).filter(|due_ms| *due_ms < until_ms);
            prop_assert_eq!(found, expected.range(after_ms + 1..).next().copied(), "after {}", after_ms);
        }
    }
}
