//! Opens a node's data directory. The directory holds the node's identity, the shared Raft log and the local replica of
//! the system Raft group.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::raft::codec::Owner;
use dwell_consensus::replica::lifecycle::{
    Action, Assignment, Condition, Halted, Inventory, Outcome, Placement, ReplicaStorage, ReplicaStores, decide,
};
use dwell_consensus::types::DEFAULT_GROUP;
use dwell_machine::UnsupportedFormat;
use dwell_storage::corruption::{Corruption, CorruptionSignal};
use dwell_storage::data_directory::DataDirectory;
use dwell_storage::file::FileError;
use dwell_storage::log::{GroupLogs, Log, LogError, LogOptions, has_vote_table, has_witnessed_writes, read_votes};
use dwell_storage::state::{StateOptions, StateResources};
use prometheus::Registry;

use crate::admission::connection_limits;
use crate::admission::memory_budget::MemoryBudget;
use crate::admission::resource_usage::disk_bytes;
use crate::config::Config;

/// An error returned when a data directory cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum StoresError {
    /// The node cannot start without operator intervention.
    #[error("cannot use the data directory {}: {halted}", directory.display())]
    Halted {
        /// The data directory.
        directory: PathBuf,
        /// The problems that were found, with recovery instructions for the operator.
        halted: Halted,
    },
    /// The data was written by an incompatible version of Dwell.
    #[error("cannot use the data directory {}: {unsupported}", directory.display())]
    Unsupported {
        /// The data directory.
        directory: PathBuf,
        /// The format that was found, and the one that this node supports.
        unsupported: UnsupportedFormat,
    },
    /// The log failed to open for a reason other than corruption.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A file could not be read or written.
    #[error(transparent)]
    Directory(#[from] FileError),
}

/// Options for [`Stores::open`].
pub struct StoresOptions {
    /// A replacement for the log on disk, used in simulations.
    pub logs: Option<Arc<dyn GroupLogs>>,
    /// See [`StateOptions::compacts`].
    pub state_compacts: bool,
    /// See [`StateOptions::newest_format`].
    pub newest_format: u32,
    /// Whether lost data can be recovered from other nodes.
    pub has_peers: bool,
}

/// A node's open data directory.
pub struct Stores {
    /// The storage for all replicas on this node.
    pub replicas: ReplicaStorage,
    /// The signal that reports corruption in the log.
    pub log_corruption: CorruptionSignal,
    opener: Opener,
    _lock: File,
}

impl Stores {
    /// Locks the data directory and opens the Raft log. If the log is unusable and the node can recover without it, the
    /// log is quarantined and replaced with an empty log.
    pub fn open(config: &Config, options: StoresOptions, registry: &Registry) -> Result<Stores, StoresError> {
        let directory = DataDirectory::new(&config.data_dir);
        // This comes first, because everything else can write to the directory.
        if let Some(unsupported) = directory.unsupported_format(options.newest_format)? {
            return Err(StoresError::Unsupported { directory: config.data_dir.clone(), unsupported });
        }
        let lock = directory.lock()?;
        restrict_to_owner(&config.data_dir);
        let placement = Placement { assignment: Assignment::Assigned, is_current: true, has_peers: options.has_peers };
        let opener = Opener { path: config.data_dir.clone(), directory: directory.clone(), placement };
        opener.check_identity(config.node_id)?;
        let log_corruption = directory.log_signal();
        let logs = match options.logs {
            Some(logs) => logs,
            None => opener.open_log(log_options(config, &directory, registry, &log_corruption))?,
        };
        if directory.node_id()?.is_none() {
            directory.write_node_id(config.node_id)?;
        }
        let resources = StateResources::new(state_options(config, options.state_compacts, options.newest_format));
        let resources = resources.map_err(|error| opener.failed(io::Error::other(error)))?;
        let replicas = ReplicaStorage { logs, directories: directory.replicas(), resources };
        Ok(Stores { replicas, log_corruption, opener, _lock: lock })
    }

    /// Opens the replica of the system Raft group. If `cluster_id` is given, the replica must belong to that cluster.
    pub async fn open_system(
        &self,
        cluster_id: Option<u64>,
        on_fault: impl FnMut(&Corruption),
    ) -> Result<ReplicaStores, StoresError> {
        let owner = Owner { cluster_id, group_id: DEFAULT_GROUP };
        match self.replicas.reconcile(owner, self.opener.placement, on_fault).await {
            Ok(Outcome::Opened(stores)) => Ok(*stores),
            Ok(Outcome::Halted(halted)) => Err(self.opener.halted(halted)),
            Ok(Outcome::Waiting | Outcome::Removed) => unreachable!("the system group is assigned to every node"),
            Err(error) => Err(self.opener.failed(error)),
        }
    }
}

/// Checks the files that all replicas share: the node's identity, the Raft log and the Raft votes.
///
/// Damage to these files is treated as damage to the system group's replica, so [`decide`] determines how to handle it.
/// This happens early in startup, so that no files have been modified if the node has to halt.
struct Opener {
    path: PathBuf,
    directory: DataDirectory,
    placement: Placement,
}

impl Opener {
    fn check_identity(&self, node_id: u64) -> Result<(), StoresError> {
        let (identity, fault) = match self.directory.node_id()? {
            _ if self.directory.is_staged() => {
                (Condition::Corrupt, "a restore was interrupted; empty the directory and restore again".to_owned())
            }
            Some(found) if found != node_id => {
                (Condition::Foreign, format!("it holds the data of node {found}, but this is node {node_id}"))
            }
            _ => return Ok(()),
        };
        self.proceed(Inventory { identity, ..Inventory::INTACT }, &fault)
    }

    fn open_log(&self, options: LogOptions) -> Result<Arc<dyn GroupLogs>, StoresError> {
        let path = self.directory.log();
        let vote = self.vote_without_log().map_err(|error| self.failed(error))?;
        let (log, fault) = match self.known_log_fault(vote)? {
            Some(fault) => fault,
            None => match Log::open(&path, options.clone()) {
                Ok(log) => return Ok(log),
                Err(error @ LogError::Corrupt(_)) => (Condition::Corrupt, error.to_string()),
                Err(error @ LogError::Older { .. }) => (Condition::Older, error.to_string()),
                Err(error @ LogError::Foreign) => (Condition::Foreign, error.to_string()),
                Err(error @ LogError::RolledBack { .. }) => {
                    self.directory.replicas().mark_rolled_back().map_err(|error| self.failed(error))?;
                    return Err(error.into());
                }
                Err(error) => return Err(error.into()),
            },
        };
        // Treat a missing Raft vote as outdated, because the unusable log may have held the only copy of the vote.
        let vote = if vote == Condition::Missing { Condition::Older } else { vote };
        let is_loss_accepted =
            self.directory.replicas().is_loss_accepted(DEFAULT_GROUP).map_err(|error| self.failed(error))?;
        self.proceed(Inventory { log, vote, is_loss_accepted, ..Inventory::INTACT }, &fault)?;
        let quarantine = self.directory.quarantine_log()?.map(|path| path.display().to_string());
        tracing::error!(fault, quarantine, "the Raft log is unusable; starting with an empty log");
        Ok(Log::open(&path, options)?)
    }

    /// Checks the Raft log for problems that can be detected without opening the log.
    fn known_log_fault(&self, vote: Condition) -> Result<Option<(Condition, String)>, FileError> {
        if let Some(corruption) = self.directory.corruption()? {
            return Ok(Some((Condition::Corrupt, corruption.to_string())));
        }
        let is_lost = vote != Condition::Missing && !self.directory.has_log()?;
        Ok(is_lost.then(|| (Condition::Missing, format!("{} is missing or empty", self.directory.log().display()))))
    }

    /// Returns whether the stored Raft votes are present, missing or outdated. Considers only the vote files, and
    /// ignores the copies of the votes in the log.
    fn vote_without_log(&self) -> io::Result<Condition> {
        let votes = self.directory.votes();
        let has_system_vote = !read_votes(&votes, DEFAULT_GROUP)?.is_empty();
        // A crash during the first start can leave a system vote without a vote table. The table must exist once the
        // witness file has recorded log writes, or if there are namespaces other than `default`.
        let needs_table = has_witnessed_writes(&self.directory.witness())?
            || self.directory.replicas().list()?.iter().any(|group_id| has_system_vote && *group_id != DEFAULT_GROUP);
        Ok(match (has_system_vote, needs_table) {
            (false, false) => Condition::Missing,
            (true, _) if !needs_table || has_vote_table(&votes)? => Condition::Present,
            _ => Condition::Older,
        })
    }

    /// Returns an error if the damage described by `inventory` prevents the node from running.
    fn proceed(&self, inventory: Inventory, fault: &str) -> Result<(), StoresError> {
        match decide(inventory, self.placement) {
            Action::Halt(reason) => Err(self.halted(Halted { faults: vec![fault.to_owned()], reason })),
            _ => Ok(()),
        }
    }

    fn halted(&self, halted: Halted) -> StoresError {
        StoresError::Halted { directory: self.path.clone(), halted }
    }

    fn failed(&self, source: io::Error) -> StoresError {
        FileError { path: self.path.clone(), source }.into()
    }
}

/// Makes the data directory accessible only to its owner, so that other local users cannot read messages. A failure is
/// only logged, because some volumes do not allow changing permissions.
fn restrict_to_owner(data_directory: &Path) {
    if let Err(error) = fs::set_permissions(data_directory, fs::Permissions::from_mode(0o700)) {
        tracing::warn!(
            %error,
            directory = %data_directory.display(),
            "failed to restrict data directory permissions; other local users may have read access"
        );
    }
}

fn log_options(
    config: &Config,
    directory: &DataDirectory,
    registry: &Registry,
    corruption: &CorruptionSignal,
) -> LogOptions {
    let options = LogOptions {
        registry: registry.clone(),
        votes_directory: Some(directory.votes()),
        // Sync the log even when it is idle, because the commit index on disk is needed to detect that a replica has
        // diverged from its leader.
        idle_sync_after: Some(Duration::from_millis(250)),
        witness_files: Some(directory.witness()),
        external_witness_file: config.cluster_id_file.clone().map(|mut path| {
            path.as_mut_os_string().push(".witness");
            path
        }),
        corruption: corruption.clone(),
        ..MemoryBudget::new(config).log_options()
    };
    options.on_disk(disk_bytes(&config.data_dir))
}

/// Returns the number of RocksDB background threads. RocksDB uses a quarter of them, and at least one, for flushes. The
/// minimum leaves two for compactions, so that a long compaction does not block level 0 of another column family.
fn background_jobs() -> i32 {
    std::thread::available_parallelism().map_or(1, usize::from).clamp(3, 8) as i32
}

fn state_options(config: &Config, compacts: bool, newest_format: u32) -> StateOptions {
    // A simulation must not depend on the size of the host's disk.
    let defaults = StateOptions::default().on_disk(if compacts { disk_bytes(&config.data_dir) } else { u64::MAX });
    StateOptions {
        memory_bytes: MemoryBudget::new(config).state_bytes,
        compacts,
        newest_format,
        background_jobs: if compacts { background_jobs() } else { defaults.background_jobs },
        open_files_max: defaults.open_files_max.min(connection_limits::state_files_max()),
        shared_open_files: defaults.shared_open_files.min(connection_limits::state_files_max()),
        ..defaults
    }
}
