//! `dwell namespace`: manages namespaces.

mod restore;

use std::io::Write as _;

use anyhow::ensure;
use clap::{Args, Subcommand};
use dwell_client::{Client, Namespace, NamespaceSettings};
use dwell_http::resources;
use serde_json::{Value, json};

use self::restore::Source;
use crate::arguments::{ConfirmArguments, GlobalArguments, parse_bytes};
use crate::commands::pause;
use crate::output::render::{amount_text, nodes_text};
use crate::output::{self, Listed, OutputFormat, bytes_text};
use crate::time::format_time_ms;

#[derive(Debug, Subcommand)]
pub enum NamespaceCommand {
    /// Create a namespace and wait until it is ready
    ///
    /// You get all permissions in a new namespace. Succeeds if the namespace already exists with the same replica count
    /// and zones.
    Create {
        /// Namespace name (1 to 63 letters, digits, hyphens, underscores or dots)
        name: String,
        /// Place replicas only in this zone (repeatable) [default: any zone]
        #[arg(long = "zone", value_name = "ZONE")]
        zones: Vec<String>,
        /// Spread every queue over this many Raft groups (2 to 64); cannot be changed later [default: none]
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(2..=64))]
        partitions: Option<u32>,
        #[command(flatten)]
        settings: SettingsArguments,
    },
    /// Restore a namespace from a backup or an archive into a running cluster
    ///
    /// Waits until all replicas have been created. Users are not restored. The namespace delivers nothing until you run
    /// `dwell namespace resume`.
    Restore {
        /// Name for the restored namespace; must not already be in use
        name: String,
        #[command(flatten)]
        source: Source,
        /// Place replicas only in this zone (repeatable) [default: any zone]
        #[arg(long = "zone", value_name = "ZONE")]
        zones: Vec<String>,
        #[command(flatten)]
        settings: SettingsArguments,
    },
    /// Let a restored namespace deliver messages and fire schedules (idempotent)
    ///
    /// This cannot be undone. `dwell namespace describe` shows how recent the data is, and what is overdue.
    Resume {
        /// Namespace name
        name: String,
    },
    /// Update the settings of a namespace
    ///
    /// Omitted settings are left unchanged.
    Update {
        /// Namespace name
        name: String,
        #[command(flatten)]
        settings: SettingsArguments,
    },
    /// List namespaces with their replica placement and resource usage
    #[command(visible_alias = "ls")]
    List,
    /// Show the details and quotas of a namespace
    Describe {
        /// Namespace name
        name: String,
    },
    /// Print the objects of a namespace as a file for `dwell apply`
    ///
    /// Applying the file changes no object. It has the objects that you may see, but no messages and no secrets.
    Export {
        /// Namespace name
        name: String,
        /// Value of the file's `name` field, on which you need a permission [default: the namespace name]
        #[arg(long, value_name = "NAME")]
        file_name: Option<String>,
    },
    /// Delete a namespace and all its queues, messages, exchanges, schedules and permissions
    ///
    /// A majority of the namespace's nodes must be reachable, or have been removed from the cluster.
    Delete {
        /// Namespace name
        name: String,
        #[command(flatten)]
        confirm: ConfirmArguments,
    },
}

#[derive(Debug, Args)]
pub struct SettingsArguments {
    /// Number of replicas (1, 3 or 5) [default: 3, or 1 if there are fewer than 3 nodes]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    replicas: Option<u32>,
    /// Maximum number of queues [default: 0, unlimited]
    #[arg(long, value_name = "COUNT")]
    queues_max: Option<u64>,
    /// Maximum number of messages across all queues [default: 0, unlimited]
    #[arg(long, value_name = "COUNT")]
    messages_max: Option<u64>,
    /// Maximum total size of message bodies, headers and failure details [default: 0, unlimited]
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    bytes_max: Option<u64>,
    /// Maximum number of AMQP connections per node [default: 0, unlimited]
    #[arg(long, value_name = "COUNT")]
    connections_max: Option<u64>,
}

impl SettingsArguments {
    fn settings(self) -> NamespaceSettings {
        let mut settings = NamespaceSettings::default();
        settings.replicas = self.replicas;
        settings.queues_max = self.queues_max;
        settings.messages_max = self.messages_max;
        settings.bytes_max = self.bytes_max;
        settings.connections_max = self.connections_max;
        settings
    }
}

pub async fn run(global: &GlobalArguments, command: NamespaceCommand) -> anyhow::Result<()> {
    let client = global.client()?;
    let format = global.output;
    match command {
        NamespaceCommand::Create { name, zones, partitions, settings } => {
            let mut settings = zones.into_iter().fold(settings.settings(), NamespaceSettings::zone);
            settings.partitions = partitions.unwrap_or(0);
            let made = client.create_namespace(&name, settings).await?;
            let namespace = made.namespace.unwrap_or_default();
            let state = if made.created { "created" } else { "already exists (quotas unchanged)" };
            let text = format!("namespace {name}: {state} on {}", placement_text(&namespace));
            let mut value = namespace.to_json();
            value["created"] = json!(made.created);
            output::print(format, text, value)
        }
        NamespaceCommand::Restore { name, source, zones, settings } => {
            let settings = zones.into_iter().fold(settings.settings(), NamespaceSettings::zone);
            let namespace = source.restore(&client, &name, settings, global).await?;
            let nodes = placement_text(&namespace);
            let mut text =
                format!("namespace {name}: restored on {nodes}; paused until `dwell namespace resume {name}`");
            let mut value = namespace.to_json();
            // Only the cluster knows the recovery point. The restore has succeeded even if this call fails.
            if let Ok(Some(status)) = client.pause_status(&name).await {
                let point = format_time_ms(status.recovery_point_ms);
                text = format!("{text}\nrecovery point {point}: {}", pause::overdue_text(status));
                value["recovery_point"] = json!(point);
                value["pause"] = json!(resources::PauseStatus::from(status));
            } else {
                output::notice(format, &format!("for the recovery point, run `dwell namespace describe {name}`"));
            }
            output::print(format, text, value)
        }
        NamespaceCommand::Update { name, settings } => {
            let settings = settings.settings();
            let is_given = settings != NamespaceSettings::default();
            ensure!(is_given, "no settings specified; see `dwell namespace update --help`");
            let mut value = client.update_namespace(&name, settings).await?.to_json();
            value["updated"] = json!(true);
            output::print(format, format!("namespace {name}: updated"), value)
        }
        NamespaceCommand::List => output::list(format, &client.list_namespaces().await?),
        NamespaceCommand::Describe { name } => describe(&client, &name, format).await,
        NamespaceCommand::Export { name, file_name } => {
            export(&client.with_namespace(&name), file_name.as_deref().unwrap_or(&name), format).await
        }
        NamespaceCommand::Resume { name } => pause::print_resumed(format, &name, client.resume_namespace(&name).await?),
        NamespaceCommand::Delete { name, confirm } => delete(&client, &name, confirm, format).await,
    }
}

async fn export(client: &Client, file_name: &str, format: OutputFormat) -> anyhow::Result<()> {
    let export = dwell_apply::export(client, file_name).await?;
    for queue in &export.queues_with_secrets {
        output::notice(format, &format!("queue {queue}: add its push secrets to create it in another namespace"));
    }
    for calendar in &export.calendars_with_imports {
        output::notice(format, &format!("calendar {calendar}: import its holidays again in another namespace"));
    }

    if format == OutputFormat::Json {
        return output::line(export.json);
    }
    // YAML has its own escapes, and `output::line` would change the values.
    Ok(std::io::stdout().write_all(export.text.as_bytes())?)
}

/// Deletes a namespace and reports what it contained. As with `queue delete`, an unknown name is an error.
async fn delete(client: &Client, name: &str, confirm: ConfirmArguments, format: OutputFormat) -> anyhow::Result<()> {
    let [queues, messages, _] = usage(&client.describe_namespace(name).await?);
    let contents = queues.zip(messages).map(|(queues, messages)| {
        format!("{} and {}", output::plural(queues, "queue"), output::plural(messages, "message"))
    });
    let lost = contents.as_deref().unwrap_or("an unknown number of queues and messages");
    confirm.ask(&format!("This deletes namespace `{name}` with its exchanges, schedules, permissions, {lost}."))?;
    client.delete_namespace(name).await?;
    let text = match contents {
        Some(contents) => format!("namespace {name}: deleted with {contents}"),
        None => format!("namespace {name}: deleted (contents unknown because it had no leader)"),
    };
    output::print(format, text, json!({ "namespace": name, "deleted": true, "queues": queues, "messages": messages }))
}

impl Listed<7> for Namespace {
    const COLUMNS: [&str; 7] = ["namespace", "replicas", "nodes", "leader", "queues", "messages", "bytes"];
    const EMPTY: &str = "no namespaces";

    fn row(&self) -> [String; 7] {
        let change = match (self.deleting, &self.r#move) {
            (true, _) => " (deleting)",
            (false, Some(_)) => " (moving)",
            (false, None) => "",
        };
        let [queues, messages, bytes] = usage(self);
        [
            format!("{}{}", self.name, if self.paused { " (paused)" } else { "" }),
            self.replicas.to_string(),
            format!("{}{change}", nodes_text(&self.node_ids)),
            leader_text(self),
            amount_text(queues, |count| count.to_string()),
            amount_text(messages, |count| count.to_string()),
            amount_text(bytes, bytes_text),
        ]
    }

    fn to_json(&self) -> Value {
        json!(resources::Namespace::from(self.clone()))
    }
}

async fn describe(client: &Client, name: &str, format: OutputFormat) -> anyhow::Result<()> {
    let reported = client.describe_namespace(name).await?;
    // The details of a pause need every partition, and this command must show which one is unavailable.
    let has_details = reported.paused && reported.leader_id.is_some();
    let status = if has_details { client.pause_status(name).await? } else { None };
    let namespace = &Namespace { paused: if has_details { status.is_some() } else { reported.paused }, ..reported };
    let partitions = if namespace.partitions > 0 { client.groups_of(name).await? } else { Vec::new() };
    if format == OutputFormat::Json {
        let mut value = namespace.to_json();
        if let Some(status) = status {
            value["pause"] = json!(resources::PauseStatus::from(status));
        }
        if !partitions.is_empty() {
            value["groups"] = partitions.iter().map(Namespace::to_json).collect();
        }
        return output::line(value);
    }
    let quotas = namespace.quotas.unwrap_or_default();
    let [queues, messages, bytes] = usage(namespace);
    let of = |used: Option<u64>, most: u64, show: fn(u64) -> String| match most {
        0 => amount_text(used, show),
        _ => format!("{} (limit {})", amount_text(used, show), show(most)),
    };
    let mut rows = vec![
        ("namespace", namespace.name.clone()),
        ("group", namespace.group_id.to_string()),
        ("replicas", namespace.replicas.to_string()),
        ("zones", if namespace.zones.is_empty() { "any".to_owned() } else { namespace.zones.join(", ") }),
        ("nodes", nodes_text(&namespace.node_ids)),
        ("leader", leader_text(namespace)),
        ("queues", of(queues, quotas.queues, |count| count.to_string())),
        ("messages", of(messages, quotas.messages, |count| count.to_string())),
        ("bytes", of(bytes, quotas.bytes, bytes_text)),
    ];
    if namespace.partitions > 0 {
        let place = |it: Namespace| format!("{} on {}, leader {}", it.name, placement_text(&it), leader_text(&it));
        rows.push(("partitions", namespace.partitions.to_string()));
        rows.extend(partitions.into_iter().map(|partition| ("partition", place(partition))));
    }
    if namespace.paused && !has_details {
        rows.push(("paused", "yes; the details need a leader in every partition".to_owned()));
    }
    rows.extend(status.into_iter().flat_map(|status| pause::rows(name, status)));
    if namespace.usage_hidden {
        rows.push(("usage", "hidden; requires the administrator role or the read pattern `.*`".to_owned()));
    }
    if quotas.connections > 0 {
        rows.push(("connections", format!("limit {} per node (AMQP)", quotas.connections)));
    }
    if namespace.deleting {
        rows.push(("deleting", "waiting for a majority of its nodes to confirm".to_owned()));
    }
    if let Some(moved) = &namespace.r#move {
        let from = nodes_text(&moved.from_node_ids);
        let to = nodes_text(&moved.to_node_ids);
        rows.push(("moving", format!("from {from} to {to}, since {}", format_time_ms(moved.started_at_ms))));
    }
    output::rows(&rows)
}

/// Returns the number of queues, messages and bytes in a namespace. Only the leader reports these values, so they are
/// `None` if the namespace has no leader. They are also `None` if the user may not see them.
fn usage(namespace: &Namespace) -> [Option<u64>; 3] {
    let is_known = namespace.leader_id.is_some() && !namespace.usage_hidden;
    [namespace.queues, namespace.messages, namespace.bytes].map(|amount| is_known.then_some(amount))
}

fn placement_text(namespace: &Namespace) -> String {
    let noun = if namespace.node_ids.len() == 1 { "node" } else { "nodes" };
    format!("{noun} {}", nodes_text(&namespace.node_ids))
}

fn leader_text(namespace: &Namespace) -> String {
    nodes_text(namespace.leader_id.as_slice())
}
