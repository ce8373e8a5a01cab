//! `dwell cluster`: membership and maintenance.

mod connections;
mod digest;
mod erase;
mod placement;
mod producer;
mod salvage;
mod scrub;
pub mod status;
mod time;

use std::time::Duration;

use clap::Subcommand;
use futures::future::join_all;
use serde_json::json;

use crate::arguments::{ConfirmArguments, GlobalArguments};
use crate::commands::pause;
use crate::output;
use crate::time::parse_duration;

/// The default timeout for a node to take a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// List the gRPC and AMQP client connections of every node
    ///
    /// If a node does not respond, lists the connections of the others and fails.
    Connections,
    /// Manage the durable producers of a namespace, which record the progress of outbox relays and imports
    #[command(subcommand)]
    Producer(producer::ProducerCommand),
    /// Add a node to the cluster (idempotent)
    ///
    /// Start the node with `dwell server --join` first. It becomes a voting member once it has caught up.
    Add {
        /// Node ID; must be unique in the cluster and never reused
        #[arg(value_name = "ID")]
        node_id: u64,
        /// Address at which other nodes reach the new node
        #[arg(long, value_name = "HOST:PORT")]
        peer_address: String,
        /// Address at which clients reach the new node
        #[arg(long, value_name = "HOST:PORT")]
        client_address: String,
        /// Maximum time to wait for the node to catch up
        #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "30s")]
        wait: Duration,
    },
    /// Move namespace replicas off a node to prepare for its removal (idempotent)
    Drain(placement::DrainArguments),
    /// Show replica placement and any moves in progress (excludes the `default` namespace)
    Moves,
    /// Remove a node from the cluster (idempotent)
    ///
    /// If the node is still up, run `dwell cluster drain` first. If it is the leader, it transfers leadership before
    /// being removed.
    Remove {
        /// ID of the node to remove; this ID must never be reused
        #[arg(value_name = "ID")]
        node_id: u64,
        /// Remove an unreachable node even if a namespace would lose its quorum or its only replica (causes data loss)
        #[arg(long)]
        accept_loss: bool,
        #[command(flatten)]
        confirm: ConfirmArguments,
    },
    /// Let all restored namespaces deliver messages and fire schedules (idempotent)
    ///
    /// This cannot be undone. To resume only one namespace, use `dwell namespace resume`.
    Resume,
    /// Transfer leadership to another voting member
    TransferLeader {
        /// ID of the new leader [default: the voter with the most up-to-date log]
        #[arg(value_name = "ID")]
        node_id: Option<u64>,
    },
    /// Take a snapshot now so that older log entries can be discarded
    Snapshot {
        /// Node to take a snapshot on [default: all members]
        #[arg(value_name = "ID")]
        node_id: Option<u64>,
    },
    /// Check that all members have identical state at the same log index
    ///
    /// This reads the entire state of every namespace on every node. Use --namespace to check only one.
    Digest,
    /// Erase deleted messages from the files of every node now
    ///
    /// Rewrites the log, state store and snapshots of all namespaces. Backups, the archive and message history are
    /// not changed. The command says how long they keep deleted data.
    ///
    /// Names the replicas that could not be erased or reached, and then exits with status 1. Their nodes erase as soon
    /// as they can.
    Erase,
    /// Verify checksums and rebuild corrupt replicas
    ///
    /// Checks the state store, snapshots and Raft log of every namespace. Use --namespace to check only one namespace.
    Scrub {
        /// Node to scrub [default: all members]
        #[arg(value_name = "ID")]
        node_id: Option<u64>,
    },
    /// Show or set cluster time, the clock that determines when messages are due
    Time(time::TimeArguments),
    /// Rebuild a single-node cluster from a surviving node after a permanent loss of quorum (works offline)
    ///
    /// Stop the node first, and pass the same settings as for `dwell server`.
    ///
    /// Without --accept-loss, this is a dry run, which compares the node with the archive at `archive_url` and
    /// recommends the newer. Do a dry run on every surviving node, and choose the node with the most up-to-date log.
    ///
    /// The new cluster is paused until `dwell cluster resume`.
    Salvage(Box<salvage::SalvageArguments>),
}

pub async fn run(global: &GlobalArguments, command: ClusterCommand) -> anyhow::Result<()> {
    let print_change = |node_id: u64, changed: bool, text: &str| {
        let value = json!({ "node_id": node_id, "changed": changed });
        output::print(global.output, format!("node {node_id} {text}"), value)
    };
    match command {
        ClusterCommand::Producer(command) => producer::run(global, command).await,
        ClusterCommand::Connections => connections::run(&global.without_namespace()).await,
        ClusterCommand::Add { node_id, peer_address, client_address, wait } => {
            let changed =
                global.without_namespace().client()?.add_member(node_id, peer_address, client_address, wait).await?;
            let text = if changed { "is now a member" } else { "is already a member" };
            print_change(node_id, changed, text)
        }
        ClusterCommand::Drain(arguments) => placement::drain(&global.without_namespace(), arguments).await,
        ClusterCommand::Moves => placement::moves(&global.without_namespace()).await,
        ClusterCommand::Remove { node_id, accept_loss, confirm } => {
            let loss = if accept_loss { " Namespaces that need it for a majority will be lost." } else { "" };
            confirm.ask(&format!("This removes node {node_id} and its replicas from the cluster for good.{loss}"))?;
            let client = global.without_namespace().client()?;
            let changed = match accept_loss {
                true => client.remove_lost_member(node_id).await?,
                false => client.remove_member(node_id).await?,
            };
            let text = if changed { "was removed; stop it and never reuse its ID" } else { "is not a member" };
            print_change(node_id, changed, text)
        }
        ClusterCommand::Resume => pause::resume_all(global).await,
        ClusterCommand::TransferLeader { node_id } => {
            let leader_id = global.client()?.transfer_leader(node_id).await?;
            output::print(
                global.output,
                format!("node {leader_id} is now the leader"),
                json!({ "leader_id": leader_id }),
            )
        }
        ClusterCommand::Snapshot { node_id } => snapshot(global, node_id).await,
        ClusterCommand::Digest => digest::run(global).await,
        ClusterCommand::Erase => erase::run(&global.without_namespace()).await,
        ClusterCommand::Scrub { node_id } => scrub::run(global, node_id).await,
        ClusterCommand::Time(arguments) => time::run(global, arguments).await,
        ClusterCommand::Salvage(arguments) => salvage::run(global, *arguments).await,
    }
}

async fn snapshot(global: &GlobalArguments, node_id: Option<u64>) -> anyhow::Result<()> {
    let client = global.client()?;
    let members = client.discover().await?.members;
    let named = |member: &&dwell_client::Member| node_id.is_none_or(|id| id == member.node_id);
    let named: Vec<_> = members.iter().filter(named).collect();
    anyhow::ensure!(!named.is_empty(), "node {} is not a member", node_id.unwrap_or_default());
    let limit = global.timeout.unwrap_or(SNAPSHOT_TIMEOUT);
    let made = join_all(named.iter().map(async |member| {
        match tokio::time::timeout(limit, client.create_snapshot(&member.client_address)).await {
            Ok(made) => Ok(made?),
            Err(_) => anyhow::bail!(
                "timed out after {limit:?}; the snapshot may still complete. Raise --timeout to wait longer"
            ),
        }
    }))
    .await;
    let mut failed = 0;
    for (member, made) in named.iter().zip(made) {
        let id = member.node_id;
        match made {
            Ok(made) => {
                let index = made.snapshot_index;
                let value = json!({ "node_id": id, "snapshot_index": index });
                output::print(global.output, format!("node {id} has a snapshot up to index {index}"), value)?;
            }
            Err(error) => {
                failed += 1;
                let value = json!({ "node_id": id, "error": error.to_string() });
                output::print(global.output, format!("node {id} failed to take a snapshot: {error}"), value)?;
            }
        }
    }
    anyhow::ensure!(failed == 0, "the snapshot failed on {failed} of {}", output::plural(named.len(), "node"));
    Ok(())
}
