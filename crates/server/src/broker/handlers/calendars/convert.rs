//! Converts calendars and their previews to their API form.

use dwell_machine::{
    Calendar, CalendarDefinition, CalendarError, DateEntry, DatePeriod, ImportedDates, StoredCalendar,
    TimeZoneDatabase, WeeklyPeriod, WorkingDelay,
};
use dwell_proto::v1;

use crate::broker::convert::signed;
use crate::broker::error::Invalid;
use crate::broker::validate::CalendarPreview;

pub(super) fn calendar_to_proto(stored: &StoredCalendar, now_ms: u64) -> v1::Calendar {
    let StoredCalendar { record, compiled } = stored;
    let local = compiled.local();
    let open = local.is_open(now_ms);
    let change_ms = if open { local.next_closing(now_ms) } else { local.next_opening(now_ms) };
    v1::Calendar {
        name: record.name.clone(),
        definition: Some(definition_to_proto(record.definition.clone())),
        version: record.version,
        owner: record.owner.clone(),
        created_at_ms: signed(record.created_at_ms),
        updated_at_ms: signed(record.updated_at_ms),
        open,
        changes_at_ms: change_ms.map_or(0, signed),
        warnings: warnings_of(compiled, now_ms),
        imported: record.imported().cloned().map(imported_to_proto),
        declaration: record.import.as_ref().map(|import| definition_to_proto(import.declaration.clone())),
    }
}

pub(super) fn warnings_of(calendar: &Calendar, at_ms: u64) -> Vec<String> {
    calendar.coverage_warning(at_ms).iter().map(ToString::to_string).collect()
}

/// Evaluates a calendar in the recipient's `time_zone`, or in its own if that is empty.
pub(super) fn preview_of(
    definition: &CalendarDefinition,
    calendar: &Calendar,
    time_zone: &str,
    zones: &TimeZoneDatabase,
    preview: &CalendarPreview,
) -> Result<v1::PreviewCalendarResponse, Invalid> {
    let time_zone = if time_zone.is_empty() { definition.time_zone.as_str() } else { time_zone };
    let zoned = calendar.in_zone(time_zone, zones).map_err(|error| invalid("time_zone", &error))?;
    let with_offset = |at_ms: u64| {
        let offset_s = zones.offset_s(time_zone, at_ms).and_then(|offset_s| i32::try_from(offset_s).ok());
        v1::DueTime { at_ms: signed(at_ms), utc_offset_seconds: offset_s.unwrap_or(0) }
    };

    let delay_field = match preview.delay {
        WorkingDelay::TimeMs(_) => "working_time_ms",
        WorkingDelay::Days(_) => "working_days",
    };
    let due_ms = zoned.add_delay(preview.start_ms, preview.delay).map_err(|error| invalid(delay_field, &error))?;

    let opening_from =
        |from_ms: u64| zoned.next_opening(from_ms).map(|start_ms| (start_ms, zoned.next_closing(start_ms)));
    let openings = std::iter::successors(opening_from(preview.start_ms), |(_, end_ms)| opening_from((*end_ms)?))
        .take(preview.openings_max)
        .map(|(start_ms, end_ms)| v1::Opening { start: Some(with_offset(start_ms)), end: end_ms.map(with_offset) })
        .collect();

    Ok(v1::PreviewCalendarResponse {
        time_zone: time_zone.to_owned(),
        open: zoned.is_open(preview.start_ms),
        openings,
        due: Some(with_offset(due_ms)),
        definition: Some(definition_to_proto(definition.clone())),
        warnings: warnings_of(calendar, due_ms),
    })
}

fn invalid(field: &str, error: &CalendarError) -> Invalid {
    Invalid { field: field.to_owned(), problem: format!("is invalid: {error}") }
}

fn definition_to_proto(definition: CalendarDefinition) -> v1::CalendarDefinition {
    let weekly = |WeeklyPeriod { days, start, end }| v1::WeeklyPeriod { days, start, end };
    v1::CalendarDefinition {
        time_zone: definition.time_zone,
        weekly: definition.weekly.into_iter().map(weekly).collect(),
        dates: definition.dates.into_iter().map(entry_to_proto).collect(),
        last_year_covered: definition.last_year_covered,
    }
}

fn imported_to_proto(ImportedDates { dates, last_year_covered, version }: ImportedDates) -> v1::ImportedDates {
    v1::ImportedDates { dates: dates.into_iter().map(entry_to_proto).collect(), last_year_covered, version }
}

fn entry_to_proto(DateEntry { date, periods, name }: DateEntry) -> v1::DateEntry {
    let period = |DatePeriod { start, end }| v1::DatePeriod { start, end };
    v1::DateEntry { date, periods: periods.into_iter().map(period).collect(), name }
}
