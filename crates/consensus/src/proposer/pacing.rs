//! Slows a leader down while every follower is [behind](crate::peer::apply_lag).
//!
//! Under overload, followers that apply entries more slowly than the leader would fall behind without limit, and the
//! next failover would last until one of them had caught up. A single slow follower does not slow the group down,
//! because another can take over.
//!
//! The followers cannot do this by delaying their acknowledgements. The slowest one would then lack part of the log,
//! and nothing could commit once it was needed for a majority.

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::{Instant, timeout_at};

use crate::peer::apply_lag::{APPLY_LAG_MAX, ApplyLag};
use crate::raft::handle::Raft;
use crate::raft::timers::RaftTimers;

/// The number of entries that the best follower must apply for each new one. It exceeds 1, so that the lag shrinks.
const APPLIED_PER_ENTRY: u64 = 2;

/// Decides when the leader may propose its next entry.
pub(super) struct Pacing {
    raft: Raft,
    timers: RaftTimers,
    lag: ApplyLag,
    /// Set if the last entry was proposed while every follower was behind.
    pause: Option<Pause>,
}

struct Pause {
    /// The index that a follower must apply to end the pause.
    until_index: u64,
    /// The latest end of the pause, so that a follower that applies nothing does not stop the group.
    deadline: Instant,
}

impl Pacing {
    pub fn new(raft: Raft, timers: RaftTimers, lag: ApplyLag) -> Pacing {
        Pacing { raft, timers, lag, pause: None }
    }

    /// Records that an entry was proposed.
    pub fn record_entry(&mut self) {
        self.pause = self.best_if_all_behind().map(|applied_index| Pause {
            until_index: applied_index + APPLIED_PER_ENTRY,
            deadline: Instant::now() + APPLY_LAG_MAX,
        });
    }

    /// Waits until the next entry may be proposed. This method is cancel safe.
    pub async fn ready(&self) {
        let Some(pause) = &self.pause else { return };
        let has_ended = || {
            // Without new entries, only the responses to heartbeats report the followers' progress.
            self.timers.require_heartbeats();
            self.best_if_all_behind().is_none_or(|applied_index| applied_index >= pause.until_index)
        };
        if Instant::now() < pause.deadline {
            let _ = timeout_at(pause.deadline, self.lag.wait_until(has_ended)).await;
        }
    }

    fn best_if_all_behind(&self) -> Option<u64> {
        let membership = self.raft.server_metrics().borrow_watched().membership_config.clone();
        self.lag.best_if_all_behind(membership.voter_ids())
    }
}
