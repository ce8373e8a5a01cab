//! `dwell calendar`: manages calendars of opening hours, holidays and working days.

mod hours;
mod dates;
mod definition;
mod render;
mod preview;
mod import;

use clap::{Args, Subcommand};
use serde_json::json;

use self::definition::DefinitionArguments;
use crate::arguments::{ConfirmArguments, GlobalArguments, ReadArguments};
use crate::output;

#[derive(Debug, Subcommand)]
pub enum CalendarCommand {
    /// Create a calendar
    ///
    /// Succeeds if the calendar already exists with the same definition. To change it, pass a higher --version. That
    /// replaces the whole definition. Imported dates stay, and a declared date takes precedence over an imported one.
    ///
    /// A change applies to queues and to future firings of schedules. Published messages keep their due times.
    #[command(visible_alias = "create")]
    Declare(DeclareArguments),
    /// Add the holidays of an iCalendar (.ics) file to a calendar
    ///
    /// Most files also list observances that are not days off, so check the selection with --dry-run first. Recurring
    /// events are expanded ten years ahead. Cancelled events and those with a time of day are skipped.
    ///
    /// The file's dates are added to those of earlier imports. They are kept apart from the calendar's declaration, so
    /// no declaration conflicts with them or removes them.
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
    let DeclareArguments { calendar, definition, version } = arguments;
    let declared = global.client()?.declare_calendar(&calendar, definition.definition(), version).await?;
    render::print_declared(global.output, &calendar, &declared)
}
