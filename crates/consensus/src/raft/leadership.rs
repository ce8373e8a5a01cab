//! Tracks the leader of a group, and makes a leader step down when it loses its majority.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::VoteRequest;
use openraft::{Instant as _, RaftMetrics};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::Instrument as _;

use super::handle::Raft;
use super::timers::{RaftTimers, TimerMode};
use crate::identity::ClusterIdentity;
use crate::types::{LogId, NodeAddress, NodeId, TypeConfig, Vote};

/// The interval at which a leader checks that a majority is still responding.
const QUORUM_INTERVAL: Duration = Duration::from_millis(100);
/// A node ID that is lower than that of any member.
const NOBODY: NodeId = 0;

/// This node's view of a group's leader.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Leadership {
    /// The current term.
    pub term: u64,
    /// The leader's ID and address, or `None` if there is no leader.
    pub leader: Option<(NodeId, NodeAddress)>,
    /// Whether this node is the leader.
    pub is_local: bool,
}

/// Returns a receiver that tracks the group's leadership, based on openraft's metrics.
///
/// A node that turns out to belong to another cluster is never reported as the leader, even if Raft has already
/// accepted it.
pub(crate) fn watch(raft: &Raft, identity: &ClusterIdentity, timers: RaftTimers) -> watch::Receiver<Leadership> {
    let mut metrics = raft.server_metrics();
    let mut foreign = identity.foreign();
    let own_id = *raft.node_id();
    let raft = raft.clone();
    let (sender, receiver) = watch::channel(Leadership::default());
    let progress = raft.metrics();
    let max_wait = leader_timeout(&raft);
    let mut timer_mode = timers.watch();
    let following = async move {
        // The current term and the time since which this node has needed its timers. Set only while this node is the
        // leader.
        let mut elected = None;
        // The last term in which this node stepped down. Raft may be slow to report that, for example if its disk hangs.
        let mut resigned = None;
        loop {
            let silence = since_quorum_ack(&progress.borrow_watched());
            let leadership = {
                let metrics = WatchReceiver::borrow_watched(&metrics);
                let foreign = foreign.borrow_and_update();
                let leader = metrics.current_leader.filter(|leader_id| !foreign.contains(leader_id));
                let leader = leader.and_then(|leader_id| {
                    let address = metrics.membership_config.get_node(&leader_id)?;
                    Some((leader_id, address.clone()))
                });
                let is_local = metrics.state == openraft::ServerState::Leader && metrics.current_leader == Some(own_id);
                let term = metrics.vote.leader_id.term;
                // A leader that waits for its turn to send heartbeats has already found a majority unresponsive.
                let needs_timers = *timer_mode.borrow_and_update() != TimerMode::Suspended;
                elected = (is_local && needs_timers)
                    .then(|| elected.filter(|(of, _)| *of == term).unwrap_or_else(|| (term, Instant::now())));
                let is_cut_off = elected.is_some_and(|(_, at)| at.elapsed() >= max_wait)
                    && silence.is_none_or(|silence| silence >= max_wait);
                if is_cut_off && resigned.replace(term) != Some(term) {
                    tokio::spawn(step_down(raft.clone(), term).in_current_span());
                }
                match is_local && resigned == Some(term) {
                    true => Leadership { term, ..Leadership::default() },
                    false => Leadership { term, leader, is_local },
                }
            };
            sender.send_if_modified(|current| {
                let changed = *current != leadership;
                if changed {
                    match &leadership.leader {
                        Some((leader, _)) => tracing::info!(term = leadership.term, leader, "a leader was elected"),
                        None => tracing::info!(term = leadership.term, "waiting for a leader"),
                    }
                    *current = leadership;
                    timers.mark_changed();
                }
                changed
            });
            let is_over = tokio::select! {
                changed = WatchReceiver::changed(&mut metrics) => changed.is_err(),
                changed = foreign.changed() => changed.is_err(),
                changed = timer_mode.changed() => changed.is_err(),
                () = tokio::time::sleep(QUORUM_INTERVAL), if elected.is_some() => false,
            };
            if is_over || sender.is_closed() {
                // Raft does not report the loss of leadership when it stops, so clear the leader here.
                sender.send_modify(|last| *last = Leadership { term: last.term, ..Leadership::default() });
                return;
            }
        }
    };
    tokio::spawn(following.in_current_span());
    receiver
}

/// Ends this node's leadership of `term`.
///
/// A leader without a majority must fall silent. The followers that still hear it reject pre-votes, which can prevent a
/// connected majority from electing a successor (Ongaro, *Consensus: bridging theory and practice*, 6.2).
///
/// openraft has no call for this, so the node votes for [`NOBODY`] in the next term. Such a vote cannot elect anyone,
/// whatever log it claims, and openraft lets a real candidate of that term supersede it.
async fn step_down(raft: Raft, term: u64) {
    // One stall can cause this. A majority that stays away is reported separately.
    tracing::info!(term, "stepping down because a majority has stopped responding");
    let vote = Vote::new(term + 1, NOBODY);
    let mut request = VoteRequest::new(vote, Some(LogId::new(vote.leader_id, 0)));
    // A late acknowledgement may have renewed the leader lease, which would otherwise reject the vote.
    request.leadership_transfer_from = Some(Vote::new_committed(term, *raft.node_id()));
    // An error means that the group has stopped.
    let _ = raft.vote(request).await;
}

/// Returns an upper bound on how long a follower waits for its leader before it starts an election.
pub(crate) fn leader_timeout(raft: &Raft) -> Duration {
    Duration::from_millis(raft.config().election_timeout_max) * 3
}

/// Returns the time since a quorum last acknowledged this leader, or `None` if that has not happened yet.
pub(crate) fn since_quorum_ack(metrics: &RaftMetrics<TypeConfig>) -> Option<Duration> {
    let mut voters = metrics.membership_config.voter_ids();
    if voters.next().is_some() && voters.next().is_none() {
        // A sole voter is its own quorum, and no other node can become the leader.
        return Some(Duration::ZERO);
    }
    metrics.last_quorum_acked.map(|acked| acked.elapsed())
}

/// A period during which a group's leadership does not change. The group may have no leader during this period.
///
/// Operations that start during a tenure are aborted when it ends, even if the same node is reelected. This is
/// necessary because an election detaches all consumers, and pending replies may never arrive.
#[derive(Debug, Clone)]
pub struct Tenure {
    began: Leadership,
    leadership: watch::Receiver<Leadership>,
}

impl Tenure {
    /// Returns a [`Tenure`] that lasts until the group's next leadership change.
    pub fn current(leadership: &watch::Receiver<Leadership>) -> Tenure {
        let leadership = leadership.clone();
        let began = leadership.borrow().clone();
        Tenure { began, leadership }
    }

    /// Returns the group's leadership at the time this [`Tenure`] was created.
    pub fn leadership(&self) -> &Leadership {
        &self.began
    }

    /// Waits until the group's leadership changes or the group stops.
    pub async fn ended(&mut self) {
        let began = &self.began;
        let is_over = |now: &Leadership| now.term != began.term || now.is_local != began.is_local;
        // An error means that the group has stopped.
        let _ = self.leadership.wait_for(is_over).await;
    }

    /// Waits for a leader to be elected in a later term, and returns that leader's address. Returns `None` if
    /// `max_wait` elapses first.
    pub async fn successor(&self, max_wait: Duration) -> Option<NodeAddress> {
        let mut leadership = self.leadership.clone();
        let is_later = |now: &Leadership| now.term > self.began.term && now.leader.is_some();
        let later = tokio::time::timeout(max_wait, leadership.wait_for(is_later)).await.ok()?.ok()?;
        later.leader.as_ref().map(|(_, address)| address.clone())
    }
}
