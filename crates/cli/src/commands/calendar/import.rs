//! `dwell calendar import`: adds the dates of a holiday file to a calendar.

mod entries;
mod summary;

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context as _, ensure};
use clap::{Args, value_parser};
use dwell_client::{CalendarDefinition, Client, PreviewCalendarRequest};
use dwell_holidays::{FILE_BYTES_MAX, Holidays, Pattern, Selection};
use jiff::Timestamp;
use jiff::tz::Offset;

use self::summary::{Change, Summary};
use super::dates;
use super::hours::Hours;
use crate::arguments::GlobalArguments;
use crate::time::since_epoch_ms;

pub const PATTERN_HELP: &str = "\
Patterns:
  A PATTERN is PROPERTY=REGEX, such as 'DESCRIPTION=^Public holiday', or only a REGEX for the
  event's name (SUMMARY). It matches anywhere in the value. Start it with (?i) to ignore case.

  If a file marks days off and working days with X-APPLE-SPECIAL-DAY, only those are imported.";

#[derive(Debug, Args)]
pub struct ImportArguments {
    /// iCalendar file
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Calendar to change, which must exist
    #[arg(long, value_name = "NAME", required_unless_present = "dry_run")]
    calendar: Option<String>,
    /// Show the dates without changing anything; without --calendar, this needs no server
    #[arg(long)]
    dry_run: bool,
    /// Import only the events that match one of these patterns (repeatable)
    #[arg(long, value_name = "PATTERN")]
    include: Vec<Pattern>,
    /// Skip the events that match this pattern (repeatable)
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<Pattern>,
    /// Import the events that match this pattern as working days, despite --include and --exclude (repeatable)
    #[arg(long, value_name = "PATTERN", requires = "working_hours")]
    working_day: Vec<Pattern>,
    /// Hours of the file's working days, such as 09:00-17:00; required if it has any
    #[arg(long, value_name = "HOURS")]
    working_hours: Option<Hours>,
    /// First year to import [default: the current year]
    #[arg(long, value_name = "YEAR", value_parser = value_parser!(i16).range(1970..=9999))]
    first_year: Option<i16>,
    /// Last year for which the calendar's dates are complete [default: the last year that the file covers]
    #[arg(long, value_name = "YEAR")]
    last_year_covered: Option<u32>,
    /// Remove all other dates from the calendar
    #[arg(long, requires = "calendar")]
    replace: bool,
}

pub async fn run(global: &GlobalArguments, arguments: ImportArguments) -> anyhow::Result<()> {
    let first_year = arguments.first_year.map_or_else(current_year, Ok)?;
    let selection =
        Selection { include: arguments.include, exclude: arguments.exclude, working_days: arguments.working_day };
    let holidays = read(&arguments.file, &selection, first_year)
        .with_context(|| format!("cannot import {}", arguments.file.display()))?;

    let last_year = entries::last_year(&holidays, first_year)?;
    let mut summary = Summary {
        dates: entries::of(&holidays.days, arguments.working_hours.as_ref())?,
        skipped: holidays.skipped,
        last_year_covered: arguments.last_year_covered.unwrap_or(last_year),
        dry_run: arguments.dry_run,
        change: None,
    };

    if let Some(calendar) = arguments.calendar {
        summary.change = Some(update(&global.client()?, calendar, &summary, arguments.replace).await?);
    }
    summary.print(global.output)
}

/// Returns the year in the zone where it changes last, so that no calendar loses the holiday on 31 December.
fn current_year() -> anyhow::Result<i16> {
    let now = Timestamp::from_millisecond(since_epoch_ms(SystemTime::now()))?;
    Ok(Offset::constant(-12).to_datetime(now).year())
}

fn read(path: &Path, selection: &Selection, first_year: i16) -> anyhow::Result<Holidays> {
    // One more byte lets the reader see that the file is too large.
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;

    Ok(dwell_holidays::read(&bytes, selection, first_year)?)
}

/// Declares the next version of the calendar, unless it already has the dates or this is a dry run.
async fn update(client: &Client, calendar: String, import: &Summary, replace: bool) -> anyhow::Result<Change> {
    let stored = client.get_calendar(&calendar).await?.calendar.unwrap_or_default();
    let current = stored.definition.unwrap_or_default();
    let definition = CalendarDefinition {
        dates: if replace { import.dates.clone() } else { dates::merge(&current.dates, &import.dates) },
        last_year_covered: import.last_year_covered,
        ..current.clone()
    };

    let mut change = Change::between(calendar, &current, &definition);
    change.version = match change.is_needed {
        true => stored.version.checked_add(1).context("the calendar has the highest possible version")?,
        false => stored.version,
    };

    if import.dry_run || !change.is_needed {
        // The server checks the definition as it would for a declaration.
        let request = PreviewCalendarRequest { definition: Some(definition), ..PreviewCalendarRequest::default() };
        change.warnings = client.preview_calendar(request).await?.warnings;
        return Ok(change);
    }

    // A concurrent change has taken this version or a higher one, so it cannot be overwritten.
    let declared = client.declare_calendar(&change.calendar, definition, change.version).await?;
    ensure!(!declared.superseded, "calendar `{}` was changed during the import; run it again", change.calendar);
    change.warnings = declared.warnings;
    Ok(change)
}
