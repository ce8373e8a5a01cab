//! `dwell queue`: manages queues.

mod configure;
mod failed;
mod health;
mod history;
mod limits;
mod pause;
mod push;
mod render;
mod scalars;
mod sections;
mod settings;

use clap::Subcommand;
use dwell_client::{Client, Error, QueueCounts};
use serde_json::json;

use self::push::PushAction;
use self::settings::SettingsArguments;
use super::mutate;
use crate::arguments::{ConfirmArguments, GlobalArguments, ReadArguments, Time};
use crate::output;

#[derive(Debug, Subcommand)]
pub enum QueueCommand {
    /// Create a queue
    ///
    /// Succeeds if the queue already exists with the same settings. To change them, pass a higher --version. An omitted
    /// setting means its default.
    #[command(visible_alias = "create")]
    Declare {
        /// Queue name (1 to 255 bytes)
        queue: String,
        /// Version of this declaration; a higher one than the queue's updates it, and a lower one changes nothing
        #[arg(long, value_name = "NUMBER", default_value_t = 0)]
        version: u32,
        #[command(flatten)]
        settings: Box<SettingsArguments>,
    },
    /// Update the settings of a queue
    ///
    /// Omitted settings are left unchanged. A value of 0 removes a limit or restores the default.
    Update {
        /// Queue name
        queue: String,
        #[command(flatten)]
        settings: Box<SettingsArguments>,
        #[command(flatten)]
        push: PushAction,
    },
    /// List queues with their message counts and status
    #[command(visible_alias = "ls")]
    List {
        /// List only queues whose names start with this prefix
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        /// List only stalled, failing, late and paused queues, in that order
        #[arg(long)]
        unhealthy: bool,
        #[command(flatten)]
        read: ReadArguments,
    },
    /// Show the status, settings and statistics of a queue
    ///
    /// Messages are scheduled (not due yet), ready (waiting for a consumer) or leased (being processed). A failed
    /// job is kept for `dwell retry` as failed, or as retained if it cannot reach its dead-letter queue yet.
    Describe {
        /// Queue name
        queue: String,
        #[command(flatten)]
        read: ReadArguments,
    },
    /// List the consumers of a queue with their addresses and leases
    Consumers {
        /// Queue name
        queue: String,
        #[command(flatten)]
        read: ReadArguments,
    },
    /// Show the depth, rates and lateness of a queue during the last hour
    Samples {
        /// Queue name
        queue: String,
        #[command(flatten)]
        read: ReadArguments,
    },
    /// Pause delivery from a queue; it still accepts messages
    Pause {
        /// Queue name
        queue: String,
        /// Time at which delivery resumes by itself, such as 2027-01-11T09:00
        #[arg(long, value_name = "TIME")]
        until: Option<Time>,
    },
    /// Resume delivery from a paused queue; its calendar still applies
    Resume {
        /// Queue name
        queue: String,
    },
    /// Remove all ready, scheduled, failed and retained messages from a queue
    ///
    /// Equivalent to `dwell recall QUEUE --all`.
    #[command(after_help = mutate::EXIT_STATUS)]
    Purge(mutate::PurgeArguments),
    /// Delete a queue and all its messages
    Delete {
        /// Queue name
        queue: String,
        /// Delete the queue only if it is empty
        #[arg(long)]
        if_empty: bool,
        /// Delete the queue only if it has no consumers
        #[arg(long)]
        if_unused: bool,
        #[command(flatten)]
        confirm: ConfirmArguments,
    },
}

pub async fn run(global: &GlobalArguments, command: QueueCommand) -> anyhow::Result<()> {
    let client = global.client()?;
    match command {
        QueueCommand::Declare { queue, version, settings } => {
            configure::declare(&client, global.output, &queue, version, &settings).await
        }
        QueueCommand::Update { queue, settings, push } => {
            configure::update(&client, global.output, &queue, &settings, &push).await
        }
        QueueCommand::List { prefix, unhealthy, read } => {
            let mut queues = read.client(global)?.list_queues(prefix).await?;
            if unhealthy {
                queues.retain(|queue| health::harm_rank(queue).is_some());
                queues.sort_by_key(health::harm_rank);
                if queues.is_empty() {
                    output::notice(global.output, "no queue is stalled, failing, late or paused");
                    return Ok(());
                }
            }
            output::list(global.output, &queues)
        }
        QueueCommand::Consumers { queue, read } => {
            output::list(global.output, &read.client(global)?.list_consumers(queue).await?)
        }
        QueueCommand::Samples { queue, read } => {
            output::list(global.output, &read.client(global)?.queue_samples(queue).await?)
        }
        QueueCommand::Describe { queue, read } => {
            let queue = read.client(global)?.describe_queue(queue).await?;
            render::print_one(global.output, &queue)
        }
        QueueCommand::Pause { queue, until } => pause::pause(global, &queue, until).await,
        QueueCommand::Resume { queue } => pause::resume(global, &queue).await,
        QueueCommand::Purge(arguments) => mutate::purge(global, arguments).await,
        QueueCommand::Delete { queue, if_empty, if_unused, confirm } => {
            if confirm.will_ask() {
                let messages = if if_empty { "no messages".to_owned() } else { contents(&client, &queue).await? };
                confirm.ask(&format!("This deletes queue `{queue}` with its bindings, its history and {messages}."))?;
            }
            let messages = client.delete_queue(&queue, if_empty, if_unused).await?;
            let text = format!("queue {queue}: deleted with {}", output::plural(messages, "message"));
            output::print(global.output, text, json!({ "queue": queue, "messages": messages }))
        }
    }
}

/// Describes the messages in a queue, for a user who may lack the permission to count them.
async fn contents(client: &Client, queue: &str) -> Result<String, Error> {
    let QueueCounts { scheduled, ready, leased, failed, retained, .. } = match client.queue_counts(queue).await {
        Err(Error::PermissionDenied(_)) => return Ok("all its messages".to_owned()),
        counts => counts?,
    };
    let total = output::plural(scheduled + ready + leased + failed + retained, "message");
    Ok(format!("{total} ({scheduled} scheduled, {ready} ready, {leased} leased, {failed} failed, {retained} retained)"))
}
