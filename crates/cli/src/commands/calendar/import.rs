//! `dwell calendar import`: adds the dates of a holiday file to a calendar.

mod coverage;
mod entries;
mod summary;

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Context as _;
use clap::{Args, value_parser};
use dwell_client::{Calendar, CalendarDefinition, Client, DateEntry, ImportedDates, PreviewCalendarRequest};
use dwell_holidays::{FILE_BYTES_MAX, Holidays, Pattern, Selection};
use jiff::Timestamp;
use jiff::tz::Offset;

use self::coverage::{Coverage, earlier_year};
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
    #[arg(value_name = "FILE", required_unless_present = "replace")]
    file: Option<PathBuf>,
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
    /// Last year for which the imported dates are complete [default: the earliest end of the imported files]
    #[arg(long, value_name = "YEAR")]
    last_year_covered: Option<u32>,
    /// Remove the dates of earlier imports; without a file, do only that
    #[arg(long, requires = "calendar")]
    replace: bool,
}

pub async fn run(global: &GlobalArguments, arguments: ImportArguments) -> anyhow::Result<()> {
    let first_year = arguments.first_year.map_or_else(current_year, Ok)?;
    let selection =
        Selection { include: arguments.include, exclude: arguments.exclude, working_days: arguments.working_day };
    let mut summary = Summary { dry_run: arguments.dry_run, ..Summary::default() };
    if let Some(file) = &arguments.file {
        let holidays =
            read(file, &selection, first_year).with_context(|| format!("cannot import {}", file.display()))?;
        summary.last_year_covered = entries::last_year(&holidays, first_year)?;
        summary.dates = entries::of(&holidays.days, arguments.working_hours.as_ref())?;
        summary.skipped = holidays.skipped;
    }

    let Some(calendar) = arguments.calendar else {
        summary.last_year_covered = arguments.last_year_covered.unwrap_or(summary.last_year_covered);
        return summary.print(global.output);
    };

    let client = global.client()?;
    let stored = client.get_calendar(&calendar).await?.calendar.unwrap_or_default();
    let current = stored.imported.clone().unwrap_or_default();
    let kept = if arguments.replace { ImportedDates::default() } else { current.clone() };
    let imported = ImportedDates {
        dates: dates::merge(&kept.dates, &summary.dates),
        last_year_covered: arguments
            .last_year_covered
            .unwrap_or_else(|| earlier_year(kept.last_year_covered, summary.last_year_covered)),
        version: current.version,
    };

    let coverage = Coverage {
        file_year: arguments.last_year_covered.unwrap_or(summary.last_year_covered),
        imported_year: imported.last_year_covered,
        declared_year: declaration(&stored).last_year_covered,
    };
    let mut change = Change::between(calendar, &current, &imported);
    change.warnings = if arguments.dry_run || !change.is_needed {
        preview(&client, &stored, &imported).await?
    } else {
        let version = current.version.saturating_add(1);
        client.import_dates(&change.calendar, ImportedDates { version, ..imported }).await?
    };

    change.warnings.extend(overridden(&stored, &summary.dates));
    change.warnings.extend(coverage.warning());
    summary.last_year_covered = coverage.year();
    summary.change = Some(change);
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

fn declaration(calendar: &Calendar) -> CalendarDefinition {
    calendar.declaration.clone().or_else(|| calendar.definition.clone()).unwrap_or_default()
}

/// Has the server check the calendar as it would be after an import, and returns its warnings.
async fn preview(client: &Client, calendar: &Calendar, imported: &ImportedDates) -> anyhow::Result<Vec<String>> {
    let mut definition = declaration(calendar);
    definition.last_year_covered = earlier_year(definition.last_year_covered, imported.last_year_covered);
    definition.dates = dates::merge(&imported.dates, &definition.dates);

    let request = PreviewCalendarRequest { definition: Some(definition), ..PreviewCalendarRequest::default() };
    Ok(client.preview_calendar(request).await?.warnings)
}

/// Returns a warning if the calendar's declaration gives one of `dates` other hours, which take precedence.
fn overridden(calendar: &Calendar, dates: &[DateEntry]) -> Option<String> {
    let differs = |own: &&DateEntry| dates.iter().any(|entry| entry.date == own.date && entry.periods != own.periods);
    let declared = declaration(calendar).dates;
    let differing: Vec<&str> = declared.iter().filter(differs).map(|entry| entry.date.as_str()).collect();
    (!differing.is_empty()).then(|| format!("the calendar keeps its declared hours on {}", differing.join(", ")))
}
