//! Decides whether a namespace replica keeps its node from being ready.
//!
//! A rolling restart stops the next node as soon as this one is ready, so each replica must be able to take that node's
//! place in the quorum by then.

use std::time::Duration;

use dwell_consensus::types::NodeId;

use crate::namespaces::replica_health::LAG_MAX;

/// The time after startup for which a node waits for namespaces that have no leader. Without this limit, one namespace
/// that has lost its quorum would block access to all others.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);

/// A position in a Raft log.
#[derive(Debug, Clone, Copy, Default)]
pub struct Position {
    /// The Raft term.
    pub term: u64,
    /// The leader that wrote the entry. openraft allows several successive leaders in one term.
    pub leader_id: NodeId,
    /// The log index.
    pub index: u64,
}

/// The state of a local replica.
#[derive(Debug, Clone, Copy)]
pub enum ReplicaState {
    /// The replica has not been opened yet.
    Opening,
    /// The replica cannot vote, because it is recovering or offline.
    Damaged,
    /// The replica is running, and has applied the log up to this position.
    Applied(Position),
}

/// A replica's progress in catching up after the node has started.
#[derive(Debug, Clone, Copy)]
pub enum CatchUp {
    /// No leader has reported a commit index yet.
    AwaitingLeader,
    /// The replica must apply this index. The target is fixed, because a busy leader is always slightly ahead.
    Until(u64),
    /// The replica has caught up once. Later elections and bursts of writes do not affect readiness.
    Done,
}

impl CatchUp {
    /// Records a replica's state, and returns whether the node must wait for it. `leader` is the leader's commit
    /// position, or `None` if the namespace has no leader.
    pub fn must_wait(&mut self, state: ReplicaState, leader: Option<Position>, uptime: Duration) -> bool {
        let target = match (*self, leader) {
            (CatchUp::Done, _) => return leader.is_some() && matches!(state, ReplicaState::Damaged),
            (_, None) => return uptime < LEADER_TIMEOUT,
            (CatchUp::AwaitingLeader, Some(leader)) => leader.index,
            (CatchUp::Until(target), Some(_)) => target,
        };
        // Only an applied entry of the current leader shows that the logs match. A diverged replica can have entries
        // with the same or a higher term.
        let is_done = matches!((state, leader), (ReplicaState::Applied(own), Some(leader))
            if (own.term, own.leader_id) == (leader.term, leader.leader_id)
                && own.index >= target.max(leader.index.saturating_sub(LAG_MAX)));
        *self = if is_done { CatchUp::Done } else { CatchUp::Until(target) };
        !is_done
    }
}

#[cfg(test)]
mod tests {
    use super::ReplicaState::{Applied, Damaged, Opening};
    use super::*;

    fn at(term: u64, index: u64) -> Position {
        Position { term, leader_id: 1, index }
    }

    #[test]
    fn a_replica_with_a_leader_is_awaited_until_it_has_caught_up_however_long_that_takes() {
        let mut catch_up = CatchUp::AwaitingLeader;
        let mut waits = |state, leader| catch_up.must_wait(state, Some(leader), LEADER_TIMEOUT * 10);
        assert!(waits(Opening, at(2, 50)));
        assert!(waits(Applied(at(2, 49)), at(2, 50)), "the leader did not change during the restart");
        assert!(waits(Applied(at(2, 50)), at(3, 51)));
        assert!(waits(Applied(at(3, 51)), at(3, 52 + LAG_MAX)));
        assert!(!waits(Applied(at(3, 60)), at(3, 52 + LAG_MAX)));
        assert!(!waits(Applied(at(3, 60)), at(4, 9 * LAG_MAX)), "the node stays ready");
        assert!(waits(Damaged, at(4, 9 * LAG_MAX)));
    }

    #[test]
    fn entries_of_another_leader_do_not_count_as_caught_up() {
        for own in [Position { leader_id: 2, ..at(3, 90) }, at(4, 90)] {
            assert!(CatchUp::AwaitingLeader.must_wait(Applied(own), Some(at(3, 50)), Duration::ZERO), "{own:?}");
        }
    }

    #[test]
    fn a_namespace_without_a_leader_is_awaited_only_at_startup() {
        for state in [Opening, Damaged, Applied(at(1, 1))] {
            let mut starting = CatchUp::AwaitingLeader;
            let mut done = CatchUp::Done;
            assert!(starting.must_wait(state, None, Duration::ZERO));
            assert!(!starting.must_wait(state, None, LEADER_TIMEOUT));
            assert!(starting.must_wait(state, Some(at(2, 5)), LEADER_TIMEOUT), "a leader was elected after all");
            assert!(!done.must_wait(state, None, Duration::ZERO));
        }
    }
}
