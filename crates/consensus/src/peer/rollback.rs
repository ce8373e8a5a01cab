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

use std::io;

use openraft::async_runtime::WatchReceiver as _;

use crate::raft::handle::{Raft, with_raft_state};
use crate::raft::log_store::LogStore;
use crate::raft::recovery_gate::RecoveryGate;
use crate::types::{LogId, Vote};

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
        with_raft_state(raft, move |state| leader >= *state.vote_ref() && state.log_ids.last().copied() < acknowledged);
    if !is_lost.await.unwrap_or(false) {
        return Ok(());
    }
    gate.begin(raft);
    // Wait even if another stream began the recovery, because its write may still be in flight.
    log.mark_recovering().await
}
