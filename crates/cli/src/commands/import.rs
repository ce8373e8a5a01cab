//! `dwell import`: imports definitions and messages from RabbitMQ.

mod mapping;
mod state;
mod plan;
mod planner;
mod source;
mod remaining_delay;
mod drain;

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use dwell_amqp::definitions::Definitions;
use dwell_client::{Client, DEFAULT_NAMESPACE, Error};
use serde_json::json;

use self::mapping::Mapping;
use self::plan::print_warnings;
use self::planner::Planner;
use self::state::{ClusterState, NamespaceState};
use crate::arguments::GlobalArguments;
use crate::output::{self, OutputFormat};

#[derive(Debug, Subcommand)]
pub enum ImportCommand {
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
    let ImportCommand::Rabbitmq(RabbitMqArguments { definitions: file, vhost, replicas, dry_run, drain, drain_ca }) =
        command;
    let text = std::fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
    let unread = || format!("{} is not a valid RabbitMQ definitions file", file.display());
    let vhost = match (vhost, &drain) {
        (None, Some(uri)) => Some(source::parse_vhost(uri)?),
        (vhost, _) => vhost,
    };
    let named = Definitions::vhosts(&text).with_context(unread)?;
    let Mapping { pairs, omitted } = Mapping::new(&named, vhost.as_deref(), global.named_namespace())?;
    let (format, cluster) = (global.output, global.without_namespace().streaming_client()?);
    let mut vhosts = Vec::new();
    for (name, namespace) in pairs {
        vhosts.push(VirtualHost {
            definitions: Definitions::read(&text, &name).with_context(unread)?,
            name,
            namespace,
        });
    }
    print_warnings(format, &omitted)?;
    let Some(uri) = drain else { return import(format, &cluster, vhosts, replicas, dry_run).await };
    let connection = source::connect(&uri, drain_ca).await.context("cannot connect to RabbitMQ")?;
    for vhost in vhosts {
        drain::run(format, &cluster.with_namespace(vhost.namespace), &connection, vhost.definitions.queues).await?;
    }
    Ok(())
}

struct VirtualHost {
    name: String,
    namespace: String,
    definitions: Definitions,
}

/// Plans the import of each virtual host, and executes the plan unless this is a dry run.
async fn import(
    format: OutputFormat,
    cluster: &Client,
    vhosts: Vec<VirtualHost>,
    replicas: Option<u32>,
    dry_run: bool,
) -> anyhow::Result<()> {
    let is_offline =
        dry_run && matches!(cluster.discover().await, Err(Error::Unavailable { .. } | Error::Timeout { .. }));
    let state = if is_offline {
        print_warnings(
            format,
            &["the cluster is unreachable, so conflicts and permissions are not checked".to_owned()],
        )?;
        ClusterState::default()
    } else {
        ClusterState::read(cluster).await?
    };
    let has_headings = vhosts.iter().any(|vhost| vhost.namespace != DEFAULT_NAMESPACE);
    let (mut planner, mut reported, mut rejected) = (Planner::new(state, replicas), BTreeSet::new(), 0_usize);
    for VirtualHost { name, namespace, definitions } in vhosts {
        if has_headings {
            let value = json!({ "vhost": name, "namespace": namespace });
            output::print(format, format!("virtual host {name} -> namespace {namespace}"), value)?;
        }
        let context = || format!("namespace {namespace}");
        let state = match is_offline {
            true => NamespaceState::default(),
            false => NamespaceState::read(cluster, &namespace).await.with_context(context)?,
        };
        let mut plan = planner.plan(definitions, &namespace, state).with_context(context)?;
        // Users are cluster-wide, so report each warning about a user only once.
        plan.warnings.retain(|warning| !warning.starts_with("user ") || reported.insert(warning.clone()));
        if !dry_run {
            plan.execute(cluster, &namespace).await.with_context(context)?;
        }
        plan.print(format, dry_run)?;
        rejected += plan.rejections().len();
    }
    anyhow::ensure!(rejected == 0, "{} cannot be imported; see above", output::plural(rejected, "object"));
    Ok(())
}
