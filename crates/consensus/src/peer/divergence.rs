//! Detects a leader whose log is missing entries that this replica has committed.
//!
//! openraft assumes that this cannot happen. However, it can happen if a node with a rolled-back disk helped to elect
//! the leader, or if the leader belongs to another cluster that has no ID yet. This replica may then hold the last copy
//! of confirmed messages, so it rejects entries and snapshots from that leader.

use std::fmt;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tonic::Status;

use crate::raft::handle::{Raft, with_raft_state};
use crate::raft::leader_history::{LeaderHistory, TERMS_MAX};
use crate::types::{LogId, NodeId, TypeConfig, Vote};

/// The error returned when a leader lacks, or may lack, entries that are committed on a follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub struct Divergence {
    pub(crate) leader: NodeId,
    /// The follower's last committed entry.
    pub(crate) committed: LogId,
    evidence: Evidence,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Evidence {
    /// The leader's log contradicts the entry.
    Conflict,
    /// The leader's history no longer reaches back to the entry.
    Forgotten,
}

impl fmt::Display for Divergence {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Divergence { leader, committed, evidence } = self;
        match evidence {
            Evidence::Conflict => write!(
                formatter,
                "the log has diverged: the leader (node {leader}) is missing committed entry {committed}. A data \
                 directory was rolled back or belongs to another cluster"
            ),
            Evidence::Forgotten => write!(
                formatter,
                "the log may have diverged: after {TERMS_MAX} or more leader changes, the leader (node {leader}) \
                 cannot show that it has committed entry {committed}"
            ),
        }?;
        formatter.write_str(". No files were deleted; see docs/operations/runbooks.md#a-replica-has-diverged")
    }
}

/// A check that detects when incoming entries or snapshots conflict with this replica's committed log.
pub(super) struct HistoryCheck {
    raft: Raft,
    found: Mutex<Option<Divergence>>,
}

impl HistoryCheck {
    pub(super) fn new(raft: Raft) -> HistoryCheck {
        HistoryCheck { raft, found: Mutex::default() }
    }

    /// Returns the most recent conflict with a leader's log. Returns `None` if the replica has since committed more
    /// entries, which shows that replication has resumed.
    pub(super) fn divergence(&self) -> Option<Divergence> {
        let found = *self.found.lock();
        found.filter(|found| Some(found.committed) == self.local_committed())
    }

    /// Checks that an append request does not conflict with locally committed entries. Requests normally start after
    /// the commit index, in which case no log lookup is needed.
    pub(super) async fn check_append(&self, request: &AppendEntriesRequest<TypeConfig>) -> Result<(), Status> {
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
        let differs = with_raft_state(&self.raft, move |state| {
            // If the local entry at this index was purged, compare the incoming entry with the last committed entry
            // instead. They conflict if the incoming entry has a lower index but comes from a newer leader.
            theirs
                .into_iter()
                .any(|theirs| state.log_ids.get(theirs.index).map_or(theirs > committed, |ours| ours != theirs))
        });
        // Ignore the error from a stopped Raft instance, because the append that follows fails anyway.
        if differs.await.unwrap_or(false) {
            Err(self.refuse(request.vote, committed, Evidence::Conflict).await)
        } else {
            Ok(())
        }
    }

    /// Checks that installing a snapshot would not discard locally committed entries. `history` lists the log IDs that
    /// the snapshot covers. A snapshot that cannot be checked any more is refused, unless `is_loss_accepted`.
    pub(super) async fn check_snapshot(
        &self,
        vote: Vote,
        history: &LeaderHistory,
        is_loss_accepted: bool,
    ) -> Result<(), Status> {
        let Some(committed) = self.local_committed() else { return Ok(()) };
        let has_conflict = self.divergence().is_some_and(|found| found.evidence == Evidence::Conflict);
        if history.has_forgotten(committed) && !has_conflict && !is_loss_accepted {
            return Err(self.refuse(vote, committed, Evidence::Forgotten).await);
        }
        let is_compatible = history.is_compatible(committed).unwrap_or(!has_conflict);
        if is_compatible { Ok(()) } else { Err(self.refuse(vote, committed, Evidence::Conflict).await) }
    }

    /// Returns the error for a request that conflicts with the local log, and records a real divergence.
    async fn refuse(&self, vote: Vote, committed: LogId, evidence: Evidence) -> Status {
        let leader = vote.leader_id.node_id;
        // A deposed leader's log may legitimately contain conflicting uncommitted entries.
        if !with_raft_state(&self.raft, move |state| vote >= *state.vote_ref()).await.unwrap_or(false) {
            return Status::unavailable(format!("node {leader} is no longer the leader"));
        }

        let divergence = Divergence { leader, committed, evidence };
        *self.found.lock() = Some(divergence);
        Status::failed_precondition(divergence.to_string())
    }

    fn local_committed(&self) -> Option<LogId> {
        self.raft.data_metrics().borrow_watched().local_committed
    }
}
