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

/// Validates a calendar declaration.
pub fn declare_calendar(
    request: v1::DeclareCalendarRequest,
    zones: &machine::TimeZoneDatabase,
) -> Checked<machine::DeclareCalendar> {
    let v1::DeclareCalendarRequest { calendar, definition, version } = request;
    name("calendar", &calendar)?;
    let (definition, _) = compiled_calendar(definition.unwrap_or_default(), zones)?;
    Ok(machine::DeclareCalendar { calendar, definition, version, owner: String::new() })
}

/// Validates an import of dates.
pub fn import_dates(request: v1::ImportDatesRequest) -> Checked<machine::ImportDates> {
    let v1::ImportDatesRequest { calendar, imported } = request;
    name("calendar", &calendar)?;
    let v1::ImportedDates { dates, last_year_covered, version } = imported.unwrap_or_default();
    within("imported.version", version.into(), 1, u32::MAX.into())?;

    let dates = dates.into_iter().map(date_entry).collect();
    let mut imported = machine::ImportedDates { dates, last_year_covered, version };
    under("imported", machine::Calendar::check_imported(&imported).map_err(invalid_field))?;
    imported.dates.sort();
    Ok(machine::ImportDates { calendar, imported })
}

fn date_entry(v1::DateEntry { date, periods, name }: v1::DateEntry) -> machine::DateEntry {
    let period = |v1::DatePeriod { start, end }| machine::DatePeriod { start, end };
    machine::DateEntry { date, periods: periods.into_iter().map(period).collect(), name }
}

fn invalid_field(machine::InvalidCalendar { field, problem }: machine::InvalidCalendar) -> Invalid {
    Invalid { field, problem }
}

/// Validates a request's `definition`. Returns its normalized and its compiled form.
pub fn compiled_calendar(
    given: v1::CalendarDefinition,
    zones: &machine::TimeZoneDatabase,
) -> Checked<(machine::CalendarDefinition, machine::Calendar)> {
    let weekly = |v1::WeeklyPeriod { days, start, end }| machine::WeeklyPeriod { days, start, end };
    let mut definition = machine::CalendarDefinition {
        time_zone: if given.time_zone.is_empty() { TIME_ZONE_DEFAULT.to_owned() } else { given.time_zone },
        weekly: given.weekly.into_iter().map(weekly).collect(),
        dates: given.dates.into_iter().map(date_entry).collect(),
        last_year_covered: given.last_year_covered,
    };

    // An error names the position of an entry in the request, so sorting must come later.
    let compiled = under("definition", machine::Calendar::new(&definition, zones).map_err(invalid_field))?;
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
