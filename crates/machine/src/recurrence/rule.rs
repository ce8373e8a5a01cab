//! The occurrences of a recurrence, before a calendar skips or moves them.

use super::calendar_interval::Series;
use super::cron_rule::CronRule;
use super::periods::first_instant;
use crate::command::{Pattern, Recurrence};
use crate::cron::RecurrenceError;
use crate::limits::{DATES_MAX, INTERVAL_MS_MIN};
use crate::time_zones::TimeZoneDatabase;
use crate::time_zones::zone::Zone;

/// A validated and parsed recurrence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Rule {
    Cron(Box<CronRule>),
    Interval {
        every_ms: u64,
        /// The offset of the due times within the interval, equal to `due_ms % every_ms`.
        phase_ms: u64,
    },
    Dates(Box<[u64]>),
    CalendarInterval(Box<Series>),
}

impl Rule {
    pub fn new(recurrence: &Recurrence, zones: &TimeZoneDatabase) -> Result<Rule, RecurrenceError> {
        let rule = match &recurrence.pattern {
            None => return Err(RecurrenceError::Empty),
            Some(Pattern::Cron(cron)) => Rule::Cron(Box::new(CronRule::new(cron, zones)?)),
            Some(Pattern::Interval(interval)) => {
                let every_ms = interval.every_ms;
                if every_ms < INTERVAL_MS_MIN {
                    return Err(RecurrenceError::IntervalShort { every_ms });
                }
                Rule::Interval { every_ms, phase_ms: interval.anchor_ms % every_ms }
            }
            Some(Pattern::CalendarInterval(interval)) => {
                Rule::CalendarInterval(Box::new(Series::new(interval, zones)?))
            }
            Some(Pattern::Dates(dates)) => Rule::Dates(ascending(&dates.at_ms)?.into()),
        };
        Ok(rule)
    }

    /// Returns the first occurrence strictly after `after_ms`.
    pub fn next_after(&self, after_ms: u64) -> Option<u64> {
        match self {
            Rule::Cron(rule) => rule.next_after(after_ms),
            Rule::Interval { every_ms, phase_ms } => {
                let passed_ms = after_ms % every_ms;
                let left_ms =
                    if *phase_ms > passed_ms { phase_ms - passed_ms } else { every_ms - (passed_ms - phase_ms) };
                after_ms.checked_add(left_ms)
            }
            Rule::CalendarInterval(series) => series.next_after(after_ms),
            Rule::Dates(dates) => dates.get(dates.partition_point(|date| *date <= after_ms)).copied(),
        }
    }

    /// Returns the time zone of a rule that names fixed times of day.
    pub fn fixed_zone(&self) -> Option<&Zone> {
        match self {
            Rule::Cron(rule) => rule.fixed_zone(),
            Rule::CalendarInterval(series) => Some(series.zone()),
            Rule::Interval { .. } | Rule::Dates(_) => None,
        }
    }

    /// Returns the first local time at or after `from_wall_ms` that a rule with a [fixed zone](Self::fixed_zone) names,
    /// even if the clock skips it.
    pub fn first_wall_ms(&self, from_wall_ms: i64) -> Option<i64> {
        match self {
            Rule::Cron(rule) => rule.first_wall_at((from_wall_ms + 999).div_euclid(1000)).map(|wall| wall * 1000),
            Rule::CalendarInterval(series) => series.first_wall_ms(from_wall_ms),
            Rule::Interval { .. } | Rule::Dates(_) => None,
        }
    }

    /// Returns the time from which to resume, given the next occurrence of the same rule under other time zone rules.
    pub fn resumes_after(&self, before: &Rule, occurrence_ms: u64, now_ms: u64) -> u64 {
        match (self, before.fixed_zone()) {
            (Rule::Cron(rule), Some(zone)) => rule.resumes_after(zone, occurrence_ms, now_ms),
            (Rule::CalendarInterval(series), Some(zone)) => series.resumes_after(zone, occurrence_ms).unwrap_or(now_ms),
            _ => now_ms,
        }
    }

    /// Like [`Self::resumes_after`], but for a due time that may have been moved to a date without an occurrence.
    pub fn resumes_at_local_time(&self, before: &Rule, due_ms: u64, now_ms: u64) -> u64 {
        let (Some(old), Some(new)) = (before.fixed_zone(), self.fixed_zone()) else { return now_ms };
        let due = (due_ms / 1000).cast_signed();
        // A due time at the end of a gap stands for the local times in the gap.
        let wall = old.wall_at(due).min(old.wall_at(due - 1) + 1);

        let instant = first_instant(new, wall).and_then(|instant| u64::try_from(instant).ok());
        instant.map_or(now_ms, |instant| (instant * 1000).saturating_sub(1))
    }
}

fn ascending(dates: &[u64]) -> Result<&[u64], RecurrenceError> {
    if dates.is_empty() {
        return Err(RecurrenceError::DatesEmpty);
    }
    if dates.len() > DATES_MAX {
        return Err(RecurrenceError::DatesMany { count: dates.len() });
    }
    match dates.windows(2).position(|pair| pair[0] >= pair[1]) {
        Some(before) => Err(RecurrenceError::DatesUnsorted { index: before + 1 }),
        None => Ok(dates),
    }
}
