//! Starts, stops and kills nodes.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use dwell_consensus::identity::ClusterIdentity;
use dwell_consensus::peer::announcer::Announcer;
use dwell_consensus::peer::{PeerGroups, PeerLinks, PeerMetrics, PeerNetwork, serve};
use dwell_consensus::raft::handle::{self, Raft};
use dwell_consensus::raft::log_store::LogStore;
use dwell_consensus::raft::options::{RaftOptions, raft_config};
use dwell_consensus::raft::recovery_gate::RecoveryGate;
use dwell_consensus::raft::timers::RaftTimers;
use dwell_consensus::types::{DEFAULT_GROUP, NodeAddress, NodeId, TypeConfig};
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use openraft::network::{NetStreamAppend, RaftNetworkFactory as _};
use tempfile::TempDir;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use super::proxy::{Line, Proxy};
use super::stores;

/// The timeout for each wait in these tests. It is more than ten times what a passing test needs.
pub const DEADLINE: Duration = Duration::from_secs(30);

/// Returns options that prevent heartbeat and election timers from firing within [`DEADLINE`]. This rules out timers as
/// the cause of any observed behavior, even if the disk or the host stalls.
pub fn undisturbed_options() -> RaftOptions {
    RaftOptions {
        heartbeat_interval: Duration::from_secs(40),
        election_timeout_min: Duration::from_secs(60),
        election_timeout_max: Duration::from_secs(61),
        ..RaftOptions::default()
    }
}

/// Returns options with an election timeout that is long enough to tolerate a brief host stall, but short enough that a
/// test can wait for an election.
pub fn patient_options() -> RaftOptions {
    RaftOptions {
        election_timeout_min: Duration::from_millis(2500),
        election_timeout_max: Duration::from_secs(3),
        ..RaftOptions::default()
    }
}

pub struct TestNode {
    pub raft: Raft,
    pub log: LogStore,
    network: PeerNetwork,
    pub registry: prometheus::Registry,
    /// A guard that stops the node's thread and all its tasks when dropped.
    _life: oneshot::Sender<()>,
}

/// Starts a runtime on a dedicated thread. When the returned sender is dropped, all tasks are dropped without being
/// polled again, which simulates a killed process.
fn spawn_runtime() -> (oneshot::Sender<()>, Handle, JoinHandle<()>) {
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let handle = runtime.handle().clone();
    let (life, end) = oneshot::channel();
    let thread = std::thread::spawn(move || {
        let _ = runtime.block_on(end);
        runtime.shutdown_background();
    });
    (life, handle, thread)
}

pub struct TestCluster {
    directory: TempDir,
    options: RaftOptions,
    max_payload_entries: Option<u64>,
    /// The listeners of nodes that have not been started yet.
    listeners: BTreeMap<NodeId, TcpListener>,
    listen_addresses: BTreeMap<NodeId, String>,
    members: BTreeMap<NodeId, NodeAddress>,
    pub nodes: BTreeMap<NodeId, TestNode>,
    /// The threads of all nodes, including killed ones.
    threads: Vec<JoinHandle<()>>,
    holds: Vec<stores::Hold>,
    /// The voting restrictions for nodes that start in recovery mode.
    pub gates: BTreeMap<NodeId, RecoveryGate>,
    /// The identities of nodes that start with a known cluster ID.
    pub identities: BTreeMap<NodeId, ClusterIdentity>,
    /// Per-node overrides of the status that a node announces to its peers.
    pub announcers: BTreeMap<NodeId, Announcer>,
}

impl TestCluster {
    /// Allocates addresses for the given number of nodes, without starting the nodes.
    pub fn new(nodes: u64, options: RaftOptions) -> Self {
        let mut cluster = Self {
            directory: TempDir::new().unwrap(),
            options,
            max_payload_entries: None,
            listeners: BTreeMap::new(),
            listen_addresses: BTreeMap::new(),
            members: BTreeMap::new(),
            nodes: BTreeMap::new(),
            threads: Vec::new(),
            holds: Vec::new(),
            gates: BTreeMap::new(),
            identities: BTreeMap::new(),
            announcers: BTreeMap::new(),
        };
        for node in 1..=nodes {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let address = listener.local_addr().unwrap().to_string();
            cluster.members.insert(node, NodeAddress { peer: address.clone(), client: String::new() });
            cluster.listen_addresses.insert(node, address);
            cluster.listeners.insert(node, listener);
        }
        cluster
    }

    /// Starts a three-node cluster with node 1 as the leader.
    pub async fn three(options: RaftOptions) -> Self {
        let mut cluster = Self::new(3, options);
        cluster.start_all().await;
        cluster
    }

    /// Limits each append request to one entry, so that requests can be counted.
    pub fn with_one_entry_per_request(mut self) -> Self {
        self.max_payload_entries = Some(1);
        self
    }

    /// Returns the address that a node listens on, bypassing any proxy.
    pub fn listen_address(&self, node: NodeId) -> String {
        self.listen_addresses[&node].clone()
    }

    /// Routes peer connections to `node` through a proxy. Call this before the cluster is bootstrapped.
    pub async fn reach_through_proxy(&mut self, node: NodeId, line: Line) -> Proxy {
        let proxy = Proxy::start(self.listen_addresses[&node].clone(), line).await;
        self.members.get_mut(&node).unwrap().peer = proxy.address.clone();
        proxy
    }

    pub async fn start_all(&mut self) {
        for node in self.members.keys().copied().collect::<Vec<_>>() {
            self.start(node).await;
        }
        self.form().await;
    }

    /// Bootstraps the cluster on node 1, using the full member list. Waits until the cluster accepts writes.
    pub async fn form(&mut self) {
        let first = self.nodes[&1].raft.clone();
        first.initialize(self.members.clone()).await.unwrap();
        self.wait_for_writes(1).await;
    }

    /// Waits until `leader` accepts writes, which requires a response from a majority.
    pub async fn wait_for_writes(&self, leader: NodeId) {
        self.wait(leader, "the leader accepts writes", |metrics| {
            metrics.last_applied.is_some_and(|applied| applied.leader_id == metrics.vote.leader_id)
        })
        .await;
    }

    pub async fn start(&mut self, node: NodeId) {
        let (life, runtime, thread) = spawn_runtime();
        self.threads.push(thread);
        let directory = self.directory.path().join(node.to_string());
        let mut config = raft_config(&self.options).unwrap();
        // These nodes have no `Purges`.
        config.max_in_snapshot_log_to_keep = self.options.snapshot_log_entries_kept;
        if let Some(max_payload_entries) = self.max_payload_entries {
            config.max_payload_entries = max_payload_entries;
        }
        let gate = self.gates.get(&node).cloned().unwrap_or_default();
        config.enable_elect = !gate.is_recovering();
        let config = Arc::new(config);
        let registry = prometheus::Registry::new();
        let metrics = PeerMetrics::new(&registry).unwrap();
        let identity = self.identities.get(&node).cloned().unwrap_or_default();
        let announcer = self.announcers.get(&node).cloned().unwrap_or_default();
        let groups = PeerGroups::new(node, metrics.clone()).identified(identity.clone(), announcer);
        let accepted_loss = gate.accepted_loss().clone();
        let start = async move {
            let (log_store, state_machine, snapshots, hold) = stores::open(&directory);
            let network = PeerNetwork::new(PeerLinks::new(metrics), DEFAULT_GROUP, node)
                .identified(identity)
                .with_accepted_loss(accepted_loss);
            let raft = handle::start(node, config, network.clone(), log_store.clone(), state_machine).await.unwrap();
            network.report_progress(&raft);
            (raft, log_store, network, snapshots, hold)
        };
        let (raft, log, network, snapshots, hold) = runtime.spawn(start).await.unwrap();
        self.holds.push(hold);
        groups.insert(
            DEFAULT_GROUP,
            raft.clone(),
            log.clone(),
            snapshots,
            gate.clone(),
            RaftTimers::new(&raft, gate, Default::default()),
        );
        let listener = self.listeners.remove(&node).unwrap();
        listener.set_nonblocking(true).unwrap();
        runtime.spawn(async move {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            serve(
                dwell_transport::Tcp::default().incoming(listener),
                groups,
                tonic::service::Routes::default(),
                std::future::pending(),
            )
            .await;
        });
        self.nodes.insert(node, TestNode { raft, log, network, registry, _life: life });
    }

    /// Stops a node as `kill -9` would: its connections and its listener close without a graceful shutdown.
    pub fn kill(&mut self, node: NodeId) -> Instant {
        let node = self.nodes.remove(&node).unwrap();
        let killed = Instant::now();
        drop(node);
        killed
    }

    pub fn raft(&self, node: NodeId) -> Raft {
        self.nodes[&node].raft.clone()
    }

    /// Returns a new client like those through which `leader` replicates to `follower`.
    pub async fn peer_client(&self, leader: NodeId, follower: NodeId) -> impl NetStreamAppend<TypeConfig> {
        self.nodes[&leader].network.clone().new_client(follower, &self.members[&follower]).await
    }

    /// Waits until a node's Raft metrics satisfy `condition`.
    pub async fn wait(
        &self,
        node: NodeId,
        what: &str,
        condition: impl Fn(&RaftMetrics<TypeConfig>) -> bool + Send,
    ) -> RaftMetrics<TypeConfig> {
        wait(&self.nodes[&node].raft, what, condition).await
    }

    /// Waits until a node becomes the leader, and returns its ID.
    pub async fn wait_for_leader(&self) -> NodeId {
        let leads = self.nodes.iter().map(|(id, node)| {
            let id = *id;
            Box::pin(async move {
                wait(&node.raft, "a leader is elected", |metrics| {
                    metrics.current_leader == Some(id) && metrics.state == openraft::ServerState::Leader
                })
                .await
                .id
            })
        });
        futures::future::select_all(leads).await.0
    }

    /// Returns the value of a node's counter or gauge, summed over all labels.
    pub fn metric(&self, node: NodeId, name: &str) -> f64 {
        let families = self.nodes[&node].registry.gather();
        let family = families.iter().find(|family| family.name() == name);
        family.map_or(0.0, |family| {
            family
                .get_metric()
                .iter()
                .map(|metric| metric.get_counter().get_value() + metric.get_gauge().get_value())
                .sum()
        })
    }
}

impl Drop for TestCluster {
    /// Closes the stores before their directory is removed. Otherwise, a failing flush would block one of the
    /// process-wide flush threads for seconds, and delay snapshots in other tests.
    fn drop(&mut self) {
        self.nodes.clear();
        for thread in self.threads.drain(..) {
            // Ignore the result, because a panic on a node's thread would already have failed the test.
            let _ = thread.join();
        }
        self.holds.clear();
    }
}

pub async fn wait(
    raft: &Raft,
    what: &str,
    condition: impl Fn(&RaftMetrics<TypeConfig>) -> bool + Send,
) -> RaftMetrics<TypeConfig> {
    let mut metrics = raft.metrics();
    let waiting = async {
        loop {
            let now = metrics.borrow_watched().clone();
            if condition(&now) {
                return now;
            }
            metrics.changed().await.unwrap();
        }
    };
    match tokio::time::timeout(DEADLINE, waiting).await {
        Ok(metrics) => metrics,
        Err(_) => {
            panic!("timed out after {DEADLINE:?} waiting until {what}; {}", raft.metrics().borrow_watched().clone())
        }
    }
}
