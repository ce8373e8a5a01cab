//! Tracks, on the leader, how far each follower is from having applied the committed log.
//!
//! A follower acknowledges an entry once it has stored it, and Raft does not limit how much later it applies it. But a
//! new leader serves nothing until it has applied its whole log, so this lag decides how long a failover takes. Entries
//! vary too much in cost to count them, so the lag is measured in time.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::types::NodeId;

/// The time within which a follower must apply a committed entry in order not to be behind.
pub(crate) const APPLY_LAG_MAX: Duration = Duration::from_secs(2);

/// The time after which a follower that has not responded no longer counts as a possible successor.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The progress that the followers of one group have reported. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct ApplyLag(watch::Sender<BTreeMap<NodeId, Follower>>);

#[derive(Debug)]
struct Follower {
    applied_index: u64,
    heard_at: Instant,
    /// An index that was already committed at `target_set_at`. It is replaced whenever the follower reaches it.
    target_index: u64,
    target_set_at: Instant,
    /// Whether the follower takes longer than [`APPLY_LAG_MAX`] to apply committed entries.
    is_behind: bool,
    /// Whether the follower has been seen to take too long for the current target.
    has_missed_target: bool,
}

impl Follower {
    fn new(now: Instant) -> Follower {
        Follower {
            applied_index: 0,
            heard_at: now,
            target_index: 0,
            target_set_at: now,
            is_behind: false,
            has_missed_target: false,
        }
    }

    /// Only a response can show that a follower is behind. Silence cannot, because an idle group sends no requests.
    fn record(&mut self, applied_index: u64, committed_index: u64, now: Instant) {
        self.applied_index = applied_index;
        self.heard_at = now;

        if applied_index >= self.target_index {
            self.is_behind = self.has_missed_target && applied_index < committed_index;
            self.has_missed_target = false;
            self.target_index = committed_index;
            self.target_set_at = now;
        } else if now >= self.target_set_at + APPLY_LAG_MAX {
            self.has_missed_target = true;
            self.is_behind = true;
        }
    }
}

impl ApplyLag {
    /// Records a response from `follower` that arrived when the leader's commit index was `committed_index`.
    pub(crate) fn record(&self, follower: NodeId, applied_index: u64, committed_index: u64) {
        let now = Instant::now();
        self.0.send_modify(|followers| {
            let follower = followers.entry(follower).or_insert_with(|| Follower::new(now));
            follower.record(applied_index, committed_index, now);
        });
    }

    /// Returns the last index that `follower` has reported as applied, or 0 if it has never responded.
    pub(crate) fn applied_index(&self, follower: NodeId) -> u64 {
        self.0.borrow().get(&follower).map_or(0, |follower| follower.applied_index)
    }

    /// Returns the highest applied index among the `voters` that respond, if all of them are behind.
    pub(crate) fn best_if_all_behind(&self, voters: impl Iterator<Item = NodeId>) -> Option<u64> {
        let followers = self.0.borrow();
        let mut best = None;
        for follower in voters.filter_map(|voter| followers.get(&voter)) {
            if follower.heard_at.elapsed() >= SILENCE_MAX {
                continue;
            }
            if !follower.is_behind {
                return None;
            }
            best = best.max(Some(follower.applied_index));
        }
        best
    }

    /// Waits until `condition` holds. It is checked at once, and after each response from a follower.
    pub(crate) async fn wait_until(&self, condition: impl Fn() -> bool) {
        let mut responses = self.0.subscribe();
        while !condition() {
            // This cannot fail, because `self` holds the sender.
            let _ = responses.changed().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_follower_is_behind_until_it_applies_entries_in_time_again() {
        let lag = ApplyLag::default();
        for (seconds, applied, committed, is_behind, reason) in [
            (0, 9, 10, false, "the first response"),
            (60, 10, 11, false, "the group was idle"),
            (1, 10, 50, false, "within the limit"),
            (1, 10, 90, true, "entry 11 is overdue"),
            (1, 20, 130, true, "it has applied entry 11, but late"),
            (1, 130, 170, false, "it has applied entry 130 in time"),
            (2, 140, 200, true, "entry 170 is overdue"),
            (0, 200, 200, false, "nothing is left to apply"),
        ] {
            advance(Duration::from_secs(seconds)).await;
            lag.record(2, applied, committed);
            assert_eq!(lag.best_if_all_behind([2].into_iter()).is_some(), is_behind, "{reason}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_responsive_voter_that_keeps_up_can_succeed_the_leader() {
        let lag = ApplyLag::default();
        let best = |voters: &[NodeId]| lag.best_if_all_behind(voters.iter().copied());
        assert_eq!(best(&[1, 2, 3]), None, "no follower has responded");

        lag.record(2, 5, 100);
        lag.record(3, 7, 100);
        advance(APPLY_LAG_MAX).await;
        lag.record(2, 6, 100);
        lag.record(3, 8, 100);
        lag.record(4, 100, 100);
        assert_eq!(best(&[1, 2, 3, 4]), None);
        assert_eq!(best(&[1, 2, 3]), Some(8), "node 4 is a learner");

        advance(SILENCE_MAX).await;
        lag.record(2, 7, 100);
        assert_eq!(best(&[1, 2, 3, 4]), Some(7), "nodes 3 and 4 are down");
    }
}
