//! The times at which a queue delivers.

use std::ops::Range;

use super::calendars::Calendars;
use crate::calendar::ZonedCalendar;
use crate::command::QueueSettings;

/// The times that a queue's calendar and the end of its pause leave open. A pause without an end is not considered.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OpeningHours<'a> {
    calendar: Option<ZonedCalendar<'a>>,
    not_before_ms: u64,
}

impl<'a> OpeningHours<'a> {
    pub fn new(settings: &QueueSettings, calendars: &'a Calendars) -> OpeningHours<'a> {
        let calendar = calendars.find(&settings.calendar).map(|calendar| calendar.local());
        OpeningHours { calendar, not_before_ms: settings.paused_until_ms }
    }

    /// Returns these hours without the time before `at_ms`.
    pub fn not_before(self, at_ms: u64) -> OpeningHours<'a> {
        OpeningHours { not_before_ms: self.not_before_ms.max(at_ms), ..self }
    }

    /// Returns whether nothing restricts the time from `from_ms` on.
    pub fn is_always_open(self, from_ms: u64) -> bool {
        self.calendar.is_none() && self.not_before_ms <= from_ms
    }

    /// Returns the first open instant at or after `from_ms`, or `None` if there is none within the calendar's horizon.
    pub fn next_opening(self, from_ms: u64) -> Option<u64> {
        let from_ms = from_ms.max(self.not_before_ms);
        self.calendar.map_or(Some(from_ms), |calendar| calendar.next_opening(from_ms))
    }

    /// Returns the end of the open period that contains `open_ms`, or `None` if there is none within the horizon.
    pub fn next_closing(self, open_ms: u64) -> Option<u64> {
        self.calendar?.next_closing(open_ms)
    }

    /// Shortens a look-ahead period, whose end is inclusive, to its last open instant. Returns `None` if it has none.
    pub fn open_within(self, now_ms: u64, period_ms: u64) -> Option<u64> {
        if self.is_always_open(now_ms) {
            return Some(period_ms);
        }

        let end_ms = self.open_until(now_ms..now_ms.saturating_add(period_ms).saturating_add(1))?;
        Some(end_ms - 1 - now_ms)
    }

    /// Returns the exclusive end of the last open time in a range, or `None` if all of it is closed. Work can start
    /// before the end of the range exactly if it is due before that time.
    pub fn open_until(self, range_ms: Range<u64>) -> Option<u64> {
        let first_opening = |from_ms: u64, until_ms: u64| self.next_opening(from_ms).filter(|at_ms| *at_ms < until_ms);
        let mut end_ms = None;
        let mut closed_from_ms = range_ms.end;

        // Each round halves the time that is left to search.
        while let Some(first_ms) = first_opening(end_ms.unwrap_or(range_ms.start), closed_from_ms) {
            let middle_ms = first_ms.midpoint(closed_from_ms);
            let later_ms = first_opening(middle_ms, closed_from_ms);
            if later_ms.is_none() {
                closed_from_ms = middle_ms;
            }

            let closing_ms = self.next_closing(later_ms.unwrap_or(first_ms));
            end_ms = Some(closing_ms.unwrap_or(u64::MAX).min(range_ms.end));
        }
        end_ms
    }
}
