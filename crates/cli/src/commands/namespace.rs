//! `dwell namespace`: makes, restores, changes, lists, describes and deletes namespaces.

mod restore;

use anyhow::ensure;
use clap::{Args, Subcommand};
use dwell_client::{Client, Namespace, NamespaceSettings};
use serde_json::{Value, json};

use self::restore::Source;
use crate::arguments::{GlobalArguments, Output};
use crate::output::{self, bytes_text};
use crate::render::{amount_text, move_json, nodes_text};
use crate::times::show_ms;

#[derive(Debug, Args)]
pub struct NamespaceArguments {
    #[command(subcommand)]
    command: NamespaceCommand,
}

#[derive(Debug, Subcommand)]
enum NamespaceCommand {
    /// Make a namespace, and wait until it takes calls. Again with the same replicas and zones is fine
    Create {
        /// Its name: 1 to 63 letters, digits and - _ .
        name: String,
        /// Place it in this zone only; once for each [default: in any]
        #[arg(long = "zone", value_name = "ZONE")]
        zones: Vec<String>,
        #[command(flatten)]
        settings: SettingsArguments,
    },
    /// Make a namespace of what a backup has of one, and wait until it has all its replicas. Users are not taken over
    Restore {
        /// Its name, which no namespace has
        name: String,
        #[command(flatten)]
        source: Source,
        /// Place it in this zone only; once for each [default: in any]
        #[arg(long = "zone", value_name = "ZONE")]
        zones: Vec<String>,
        #[command(flatten)]
        settings: SettingsArguments,
    },
    /// Change settings of a namespace: those that are given
    Update {
        /// Its name
        name: String,
        #[command(flatten)]
        settings: SettingsArguments,
    },
    /// List namespaces, with where they are and what they hold
    List,
    /// Show one namespace with its quotas
    Describe {
        /// Its name
        name: String,
    },
    /// Delete a namespace with all its queues, messages, exchanges and schedules, and the permissions for it
    Delete {
        /// Its name
        name: String,
    },
}

#[derive(Debug, Args)]
struct SettingsArguments {
    /// On how many nodes it is: 1, 3 or 5 [default: 3, or 1 if the cluster has fewer nodes]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    replicas: Option<u32>,
    /// Most queues it has; 0: without limit, the default
    #[arg(long, alias = "queues-max", value_name = "COUNT")]
    max_queues: Option<u64>,
    /// Most messages its queues hold together; 0: without limit, the default
    #[arg(long, alias = "messages-max", value_name = "COUNT")]
    max_messages: Option<u64>,
    /// Most bytes of bodies and headers they hold together; 0: without limit, the default
    #[arg(long, alias = "bytes-max", value_name = "BYTES")]
    max_bytes: Option<u64>,
    /// Most connections of AMQP it has at each node; 0: without limit, the default
    #[arg(long, alias = "connections-max", value_name = "COUNT")]
    max_connections: Option<u64>,
}

impl SettingsArguments {
    fn settings(self) -> NamespaceSettings {
        let mut settings = NamespaceSettings::default();
        settings.replicas = self.replicas;
        settings.queues_max = self.max_queues;
        settings.messages_max = self.max_messages;
        settings.bytes_max = self.max_bytes;
        settings.connections_max = self.max_connections;
        settings
    }
}

pub async fn run(global: &GlobalArguments, arguments: NamespaceArguments) -> anyhow::Result<()> {
    let (client, format) = (global.client()?, global.output);
    match arguments.command {
        NamespaceCommand::Create { name, zones, settings } => {
            let settings = zones.into_iter().fold(settings.settings(), NamespaceSettings::zone);
            let made = client.create_namespace(&name, settings).await?;
            let namespace = made.namespace.unwrap_or_default();
            let state = if made.created { "made" } else { "there already, and keeps its quotas" };
            let text = format!("namespace {name}: {state}, on nodes {}", nodes_text(&namespace.node_ids));
            let mut value = to_json(&namespace);
            value["created"] = json!(made.created);
            output::say(format, text, value)
        }
        NamespaceCommand::Restore { name, source, zones, settings } => {
            let settings = zones.into_iter().fold(settings.settings(), NamespaceSettings::zone);
            let namespace = source.restore(&client, &name, settings, format, global.timeout).await?;
            let text = format!("namespace {name}: restored, on nodes {}", nodes_text(&namespace.node_ids));
            output::say(format, text, to_json(&namespace))
        }
        NamespaceCommand::Update { name, settings } => {
            let settings = settings.settings();
            let is_given = settings != NamespaceSettings::default();
            ensure!(is_given, "no setting is given; `dwell namespace update --help` lists them");
            let mut value = to_json(&client.update_namespace(&name, settings).await?);
            value["updated"] = json!(true);
            output::say(format, format!("namespace {name}: updated"), value)
        }
        NamespaceCommand::List => print_list(format, &client.list_namespaces().await?),
        NamespaceCommand::Describe { name } => print_one(format, &client.describe_namespace(name).await?),
        NamespaceCommand::Delete { name } => delete(&client, &name, format).await,
    }
}

/// Says what went with it; a name that is not there is an error, as with a queue.
async fn delete(client: &Client, name: &str, format: Output) -> anyhow::Result<()> {
    let [queues, messages, _] = held(&client.describe_namespace(name).await?);
    client.delete_namespace(name).await?;
    let text = match queues.zip(messages) {
        Some((queues, messages)) => format!("namespace {name}: deleted with {queues} queues and {messages} messages"),
        None => format!("namespace {name}: deleted with all that it held, of which no leader could tell"),
    };
    output::say(format, text, json!({ "namespace": name, "deleted": true, "queues": queues, "messages": messages }))
}

fn print_list(format: Output, namespaces: &[Namespace]) -> anyhow::Result<()> {
    if format == Output::Json {
        return namespaces.iter().try_for_each(|namespace| output::line(to_json(namespace)));
    }
    let mut table = output::table(&["namespace", "replicas", "nodes", "leader", "queues", "messages", "bytes"]);
    for namespace in namespaces {
        let moving = if namespace.r#move.is_some() { " (moving)" } else { "" };
        let [queues, messages, bytes] = held(namespace);
        table.add_row([
            namespace.name.clone(),
            namespace.replicas.to_string(),
            format!("{}{moving}", nodes_text(&namespace.node_ids)),
            leader_text(namespace),
            amount_text(queues, |count| count.to_string()),
            amount_text(messages, |count| count.to_string()),
            amount_text(bytes, bytes_text),
        ]);
    }
    output::print_table(&table)
}

fn print_one(format: Output, namespace: &Namespace) -> anyhow::Result<()> {
    if format == Output::Json {
        return output::line(to_json(namespace));
    }
    let quotas = namespace.quotas.unwrap_or_default();
    let [queues, messages, bytes] = held(namespace);
    let of = |used: Option<u64>, most: u64, show: fn(u64) -> String| match most {
        0 => amount_text(used, show),
        _ => format!("{} of at most {}", amount_text(used, show), show(most)),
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
    if quotas.connections > 0 {
        rows.push(("connections", format!("at most {} of AMQP at each node", quotas.connections)));
    }
    if let Some(moved) = &namespace.r#move {
        let (from, to) = (nodes_text(&moved.from_node_ids), nodes_text(&moved.to_node_ids));
        rows.push(("moving", format!("from {from} to {to}, since {}", show_ms(moved.began_at_ms))));
    }
    output::rows(&rows)
}

/// Its queues, messages and bytes. Only its leader tells: one that has none is not to look empty.
fn held(namespace: &Namespace) -> [Option<u64>; 3] {
    [namespace.queues, namespace.messages, namespace.bytes].map(|amount| namespace.leader_id.and(Some(amount)))
}

fn leader_text(namespace: &Namespace) -> String {
    nodes_text(namespace.leader_id.as_slice())
}

fn to_json(namespace: &Namespace) -> Value {
    let quotas = namespace.quotas.unwrap_or_default();
    let [queues, messages, bytes] = held(namespace);
    json!({
        "namespace": namespace.name,
        "group_id": namespace.group_id,
        "replicas": namespace.replicas,
        "zones": namespace.zones,
        "node_ids": namespace.node_ids,
        "leader_id": namespace.leader_id,
        "queues": queues,
        "messages": messages,
        "bytes": bytes,
        "quotas": {
            "queues": quotas.queues,
            "messages": quotas.messages,
            "bytes": quotas.bytes,
            "connections": quotas.connections,
        },
        "move": namespace.r#move.as_ref().map(move_json),
    })
}
