//! Table and JSON output for calendars.

use dwell_client::{Calendar, CalendarReport, DateEntry, Declared};
use dwell_http::resources;
use jiff::civil::Date;
use serde_json::{Value, json};

use super::hours::{hours_text, weekday_name, weekly_text};
use crate::output::{self, Listed, OutputFormat};
use crate::time::format_time_ms;

impl Listed<6> for Calendar {
    const COLUMNS: [&str; 6] = ["calendar", "time zone", "weekly", "dates", "status", "warnings"];
    const EMPTY: &str = "no calendars; see `dwell calendar declare --help` to create one";

    fn row(&self) -> [String; 6] {
        let definition = self.definition.clone().unwrap_or_default();
        [
            self.name.clone(),
            definition.time_zone,
            weekly_text(&definition.weekly),
            definition.dates.len().to_string(),
            status(self),
            self.warnings.join("; "),
        ]
    }

    fn to_json(&self) -> Value {
        json!(resources::Calendar::from(self.clone()))
    }
}

fn status(calendar: &Calendar) -> String {
    let state = if calendar.open { "open" } else { "closed" };
    match calendar.changes_at_ms {
        0 => state.to_owned(),
        at_ms => format!("{state} until {}", format_time_ms(at_ms)),
    }
}

pub fn print_declared(format: OutputFormat, calendar: &str, declared: &Declared) -> anyhow::Result<()> {
    let state = if declared.created {
        "created"
    } else if declared.updated {
        "updated"
    } else if declared.superseded {
        "unchanged, because it has a higher version"
    } else {
        "already exists with the same definition"
    };

    let value = output::json_fields!(declared => created, updated, superseded; "calendar": calendar);
    output::print_declared(format, &format!("calendar {calendar}: {state}"), value, &declared.warnings)
}

pub fn print_report(format: OutputFormat, report: &CalendarReport) -> anyhow::Result<()> {
    if format == OutputFormat::Json {
        return output::line(json!(resources::CalendarDetails::from(report.clone())));
    }

    let calendar = report.calendar.clone().unwrap_or_default();
    let definition = calendar.definition.clone().unwrap_or_default();
    let nonzero = |number: u32| if number == 0 { String::new() } else { number.to_string() };
    let mut rows = vec![
        ("calendar", calendar.name.clone()),
        ("status", status(&calendar)),
        ("time zone", definition.time_zone.clone()),
        ("weekly", weekly_text(&definition.weekly)),
        ("last year covered", nonzero(definition.last_year_covered)),
        ("imported dates", calendar.imported.as_ref().map(|it| it.dates.len().to_string()).unwrap_or_default()),
        ("queues", report.queues.join(", ")),
        ("schedules", report.schedules.join(", ")),
        ("version", nonzero(calendar.version)),
        ("declared by", calendar.owner.clone()),
        ("created", format_time_ms(calendar.created_at_ms)),
        ("updated", format_time_ms(calendar.updated_at_ms)),
    ];
    rows.retain(|(_, value)| !value.is_empty());
    output::rows(&rows)?;

    if !definition.dates.is_empty() {
        output::line(format!("\n{}", dates_table(&definition.dates)))?;
    }
    // Warnings come last, so that a long list of dates does not scroll them away.
    calendar.warnings.iter().try_for_each(|warning| output::line(format!("\nwarning: {warning}")))
}

pub fn dates_table(entries: &[DateEntry]) -> output::Table {
    let mut table = output::table(&["date", "day", "hours", "name"]);
    for entry in entries {
        let weekday = entry.date.parse::<Date>().map_or(0, |date| date.weekday().to_monday_one_offset());
        let day = weekday_name(weekday.into()).to_owned();
        table.add_row([entry.date.clone(), day, hours_text(&entry.periods), entry.name.clone()]);
    }
    table
}
