//! Transfers leadership before a leader stops or is removed, or at an operator's request.
//!
//! This module avoids openraft's `transfer_leader`, which cannot be aborted. That method stops writes and heartbeats
//! until a new term begins, so the group stalls if no other voter can start an election. Instead, the leader pauses its
//! proposals and sends the transfer request directly. If the successor does not take over, the leader resumes in the
//! same term (Ongaro, *Consensus: bridging theory and practice*, 3.10).

use std::time::Duration;

use dwell_proto::peer::transfer_leader_response::Refusal;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

use super::error::MembershipError;
use super::members::{MemberView, POLL_INTERVAL, RESPONSE_TIMEOUT};
use crate::peer::PeerNetwork;
use crate::peer::convert::transfer_request_to_wire;
use crate::peer::member_health::MemberHealth;
use crate::proposer::Proposer;
use crate::raft::handle::{Raft, with_raft_state};
use crate::raft::leadership::Leadership;
use crate::types::NodeId;

/// How long a leader that is stepping down waits to hear from a follower that could take over. A recently elected
/// leader may not have heard from any follower yet.
const NEW_LEADER_TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum number of attempts to transfer leadership.
const TRANSFERS_MAX: u32 = 3;

/// A handle for transferring a group's leadership to another voter.
#[derive(Clone)]
pub struct LeadershipTransfer {
    raft: Raft,
    network: PeerNetwork,
    leadership: watch::Receiver<Leadership>,
    view: MemberView,
    health: MemberHealth,
    proposer: Proposer,
    node_id: NodeId,
}

impl LeadershipTransfer {
    pub(crate) fn new(
        raft: Raft,
        network: PeerNetwork,
        leadership: watch::Receiver<Leadership>,
        view: MemberView,
        health: MemberHealth,
        proposer: Proposer,
    ) -> Self {
        Self { node_id: *raft.node_id(), raft, network, leadership, view, health, proposer }
    }

    /// Transfers leadership to the node `to`, or to the most up-to-date voter if `to` is `None`. Returns the ID of the
    /// resulting leader. If `from` is set, the transfer happens only if `from` is still the leader.
    pub async fn transfer_leader(&self, to: Option<NodeId>, from: Option<NodeId>) -> Result<NodeId, MembershipError> {
        let members = self.view.current()?;
        if let Some(to) = to {
            if !members.nodes.contains_key(&to) {
                return Err(MembershipError::NotMember(to));
            }
            if !members.is_voter(to) {
                return Err(MembershipError::NotVoter(to));
            }
        }
        if to == Some(self.node_id) || from.is_some_and(|from| from != self.node_id) {
            return Ok(self.node_id);
        }
        let leader = self.yield_leadership(to, RESPONSE_TIMEOUT).await?;
        match to {
            Some(wanted) if wanted != leader => Err(MembershipError::NotTakenOver(to)),
            _ => Ok(leader),
        }
    }

    /// Transfers leadership to the most up-to-date voter. Returns the new leader, or `None` if this node was not the
    /// leader. Dropping the future does not cancel a transfer that has started.
    ///
    /// # Errors
    ///
    /// Returns [`MembershipError::NoSuccessor`] immediately if this node is the only voter, or after a short wait if no
    /// other voter responds.
    pub async fn resign(&self) -> Result<Option<NodeId>, MembershipError> {
        if matches!(self.view.current(), Err(MembershipError::NotLeader)) {
            return Ok(None);
        }
        match self.yield_leadership(None, NEW_LEADER_TIMEOUT).await {
            Ok(leader) => Ok(Some(leader)),
            // This node was deposed in the meantime, and there is no new leader yet.
            Err(MembershipError::NotLeader) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Gives up each leadership that this node wins while it has a long backlog of entries to apply. Runs until the
    /// group stops.
    ///
    /// An election compares only logs, so it can choose a node that will serve nothing for minutes, although another
    /// could serve at once.
    pub(crate) async fn yield_when_elected_behind(mut self) {
        let mut term = 0;
        loop {
            match self.leadership.wait_for(|leadership| leadership.is_local && leadership.term > term).await {
                Ok(leadership) => term = leadership.term,
                Err(_) => return,
            }
            self.yield_until_applied(term).await;
        }
    }

    /// Tries to transfer leadership to a voter that has applied the whole log, until this node has applied an entry of
    /// its own `term` or that term has ended.
    async fn yield_until_applied(&self, term: u64) {
        // A backlog that takes less time than a transfer is not worth one.
        tokio::time::sleep(self.transfer_timeout()).await;

        let mut polls = tokio::time::interval(Duration::from_millis(self.raft.config().heartbeat_interval));
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            polls.tick().await;
            let metrics = self.raft.metrics().borrow_watched().clone();
            let has_applied = metrics.last_applied.is_some_and(|applied| applied.leader_id.term >= term);
            if has_applied || metrics.current_term != term {
                return;
            }
            let Ok(members) = self.view.current() else { continue };
            let Some(committed) = metrics.local_committed.filter(|committed| committed.leader_id.term == term) else {
                continue;
            };

            let mut successors = members.successors(self.node_id, None);
            successors.retain(|voter| self.has_applied(*voter, committed.index));
            let Some(&successor) = successors.first() else { continue };
            tracing::info!(successor, "giving up leadership, because this node has yet to apply its log");
            if let Err(error) = self.yield_leadership(Some(successor), RESPONSE_TIMEOUT).await {
                tracing::debug!(successor, %error, "failed to transfer leadership");
            }
        }
    }

    /// Transfers leadership to `wanted`, or to the most up-to-date voter if `wanted` is `None`. Returns the new leader.
    ///
    /// Unresponsive voters are skipped, because every transfer attempt pauses writes.
    ///
    /// # Errors
    ///
    /// Fails if no candidate responds within `answer_timeout`, or after [`TRANSFERS_MAX`] attempts. This node then
    /// remains the leader.
    pub(crate) async fn yield_leadership(
        &self,
        wanted: Option<NodeId>,
        answer_timeout: Duration,
    ) -> Result<NodeId, MembershipError> {
        let begun = Instant::now();
        let committed_index = self.raft.metrics().borrow_watched().local_committed.map_or(0, |entry| entry.index);
        let mut attempts = 0;
        let mut transfers = 0;
        loop {
            let members = match self.view.current() {
                Err(MembershipError::NotLeader) => return self.other_leader().ok_or(MembershipError::NotLeader),
                members => members?,
            };
            let mut successors = members.successors(self.node_id, wanted);
            if wanted.is_some() {
                // The caller requested a specific successor, so do not fall back to other nodes.
                successors.truncate(1);
            }
            // A leader serves nothing until it has applied its log. A voter with a backlog is still better than none,
            // if this node is about to stop.
            if wanted.is_some() || begun.elapsed() < answer_timeout / 2 {
                successors.retain(|voter| self.has_applied(*voter, committed_index));
            }
            // A leader that is at a watermark rejects publishes, so try such voters last.
            successors.sort_by_key(|voter| self.health.is_exhausted(*voter));
            let successor = successors.get(attempts % successors.len().max(1)).copied();
            attempts += 1;
            let awake = match successor {
                Some(successor) if self.health.is_responsive(successor).await => Some(successor),
                _ => None,
            };
            let Some(successor) = awake else {
                if successor.is_none() && members.voters.len() < 2 || begun.elapsed() >= answer_timeout {
                    return Err(MembershipError::NoSuccessor(wanted));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            };
            tracing::info!(successor, "transferring leadership");
            if let Ok(Some(leader)) = tokio::time::timeout(self.transfer_timeout(), self.transfer_to(successor)).await {
                return Ok(leader);
            }
            transfers += 1;
            if transfers == TRANSFERS_MAX {
                return Err(MembershipError::NotTakenOver(Some(successor)));
            }
        }
    }

    /// Sends a transfer request to `successor` and returns the next leader, or `None` if the request fails. Writes are
    /// rejected until the future completes or is dropped.
    async fn transfer_to(&self, successor: NodeId) -> Option<NodeId> {
        let _paused = self.proposer.pause().await;
        let position = with_raft_state(&self.raft, move |state| {
            let address = state.membership_state.effective().get_node(&successor).cloned();
            (*state.vote_ref(), state.log_ids.last().copied(), address)
        });
        let (vote, last, address) = position.await.ok()?;
        if vote.committed && vote.leader_id.node_id == self.node_id {
            // Reset the replication backoff so that the successor catches up immediately, even if it was unreachable a
            // moment ago.
            self.raft.trigger().reset_backoff([successor]).await.ok()?;
            let request = transfer_request_to_wire(
                self.network.route_to(successor),
                &TransferLeaderRequest::new(vote, successor, last),
            );
            let answer = self.network.links().calls(&address?.peer).ok()?.transfer_leader(request).await;
            let refusal = match &answer {
                Ok(answer) => answer.get_ref().refusal.as_ref().map(explain),
                Err(status) => Some(status.message()),
            };
            if let Some(reason) = refusal {
                tracing::info!(successor, reason, "the successor did not accept the leadership transfer");
                return None;
            }
        }
        let is_other = |now: &Leadership| now.leader.as_ref().is_some_and(|(leader, _)| *leader != self.node_id);
        drop(self.leadership.clone().wait_for(is_other).await);
        self.other_leader()
    }

    /// Returns the timeout for one transfer attempt. The successor may wait up to one election timeout for its log to
    /// be flushed, and then needs time to win the election.
    fn transfer_timeout(&self) -> Duration {
        Duration::from_millis(self.raft.config().election_timeout_max * 2)
    }

    /// Returns whether `voter` has reported that it has applied the entry at `index`.
    fn has_applied(&self, voter: NodeId, index: u64) -> bool {
        self.network.apply_lag().applied_index(voter) >= index
    }

    fn other_leader(&self) -> Option<NodeId> {
        let leadership = self.leadership.borrow();
        leadership.leader.as_ref().map(|(leader, _)| *leader).filter(|leader| *leader != self.node_id)
    }
}

fn explain(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::VoteChanged(_) => "it has seen a newer election",
        Refusal::LogNotFlushed(_) => "its log is behind",
    }
}
