//! Verifies a backup on disk, and bootstraps a new cluster from it.

use std::collections::BTreeMap;
use std::hash::Hasher as _;
use std::path::Path;

use dwell_consensus::identity::ClusterId;
use dwell_consensus::maintenance::backup::{covered, first_applied};
use dwell_consensus::raft::codec::CodecError;
use dwell_consensus::types::{DEFAULT_GROUP, GroupId, NodeAddress, NodeId};
use dwell_machine::{StoreError, read_catalog, rebootstrap};
use dwell_storage::backup::{Backup, BackupError};
use dwell_storage::data_directory::{DataDirectory, StageError, StagedStores};
use dwell_storage::file::FileError;
use dwell_storage::state::{StateError, StateOptions, StateResources, StateStore};
use siphasher::sip::SipHasher13;

use crate::admission::memory_budget::MemoryBudget;
use crate::config::Config;
use crate::node::format::{TestFormatError, newest_format};

type Members = BTreeMap<NodeId, NodeAddress>;

/// An error from verifying or restoring a backup.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup is incomplete or corrupt.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The backup's last applied log ID could not be decoded.
    #[error("failed to decode the backup's log position: {0}")]
    Applied(#[from] CodecError),
    /// The backup's manifest does not match its data.
    #[error("inconsistent backup: log index mismatch ({described} in the manifest, {index} in the data)")]
    Differs {
        /// The log index recorded in the backup's manifest.
        described: u64,
        /// The log index found in the backup's data.
        index: u64,
    },
    /// The configuration sets `join`, so there are no members to bootstrap the cluster with.
    #[error("cannot restore a backup when `join` is set; run the restore on the new cluster's initial members")]
    Joins,
    /// The data directory has already been used by a node, or is not writable.
    #[error(transparent)]
    Stage(#[from] StageError),
    /// The state store could not be written.
    #[error(transparent)]
    State(#[from] StateError),
    /// The backup's records are unreadable or have an unsupported format.
    #[error(transparent)]
    Rows(#[from] StoreError),
    /// One namespace in the backup could not be verified or restored.
    #[error("namespace `{name}`: {reason}")]
    Namespace {
        /// The name of the namespace.
        name: String,
        /// The underlying error.
        reason: Box<RestoreError>,
    },
    /// The namespace is missing from the backup's catalog, so its settings are unknown.
    #[error("inconsistent backup: the namespace has data but no catalog entry")]
    NotInCatalog,
    /// The test format was requested from a production build.
    #[error(transparent)]
    TestFormat(#[from] TestFormatError),
}

impl RestoreError {
    fn within(name: &str) -> impl FnOnce(RestoreError) -> RestoreError {
        move |reason| RestoreError::Namespace { name: name.to_owned(), reason: Box::new(reason) }
    }
}

impl From<FileError> for RestoreError {
    fn from(error: FileError) -> RestoreError {
        StageError::from(error).into()
    }
}

/// The result of a successful restore.
#[derive(Debug)]
pub struct Restored {
    /// The backup that was restored.
    pub backup: Backup,
    /// The ID of the new cluster.
    pub cluster_id: ClusterId,
    /// The initial members of the new cluster.
    pub members: BTreeMap<NodeId, NodeAddress>,
    /// The nodes that host each restored namespace, by group ID.
    pub placed: BTreeMap<GroupId, Vec<NodeId>>,
    /// The namespaces that existed in the old cluster but are not in the backup.
    pub omitted: Vec<String>,
}

/// Reads and verifies an entire backup.
///
/// # Errors
/// Fails if the backup is incomplete or corrupt. The error names the first file that fails verification.
pub fn verify(directory: &Path) -> Result<Backup, RestoreError> {
    let backup = open_backup(directory)?;
    backup.verify()?;
    Ok(backup)
}

/// Restores a backup into an unused data directory, making the node an initial member of a new cluster. Every
/// configured member must be restored from the same backup with the same member list.
///
/// A node refuses to start from the data directory until the restore has succeeded.
///
/// # Correctness
///
/// All members must start with identical data (see [`first_applied`]), and must not join the old cluster or another
/// restored cluster. The new cluster ID is therefore derived from the backup, the member IDs and the member addresses.
/// Nodes that differ in any of these inputs get different cluster IDs and reject each other. All members are recorded
/// as holding data, so a member that starts with an empty disk is detected and exits.
pub fn restore(directory: &Path, config: &Config) -> Result<Restored, RestoreError> {
    let members = config.first_members();
    if members.is_empty() {
        return Err(RestoreError::Joins);
    }
    // Check the data directory first. If it already contains data, that error takes precedence over any problem with
    // the backup.
    let staged = DataDirectory::new(&config.data_dir).stage()?;
    let backup = open_backup(directory)?;
    let cluster_id = new_cluster_id(backup.description().backup_id, &members);
    let mut restored =
        Restored { backup, cluster_id: ClusterId(cluster_id), members, placed: BTreeMap::new(), omitted: Vec::new() };
    restored.build(&staged, config)?;
    staged.take_over(cluster_id)?;
    Ok(restored)
}

fn open_backup(directory: &Path) -> Result<Backup, RestoreError> {
    let backup = Backup::open(directory)?;
    check_index(&backup)?;
    for (namespace, part) in backup.namespaces() {
        check_index(part).map_err(RestoreError::within(&namespace.name))?;
    }
    Ok(backup)
}

fn check_index(backup: &Backup) -> Result<(), RestoreError> {
    let (described, index) = (backup.description().index, covered(backup.snapshot())?.index);
    if described == index { Ok(()) } else { Err(RestoreError::Differs { described, index }) }
}

impl Restored {
    /// Builds the state stores for the system Raft group and for the namespaces assigned to this node.
    fn build(&mut self, staged: &StagedStores, config: &Config) -> Result<(), RestoreError> {
        let Restored { backup, cluster_id, members, placed, omitted } = self;
        let options = StateOptions {
            memory_bytes: MemoryBudget::new(config).state_bytes,
            newest_format: newest_format()?,
            ..StateOptions::default()
        };
        let resources = StateResources::new(options).map_err(StateError::from)?;
        let copy = |group_id: GroupId, part: &Backup| {
            StateStore::from_snapshot(&staged.groups().join(group_id.to_string()), part.snapshot(), &resources)
        };
        let mut system = copy(DEFAULT_GROUP, backup)?;
        let catalog = read_catalog(&system)?;
        // Use round-robin placement, so that all members compute the same result even if they run different versions.
        // Zones are not known yet, so the cluster rebalances across them later.
        let mut round_robin = members.iter().cycle();
        for (namespace, part) in backup.namespaces() {
            let mut restore = || {
                let record = catalog.get(&namespace.name).filter(|record| record.group_id == namespace.group_id);
                let replicas = members.len().min(record.ok_or(RestoreError::NotInCatalog)?.replicas as usize);
                let voters: Members = round_robin.by_ref().take(replicas).map(|(id, at)| (*id, at.clone())).collect();
                placed.insert(namespace.group_id, voters.keys().copied().collect());
                if !voters.contains_key(&config.node_id) {
                    // This node will not host the namespace. Verify its data anyway, so that all members agree on
                    // whether the backup is valid.
                    return Ok(part.verify()?);
                }
                bootstrap_group(&mut copy(namespace.group_id, part)?, part, *cluster_id, voters, &BTreeMap::new())
            };
            restore().map_err(RestoreError::within(&namespace.name))?;
        }
        let others = catalog.namespaces().filter(|record| !placed.contains_key(&record.group_id));
        omitted.extend(others.map(|record| record.name.clone()));
        bootstrap_group(&mut system, backup, *cluster_id, members.clone(), placed)
    }
}

/// Turns a copy of the backup's data into the initial state store of a Raft group with the given voters, and makes the
/// result durable.
fn bootstrap_group(
    state: &mut StateStore,
    backup: &Backup,
    cluster_id: ClusterId,
    voters: Members,
    placed: &BTreeMap<GroupId, Vec<NodeId>>,
) -> Result<(), RestoreError> {
    let newest_format = state.resources().newest_format();
    rebootstrap(state, newest_format, cluster_id.0, voters.keys().copied().collect(), placed)?;
    state.commit(&first_applied(backup.description().index, voters)?)?;
    Ok(state.flush()?)
}

/// Derives the new cluster's ID. Nodes get the same ID only if they are restored from the same backup with the same
/// member list.
fn new_cluster_id(backup_id: u64, members: &BTreeMap<NodeId, NodeAddress>) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write(&backup_id.to_be_bytes());
    for (node_id, address) in members {
        hasher.write(&node_id.to_be_bytes());
        for text in [&address.peer, &address.client] {
            hasher.write(&(text.len() as u64).to_be_bytes());
            hasher.write(text.as_bytes());
        }
    }
    // 0 is reserved to mean "no cluster".
    hasher.finish().max(1)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn config(data_directory: &Path, members: &[&str]) -> Config {
        let members = members.iter().map(|text| text.parse().unwrap()).collect();
        Config { data_dir: data_directory.to_path_buf(), members, ..Config::default() }
    }

    #[test]
    fn a_used_data_directory_is_rejected_before_the_backup_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let (data, none) = (directory.path().join("data"), directory.path().join("none"));
        fs::create_dir_all(data.join("votes")).unwrap();
        let refused = restore(&none, &config(&data, &["1=a:1,a:2"])).unwrap_err();
        assert!(refused.to_string().contains("found `votes`"), "{refused}");
    }

    #[test]
    fn an_invalid_backup_leaves_the_data_directory_empty() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        let refused = restore(directory.path(), &config(&data, &["1=a:1,a:2"])).unwrap_err();
        assert!(matches!(refused, RestoreError::Backup(BackupError::Incomplete { .. })), "{refused}");
        assert_eq!(fs::read_dir(&data).unwrap().count(), 0);
    }

    #[test]
    fn a_joining_node_cannot_be_restored() {
        let directory = tempfile::tempdir().unwrap();
        let joins = Config { join: true, ..config(&directory.path().join("data"), &[]) };
        assert!(matches!(restore(directory.path(), &joins), Err(RestoreError::Joins)));
    }

    #[test]
    fn the_cluster_id_depends_on_the_backup_and_the_members() {
        let id = |backup_id, members: &[&str]| {
            new_cluster_id(backup_id, &config(Path::new("data"), members).first_members())
        };
        let two = ["1=a:1,a:2", "2=b:1,b:2"];
        assert_eq!(id(7, &two), id(7, &["2=b:1,b:2", "1=a:1,a:2"]), "the order of members must not matter");
        for (backup_id, members) in [(8, &two[..]), (7, &two[..1]), (7, &["1=a:1,a:2", "2=b:1,b:3"])] {
            assert_ne!(id(7, &two), id(backup_id, members));
        }
    }
}
