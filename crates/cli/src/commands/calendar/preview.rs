//! `dwell calendar preview`: shows the next openings and the result of a delay.

use std::time::Duration;

use clap::Args;
use dwell_client::{CalendarPreview, DueTime, Opening, PreviewCalendarRequest};
use dwell_http::resources;
use serde_json::json;

use super::definition::DefinitionArguments;
use crate::arguments::{GlobalArguments, Time};
use crate::output::{self, OutputFormat};
use crate::time::{format_wall_time, parse_duration};

#[derive(Debug, Args)]
pub struct PreviewArguments {
    /// Calendar name
    #[arg(required_unless_present = "weekly", conflicts_with_all = ["weekly", "closed", "date", "last_year_covered"])]
    calendar: Option<String>,
    /// Count from this time instead of now
    #[arg(long, value_name = "TIME")]
    start_at: Option<Time>,
    /// Delay by this much open time, such as 4h
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with = "working_days")]
    working_time: Option<Duration>,
    /// Delay by this many working days, and keep the time of day
    #[arg(long, value_name = "COUNT")]
    working_days: Option<u32>,
    /// Number of openings to show (up to 100)
    #[arg(long, value_name = "COUNT", default_value_t = 5)]
    next_max: u32,
    #[command(flatten)]
    definition: DefinitionArguments,
}

pub async fn run(global: &GlobalArguments, arguments: PreviewArguments) -> anyhow::Result<()> {
    let working_time_ms = arguments.working_time.unwrap_or_default().as_millis();
    let request = PreviewCalendarRequest {
        definition: arguments.calendar.is_none().then(|| arguments.definition.definition()),
        calendar: arguments.calendar.unwrap_or_default(),
        time_zone: arguments.definition.time_zone.unwrap_or_default(),
        start_at_ms: global.zone().resolve_optional(arguments.start_at)?,
        working_time_ms: i64::try_from(working_time_ms).unwrap_or(i64::MAX),
        working_days: arguments.working_days.unwrap_or(0),
        next_max: arguments.next_max,
    };

    let preview = global.client()?.preview_calendar(request).await?;
    match global.output {
        OutputFormat::Table => output::rows(&rows(&preview)),
        OutputFormat::Json => output::line(json!(resources::CalendarPreview::from(preview))),
    }
}

fn rows(preview: &CalendarPreview) -> Vec<(&'static str, String)> {
    let status = if preview.open { "open" } else { "closed" };
    let mut rows = vec![("time zone", preview.time_zone.clone()), ("at the start", status.to_owned())];

    rows.extend(preview.openings.iter().map(|opening| ("open", opening_text(opening))));
    rows.extend(preview.due.map(|due| ("message due", wall_time(due))));
    rows.extend(preview.warnings.iter().map(|warning| ("warning", warning.clone())));
    rows
}

fn opening_text(opening: &Opening) -> String {
    let start = wall_time(opening.start.unwrap_or_default());
    match opening.end {
        Some(end) => format!("{start} to {}", wall_time(end)),
        None => format!("{start} for more than 10 years"),
    }
}

fn wall_time(time: DueTime) -> String {
    format_wall_time(time.at_ms, time.utc_offset_seconds)
}
