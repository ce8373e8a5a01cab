//! Compares random calendars with a model that examines every minute around an unusual transition.

use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;

use super::{at, entry};
use crate::calendar::{Calendar, CalendarError, WorkingDelay};
use crate::command::{CalendarDefinition, WeeklyPeriod};
use crate::time_zones::TimeZoneDatabase;
use crate::time_zones::zone::civil;

const MINUTE_MS: u64 = 60_000;
const DAY: i64 = 24 * 60;
/// The minutes that the model examines before and after the transition.
const BEFORE: i64 = 4 * DAY;
const AFTER: i64 = 12 * DAY;

const TRANSITIONS: &[(&str, &str)] = &[
    ("Europe/Berlin", "2027-03-28T01:00Z"),
    ("Europe/Berlin", "2027-10-31T01:00Z"),
    // Half an hour.
    ("Australia/Lord_Howe", "2027-04-03T15:00Z"),
    ("Australia/Lord_Howe", "2027-10-02T15:30Z"),
    // A whole date is skipped.
    ("Pacific/Apia", "2011-12-30T10:00Z"),
    // Negative daylight saving time.
    ("Africa/Casablanca", "2025-02-23T02:00Z"),
    ("Africa/Casablanca", "2025-04-06T02:00Z"),
    // At midnight.
    ("America/Santiago", "2027-04-04T03:00Z"),
    ("America/Santiago", "2027-09-05T04:00Z"),
    // Two hours.
    ("Antarctica/Troll", "2027-03-28T01:00Z"),
    ("Antarctica/Troll", "2027-10-31T01:00Z"),
    // From 00:01 back to the previous date.
    ("America/St_Johns", "2010-11-07T02:31Z"),
    // The last transitions of their zones.
    ("Asia/Kathmandu", "1985-12-31T18:30Z"),
    ("Europe/Moscow", "2014-10-25T22:00Z"),
];

/// A calendar whose times are minutes, and the local minute that each real minute shows.
struct Model {
    /// The weekday (1 is Monday), start and end of each period.
    weekly: Vec<(i64, i64, i64)>,
    dates: BTreeMap<i64, Vec<(i64, i64)>>,
    shown: Vec<i64>,
}

fn weekday(day: i64) -> i64 {
    civil(day * DAY * 60).unwrap().weekday().to_monday_one_offset().into()
}

impl Model {
    /// Returns whether each real minute is open, which depends on the latest local time that was shown until then.
    fn open_minutes(&self) -> Vec<bool> {
        let mut latest = i64::MIN;
        let is_open = |wall: &i64| {
            latest = latest.max(*wall);
            self.is_open(latest / DAY, latest % DAY)
        };
        self.shown.iter().map(is_open).collect()
    }

    fn is_open(&self, day: i64, time: i64) -> bool {
        if let Some(periods) = self.dates.get(&day) {
            return periods.iter().any(|&(start, end)| start <= time && time < end);
        }

        let today = weekday(day);
        self.weekly.iter().any(|&(first, start, end)| {
            if start < end {
                first == today && start <= time && time < end
            } else {
                first == today && start <= time || first % 7 + 1 == today && time < end
            }
        })
    }

    fn is_working_day(&self, day: i64) -> bool {
        match self.dates.get(&day) {
            Some(periods) => !periods.is_empty(),
            None => self.weekly.iter().any(|period| period.0 == weekday(day)),
        }
    }

    fn add_days(&self, open: &[bool], from: usize, days: usize) -> Option<usize> {
        let start = nth(open, true, from, 0)?;
        let shown = self.shown[start];
        let day = (shown / DAY + 1..).filter(|day| self.is_working_day(*day)).nth(days - 1)?;
        let moved = self.shown.iter().position(|wall| *wall >= day * DAY + shown % DAY)?;
        nth(open, true, moved, 0)
    }

    fn definition(&self, time_zone: &str) -> CalendarDefinition {
        let text = |time: i64| format!("{:02}:{:02}", time / 60, time % 60);
        let mut definition = CalendarDefinition { time_zone: time_zone.into(), ..CalendarDefinition::default() };
        for &(day, start, end) in &self.weekly {
            definition.weekly.push(WeeklyPeriod { days: vec![day as i32], start: text(start), end: text(end) });
        }
        for (day, periods) in &self.dates {
            let texts: Vec<_> = periods.iter().map(|&(start, end)| (text(start), text(end))).collect();
            let texts: Vec<_> = texts.iter().map(|(start, end)| (start.as_str(), end.as_str())).collect();
            definition.dates.push(entry(&civil(day * DAY * 60).unwrap().date().to_string(), &texts));
        }
        definition
    }
}

/// Returns the minute from `from` on that has the state `wanted`, after skipping `count` such minutes.
fn nth(open: &[bool], wanted: bool, from: usize, count: usize) -> Option<usize> {
    (from..open.len()).filter(|minute| open[*minute] == wanted).nth(count)
}

/// Generates a start and a later end, mostly at night, where the transitions are.
fn period() -> impl Strategy<Value = (i64, i64)> {
    let time = prop_oneof![(0..17i64).prop_map(|quarter| quarter * 15), (DAY - 70)..=DAY, Just(DAY), 0..=DAY];
    btree_set(time, 2).prop_map(|times| (*times.first().unwrap(), *times.last().unwrap()))
}

fn weekly_periods() -> impl Strategy<Value = Vec<(i64, i64, i64)>> {
    let on_days = (btree_set(1..=7i64, 1..=5), period(), prop::bool::weighted(0.2));
    let expand = |(days, (start, end), is_overnight): (BTreeSet<i64>, (i64, i64), bool)| {
        let (start, end) = if is_overnight && start > 0 && end < DAY { (end, start) } else { (start, end) };
        days.into_iter().map(move |day| (day, start, end))
    };
    vec(on_days, 1..4).prop_map(move |periods| periods.into_iter().flat_map(expand).collect::<Vec<_>>())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn the_arithmetic_matches_a_minute_by_minute_model(
        (time_zone, transition) in prop::sample::select(TRANSITIONS),
        is_overridden in any::<bool>(),
        weekly in weekly_periods(),
        dates in btree_map(-3..6i64, vec(period(), 0..3), 0..5),
        queries in vec((prop_oneof![-BEFORE..DAY, -150..150i64], 0..1500usize, 1..4usize), 8),
    ) {
        let zones = TimeZoneDatabase::original();
        let first_ms = at(transition) - BEFORE as u64 * MINUTE_MS;
        let to_ms = |minute: usize| first_ms + minute as u64 * MINUTE_MS;
        let show = |at_ms: u64| (at_ms as i64 / 1000 + zones.offset_s(time_zone, at_ms).unwrap()) / 60;
        prop_assert_ne!(show(at(transition)), show(at(transition) - MINUTE_MS) + 1);

        let dates = dates.into_iter().map(|(days, periods)| (show(at(transition)) / DAY + days, periods)).collect();
        let model = Model { weekly, dates, shown: (0..(BEFORE + AFTER) as usize).map(to_ms).map(show).collect() };
        let open = model.open_minutes();

        let (own, other) = if is_overridden { ("Asia/Tokyo", time_zone) } else { (time_zone, "") };
        let calendar = Calendar::new(&model.definition(own), &zones).unwrap();
        let zoned = calendar.in_zone(other, &zones).unwrap();

        // The model has no answer for a result beyond its last minute.
        let within = |found_ms: Option<u64>| found_ms.filter(|found_ms| *found_ms < to_ms(open.len()));
        for (offset, minutes, days) in queries {
            let from = (BEFORE + offset) as usize;
            let from_ms = to_ms(from);
            prop_assert_eq!(zoned.is_open(from_ms), open[from]);
            prop_assert_eq!(zoned.is_open(from_ms + MINUTE_MS - 1), open[from]);
            prop_assert_eq!(within(zoned.next_opening(from_ms)), nth(&open, true, from, 0).map(to_ms));
            prop_assert_eq!(within(zoned.next_closing(from_ms)), nth(&open, false, from, 0).map(to_ms));

            let due = zoned.add_delay(from_ms, WorkingDelay::TimeMs(minutes as u64 * MINUTE_MS));
            prop_assert_eq!(within(due.ok()), nth(&open, true, from, minutes).map(to_ms));

            let due = zoned.add_delay(from_ms, WorkingDelay::Days(days as u32));
            if model.weekly.iter().any(|(_, start, end)| end < start) {
                prop_assert_eq!(due, Err(CalendarError::OvernightDays));
            } else {
                prop_assert_eq!(within(due.ok()), model.add_days(&open, from, days).map(to_ms));
            }

            let day = zoned.day_of(from_ms);
            let is_working = |day: &i64| model.is_working_day(*day);
            prop_assert_eq!(day, model.shown[from] / DAY);
            prop_assert_eq!(calendar.is_working_day(day), is_working(&day));
            prop_assert_eq!(Some(calendar.next_working_day(day)), (day + 1..).find(is_working));
            prop_assert_eq!(Some(calendar.previous_working_day(day)), (0..day).rfind(is_working));
        }
    }
}
