//! Divergence detection: whether a leader's log includes the entries that are committed on this replica.
//!
//! openraft assumes that it does. The assumption fails if a node with a rolled-back disk helped to elect the leader, or if the
//! leader belongs to another cluster that has no id yet. This replica may then hold the last copy of confirmed messages, so it
//! accepts neither entries nor snapshots from that leader.

use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tonic::Status;

use crate::leader_history::LeaderHistory;
use crate::types::{LogId, NodeId, Raft, TypeConfig, Vote};

/// A leader lacks entries that are committed on a follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the log has diverged from that of the leader, node {leader}, which lacks the committed entry {committed}: a data directory \
     was rolled back, or it is another cluster's. The files are kept; see docs/operations.md#dwellreplicadiverged"
)]
pub struct Divergence {
    pub(crate) leader: NodeId,
    /// The follower's last committed entry.
    pub(crate) committed: LogId,
}

impl From<Divergence> for Status {
    fn from(divergence: Divergence) -> Status {
        Status::failed_precondition(divergence.to_string())
    }
}

/// Checks the entries and snapshots that one replica receives.
pub(super) struct HistoryCheck {
    raft: Raft,
    found: Mutex<Option<Divergence>>,
}

impl HistoryCheck {
    pub(super) fn new(raft: Raft) -> HistoryCheck {
        HistoryCheck { raft, found: Mutex::default() }
    }

    /// Returns the last divergence found, unless the replica has committed more since: then it follows a leader again.
    pub(super) fn divergence(&self) -> Option<Divergence> {
        let found = *self.found.lock();
        found.filter(|found| Some(found.committed) == self.local_committed())
    }

    /// Compares the log ids of a request with the committed ones. In steady state they do not overlap, and this is free.
    pub(super) async fn check_append(&self, request: &AppendEntriesRequest<TypeConfig>) -> Result<(), Divergence> {
        let Some(committed) = self.local_committed() else { return Ok(()) };
        if request.prev_log_id.is_some_and(|previous| previous == committed || previous.index > committed.index) {
            return Ok(());
        }
        let theirs: Vec<LogId> = request
            .prev_log_id
            .into_iter()
            .chain(request.entries.iter().map(|entry| entry.log_id))
            .take_while(|log_id| log_id.index <= committed.index)
            .collect();
        let differs = self.raft.with_raft_state(move |state| {
            // A purged entry cannot be looked up, but its leader cannot be newer than that of a later entry.
            theirs
                .into_iter()
                .any(|theirs| state.log_ids.get(theirs.index).map_or(theirs > committed, |ours| ours != theirs))
        });
        // If Raft has stopped, the append itself fails.
        if differs.await.unwrap_or(false) { Err(self.refuse(request.vote, committed).await) } else { Ok(()) }
    }

    /// Checks that a snapshot with this history would not overwrite a committed entry that it lacks.
    pub(super) async fn check_snapshot(&self, vote: Vote, history: &LeaderHistory) -> Result<(), Divergence> {
        let Some(committed) = self.local_committed() else { return Ok(()) };
        let is_compatible = history.is_compatible(committed).unwrap_or_else(|| self.divergence().is_none());
        if is_compatible { Ok(()) } else { Err(self.refuse(vote, committed).await) }
    }

    async fn refuse(&self, vote: Vote, committed: LogId) -> Divergence {
        let divergence = Divergence { leader: vote.leader_id.node_id, committed };
        // A deposed leader may legitimately have other, uncommitted entries.
        if self.raft.with_raft_state(move |state| vote >= *state.vote_ref()).await.unwrap_or(false) {
            *self.found.lock() = Some(divergence);
        }
        divergence
    }

    fn local_committed(&self) -> Option<LogId> {
        self.raft.data_metrics().borrow_watched().local_committed
    }
}
