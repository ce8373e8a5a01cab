//! How a leader gives the leadership to another voter: before it stops, so that nobody has to notice its silence; before it
//! is removed; or because an operator wants another node to lead.
//!
//! openraft's `transfer_leader` cannot be aborted: the leader stops its writes and heartbeats until a new term begins, which never
//! happens if no other voter can campaign. So the leader pauses its proposer and sends the request itself. If the successor does
//! not take over, the leader resumes in the same term (Ongaro, *Consensus: bridging theory and practice*, 3.10).

use std::time::Duration;

use openraft::raft::TransferLeaderRequest;
use tokio::time::Instant;

use crate::group::Group;
use crate::leadership::Leadership;
use crate::membership::MembershipError;
use crate::peer::convert::transfer_request_to_wire;
use crate::types::NodeId;

/// How long a leader that is about to stop, and has heard of nobody yet, waits for a voter that it could hand over to.
const NEW_LEADER_PATIENCE: Duration = Duration::from_millis(500);
/// How often that is looked at.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The number of successors that are asked to take over before the handover fails.
const TRANSFERS_MAX: u32 = 3;

impl Group {
    /// Ends this node's leadership, if it leads, in favour of the voter whose log is furthest. Answers who leads
    /// now; none if this node did not lead.
    ///
    /// [`MembershipError::NoSuccessor`] comes at once if this node is the only voter, and soon if no other one answers.
    /// Dropping the future does not cancel a transfer that has started.
    pub async fn resign(&self) -> Result<Option<NodeId>, MembershipError> {
        if matches!(self.members(), Err(MembershipError::NotLeader)) {
            return Ok(None);
        }
        match self.yield_leadership(None, NEW_LEADER_PATIENCE).await {
            Ok(leader) => Ok(Some(leader)),
            // It was deposed meanwhile, and nobody leads yet.
            Err(MembershipError::NotLeader) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Lets another voter lead: the `wanted` one, or the one whose log is furthest. Answers who leads now.
    ///
    /// Writes pause during each attempt, so only a voter that answers now is asked. Fails if none answers within `answer_timeout`,
    /// or after [`TRANSFERS_MAX`] attempts; this node then still leads.
    pub(crate) async fn yield_leadership(
        &self,
        wanted: Option<NodeId>,
        answer_timeout: Duration,
    ) -> Result<NodeId, MembershipError> {
        let begun = Instant::now();
        let (mut attempts, mut transfers) = (0, 0);
        loop {
            let members = match self.members() {
                Err(MembershipError::NotLeader) => return self.other_leader().ok_or(MembershipError::NotLeader),
                members => members?,
            };
            let mut successors = members.successors(self.node_id, wanted);
            if wanted.is_some() {
                // Nobody asked for the others.
                successors.truncate(1);
            }
            let successor = successors.get(attempts % successors.len().max(1)).copied();
            attempts += 1;
            let awake = match successor {
                Some(successor) if self.is_awake(successor).await => Some(successor),
                _ => None,
            };
            let Some(successor) = awake else {
                if successor.is_none() && members.voters.len() < 2 || begun.elapsed() >= answer_timeout {
                    return Err(MembershipError::NoSuccessor(wanted));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            };
            tracing::info!(successor, "handing over the leadership");
            if let Ok(Some(leader)) = tokio::time::timeout(self.succession_timeout(), self.transfer_to(successor)).await
            {
                return Ok(leader);
            }
            transfers += 1;
            if transfers == TRANSFERS_MAX {
                return Err(MembershipError::NotTakenOver(Some(successor)));
            }
        }
    }

    /// Asks `successor` to campaign, and returns the next leader, or `None` if the request fails. Writes are refused until the
    /// future completes or is dropped.
    async fn transfer_to(&self, successor: NodeId) -> Option<NodeId> {
        let _paused = self.proposer.pause().await;
        let position = self.raft.with_raft_state(move |state| {
            let address = state.membership_state.effective().get_node(&successor).cloned();
            (*state.vote_ref(), state.log_ids.last().copied(), address)
        });
        let (vote, last, address) = position.await.ok()?;
        if vote.committed && vote.leader_id.node_id == self.node_id {
            // The successor must catch up now, even if it was unreachable a moment ago.
            self.raft.trigger().reset_backoff([successor]).await.ok()?;
            let request =
                transfer_request_to_wire(self.route_to(successor), &TransferLeaderRequest::new(vote, successor, last));
            let answer = self.links.link(&address?.peer).ok()?.calls().transfer_leader(request).await;
            if !answer.as_ref().is_ok_and(|answer| answer.get_ref().refusal.is_none()) {
                tracing::info!(successor, ?answer, "the successor did not accept the leadership");
                return None;
            }
        }
        let is_other = |now: &Leadership| now.leader.as_ref().is_some_and(|(leader, _)| *leader != self.node_id);
        drop(self.leadership.clone().wait_for(is_other).await);
        self.other_leader()
    }

    /// How long a successor may take: it may wait for its log to be on disk for as long as an election, and needs some time
    /// to be elected.
    fn succession_timeout(&self) -> Duration {
        Duration::from_millis(self.raft.config().election_timeout_max * 2)
    }

    fn other_leader(&self) -> Option<NodeId> {
        let leadership = self.leadership.borrow();
        leadership.leader.as_ref().map(|(leader, _)| *leader).filter(|leader| *leader != self.node_id)
    }
}
