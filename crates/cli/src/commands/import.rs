//! `dwell import`: imports messages from JSON Lines, or definitions and messages from RabbitMQ.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::arguments::GlobalArguments;
use crate::commands::transfer;

#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    /// Publish the JSON Lines on standard input, as written by `dwell export`
    ///
    /// Stops at the first line that is invalid or does not fit in the queue. If the same user repeats the command, it
    /// continues after the last imported line, or fails if the lines up to there have changed.
    Messages(transfer::ImportArguments),
    /// Import definitions or messages from RabbitMQ
    ///
    /// Each virtual host becomes a namespace with the same policies, exchanges, queues, bindings and users.
    /// Importing definitions requires an administrator.
    ///
    /// Existing objects are not overwritten, so the import is safe to repeat. After importing the definitions, run the
    /// command again with --drain to move the messages.
    Rabbitmq(RabbitMqArguments),
}

#[derive(Debug, Args)]
pub struct RabbitMqArguments {
    /// Definitions file from `rabbitmqctl export_definitions FILE` or the management API
    #[arg(long, value_name = "FILE")]
    definitions: PathBuf,
    /// Import only this virtual host [default: the one in the --drain URI if given, otherwise all]
    ///
    /// The virtual host is imported into the namespace of the same name, unless --namespace is set.
    #[arg(long, value_name = "NAME")]
    vhost: Option<String>,
    /// Number of replicas for new namespaces (1, 3 or 5) [default: 3, or 1 if there are fewer than 3 nodes]
    #[arg(long, value_name = "COUNT")]
    replicas: Option<u32>,
    /// Report what would be created, skipped, adapted or rejected, without changing anything
    ///
    /// Your permissions and the quotas are not checked, so the import may reject more.
    #[arg(long)]
    dry_run: bool,
    /// Move messages from the broker at this URI instead of importing definitions
    ///
    /// Each message is acknowledged in RabbitMQ only after Dwell has stored it.
    #[arg(
        long,
        value_name = "amqp[s]://USER:PASSWORD@HOST:PORT/VHOST",
        env = "RABBITMQ_DRAIN_URI",
        hide_env_values = true,
        conflicts_with = "dry_run"
    )]
    drain: Option<String>,
    /// CA certificates (PEM) for verifying an amqps:// broker [default: the system trust store]
    #[arg(long, value_name = "FILE", requires = "drain")]
    drain_ca: Option<PathBuf>,
}

pub async fn run(global: &GlobalArguments, command: ImportCommand) -> anyhow::Result<()> {
    match command {
        ImportCommand::Messages(arguments) => transfer::import(global, arguments).await,
        ImportCommand::Rabbitmq(arguments) => rabbitmq(global, arguments).await,
    }
}

#[cfg(not(feature = "import"))]
async fn rabbitmq(_: &GlobalArguments, _: RabbitMqArguments) -> anyhow::Result<()> {
    Err(crate::errors::missing_feature::MissingFeature { command: "import rabbitmq", feature: "import" }.into())
}

#[cfg(feature = "import")]
async fn rabbitmq(global: &GlobalArguments, arguments: RabbitMqArguments) -> anyhow::Result<()> {
    use dwell_import::{Selection, import_definitions, move_messages};

    let RabbitMqArguments { definitions, vhost, replicas, dry_run, drain, drain_ca } = arguments;
    let cluster = global.without_namespace().task_client()?;
    let selection = Selection { file: &definitions, vhost: vhost.as_deref(), namespace: global.named_namespace() };
    match drain {
        Some(uri) => move_messages(&cluster, selection, &uri, drain_ca, &global.output).await,
        None => import_definitions(&cluster, selection, replicas, dry_run, &global.output).await,
    }
}
