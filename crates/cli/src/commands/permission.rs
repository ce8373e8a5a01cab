//! `dwell permission`: what users may do.

use clap::{Args, Subcommand};
use dwell_client::Permission;
use serde_json::json;

use crate::arguments::GlobalArguments;
use crate::commands::user::print_list;
use crate::output;

#[derive(Debug, Args)]
pub struct PermissionArguments {
    #[command(subcommand)]
    command: PermissionCommand,
}

#[derive(Debug, Subcommand)]
enum PermissionCommand {
    /// Say what a user may do in the namespace, instead of what it might before
    Set {
        /// The user's name
        name: String,
        #[command(flatten)]
        patterns: PatternArguments,
    },
    /// List users, with what they may do
    List,
    /// Take away all that a user may do with queues, exchanges and schedules of the namespace
    Clear {
        /// The user's name
        name: String,
    },
}

/// Regular expressions, each to match the whole name of a queue, exchange or schedule.
#[derive(Debug, Args)]
pub struct PatternArguments {
    /// What it may declare, change and delete [default: nothing]
    #[arg(long, value_name = "PATTERN", default_value = "", hide_default_value = true)]
    configure: String,
    /// Where it may publish [default: nowhere]
    #[arg(long, value_name = "PATTERN", default_value = "", hide_default_value = true)]
    write: String,
    /// Where it may consume, and look at messages [default: nowhere]
    #[arg(long, value_name = "PATTERN", default_value = "", hide_default_value = true)]
    read: String,
    /// Where it may recall, reschedule, expire and redrive messages, those of others too [default: nowhere]
    #[arg(long, value_name = "PATTERN", default_value = "", hide_default_value = true)]
    recall: String,
}

impl PatternArguments {
    /// What they say.
    pub fn permission(self) -> Permission {
        Permission { configure: self.configure, write: self.write, read: self.read, recall: Some(self.recall) }
    }
}

pub async fn run(global: &GlobalArguments, arguments: PermissionArguments) -> anyhow::Result<()> {
    let client = global.client()?;
    let (name, permission, what) = match arguments.command {
        PermissionCommand::List => return print_list(global.output, &client.list_users().await?),
        PermissionCommand::Set { name, patterns } => (name, patterns.permission(), "that"),
        PermissionCommand::Clear { name } => (name, Permission::default(), "nothing"),
    };
    client.set_permission(&name, permission).await?;
    let value = json!({ "user": name, "namespace": client.namespace(), "permission_set": true });
    let place = global.named_namespace().map(|namespace| format!(" in {namespace}")).unwrap_or_default();
    output::say(global.output, format!("user {name}: may do {what}{place} from now on"), value)
}
