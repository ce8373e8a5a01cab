//! Membership changes: adding, promoting and removing members.
//!
//! Each operation is idempotent and continues from the group's current state, so retrying an interrupted operation
//! completes it. openraft ensures that two disjoint majorities never exist, by joint consensus where necessary.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use tokio::sync::watch;
use tokio::time::Instant;

use super::error::MembershipError;
use super::members::{MemberView, Members, POLL_INTERVAL, RESPONSE_TIMEOUT};
use super::transfer::LeadershipTransfer;
use crate::identity::ClusterIdentity;
use crate::peer::member_health::MemberHealth;
use crate::raft::handle::Raft;
use crate::raft::leadership::{Leadership, Tenure};
use crate::types::{NodeAddress, NodeId, TypeConfig};

/// The timeout for committing a membership change.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum time to keep replicating to a node that is being removed. This gives the node a chance to learn that it
/// is no longer a voter.
const DEMOTION_TIMEOUT: Duration = Duration::from_secs(2);

type Changes = ChangeMembers<NodeId, NodeAddress>;

/// A handle for adding and removing the members of a group.
pub struct MembershipChanges {
    raft: Raft,
    leadership: watch::Receiver<Leadership>,
    view: MemberView,
    health: MemberHealth,
    transfer: LeadershipTransfer,
    identity: ClusterIdentity,
    node_id: NodeId,
}

impl MembershipChanges {
    pub(crate) fn new(
        raft: Raft,
        leadership: watch::Receiver<Leadership>,
        view: MemberView,
        health: MemberHealth,
        transfer: LeadershipTransfer,
        identity: ClusterIdentity,
    ) -> Self {
        Self { node_id: *raft.node_id(), raft, leadership, view, health, transfer, identity }
    }

    /// Adds a node as a learner, and promotes it once it has caught up. Returns `false` if it already was a voter.
    pub async fn add_member(
        &self,
        node_id: NodeId,
        address: NodeAddress,
        catch_up_timeout: Duration,
    ) -> Result<bool, MembershipError> {
        let members = self.view.current()?;
        members.check_addresses(node_id, &address)?;
        let known = members.nodes.get(&node_id);
        if known == Some(&address) && members.is_settled() && members.is_voter(node_id) {
            return Ok(false);
        }
        if known.is_some_and(|known| *known != address) {
            if node_id == self.node_id {
                self.await_quorum(&members.voters).await?;
                return self.change(ChangeMembers::SetNodes([(node_id, address)].into())).await.map(|()| true);
            }
            // Remove the node and add it again, so that it votes only once it has caught up at the new address. It
            // was already unreachable at its old address, so the group does not lose a working voter.
            tracing::info!(node_id, peer = %address.peer, client = %address.client, "member address changed");
            self.remove_member(node_id).await?;
        }
        tracing::info!(node_id, peer = %address.peer, client = %address.client, "adding member");
        self.await_quorum(&members.voters).await?;
        self.change(ChangeMembers::AddNodes([(node_id, address.clone())].into())).await?;
        if !self.await_promotable(node_id, catch_up_timeout).await? {
            return Err(MembershipError::NotCaughtUp { node_id, address: address.peer, waited: catch_up_timeout });
        }
        let voters: BTreeSet<NodeId> = self.view.current()?.voters.into_iter().chain([node_id]).collect();
        self.await_quorum(&voters).await?;
        self.change(ChangeMembers::AddVoterIds([node_id].into())).await?;
        tracing::info!(node_id, "member added");
        Ok(true)
    }

    /// Demotes a node to a learner and then removes it. Returns `false` if the node was not a member.
    ///
    /// A leader cannot remove itself. It transfers leadership instead and returns [`MembershipError::HandedOver`].
    pub async fn remove_member(&self, node_id: NodeId) -> Result<bool, MembershipError> {
        let members = self.view.current()?;
        if !members.nodes.contains_key(&node_id) {
            return Ok(false);
        }
        tracing::info!(node_id, "removing member");
        if members.is_voter(node_id) {
            let remaining: BTreeSet<NodeId> = members.voters.iter().copied().filter(|id| *id != node_id).collect();
            if remaining.is_empty() {
                return Err(MembershipError::LastVoter(node_id));
            }
            // The change needs a majority of the old voters and a majority of the new voters.
            self.await_quorum(&members.voters).await?;
            self.await_quorum(&remaining).await?;
            if node_id == self.node_id {
                let to = self.transfer.yield_leadership(None, RESPONSE_TIMEOUT).await?;
                return Err(MembershipError::HandedOver { from: node_id, to });
            }
            // Demote the node to a learner first. Learners still receive the log, so the node finds out that it is no
            // longer a voter and does not start elections.
            self.change(ChangeMembers::RemoveVoters([node_id].into())).await?;
        }
        // Ignore a timeout, which most likely means that the node is down.
        let _ = self.until(DEMOTION_TIMEOUT, |members| members.knows_membership(node_id)).await?;
        self.change(ChangeMembers::RemoveNodes([node_id].into())).await?;
        tracing::info!(node_id, "member removed");
        Ok(true)
    }

    /// Commits a membership change. Dropping the future does not cancel the change.
    async fn change(&self, change: Changes) -> Result<(), MembershipError> {
        let mut tenure = Tenure::current(&self.leadership);
        let raft = self.raft.clone();
        let changing = tokio::spawn(async move { raft.change_membership(change, true).await });
        tokio::select! {
            biased;
            changed = changing => match changed {
                Ok(outcome) => outcome.map(drop).map_err(refusal),
                Err(error) => Err(MembershipError::Unknown(error.to_string())),
            },
            () = tenure.ended() => Err(MembershipError::Unknown("this node lost leadership".into())),
            () = tokio::time::sleep(COMMIT_TIMEOUT) => {
                let unreachable = self.health.unreachable_suffix();
                Err(MembershipError::Unknown(format!("it was not committed within {COMMIT_TIMEOUT:?}{unreachable}")))
            }
        }
    }

    /// Waits until a majority of `voters` responds and has stored the current log. Without that majority, the group
    /// could no longer commit entries.
    async fn await_quorum(&self, voters: &BTreeSet<NodeId>) -> Result<(), MembershipError> {
        let is_majority = |answering: usize| answering * 2 > voters.len();
        let last_index = self.view.current()?.last_index;
        let answer =
            |members: &Members| voters.iter().copied().filter(|voter| members.has_stored(*voter, last_index)).collect();
        let mut answering: Vec<NodeId> = Vec::new();
        let found = self.until(RESPONSE_TIMEOUT, |members| {
            answering = answer(members);
            is_majority(answering.len())
        });
        if found.await? {
            return Ok(());
        }
        Err(MembershipError::NoQuorum { voters: voters.iter().copied().collect(), answering })
    }

    /// Waits until a learner has caught up, is recorded as holding data, and can vote. Returns `false` on timeout.
    ///
    /// Promoting a recovering node could deadlock the group. The node needs a leader in order to recover, but electing
    /// a leader may require that node's vote.
    async fn await_promotable(&self, node_id: NodeId, timeout: Duration) -> Result<bool, MembershipError> {
        let deadline = Instant::now() + timeout;
        let left = || deadline.saturating_duration_since(Instant::now());
        while self
            .until(left(), |members| members.is_caught_up(node_id) && !self.identity.awaits_record(node_id))
            .await?
        {
            if node_id == self.node_id || self.health.is_responsive(node_id).await {
                return Ok(true);
            }
            if left().is_zero() {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(false)
    }

    /// Polls until the condition holds. Returns `false` on timeout, and fails if this node stops leading.
    async fn until(
        &self,
        timeout: Duration,
        mut condition: impl FnMut(&Members) -> bool,
    ) -> Result<bool, MembershipError> {
        let deadline = Instant::now() + timeout;
        loop {
            if condition(&self.view.current()?) {
                return Ok(true);
            }
            if Instant::now() >= deadline {
                return Ok(false);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether the membership is committed and consists of exactly `voters`, with no learners. If `address_of`
    /// returns an address for a voter, the voter's recorded address must match it.
    pub fn has_voters<'a>(&self, voters: &[NodeId], address_of: impl Fn(NodeId) -> Option<&'a NodeAddress>) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let [present] = membership.get_joint_config().as_slice() else { return false };
        let is_wanted = |(node_id, address): (&NodeId, &NodeAddress)| {
            voters.contains(node_id) && address_of(*node_id).is_none_or(|known| known == address)
        };
        present.len() == voters.len()
            && membership.nodes().all(is_wanted)
            && metrics.committed_membership_config.log_id() == membership.log_id()
    }
}

/// Completes any membership change that a previous leader left unfinished in the joint consensus phase. Runs until the
/// node stops.
pub(crate) async fn complete_changes(raft: Raft, mut leadership: watch::Receiver<Leadership>) {
    loop {
        let leads = leadership.borrow_and_update().is_local;
        if leads && is_joint(&raft) {
            // Submit an empty change, which makes openraft move from the joint configuration to the final
            // configuration.
            match raft.change_membership(ChangeMembers::AddVoterIds(BTreeSet::new()), true).await {
                Ok(_) => tracing::info!("completed a membership change started by a previous leader"),
                Err(error) => {
                    tracing::debug!(%error, "failed to complete the membership change; retrying");
                    tokio::time::sleep(POLL_INTERVAL).await;
                    continue;
                }
            }
        }
        if leadership.changed().await.is_err() {
            return;
        }
    }
}

fn is_joint(raft: &Raft) -> bool {
    raft.server_metrics().borrow_watched().membership_config.get_joint_config().len() > 1
}

fn refusal(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> MembershipError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => MembershipError::NotLeader,
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
        )) => MembershipError::InProgress,
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => {
            MembershipError::Refused(error.to_string())
        }
        error => MembershipError::Unknown(error.to_string()),
    }
}
