//! Tracks, on the leader, whether each member is a voter, is responding and has caught up.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;

use super::error::MembershipError;
use crate::raft::handle::Raft;
use crate::raft::leadership::Leadership;
use crate::raft::timers::RaftTimers;
use crate::types::{NodeAddress, NodeId, TypeConfig};

/// The time to wait for a majority to respond. The wait is needed because a newly elected leader has not received any
/// responses yet.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The polling interval while waiting for the members' state to change.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A handle for querying the current [`Members`] state. Each query makes a hibernating leader resume its heartbeats
/// temporarily.
#[derive(Clone)]
pub(crate) struct MemberView {
    raft: Raft,
    leadership: watch::Receiver<Leadership>,
    timers: RaftTimers,
}

impl MemberView {
    pub(crate) fn new(raft: Raft, leadership: watch::Receiver<Leadership>, timers: RaftTimers) -> Self {
        Self { raft, leadership, timers }
    }

    /// Returns the current state of the members.
    ///
    /// # Errors
    ///
    /// Fails if this node is not the leader.
    pub(crate) fn current(&self) -> Result<Members, MembershipError> {
        if self.leadership.borrow().is_local {
            self.timers.require_heartbeats();
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let (Some(heartbeats), Some(replication)) = (&metrics.heartbeat, &metrics.replication) else {
            return Err(MembershipError::NotLeader);
        };
        let config = self.raft.config();
        // Allow for a few late or lost heartbeats.
        let max_wait = Duration::from_millis(config.election_timeout_max * 2);
        let heard = |at: &Option<openraft::type_config::alias::SerdeInstantOf<TypeConfig>>| {
            at.as_ref().is_some_and(|at| at.elapsed() <= max_wait)
        };
        let membership = &metrics.membership_config;
        Ok(Members {
            own_id: *self.raft.node_id(),
            nodes: membership.nodes().map(|(id, address)| (*id, address.clone())).collect(),
            // During joint consensus, the last configuration is the new one.
            voters: membership.get_joint_config().last().cloned().unwrap_or_default(),
            all_voters: membership.voter_ids().collect(),
            is_joint: membership.get_joint_config().len() > 1,
            is_committed: metrics.committed_membership_config.log_id() == membership.log_id(),
            membership_index: membership.log_id().map_or(0, |log_id| log_id.index),
            last_index: metrics.last_log_index.unwrap_or(0),
            lag_max: config.replication_lag_threshold,
            answering: heartbeats.iter().filter(|(_, at)| heard(at)).map(|(id, _)| *id).collect(),
            matched: replication.iter().map(|(id, at)| (*id, at.map_or(0, |at| at.index))).collect(),
        })
    }
}

/// The state of the members, as seen by the leader.
#[derive(Debug)]
pub(crate) struct Members {
    own_id: NodeId,
    pub(super) nodes: BTreeMap<NodeId, NodeAddress>,
    /// The voting members. During joint consensus, this includes only the voters in the new configuration.
    pub(crate) voters: BTreeSet<NodeId>,
    /// All nodes that are voters in either the old or the new configuration.
    all_voters: BTreeSet<NodeId>,
    is_joint: bool,
    is_committed: bool,
    membership_index: u64,
    pub(super) last_index: u64,
    lag_max: u64,
    /// The peers that have responded recently.
    answering: BTreeSet<NodeId>,
    /// The last log index replicated to each member.
    matched: BTreeMap<NodeId, u64>,
}

impl Members {
    /// Returns `true` if no membership change is in progress.
    pub(super) fn is_settled(&self) -> bool {
        !self.is_joint && self.is_committed
    }

    pub(super) fn is_voter(&self, node_id: NodeId) -> bool {
        self.all_voters.contains(&node_id)
    }

    pub(super) fn answers(&self, node_id: NodeId) -> bool {
        node_id == self.own_id || self.answering.contains(&node_id)
    }

    pub(super) fn matched(&self, node_id: NodeId) -> u64 {
        self.matched.get(&node_id).copied().unwrap_or(0)
    }

    /// Returns whether a member responds and has stored the entry at `index`. Responding alone is not enough to commit
    /// entries, because a member whose disk hangs still answers heartbeats.
    pub(super) fn has_stored(&self, node_id: NodeId, index: u64) -> bool {
        node_id == self.own_id || (self.answers(node_id) && self.matched(node_id) >= index)
    }

    pub(super) fn is_caught_up(&self, node_id: NodeId) -> bool {
        let is_near = self.last_index.saturating_sub(self.matched(node_id)) <= self.lag_max;
        // Also require that replication has started. If the log is short, even a member with no entries is within the
        // lag limit.
        node_id == self.own_id || (self.answers(node_id) && is_near && self.matched(node_id) > 0)
    }

    pub(super) fn knows_membership(&self, node_id: NodeId) -> bool {
        self.matched(node_id) >= self.membership_index
    }

    /// Returns the voters that are eligible to become the next leader, best candidate first.
    pub(crate) fn successors(&self, leader: NodeId, wanted: Option<NodeId>) -> Vec<NodeId> {
        let mut fit: Vec<NodeId> = self.voters.iter().copied().filter(|voter| *voter != leader).collect();
        fit.retain(|voter| self.is_caught_up(*voter));
        if wanted.is_some_and(|wanted| !fit.contains(&wanted)) {
            return Vec::new();
        }
        fit.sort_by_key(|voter| (Some(*voter) != wanted, std::cmp::Reverse(self.matched(*voter))));
        fit
    }

    pub(super) fn check_addresses(&self, node_id: NodeId, address: &NodeAddress) -> Result<(), MembershipError> {
        for (other, known) in self.nodes.iter().filter(|(other, _)| **other != node_id) {
            for (taken, wanted) in [(&known.peer, &address.peer), (&known.client, &address.client)] {
                if taken == wanted {
                    return Err(MembershipError::AddressTaken { node_id: *other, address: wanted.clone() });
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: u64) -> NodeAddress {
        NodeAddress { peer: format!("peer:{number}"), client: format!("client:{number}") }
    }

    /// Returns a test group in which node 1 is the leader, nodes 2 and 3 are followers, and node 4 is a learner. Node 2
    /// is slightly behind, and node 4 has never responded.
    fn members() -> Members {
        Members {
            own_id: 1,
            nodes: (1..=4).map(|id| (id, address(id))).collect(),
            voters: [1, 2, 3].into(),
            all_voters: [1, 2, 3].into(),
            is_joint: false,
            is_committed: true,
            membership_index: 90,
            last_index: 100,
            lag_max: 50,
            answering: [2, 3].into(),
            matched: [(1, 100), (2, 80), (3, 95), (4, 0)].into(),
        }
    }

    #[test]
    fn the_most_up_to_date_voter_is_preferred_unless_another_is_requested() {
        assert_eq!(members().successors(1, None), [3, 2]);
        assert_eq!(members().successors(1, Some(2)), [2, 3]);
        assert!(members().successors(1, Some(4)).is_empty());
        let silent = Members { answering: [2].into(), ..members() };
        assert_eq!(silent.successors(1, None), [2]);
        assert!(silent.successors(1, Some(3)).is_empty());
        let lagging = Members { last_index: 200, ..members() };
        assert!(lagging.successors(1, None).is_empty());
    }

    #[test]
    fn a_learner_is_caught_up_when_responsive_and_within_the_lag_limit() {
        assert!(members().is_caught_up(2) && !members().is_caught_up(4));
        let begun = Members { answering: [4].into(), matched: [(4, 60)].into(), ..members() };
        assert!(begun.is_caught_up(4));
        assert!(!Members { matched: [].into(), last_index: 3, ..begun }.is_caught_up(4));
        assert!(members().knows_membership(3) && !members().knows_membership(2));
    }

    #[test]
    fn a_member_that_responds_has_not_necessarily_stored_the_log() {
        assert!(members().answers(2) && !members().has_stored(2, 95));
        assert!(members().has_stored(3, 95));
        assert!(!Members { answering: [].into(), ..members() }.has_stored(3, 95));
    }

    #[test]
    fn an_address_belongs_to_one_node() {
        assert_eq!(members().check_addresses(2, &address(2)), Ok(()));
        assert_eq!(members().check_addresses(2, &address(5)), Ok(()));
        let taken = NodeAddress { peer: "peer:3".into(), client: "client:5".into() };
        let error = members().check_addresses(5, &taken).unwrap_err();
        assert_eq!(error.to_string(), "address peer:3 is already in use by node 3");
    }
}
