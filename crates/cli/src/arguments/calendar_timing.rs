//! Options that let a calendar compute a message's due time.

use std::time::Duration;

use clap::Args;
use dwell_client::CalendarTiming;

use super::time::LocalZone;
use crate::time::parse_duration;

/// The calendar of a published or rescheduled message.
#[derive(Debug, Args)]
pub struct CalendarTimingArguments {
    /// Move the due time to the next time at which this calendar is open
    ///
    /// The calendar starts from --delay, --due-at or now. If --time-zone is set, it replaces the calendar's zone.
    #[arg(long, value_name = "NAME")]
    calendar: Option<String>,
    /// Delay that counts only the time during which the calendar is open, such as 4h
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, requires = "calendar")]
    working_time: Option<Duration>,
    /// Delay in working days of the calendar
    #[arg(long, value_name = "DAYS", requires = "calendar", conflicts_with = "working_time")]
    working_days: Option<u32>,
}

impl CalendarTimingArguments {
    /// Returns the calendar, if one is named. This machine's zone never replaces the calendar's.
    pub fn timing(&self, zone: LocalZone<'_>) -> Option<CalendarTiming> {
        Some(CalendarTiming {
            name: self.calendar.clone()?,
            time_zone: zone.name.unwrap_or_default().to_owned(),
            working_time_ms: self.working_time.unwrap_or_default().as_millis().try_into().unwrap_or(i64::MAX),
            working_days: self.working_days.unwrap_or_default(),
        })
    }
}
