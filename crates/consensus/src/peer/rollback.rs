//! Detects a follower that lacks entries that it acknowledged to the current leader, as after a disk rollback.
//!
//! The follower then stays out of elections until it has [recovered](crate::replica::recovery). This is a mitigation:
//! the follower may vote before the leader reaches it, and its lost votes do not come back.
//!
//! # Correctness
//!
//! Only a later leader can remove entries that a follower has acknowledged, and the follower's vote is then higher than
//! the sender's. An intact follower is therefore never affected. In any case, abstaining cannot violate Raft's safety.
//!
//! The follower's response makes the leader forget what was acknowledged. The recovery must be durable before then, or
//! the follower would vote again after a crash.

use std::sync::{Arc, OnceLock};
use std::{fmt, io};

use openraft::async_runtime::WatchReceiver as _;

use crate::raft::handle::Raft;
use crate::raft::log_store::LogStore;
use crate::raft::recovery_gate::RecoveryGate;
use crate::types::{LogId, NodeId, Vote};

/// The leader's record of the last entry that each follower has acknowledged. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Acknowledged(Arc<OnceLock<ReadProgress>>);

type ReadProgress = Box<dyn Fn(NodeId, Vote) -> Option<LogId> + Send + Sync>;

impl Acknowledged {
    /// Reads the progress from `raft` from now on. Only the first call has an effect.
    pub(super) fn follow(&self, raft: &Raft) {
        let metrics = raft.metrics();
        let read: ReadProgress = Box::new(move |follower, leader| {
            let metrics = metrics.borrow_watched();
            *metrics.replication.as_ref().filter(|_| metrics.vote == leader)?.get(&follower)?
        });
        self.0.get_or_init(|| read);
    }

    /// Returns the last entry that `follower` has acknowledged, if this node still leads with the vote `leader`.
    pub(super) fn get(&self, follower: NodeId, leader: Vote) -> Option<LogId> {
        self.0.get().and_then(|read| read(follower, leader))
    }
}

impl fmt::Debug for Acknowledged {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Acknowledged").finish_non_exhaustive()
    }
}

/// Durably begins recovery if the local replica lacks the entry that it has `acknowledged` to `leader`.
pub(super) async fn check(
    raft: &Raft,
    log: &LogStore,
    gate: &RecoveryGate,
    leader: Vote,
    acknowledged: Option<LogId>,
) -> io::Result<()> {
    let last = raft.data_metrics().borrow_watched().last_log;
    // A replica that lost only its state store shows Raft an empty log, but still votes by the stored one.
    if last >= acknowledged || gate.remembers(acknowledged) {
        return Ok(());
    }
    // The metrics may lag, and the vote and the log must be read together.
    let is_lost =
        raft.with_raft_state(move |state| leader >= *state.vote_ref() && state.log_ids.last().copied() < acknowledged);
    if !is_lost.await.unwrap_or(false) {
        return Ok(());
    }
    gate.begin(raft);
    // Wait even if another stream began the recovery, because its write may still be in flight.
    log.mark_recovering().await
}
