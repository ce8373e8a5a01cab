//! Options that define when a calendar is open.

use clap::Args;
use dwell_client::CalendarDefinition;

use super::dates::Dates;
use super::hours::Weekly;

#[derive(Debug, Args)]
pub struct DefinitionArguments {
    /// Hours of a normal week, such as mon-fri=09:00-17:00 or sat,sun=10:00-12:00,14:00-18:00 (repeatable)
    ///
    /// The closing time itself is closed. A whole day is 00:00-24:00, and 22:00-06:00 ends on the next day.
    #[arg(long, value_name = "DAYS=HOURS")]
    weekly: Vec<Weekly>,
    /// Time zone of the hours and dates, such as Europe/Vienna [default: UTC]
    // This has the ID of the global option, so both get the same value.
    #[arg(long, value_name = "ZONE")]
    pub time_zone: Option<String>,
    /// Close on a date or a range of dates, such as 2027-05-01 or '2027-12-24..2027-12-26 Christmas' (repeatable)
    #[arg(long, value_name = "DATES", value_parser = Dates::closed)]
    closed: Vec<Dates>,
    /// Give a date or a range other hours, such as '2027-12-31=09:00-12:00 Half day' (repeatable)
    #[arg(long, value_name = "DATES=HOURS", value_parser = Dates::open)]
    date: Vec<Dates>,
    /// Last year for which the dates are complete; the calendar has a warning from 90 days before it ends
    #[arg(long, value_name = "YEAR")]
    last_year_covered: Option<u32>,
}

impl DefinitionArguments {
    pub fn definition(&self) -> CalendarDefinition {
        CalendarDefinition {
            time_zone: self.time_zone.clone().unwrap_or_default(),
            weekly: self.weekly.iter().flat_map(|weekly| weekly.0.clone()).collect(),
            dates: self.closed.iter().chain(&self.date).flat_map(|dates| dates.0.clone()).collect(),
            last_year_covered: self.last_year_covered.unwrap_or(0),
        }
    }
}
