//! Validates a calendar's definition, and compiles the parts that do not depend on its time zone.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use jiff::civil::Date;

use super::error::InvalidCalendar;
use super::hours::{DAY_MS, Hours, Periods};
use super::tally::Tally;
use crate::command::{CalendarDefinition, DateEntry, WeeklyPeriod};
use crate::limits::{DATE_ENTRIES_MAX, DATE_PERIODS_MAX, NAME_BYTES_MAX, WEEKLY_PERIODS_MAX};
use crate::time_zones::TimeZoneDatabase;
use crate::time_zones::zone::Zone;

const YEARS: RangeInclusive<u32> = 1970..=9999;

/// The maximum number of characters of an invalid value that an error repeats.
const QUOTED_CHARS_MAX: usize = 100;

type Parsed<T> = Result<T, InvalidCalendar>;

/// The local times and dates of a calendar.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rules {
    pub open: Hours,
    pub closed: Hours,
    /// Counts 1 for each working day.
    pub working_days: Tally,
    pub has_overnight_period: bool,
}

impl Rules {
    /// Returns the working day at a position relative to the first one on or after `day`.
    pub fn working_day_from(&self, day: i64, position: i64) -> i64 {
        let found = self.working_days.day_exceeding(self.working_days.before(day) + position);
        found.expect("a valid calendar should have a working day in its normal week")
    }
}

/// The weekly periods, split at midnight.
#[derive(Default)]
struct Week {
    periods: [Periods; 7],
    is_working_day: [bool; 7],
    has_overnight_period: bool,
}

pub fn zone<'a>(name: &str, zones: &'a TimeZoneDatabase) -> Parsed<&'a Zone> {
    zones.zone(name).ok_or_else(|| malformed("time_zone", "an IANA name such as `Europe/Vienna` or `UTC`", name))
}

pub fn last_year_covered(year: u32) -> Parsed<u32> {
    if year != 0 && !YEARS.contains(&year) {
        return Err(malformed("last_year_covered", "a year from 1970 to 9999, or 0", &year.to_string()));
    }
    Ok(year)
}

pub fn rules(definition: &CalendarDefinition) -> Parsed<Rules> {
    if definition.weekly.is_empty() {
        return Err(invalid("weekly", "must have at least one period, or the calendar would stay closed for good"));
    }
    at_most("weekly", definition.weekly.len(), WEEKLY_PERIODS_MAX)?;

    let mut week = Week::default();
    for (index, period) in definition.weekly.iter().enumerate() {
        add_weekly(&mut week, period).map_err(|error| under("weekly", index, error))?;
    }

    let dates = dates(&definition.dates)?;
    let working_dates = dates.iter().map(|(day, periods)| (*day, i64::from(!periods.is_empty())));
    let working_days = Tally::new(week.is_working_day.map(i64::from), working_dates);
    let open = Hours::new(week.periods, dates);
    Ok(Rules { closed: open.complement(), open, working_days, has_overnight_period: week.has_overnight_period })
}

/// Returns the periods of each date entry, by day.
pub fn dates(entries: &[DateEntry]) -> Parsed<BTreeMap<i64, Periods>> {
    at_most("dates", entries.len(), DATE_ENTRIES_MAX)?;

    let mut dates = BTreeMap::new();
    for (index, entry) in entries.iter().enumerate() {
        add_date(&mut dates, entry).map_err(|error| under("dates", index, error))?;
    }
    Ok(dates)
}

/// Returns the number of days from 1970-01-01 to a date, or `None` if there is no such date.
pub fn day_of(year: u32, month: u32, day: u32) -> Option<i64> {
    let date = Date::new(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?).ok()?;
    Some(date.duration_since(Date::constant(1970, 1, 1)).as_hours() / 24)
}

fn add_weekly(week: &mut Week, period: &WeeklyPeriod) -> Parsed<()> {
    let (start_ms, end_ms) = bounds(&period.start, &period.end)?;
    if period.days.is_empty() {
        return Err(invalid("days", "must name at least one day of the week"));
    }
    at_most("days", period.days.len(), 7)?;

    for day in &period.days {
        if !(1..=7).contains(day) {
            return Err(malformed("days", "days from 1 (Monday) to 7 (Sunday)", &day.to_string()));
        }

        let weekday = *day as usize - 1;
        week.is_working_day[weekday] = true;
        if start_ms < end_ms {
            week.periods[weekday].push(start_ms..end_ms);
        } else {
            week.periods[weekday].push(start_ms..DAY_MS);
            week.periods[(weekday + 1) % 7].push(0..end_ms);
            week.has_overnight_period = true;
        }
    }
    Ok(())
}

fn add_date(dates: &mut BTreeMap<i64, Periods>, entry: &DateEntry) -> Parsed<()> {
    let day =
        date(&entry.date).ok_or_else(|| malformed("date", "a date from 1970 on, as `YYYY-MM-DD`", &entry.date))?;
    if entry.name.len() > NAME_BYTES_MAX {
        return Err(invalid("name", format!("must be at most {NAME_BYTES_MAX} bytes (got {})", entry.name.len())));
    }
    if entry.name.chars().any(char::is_control) {
        return Err(invalid("name", "must not contain control characters"));
    }
    at_most("periods", entry.periods.len(), DATE_PERIODS_MAX)?;

    let mut periods = Periods::new();
    for (index, period) in entry.periods.iter().enumerate() {
        let (start_ms, end_ms) = bounds(&period.start, &period.end).map_err(|error| under("periods", index, error))?;
        if end_ms < start_ms {
            let problem = format!(
                "must be after `start` (got {} to {}); end the period at 24:00, and add an entry for the next date",
                period.start, period.end
            );
            return Err(under("periods", index, invalid("end", problem)));
        }
        periods.push(start_ms..end_ms);
    }

    match dates.insert(day, periods) {
        Some(_) => Err(invalid("date", format!("repeats {}; put all its periods in one entry", entry.date))),
        None => Ok(()),
    }
}

/// Parses the start and the end of a period, which must differ. An end of `00:00` means `24:00`.
fn bounds(start: &str, end: &str) -> Parsed<(i64, i64)> {
    let start_ms = time_ms(start).filter(|start_ms| *start_ms < DAY_MS);
    let start_ms = start_ms.ok_or_else(|| malformed("start", "a time from `00:00` to `23:59`", start))?;

    let end_ms = time_ms(end).ok_or_else(|| malformed("end", "a time from `00:00` to `24:00`", end))?;
    let end_ms = if end_ms == 0 { DAY_MS } else { end_ms };
    if start_ms == end_ms {
        return Err(invalid("end", format!("must differ from `start` (got {end}); a whole day is 00:00 to 24:00")));
    }
    Ok((start_ms, end_ms))
}

fn time_ms(text: &str) -> Option<i64> {
    let (hour, minute) = text.split_once(':')?;
    let minute = number(minute, 2).filter(|minute| *minute < 60)?;
    Some(i64::from(number(hour, 2)? * 60 + minute) * 60_000).filter(|time_ms| *time_ms <= DAY_MS)
}

fn date(text: &str) -> Option<i64> {
    let (year, rest) = text.split_once('-')?;
    let (month, day) = rest.split_once('-')?;
    day_of(number(year, 4).filter(|year| YEARS.contains(year))?, number(month, 2)?, number(day, 2)?)
}

/// Parses a number with a fixed width, so that each value has one spelling, and texts sort like their values.
fn number(text: &str, digits: usize) -> Option<u32> {
    let is_number = text.len() == digits && text.bytes().all(|digit| digit.is_ascii_digit());
    if is_number { text.parse().ok() } else { None }
}

fn at_most(field: &str, count: usize, max: usize) -> Parsed<()> {
    if count > max {
        return Err(invalid(field, format!("must have at most {max} entries (got {count})")));
    }
    Ok(())
}

fn invalid(field: &str, problem: impl Into<String>) -> InvalidCalendar {
    InvalidCalendar { field: field.to_owned(), problem: problem.into() }
}

fn malformed(field: &str, expected: &str, value: &str) -> InvalidCalendar {
    let value: String = value.chars().take(QUOTED_CHARS_MAX).collect();
    invalid(field, format!("must be {expected} (got `{}`)", value.escape_debug()))
}

fn under(list: &str, index: usize, error: InvalidCalendar) -> InvalidCalendar {
    InvalidCalendar { field: format!("{list}[{index}].{}", error.field), ..error }
}
