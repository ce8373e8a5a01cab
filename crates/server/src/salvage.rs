//! Going on with one node's data when the majority of its cluster is lost for good.
//!
//! # To ensure correctness
//!
//! The new cluster's id is noted first, and gets into the system group's state last. In between the node does not start, so no
//! namespace runs under a catalog that has other voters than its group. Each step can be repeated.

use std::sync::Arc;

use dwell_consensus::identity::ClusterId;
use dwell_consensus::salvage::{Remains, SalvageError};
use dwell_consensus::types::{DEFAULT_GROUP, GroupId, NodeAddress, NodeId};
use dwell_machine::NamespaceRecord;
use dwell_storage::damage::DamageSignal;
use dwell_storage::log::GroupLogs;
use dwell_storage::recovery::DataDirectory;
use dwell_storage::replicas::ReplicaDirectories;
use dwell_storage::state::{StateResources, StateStore};

use crate::config::Config;
use crate::node::ServerError;
use crate::recovery::{RecoveryError, open_sound};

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

/// The replicas, which are opened one at a time: there may be a thousand.
struct Stores {
    node_id: NodeId,
    logs: Arc<dyn GroupLogs>,
    resources: StateResources,
    directories: ReplicaDirectories,
}

/// Looks at what a node that does not run has. The node may be started afterwards, as if nobody had looked.
///
/// # Errors
/// If it runs, has no data, is no member of its cluster, or its files are damaged.
pub async fn look(config: &Config) -> Result<Survivor, ServerError> {
    let (node_id, directory) = (config.node_id, DataDirectory::new(&config.data_dir));
    if !directory.log().exists() {
        return Err(SalvageError::Empty.into());
    }
    let (logs, state) = open_sound(config)?;
    // Damage of a namespace is not noted, or the whole node would be refused from then on: the error names its directory.
    let resources = state.resources().reporting_to(DamageSignal::default());
    let directories = ReplicaDirectories::new(directory.groups());
    let stores = Stores { node_id, logs: logs.clone(), resources, directories };
    let mut system = Remains::open(node_id, DEFAULT_GROUP, logs, state).await?;
    let address = system.address()?;
    let (mut kept, mut dropped) = (Vec::new(), Vec::new());
    for record in system.catalog().await?.namespaces().cloned() {
        // A new replica is given a vote when it has caught up.
        let is_whole = |remains: &Remains| remains.is_voter || !record.joining.contains(&node_id);
        match stores.open(record.group_id).await?.filter(is_whole) {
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
    DataDirectory::new(&config.data_dir).note_cluster_id(cluster_id).map_err(RecoveryError::from)?;
    let kept: Vec<GroupId> = kept.iter().map(|kept| kept.record.group_id).collect();
    for group_id in &kept {
        let remains = stores.open(*group_id).await?.ok_or(SalvageError::Empty)?;
        remains.go_on_alone(cluster_id, address.clone(), &[]).await?;
    }
    system.go_on_alone(cluster_id, address, &kept).await?;
    Ok(ClusterId(cluster_id))
}

impl Stores {
    /// None if there is no replica, or one that is empty, is damaged, or has yet to get back what it had.
    async fn open(&self, group_id: GroupId) -> Result<Option<Remains>, ServerError> {
        let Stores { node_id, logs, resources, directories } = self;
        let path = directories.path(group_id);
        let failed = |error: &dyn std::error::Error| ServerError::State {
            directory: path.display().to_string(),
            reason: error.to_string(),
        };
        let is_unsound = || Ok(directories.is_catching_up(group_id)? || directories.is_damaged(group_id)?);
        let is_there = directories.exists(group_id).and_then(|exists| is_unsound().map(|unsound| exists && !unsound));
        if !is_there.map_err(|error| failed(&error))? {
            return Ok(None);
        }
        let state = StateStore::open(&path, resources).map_err(|error| failed(&error))?;
        match Remains::open(*node_id, group_id, logs.clone(), state).await {
            Ok(remains) => Ok(Some(remains)),
            Err(SalvageError::Empty) => Ok(None),
            Err(error) => Err(failed(&error)),
        }
    }
}
