//! Going on with one node's data when the majority of its cluster is lost for good.
//!
//! # To ensure correctness
//!
//! The new cluster's id is noted first, and gets into the system group's state last. In between the node does not start, so no
//! namespace runs under a catalog that has other voters than its group. Each step can be repeated.

use std::sync::Arc;

use dwell_consensus::codec::Owner;
use dwell_consensus::identity::ClusterId;
use dwell_consensus::lifecycle::{Assignment, Outcome, Placement};
use dwell_consensus::salvage::{Remains, SalvageError};
use dwell_consensus::types::{GroupId, NodeAddress, NodeId};
use dwell_machine::NamespaceRecord;
use dwell_storage::damage::Damage;
use dwell_storage::recovery::DataDirectory;
use prometheus::Registry;

use crate::config::Config;
use crate::node::ServerError;
use crate::stores::{Stores, StoresError, StoresOptions};

/// What a node that does not run has.
pub struct Survivor {
    /// Of the system group, with `default`.
    pub system: Remains,
    /// The other namespaces that would go on, by name.
    pub kept: Vec<Kept>,
    /// Those that would not: it has no replica of them, or one that is damaged or still catching up.
    pub dropped: Vec<Arc<NamespaceRecord>>,
    address: NodeAddress,
    stores: Stores,
}

/// A namespace of which the node has a replica.
pub struct Kept {
    /// As in the catalog.
    pub record: Arc<NamespaceRecord>,
    /// Index of its log's last entry.
    pub last_index: u64,
    /// Term of that entry.
    pub last_term: u64,
}

/// Inspects a stopped node. It changes only what starting the node would change, so the node may rejoin its cluster afterwards.
///
/// # Errors
/// If it runs, has no data, is no member of its cluster, or its files are damaged.
pub async fn look(config: &Config) -> Result<Survivor, ServerError> {
    let (node_id, directory) = (config.node_id, DataDirectory::new(&config.data_dir));
    if !directory.log().exists() {
        return Err(SalvageError::Empty.into());
    }
    let options = StoresOptions { logs: None, state_compacts: true, has_peers: false };
    let stores = Stores::open(config, options, &Registry::new())?;
    // The cluster id is not checked, because an interrupted salvage has already changed it.
    let mut system = Remains::open(node_id, stores.open_system(None, log_fault).await?).await?;
    let address = system.address()?;
    let (mut kept, mut dropped) = (Vec::new(), Vec::new());
    for record in system.catalog().await?.namespaces().cloned() {
        // A new replica is given a vote when it has caught up.
        let is_whole = |remains: &Remains| remains.is_voter || !record.joining.contains(&node_id);
        match open_replica(&stores, node_id, record.group_id).await?.filter(is_whole) {
            Some(remains) => {
                kept.push(Kept { record, last_index: remains.last_index(), last_term: remains.last_term() })
            }
            None => dropped.push(record),
        }
    }
    Ok(Survivor { system, kept, dropped, address, stores })
}

/// Makes the node the only member of a new cluster, which goes on with all that it has. Interrupted, it is to be done again before
/// the node is started.
pub async fn go_on_alone(config: &Config, survivor: Survivor) -> Result<ClusterId, ServerError> {
    let Survivor { system, kept, address, stores, .. } = survivor;
    let cluster_id = rand::random::<u64>().max(1);
    // First: the old cluster must not take for its member what is changed from now on.
    DataDirectory::new(&config.data_dir).note_cluster_id(cluster_id).map_err(StoresError::from)?;
    let kept: Vec<GroupId> = kept.iter().map(|kept| kept.record.group_id).collect();
    for group_id in &kept {
        let remains = open_replica(&stores, config.node_id, *group_id).await?.ok_or(SalvageError::Empty)?;
        remains.go_on_alone(cluster_id, address.clone(), &[]).await?;
    }
    system.go_on_alone(cluster_id, address, &kept).await?;
    Ok(ClusterId(cluster_id))
}

/// Opens the replica of a namespace. Returns `None` if there is none, or if it is empty or incomplete.
async fn open_replica(stores: &Stores, node_id: NodeId, group_id: GroupId) -> Result<Option<Remains>, ServerError> {
    let path = stores.replicas.directories.path(group_id);
    // A placement that is not current creates no replica.
    let placement = Placement { assignment: Assignment::Assigned, is_current: path.exists(), has_peers: false };
    let opened = match stores.replicas.reconcile(Owner { cluster_id: None, group_id }, placement, log_fault).await {
        Ok(Outcome::Opened(replica)) => Remains::open(node_id, *replica).await,
        Ok(_) => Err(SalvageError::Empty),
        Err(error) => Err(error.into()),
    };
    match opened {
        Ok(remains) => Ok(Some(remains)),
        Err(SalvageError::Empty) => Ok(None),
        Err(error) => Err(ServerError::State { directory: path.display().to_string(), reason: error.to_string() }),
    }
}

fn log_fault(fault: &Damage) {
    tracing::warn!("{fault}");
}
