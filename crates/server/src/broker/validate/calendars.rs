//! Validation of calendar requests.

use dwell_machine as machine;
use dwell_proto::v1;

use super::calendar_timing::working_delay;
use super::schedules::TIME_ZONE_DEFAULT;
use super::{Checked, invalid, name, text, time, under, within};
use crate::broker::error::Invalid;

/// The maximum number of openings in a preview.
const OPENINGS_MAX: u64 = 100;

/// The question that a preview asks of a calendar.
pub struct CalendarPreview {
    pub start_ms: u64,
    pub delay: machine::WorkingDelay,
    pub openings_max: usize,
}

/// Validates a calendar declaration. Returns the command and the calendar that it declares.
pub fn declare_calendar(
    request: v1::DeclareCalendarRequest,
    zones: &machine::TimeZoneDatabase,
) -> Checked<(machine::DeclareCalendar, machine::Calendar)> {
    let v1::DeclareCalendarRequest { calendar, definition, version } = request;
    name("calendar", &calendar)?;
    let (definition, compiled) = compiled_calendar(definition.unwrap_or_default(), zones)?;
    Ok((machine::DeclareCalendar { calendar, definition, version, owner: String::new() }, compiled))
}

/// Validates a request's `definition`. Returns its normalized and its compiled form.
pub fn compiled_calendar(
    given: v1::CalendarDefinition,
    zones: &machine::TimeZoneDatabase,
) -> Checked<(machine::CalendarDefinition, machine::Calendar)> {
    let weekly = |v1::WeeklyPeriod { days, start, end }| machine::WeeklyPeriod { days, start, end };
    let period = |v1::DatePeriod { start, end }| machine::DatePeriod { start, end };
    let entry = |v1::DateEntry { date, periods, name }| machine::DateEntry {
        date,
        periods: periods.into_iter().map(period).collect(),
        name,
    };
    let mut definition = machine::CalendarDefinition {
        time_zone: if given.time_zone.is_empty() { TIME_ZONE_DEFAULT.to_owned() } else { given.time_zone },
        weekly: given.weekly.into_iter().map(weekly).collect(),
        dates: given.dates.into_iter().map(entry).collect(),
        last_year_covered: given.last_year_covered,
    };

    // An error names the position of an entry in the request, so sorting must come later.
    let compiled = machine::Calendar::new(&definition, zones);
    let compiled =
        under("definition", compiled.map_err(|error| Invalid { field: error.field, problem: error.problem }))?;
    definition.normalize();
    Ok((definition, compiled))
}

/// Validates a request to preview a calendar, except for the contents of its `definition`.
pub fn preview_calendar(request: &v1::PreviewCalendarRequest, now_ms: u64) -> Checked<CalendarPreview> {
    if request.definition.is_none() {
        name("calendar", &request.calendar)?;
    } else if !request.calendar.is_empty() {
        return invalid("definition", "cannot be combined with `calendar`; set only one of them");
    }
    text("time_zone", &request.time_zone)?;

    Ok(CalendarPreview {
        start_ms: request.start_at_ms.map_or(Ok(now_ms), |at_ms| time("start_at_ms", at_ms, now_ms))?,
        delay: working_delay(request.working_time_ms, request.working_days)?,
        openings_max: within("next_max", request.next_max.into(), 0, OPENINGS_MAX)? as usize,
    })
}
