//! Examples of each rule. Unless stated, the calendar is open in Berlin from Monday to Friday, 09:00 to 17:00.

mod model;
mod vectors;

use jiff::Timestamp;

use super::*;
use crate::command::{DateEntry, DatePeriod, WeeklyPeriod};
use crate::limits::HORIZON_MS;

const HOUR_MS: u64 = 3_600_000;
const WORKDAYS: [i32; 5] = [1, 2, 3, 4, 5];
const DAILY: [i32; 7] = [1, 2, 3, 4, 5, 6, 7];

fn at(time: &str) -> u64 {
    time.parse::<Timestamp>().unwrap().as_millisecond().cast_unsigned()
}

fn entry(date: &str, periods: &[(&str, &str)]) -> DateEntry {
    let periods = periods.iter().map(|&(start, end)| DatePeriod { start: start.into(), end: end.into() }).collect();
    DateEntry { date: date.into(), periods, name: String::new() }
}

fn berlin(days: &[i32], start: &str, end: &str, dates: &[DateEntry]) -> CalendarDefinition {
    let weekly = vec![WeeklyPeriod { days: days.into(), start: start.into(), end: end.into() }];
    CalendarDefinition { time_zone: "Europe/Berlin".into(), weekly, dates: dates.into(), last_year_covered: 0 }
}

fn office(dates: &[DateEntry]) -> CalendarDefinition {
    berlin(&WORKDAYS, "09:00", "17:00", dates)
}

fn compile(definition: CalendarDefinition) -> Calendar {
    Calendar::new(&definition, &TimeZoneDatabase::original()).unwrap()
}

#[test]
fn the_closing_time_is_closed() {
    let calendar = compile(office(&[]));
    let due = calendar.local().add_delay(at("2027-01-08T13:00+01"), WorkingDelay::TimeMs(4 * HOUR_MS));
    assert_eq!(due, Ok(at("2027-01-11T09:00+01")));
    assert!(calendar.local().is_open(at("2027-01-08T17:00+01") - 1));
    assert!(!calendar.local().is_open(at("2027-01-08T17:00+01")));
}

#[test]
fn working_days_count_from_the_next_opening_and_end_at_one() {
    let calendar = compile(office(&[entry("2027-01-14", &[("09:00", "12:00")])]));
    let add = |from: &str, days| calendar.local().add_delay(at(from), WorkingDelay::Days(days)).unwrap();
    assert_eq!(add("2027-01-09T10:00+01", 1), at("2027-01-12T09:00+01"));
    assert_eq!(add("2027-01-08T10:00:01.5+01", 1), at("2027-01-11T10:00:01.5+01"));
    assert_eq!(add("2027-01-12T15:00+01", 2), at("2027-01-15T09:00+01"));
}

#[test]
fn an_entry_replaces_exactly_its_date() {
    let calendar = compile(berlin(&WORKDAYS, "22:00", "06:00", &[entry("2027-01-07", &[])]));
    assert_eq!(calendar.local().next_closing(at("2027-01-06T23:00+01")), Some(at("2027-01-07T00:00+01")));
    assert_eq!(calendar.local().next_opening(at("2027-01-07T00:00+01")), Some(at("2027-01-08T00:00+01")));
    assert_eq!(calendar.local().add_delay(0, WorkingDelay::Days(1)), Err(CalendarError::OvernightDays));
}

#[test]
fn working_time_is_elapsed_time() {
    let calendar = compile(berlin(&DAILY, "00:00", "08:00", &[]));
    let add = |from: &str| calendar.local().add_delay(at(from), WorkingDelay::TimeMs(4 * HOUR_MS)).unwrap();
    assert_eq!(add("2027-03-28T00:00+01"), at("2027-03-28T05:00+02"));
    assert_eq!(add("2027-10-31T00:00+02"), at("2027-10-31T03:00+01"));
}

#[test]
fn a_skipped_time_means_the_end_of_the_gap_and_a_repeated_time_its_first_occurrence() {
    let calendar = compile(berlin(&DAILY, "02:30", "09:00", &[]));
    assert_eq!(calendar.local().next_opening(at("2027-03-28T00:00+01")), Some(at("2027-03-28T03:00+02")));
    assert_eq!(calendar.local().next_opening(at("2027-10-31T00:00+02")), Some(at("2027-10-31T02:30+02")));
    assert_eq!(calendar.local().next_closing(at("2027-10-31T02:30+02")), Some(at("2027-10-31T09:00+01")));
}

#[test]
fn another_zone_applies_to_hours_and_dates() {
    let zones = TimeZoneDatabase::original();
    for (dates, expected) in [(vec![], "2027-01-11T09:00+09"), (vec![entry("2027-01-11", &[])], "2027-01-12T09:00+09")]
    {
        let calendar = compile(office(&dates));
        let tokyo = calendar.in_zone("Asia/Tokyo", &zones).unwrap();
        assert_eq!(tokyo.next_opening(at("2027-01-08T09:00Z")), Some(at(expected)));
        assert_eq!(calendar.in_zone("Tokyo", &zones).unwrap_err(), CalendarError::TimeZone { name: "Tokyo".into() });
    }
}

#[test]
fn a_time_moves_to_the_working_days_around_it() {
    let calendar = compile(office(&[entry("2027-12-31", &[]), entry("2028-01-02", &[("10:00", "12:00")])]));
    let firing_ms = at("2027-12-31T18:00+01");
    let day = calendar.local().day_of(firing_ms);
    let move_to = |day| calendar.local().same_time_on(day, firing_ms).unwrap();
    assert!(!calendar.is_working_day(day));
    assert_eq!(move_to(calendar.previous_working_day(day)), at("2027-12-30T18:00+01"));
    assert_eq!(move_to(calendar.next_working_day(day)), at("2028-01-02T18:00+01"));
}

#[test]
fn every_search_ends_at_the_horizon() {
    let now_ms = at("2027-01-08T09:00Z");
    let always = compile(berlin(&DAILY, "00:00", "24:00", &[]));
    assert_eq!(always.local().next_closing(now_ms), None);
    assert_eq!(always.local().add_delay(now_ms, WorkingDelay::TimeMs(HORIZON_MS)), Ok(now_ms + HORIZON_MS));

    let calendar = compile(office(&[]));
    for delay in [WorkingDelay::TimeMs(HORIZON_MS), WorkingDelay::TimeMs(u64::MAX), WorkingDelay::Days(u32::MAX)] {
        assert_eq!(calendar.local().add_delay(now_ms, delay), Err(CalendarError::TooFar));
    }
    assert_eq!(calendar.local().next_opening(u64::MAX), None);
    assert!(!calendar.local().is_open(u64::MAX));
}

#[test]
fn dates_that_run_out_cause_a_warning() {
    let calendar = compile(CalendarDefinition { last_year_covered: 2027, ..office(&[]) });
    let has_ended = |now: &str| calendar.coverage_warning(at(now)).map(|warning| warning.has_ended);
    assert_eq!(has_ended("2027-10-02T23:59+02"), None);
    assert_eq!(has_ended("2027-10-03T00:00+02"), Some(false));
    assert_eq!(has_ended("2028-01-01T00:00+01"), Some(true));
    assert_eq!(compile(office(&[])).coverage_warning(u64::MAX), None);
}

#[test]
fn an_invalid_definition_is_refused_with_its_field() {
    let holiday = || entry("2027-01-01", &[]);
    for (definition, field) in [
        (CalendarDefinition { time_zone: "Berlin".into(), ..office(&[]) }, "time_zone"),
        (CalendarDefinition { weekly: Vec::new(), ..office(&[]) }, "weekly"),
        (CalendarDefinition { last_year_covered: 27, ..office(&[]) }, "last_year_covered"),
        (berlin(&[], "09:00", "17:00", &[]), "weekly[0].days"),
        (berlin(&[0], "09:00", "17:00", &[]), "weekly[0].days"),
        (berlin(&DAILY, "9:00", "17:00", &[]), "weekly[0].start"),
        (berlin(&DAILY, "24:00", "17:00", &[]), "weekly[0].start"),
        (berlin(&DAILY, "09:00", "24:01", &[]), "weekly[0].end"),
        (berlin(&DAILY, "09:00", "09:00", &[]), "weekly[0].end"),
        (office(&[entry("2027-02-29", &[])]), "dates[0].date"),
        (office(&[holiday(), holiday()]), "dates[1].date"),
        (office(&[entry("2027-01-01", &[("22:00", "06:00")])]), "dates[0].periods[0].end"),
        (office(&vec![holiday(); 2001]), "dates"),
    ] {
        assert_eq!(Calendar::new(&definition, &TimeZoneDatabase::original()).unwrap_err().field, field);
    }
}
