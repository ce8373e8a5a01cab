//! Salvage: turns one surviving replica into a single-member group after the permanent loss of a quorum.
//!
//! # Correctness
//!
//! Every confirmed write was stored by a majority, but that majority may not have included this node. Any writes that
//! are missing from this node are lost, and there is no way to count them. All entries in this node's log are kept.
//! Even an entry that is not marked as committed here may have been confirmed to a client.
//!
//! The recovery point is the time of the last entry that is known to be committed. Whatever was confirmed before that
//! entry was proposed precedes it in the log. A later entry proves nothing, because its leader may have been deposed.
//!
//! The new group continues the old group's log with higher terms. A new cluster ID must be persisted before this module
//! changes anything. The new ID ensures that former members are rejected if they return, and that this node refuses to
//! start after an interrupted salvage.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use dwell_machine::{Batch, Catalog, Command, Effect, Machine, Released, read_recovery_point_ms, rebootstrap};
use futures::StreamExt;
use openraft::storage::{RaftLogStorage as _, RaftStateMachine as _};
use openraft::{EntryPayload, Membership, StorageHelper};
use prometheus::Registry;

use crate::raft::codec::{decode_entry, encode_applied};
use crate::raft::log_hash;
use crate::raft::log_store::LogStore;
use crate::raft::state_machine::{ApplyObserver, StateMachine};
use crate::replica::lifecycle::ReplicaStores;
use crate::runtime::blocking;
use crate::types::{GroupId, LogId, NodeAddress, NodeId, StoredMembership};

/// The amount of the log that is read at a time to compare histories.
const READ_BYTES_MAX: usize = 4 << 20;

/// The log and state store of a stopped replica, with all entries applied up to its commit index.
pub struct SalvagedReplica {
    node_id: NodeId,
    log: LogStore,
    state: StateMachine,
    last: LogId,
    /// The index of the first unapplied entry.
    next_index: u64,
    /// The highest log index that this node knows to be committed.
    pub committed_index: u64,
    /// The cluster time before which every confirmed write is in this replica.
    pub recovery_point_ms: u64,
    /// The members and their addresses, according to the latest membership in the log.
    pub members: BTreeMap<NodeId, NodeAddress>,
    /// Whether this node is a voting member.
    pub is_voter: bool,
    /// The latest term that this node has seen.
    pub term: u64,
}

/// An error from salvaging a replica.
#[derive(Debug, thiserror::Error)]
pub enum SalvageError {
    /// The node has no data to salvage.
    #[error("the node has no data")]
    Empty,
    /// The node is not in the stored membership, so its address is unknown.
    #[error("node {node_id} is not a member of the cluster (stored members: {members:?})")]
    NotMember {
        /// The configured node ID.
        node_id: NodeId,
        /// The members according to the log.
        members: Vec<NodeId>,
    },
    /// A storage operation failed.
    #[error("{0}")]
    Storage(#[from] io::Error),
}

struct NoopObserver;

impl ApplyObserver for NoopObserver {
    fn applied(&self, _effects: Vec<Effect>, _released: Vec<Released>, _machine: &Machine) {}

    fn replaced(&self, _machine: &Machine) {}
}

impl SalvagedReplica {
    /// Opens the stores and applies the entries that are known to be committed, as a normal startup does.
    pub async fn open(node_id: NodeId, stores: ReplicaStores) -> Result<SalvagedReplica, SalvageError> {
        let ReplicaStores { mut log, state, .. } = stores;
        let mut state = StateMachine::open(state, Arc::new(NoopObserver), &Registry::new())?;
        // If the state machine is ahead of the log, the log is discarded, just as during a normal startup.
        state.reconcile(&log.get_log_state().await?).await?;
        let initial = StorageHelper::new(&mut log, &mut state).with_id(node_id).get_initial_state().await;
        let initial = initial.map_err(io::Error::other)?;
        let last = *initial.log_ids.last().ok_or(SalvageError::Empty)?;
        let membership = initial.membership_state.effective().membership();
        let members: BTreeMap<_, _> = membership.nodes().map(|(id, address)| (*id, address.clone())).collect();
        let is_voter = membership.voter_ids().any(|voter| voter == node_id);
        let committed_index = initial.local_committed().map(|committed| committed.index);
        let next_index = committed_index.map_or(0, |index| index + 1);
        let committed_index = committed_index.unwrap_or(0);
        let term = initial.vote_ref().leader_id.term;
        let newest_format = state.store().resources().newest_format();
        let recovery_point_ms =
            read_recovery_point_ms(state.store(), newest_format, state.machine().now_ms()).map_err(io::Error::other)?;
        Ok(SalvagedReplica {
            node_id,
            log,
            state,
            last,
            next_index,
            committed_index,
            recovery_point_ms,
            members,
            is_voter,
            term,
        })
    }

    /// Returns the state as of the last entry that is known to be committed.
    pub fn machine(&self) -> &Machine {
        self.state.machine()
    }

    /// Returns this node's address in the stored membership.
    pub fn address(&self) -> Result<NodeAddress, SalvageError> {
        let not_member =
            || SalvageError::NotMember { node_id: self.node_id, members: self.members.keys().copied().collect() };
        self.members.get(&self.node_id).cloned().ok_or_else(not_member)
    }

    /// Returns the namespace catalog that results from applying the entire log. The salvaged node starts from this
    /// catalog.
    pub async fn catalog(&mut self) -> Result<Catalog, SalvageError> {
        let mut entries = Box::pin(self.log.stream(self.next_index..=self.last.index));
        let mut changes = Vec::new();
        while let Some(entry) = entries.next().await {
            if let EntryPayload::Normal(proposal) = entry?.payload {
                let (_, commands) = Batch::decode(proposal.batch().clone()).map_err(io::Error::other)?;
                changes.extend(commands.into_iter().filter(Command::is_catalog_command));
            }
        }
        Ok(self.state.machine().catalog_after(changes).map_err(io::Error::other)?)
    }

    /// Returns the [hash](log_hash) of the log at `committed_index`, or `None` if no entry has been hashed since a
    /// restore or a salvage.
    pub fn committed_hash(&self) -> Option<u64> {
        Some(self.state.log_hash()).filter(|hash| *hash != 0)
    }

    /// Returns whether the log has `hash` at `index`, which must not exceed `committed_index`. Returns `None` if the
    /// entries after it have been purged.
    pub async fn has_hash(&self, mut index: u64, mut hash: u64) -> Result<Option<bool>, SalvageError> {
        while index < self.committed_index {
            let entries = self.log.read_applied(index, self.committed_index, READ_BYTES_MAX).await?;
            if entries.is_empty() {
                return Ok(None);
            }
            for entry in entries {
                hash = log_hash::extend(hash, &decode_entry(entry).map_err(io::Error::from)?);
                index += 1;
            }
        }
        Ok(self.committed_hash().map(|committed| committed == hash))
    }

    /// Returns the index of the last log entry.
    pub fn last_index(&self) -> u64 {
        self.last.index
    }

    /// Returns the term of the last log entry.
    pub fn last_term(&self) -> u64 {
        self.last.leader_id.term
    }

    /// Applies the entire log, then makes this node the group's only member, with the given `address` and `cluster_id`.
    /// Namespaces whose groups are in `kept` are placed on this node alone. All other namespaces are removed from the
    /// catalog. The namespace is paused. Returns the names of the users, which only the system group has.
    ///
    /// Do not start a node with these stores until this call has succeeded. The call is safe to retry.
    pub async fn force_single_member(
        self,
        cluster_id: u64,
        address: NodeAddress,
        kept: &[GroupId],
    ) -> Result<Vec<String>, SalvageError> {
        let SalvagedReplica { node_id, mut log, mut state, last, next_index, recovery_point_ms, .. } = self;
        let entries = log.stream(next_index..=last.index);
        state.apply(Box::pin(entries.map(|entry| entry.map(|entry| (entry, None))))).await?;
        if state.applied_index() != last.index {
            let reason = format!("the last applied entry is {}, but the log ends at {last}", state.applied_index());
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason).into());
        }
        let users = state.machine().users(None, usize::MAX).into_iter().map(|user| user.name).collect();
        let alone = BTreeMap::from([(node_id, address)]);
        let membership = Membership::new(vec![BTreeSet::from([node_id])], alone)
            .map_err(|error| io::Error::other(error.to_string()))?;
        let applied = encode_applied(Some(&last), &StoredMembership::new(Some(last), membership));
        let placed = kept.iter().map(|group_id| (*group_id, vec![node_id])).collect();
        let mut store = state.into_store();
        blocking::in_place(|| {
            let newest_format = store.resources().newest_format();
            rebootstrap(&mut store, newest_format, recovery_point_ms, cluster_id, [node_id].into(), &placed)
                .map_err(io::Error::other)?;
            store.commit(&applied)?;
            store.flush()?;
            // Replace the existing snapshot. Otherwise, a member that joins later would receive the old cluster's
            // state.
            store.snapshot_builder().build()?;
            Ok::<_, io::Error>(())
        })?;
        // Purge the log, so that Raft loads the new membership from the state store instead of from an old log entry.
        log.purge(last).await?;
        Ok(users)
    }
}
