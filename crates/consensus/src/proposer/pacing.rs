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

/// The maximum number of applied entries that count toward later pauses. It limits the burst after a lull.
const CARRIED_MAX: u64 = 256;

/// Decides when the leader may propose its next entry.
pub(super) struct Pacing {
    raft: Raft,
    timers: RaftTimers,
    lag: ApplyLag,
    /// Set if the last entry was proposed while every follower was behind.
    pause: Option<Pause>,
}

#[derive(Clone, Copy)]
struct Pause {
    /// The index that a follower must apply to end the pause.
    until_index: u64,
    /// The latest end of the pause, so that a follower that applies nothing does not stop the group.
    deadline: Instant,
}

impl Pause {
    /// Returns the pause that follows an entry. Progress beyond the `previous` pause counts toward it, because a
    /// follower may report many applied entries at once.
    fn after(previous: Option<Pause>, applied_index: u64) -> Pause {
        let counted = previous.map_or(applied_index, |previous| previous.until_index);
        let counted = counted.clamp(applied_index.saturating_sub(CARRIED_MAX), applied_index);
        Pause { until_index: counted + APPLIED_PER_ENTRY, deadline: Instant::now() + APPLY_LAG_MAX }
    }
}

impl Pacing {
    pub fn new(raft: Raft, timers: RaftTimers, lag: ApplyLag) -> Pacing {
        Pacing { raft, timers, lag, pause: None }
    }

    /// Records that an entry was proposed.
    pub fn record_entry(&mut self) {
        let previous = self.pause.take();
        self.pause = self.best_if_all_behind().map(|applied_index| Pause::after(previous, applied_index));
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of entries that are proposed after each report of an applied index.
    fn entries_after(reports: [u64; 4]) -> [u64; 4] {
        let mut pause = Pause::after(None, 1_000);
        reports.map(|applied_index| {
            let mut entries = 0;
            while applied_index >= pause.until_index {
                pause = Pause::after(Some(pause), applied_index);
                entries += 1;
            }
            entries
        })
    }

    #[test]
    fn one_entry_is_proposed_for_each_two_that_are_applied() {
        assert_eq!(entries_after([1_001, 1_002, 1_022, 9_000]), [0, 1, 10, 1 + CARRIED_MAX / 2]);
    }

    #[test]
    fn an_entry_at_the_deadline_leaves_no_debt() {
        let overdue = Pause::after(None, 1_000);
        assert_eq!(Pause::after(Some(overdue), 1_000).until_index, 1_002);
    }
}
