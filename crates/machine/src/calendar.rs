//! The arithmetic of calendars: opening hours, working time and working days.
//!
//! A [`Calendar`] is a validated and compiled [`CalendarDefinition`]. It answers questions about dates, and its
//! [`ZonedCalendar`] answers those about instants. No answer allocates, reads a clock or walks from day to day.
//!
//! # Rules
//!
//! - A period includes its opening time and excludes its closing time.
//! - A date entry replaces exactly 00:00 to 24:00. The rest of an overnight period on the dates around it stays open.
//! - A working day is a date on which a period starts.
//! - Working time is elapsed time, so a repeated hour counts twice and a skipped hour does not count.
//! - As in cron, a skipped local time means the end of the gap, and a repeated one means its first occurrence.
//!
//! A `day` is a local date, as the number of days since 1970-01-01.

mod error;
mod tally;
mod hours;
mod parse;
mod zoned;
#[cfg(test)]
mod tests;

use crate::command::{CalendarDefinition, ImportedDates};
use crate::limits::COVERAGE_WARNING_MS;
use crate::time_zones::TimeZoneDatabase;
use crate::time_zones::zone::Zone;
use hours::DAY_MS;
use parse::Rules;

pub use error::{CalendarError, CoverageWarning, InvalidCalendar};
pub use zoned::{WorkingDelay, ZonedCalendar};

/// A validated and compiled calendar.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Calendar {
    zone: Zone,
    rules: Rules,
    last_year_covered: u32,
}

impl Calendar {
    /// Validates and compiles a definition. Its time zone is resolved in `zones`.
    ///
    /// # Errors
    /// Returns the first invalid field. A calendar must have weekly hours, so that it always opens again.
    pub fn new(definition: &CalendarDefinition, zones: &TimeZoneDatabase) -> Result<Calendar, InvalidCalendar> {
        let zone = parse::zone(&definition.time_zone, zones)?.clone();
        let rules = parse::rules(definition)?;
        let last_year_covered = parse::last_year_covered(definition.last_year_covered)?;
        Ok(Calendar { zone, rules, last_year_covered })
    }

    /// Validates imported dates, including those that a declaration overrides.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn check_imported(imported: &ImportedDates) -> Result<(), InvalidCalendar> {
        parse::dates(&imported.dates)?;
        parse::last_year_covered(imported.last_year_covered).map(drop)
    }

    /// Returns the calendar in its own time zone.
    pub fn local(&self) -> ZonedCalendar<'_> {
        ZonedCalendar::new(&self.rules, &self.zone)
    }

    /// Returns the calendar with its hours and dates in another time zone, or in its own if `time_zone` is empty.
    ///
    /// # Errors
    /// Fails if `zones` has no such time zone.
    pub fn in_zone<'a>(
        &'a self,
        time_zone: &str,
        zones: &'a TimeZoneDatabase,
    ) -> Result<ZonedCalendar<'a>, CalendarError> {
        if time_zone.is_empty() {
            return Ok(self.local());
        }

        let zone = zones.zone(time_zone).ok_or_else(|| CalendarError::TimeZone { name: time_zone.to_owned() })?;
        Ok(ZonedCalendar::new(&self.rules, zone))
    }

    pub(crate) fn zone(&self) -> &Zone {
        &self.zone
    }

    /// Returns whether a weekly period runs past midnight. Such a calendar cannot count working days.
    pub fn has_overnight_period(&self) -> bool {
        self.rules.has_overnight_period
    }

    /// Returns whether a period starts on `day`.
    pub fn is_working_day(&self, day: i64) -> bool {
        self.rules.working_days.before(day + 1) > self.rules.working_days.before(day)
    }

    /// Returns the first working day after `day`.
    pub fn next_working_day(&self, day: i64) -> i64 {
        self.rules.working_day_from(day + 1, 0)
    }

    /// Returns the last working day before `day`.
    pub fn previous_working_day(&self, day: i64) -> i64 {
        self.rules.working_day_from(day, -1)
    }

    /// Returns a warning if the date entries have run out, or will within [`COVERAGE_WARNING_MS`].
    pub fn coverage_warning(&self, now_ms: u64) -> Option<CoverageWarning> {
        let year = self.last_year_covered;
        if year == 0 {
            return None;
        }

        let last_day = parse::day_of(year, 12, 31)?;
        let days_left = last_day - self.local().day_of(now_ms);
        (days_left < COVERAGE_WARNING_MS.cast_signed() / DAY_MS)
            .then_some(CoverageWarning { year, has_ended: days_left < 0 })
    }
}
