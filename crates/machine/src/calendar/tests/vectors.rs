//! Compares the arithmetic with the answers of `opening_hours` and `NumPy`, recorded by `make -C tests calendar-vectors`.

use super::{compile, entry};
use crate::calendar::{WorkingDelay, ZonedCalendar};
use crate::command::{CalendarDefinition, DateEntry, WeeklyPeriod};

const VECTORS: &str = include_str!("../../../../../tests/calendar-rules/vectors.txt");

/// Parses a period such as `12345=09:00-17:00`.
fn weekly_period(text: &str) -> WeeklyPeriod {
    let (days, times) = text.split_once('=').unwrap();
    let (start, end) = times.split_once('-').unwrap();
    let days = days.bytes().map(|digit| i32::from(digit - b'0')).collect();
    WeeklyPeriod { days, start: start.into(), end: end.into() }
}

/// Parses an entry such as `2027-12-24=09:00-12:00`.
fn date_entry(text: &str) -> DateEntry {
    let (date, periods) = text.split_once('=').unwrap();
    let periods: Vec<_> = periods.split_terminator(',').map(|period| period.split_once('-').unwrap()).collect();
    entry(date, &periods)
}

fn working_delay(text: &str) -> WorkingDelay {
    match text.split_once(' ').unwrap() {
        (count, "days") => WorkingDelay::Days(count.parse().unwrap()),
        (minutes, _) => WorkingDelay::TimeMs(minutes.parse::<u64>().unwrap() * 60_000),
    }
}

fn instant_ms(seconds: &str) -> u64 {
    seconds.parse::<u64>().unwrap() * 1000
}

fn next_change(calendar: ZonedCalendar<'_>, from_ms: u64) -> Option<u64> {
    if calendar.is_open(from_ms) { calendar.next_closing(from_ms) } else { calendar.next_opening(from_ms) }
}

#[test]
fn hours_and_days_agree_with_other_libraries() {
    for line in VECTORS.lines().filter(|line| !line.starts_with('#')) {
        let columns: Vec<&str> = line.split('|').collect();
        let [time_zone, weekly, dates, start, delay, answers] = columns[..] else {
            panic!("malformed vector: {line}");
        };
        let calendar = compile(CalendarDefinition {
            time_zone: time_zone.into(),
            weekly: weekly.split_whitespace().map(weekly_period).collect(),
            dates: dates.split_whitespace().map(date_entry).collect(),
            last_year_covered: 0,
        });

        let mut at_ms = instant_ms(start);
        let mut answers = answers.split_whitespace().map(instant_ms);
        assert_eq!(calendar.local().add_delay(at_ms, working_delay(delay)), Ok(answers.next().unwrap()), "{line}");

        for change_ms in answers {
            assert_eq!(next_change(calendar.local(), at_ms), Some(change_ms), "{line}");
            at_ms = change_ms;
        }
    }
}
