//! The lifecycle of a replica's storage: creation, restart, repair and removal.
//!
//! Every replica, including the system group's, goes through the same three steps: its storage is inspected,
//! [`decide`] maps the resulting [`Inventory`] to an [`Action`], and [`ReplicaStorage`] carries the action out.

mod decision;
mod inspection;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::{fmt, io};

use dwell_storage::damage::{Damage, DamageSignal};
use dwell_storage::log::GroupLogs;
use dwell_storage::replicas::{Quarantine, ReplicaDirectories};
use dwell_storage::state::{StateResources, StateStore};

pub use self::decision::{Action, Assignment, Condition, HaltReason, Inventory, Placement, Voting, decide};
use self::inspection::{Inspection, Inspector};
use crate::blocking;
use crate::codec::Owner;
use crate::log_store::LogStore;
use crate::recovery::RecoveryGate;
use crate::types::GroupId;

/// The storage that all replicas of a node share. Cheap to clone; calls for the same group must not overlap.
#[derive(Clone)]
pub struct ReplicaStorage {
    /// The Raft log.
    pub logs: Arc<dyn GroupLogs>,
    /// The directories of the states.
    pub directories: ReplicaDirectories,
    /// The memory and threads of the states.
    pub resources: StateResources,
}

/// The open stores of a replica that is ready to start.
pub struct ReplicaStores {
    /// The replica's log.
    pub log: LogStore,
    /// The replica's state. It reports corruption to a signal of its own.
    pub state: StateStore,
    /// Closed if the replica must catch up before it votes.
    pub gate: RecoveryGate,
}

/// The result of [`ReplicaStorage::reconcile`].
pub enum Outcome {
    /// The replica can be started.
    Opened(Box<ReplicaStores>),
    /// The replica was deleted.
    Removed,
    /// Nothing can be done until the catalog is current.
    Waiting,
    /// The replica needs an operator.
    Halted(Halted),
}

/// The error of a replica that cannot run. Its data was left as it is.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Halted {
    /// Descriptions of the faults found.
    pub faults: Vec<String>,
    /// The reason why they cannot be repaired.
    pub reason: HaltReason,
}

impl fmt::Display for Halted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.faults.iter().try_for_each(|fault| write!(f, "{fault}; "))?;
        write!(f, "{}", self.reason)
    }
}

impl ReplicaStorage {
    /// Returns the groups that have files or log records on this node.
    pub fn groups(&self) -> io::Result<BTreeSet<GroupId>> {
        let mut groups = self.directories.list()?;
        groups.extend(self.logs.groups());
        Ok(groups)
    }

    /// Inspects a replica that is not running and carries out the action that [`decide`] selects. Calls `on_fault` for
    /// each fault found. Safe to repeat after an error or a crash.
    ///
    /// # Errors
    /// Fails if the disk cannot be read or written, or holds data of a newer version.
    pub async fn reconcile(
        &self,
        owner: Owner,
        placement: Placement,
        on_fault: impl FnMut(&Damage),
    ) -> io::Result<Outcome> {
        let group_id = owner.group_id;
        let (log, Inspection { inventory, findings, state }) =
            self.on_disk(move |storage| storage.inspect(owner, placement)).await?;
        let action = decide(inventory, placement);
        tracing::debug!(group_id, ?inventory, ?placement, ?action, "replica inspected");
        if matches!(action, Action::Start { .. } | Action::Halt(_)) {
            findings.iter().for_each(on_fault);
        }
        match action {
            Action::Wait => Ok(Outcome::Waiting),
            Action::Halt(reason) => {
                Ok(Outcome::Halted(Halted { faults: findings.iter().map(Damage::to_string).collect(), reason }))
            }
            Action::Remove { quarantine, keeps_vote } => {
                // The log goes first: a state without a log does not vote, and is not reported as corrupt.
                log.remove(keeps_vote).await?;
                let remove = move |storage: &ReplicaStorage| {
                    drop(state);
                    storage.quarantine(group_id, quarantine)?;
                    storage.directories.remove(group_id)
                };
                self.on_disk(remove).await?;
                Ok(Outcome::Removed)
            }
            Action::Start { quarantine, keeps_log, voting } => {
                let state = self.on_disk(move |storage| storage.open_state(group_id, state, quarantine)).await?;
                let gate = match voting {
                    Voting::Full => RecoveryGate::default(),
                    Voting::ByStoredLog => RecoveryGate::remembering(log.last_log_id()),
                    Voting::Abstain => RecoveryGate::recovering(),
                };
                if !keeps_log {
                    log.start_empty();
                }
                if voting == Voting::Full && (!keeps_log || inventory.is_recovering) {
                    log.mark_complete().await?;
                }
                if inventory.is_loss_accepted {
                    tracing::warn!(group_id, "an operator accepted data loss: the replica votes with the data it has");
                    self.on_disk(move |storage| storage.directories.clear_loss_accepted(group_id)).await?;
                }
                Ok(Outcome::Opened(Box::new(ReplicaStores { log, state, gate })))
            }
        }
    }

    /// Runs blocking work on this storage off the async runtime.
    pub async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&ReplicaStorage) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let storage = self.clone();
        blocking::apart(move || work(&storage)).await.map_err(io::Error::other)?
    }

    fn inspect(&self, owner: Owner, placement: Placement) -> io::Result<(LogStore, Inspection)> {
        let log = LogStore::open(self.logs.clone(), owner.group_id)?;
        let resources = &self.resources_of(owner.group_id);
        let inspection = Inspector { owner, log: &log, directories: &self.directories, resources }.inspect();
        match inspection {
            // Opening a database takes disk space, which is what the removal may be meant to free.
            Err(error) if matches!(decide(Inventory::INTACT, placement), Action::Remove { .. }) => {
                tracing::warn!(group_id = owner.group_id, %error, "removing a replica that could not be inspected");
                Ok((log, Inspection { inventory: Inventory::INTACT, findings: Vec::new(), state: None }))
            }
            inspection => Ok((log, inspection?)),
        }
    }

    /// Returns the `inspected` state if no files have to move. Otherwise moves them and opens what remains.
    fn open_state(
        &self,
        group_id: GroupId,
        inspected: Option<StateStore>,
        parts: Quarantine,
    ) -> io::Result<StateStore> {
        if let Some(state) = inspected.filter(|_| parts == Quarantine::default()) {
            return Ok(state);
        }
        self.quarantine(group_id, parts)?;
        self.directories.create(group_id)?;
        Ok(StateStore::open(&self.directories.path(group_id), &self.resources_of(group_id))?)
    }

    fn quarantine(&self, group_id: GroupId, parts: Quarantine) -> io::Result<()> {
        if let Some(target) = self.directories.quarantine(group_id, parts)? {
            tracing::warn!(group_id, directory = %target.display(), "quarantined files of the replica");
        }
        Ok(())
    }

    /// Returns the shared resources with a new signal, which records corruption in the group's directory.
    fn resources_of(&self, group_id: GroupId) -> StateResources {
        let directories = self.directories.clone();
        let record = move |damage: &Damage| directories.record_damage(group_id, damage);
        self.resources.reporting_to(DamageSignal::new(Some(group_id), record))
    }
}
