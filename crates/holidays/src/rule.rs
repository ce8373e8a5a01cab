//! Yearly and monthly recurrence rules (RFC 5545, section 3.3.10).

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use jiff::civil::Date;

use crate::dates;
use crate::error::Problem;

const WEEKDAYS: [&str; 7] = ["MO", "TU", "WE", "TH", "FR", "SA", "SU"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Frequency {
    Yearly,
    Monthly,
}

/// An `RRULE` with the date on which it starts. An empty set matches every date.
#[derive(Debug)]
pub struct Rule {
    start: Date,
    frequency: Frequency,
    interval: i64,
    count: Option<usize>,
    until: Option<Date>,
    months: BTreeSet<i8>,
    /// Negative days count from the end of the month.
    month_days: BTreeSet<i8>,
    /// Each weekday's offset from Monday, and its position in the month or year, if only one is meant.
    weekdays: BTreeSet<(i8, Option<i16>)>,
}

impl Rule {
    /// Parses the value of an `RRULE`.
    pub fn parse(text: &str, start: Date) -> Result<Rule, Problem> {
        let text = text.to_ascii_uppercase();
        let parts: Vec<&str> = text.split(';').map(str::trim).filter(|part| !part.is_empty()).collect();
        let frequency = match parts.iter().find_map(|part| part.strip_prefix("FREQ=")) {
            Some("YEARLY") => Frequency::Yearly,
            Some("MONTHLY") => Frequency::Monthly,
            _ => return Err(Problem::UnsupportedRule(text.clone())),
        };

        let mut rule = Rule {
            start,
            frequency,
            interval: 1,
            count: None,
            until: None,
            months: BTreeSet::new(),
            month_days: BTreeSet::new(),
            weekdays: BTreeSet::new(),
        };
        for part in parts {
            rule.set(part).ok_or_else(|| Problem::UnsupportedRule(part.to_owned()))?;
        }

        // A rule that names no day repeats that of its start.
        if rule.month_days.is_empty() && rule.weekdays.is_empty() {
            rule.month_days.insert(start.day());
            if frequency == Frequency::Yearly && rule.months.is_empty() {
                rule.months.insert(start.month());
            }
        }
        Ok(rule)
    }

    /// Applies one `NAME=VALUE` part. Returns `None` if it is invalid or unsupported.
    fn set(&mut self, part: &str) -> Option<()> {
        let (name, value) = part.split_once('=')?;
        let items = value.split(',');
        match name {
            // The start of the week affects only weekly rules and week numbers.
            "FREQ" | "WKST" => {}
            "INTERVAL" => self.interval = value.parse::<NonZeroU32>().ok()?.get().into(),
            "COUNT" => self.count = Some(value.parse::<usize>().ok().filter(|count| *count > 0)?),
            "UNTIL" => self.until = Some(dates::parse("UNTIL", value).ok()?.date()),
            "BYMONTH" => self.months = items.map(month).collect::<Option<_>>()?,
            "BYMONTHDAY" => self.month_days = items.map(|item| position(item, 31)).collect::<Option<_>>()?,
            "BYDAY" => self.weekdays = items.map(weekday).collect::<Option<_>>()?,
            _ => return None,
        }
        Some(())
    }

    /// Returns whether the rule has neither a count nor a last date.
    pub fn is_endless(&self) -> bool {
        self.count.is_none() && self.until.is_none()
    }

    /// Returns an upper bound on the number of days that [`Rule::repetitions`] tests.
    pub fn days_examined(&self, last_year: i16) -> usize {
        let last_year = self.until.map_or(last_year, |until| until.year().min(last_year));
        usize::try_from(i32::from(last_year) - i32::from(self.start.year()) + 1).unwrap_or(0) * 366
    }

    /// Returns the occurrences after the start, to the end of `last_year`. The start always counts as the first one.
    pub fn repetitions(&self, last_year: i16) -> impl Iterator<Item = Date> {
        dates::starting_at(self.start)
            .skip(1)
            .take_while(move |date| date.year() <= last_year && self.until.is_none_or(|until| *date <= until))
            .filter(move |date| self.matches(*date))
            .take(self.count.map_or(usize::MAX, |count| count - 1))
    }

    fn matches(&self, date: Date) -> bool {
        (self.months.is_empty() || self.months.contains(&date.month()))
            && self.matches_interval(date)
            && self.matches_month_day(date)
            && self.matches_weekday(date)
    }

    fn matches_interval(&self, date: Date) -> bool {
        let years = i64::from(date.year()) - i64::from(self.start.year());
        let periods = match self.frequency {
            Frequency::Yearly => years,
            Frequency::Monthly => years * 12 + i64::from(date.month() - self.start.month()),
        };
        periods % self.interval == 0
    }

    fn matches_month_day(&self, date: Date) -> bool {
        let from_end = date.day() - date.days_in_month() - 1;
        self.month_days.is_empty() || self.month_days.contains(&date.day()) || self.month_days.contains(&from_end)
    }

    fn matches_weekday(&self, date: Date) -> bool {
        let counts_in_year = self.frequency == Frequency::Yearly && self.months.is_empty();
        let day = if counts_in_year { date.day_of_year() } else { i16::from(date.day()) };
        let days = if counts_in_year { date.days_in_year() } else { i16::from(date.days_in_month()) };

        let offset = date.weekday().to_monday_zero_offset();
        let positions = [None, Some((day - 1) / 7 + 1), Some(-((days - day) / 7 + 1))];
        self.weekdays.is_empty() || positions.into_iter().any(|position| self.weekdays.contains(&(offset, position)))
    }
}

fn month(text: &str) -> Option<i8> {
    position(text, 12).filter(|month| *month > 0)
}

/// Parses a position from the start or, if it is negative, from the end.
fn position(text: &str, max: i8) -> Option<i8> {
    text.parse::<i8>().ok().filter(|position| *position != 0 && (-max..=max).contains(position))
}

/// Parses `MO`, `2MO` or `-1MO`.
fn weekday(text: &str) -> Option<(i8, Option<i16>)> {
    let (prefix, offset) =
        WEEKDAYS.into_iter().zip(0_i8..).find_map(|(name, offset)| Some((text.strip_suffix(name)?, offset)))?;
    if prefix.is_empty() {
        return Some((offset, None));
    }

    Some((offset, Some(i16::from(position(prefix, 53)?))))
}
