//! The lifecycle of a replica's storage: creation, restart, repair and removal.
//!
//! Every replica, including the system group's, goes through the same three steps: its storage is inspected,
//! [`decide`] maps the resulting [`Inventory`] to an [`Action`], and [`ReplicaStorage`] carries the action out.

mod decision;
mod inspection;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::{fmt, io};

use dwell_storage::corruption::{Corruption, CorruptionSignal};
use dwell_storage::data_directory::replicas::{Quarantine, ReplicaDirectories};
use dwell_storage::log::GroupLogs;
use dwell_storage::state::{StateResources, StateStore};

pub use self::decision::{Action, Assignment, Condition, HaltReason, Inventory, Placement, Voting, decide};
use self::inspection::{Inspection, Inspector};
use crate::raft::codec::Owner;
use crate::raft::log_store::LogStore;
use crate::raft::recovery_gate::RecoveryGate;
use crate::runtime::blocking;
use crate::types::GroupId;

/// The storage that all replicas on a node share. Cheap to clone. Methods must not be called concurrently for the same
/// group.
#[derive(Clone)]
pub struct ReplicaStorage {
    /// The Raft log.
    pub logs: Arc<dyn GroupLogs>,
    /// The directories that hold each replica's state.
    pub directories: ReplicaDirectories,
    /// The memory and threads that all state databases share.
    pub resources: StateResources,
}

/// The log and state store of a replica, opened and ready for Raft to start.
pub struct ReplicaStores {
    /// The replica's log.
    pub log: LogStore,
    /// The replica's state store. Corruption in this store is reported for this replica only, not for the whole node.
    pub state: StateStore,
    /// The gate that restricts a recovering replica's voting until it has caught up with a leader.
    pub gate: RecoveryGate,
}

/// The result of [`ReplicaStorage::reconcile`].
pub enum Outcome {
    /// The replica can be started.
    Opened(Box<ReplicaStores>),
    /// The replica was deleted.
    Removed,
    /// No action was taken, because this node's copy of the namespace catalog may be out of date.
    Waiting,
    /// The replica cannot run until an operator intervenes.
    Halted(Halted),
}

/// The error returned for a replica that cannot run. Its data is left untouched.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Halted {
    /// Descriptions of the faults found.
    pub faults: Vec<String>,
    /// The reason why the faults cannot be repaired automatically.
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
    /// Fails on an I/O error, or if the data has an unsupported format.
    pub async fn reconcile(
        &self,
        owner: Owner,
        placement: Placement,
        on_fault: impl FnMut(&Corruption),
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
                Ok(Outcome::Halted(Halted { faults: findings.iter().map(Corruption::to_string).collect(), reason }))
            }
            Action::Remove { quarantine, keeps_vote } => {
                // Remove the log before the state store. A crash in between is safe, because a replica that has only a
                // state store does not vote and is not reported as corrupt.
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
                if inventory.is_loss_accepted {
                    self.on_disk(move |storage| storage.directories.retain_quarantined(group_id)).await?;
                }
                let gate = match voting {
                    Voting::Full => RecoveryGate::default(),
                    Voting::ByStoredLog => RecoveryGate::with_acknowledged(log.last_log_id()),
                    Voting::Abstain => RecoveryGate::recovering(),
                };
                if !keeps_log {
                    log.start_empty();
                }
                if voting == Voting::Full && (!keeps_log || inventory.is_recovering) {
                    log.mark_complete().await?;
                }
                if inventory.is_loss_accepted {
                    tracing::warn!(
                        group_id,
                        "data loss accepted by operator; allowing the replica to vote with incomplete data"
                    );
                    self.on_disk(move |storage| storage.directories.use_loss_accepted(group_id)).await?;
                }
                if self.on_disk(move |storage| storage.directories.has_lost_data(group_id)).await? {
                    gate.accepted_loss().record(log.vote().map_or(0, |vote| vote.leader_id.term));
                }
                Ok(Outcome::Opened(Box::new(ReplicaStores { log, state, gate })))
            }
        }
    }

    /// Runs blocking storage I/O without stalling the async runtime.
    pub async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&ReplicaStorage) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let storage = self.clone();
        blocking::offload(move || work(&storage)).await.map_err(io::Error::other)?
    }

    fn inspect(&self, owner: Owner, placement: Placement) -> io::Result<(LogStore, Inspection)> {
        let log = LogStore::open(self.logs.clone(), owner.group_id)?;
        let resources = &self.group_resources(owner.group_id);
        let inspection = Inspector { owner, log: &log, directories: &self.directories, resources }.inspect();
        match inspection {
            // Remove the replica even though inspecting it failed. Opening a database can fail on a full disk, and the
            // removal frees space.
            Err(error) if matches!(decide(Inventory::INTACT, placement), Action::Remove { .. }) => {
                tracing::warn!(
                    group_id = owner.group_id,
                    %error,
                    "failed to inspect a replica marked for removal; removing it anyway"
                );
                Ok((log, Inspection { inventory: Inventory::INTACT, findings: Vec::new(), state: None }))
            }
            inspection => Ok((log, inspection?)),
        }
    }

    /// Quarantines the files selected by `parts`, then opens the state store. If there is nothing to quarantine, reuses
    /// the already open store in `inspected`.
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
        Ok(StateStore::open(&self.directories.path(group_id), &self.group_resources(group_id))?)
    }

    fn quarantine(&self, group_id: GroupId, parts: Quarantine) -> io::Result<()> {
        if let Some(target) = self.directories.quarantine(group_id, parts)? {
            tracing::warn!(group_id, directory = %target.display(), "moved replica files to quarantine");
        }
        Ok(())
    }

    /// Returns the shared database resources, configured to record any corruption in this group's directory.
    fn group_resources(&self, group_id: GroupId) -> StateResources {
        let directories = self.directories.clone();
        let record = move |corruption: &Corruption| directories.record_corruption(group_id, corruption);
        self.resources.reporting_to(CorruptionSignal::new(Some(group_id), record))
    }
}
