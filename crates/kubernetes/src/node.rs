//! Runs the node of a pod.

use std::sync::Arc;

use anyhow::Context as _;
use dwell_client::{Client, ClientOptions};
use dwell_server::{Config, Extensions, Member};
use dwell_storage::data_directory::enrolment::{Enrolment, Phase};
use futures::future::OptionFuture;

use crate::addresses::discover_addresses;
use crate::api::StatefulSetApi;
use crate::cluster_record::ClusterRecord;
use crate::membership::ensure_member;
use crate::node_id::{bootstrap_node, enrol};
use crate::restore::{Restore, RestoreSource};
use crate::rollback::RollbackGuard;
use crate::topology::{HostTemplate, Ports, Topology};

/// The node in one pod of a StatefulSet.
pub struct Node {
    /// The node's configuration. Its ID, join mode and members are ignored.
    pub config: Config,
    /// The node's optional components.
    pub extensions: Extensions,
    /// The pod's name, which ends in its ordinal.
    pub pod_name: String,
    /// The number of pods that bootstrap the cluster.
    pub bootstrap_nodes: u32,
    /// The template for pod host names.
    pub hosts: HostTemplate,
    /// The data to bootstrap a new cluster from.
    pub restore_from: Option<RestoreSource>,
    /// Whether the pods have no persistent volumes, and bootstrap again whenever all of them have lost their data.
    pub ephemeral: bool,
    /// The options with which the pod connects to the cluster to join it.
    pub options: ClientOptions,
}

impl Node {
    /// Bootstraps or joins the cluster, and serves until the node stops.
    ///
    /// `shutdown` ends the wait for the other pods. Once the node has started, it handles signals itself.
    pub async fn run(self, shutdown: impl Future<Output = std::io::Result<()>>) -> anyhow::Result<()> {
        let Node { mut config, extensions, pod_name, bootstrap_nodes, hosts, restore_from, ephemeral, options } = self;
        let topology = Topology {
            ordinal: Topology::parse_ordinal(&pod_name)?,
            bootstrap_nodes,
            hosts,
            ports: Ports {
                client: config.client_address.port(),
                peer: config.peer_address.port(),
                http: config.http_address.port(),
            },
        };
        let api = StatefulSetApi::in_cluster(&pod_name);
        match &api {
            Ok(api) => drop(tokio::spawn(discover_addresses(api.clone(), topology.hosts.clone()))),
            Err(error) => tracing::warn!(%error, "no access to the Kubernetes API; resolving peers through DNS only"),
        }
        let restore = restore_from.map(|source| {
            let mut config = config.clone();
            apply_enrolment(&mut config, &topology, &bootstrap_node(&topology, Phase::Bootstrap));
            Restore { source, config }
        });
        let record = (!ephemeral).then(|| Arc::new(ClusterRecord::new(api.as_ref().ok().cloned(), pod_name)));
        let preparing = async {
            let enrolment =
                enrol(&topology, &config.data_dir, config.http_address, &options, restore, record.as_deref()).await?;
            let guard = match &record {
                Some(record) => RollbackGuard::start(record.clone(), &config.data_dir).await?,
                None => None,
            };
            anyhow::Ok((enrolment, guard))
        };
        let (enrolment, guard) = tokio::select! {
            prepared = preparing => prepared?,
            // Handle shutdown signals explicitly, because PID 1 in a container ignores signals that have no handler.
            signal = shutdown => return Ok(signal?),
        };
        if let Some(record) = record {
            tokio::spawn(record.keep_written());
        }
        apply_enrolment(&mut config, &topology, &enrolment);
        let seeds = topology.others().chain([topology.ordinal]).map(|ordinal| topology.client_address(ordinal));
        let client = Client::connect_with(seeds, options)?;
        let joining = async {
            let departing = OptionFuture::from(api.as_ref().ok().map(|api| api.scaled_below(topology.ordinal)));
            tokio::select! {
                () = ensure_member(&client, &topology, enrolment.node_id) => {}
                // Further attempts would add the member again after the preStop hook has removed it.
                Some(()) = departing => {}
            }
            std::future::pending().await
        };
        let serving = Box::pin(async {
            tokio::select! {
                served = dwell_server::run(config, extensions) => served.context("the node has stopped"),
                never = joining => never,
            }
        });
        match guard {
            Some(guard) => guard.run(serving).await,
            None => serving.await,
        }
    }
}

/// Sets the node ID, join mode and initial members in `config`.
fn apply_enrolment(config: &mut Config, topology: &Topology, enrolment: &Enrolment) {
    config.node_id = enrolment.node_id;
    config.join = !enrolment.is_bootstrap_node;
    config.join_hosts = topology.others().map(|ordinal| topology.hosts.host(ordinal)).collect();
    let bootstrap_nodes = if enrolment.is_bootstrap_node { topology.bootstrap_nodes } else { 0 };
    let member = |ordinal: u32| Member {
        node_id: u64::from(ordinal) + 1,
        peer_address: topology.peer_address(ordinal),
        client_address: topology.client_address(ordinal),
    };
    config.members = (0..bootstrap_nodes).map(member).collect();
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
        assert_eq!(config.join_hosts[..2], ["d-0.p", "d-2.p"]);
    }
}
