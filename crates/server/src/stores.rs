//! Opens a node's data directory: its identity, the log that all replicas share, and the system group's replica.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dwell_consensus::codec::Owner;
use dwell_consensus::lifecycle::{
    Action, Assignment, Condition, Halted, Inventory, Outcome, Placement, ReplicaStorage, ReplicaStores, decide,
};
use dwell_consensus::types::DEFAULT_GROUP;
use dwell_storage::damage::{Damage, DamageSignal, DamagedPart};
use dwell_storage::log::{GroupLogs, Log, LogError, LogOptions, has_vote_table, has_witnessed_writes, read_votes};
use dwell_storage::recovery::{DataDirectory, DataDirectoryError};
use dwell_storage::state::{StateOptions, StateResources};
use prometheus::Registry;

use crate::config::Config;
use crate::doors;
use crate::watermarks::disk_bytes;

/// The error of a data directory that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoresError {
    /// The node cannot run without an operator's help.
    #[error("cannot use the data directory {}: {halted}", directory.display())]
    Halted {
        /// The data directory.
        directory: PathBuf,
        /// The faults and the remedy.
        halted: Halted,
    },
    /// The log failed to open for a reason other than corruption.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A file could not be read or written.
    #[error(transparent)]
    Directory(#[from] DataDirectoryError),
}

/// Options for [`Stores::open`].
pub struct StoresOptions {
    /// Replaces the log on disk, in a simulation.
    pub logs: Option<Arc<dyn GroupLogs>>,
    /// See [`StateOptions::compacts`].
    pub state_compacts: bool,
    /// Whether lost data can be recovered from other nodes.
    pub has_peers: bool,
}

/// A node's open data directory.
pub struct Stores {
    /// The storage of all replicas.
    pub replicas: ReplicaStorage,
    /// Receives reports of corruption in the log.
    pub log_damage: DamageSignal,
    opener: Opener,
    _lock: File,
}

impl Stores {
    /// Locks the data directory and opens the log. An unusable log is quarantined and replaced by an empty one, if
    /// the node can recover from that.
    pub fn open(config: &Config, options: StoresOptions, registry: &Registry) -> Result<Stores, StoresError> {
        let directory = DataDirectory::new(&config.data_dir);
        let lock = directory.lock()?;
        restrict_to_owner(&config.data_dir);
        let placement = Placement { assignment: Assignment::Assigned, is_current: true, has_peers: options.has_peers };
        let opener = Opener { path: config.data_dir.clone(), directory: directory.clone(), placement };
        opener.check_identity(config.node_id)?;
        let log_damage = directory.log_signal();
        let logs = match options.logs {
            Some(logs) => logs,
            None => opener.open_log(log_options(config, &directory, registry, &log_damage))?,
        };
        if directory.node_id()?.is_none() {
            directory.note_node_id(config.node_id)?;
        }
        let resources = StateResources::new(state_options(config, options.state_compacts));
        let resources = resources.map_err(|error| opener.failed(io::Error::other(error)))?;
        let replicas = ReplicaStorage { logs, directories: directory.replicas(), resources };
        Ok(Stores { replicas, log_damage, opener, _lock: lock })
    }

    /// Opens the system group's replica, which must belong to `cluster_id` if that is given.
    pub async fn open_system(
        &self,
        cluster_id: Option<u64>,
        on_fault: impl FnMut(&Damage),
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

/// Inspects the parts that all replicas share. A fault in one of them is a fault of the system group's replica, so the
/// same [`decide`] applies; it is consulted early so that a node that must halt leaves its files as they are.
struct Opener {
    path: PathBuf,
    directory: DataDirectory,
    placement: Placement,
}

impl Opener {
    fn check_identity(&self, node_id: u64) -> Result<(), StoresError> {
        let (identity, fault) = match self.directory.node_id()? {
            _ if self.directory.is_staged() => {
                (Condition::Corrupt, "a restore was interrupted: empty it, and restore the backup again".to_owned())
            }
            Some(found) if found != node_id => {
                (Condition::Foreign, format!("it holds the data of node {found}, and this is node {node_id}"))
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
                Err(error) => return Err(error.into()),
            },
        };
        // The unusable log may hold the only copy of a vote.
        let vote = if vote == Condition::Missing { Condition::Older } else { vote };
        let is_loss_accepted =
            self.directory.replicas().is_loss_accepted(DEFAULT_GROUP).map_err(|error| self.failed(error))?;
        self.proceed(Inventory { log, vote, is_loss_accepted, ..Inventory::INTACT }, &fault)?;
        let quarantine = self.directory.quarantine_log()?;
        tracing::error!(fault, ?quarantine, "the log is unusable; starting with an empty one");
        Ok(Log::open(&path, options)?)
    }

    /// Returns a fault that is evident without opening the log.
    fn known_log_fault(&self, vote: Condition) -> Result<Option<(Condition, String)>, DataDirectoryError> {
        match self.directory.damage()? {
            Some(damage) if damage.part == DamagedPart::Log => {
                return Ok(Some((Condition::Corrupt, damage.to_string())));
            }
            Some(damage) => self.directory.confine_damage(DEFAULT_GROUP, &damage)?,
            None => {}
        }
        if self.directory.has_unfinished_recovery()? {
            return Ok(Some((Condition::Older, "the previous version did not finish recovering the log".to_owned())));
        }
        let is_lost = vote != Condition::Missing && !self.directory.has_log()?;
        Ok(is_lost.then(|| (Condition::Missing, format!("{} is missing or empty", self.directory.log().display()))))
    }

    /// Returns the condition of the votes if the copies in the log do not count.
    fn vote_without_log(&self) -> io::Result<Condition> {
        let votes = self.directory.votes();
        let has_system_vote = !read_votes(&votes, DEFAULT_GROUP)?.is_empty();
        // v0.1.0 writes neither a witness nor a table, and has no namespaces.
        let needs_table = has_witnessed_writes(&self.directory.witness())?
            || self.directory.replicas().list()?.iter().any(|group_id| has_system_vote && *group_id != DEFAULT_GROUP);
        Ok(match (has_system_vote, needs_table) {
            (false, false) => Condition::Missing,
            (true, _) if !needs_table || has_vote_table(&votes)? => Condition::Present,
            _ => Condition::Older,
        })
    }

    /// Fails if the node must halt with this inventory.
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
        DataDirectoryError { path: self.path.clone(), source }.into()
    }
}

/// Hides the messages from other users of the machine. Some volumes do not allow that, so a failure is only logged.
fn restrict_to_owner(data_directory: &Path) {
    if let Err(error) = fs::set_permissions(data_directory, fs::Permissions::from_mode(0o700)) {
        tracing::warn!(%error, directory = %data_directory.display(), "other users may be able to read the data directory");
    }
}

fn log_options(config: &Config, directory: &DataDirectory, registry: &Registry, damage: &DamageSignal) -> LogOptions {
    let options = LogOptions {
        registry: registry.clone(),
        votes_directory: Some(directory.votes()),
        witness_file: Some(directory.witness()),
        damage: damage.clone(),
        ..config.memory_budget().log_options()
    };
    options.on_disk(disk_bytes(&config.data_dir))
}

fn state_options(config: &Config, compacts: bool) -> StateOptions {
    let defaults = StateOptions::default();
    StateOptions {
        memory_bytes: config.memory_budget().state_bytes,
        compacts,
        open_files_max: defaults.open_files_max.min(doors::state_files_max()),
        shared_open_files: defaults.shared_open_files.min(doors::state_files_max()),
        ..defaults
    }
}
