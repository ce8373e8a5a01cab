//! `dwell permission`: manages permissions.

use clap::Subcommand;
use dwell_client::Permission;
use serde_json::json;

use crate::arguments::{ConfirmArguments, GlobalArguments};
use crate::commands::user::{PatternArguments, print_change, print_list};

#[derive(Debug, Subcommand)]
pub enum PermissionCommand {
    /// Replace a user's permissions in the namespace
    ///
    /// Each pattern is a regular expression that must match the whole name of a queue, exchange or schedule.
    ///
    /// Exits with status 3 if a node has not confirmed the change.
    Set {
        /// User name
        name: String,
        #[command(flatten)]
        patterns: PatternArguments,
    },
    /// List users and their permissions
    #[command(visible_alias = "ls")]
    List,
    /// Revoke all of a user's permissions in the namespace
    ///
    /// Exits with status 3 if a node has not confirmed the change.
    Clear {
        /// User name
        name: String,
        #[command(flatten)]
        confirm: ConfirmArguments,
    },
}

pub async fn run(global: &GlobalArguments, command: PermissionCommand) -> anyhow::Result<()> {
    let client = global.client()?;
    let (name, permission, what) = match command {
        PermissionCommand::List => return print_list(global.output, &client.list_users().await?),
        PermissionCommand::Set { name, patterns } => (name, patterns.permission(), "updated"),
        PermissionCommand::Clear { name, confirm } => {
            let namespace = global.namespace();
            confirm.ask(&format!("This revokes all permissions of user `{name}` in namespace `{namespace}`."))?;
            (name, Permission::default(), "cleared")
        }
    };
    let unconfirmed = client.set_permission(&name, permission).await?;
    let value = json!({ "user": name, "namespace": client.namespace(), "permission_set": true });
    let place = global.named_namespace().map(|namespace| format!(" in namespace {namespace}")).unwrap_or_default();
    print_change(global.output, format!("user {name}: permissions {what}{place}"), value, unconfirmed)
}
