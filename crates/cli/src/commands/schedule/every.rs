//! The value of `--every`: a fixed duration or a calendar interval.

use std::time::Duration;

use anyhow::bail;
use dwell_client::ScheduleDefinition;
use dwell_client::duration::{self, DurationError};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The interval between a schedule's due times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Every {
    Fixed(Duration),
    /// Calendar days if the schedule has a time zone, and otherwise periods of 24 hours.
    Days(u32),
    Months(u32),
}

impl Every {
    /// Parses an interval such as `90m`, `2w`, `1month` or `P1Y6M`.
    pub fn parse(text: &str) -> Result<Every, String> {
        match days_and_months(text.trim()) {
            Some((days, 0)) if days > 0 => Ok(Every::Days(days)),
            Some((0, months)) if months > 0 => Ok(Every::Months(months)),
            Some((1.., 1..)) => Err("must not mix months or years with days or weeks".to_owned()),
            _ => duration::parse(text).map(Every::Fixed).map_err(|error| match error {
                // The usual advice, a number of days, would drift through the month.
                DurationError::AmbiguousUnit | DurationError::CalendarUnit => {
                    "must give months or years as whole numbers, such as 1month or 1y; use `m` for minutes".to_owned()
                }
                error => error.to_string(),
            }),
        }
    }

    /// Returns a definition with this interval. Fails if a time zone would have no effect.
    pub fn definition(self, has_time_zone: bool) -> anyhow::Result<ScheduleDefinition> {
        Ok(match (self, has_time_zone) {
            (Every::Months(months), _) => ScheduleDefinition::every_months(months),
            (Every::Days(days), true) => ScheduleDefinition::every_days(days),
            (Every::Days(days), false) => ScheduleDefinition::every(DAY * days),
            (Every::Fixed(interval), false) => ScheduleDefinition::every(interval),
            (Every::Fixed(_), true) => {
                bail!("`--time-zone` requires `--every` in whole days, weeks, months or years; omit it otherwise")
            }
        })
    }
}

/// Returns the days and months in `text`, or `None` unless it consists of whole calendar units.
fn days_and_months(text: &str) -> Option<(u32, u32)> {
    let iso = text.strip_prefix(['P', 'p']).map(str::to_ascii_uppercase);
    let mut rest = iso.as_deref().unwrap_or(text);
    let mut days = 0_u32;
    let mut months = 0_u32;
    while !rest.is_empty() {
        let (count, tail) = rest.split_at(rest.find(|letter: char| !letter.is_ascii_digit())?);
        let (unit, tail) = tail.split_at(tail.find(|letter: char| letter.is_ascii_digit()).unwrap_or(tail.len()));
        let (total, size) = match (iso.is_some(), unit.trim()) {
            (true, "D") | (false, "d" | "day" | "days") => (&mut days, 1),
            (true, "W") | (false, "w" | "wk" | "wks" | "week" | "weeks") => (&mut days, 7),
            (true, "M") | (false, "mo" | "month" | "months") => (&mut months, 1),
            (true, "Y") | (false, "y" | "yr" | "yrs" | "year" | "years") => (&mut months, 12),
            _ => return None,
        };
        *total = total.checked_add(count.parse::<u32>().ok()?.checked_mul(size)?)?;
        rest = tail;
    }
    Some((days, months))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calendar_units_are_distinguished_from_fixed_durations() {
        for (texts, expected) in [
            (["1month", "1mo", "P1M"], Every::Months(1)),
            (["18 months", "1y 6mo", "P1Y6M"], Every::Months(18)),
            (["14d", "2 weeks", "P2W"], Every::Days(14)),
            (["24h", "1440m", "PT1440M"], Every::Fixed(DAY)),
        ] {
            for text in texts {
                assert_eq!(Every::parse(text), Ok(expected), "{text}");
            }
        }
        assert!(Every::parse("1M").unwrap_err().contains("1month"));
        for text in ["", "P", "5M", "month", "1.5months", "-1month", "P1M1D", "P1MT1H", "4294967295y"] {
            assert!(Every::parse(text).is_err(), "{text}");
        }
    }
}
