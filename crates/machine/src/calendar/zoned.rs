//! The arithmetic of a calendar on instants.
//!
//! A repeated local time means its first occurrence. The calendar therefore follows a clock that never runs backward:
//! during a repeated interval, it stays at the latest local time that it has reached.

use super::error::CalendarError;
use super::hours::{DAY_MS, Hours};
use super::parse::Rules;
use crate::limits::{HORIZON_MS, SET_TIME_MS_MAX};
use crate::time_zones::zone::{Occurrence, Zone};

/// A delay that a calendar counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkingDelay {
    /// Open time, in milliseconds. A delay of 0 ends at the next opening.
    TimeMs(u64),
    /// Working days.
    Days(u32),
}

/// A calendar in a time zone. Instants are milliseconds since the Unix epoch.
///
/// Every search ends [`HORIZON_MS`] after its start, and takes a step or two for each of the zone's transitions until
/// then.
#[derive(Debug, Clone, Copy)]
pub struct ZonedCalendar<'a> {
    rules: &'a Rules,
    zone: &'a Zone,
}

/// The state of the calendar's clock at an instant.
enum Reading {
    Running { wall_ms: i64 },
    Stopped { wall_ms: i64, until_ms: i64 },
}

impl<'a> ZonedCalendar<'a> {
    pub(super) fn new(rules: &'a Rules, zone: &'a Zone) -> ZonedCalendar<'a> {
        ZonedCalendar { rules, zone }
    }

    /// Returns whether the calendar is open at an instant.
    pub fn is_open(self, at_ms: u64) -> bool {
        match self.read_clock(instant(at_ms)) {
            Some(Reading::Running { wall_ms } | Reading::Stopped { wall_ms, .. }) => self.rules.open.contains(wall_ms),
            None => false,
        }
    }

    /// Returns the first open instant at or after `from_ms`, or `None` if there is none within the horizon.
    pub fn next_opening(self, from_ms: u64) -> Option<u64> {
        self.advance(&self.rules.open, from_ms, 0)
    }

    /// Returns the first closed instant at or after `from_ms`, or `None` if there is none within the horizon.
    pub fn next_closing(self, from_ms: u64) -> Option<u64> {
        self.advance(&self.rules.closed, from_ms, 0)
    }

    /// Returns the open instant at which a delay from `from_ms` ends.
    ///
    /// Working time that ends at a closing time ends at the next opening. To add working days, the calendar moves to the
    /// next opening, counts the days, keeps the local time, and moves to the next opening again.
    ///
    /// # Errors
    /// Fails if the result is beyond the horizon, or if days are counted in a calendar with an overnight period.
    pub fn add_delay(self, from_ms: u64, delay: WorkingDelay) -> Result<u64, CalendarError> {
        let due_ms = match delay {
            WorkingDelay::TimeMs(duration_ms) => self.advance(&self.rules.open, from_ms, duration_ms),
            WorkingDelay::Days(_) if self.rules.has_overnight_period => return Err(CalendarError::OvernightDays),
            WorkingDelay::Days(days) => self.add_days(from_ms, days),
        };
        due_ms.ok_or(CalendarError::TooFar)
    }

    /// Returns the local date of an instant, in days since 1970-01-01.
    pub fn day_of(self, at_ms: u64) -> i64 {
        self.wall_ms(instant(at_ms)).div_euclid(DAY_MS)
    }

    /// Returns the instant on `day` that has the local time of `at_ms`, or `None` if it is outside the years 1970 to 9999.
    pub fn same_time_on(self, day: i64, at_ms: u64) -> Option<u64> {
        let time_ms = self.wall_ms(instant(at_ms)).rem_euclid(DAY_MS);
        let moved_ms = match self.zone.when(day.checked_mul(DAY_MS / 1000)?.checked_add(time_ms / 1000)?)? {
            Occurrence::Once(first) | Occurrence::Twice { first, .. } => first * 1000 + time_ms % 1000,
            Occurrence::Skipped { end } => end * 1000,
        };
        u64::try_from(moved_ms).ok()
    }

    fn add_days(self, from_ms: u64, days: u32) -> Option<u64> {
        let start_ms = self.next_opening(from_ms)?;
        if days == 0 {
            return Some(start_ms);
        }

        let day = self.rules.working_day_from(self.day_of(start_ms) + 1, i64::from(days) - 1);
        let due_ms = self.next_opening(self.same_time_on(day, start_ms)?.max(start_ms))?;
        (due_ms - from_ms <= HORIZON_MS).then_some(due_ms)
    }

    /// Returns the instant within `hours` before which `duration_ms` of them have elapsed since `from_ms`.
    fn advance(self, hours: &Hours, from_ms: u64, duration_ms: u64) -> Option<u64> {
        if from_ms > SET_TIME_MS_MAX || duration_ms > HORIZON_MS {
            return None;
        }

        let mut at_ms = from_ms.cast_signed();
        let mut left_ms = duration_ms.cast_signed();
        let last_ms = at_ms + HORIZON_MS.cast_signed();
        let result = |due_ms: i64| (due_ms <= last_ms).then_some(due_ms.cast_unsigned());

        while at_ms <= last_ms {
            match self.read_clock(at_ms)? {
                Reading::Running { wall_ms } => {
                    // Until the next transition, local time and elapsed time advance together.
                    let until_ms = self.zone.next_transition(at_ms / 1000).map_or(last_ms + 1, |next| next * 1000);
                    let until_wall_ms = wall_ms + (until_ms - at_ms);
                    let total_ms = hours.total_before(wall_ms) + left_ms;
                    if let Some(due_wall_ms) = hours.wall_at_total(total_ms)
                        && due_wall_ms < until_wall_ms
                    {
                        return result(at_ms + (due_wall_ms - wall_ms));
                    }

                    left_ms = total_ms - hours.total_before(until_wall_ms);
                    at_ms = until_ms;
                }
                Reading::Stopped { wall_ms, until_ms } => {
                    let counted_ms = if hours.contains(wall_ms) { until_ms - at_ms } else { 0 };
                    if left_ms < counted_ms {
                        return result(at_ms + left_ms);
                    }

                    left_ms -= counted_ms;
                    at_ms = until_ms;
                }
            }
        }
        None
    }

    /// Reads the calendar's clock. Returns `None` after the year 9999.
    fn read_clock(self, at_ms: i64) -> Option<Reading> {
        let wall_ms = self.wall_ms(at_ms);
        match self.zone.when(wall_ms.div_euclid(1000))? {
            Occurrence::Twice { first, again } if again == at_ms / 1000 => {
                let transition = self.zone.change_between(first, again);
                let latest_wall = self.zone.wall_at(transition - 1);
                Some(Reading::Stopped { wall_ms: latest_wall * 1000, until_ms: (transition + (again - first)) * 1000 })
            }
            _ => Some(Reading::Running { wall_ms }),
        }
    }

    fn wall_ms(self, at_ms: i64) -> i64 {
        at_ms + self.zone.offset_at(at_ms / 1000) * 1000
    }
}

/// Converts an instant to a signed number that is small enough for any arithmetic here.
fn instant(at_ms: u64) -> i64 {
    at_ms.min(SET_TIME_MS_MAX).cast_signed()
}
