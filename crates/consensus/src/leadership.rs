//! Who leads, as this node sees it.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Instant as _, RaftMetrics};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::Instrument as _;

use crate::identity::ClusterIdentity;
use crate::rest::{Rest, Timers};
use crate::types::{NodeAddress, NodeId, Raft, TypeConfig};

/// How often a leader looks whether a majority answers it.
const QUORUM_INTERVAL: Duration = Duration::from_millis(100);

/// Who leads a group.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Leadership {
    /// The current term.
    pub term: u64,
    /// The leader and where it is reached; `None` while there is none, or it is cut off.
    pub leader: Option<(NodeId, NodeAddress)>,
    /// True if it is this node.
    pub is_local: bool,
    /// It is this node, and no majority has answered it for long. Raft lets it lead until it hears of a later term, but its clients are
    /// to look for the others' leader (Ongaro, *Consensus: bridging theory and practice*, 6.2).
    pub is_cut_off: bool,
}

/// Follows openraft's metrics; the receiver holds the current state. A node of another cluster is not the leader here, even if it
/// was taken for it before it said what it is.
pub(crate) fn watch(raft: &Raft, identity: &ClusterIdentity, rest: Rest) -> watch::Receiver<Leadership> {
    let mut metrics = raft.server_metrics();
    let mut foreign = identity.foreign();
    let own_id = *raft.node_id();
    let (sender, receiver) = watch::channel(Leadership::default());
    let (progress, patience) = (raft.metrics(), silence_max(raft));
    let mut timers = rest.watch();
    let following = async move {
        // Of which term it leads, and since when it has been sending heartbeats in it.
        let mut elected = None;
        loop {
            let silence = silence_of_majority(&progress.borrow_watched());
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
                let is_awake = *timers.borrow_and_update() == Timers::Running;
                elected = (is_local && is_awake)
                    .then(|| elected.filter(|(of, _)| *of == term).unwrap_or_else(|| (term, Instant::now())));
                // One that was cut off stays so while it waits for its turn at heartbeats.
                let was_cut_off = is_local && sender.borrow().is_cut_off && sender.borrow().term == term;
                let is_cut_off = (was_cut_off || elected.is_some_and(|(_, at)| at.elapsed() >= patience))
                    && silence.is_none_or(|silence| silence >= patience);
                Leadership { term, leader: leader.filter(|_| !is_cut_off), is_local, is_cut_off }
            };
            sender.send_if_modified(|current| {
                let changed = *current != leadership;
                if changed {
                    tracing::info!(term = leadership.term, leader = ?leadership.leader, cut_off = leadership.is_cut_off, "leadership changed");
                    *current = leadership;
                    rest.stir();
                }
                changed
            });
            let is_over = tokio::select! {
                changed = WatchReceiver::changed(&mut metrics) => changed.is_err(),
                changed = foreign.changed() => changed.is_err(),
                changed = timers.changed() => changed.is_err(),
                () = tokio::time::sleep(QUORUM_INTERVAL), if elected.is_some() => false,
            };
            if is_over || sender.is_closed() {
                // Raft has ended, and does not say that it leads no more.
                sender.send_modify(|last| *last = Leadership { term: last.term, ..Leadership::default() });
                return;
            }
        }
    };
    tokio::spawn(following.in_current_span());
    receiver
}

/// Who hears no leader for so long would have asked for votes by then.
pub(crate) fn silence_max(raft: &Raft) -> Duration {
    Duration::from_millis(raft.config().election_timeout_max) * 3
}

/// How long ago a majority has answered this leader last; none if it has not yet.
pub(crate) fn silence_of_majority(metrics: &RaftMetrics<TypeConfig>) -> Option<Duration> {
    let mut voters = metrics.membership_config.voter_ids();
    if voters.next().is_some() && voters.next().is_none() {
        // Nobody else is there to answer, or to lead.
        return Some(Duration::ZERO);
    }
    metrics.last_quorum_acked.map(|acked| acked.elapsed())
}

/// A time during which one node led, or none did. What was begun in a tenure ends with it, even if the same
/// node leads again: consumers are detached in between, and replies may never come.
#[derive(Debug, Clone)]
pub struct Tenure {
    began: Leadership,
    leadership: watch::Receiver<Leadership>,
}

impl Tenure {
    /// The present one.
    pub fn current(leadership: &watch::Receiver<Leadership>) -> Tenure {
        let leadership = leadership.clone();
        let began = leadership.borrow().clone();
        Tenure { began, leadership }
    }

    /// How it began.
    pub fn leadership(&self) -> &Leadership {
        &self.began
    }

    /// Waits until it is over.
    pub async fn ended(&mut self) {
        let began = &self.began;
        let is_over = |now: &Leadership| {
            now.term != began.term || now.is_local != began.is_local || now.is_cut_off != began.is_cut_off
        };
        // An error means that the group has stopped.
        let _ = self.leadership.wait_for(is_over).await;
    }

    /// Where the leader of a later term is reached, once there is one. None if none is known within `patience`.
    pub async fn successor(&self, patience: Duration) -> Option<NodeAddress> {
        let mut leadership = self.leadership.clone();
        let is_later = |now: &Leadership| now.term > self.began.term && now.leader.is_some();
        let later = tokio::time::timeout(patience, leadership.wait_for(is_later)).await.ok()?.ok()?;
        later.leader.as_ref().map(|(_, address)| address.clone())
    }
}
