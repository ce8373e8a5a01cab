//! `dwell schedule`: manages schedules that publish recurring messages.

mod every;
mod definition;
mod render;
mod time_zones;

use clap::{Args, Subcommand};
use serde_json::json;

use self::definition::{CRON_HELP, DefinitionArguments};
use crate::arguments::message::{BodyArguments, MessageArguments};
use crate::arguments::{ConfirmArguments, GlobalArguments, ReadArguments};
use crate::output;

#[derive(Debug, Subcommand)]
pub enum ScheduleCommand {
    /// Create a schedule
    ///
    /// Prints how the definition was interpreted and the next three due times. Succeeds if the schedule already exists
    /// with the same definition. To change it, pass a higher --version.
    #[command(after_long_help = CRON_HELP, visible_alias = "create")]
    Declare(Box<DeclareArguments>),
    /// List schedules
    #[command(visible_alias = "ls")]
    List {
        /// List only schedules whose names start with this prefix
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        #[command(flatten)]
        read: ReadArguments,
    },
    /// Show a schedule with its recent firings and upcoming due times
    Describe {
        /// Schedule name
        schedule: String,
        /// Number of upcoming due times to show (up to 1000)
        #[arg(long, value_name = "COUNT", default_value_t = 5)]
        next_max: u32,
        #[command(flatten)]
        read: ReadArguments,
    },
    /// Preview a schedule's due times in UTC and local time, without creating the schedule
    #[command(after_long_help = CRON_HELP)]
    Preview {
        #[command(flatten)]
        definition: Box<DefinitionArguments>,
        /// Number of due times to show (1 to 1000)
        #[arg(long, value_name = "COUNT", default_value_t = 10)]
        next_max: u32,
    },
    /// Fire a schedule immediately, even if it is paused; its regular firings are not affected
    Trigger {
        /// Schedule name
        schedule: String,
    },
    /// Pause a schedule
    Pause {
        /// Schedule name
        schedule: String,
    },
    /// Resume a paused schedule from its next due time
    Resume {
        /// Schedule name
        schedule: String,
    },
    /// Delete a schedule
    Delete {
        /// Schedule name
        schedule: String,
        #[command(flatten)]
        confirm: ConfirmArguments,
    },
    /// Manage the time zone database that schedules use
    #[command(subcommand)]
    TimeZones(time_zones::TimeZonesCommand),
}

#[derive(Debug, Args)]
pub struct DeclareArguments {
    /// Schedule name (1 to 255 bytes)
    schedule: String,
    #[command(flatten)]
    definition: DefinitionArguments,
    /// Queue to publish to
    #[arg(long, required_unless_present = "exchange", conflicts_with_all = ["exchange", "routing_key"])]
    queue: Option<String>,
    #[command(flatten)]
    body: BodyArguments,
    #[command(flatten)]
    message: MessageArguments,
    /// Version of this declaration; a higher one than the schedule's updates it, and a lower one changes nothing
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    version: u32,
    /// Pause the schedule if this declaration creates or updates it
    #[arg(long)]
    paused: bool,
}

pub async fn run(global: &GlobalArguments, command: ScheduleCommand) -> anyhow::Result<()> {
    match command {
        ScheduleCommand::Declare(arguments) => declare(global, *arguments).await,
        ScheduleCommand::TimeZones(command) => time_zones::run(global, command).await,
        ScheduleCommand::List { prefix, read } => {
            output::list(global.output, &read.client(global)?.list_schedules(prefix).await?)
        }
        ScheduleCommand::Describe { schedule, next_max, read } => {
            let report = read.client(global)?.describe_schedule(schedule, next_max).await?;
            render::print_report(global.output, &report)
        }
        ScheduleCommand::Preview { definition, next_max } => {
            let time_zone = definition.time_zone();
            let preview =
                global.client()?.preview_schedule_local_times(definition.definition(global.zone())?, next_max).await?;
            render::print_preview(global.output, &preview, time_zone)
        }
        ScheduleCommand::Trigger { schedule } => {
            let firing = global.client()?.trigger_schedule(&schedule).await?;
            render::print_firing(global.output, &schedule, &firing)
        }
        ScheduleCommand::Pause { schedule } => {
            global.client()?.pause_schedule(&schedule).await?;
            done(global, &schedule, "paused")
        }
        ScheduleCommand::Resume { schedule } => {
            global.client()?.resume_schedule(&schedule).await?;
            done(global, &schedule, "resumed")
        }
        ScheduleCommand::Delete { schedule, confirm } => {
            confirm.ask(&format!("This deletes schedule `{schedule}`, its message and its record of firings."))?;
            global.client()?.delete_schedule(&schedule).await?;
            done(global, &schedule, "deleted")
        }
    }
}

async fn declare(global: &GlobalArguments, arguments: DeclareArguments) -> anyhow::Result<()> {
    let client = global.client()?;
    let body = arguments.body.read()?.unwrap_or_default();
    let message = arguments.message.message(arguments.queue.as_deref(), body);
    let definition = arguments.definition.definition(global.zone())?.message(message).paused(arguments.paused);
    let schedule = &arguments.schedule;
    let declared = client.declare_schedule(schedule, definition.version(arguments.version)).await?;
    let state = match (declared.created, declared.updated) {
        (true, _) if arguments.paused => "created, paused",
        (true, _) => "created",
        (false, true) if arguments.paused => "updated, paused",
        (false, true) => "updated",
        (false, false) if declared.superseded => "unchanged, because it has a higher version",
        (false, false) => "already exists with the same definition",
    };
    render::print_declared(global.output, schedule, state, &declared, arguments.definition.time_zone())
}

fn done(global: &GlobalArguments, schedule: &str, what: &str) -> anyhow::Result<()> {
    let value = json!({ "schedule": schedule, what: true });
    output::print(global.output, format!("schedule {schedule}: {what}"), value)
}
