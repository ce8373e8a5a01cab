//! The notation for dates with their own hours, such as `2027-12-24..2027-12-26 Christmas`.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use dwell_client::{DateEntry, DatePeriod};
use jiff::civil::Date;

use super::hours::Hours;

/// The maximum number of dates in a range. A longer one probably has a mistyped year.
const RANGE_DAYS_MAX: usize = 366;

/// The value of `--closed` or `--date`.
#[derive(Debug, Clone)]
pub struct Dates(pub Vec<DateEntry>);

impl Dates {
    /// Parses `DATES [NAME]`.
    pub fn closed(text: &str) -> anyhow::Result<Dates> {
        let (range, name) = split_name(text);
        entries(range, &[], name)
    }

    /// Parses `DATES=HOURS [NAME]`.
    pub fn open(text: &str) -> anyhow::Result<Dates> {
        let (value, name) = split_name(text);
        let (range, hours) =
            value.split_once('=').context("expected a date and hours such as 2027-12-31=09:00-12:00")?;
        entries(range, &hours.parse::<Hours>()?.0, name)
    }
}

fn split_name(text: &str) -> (&str, &str) {
    text.trim().split_once(' ').unwrap_or((text.trim(), ""))
}

fn entries(range: &str, periods: &[DatePeriod], name: &str) -> anyhow::Result<Dates> {
    let (first, last) = range.split_once("..").unwrap_or((range, range));
    let first = date(first)?;
    let last = date(last)?;
    ensure!(first <= last, "the range ends before it starts");

    let dates = std::iter::successors(Some(first), |date| date.tomorrow().ok()).take_while(|date| *date <= last);
    let entry =
        |date: Date| DateEntry { date: date.to_string(), periods: periods.to_vec(), name: name.trim().to_owned() };
    let entries: Vec<DateEntry> = dates.take(RANGE_DAYS_MAX + 1).map(entry).collect();
    ensure!(entries.len() <= RANGE_DAYS_MAX, "a range may have at most {RANGE_DAYS_MAX} days");
    Ok(Dates(entries))
}

fn date(text: &str) -> anyhow::Result<Date> {
    // jiff would also accept a time of day, and drop it.
    let date = text.parse::<Date>().ok().filter(|date| date.to_string() == text);
    date.with_context(|| format!("`{text}` is not a date such as 2027-12-24"))
}

/// Returns `new`, and the entries of `current` for other dates, ordered by date.
pub fn merge(current: &[DateEntry], new: &[DateEntry]) -> Vec<DateEntry> {
    let replaced: BTreeSet<&str> = new.iter().map(|entry| entry.date.as_str()).collect();
    let kept = current.iter().filter(|entry| !replaced.contains(entry.date.as_str()));

    let mut merged: Vec<DateEntry> = kept.chain(new).cloned().collect();
    merged.sort_by(|left, right| left.date.cmp(&right.date));
    merged
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::calendar::hours::hours_text;

    fn shown(entries: &[DateEntry]) -> Vec<String> {
        entries.iter().map(|entry| format!("{} {} {}", entry.date, hours_text(&entry.periods), entry.name)).collect()
    }

    #[test]
    fn a_range_has_an_entry_for_each_date() {
        let dates = Dates::closed("2027-12-31..2028-01-01 New Year").unwrap();
        assert_eq!(shown(&dates.0), ["2027-12-31 closed New Year", "2028-01-01 closed New Year"]);
    }

    #[test]
    fn malformed_dates_are_refused() {
        for text in ["2027-02-29", "2027-12-24T12:00", "2027-12-24..2027-12-23", "2027-12-24..2072-12-26", ""] {
            assert!(Dates::closed(text).is_err(), "{text}");
        }
        assert!(Dates::open("2027-12-24 09:00-12:00").is_err());
    }

    #[test]
    fn a_new_entry_replaces_only_that_of_its_date() {
        let current = Dates::closed("2027-12-24..2027-12-25 Christmas").unwrap();
        let new = Dates::open("2027-12-24=9:00-12:00 Half day").unwrap();

        let merged = merge(&current.0, &new.0);
        assert_eq!(shown(&merged), ["2027-12-24 09:00-12:00 Half day", "2027-12-25 closed Christmas"]);
    }
}
