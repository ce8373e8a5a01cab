//! Runs the replicas assigned to this node, rebuilds corrupt replicas, and removes replicas that are no longer
//! assigned.
//!
//! Each replica has one supervisor task, so its [lifecycle](dwell_consensus::replica::lifecycle) transitions never
//! overlap. The supervisor stops a replica and all its background work before inspecting the replica's files again.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use dwell_consensus::group::{Consistency, Group, GroupError, ReplicaOptions};
use dwell_consensus::peer::PeerGroups;
use dwell_consensus::raft::codec::Owner;
use dwell_consensus::raft::leadership::Leadership;
use dwell_consensus::raft::options::RaftOptions;
use dwell_consensus::replica::lifecycle::{Assignment, Halted, Outcome, Placement, ReplicaStorage, ReplicaStores};
use dwell_consensus::types::{DEFAULT_GROUP, GroupId, NodeAddress, NodeId};
use dwell_machine::{BootstrapNode, Catalog, NamespaceRecord};
use dwell_storage::corruption::Corruption;
use prometheus::Registry;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;
use tracing::Instrument as _;

use crate::broker::dispatcher::Dispatcher;
use crate::broker::local::LocalBroker;
use crate::broker::owner_gate::OwnerGate;
use crate::broker::producer_order::ProducerOrder;
use crate::broker::relay_monitor::RelayMonitor;
use crate::broker::replicas::{Replica, Replicas};
use crate::broker::resources::Resources;
use crate::broker::sync::owner_enforcer::OwnerEnforcer;
use crate::broker::sync::storage_limits;
use crate::namespaces::namespace::Namespace;
use crate::namespaces::recovery::{self, GaugeGuard, RecoveryMetrics};
use crate::telemetry::metrics::{DispatcherMetrics, PublishMetrics};

/// The maximum number of replicas that are opened or removed concurrently. Both operations block on disk I/O.
const CONCURRENT_OPENS: usize = 8;
/// The delay before retrying after a replica fails to start.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The delay before a corrupt replica is reopened. It limits the rate of rebuilds on a failing disk.
const REBUILD_DELAY: Duration = Duration::from_secs(1);
/// The interval at which a new node checks whether it has been recorded as holding data.
const RECORD_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The interval at which a leader recomputes its namespace's usage while entries are being applied.
const USAGE_INTERVAL: Duration = Duration::from_millis(100);

/// The reason why a replica is offline.
#[derive(Debug, thiserror::Error)]
enum ReplicaError {
    #[error("storage error: {0}")]
    Storage(#[from] io::Error),
    #[error("{0}")]
    Corrupt(Corruption),
    #[error(transparent)]
    Halted(Halted),
    #[error(transparent)]
    Group(#[from] GroupError),
}

/// Manages a node's namespace replicas and the resources that they share.
pub struct ReplicaManager {
    /// The shared resources for handling requests to the system Raft group.
    pub resources: Resources,
    /// The running replicas, used to route client calls.
    pub replicas: Replicas,
    /// The running Raft groups, used to route calls from other nodes.
    pub groups: PeerGroups,
    /// The storage resources shared by all replicas: the log, the directories and memory.
    pub storage: ReplicaStorage,
    /// The corruption and recovery metrics.
    pub recovery: RecoveryMetrics,
    /// The election and snapshot options.
    pub raft: RaftOptions,
}

/// A snapshot of the namespace catalog. Supervisor tasks use it to decide which replicas to run.
#[derive(Clone)]
struct CatalogView {
    node_id: NodeId,
    catalog: Arc<Catalog>,
    /// See [`Placement::is_current`].
    is_current: bool,
}

impl CatalogView {
    fn placement(&self, group_id: GroupId) -> Placement {
        let record = self.catalog.by_group_id(group_id);
        let assignment = match record {
            Some(record) if record.is_on(self.node_id) => Assignment::Assigned,
            Some(_) => Assignment::Elsewhere,
            None if self.catalog.is_deleted(group_id) => Assignment::Deleted,
            None => Assignment::Unknown,
        };
        // A node that is still joining the Raft group does not count as a peer, because it may not have any data to
        // recover from yet.
        let has_peers = record.is_some_and(|record| {
            record.nodes.iter().chain(&record.leaving).any(|id| *id != self.node_id && !record.joining.contains(id))
        });
        Placement { assignment, is_current: self.is_current, has_peers }
    }
}

impl ReplicaManager {
    /// Runs the replica manager until Raft fails on one of the replicas, then returns the error message. Failures
    /// caused by corruption do not stop the manager.
    pub async fn run(self) -> String {
        let host = Arc::new(self);
        let cluster_view = &host.resources.cluster_view;
        let node_id = host.resources.group.node_id;
        let mut stored = match host.storage.groups() {
            Ok(stored) => stored,
            Err(error) => return format!("failed to list the replicas: {error}"),
        };
        stored.remove(&DEFAULT_GROUP);
        let mut catalogs = cluster_view.catalogs();
        let mut is_current = false;
        let view = watch::Sender::new(CatalogView { node_id, catalog: cluster_view.catalog(), is_current });
        let opens = Arc::new(Semaphore::new(CONCURRENT_OPENS));
        let mut supervisors = JoinSet::new();
        let mut supervised = BTreeSet::new();
        loop {
            let catalog = catalogs.borrow_and_update().clone();
            view.send_replace(CatalogView { node_id, catalog: catalog.clone(), is_current });
            let assigned = catalog.namespaces().filter(|record| record.is_on(node_id)).map(|record| record.group_id);
            for group_id in assigned.chain(std::mem::take(&mut stored)).filter(|id| supervised.insert(*id)) {
                let host = host.clone();
                let view = view.subscribe();
                let opens = opens.clone();
                let supervisor = Supervisor { host, group_id, view, opens, faults: Vec::new(), offline: None };
                supervisors.spawn(supervisor.run().instrument(tracing::info_span!("replica", group_id)));
            }
            tokio::select! {
                biased;
                Some(ended) = supervisors.join_next() => match ended {
                    Ok(Ok(group_id)) => drop(supervised.remove(&group_id)),
                    Ok(Err(failure)) => return failure,
                    Err(panic) => return format!("the supervisor of a replica failed: {panic}"),
                },
                _ = catalogs.changed() => {}
                caught_up = host.catch_up(), if !supervised.is_empty() && !is_current => is_current = caught_up,
            }
        }
    }

    /// Waits until this node may create replicas: the cluster would notice the loss of its disk, and its catalog is
    /// current. Returns `false` if no leader responds in time.
    async fn catch_up(&self) -> bool {
        let system = &self.resources.group;
        while system.identity.awaits_record(system.node_id) {
            tokio::time::sleep(RECORD_POLL_INTERVAL).await;
        }
        self.resources.cluster_view.current().await.is_some()
    }

    /// Starts Raft for a replica whose stores are open, and makes the replica reachable by peers and clients.
    async fn start(&self, record: &NamespaceRecord, stores: ReplicaStores) -> Result<Group, GroupError> {
        let group_id = record.group_id;
        let gate = stores.gate.clone();
        let snapshot_directory = stores.state.snapshot_directory().to_owned();
        let system = &self.resources;
        let registry = Registry::new();
        let clock = system.clock.for_namespace();
        let dispatcher = Dispatcher::new(clock.clone(), DispatcherMetrics::register(&registry)?);
        let published = PublishMetrics::register(&registry)?;
        let owner_gate = OwnerGate::new(system.access.is_on());
        let options = ReplicaOptions {
            group_id,
            stores,
            raft: self.raft.clone(),
            bootstrap_nodes: bootstrap_nodes_of(record),
            clock: clock.clone(),
            effects: dispatcher.clone(),
            timer_gate: owner_gate.for_timers(),
            partition: record.partition,
        };
        let group = system.group.start_replica(options, &registry).await?;
        dispatcher.follow(group.leadership.clone());
        self.groups.insert(
            group_id,
            group.raft().clone(),
            group.log().clone(),
            snapshot_directory,
            gate,
            group.hibernation().timers().clone(),
        );
        group.spawn(recovery::complete(group.clone(), self.storage.clone(), self.recovery.clone()));
        let namespace = Namespace::of(record);
        let access = system.access.within(&record.name);
        group.spawn(count_usage(group.clone(), namespace.clone()));
        let resources = Resources {
            group: group.clone(),
            dispatcher,
            clock,
            published,
            namespace,
            access,
            owner_gate,
            producer_order: ProducerOrder::default(),
            relay_monitor: RelayMonitor::default(),
            ..system.clone()
        };
        group.spawn(OwnerEnforcer::new(&resources).run());
        group.spawn(storage_limits::replicate(resources.clone()));
        group.spawn(resources.relay_monitor.clone().run(group.clone()));
        system.archiver.follow(&group, &record.name, (record.origin == 0).then_some(record.created_at_ms));
        let served = resources.clone();
        let broker = Box::new(move || LocalBroker::new(&served));
        self.replicas.insert(Replica { resources, broker: LazyLock::new(broker), registry });
        if record.nodes.len() == 1 {
            group.spawn(signal_election(group.leadership.clone(), self.replicas.elected().clone()));
        }
        tracing::info!(namespace = record.name, "replica started");
        Ok(group)
    }

    /// Stops a replica and waits until nothing uses its files.
    async fn close(&self, group: Group) {
        self.replicas.remove(group.group_id);
        group.stop().await;
        self.groups.remove(group.group_id).await;
        self.resources.archiver.close(&group).await;
        group.close().await;
    }
}

/// The task that manages one replica. It runs from the time the replica is first assigned to this node until the
/// namespace is deleted.
struct Supervisor {
    host: Arc<ReplicaManager>,
    group_id: GroupId,
    view: watch::Receiver<CatalogView>,
    opens: Arc<Semaphore>,
    /// The corruption errors from the last failed attempt to start the replica. They are kept so that a retry does not
    /// count the same errors again in the metrics.
    faults: Vec<Corruption>,
    offline: Option<GaugeGuard>,
}

impl Supervisor {
    /// Supervises the replica until its namespace is deleted, then returns the Raft group ID. An error is fatal to the
    /// node.
    async fn run(mut self) -> Result<GroupId, String> {
        loop {
            let view = self.view.borrow().clone();
            let placement = view.placement(self.group_id);
            let record = view.catalog.by_group_id(self.group_id).cloned();
            drop(view);
            if placement.is_current && placement.assignment == Assignment::Unknown {
                tracing::warn!("the catalog has no record of this replica; its files are kept but not used");
            }
            // Box this large future so that it takes up no space while the supervisor task is idle. A node may have a
            // thousand such tasks.
            let opened = Box::pin(self.open(placement, record)).await;
            self.set_offline(opened.as_ref().err());
            match opened {
                Ok(Some(group)) => self.supervise(group).await?,
                Ok(None) if placement.is_current && placement.assignment == Assignment::Deleted => {
                    return Ok(self.group_id);
                }
                Ok(None) => self.wait_for(|now| now != placement).await,
                Err(error) => {
                    let delay = if matches!(error, ReplicaError::Corrupt(_)) { REBUILD_DELAY } else { RETRY_DELAY };
                    let _ = tokio::time::timeout(delay, self.wait_for(|now| now != placement)).await;
                }
            }
        }
    }

    /// Opens or removes the replica's storage, depending on `placement`. Starts the replica if it should run on this
    /// node.
    async fn open(
        &mut self,
        placement: Placement,
        record: Option<Arc<NamespaceRecord>>,
    ) -> Result<Option<Group>, ReplicaError> {
        let host = &self.host;
        let group_id = self.group_id;
        let _permit = self.opens.acquire().await;
        if let Some(origin) = record.as_ref().map(|record| record.origin).filter(|origin| *origin != 0) {
            host.storage.on_disk(move |storage| storage.directories.adopt_restored(origin, group_id)).await?;
        }
        let known = std::mem::take(&mut self.faults);
        let on_fault = |fault: &Corruption| {
            if !known.contains(fault) {
                host.recovery.record(fault);
            }
            self.faults.push(fault.clone());
        };
        let owner = Owner { cluster_id: host.resources.group.identity.id(), group_id };
        match (host.storage.reconcile(owner, placement, on_fault).await?, record) {
            (Outcome::Opened(stores), Some(record)) => {
                let files = stores.state.resources().corruption().clone();
                match host.start(&record, *stores).await {
                    Ok(group) => Ok(Some(group)),
                    Err(error) => {
                        let error = files.corruption().map_or(error.into(), ReplicaError::Corrupt);
                        files.released().await;
                        Err(error)
                    }
                }
            }
            (Outcome::Halted(halted), _) => Err(ReplicaError::Halted(halted)),
            (Outcome::Removed, _) => {
                tracing::info!("replica removed");
                Ok(None)
            }
            _ => Ok(None),
        }
    }

    /// Monitors a running replica, and closes it if it becomes corrupt or is no longer assigned to this node.
    async fn supervise(&mut self, group: Group) -> Result<(), String> {
        self.faults.clear();
        let corruption = tokio::select! {
            biased;
            corruption = group.corruption().reported() => Some(corruption),
            () = self.wait_for(|now| now.is_current && now.assignment != Assignment::Assigned) => None,
            // Check whether corruption caused this Raft failure. Corruption is always reported before Raft stops.
            failure = raft_failure(&group) => {
                Some(group.corruption().corruption().ok_or_else(|| format!("in group {}: {failure}", group.group_id))?)
            }
        };
        let corruption = corruption.map(ReplicaError::Corrupt);
        self.set_offline(corruption.as_ref());
        Box::pin(self.host.close(group)).await;
        if corruption.is_some() {
            tokio::time::sleep(REBUILD_DELAY).await;
        }
        Ok(())
    }

    async fn wait_for(&mut self, is_met: impl Fn(Placement) -> bool) {
        let group_id = self.group_id;
        if self.view.wait_for(|view| is_met(view.placement(group_id))).await.is_err() {
            // The replica manager has stopped and is about to abort this task.
            std::future::pending().await
        }
    }

    fn set_offline(&mut self, error: Option<&ReplicaError>) {
        if let Some(error) = error {
            let namespace = self.view.borrow().catalog.by_group_id(self.group_id).map(|record| record.name.clone());
            tracing::error!(namespace, %error, "the replica is offline");
        }
        self.offline = error.map(|_| self.offline.take().unwrap_or_else(|| self.host.recovery.offline()));
        self.host.replicas.set_offline(self.group_id, error.map(ReplicaError::to_string));
    }
}

/// Returns the nodes that bootstrap a namespace's Raft group. The list is empty if the group is already initialized,
/// which is the case if the namespace has been moved or was restored from a backup.
fn bootstrap_nodes_of(record: &NamespaceRecord) -> Vec<(NodeId, NodeAddress)> {
    let bootstrap_node = |BootstrapNode { node_id, peer_address, client_address }: &BootstrapNode| {
        (*node_id, NodeAddress { peer: peer_address.clone(), client: client_address.clone() })
    };
    record.bootstrap_nodes.iter().filter(|_| record.epoch == 0 && record.origin == 0).map(bootstrap_node).collect()
}

/// Wakes the maintenance loop once a sole replica leads. Its election is instant, so waiting for the loop's next report
/// would account for most of the time needed to create the namespace.
async fn signal_election(mut leadership: watch::Receiver<Leadership>, elected: Arc<Notify>) {
    if leadership.wait_for(|now| now.is_local).await.is_ok() {
        elected.notify_one();
    }
}

/// Keeps the namespace's quota usage and status flags up to date while this node is its leader.
async fn count_usage(group: Group, namespace: Namespace) {
    // The first report of a restored namespace can precede the first count.
    namespace.set_paused(group.read(Consistency::Stale, dwell_machine::Machine::is_paused).await.unwrap_or_default());
    let mut leadership = group.leadership.clone();
    let mut counted_at = 0;
    while leadership.wait_for(|now| now.is_local).await.is_ok() {
        let Some(applied) = group.progress().applied_beyond(counted_at).await else { return };
        counted_at = applied;
        let read = group
            .read(Consistency::Stale, |machine| (machine.usage(), machine.is_paused(), machine.has_unhealthy_outbox()));
        let Ok((usage, is_paused, has_unhealthy_outbox)) = read.await else { return };
        namespace.set_paused(is_paused);
        namespace.set_unhealthy_outbox(has_unhealthy_outbox);
        namespace.set_usage(usage);
        tokio::time::sleep(USAGE_INTERVAL).await;
    }
}

/// Waits until a group's Raft instance has stopped, and returns the reason. Does not poll.
async fn raft_failure(group: &Group) -> String {
    let mut leadership = group.leadership.clone();
    while leadership.changed().await.is_ok() {}
    Box::pin(group.stopped()).await
}
