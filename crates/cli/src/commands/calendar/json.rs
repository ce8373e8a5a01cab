//! The JSON form of calendars.

use dwell_client::{Calendar, CalendarDefinition, CalendarPreview, CalendarReport, DateEntry, DueTime, WeeklyPeriod};
use serde_json::{Value, json};

use super::hours::weekday_name;
use crate::output::{add_fields, json_fields};
use crate::time::format_time_ms;

pub fn calendar(calendar: &Calendar) -> Value {
    json_fields!(calendar => name, version, open, warnings;
        "definition": calendar.definition.as_ref().map(definition),
        "owner": (!calendar.owner.is_empty()).then_some(&calendar.owner),
        "created_at": format_time_ms(calendar.created_at_ms),
        "updated_at": format_time_ms(calendar.updated_at_ms),
        "changes_at": (calendar.changes_at_ms != 0).then(|| format_time_ms(calendar.changes_at_ms))
    )
}

pub fn report(report: &CalendarReport) -> Value {
    let mut value = calendar(&report.calendar.clone().unwrap_or_default());
    add_fields!(value, report => queues, schedules);
    value
}

pub fn preview(preview: &CalendarPreview) -> Value {
    let openings = preview.openings.iter();
    let openings = openings.map(|opening| json!({ "start": opening.start.map(time), "end": opening.end.map(time) }));

    json_fields!(preview => time_zone, open, warnings;
        "openings": openings.collect::<Value>(),
        "due": preview.due.map(time),
        "definition": preview.definition.as_ref().map(definition)
    )
}

pub fn date_entry(entry: &DateEntry) -> Value {
    let periods: Value = entry.periods.iter().map(|period| json_fields!(period => start, end)).collect();
    json_fields!(entry => date, name; "periods": periods)
}

fn definition(definition: &CalendarDefinition) -> Value {
    json_fields!(definition => time_zone;
        "weekly": definition.weekly.iter().map(weekly_period).collect::<Value>(),
        "dates": definition.dates.iter().map(date_entry).collect::<Value>(),
        "last_year_covered": (definition.last_year_covered != 0).then_some(definition.last_year_covered)
    )
}

fn weekly_period(period: &WeeklyPeriod) -> Value {
    let days: Vec<&str> = period.days.iter().copied().map(weekday_name).collect();
    json_fields!(period => start, end; "days": days)
}

fn time(time: DueTime) -> Value {
    json_fields!(time => utc_offset_seconds; "at": format_time_ms(time.at_ms))
}
