//! Rebuilds a cluster as a single-node cluster from one surviving node's data, after quorum is permanently lost.
//!
//! # Correctness
//!
//! The new cluster ID is written to the data directory first and to the system group's state store last. The node
//! refuses to start until both writes are complete, so a namespace never runs with voters that differ from those in the
//! catalog. Every step is idempotent.

use std::sync::Arc;

use dwell_consensus::clock::{Clock as _, SystemClock};
use dwell_consensus::identity::ClusterId;
use dwell_consensus::maintenance::salvage::{SalvageError, SalvagedReplica};
use dwell_consensus::raft::codec::Owner;
use dwell_consensus::replica::lifecycle::{Assignment, Outcome, Placement, ReplicaStores};
use dwell_consensus::types::{DEFAULT_GROUP, GroupId, NodeAddress, NodeId};
use dwell_machine::NamespaceRecord;
use dwell_storage::corruption::Corruption;
use dwell_storage::data_directory::DataDirectory;
use dwell_storage::log::LogError;
use prometheus::Registry;

use crate::config::Config;
use crate::node::error::ServerError;
use crate::node::format::newest_format;
use crate::node::stores::{Stores, StoresError, StoresOptions};

/// The data that can be salvaged from a stopped node.
pub struct Survivor {
    /// The replica of the system group, which includes the `default` namespace.
    pub system: SalvagedReplica,
    /// The namespaces that the new cluster would keep in addition to `default`, sorted by name.
    pub kept: Vec<SurvivingNamespace>,
    /// The namespaces that would be lost because this node's replica is missing, corrupt or still catching up.
    pub dropped: Vec<Arc<NamespaceRecord>>,
    node_id: NodeId,
    address: NodeAddress,
    stores: Stores,
}

impl Survivor {
    /// Returns the cluster time before which every write that a kept namespace confirmed is on this node.
    pub fn recovery_point_ms(&self) -> u64 {
        self.kept.iter().map(|kept| kept.log.recovery_point_ms).fold(self.system.recovery_point_ms, u64::min)
    }

    /// Returns whether a group's log has `hash` at the committed `index`, or `None` if that part has been purged.
    pub(super) async fn has_hash(&self, group_id: GroupId, index: u64, hash: u64) -> Result<Option<bool>, ServerError> {
        if group_id == DEFAULT_GROUP {
            return Ok(self.system.has_hash(index, hash).await?);
        }
        let Some(replica) = open_replica(&self.stores, self.node_id, group_id).await? else { return Ok(None) };
        Ok(replica.has_hash(index, hash).await?)
    }
}

/// The result of a salvage.
pub struct Salvaged {
    /// The ID of the new cluster.
    pub cluster_id: ClusterId,
    /// The names of its users, in order. Some may have lost their access after the recovery point.
    pub users: Vec<String>,
}

/// A namespace that has a replica on the surviving node.
pub struct SurvivingNamespace {
    /// The namespace's catalog record.
    pub record: Arc<NamespaceRecord>,
    /// How far the replica reaches.
    pub log: SurvivingLog,
}

/// The end of a surviving replica's log.
#[derive(Debug, Clone, Copy)]
pub struct SurvivingLog {
    /// The index of the last entry.
    pub last_index: u64,
    /// The term of the last entry.
    pub last_term: u64,
    /// The index of the last entry that is known to be committed.
    pub committed_index: u64,
    /// The hash of the log at `committed_index`, if it has one.
    pub committed_hash: Option<u64>,
    /// The cluster time at `committed_index`.
    pub committed_time_ms: u64,
    /// The recovery point that a salvage results in.
    pub recovery_point_ms: u64,
}

impl From<&SalvagedReplica> for SurvivingLog {
    fn from(replica: &SalvagedReplica) -> SurvivingLog {
        SurvivingLog {
            last_index: replica.last_index(),
            last_term: replica.last_term(),
            committed_index: replica.committed_index,
            committed_hash: replica.committed_hash(),
            committed_time_ms: replica.machine().now_ms(),
            recovery_point_ms: replica.recovery_point_ms,
        }
    }
}

/// Determines which data can be salvaged from a stopped node. Makes no changes beyond those of a normal startup, so the
/// node can still rejoin its cluster afterward.
///
/// # Errors
/// Fails if the node is running, has no data, is not a member of its cluster, or has corrupt files. Also fails if
/// this process runs as root and another user owns the data directory.
pub async fn inspect(config: &Config) -> Result<Survivor, ServerError> {
    let node_id = config.node_id;
    let directory = DataDirectory::new(&config.data_dir);
    if !directory.log().exists() {
        return Err(SalvageError::Empty.into());
    }
    directory.check_owner().map_err(StoresError::from)?;
    let options = StoresOptions { logs: None, state_compacts: true, newest_format: newest_format()?, has_peers: false };
    let stores = Stores::open(config, options, &Registry::new())?;
    // Do not check the cluster ID, because an earlier, interrupted salvage attempt may already have changed it.
    let mut system = open(node_id, stores.open_system(None, log_fault).await?).await?;
    let address = system.address()?;
    let mut kept = Vec::new();
    let mut dropped = Vec::new();
    for record in system.catalog().await?.namespaces().cloned() {
        // A joining replica becomes a voter only after it has caught up, so a voter's data is complete.
        let is_whole = |remains: &SalvagedReplica| remains.is_voter || !record.joining.contains(&node_id);
        match open_replica(&stores, node_id, record.group_id).await?.filter(is_whole) {
            Some(remains) => kept.push(SurvivingNamespace { record, log: SurvivingLog::from(&remains) }),
            None => dropped.push(record),
        }
    }
    Ok(Survivor { system, kept, dropped, node_id, address, stores })
}

/// Returns whether [`inspect`] failed because the data directory is an older copy.
pub fn is_rolled_back(error: &ServerError) -> bool {
    matches!(error, ServerError::Stores(StoresError::Log(LogError::RolledBack { .. })))
}

/// Creates a single-node cluster from the salvaged data, with every namespace paused. If the operation is interrupted,
/// it must be run again before the node is started.
pub async fn force_new_cluster(config: &Config, survivor: Survivor) -> Result<Salvaged, ServerError> {
    let Survivor { system, kept, address, stores, .. } = survivor;
    let cluster_id = rand::random::<u64>().max(1);
    // Change the cluster ID first, so that the old cluster cannot accept this node once its data has been modified.
    DataDirectory::new(&config.data_dir).write_cluster_id(cluster_id).map_err(StoresError::from)?;
    let kept: Vec<GroupId> = kept.iter().map(|kept| kept.record.group_id).collect();
    for group_id in &kept {
        let remains = open_replica(&stores, config.node_id, *group_id).await?.ok_or(SalvageError::Empty)?;
        remains.force_single_member(cluster_id, address.clone(), &[]).await?;
    }
    let users = system.force_single_member(cluster_id, address, &kept).await?;
    Ok(Salvaged { cluster_id: ClusterId(cluster_id), users })
}

async fn open(node_id: NodeId, stores: ReplicaStores) -> Result<SalvagedReplica, SalvageError> {
    let mut replica = SalvagedReplica::open(node_id, stores).await?;
    // The replica may have missed the entry that set cluster time back.
    replica.recovery_point_ms = replica.recovery_point_ms.min(SystemClock.wall_us() / 1000);
    Ok(replica)
}

/// Opens a namespace's local replica. Returns `None` if the replica is missing, empty or incomplete.
async fn open_replica(
    stores: &Stores,
    node_id: NodeId,
    group_id: GroupId,
) -> Result<Option<SalvagedReplica>, ServerError> {
    let path = stores.replicas.directories.path(group_id);
    // Set `is_current` to false if the directory is missing, so that `reconcile` does not create a new replica.
    let placement = Placement { assignment: Assignment::Assigned, is_current: path.exists(), has_peers: false };
    let opened = match stores.replicas.reconcile(Owner { cluster_id: None, group_id }, placement, log_fault).await {
        Ok(Outcome::Opened(replica)) => open(node_id, *replica).await,
        Ok(_) => Err(SalvageError::Empty),
        Err(error) => Err(error.into()),
    };
    match opened {
        Ok(remains) => Ok(Some(remains)),
        Err(SalvageError::Empty) => Ok(None),
        Err(error) => Err(ServerError::State { directory: path.display().to_string(), reason: error.to_string() }),
    }
}

fn log_fault(fault: &Corruption) {
    tracing::warn!("{fault}");
}
