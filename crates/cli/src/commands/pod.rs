//! `dwell pod`: runs and manages a node in a Kubernetes StatefulSet.

mod backup;
mod prepare;
mod smoke_test;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::{Args, Subcommand};
use dwell_client::Client;
use dwell_server::{Config, ConfigOverrides, Member};
use dwell_storage::data_directory::enrolment::{Enrolment, Phase};
use futures::future::OptionFuture;
use serde_json::json;

use crate::arguments::GlobalArguments;
use crate::output;
use crate::pod::{self, HostTemplate, Ports, StatefulSetApi, Termination, Topology};
use crate::process::logging::{self, LogFormat};
use crate::process::signals::shutdown_signal;
use crate::time::parse_duration;

#[derive(Debug, Subcommand)]
pub enum PodCommand {
    /// Run this pod's node, bootstrapping a new cluster or joining the existing one
    ///
    /// Reads the same configuration file and `DWELL_*` variables as `dwell server`. The node ID and member list are set
    /// automatically.
    Run(RunArguments),
    /// Wait until the cluster can do without this pod (preStop hook)
    ///
    /// A pod that will be recreated waits until every namespace has a majority without it. A pod that a scale-down
    /// removes is first drained and removed from the cluster. Delays are reported as `TerminationDelayed` events.
    Stop(StopArguments),
    /// Drain and remove the members that a forced scale-down left behind (idempotent)
    Prune {
        /// Number of pods to keep (ordinals 0 to COUNT-1)
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
        replicas: u32,
        /// Template for pod host names, with {ordinal} as a placeholder
        #[arg(long, value_name = "HOST")]
        host: HostTemplate,
    },
    /// Validate a release, create its missing Secrets and expand its volumes (Helm hook, idempotent)
    ///
    /// Changes nothing if a check fails. Never replaces an existing password or certificate authority.
    Prepare(Box<prepare::PrepareArguments>),
    /// Back up the cluster to a timestamped subdirectory and delete old backups
    ///
    /// Deletes only backups that this command took of the same cluster, and only after the new one is complete. To keep
    /// a backup indefinitely, rename it.
    Backup(backup::BackupArguments),
    /// Send a delayed message through a temporary queue (Helm test)
    Test,
}

/// Options for `dwell pod run`.
#[derive(Debug, Args)]
pub struct RunArguments {
    /// Path to a TOML configuration file
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Pod name, which must end in the pod's StatefulSet ordinal
    #[arg(long, value_name = "NAME")]
    pod_name: String,
    /// Number of pods that bootstrap the cluster, starting at ordinal 0; do not change it when scaling
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=16))]
    bootstrap_nodes: u32,
    /// Template for pod host names, with {ordinal} as a placeholder
    #[arg(long, value_name = "HOST")]
    host: HostTemplate,
    /// Backup to bootstrap a new cluster from, or a directory of backups to use the newest of
    ///
    /// Ignored if this pod has data or joins an existing cluster. The data directory must not be a mount point.
    #[arg(long, value_name = "DIRECTORY")]
    restore_from: Option<PathBuf>,
    /// Log format (set the log level with RUST_LOG)
    #[arg(long, value_enum, default_value = "json")]
    log_format: LogFormat,
}

/// Options for `dwell pod stop`.
#[derive(Debug, Args)]
pub struct StopArguments {
    /// Pod name, which must end in the pod's StatefulSet ordinal
    #[arg(long, value_name = "NAME", env = "POD_NAME")]
    pod_name: String,
    /// Template for pod host names, with {ordinal} as a placeholder
    #[arg(long, value_name = "HOST")]
    host: HostTemplate,
    /// Client port of the pods
    #[arg(long, value_name = "PORT", default_value_t = 7600)]
    client_port: u16,
    /// HTTP port of the pods
    #[arg(long, value_name = "PORT", default_value_t = 7602)]
    http_port: u16,
    /// Time to wait for Kubernetes to stop routing clients to this pod (at least 1s is used)
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "5s")]
    wait: Duration,
}

pub async fn run(global: &GlobalArguments, command: PodCommand) -> anyhow::Result<()> {
    match command {
        PodCommand::Run(arguments) => serve(global, arguments).await,
        PodCommand::Stop(arguments) => stop(global, arguments).await,
        PodCommand::Prepare(arguments) => prepare::run(global, *arguments).await,
        PodCommand::Backup(arguments) => backup::run(global, arguments).await,
        PodCommand::Test => smoke_test::run(global).await,
        PodCommand::Prune { replicas, host } => {
            logging::start(LogFormat::Text, "warn");
            let client = global.streaming_client()?;
            pod::prune(&client, &host, replicas, global, |pod::Removed { ordinal, node_id }| {
                let text = format!("node {node_id} (pod {ordinal}) was removed");
                output::print(global.output, text, json!({ "ordinal": ordinal, "node_id": node_id }))
            })
            .await
        }
    }
}

async fn serve(global: &GlobalArguments, arguments: RunArguments) -> anyhow::Result<()> {
    logging::start(arguments.log_format, logging::SERVER_LEVELS);
    let mut config =
        Config::load(arguments.config.as_deref(), ConfigOverrides::default()).context("the node cannot start")?;
    crate::process::malloc::fit_to_memory_limit(&config);
    let topology = Topology {
        ordinal: Topology::parse_ordinal(&arguments.pod_name)?,
        bootstrap_nodes: arguments.bootstrap_nodes,
        hosts: arguments.host,
        ports: Ports {
            client: config.client_address.port(),
            peer: config.peer_address.port(),
            http: config.http_address.port(),
        },
    };
    let api = StatefulSetApi::in_cluster(&arguments.pod_name);
    match &api {
        Ok(api) => drop(tokio::spawn(pod::discover_addresses(api.clone(), topology.hosts.clone()))),
        Err(error) => tracing::warn!(%error, "no access to the Kubernetes API; resolving peers through DNS only"),
    }
    let options = global.streaming_options()?;
    let restore = arguments.restore_from.map(|source| {
        let mut config = config.clone();
        apply_enrolment(&mut config, &topology, &pod::bootstrap_node(&topology, Phase::Bootstrap));
        pod::Restore { source, config }
    });
    let enrolment = tokio::select! {
        enrolled = pod::enrol(&topology, &config.data_dir, config.http_address, &options, restore) => enrolled?,
        // Handle shutdown signals explicitly, because PID 1 in a container ignores signals that have no handler.
        signal = shutdown_signal() => return Ok(signal?),
    };
    apply_enrolment(&mut config, &topology, &enrolment);
    let seeds = topology.others().chain([topology.ordinal]).map(|ordinal| topology.client_address(ordinal));
    let client = Client::connect_with(seeds, options)?;
    let joining = async {
        let departing = OptionFuture::from(api.as_ref().ok().map(|api| api.scaled_below(topology.ordinal)));
        tokio::select! {
            () = pod::ensure_member(&client, &topology, enrolment.node_id) => {}
            // Further attempts would add the member again after the preStop hook has removed it.
            Some(()) = departing => {}
        }
        std::future::pending().await
    };
    tokio::select! {
        served = dwell_server::run(config) => served.context("the node has stopped"),
        never = joining => never,
    }
}

/// Sets the node ID, join mode and initial members in `config`.
fn apply_enrolment(config: &mut Config, topology: &Topology, enrolment: &Enrolment) {
    config.node_id = enrolment.node_id;
    config.join = !enrolment.is_bootstrap_node;
    let bootstrap_nodes = if enrolment.is_bootstrap_node { topology.bootstrap_nodes } else { 0 };
    let member = |ordinal: u32| Member {
        node_id: u64::from(ordinal) + 1,
        peer_address: topology.peer_address(ordinal),
        client_address: topology.client_address(ordinal),
    };
    config.members = (0..bootstrap_nodes).map(member).collect();
}

async fn stop(global: &GlobalArguments, arguments: StopArguments) -> anyhow::Result<()> {
    let StopArguments { pod_name, host: hosts, client_port, http_port, wait } = arguments;
    let ordinal = Topology::parse_ordinal(&pod_name)?;
    let api = StatefulSetApi::in_cluster(&pod_name).context("the pod needs a service account token")?;
    Termination { api, ordinal, hosts, client_port, http_port, global }.wait(wait).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bootstrap_nodes_get_initial_members() {
        let ports = Ports { client: 7600, peer: 7601, http: 7602 };
        let topology = Topology { ordinal: 1, bootstrap_nodes: 3, hosts: "d-{ordinal}.p".parse().unwrap(), ports };
        let bootstrap_node = Enrolment { node_id: 2, is_bootstrap_node: true, phase: Phase::Started };
        let mut config = Config::default();
        apply_enrolment(&mut config, &topology, &bootstrap_node);
        assert_eq!((config.node_id, config.join, config.members.len()), (2, false, 3));
        assert_eq!(config.members[2], "3=d-2.p:7601,d-2.p:7600".parse().unwrap());
        // If one of the initial nodes loses its data, it rejoins the cluster with a new node ID.
        apply_enrolment(
            &mut config,
            &topology,
            &Enrolment { node_id: 7_002, is_bootstrap_node: false, ..bootstrap_node },
        );
        assert_eq!((config.node_id, config.join, config.members.len()), (7_002, true, 0));
    }
}
