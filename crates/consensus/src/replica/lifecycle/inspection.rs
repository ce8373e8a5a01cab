//! Checks the condition of a replica's log, vote, state store and snapshot. This module never repairs or deletes data.

use std::io;
use std::path::PathBuf;

use bytes::Bytes;
use dwell_storage::corruption::{CorruptPart, Corruption, CorruptionSignal};
use dwell_storage::data_directory::replicas::ReplicaDirectories;
use dwell_storage::state::{StateError, StateResources, StateStore};

use super::decision::{Condition, Inventory};
use crate::identity::ClusterId;
use crate::raft::codec::{self, Owner};
use crate::raft::log_store::LogStore;
use crate::raft::log_store::status::LogStatus;
use crate::types::{DEFAULT_GROUP, LogId};

/// The result of inspecting a replica.
pub(super) struct Inspection {
    pub inventory: Inventory,
    /// The corruption that was found, to be reported in logs and metrics.
    pub findings: Vec<Corruption>,
    /// The opened state store, or `None` if it is missing or corrupt.
    pub state: Option<StateStore>,
}

/// Inspects the stored data of one replica.
pub(super) struct Inspector<'a> {
    pub owner: Owner,
    pub log: &'a LogStore,
    pub directories: &'a ReplicaDirectories,
    pub resources: &'a StateResources,
}

/// The result of inspecting a state store or a snapshot.
struct Part {
    condition: Condition,
    /// The last log entry that the state store or snapshot includes.
    applied: Option<LogId>,
    /// A description of the fault, if there is one.
    fault: Option<String>,
    /// Whether the state store or snapshot disagrees with the log about an entry's ID. The mismatch does not reveal
    /// which side is wrong.
    contradicts_log: bool,
    is_of_other_cluster: bool,
}

impl Part {
    fn new(condition: Condition) -> Part {
        Part { condition, applied: None, fault: None, contradicts_log: false, is_of_other_cluster: false }
    }

    fn faulty(condition: Condition, fault: impl ToString) -> Part {
        Part { fault: Some(fault.to_string()), ..Part::new(condition) }
    }

    fn is_usable(&self) -> bool {
        matches!(self.condition, Condition::Present | Condition::Older)
    }
}

impl Inspector<'_> {
    /// Inspects the replica. If the state store is faulty, the snapshot is verified in full, and vice versa. Blocks on
    /// disk I/O.
    pub fn inspect(&self) -> io::Result<Inspection> {
        let Owner { cluster_id, group_id } = self.owner;
        let status = self.log.status()?;
        let vote = self.log.vote();
        let has_log = matches!(status, Some(LogStatus::Complete | LogStatus::Recovering));
        let (store, state, snapshot) = if self.path().try_exists()? {
            self.inspect_directory()?
        } else {
            let fault = has_log.then(|| format!("{} is missing", self.path().display()));
            (None, Part { fault, ..Part::new(Condition::Missing) }, Part::new(Condition::Missing))
        };

        // Detect whether the stored Raft vote was lost. A vote is always stored before any log entry of its term, so
        // the vote was lost if an entry has a later term. It was also lost if there is a cluster ID but no vote and no
        // entries, because a cluster ID can only come from a log entry or a backup.
        let latest = state.applied.max(snapshot.applied).max(self.log.last_log_id());
        let is_vote_older = latest.map_or(0, |entry| entry.leader_id.term) > vote.map_or(0, |vote| vote.leader_id.term)
            || (group_id == DEFAULT_GROUP && cluster_id.is_some() && vote.is_none() && latest.is_none());
        let inventory = Inventory {
            // The system group's state store holds the authoritative cluster ID. If the data directory records a
            // different ID, that ID cannot be trusted.
            identity: match cluster_id {
                Some(_) if group_id == DEFAULT_GROUP && state.is_of_other_cluster => Condition::Foreign,
                Some(_) => Condition::Present,
                None => Condition::Missing,
            },
            vote: match vote {
                _ if is_vote_older => Condition::Older,
                Some(_) => Condition::Present,
                None => Condition::Missing,
            },
            log: match has_log {
                true if state.contradicts_log || snapshot.contradicts_log => Condition::Foreign,
                true => Condition::Present,
                false => Condition::Missing,
            },
            state: state.condition,
            snapshot: snapshot.condition,
            is_log_purged: self.log.purged().is_some(),
            is_recovering: status == Some(LogStatus::Recovering),
            is_loss_accepted: self.directories.is_loss_accepted(group_id)?,
        };

        let is_log_lost = status.is_none() && inventory.vote != Condition::Missing;
        let faults = [
            (CorruptPart::Log, is_log_lost.then(|| "its entries are missing".to_owned())),
            (CorruptPart::State, state.fault),
            (CorruptPart::Snapshot, snapshot.fault),
        ];
        let findings =
            faults.into_iter().filter_map(|(part, fault)| Some(Corruption::for_group(group_id, part, fault?)));
        Ok(Inspection { inventory, findings: findings.collect(), state: store })
    }

    /// Opens the state store, and returns it together with the inspection results for the store and for the snapshot.
    ///
    /// The store and the snapshot share files through hard links, so corruption can affect both. Each is therefore
    /// verified before it is used to replace the other.
    fn inspect_directory(&self) -> io::Result<(Option<StateStore>, Part, Part)> {
        let mut stored = None;
        let mut snapshot = self.check(CorruptPart::Snapshot, || {
            stored =
                StateStore::stored_snapshot(&self.path(), &self.resources.reporting_to(CorruptionSignal::default()))?;
            Ok(stored.as_ref().map(|snapshot| snapshot.applied().clone()))
        })?;
        let mut store = None;
        let mut state =
            self.check(CorruptPart::State, || store.insert(StateStore::open(&self.path(), self.resources)?).applied())?;
        if let Some(stored) = stored.filter(|_| snapshot.applied > state.applied) {
            self.record_verification(CorruptPart::Snapshot, &mut snapshot, stored.verify().map_err(StateError::from))?;
        }
        if let Some(store) = store.as_ref().filter(|_| state.is_usable() && snapshot.condition == Condition::Corrupt) {
            self.record_verification(CorruptPart::State, &mut state, store.verify())?;
        }
        if state.condition == Condition::Missing && self.log.purged().is_some() {
            state.fault = Some(format!("{} holds no data", self.path().display()));
        }
        Ok((store, state, snapshot))
    }

    /// Checks the health of a state store or snapshot by calling `open` and inspecting the returned metadata. Skips the
    /// check if the data is already marked as corrupt.
    fn check(&self, part: CorruptPart, open: impl FnOnce() -> Result<Option<Bytes>, StateError>) -> io::Result<Part> {
        if let Some(recorded) = self.directories.corruption(self.owner.group_id, part)? {
            return Ok(Part::faulty(Condition::Corrupt, recorded.reason));
        }
        match open() {
            Ok(Some(record)) if !record.is_empty() => self.classify(record),
            Ok(_) => Ok(Part::new(Condition::Missing)),
            Err(error) if error.is_corruption() => Ok(Part::faulty(Condition::Corrupt, error)),
            Err(error) => Err(error.into()),
        }
    }

    fn classify(&self, record: Bytes) -> io::Result<Part> {
        if let Some(found) = codec::decode_owner(record.clone())? {
            if let Some((found, own)) = found.cluster_id.zip(self.owner.cluster_id).filter(|(found, own)| found != own)
            {
                let fault = format!("it belongs to cluster {}, not {}", ClusterId(found), ClusterId(own));
                return Ok(Part { is_of_other_cluster: true, ..Part::faulty(Condition::Foreign, fault) });
            }
            if found.group_id != self.owner.group_id {
                return Ok(Part::faulty(Condition::Foreign, format!("it belongs to group {}", found.group_id)));
            }
        }
        let Some(applied) = codec::decode_applied(record)?.last_log_id else {
            return Ok(Part::new(Condition::Missing));
        };
        if let Some(logged) = self.log.applied_log_id(applied.index).filter(|logged| *logged != applied) {
            let fault = format!("it ends with entry {applied}, but the log has entry {logged}");
            return Ok(Part { contradicts_log: true, ..Part::faulty(Condition::Foreign, fault) });
        }
        let part = match self.log.purged().filter(|purged| purged.index > applied.index) {
            Some(purged) => Part::faulty(
                Condition::Older,
                format!("it ends at index {}, but the log begins after index {}", applied.index, purged.index),
            ),
            None => Part::new(Condition::Present),
        };
        Ok(Part { applied: Some(applied), ..part })
    }

    /// Marks the state store or snapshot as corrupt if it failed verification. The mark is persisted, so that retries
    /// do not read the data again.
    fn record_verification(
        &self,
        kind: CorruptPart,
        part: &mut Part,
        result: Result<(), StateError>,
    ) -> io::Result<()> {
        match result {
            Err(error) if error.is_corruption() => {
                *part = Part::faulty(Condition::Corrupt, &error);
                self.directories
                    .record_corruption(self.owner.group_id, &Corruption::for_group(self.owner.group_id, kind, error))
            }
            result => Ok(result?),
        }
    }

    fn path(&self) -> PathBuf {
        self.directories.path(self.owner.group_id)
    }
}
