//! Skips the occurrences at which a calendar is closed.

use std::ops::Range;

use super::periods::first_instant;
use super::rule::Rule;
use crate::calendar::Calendar;
use crate::command::WhenClosed;
use crate::limits::{CLOSED_PERIODS_MAX, HORIZON_MS, SET_TIME_MS_MAX};

const DAY_S: i64 = 24 * 3600;
/// The number of periods that an estimate adds up. It assumes that the rest of its range is alike.
const SAMPLED_PERIODS_MAX: usize = 32;

/// The periods in which a calendar lets a schedule be due: its hours, or its whole working days.
#[derive(Debug, Clone, Copy)]
pub(super) struct Skips<'a> {
    calendar: &'a Calendar,
    tests_hours: bool,
}

impl<'a> Skips<'a> {
    pub fn new(calendar: &'a Calendar, when_closed: WhenClosed) -> Skips<'a> {
        Skips { calendar, tests_hours: when_closed == WhenClosed::Skip }
    }

    /// Returns the first occurrence after `after_ms` that is not skipped. Each step passes a whole closed period. The
    /// search ends after [`CLOSED_PERIODS_MAX`] of them, or [`HORIZON_MS`] after the first occurrence.
    pub fn next_after(self, rule: &Rule, after_ms: u64) -> Option<u64> {
        let mut occurrence_ms = rule.next_after(after_ms)?;
        let last_ms = occurrence_ms.saturating_add(HORIZON_MS);
        for _ in 0..=CLOSED_PERIODS_MAX {
            let start_ms = self.next_start(occurrence_ms)?;
            if start_ms == occurrence_ms {
                return Some(occurrence_ms);
            }
            occurrence_ms = rule.next_after(start_ms - 1).filter(|next_ms| *next_ms <= last_ms)?;
        }
        None
    }

    /// Estimates the total length of the periods within a range.
    pub fn active_ms(self, range_ms: Range<u64>) -> u64 {
        let mut total_ms = 0;
        let mut at_ms = range_ms.start;
        for _ in 0..SAMPLED_PERIODS_MAX {
            let Some(start_ms) = self.next_start(at_ms).filter(|start_ms| *start_ms < range_ms.end) else {
                return total_ms;
            };
            at_ms = self.end_of(start_ms).unwrap_or(u64::MAX).clamp(start_ms + 1, range_ms.end);
            total_ms += at_ms - start_ms;
        }

        let length_ms = u128::from(range_ms.end - range_ms.start);
        u64::try_from(u128::from(total_ms) * length_ms / u128::from(at_ms - range_ms.start)).unwrap_or(u64::MAX)
    }

    /// Returns the first instant of a period at or after `from_ms`.
    fn next_start(self, from_ms: u64) -> Option<u64> {
        if from_ms > SET_TIME_MS_MAX {
            return None;
        }
        if self.tests_hours {
            return self.calendar.local().next_opening(from_ms);
        }

        let day = self.calendar.local().day_of(from_ms);
        if self.calendar.is_working_day(day) {
            return Some(from_ms);
        }
        // A transition can set the clock back across midnight.
        Some(self.start_of_day(self.calendar.next_working_day(day))?.max(from_ms + 1))
    }

    fn end_of(self, start_ms: u64) -> Option<u64> {
        let local = self.calendar.local();
        if self.tests_hours { local.next_closing(start_ms) } else { self.start_of_day(local.day_of(start_ms) + 1) }
    }

    fn start_of_day(self, day: i64) -> Option<u64> {
        u64::try_from(first_instant(self.calendar.zone(), day * DAY_S)? * 1000).ok()
    }
}
