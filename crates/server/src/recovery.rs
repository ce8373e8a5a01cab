//! What a node does about damage of its files: it refuses to go on with them, and begins anew from its peers.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;

use dwell_consensus::group::Group;
use dwell_consensus::peer::PeerLinks;
use dwell_consensus::recovery::{self, RecoveryGate};
use dwell_consensus::types::DEFAULT_GROUP;
use dwell_storage::damage::{Damage, DamageSignal, DamagedPart};
use dwell_storage::log::{GroupLogs, Log, LogError, LogOptions, are_votes_lost, read_votes};
use dwell_storage::recovery::{DataDirectory, DataDirectoryError};
use dwell_storage::state::{StateOptions, StateResources, StateStore};
use prometheus::{IntCounterVec, IntGauge, Opts, Registry};

use crate::config::Config;
use crate::doors;
use crate::node::{Environment, ServerError};
use crate::watermarks::disk_bytes;

/// Why a node with damaged files cannot begin anew by itself.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// Nobody else has the data.
    #[error(
        "{damage}; this node is configured as its cluster's only member, so there is nobody to recover the data from. \
         Move all that is in the data directory {directory} away; then begin anew with a backup \
         (`dwell backup restore`), or, without one, with nothing"
    )]
    Alone {
        /// What was found.
        damage: Damage,
        /// The data directory.
        directory: String,
    },
    /// It might vote twice in a term.
    #[error(
        "{damage}; and no copy of this node's vote in {directory} is readable: beginning anew, the node might vote \
         twice in one election. Remove it from the cluster and add a new one, with an id that was never used, and an \
         empty data directory"
    )]
    NoVote {
        /// What was found.
        damage: Damage,
        /// Where the votes are kept.
        directory: String,
    },
    /// A backup was being restored, and what is there may be a part of it, or nothing.
    #[error(
        "{directory} holds the beginning of a backup's restoration, which did not end: empty it, and restore the backup again"
    )]
    HalfRestored {
        /// The data directory.
        directory: String,
    },
    /// This node would vote in the other's name, and forget its own votes.
    #[error(
        "{directory} holds the data of node {noted}, and this is node {node_id}: give each its own directory (`--node-id`, `--data-dir`)"
    )]
    OtherNode {
        /// The data directory.
        directory: String,
        /// Whose data it is.
        noted: u64,
        /// As configured.
        node_id: u64,
    },
    /// It may lack what it had.
    #[error(
        "{0}, and this node has not recovered from it: what it lacks would be lost. Take a node that is sound; if there is none, see \
         \"A majority is damaged at once\" in the documentation of operations"
    )]
    Unsound(Damage),
    /// The marks could not be read or written, or stores not moved.
    #[error("recovering from damage: {0}")]
    Directory(#[from] DataDirectoryError),
}

/// A node's open stores.
pub struct Stores {
    /// The logs of all groups.
    pub logs: Arc<dyn GroupLogs>,
    /// The state of the system group. Those of namespaces share its resources.
    pub state: StateStore,
    /// Whether what is there is sound.
    pub recovery: Recovery,
}

/// Damage of a node's files, and what the node does about it.
pub struct Recovery {
    /// Where damage is reported.
    pub damage: DamageSignal,
    /// Closed while the node recovers.
    pub gate: RecoveryGate,
    recovering: IntGauge,
    corruption: IntCounterVec,
}

impl Stores {
    /// Opens the stores. Damaged ones are set aside, if the cluster has other members, and empty ones opened in their
    /// place. Damage of a namespace's state is left to the [host](crate::hosting) of that replica.
    pub fn open(config: &Config, environment: &Environment, registry: &Registry) -> Result<Stores, ServerError> {
        close_to_others(&config.data_dir);
        let directory = DataDirectory::new(&config.data_dir);
        let is_noted = is_own(config, &directory)?;
        let mut recovery = Recovery::new(&config.data_dir, registry)?;
        let open = |damage: &DamageSignal| {
            let state = open_state(config, environment, &directory, damage)?;
            let logs = match &environment.logs {
                Some(logs) => logs.clone(),
                None => open_log(config, &directory, registry, damage)?,
            };
            Ok((logs, state))
        };
        let opened = match directory.damage().map_err(RecoveryError::from)? {
            Some(noted @ Damage { group: Some(group_id), .. }) => {
                recovery.count(&noted);
                tracing::error!(group_id, reason = noted.reason, "a replica of a namespace is damaged");
                check_votes(&directory, &noted)?;
                directory.confine_damage(group_id).map_err(RecoveryError::from)?;
                open(&recovery.damage)
            }
            Some(noted) => Err(OpenError::Damaged(noted)),
            None => open(&recovery.damage),
        };
        let (logs, state) = match opened {
            Ok(stores) => stores,
            Err(OpenError::Other(error)) => return Err(error),
            Err(OpenError::Damaged(found)) => {
                recovery.count(&found);
                begin_anew(config, &directory, found)?;
                open(&recovery.damage).map_err(OpenError::into_error)?
            }
        };
        if !is_noted {
            directory.note_node_id(config.node_id).map_err(RecoveryError::from)?;
        }
        if let Some(begun) = directory.recovery().map_err(RecoveryError::from)? {
            tracing::warn!(reason = %begun.damage, aside = %begun.aside.display(), "recovering from the other nodes");
            recovery.recovering.set(1);
            recovery.gate = RecoveryGate::recovering();
        }
        Ok(Stores { logs, state, recovery })
    }
}

/// Nobody else on the machine need see what is in there; versions before this one let everybody. Of a volume it may be that only its
/// owner decides.
fn close_to_others(data_directory: &Path) {
    let owner_alone = std::fs::Permissions::from_mode(0o700);
    if data_directory.is_dir()
        && let Err(error) = std::fs::set_permissions(data_directory, owner_alone)
    {
        tracing::warn!(%error, directory = %data_directory.display(), "others may read the data directory, if its volume lets them");
    }
}

/// Whether a data directory that this node may use says that it is this node's. One that says nothing is new, or a version's that
/// did not note it.
fn is_own(config: &Config, directory: &DataDirectory) -> Result<bool, RecoveryError> {
    let (node_id, shown) = (config.node_id, || config.data_dir.display().to_string());
    if directory.is_staged() {
        return Err(RecoveryError::HalfRestored { directory: shown() });
    }
    match directory.node_id()? {
        Some(noted) if noted != node_id => Err(RecoveryError::OtherNode { directory: shown(), noted, node_id }),
        noted => Ok(noted.is_some()),
    }
}

/// Opens the stores of a node that does not run and is not to run with them as they are. Damaged ones are refused.
pub(crate) fn open_sound(config: &Config) -> Result<(Arc<dyn GroupLogs>, StateStore), ServerError> {
    let directory = DataDirectory::new(&config.data_dir);
    is_own(config, &directory)?;
    let begun = directory.recovery().map_err(RecoveryError::from)?.map(|recovery| recovery.damage);
    if let Some(damage) = directory.damage().map_err(RecoveryError::from)?.or(begun) {
        return Err(RecoveryError::Unsound(damage).into());
    }
    let damage = DamageSignal::new(&config.data_dir);
    // The state first: it is locked while a node runs.
    let state = open_state(config, &Environment::default(), &directory, &damage).map_err(OpenError::into_error)?;
    let logs = open_log(config, &directory, &Registry::new(), &damage).map_err(OpenError::into_error)?;
    Ok((logs, state))
}

impl Recovery {
    fn new(data_directory: &Path, registry: &Registry) -> Result<Recovery, prometheus::Error> {
        let recovering = IntGauge::new(
            "dwell_recovering",
            "1 while this node fetches from its peers what it lost by damage; it does not vote meanwhile.",
        )?;
        let corruption = IntCounterVec::new(
            Opts::new(
                "dwell_corruption_total",
                "Damage found in this node's files, by part; that of the last stop too.",
            ),
            &["where"],
        )?;
        registry.register(Box::new(recovering.clone()))?;
        registry.register(Box::new(corruption.clone()))?;
        for part in DamagedPart::ALL {
            corruption.with_label_values(&[part.name()]);
        }
        Ok(Recovery {
            damage: DamageSignal::new(data_directory),
            gate: RecoveryGate::default(),
            recovering,
            corruption,
        })
    }

    /// Counts damage.
    pub fn count(&self, damage: &Damage) {
        self.corruption.with_label_values(&[damage.part.name()]).inc();
    }

    /// Waits until a node that recovers holds again all that it had, notes so durably, and lets it vote. Returns at
    /// once if it does not recover.
    pub async fn complete(&self, config: &Config, group: &Group, links: &PeerLinks) -> Result<(), RecoveryError> {
        if !self.gate.is_recovering() {
            return Ok(());
        }
        recovery::caught_up(&group.raft, links, DEFAULT_GROUP, config.node_id).await;
        DataDirectory::new(&config.data_dir).end_recovery()?;
        self.gate.end(&group.raft);
        self.recovering.set(0);
        tracing::info!("recovered: this node holds again all that it had acknowledged, and votes");
        Ok(())
    }
}

fn begin_anew(config: &Config, directory: &DataDirectory, damage: Damage) -> Result<(), RecoveryError> {
    tracing::error!(part = damage.part.name(), reason = damage.reason, "this node's files are damaged");
    if !config.join && config.members.len() < 2 {
        return Err(RecoveryError::Alone { damage, directory: config.data_dir.display().to_string() });
    }
    check_votes(directory, &damage)?;
    let recovery = directory.begin_recovery(&damage)?;
    tracing::warn!(aside = %recovery.aside.display(), "set the damaged files aside");
    Ok(())
}

/// Who gives up a log must have his votes elsewhere.
fn check_votes(directory: &DataDirectory, damage: &Damage) -> Result<(), RecoveryError> {
    if !has_voted(directory) || are_votes_lost(&directory.votes()).unwrap_or(true) {
        return Err(RecoveryError::NoVote {
            damage: damage.clone(),
            directory: directory.votes().display().to_string(),
        });
    }
    Ok(())
}

fn has_voted(directory: &DataDirectory) -> bool {
    read_votes(&directory.votes(), DEFAULT_GROUP).is_ok_and(|votes| !votes.is_empty())
}

/// Who has voted has had a log. With a new one in its place the node would have forgotten what it acknowledged, and vote all the same.
fn has_lost_log(directory: &DataDirectory) -> bool {
    let is_gone = match std::fs::read_dir(directory.log()) {
        Ok(mut files) => files.next().is_none(),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    };
    is_gone && has_voted(directory) && matches!(directory.recovery(), Ok(None))
}

enum OpenError {
    Damaged(Damage),
    Other(ServerError),
}

impl OpenError {
    fn into_error(self) -> ServerError {
        match self {
            OpenError::Damaged(damage) => ServerError::Damaged(damage),
            OpenError::Other(error) => error,
        }
    }
}

fn open_log(
    config: &Config,
    directory: &DataDirectory,
    registry: &Registry,
    damage: &DamageSignal,
) -> Result<Arc<dyn GroupLogs>, OpenError> {
    let path = directory.log();
    if has_lost_log(directory) {
        let reason = format!("all files of {} are gone", path.display());
        return Err(OpenError::Damaged(Damage::of_node(DamagedPart::Log, reason)));
    }
    let options = LogOptions {
        registry: registry.clone(),
        votes_directory: Some(directory.votes()),
        damage: damage.clone(),
        ..LogOptions::default()
    };
    let options = options.on_disk(disk_bytes(&config.data_dir));
    match Log::open(&path, options) {
        Ok(log) => Ok(log),
        Err(source @ LogError::Corrupt(_)) => Err(OpenError::Damaged(Damage::of_node(DamagedPart::Log, source))),
        Err(source) => Err(OpenError::Other(ServerError::Log { directory: path.display().to_string(), source })),
    }
}

fn open_state(
    config: &Config,
    environment: &Environment,
    directory: &DataDirectory,
    damage: &DamageSignal,
) -> Result<StateStore, OpenError> {
    let path = directory.groups().join(DEFAULT_GROUP.to_string());
    let failed =
        |reason: String| OpenError::Other(ServerError::State { directory: path.display().to_string(), reason });
    let defaults = StateOptions::default();
    let options = StateOptions {
        memory_bytes: config.state_memory_bytes,
        compacts: environment.state_compacts,
        damage: damage.clone(),
        open_files_max: defaults.open_files_max.min(doors::state_files_max()),
        shared_open_files: defaults.shared_open_files.min(doors::state_files_max()),
        ..defaults
    };
    let resources = StateResources::new(options).map_err(|error| failed(error.to_string()))?;
    StateStore::open(&path, &resources).map_err(|error| match error.is_damage() {
        true => OpenError::Damaged(Damage::of_node(DamagedPart::State, error)),
        false => failed(error.to_string()),
    })
}
