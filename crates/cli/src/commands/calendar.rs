//! `dwell calendar`: manages calendars of opening hours, holidays and working days.

mod hours;
mod dates;
mod definition;
mod render;
mod preview;
mod import;

use clap::{Args, Subcommand};
use dwell_client::ErrorReason;
use serde_json::json;

use self::definition::DefinitionArguments;
use crate::arguments::{ConfirmArguments, GlobalArguments, ReadArguments};
use crate::output;

#[derive(Debug, Subcommand)]
pub enum CalendarCommand {
    /// Create a calendar
    ///
    /// Succeeds if the calendar already exists with the same definition. To change it, pass a higher --version. That
    /// replaces the whole definition, including imported dates, unless you pass --keep-dates.
    ///
    /// A change applies to queues and to future firings of schedules. Published messages keep their due times.
    #[command(visible_alias = "create")]
    Declare(DeclareArguments),
    /// Add the holidays of an iCalendar (.ics) file to a calendar
    ///
    /// Most files also list observances that are not days off, so check the selection with --dry-run first. Recurring
    /// events are expanded ten years ahead. Cancelled events and those with a time of day are skipped.
    ///
    /// The file's dates replace the calendar's entries for the same dates. If that changes the calendar, its version
    /// rises by one.
    #[command(after_help = import::PATTERN_HELP)]
    Import(import::ImportArguments),
    /// Show the next openings of a calendar, and when a delayed message would be due
    ///
    /// Name a calendar, or pass --weekly to try a definition without creating it. With a name, --time-zone is the
    /// recipient's zone, which replaces the calendar's.
    Preview(preview::PreviewArguments),
    /// List calendars
    #[command(visible_alias = "ls")]
    List {
        /// List only calendars whose names start with this prefix
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        #[command(flatten)]
        read: ReadArguments,
    },
    /// Show a calendar's hours and dates, and the queues and schedules that use it
    Describe {
        /// Calendar name
        calendar: String,
        #[command(flatten)]
        read: ReadArguments,
    },
    /// Delete a calendar that no queue or schedule uses
    Delete {
        /// Calendar name
        calendar: String,
        #[command(flatten)]
        confirm: ConfirmArguments,
    },
}

#[derive(Debug, Args)]
#[command(mut_arg("weekly", |weekly| weekly.required(true)))]
pub struct DeclareArguments {
    /// Calendar name (1 to 255 bytes)
    calendar: String,
    #[command(flatten)]
    definition: DefinitionArguments,
    /// Version of this declaration; a higher one than the calendar's updates it, and a lower one changes nothing
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    version: u32,
    /// Keep the calendar's other dates, such as imported holidays, and its last year covered
    #[arg(long)]
    keep_dates: bool,
}

pub async fn run(global: &GlobalArguments, command: CalendarCommand) -> anyhow::Result<()> {
    match command {
        CalendarCommand::Declare(arguments) => declare(global, arguments).await,
        CalendarCommand::Import(arguments) => import::run(global, arguments).await,
        CalendarCommand::Preview(arguments) => preview::run(global, arguments).await,
        CalendarCommand::List { prefix, read } => {
            output::list(global.output, &read.client(global)?.list_calendars(prefix).await?)
        }
        CalendarCommand::Describe { calendar, read } => {
            render::print_report(global.output, &read.client(global)?.get_calendar(calendar).await?)
        }
        CalendarCommand::Delete { calendar, confirm } => {
            confirm.ask(&format!("This deletes calendar `{calendar}`. Messages that name it will be refused."))?;
            global.client()?.delete_calendar(&calendar).await?;

            let value = json!({ "calendar": calendar, "deleted": true });
            output::print(global.output, format!("calendar {calendar}: deleted"), value)
        }
    }
}

async fn declare(global: &GlobalArguments, arguments: DeclareArguments) -> anyhow::Result<()> {
    let client = global.client()?;
    let calendar = &arguments.calendar;
    let mut definition = arguments.definition.definition();

    let current = match client.get_calendar(calendar).await {
        Ok(report) => report.calendar.and_then(|calendar| calendar.definition),
        Err(error) if error.reason() == Some(ErrorReason::CalendarNotFound) => None,
        Err(error) => return Err(error.into()),
    };
    let current = current.unwrap_or_default();

    if arguments.keep_dates {
        definition.dates = dates::merge(&current.dates, &definition.dates);
        definition.last_year_covered = arguments.definition.last_year_covered.unwrap_or(current.last_year_covered);
    }

    let removed = dates::merge(&current.dates, &definition.dates).len() - definition.dates.len();
    let mut declared = client.declare_calendar(calendar, definition, arguments.version).await?;
    if declared.updated && removed > 0 {
        let removed = output::plural(removed, "date");
        declared.warnings.push(format!("removed {removed}; to keep imported holidays, pass --keep-dates"));
    }
    render::print_declared(global.output, calendar, &declared)
}
