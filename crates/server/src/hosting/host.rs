//! Runs the replicas that the catalog places on this node, rebuilds corrupt ones, and removes the others.
//!
//! Each replica has one supervisor task, so the steps of its [lifecycle](dwell_consensus::lifecycle) never overlap. A
//! replica is closed, with all its background work, before its files are inspected again.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use dwell_consensus::codec::Owner;
use dwell_consensus::group::{Consistency, Group, GroupError};
use dwell_consensus::lifecycle::{Assignment, Halted, Outcome, Placement, ReplicaStorage, ReplicaStores};
use dwell_consensus::options::RaftOptions;
use dwell_consensus::peer::Groups;
use dwell_consensus::replica::ReplicaOptions;
use dwell_consensus::types::{DEFAULT_GROUP, GroupId, NodeAddress, NodeId};
use dwell_machine::{Catalog, Founder, NamespaceRecord};
use dwell_storage::damage::Damage;
use prometheus::Registry;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tracing::Instrument as _;

use crate::api;
use crate::hub::Hub;
use crate::metrics::{HubMetrics, PublishMetrics};
use crate::namespace::Namespace;
use crate::recovery::{self, GaugeGuard, RecoveryMetrics};
use crate::replicas::{Replica, Replicas};
use crate::services::{Backups, Services};

/// The number of replicas that are opened or removed concurrently. Each waits for the disk.
const CONCURRENT_OPENS: usize = 8;
/// The delay before a replica that failed to start is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The delay before a corrupt replica is reopened. It limits the rate of rebuilds on a failing disk.
const REBUILD_DELAY: Duration = Duration::from_secs(1);
/// How often a leader counts what its queues hold, while entries are applied.
const USAGE_INTERVAL: Duration = Duration::from_millis(100);

/// The reason why a replica is offline.
#[derive(Debug, thiserror::Error)]
enum HostError {
    #[error("storage error: {0}")]
    Storage(#[from] io::Error),
    #[error("{0}")]
    Corrupt(Damage),
    #[error(transparent)]
    Halted(Halted),
    #[error(transparent)]
    Group(#[from] GroupError),
}

/// What all replicas of a node are made of.
pub struct Host {
    /// The system group's.
    pub services: Services,
    /// The same.
    pub backups: Backups,
    /// Where those go that run.
    pub replicas: Replicas,
    /// The same, for peers.
    pub groups: Groups,
    /// The log, directories and memory of all replicas.
    pub storage: ReplicaStorage,
    /// Counts corruption and recoveries.
    pub recovery: RecoveryMetrics,
    /// Elections, snapshots.
    pub raft: RaftOptions,
    /// Largest request of a client.
    pub request_bytes_max: usize,
}

/// The catalog that the supervisors act on.
#[derive(Clone)]
struct CatalogView {
    node_id: NodeId,
    catalog: Arc<Catalog>,
    /// See [`Placement::is_current`].
    is_current: bool,
}

impl CatalogView {
    fn placement(&self, group_id: GroupId) -> Placement {
        let record = self.catalog.of_group(group_id);
        let assignment = match record {
            Some(record) if record.is_on(self.node_id) => Assignment::Assigned,
            Some(_) => Assignment::Elsewhere,
            None if self.catalog.is_deleted(group_id) => Assignment::Deleted,
            None => Assignment::Unknown,
        };
        let mut nodes = record.into_iter().flat_map(|record| record.nodes.iter().chain(&record.leaving));
        Placement { assignment, is_current: self.is_current, has_peers: nodes.any(|id| *id != self.node_id) }
    }
}

impl Host {
    /// Runs until the Raft of a replica fails for a reason other than corruption, and returns that reason.
    pub async fn run(self) -> String {
        let host = Arc::new(self);
        let (overview, node_id) = (&host.services.overview, host.services.group.node_id);
        let mut stored = match host.storage.groups() {
            Ok(stored) => stored,
            Err(error) => return format!("failed to list the replicas: {error}"),
        };
        stored.remove(&DEFAULT_GROUP);
        let (mut catalogs, mut is_current) = (overview.catalogs(), false);
        let view = watch::Sender::new(CatalogView { node_id, catalog: overview.catalog(), is_current });
        let opens = Arc::new(Semaphore::new(CONCURRENT_OPENS));
        let (mut supervisors, mut supervised) = (JoinSet::new(), BTreeSet::new());
        loop {
            let catalog = catalogs.borrow_and_update().clone();
            view.send_replace(CatalogView { node_id, catalog: catalog.clone(), is_current });
            let assigned = catalog.namespaces().filter(|record| record.is_on(node_id)).map(|record| record.group_id);
            for group_id in assigned.chain(std::mem::take(&mut stored)).filter(|id| supervised.insert(*id)) {
                let (host, view, opens) = (host.clone(), view.subscribe(), opens.clone());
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
                current = overview.current(), if !supervised.is_empty() && !is_current => is_current = current.is_some(),
            }
        }
    }

    /// Starts Raft over open stores, and makes the replica reachable by peers and clients.
    async fn start(&self, record: &NamespaceRecord, stores: ReplicaStores) -> Result<Group, GroupError> {
        let (group_id, gate) = (record.group_id, stores.gate.clone());
        let snapshot_directory = stores.state.snapshot_directory().to_owned();
        let (system, registry) = (&self.services, Registry::new());
        let hub = Hub::new(system.clock.clone(), HubMetrics::register(&registry)?);
        let published = PublishMetrics::register(&registry)?;
        let schedule_gate = system.schedule_gate();
        let options = ReplicaOptions {
            group_id,
            stores,
            raft: self.raft.clone(),
            founders: founders_of(record),
            effects: hub.clone(),
            timer_gate: schedule_gate.clone().map(|gate| gate as _),
        };
        let group = system.group.start_replica(options, &registry).await?;
        hub.follow(group.leadership.clone());
        self.groups.insert(group_id, group.raft.clone(), snapshot_directory, gate, group.rest.clone());
        group.spawn(recovery::complete(group.clone(), self.storage.clone(), self.recovery.clone()));
        let (namespace, access) = (Namespace::new(&record.name, record.quotas), system.access.within(&record.name));
        group.spawn(count_usage(group.clone(), namespace.clone()));
        let services = Services { group: group.clone(), hub, published, namespace, access, ..system.clone() };
        if let Some(gate) = schedule_gate {
            group.spawn(services.clone().keep_schedule_rights(gate));
        }
        let (served, backups, bytes_max) =
            (services.clone(), self.backups.within(services.clone()), self.request_bytes_max);
        let routes = Box::new(move || api::of_namespace(&served, backups, bytes_max));
        self.replicas.insert(Replica { services, routes: LazyLock::new(routes), registry });
        tracing::info!(namespace = record.name, "replica started");
        Ok(group)
    }

    /// Stops a replica and waits until nothing uses its files.
    async fn close(&self, group: Group) {
        self.replicas.remove(group.group_id);
        group.stop().await;
        self.groups.remove(group.group_id).await;
        group.close().await;
    }
}

/// The task that owns one replica, from its first assignment to this node until its namespace is deleted.
struct Supervisor {
    host: Arc<Host>,
    group_id: GroupId,
    view: watch::Receiver<CatalogView>,
    opens: Arc<Semaphore>,
    /// The faults found by the last failed attempt to start, so that a retry does not count them again.
    faults: Vec<Damage>,
    offline: Option<GaugeGuard>,
}

impl Supervisor {
    /// Returns the group's id once its namespace is deleted, or an error that is fatal to the node.
    async fn run(mut self) -> Result<GroupId, String> {
        loop {
            let view = self.view.borrow().clone();
            let (placement, record) = (view.placement(self.group_id), view.catalog.of_group(self.group_id).cloned());
            drop(view);
            // Boxed because it is large, and a node may have a thousand idle supervisors.
            let opened = Box::pin(self.open(placement, record)).await;
            self.set_offline(opened.as_ref().err());
            match opened {
                Ok(Some(group)) => self.supervise(group).await?,
                Ok(None) if placement.is_current && placement.assignment == Assignment::Deleted => {
                    return Ok(self.group_id);
                }
                Ok(None) => self.wait_for(|now| now != placement).await,
                Err(error) => {
                    let delay = if matches!(error, HostError::Corrupt(_)) { REBUILD_DELAY } else { RETRY_DELAY };
                    let _ = tokio::time::timeout(delay, self.wait_for(|now| now != placement)).await;
                }
            }
        }
    }

    /// Brings the replica's storage in line with its placement, and starts the replica if it is to run.
    async fn open(
        &mut self,
        placement: Placement,
        record: Option<Arc<NamespaceRecord>>,
    ) -> Result<Option<Group>, HostError> {
        let (host, group_id) = (&self.host, self.group_id);
        let _permit = self.opens.acquire().await;
        if let Some(origin) = record.as_ref().map(|record| record.origin).filter(|origin| *origin != 0) {
            host.storage.on_disk(move |storage| storage.directories.adopt_restored(origin, group_id)).await?;
        }
        let known = std::mem::take(&mut self.faults);
        let on_fault = |fault: &Damage| {
            if !known.contains(fault) {
                host.recovery.record(fault);
            }
            self.faults.push(fault.clone());
        };
        let owner = Owner { cluster_id: host.services.group.identity.id(), group_id };
        match (host.storage.reconcile(owner, placement, on_fault).await?, record) {
            (Outcome::Opened(stores), Some(record)) => {
                let files = stores.state.resources().damage().clone();
                match host.start(&record, *stores).await {
                    Ok(group) => Ok(Some(group)),
                    Err(error) => {
                        let error = files.damage().map_or(error.into(), HostError::Corrupt);
                        files.released().await;
                        Err(error)
                    }
                }
            }
            (Outcome::Halted(halted), _) => Err(HostError::Halted(halted)),
            (Outcome::Removed, _) => {
                tracing::info!("replica removed");
                Ok(None)
            }
            _ => Ok(None),
        }
    }

    /// Waits until a running replica is corrupt or no longer belongs on this node, and closes it.
    async fn supervise(&mut self, group: Group) -> Result<(), String> {
        self.faults.clear();
        let corruption = tokio::select! {
            biased;
            damage = group.damage.reported() => Some(damage),
            () = self.wait_for(|now| now.is_current && now.assignment != Assignment::Assigned) => None,
            // Corruption stops Raft too, but is reported before that.
            failure = raft_failure(&group) => {
                Some(group.damage.damage().ok_or_else(|| format!("in group {}: {failure}", group.group_id))?)
            }
        };
        let corruption = corruption.map(HostError::Corrupt);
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
            // The host has ended, and is about to abort this task.
            std::future::pending().await
        }
    }

    fn set_offline(&mut self, error: Option<&HostError>) {
        if let Some(error) = error {
            let namespace = self.view.borrow().catalog.of_group(self.group_id).map(|record| record.name.clone());
            tracing::error!(namespace, %error, "the replica is offline");
        }
        self.offline = error.map(|_| self.offline.take().unwrap_or_else(|| self.host.recovery.offline()));
        self.host.replicas.set_offline(self.group_id, error.map(HostError::to_string));
    }
}

/// None once it has been moved: then it has had a leader. Nor of one that was restored, whose first state names its voter.
fn founders_of(record: &NamespaceRecord) -> Vec<(NodeId, NodeAddress)> {
    let founder = |Founder { node_id, peer_address, client_address }: &Founder| {
        (*node_id, NodeAddress { peer: peer_address.clone(), client: client_address.clone() })
    };
    record.founders.iter().filter(|_| record.epoch == 0 && record.origin == 0).map(founder).collect()
}

/// Keeps a leader's count of what its queues hold.
async fn count_usage(group: Group, namespace: Namespace) {
    let (mut leadership, mut counted_at) = (group.leadership.clone(), 0);
    while leadership.wait_for(|now| now.is_local).await.is_ok() {
        let Some(applied) = group.applied_beyond(counted_at).await else { return };
        counted_at = applied;
        let Ok(usage) = group.read(Consistency::Stale, |machine| machine.usage()).await else { return };
        namespace.note_usage(usage);
        tokio::time::sleep(USAGE_INTERVAL).await;
    }
}

/// Waits until a group's Raft has stopped, without polling it, and returns the reason.
async fn raft_failure(group: &Group) -> String {
    let mut leadership = group.leadership.clone();
    while leadership.changed().await.is_ok() {}
    Box::pin(group.stopped()).await
}
