//! The JSON form of a calendar's definition.

use dwell_proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::common::convert_all;
use crate::json::{ProtoEnum as _, list, list_up_to, present, proto_enum};

const DATES_MAX: usize = 2000;

proto_enum! {
    /// A day of the week.
    Weekday
}

/// The times at which a calendar is open. A period includes its opening time and excludes its closing time.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({
    "time_zone": "Europe/Berlin",
    "weekly": [{"days": ["monday", "tuesday", "wednesday", "thursday", "friday"], "start": "09:00", "end": "17:00"}],
    "dates": [{"date": "2027-12-24", "name": "Christmas Eve"}]
}))]
pub struct CalendarDefinition {
    /// The IANA time zone. Defaults to UTC.
    time_zone: Option<String>,
    /// The periods of a normal week. They may overlap.
    #[serde(deserialize_with = "list")]
    #[schema(min_items = 1, max_items = 50)]
    weekly: Vec<WeeklyPeriod>,
    /// The dates that have other hours: holidays, half days and extra working days. Each may appear once.
    #[serde(default, deserialize_with = "list_up_to::<DATES_MAX, _, _>")]
    #[schema(max_items = 2000)]
    dates: Vec<DateEntry>,
    /// The last year for which `dates` is complete. The calendar has a warning from 90 days before that year ends.
    last_year_covered: Option<u32>,
}

impl From<CalendarDefinition> for v1::CalendarDefinition {
    fn from(json: CalendarDefinition) -> Self {
        Self {
            time_zone: json.time_zone.unwrap_or_default(),
            weekly: convert_all(json.weekly),
            dates: convert_all(json.dates),
            last_year_covered: json.last_year_covered.unwrap_or_default(),
        }
    }
}

impl From<v1::CalendarDefinition> for CalendarDefinition {
    fn from(proto: v1::CalendarDefinition) -> Self {
        Self {
            time_zone: present(proto.time_zone),
            weekly: convert_all(proto.weekly),
            dates: convert_all(proto.dates),
            last_year_covered: present(proto.last_year_covered),
        }
    }
}

/// A period that starts on the same days of every week.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct WeeklyPeriod {
    /// The days on which the period starts.
    #[serde(deserialize_with = "list")]
    #[schema(min_items = 1)]
    days: Vec<Weekday>,
    /// The opening time, as `HH:MM`.
    start: String,
    /// The closing time, as `HH:MM` up to `24:00`. If it is before `start`, the period ends on the next day.
    end: String,
}

impl From<WeeklyPeriod> for v1::WeeklyPeriod {
    fn from(WeeklyPeriod { days, start, end }: WeeklyPeriod) -> Self {
        Self { days: days.into_iter().map(Weekday::to_proto).collect(), start, end }
    }
}

impl From<v1::WeeklyPeriod> for WeeklyPeriod {
    fn from(v1::WeeklyPeriod { days, start, end }: v1::WeeklyPeriod) -> Self {
        Self { days: days.into_iter().filter_map(Weekday::from_proto).collect(), start, end }
    }
}

/// The hours of one date. They replace the weekly hours from 00:00 to 24:00.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DateEntry {
    /// The date, as `YYYY-MM-DD`.
    date: String,
    /// The open periods. If there are none, the calendar is closed all day.
    #[serde(default, deserialize_with = "list")]
    #[schema(max_items = 8)]
    periods: Vec<DatePeriod>,
    /// A label for people, such as the name of the holiday.
    name: Option<String>,
}

impl From<DateEntry> for v1::DateEntry {
    fn from(DateEntry { date, periods, name }: DateEntry) -> Self {
        Self { date, periods: convert_all(periods), name: name.unwrap_or_default() }
    }
}

impl From<v1::DateEntry> for DateEntry {
    fn from(v1::DateEntry { date, periods, name }: v1::DateEntry) -> Self {
        Self { date, periods: convert_all(periods), name: present(name) }
    }
}

/// A period within one date.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DatePeriod {
    /// The opening time, as `HH:MM`.
    start: String,
    /// The closing time, as `HH:MM`, after `start` and up to `24:00`.
    end: String,
}

impl From<DatePeriod> for v1::DatePeriod {
    fn from(DatePeriod { start, end }: DatePeriod) -> Self {
        Self { start, end }
    }
}

impl From<v1::DatePeriod> for DatePeriod {
    fn from(v1::DatePeriod { start, end }: v1::DatePeriod) -> Self {
        Self { start, end }
    }
}
