//! What one node still has of a group whose majority is lost for good, made the beginning of a group of that node alone.
//!
//! # To ensure correctness
//!
//! Who was confirmed something was so by a majority. This node may not have been in it: what it lacks is lost, and nobody can tell
//! how much that is. What it has in its log and does not know to be committed may have been confirmed, so it is kept.
//!
//! The new group goes on behind the old one's log, in later terms. It must have another cluster id, noted before anything here is
//! changed: a former member that comes back after all is refused, and so is this node, if it is stopped half-way, by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use dwell_machine::{Batch, Catalog, Command, Effect, Machine, Released, found_anew};
use futures::StreamExt;
use openraft::storage::{RaftLogStorage as _, RaftStateMachine as _};
use openraft::{EntryPayload, Membership, RaftLogReader as _, StorageHelper};
use prometheus::Registry;

use crate::blocking;
use crate::codec::encode_applied;
use crate::lifecycle::ReplicaStores;
use crate::log_store::LogStore;
use crate::state_machine::{ApplyObserver, StateMachine};
use crate::types::{GroupId, LogId, NodeAddress, NodeId, StoredMembership};

/// The stores of a node that does not run, as far as its log is known to be committed.
pub struct Remains {
    node_id: NodeId,
    log: LogStore,
    state: StateMachine,
    last: LogId,
    /// Index of the first entry that is not applied.
    next_index: u64,
    /// Index up to which this node knows its log to be committed.
    pub committed_index: u64,
    /// Its members with their addresses, as of the end of the log.
    pub members: BTreeMap<NodeId, NodeAddress>,
    /// Whether this node is one of them, and votes.
    pub is_voter: bool,
    /// The latest term that the node has heard of.
    pub term: u64,
}

/// Why a node cannot go on alone.
#[derive(Debug, thiserror::Error)]
pub enum SalvageError {
    /// It is new.
    #[error("the node has no data")]
    Empty,
    /// Nobody knows its address, then.
    #[error("node {node_id} is no member of its cluster, which has the members {members:?}")]
    NotMember {
        /// As configured.
        node_id: NodeId,
        /// By the log.
        members: Vec<NodeId>,
    },
    /// A store failed.
    #[error("{0}")]
    Storage(#[from] io::Error),
}

struct Unobserved;

impl ApplyObserver for Unobserved {
    fn applied(&self, _effects: Vec<Effect>, _released: Vec<Released>, _machine: &Machine) {}

    fn replaced(&self, _machine: &Machine) {}
}

impl Remains {
    /// Opens the stores as a node does that starts: what is known to be committed is applied.
    pub async fn open(node_id: NodeId, stores: ReplicaStores) -> Result<Remains, SalvageError> {
        let ReplicaStores { mut log, state, .. } = stores;
        let mut state = StateMachine::open(state, Arc::new(Unobserved), &Registry::new())?;
        // As at a start: a log that the state is ahead of is dropped.
        state.reconcile(&log.get_log_state().await?).await?;
        let initial = StorageHelper::new(&mut log, &mut state).with_id(node_id).get_initial_state().await;
        let initial = initial.map_err(io::Error::other)?;
        let last = *initial.log_ids.last().ok_or(SalvageError::Empty)?;
        let membership = initial.membership_state.effective().membership();
        let members: BTreeMap<_, _> = membership.nodes().map(|(id, address)| (*id, address.clone())).collect();
        let is_voter = membership.voter_ids().any(|voter| voter == node_id);
        let committed_index = initial.local_committed().map(|committed| committed.index);
        let next_index = committed_index.map_or(0, |index| index + 1);
        let (committed_index, term) = (committed_index.unwrap_or(0), initial.vote_ref().leader_id.term);
        Ok(Remains { node_id, log, state, last, next_index, committed_index, members, is_voter, term })
    }

    /// Where the members reach this node.
    pub fn address(&self) -> Result<NodeAddress, SalvageError> {
        let not_member =
            || SalvageError::NotMember { node_id: self.node_id, members: self.members.keys().copied().collect() };
        self.members.get(&self.node_id).cloned().ok_or_else(not_member)
    }

    /// The catalog as of the end of the log, which is what the node would go on with.
    pub async fn catalog(&mut self) -> Result<Catalog, SalvageError> {
        let mut entries = Box::pin(self.log.entries_stream(self.next_index..=self.last.index).await);
        let mut changes = Vec::new();
        while let Some(entry) = entries.next().await {
            if let EntryPayload::Normal(proposal) = entry?.payload {
                let (_, commands) = Batch::decode(proposal.batch().clone()).map_err(io::Error::other)?;
                changes.extend(commands.into_iter().filter(Command::is_about_catalog));
            }
        }
        Ok(self.state.machine().catalog_after(changes).map_err(io::Error::other)?)
    }

    /// Index of the log's last entry.
    pub fn last_index(&self) -> u64 {
        self.last.index
    }

    /// Term of the log's last entry.
    pub fn last_term(&self) -> u64 {
        self.last.leader_id.term
    }

    /// Applies all that there is, and makes the node the only member of the group, at this address, and the group one of the cluster
    /// `cluster_id`. Of the namespaces in its catalog those stay whose groups are `kept`, on this node alone.
    /// No node may take part with these stores before this has ended well; it can be repeated.
    pub async fn go_on_alone(
        self,
        cluster_id: u64,
        address: NodeAddress,
        kept: &[GroupId],
    ) -> Result<(), SalvageError> {
        let Remains { node_id, mut log, mut state, last, next_index, .. } = self;
        let entries = log.entries_stream(next_index..=last.index).await;
        state.apply(Box::pin(entries.map(|entry| entry.map(|entry| (entry, None))))).await?;
        if state.applied_index() != last.index {
            let reason = format!("entry {} was applied last, and the log ends with {last}", state.applied_index());
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason).into());
        }
        let alone = BTreeMap::from([(node_id, address)]);
        let membership = Membership::new(vec![BTreeSet::from([node_id])], alone)
            .map_err(|error| io::Error::other(error.to_string()))?;
        let applied = encode_applied(Some(&last), &StoredMembership::new(Some(last), membership));
        let placed = kept.iter().map(|group_id| (*group_id, vec![node_id])).collect();
        let mut store = state.into_store();
        blocking::in_place(|| {
            found_anew(&mut store, cluster_id, [node_id].into(), &placed).map_err(io::Error::other)?;
            store.commit(&applied)?;
            store.flush()?;
            // The one that there is would tell a new member of the old cluster.
            store.snapshot_builder().build()?;
            Ok::<_, io::Error>(())
        })?;
        // The membership is the state's now, and not that of an entry.
        log.purge(last).await?;
        Ok(())
    }
}
