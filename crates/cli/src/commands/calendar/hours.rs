//! The notation for hours, such as `09:00-12:00,13:00-17:00`, and for weekly hours, such as `mon-fri=09:00-17:00`.

use std::str::FromStr;

use anyhow::{Context as _, anyhow};
use dwell_client::{DatePeriod, WeeklyPeriod};

/// The days of the week, from the one that the API numbers 1.
const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

/// The periods of one day, in order. The server checks their values.
#[derive(Debug, Clone)]
pub struct Hours(pub Vec<DatePeriod>);

impl FromStr for Hours {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Hours> {
        let periods: Option<Vec<DatePeriod>> = text.split(',').map(period).collect();
        let mut periods = periods.context("expected hours such as 09:00-17:00 or 09:00-12:00,13:00-17:00")?;
        periods.sort_by(|left, right| left.start.cmp(&right.start).then(left.end.cmp(&right.end)));
        Ok(Hours(periods))
    }
}

fn period(text: &str) -> Option<DatePeriod> {
    let (start, end) = text.split_once('-')?;
    Some(DatePeriod { start: time(start)?, end: time(end)? })
}

/// Converts `9:00` or `09:00` to the API's `HH:MM`.
fn time(text: &str) -> Option<String> {
    let (hour, minute) = text.trim().split_once(':').filter(|(_, minute)| minute.len() == 2)?;
    Some(format!("{:02}:{:02}", hour.parse::<u8>().ok()?, minute.parse::<u8>().ok()?))
}

/// The value of `--weekly`.
#[derive(Debug, Clone)]
pub struct Weekly(pub Vec<WeeklyPeriod>);

impl FromStr for Weekly {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Weekly> {
        let (days, hours) = text.split_once('=').context("expected days and hours such as mon-fri=09:00-17:00")?;
        let days = weekdays(days)?;
        let Hours(periods) = hours.parse::<Hours>()?;

        let weekly =
            periods.into_iter().map(|DatePeriod { start, end }| WeeklyPeriod { days: days.clone(), start, end });
        Ok(Weekly(weekly.collect()))
    }
}

/// Parses a list of days and ranges. A range may wrap around, as `sun-thu` does.
fn weekdays(text: &str) -> anyhow::Result<Vec<i32>> {
    let mut days = Vec::new();
    for range in text.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let first = weekday(first)?;
        let length = (weekday(last)? - first).rem_euclid(7);
        days.extend((0..=length).map(|step| (first - 1 + step) % 7 + 1));
    }

    days.sort_unstable();
    days.dedup();
    Ok(days)
}

fn weekday(text: &str) -> anyhow::Result<i32> {
    let name = text.trim().to_lowercase();
    let found = WEEKDAYS.into_iter().zip(1..).find(|(day, _)| *day == name || day[..3] == name);
    found.map(|(_, number)| number).ok_or_else(|| anyhow!("`{text}` is not a day of the week; use mon to sun"))
}

/// Formats the hours of a date.
pub fn hours_text(periods: &[DatePeriod]) -> String {
    if periods.is_empty() {
        return "closed".to_owned();
    }
    periods.iter().map(|period| format!("{}-{}", period.start, period.end)).collect::<Vec<_>>().join(",")
}

/// Formats weekly hours as values of `--weekly`, separated by spaces.
pub fn weekly_text(weekly: &[WeeklyPeriod]) -> String {
    let text = |period: &WeeklyPeriod| format!("{}={}-{}", days_text(&period.days), period.start, period.end);
    weekly.iter().map(text).collect::<Vec<_>>().join(" ")
}

fn days_text(days: &[i32]) -> String {
    let short = |day: i32| weekday_name(day).get(..3).unwrap_or_default();
    let runs = days.chunk_by(|day, next| day + 1 == *next).map(|run| match run {
        [first, .., last] => format!("{}-{}", short(*first), short(*last)),
        _ => run.iter().copied().map(short).collect(),
    });
    runs.collect::<Vec<String>>().join(",")
}

/// Returns the lowercase name of a day that the API numbers from 1 to 7.
pub fn weekday_name(day: i32) -> &'static str {
    WEEKDAYS.into_iter().zip(1..).find(|(_, number)| *number == day).map_or("unknown", |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weekly_hours_are_shown_as_they_can_be_given() {
        for (given, shown) in [
            ("mon-fri=09:00-17:00", "mon-fri=09:00-17:00"),
            ("Saturday=13:00-14:30,9:00-12:00", "sat=09:00-12:00 sat=13:00-14:30"),
            ("SUN-THU=22:00-06:00", "mon-thu,sun=22:00-06:00"),
            ("wed,mon,mon=00:00-24:00", "mon,wed=00:00-24:00"),
        ] {
            assert_eq!(weekly_text(&given.parse::<Weekly>().unwrap().0), shown);
        }
    }

    #[test]
    fn malformed_weekly_hours_are_refused() {
        for text in ["mon-fri", "09:00-17:00", "mo=09:00-17:00", "=09:00-17:00", "mon=9-17", "mon=9:5-17:00", "mon="] {
            assert!(text.parse::<Weekly>().is_err(), "{text}");
        }
    }
}
