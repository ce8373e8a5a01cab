//! The cluster under test.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use dwell_client::{Client, ClientOptions, ClusterStatus};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::node_id::NodeId;
use crate::harness::disk::Disk;
use crate::harness::error::{HarnessError, file_error};
use crate::harness::events::Events;
use crate::harness::network::Network;
use crate::harness::node::{Node, Server};
use crate::harness::sandbox::{MOUNTS, Sandbox};
use crate::harness::service;
use crate::harness::usage::Usage;
use crate::workload::namespaces::{check_settled, drain_and_remove};

/// The polling interval for supervising nodes and waiting for recovery.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout for a status request, after which a node counts as unresponsive.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// The configuration of a test cluster.
#[derive(Debug, Clone)]
pub struct ClusterOptions {
    /// The path to the `dwell` binary.
    pub binary: PathBuf,
    /// The number of initial members. Their IDs start at 1.
    pub nodes: u64,
    /// The number of spare nodes that can join later. Their IDs follow those of the initial members.
    pub spares: u64,
    /// A node that is exempt from kills, pauses and disk faults.
    pub spared: Option<NodeId>,
    /// The directory for disk images and logs.
    pub directory: PathBuf,
    /// The random seed for packet loss and delay.
    pub seed: u64,
    /// Size of each node's disk.
    pub disk_bytes: u64,
    /// Environment variables for the servers.
    pub environment: Vec<(OsString, OsString)>,
}

/// The cluster under test. Dropping it kills the servers and removes their networks and mounts, but keeps the logs and
/// disk images.
#[derive(Debug)]
pub struct Cluster {
    supervisor: Mutex<Option<JoinHandle<()>>>,
    nodes: Vec<Node>,
    network: Network,
    server: Server,
    client: Client,
    /// The client for the namespace under test. Unset when testing the `default` namespace.
    entered: OnceLock<Client>,
    events: Events,
    spared: Option<NodeId>,
    members: Mutex<BTreeSet<NodeId>>,
    /// Former members that have been removed permanently.
    retired: Mutex<BTreeSet<NodeId>>,
    /// Nodes that have not yet recovered from file corruption.
    corrupt: Mutex<BTreeSet<NodeId>>,
}

/// The cluster status as reported by one node.
#[derive(Debug, Clone)]
pub struct NodeView {
    /// The ID of the reporting node.
    pub node: NodeId,
    /// The reported status, or `None` if the node did not respond.
    pub status: Option<ClusterStatus>,
}

/// The result of waiting for the cluster to recover.
#[derive(Debug, Clone)]
pub struct Recovery {
    /// The time until the cluster recovered or the wait timed out.
    pub took: Duration,
    /// Descriptions of the recovery checks that still fail. Empty if the cluster recovered.
    pub missing: Vec<String>,
    /// Nodes that did not recover in time after their files were corrupted.
    pub gone: BTreeSet<NodeId>,
}

impl Cluster {
    /// Creates the network and disks, and starts the servers. Does not wait for a leader to be elected.
    pub async fn start(
        options: ClusterOptions,
        sandbox: &Sandbox,
        events: Events,
    ) -> Result<Arc<Cluster>, HarnessError> {
        std::fs::create_dir_all(&options.directory).map_err(file_error("create", &options.directory))?;
        let directory = options.directory.canonicalize().map_err(file_error("find", &options.directory))?;
        let binary = options.binary.canonicalize().map_err(file_error("find", &options.binary))?;
        let abilities = sandbox.abilities();
        let network = Network::create(options.nodes + options.spares, options.seed, abilities)?;
        let members = (1..=options.nodes).map(|id| (id, network.address(id))).collect();
        let server = Server { binary, environment: options.environment.clone(), members };
        let mut nodes = Vec::new();
        for id in 1..=options.nodes + options.spares {
            let directory = directory.join(format!("node-{id}"));
            std::fs::create_dir_all(&directory).map_err(file_error("create", &directory))?;
            let disk =
                if abilities.disks.is_ok() { Some(make_disk(id, &directory, options.disk_bytes)?) } else { None };
            let namespace = network.namespace(id);
            let clocks = abilities.clocks.clone().ok();
            nodes.push(Node::new(id, network.address(id), directory, namespace.as_deref(), clocks, disk)?);
        }
        let client = ClientOptions::default().connect_timeout(STATUS_TIMEOUT).follow_leader(false);
        let client = Client::connect_with(nodes.iter().map(Node::client_address), client)?;
        let cluster = Arc::new(Cluster {
            supervisor: Mutex::new(None),
            nodes,
            network,
            server,
            client,
            entered: OnceLock::new(),
            events,
            spared: options.spared,
            members: Mutex::new((1..=options.nodes).collect()),
            retired: Mutex::default(),
            corrupt: Mutex::default(),
        });
        for id in 1..=options.nodes {
            cluster.start_node(id)?;
        }
        let supervised = Arc::downgrade(&cluster);
        *cluster.supervisor.lock() = Some(tokio::spawn(async move {
            while let Some(cluster) = supervised.upgrade() {
                cluster.supervise();
                drop(cluster);
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }));
        Ok(cluster)
    }

    fn supervise(&self) {
        for node in &self.nodes {
            if let Err(error) = node.supervise(&self.server, &self.events) {
                tracing::warn!(node = node.id(), %error, "node supervision failed");
            }
        }
    }

    /// Selects the namespace under test, or one of its partitions. Subsequent leader, status and digest queries refer
    /// to that Raft group.
    pub fn enter(&self, group: &str) {
        self.entered.get_or_init(|| self.client.with_namespace(group));
    }

    /// Returns the name of the namespace under test.
    pub fn namespace(&self) -> &str {
        let group = self.client().namespace();
        group.split_once('#').map_or(group, |(namespace, _)| namespace)
    }

    /// Returns a client for the queues of the namespace under test, which one of its partitions would not serve.
    pub(crate) fn workload_client(&self) -> Client {
        self.client.with_namespace(self.namespace())
    }

    pub(crate) fn has_namespaces(&self) -> bool {
        self.entered.get().is_some()
    }

    /// Returns the network that connects the nodes and clients.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Returns the IDs of the current members.
    pub fn members(&self) -> Vec<NodeId> {
        self.members.lock().iter().copied().collect()
    }

    /// Returns `true` if faults may be injected into the node.
    pub(crate) fn is_fault_target(&self, id: NodeId) -> bool {
        self.spared != Some(id)
    }

    /// Returns the resource usage of each running member.
    pub fn usage(&self) -> Vec<(NodeId, Usage)> {
        let members = self.members().into_iter().filter_map(|id| self.node(id).ok());
        members.filter_map(|node| Some((node.id(), Usage::of(node.process_id()?, &node.data_directory())?))).collect()
    }

    /// Returns the IDs of the nodes that have never been members.
    pub(crate) fn spares(&self) -> Vec<NodeId> {
        let members = self.members.lock();
        let retired = self.retired.lock();
        self.nodes.iter().map(Node::id).filter(|id| !members.contains(id) && !retired.contains(id)).collect()
    }

    /// Starts a node in join mode, in which it waits to be added to the cluster.
    pub(crate) fn prepare_to_join(&self, id: NodeId) -> Result<(), HarnessError> {
        self.node(id)?.set_join(true);
        self.start_node(id)
    }

    /// Makes one attempt to add a member. The change may have taken effect even if this returns an error.
    pub(crate) async fn try_to_add(&self, id: NodeId, catch_up: Duration) -> Result<(), HarnessError> {
        let node = self.node(id)?;
        self.client.add_member(id, node.peer_address(), node.client_address(), catch_up).await?;
        self.members.lock().insert(id);
        Ok(())
    }

    /// Makes one attempt to remove a member. The change may have taken effect even if this returns an error.
    pub(crate) async fn try_to_remove(&self, id: NodeId) -> Result<(), HarnessError> {
        match self.has_namespaces() {
            true => drain_and_remove(&self.client, id).await?,
            false => drop(self.client.remove_member(id).await?),
        }
        self.members.lock().remove(&id);
        self.corrupt.lock().remove(&id);
        Ok(())
    }

    /// Permanently stops a node that has been removed from the cluster.
    pub(crate) async fn retire(&self, id: NodeId) -> Result<(), HarnessError> {
        self.retired.lock().insert(id);
        // Use SIGKILL because the process may be paused and unable to handle SIGTERM.
        self.kill(&[id]).await
    }

    /// Returns the nodes whose clocks have a nonzero offset.
    pub(crate) fn wrong_clocks(&self) -> Vec<NodeId> {
        self.nodes.iter().filter(|node| node.clock.error_ms() != 0).map(Node::id).collect()
    }

    /// Returns the client address (`host:port`) of each member.
    pub fn client_addresses(&self) -> Vec<String> {
        self.members().into_iter().filter_map(|id| self.node(id).ok()).map(Node::client_address).collect()
    }

    /// Returns the address of each member's AMQP gateway.
    pub fn amqp_addresses(&self) -> Vec<String> {
        self.members().into_iter().filter_map(|id| self.node(id).ok()).map(Node::amqp_address).collect()
    }

    /// Returns the harness's own client, whose requests are not recorded in the test history.
    pub(crate) fn client(&self) -> &Client {
        self.entered.get().unwrap_or(&self.client)
    }

    /// Creates a client with the default options, as an application would.
    pub(crate) fn connect(&self, namespace: &str) -> Result<Client, HarnessError> {
        Ok(Client::connect_with(self.client_addresses(), ClientOptions::default().namespace(namespace))?)
    }

    /// Returns the path of the `dwell` binary.
    pub(crate) fn binary(&self) -> &Path {
        &self.server.binary
    }

    pub(crate) fn events(&self) -> &Events {
        &self.events
    }

    pub(crate) fn node(&self, id: NodeId) -> Result<&Node, HarnessError> {
        let missing = || HarnessError::Node { node: id, problem: "does not exist".to_owned() };
        self.nodes.iter().find(|node| node.id() == id).ok_or_else(missing)
    }

    /// Starts a stopped node, unless it has been retired.
    pub(crate) fn start_node(&self, id: NodeId) -> Result<(), HarnessError> {
        if self.retired.lock().contains(&id) {
            return Ok(());
        }
        self.node(id)?.start(&self.server, &self.events)
    }

    /// Kills the given nodes simultaneously and waits for their processes to exit.
    pub(crate) async fn kill(&self, nodes: &[NodeId]) -> Result<(), HarnessError> {
        for id in nodes {
            self.node(*id)?.send_kill()?;
        }
        for id in nodes {
            self.node(*id)?.reap().await?;
        }
        Ok(())
    }

    /// Records that a node's files have been corrupted.
    pub(crate) fn set_corrupt(&self, node: NodeId) {
        self.corrupt.lock().insert(node);
    }

    /// Returns the nodes that have not yet recovered from file corruption.
    pub fn corrupt(&self) -> BTreeSet<NodeId> {
        self.corrupt.lock().clone()
    }

    /// Returns the number of unexpected exits for each node that had any.
    pub fn exits(&self) -> BTreeMap<NodeId, u32> {
        self.nodes.iter().map(|node| (node.id(), node.exits())).filter(|(_, exits)| *exits > 0).collect()
    }

    /// Returns the last line of a node's log, truncated if it is long.
    pub fn exit_message(&self, id: NodeId) -> String {
        self.node(id).map(Node::exit_message).unwrap_or_default()
    }

    /// Fetches the cluster status from each member.
    pub async fn views(&self) -> Vec<NodeView> {
        self.views_by(self.client()).await
    }

    /// Like [`Cluster::views`], but for `default`.
    pub(crate) async fn system_views(&self) -> Vec<NodeView> {
        self.views_by(&self.client).await
    }

    async fn views_by(&self, client: &Client) -> Vec<NodeView> {
        let view = async |node| NodeView { node, status: self.status(client, node).await };
        join_all(self.members().into_iter().map(view)).await
    }

    /// Computes every member's state digest at the same log index. Returns that index, along with a digest or an error
    /// message for each member.
    pub async fn digests(&self) -> Result<(u64, Vec<(NodeId, Result<String, String>)>), HarnessError> {
        let digest = self.client().digest().await?;
        let nodes = digest.nodes.into_iter().map(|node| {
            let result = node.result.map(|state| hexadecimal(&state.digest)).map_err(|error| error.to_string());
            (node.member.node_id, result)
        });
        Ok((digest.index, nodes.collect()))
    }

    async fn status(&self, client: &Client, id: NodeId) -> Option<ClusterStatus> {
        let node = self.node(id).ok()?;
        node.process_id()?;
        let address = node.client_address();
        let asked = tokio::time::timeout(STATUS_TIMEOUT, client.cluster_status(&address));
        asked.await.ok()?.ok()
    }

    /// Returns the node that reports itself as leader. If several do, returns the one with the highest term.
    pub async fn leader(&self) -> Option<NodeId> {
        self.leader_by(self.client()).await
    }

    /// Like [`Cluster::leader`], but for `default`.
    pub(crate) async fn system_leader(&self) -> Option<NodeId> {
        self.leader_by(&self.client).await
    }

    async fn leader_by(&self, client: &Client) -> Option<NodeId> {
        let views = self.views_by(client).await;
        let leaders = views.iter().filter_map(|view| view.status.as_ref()).filter(|s| s.leader_id == Some(s.node_id));
        leaders.max_by_key(|status| status.term).map(|status| status.node_id)
    }

    /// Waits up to `timeout` for the cluster to recover.
    ///
    /// The cluster has recovered when all members are running, agree on a leader, and serve clients. In addition, all
    /// namespaces must be stable, and each member must have reached the commit index from the time when the members
    /// first agreed on a leader.
    ///
    /// A node with corrupted files may never recover, so it is ignored if it is still unresponsive after `max_wait`.
    pub async fn wait_recovered(&self, timeout: Duration, max_wait: Duration) -> Recovery {
        let start = Instant::now();
        let mut target = None;
        loop {
            let views = self.views_by(&self.client).await;
            let corrupt = self.corrupt();
            let given_up = start.elapsed() >= max_wait;
            let counted = |view: &&NodeView| !(given_up && view.status.is_none() && corrupt.contains(&view.node));
            let counted: Vec<&NodeView> = views.iter().filter(counted).collect();
            let mut missing = disagreements(&counted);
            if missing.is_empty() {
                let committed = counted.iter().filter_map(|view| Some(view.status.as_ref()?.committed_index)).max();
                let target = *target.get_or_insert(committed.unwrap_or_default());
                missing = stragglers(&counted, target);
            }
            if missing.is_empty() {
                let nodes: Vec<&Node> = counted.iter().filter_map(|view| self.node(view.node).ok()).collect();
                missing = service::missing(&nodes, self.namespace()).await;
            }
            if missing.is_empty() && self.has_namespaces() {
                let data_directory = |id| self.node(id).map(Node::data_directory).unwrap_or_default();
                missing.extend(check_settled(&self.client, data_directory).await.err());
            }
            if missing.is_empty() || start.elapsed() >= timeout {
                let silent = views.iter().filter(|view| view.status.is_none()).map(|view| view.node);
                let gone: BTreeSet<NodeId> = silent.filter(|node| corrupt.contains(node)).collect();
                if missing.is_empty() {
                    self.corrupt.lock().retain(|node| gone.contains(node));
                }
                return Recovery { took: start.elapsed(), missing, gone };
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Some(supervisor) = self.supervisor.lock().take() {
            supervisor.abort();
        }
    }
}

fn make_disk(id: NodeId, directory: &Path, bytes: u64) -> Result<Disk, HarnessError> {
    let mount_point = Path::new(MOUNTS).join(format!("node-{id}"));
    let disk = Disk::create(directory.join("disk.img"), mount_point, bytes)?;
    let data = disk.path().join("data");
    std::fs::create_dir(&data).map_err(file_error("create", &data))?;
    Ok(disk)
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the reasons why the nodes do not agree on a leader. The list is empty if they agree.
fn disagreements(views: &[&NodeView]) -> Vec<String> {
    let silent = views.iter().filter(|view| view.status.is_none());
    let mut missing: Vec<String> = silent.map(|view| format!("node {} is not responding", view.node)).collect();
    let reported: BTreeSet<(u64, Option<u64>)> =
        views.iter().filter_map(|view| view.status.as_ref()).map(|status| (status.term, status.leader_id)).collect();
    if reported.len() != 1 || reported.iter().any(|(_, leader)| leader.is_none()) {
        missing.push(format!("the nodes do not agree on a leader; their (term, leader) pairs are {reported:?}"));
    }
    missing
}

/// Describes each node that has not applied the log up to index `target`.
fn stragglers(views: &[&NodeView], target: u64) -> Vec<String> {
    let statuses = views.iter().filter_map(|view| view.status.as_ref());
    let behind = statuses.filter(|status| status.applied_index < target);
    behind
        .map(|status| format!("node {} has applied {} of {target} log entries", status.node_id, status.applied_index))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(node: NodeId, leader_id: Option<u64>, term: u64, applied_index: u64) -> NodeView {
        let status = ClusterStatus { node_id: node, leader_id, term, applied_index, ..ClusterStatus::default() };
        NodeView { node, status: Some(status) }
    }

    #[test]
    fn agreement_requires_the_same_leader_and_term_from_every_node() {
        let agreed = [view(1, Some(2), 5, 9), view(2, Some(2), 5, 9)];
        assert!(disagreements(&agreed.iter().collect::<Vec<_>>()).is_empty());
        let silent = [view(1, Some(2), 5, 9), NodeView { node: 2, status: None }];
        let terms = [view(1, Some(2), 4, 9), view(2, Some(2), 5, 9)];
        let leaderless = [view(1, None, 5, 9), view(2, None, 5, 9)];
        for views in [&silent, &terms, &leaderless] {
            assert!(!disagreements(&views.iter().collect::<Vec<_>>()).is_empty(), "{views:?}");
        }
    }

    #[test]
    fn lagging_nodes_are_reported() {
        let views = [view(1, Some(2), 5, 9), view(2, Some(2), 5, 10)];
        assert_eq!(stragglers(&views.iter().collect::<Vec<_>>(), 10), ["node 1 has applied 9 of 10 log entries"]);
    }
}
