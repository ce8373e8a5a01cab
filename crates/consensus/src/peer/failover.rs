//! Fast failover. When the leader's process dies, a new leader is elected without waiting for an election timeout.
//!
//! When a process is killed, its connections break and its host refuses new ones. A follower therefore probes the
//! leader when an append stream breaks or a few heartbeats are missed. If the connection is refused, the leader is
//! dead, and waiting for the election timeout would only prolong the outage. If it is accepted, the normal election
//! timeout applies.
//!
//! Voters reject vote requests while their leader's lease is valid, except during a leadership transfer. The follower
//! therefore transfers leadership to itself on behalf of the dead leader. As in any transfer, openraft ends the local
//! lease, increments the term and requests votes. The other voters grant them despite their leases, whether or not they
//! have detected the failure.
//!
//! # Correctness
//!
//! The election follows all of Raft's rules: the candidate needs a majority of votes, and its log must be at least as
//! up to date as that of each node that votes for it. Only the lease is bypassed, and safety here does not depend on
//! leases, because reads are confirmed by a majority (ReadIndex). If the probe is wrong and the leader is alive, it is
//! deposed as in any other election, and no data is lost.

use std::sync::Arc;
use std::time::Duration;

use dwell_transport::Transport;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use parking_lot::Mutex;
use prometheus::IntCounter;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, sleep_until};

use super::liveness_probe::{Verdict, enough_accept, probe};
use crate::raft::handle::Raft;
use crate::raft::recovery_gate::RecoveryGate;
use crate::raft::timers::{RaftTimers, TimerMode};
use crate::types::{NodeId, Vote};

/// The delay by which followers stagger their elections to avoid competing for votes. It is long enough for one
/// election on a LAN, including an fsync on a slow disk.
const RANK_DELAY: Duration = Duration::from_millis(60);

/// The number of missed heartbeats after which a follower checks whether the leader's process is alive. This detects a
/// leader that closed its streams cleanly before exiting. The check is harmless if the leader is merely slow.
const HEARTBEATS_MISSED: u32 = 3;

/// The failure detector for one group's leader. Cheap to clone.
#[derive(Clone)]
pub(super) struct Failover {
    raft: Raft,
    node: NodeId,
    dead_leaders: IntCounter,
    transport: Arc<dyn Transport>,
    gate: RecoveryGate,
    timers: RaftTimers,
    watch: Arc<Mutex<Watch>>,
}

struct Watch {
    /// The time of the last message from a leader.
    last_contact: Instant,
    /// Whether a task is watching for missed heartbeats.
    waiting: bool,
    /// The leader that is currently being probed. It is tracked to avoid duplicate probes when several streams from
    /// that leader break at the same time.
    probing: Option<Vote>,
}

/// A leader that may be dead, and the address to probe.
#[derive(Debug)]
struct Suspect {
    vote: Vote,
    address: String,
    /// The number of voters ahead of this node in the failover order.
    rank: u32,
}

impl Failover {
    pub(super) fn new(
        raft: Raft,
        dead_leaders: IntCounter,
        transport: Arc<dyn Transport>,
        gate: RecoveryGate,
        timers: RaftTimers,
    ) -> Self {
        let watch = Watch { last_contact: Instant::now(), waiting: false, probing: None };
        Self { node: *raft.node_id(), raft, dead_leaders, transport, gate, timers, watch: Arc::new(Mutex::new(watch)) }
    }

    /// Records that a message was received from a leader. Does not block.
    pub(super) fn record_contact(&self) {
        let mut watch = self.watch.lock();
        watch.last_contact = Instant::now();
        if !watch.waiting
            && let Ok(runtime) = Handle::try_current()
        {
            watch.waiting = true;
            runtime.spawn(self.clone().wait_for_silence());
        }
    }

    /// Handles the unexpected disconnection of a replication stream from node `from`. Does not block.
    pub(super) fn stream_broke(&self, from: NodeId) {
        // If there is no Tokio runtime, this process is shutting down and cannot become the leader.
        let Ok(runtime) = Handle::try_current() else { return };
        if let Some(suspect) = self.suspect().filter(|suspect| suspect.vote.leader_id.node_id == from) {
            let failover = self.clone();
            runtime.spawn(async move { failover.probe_leader(suspect).await });
        }
    }

    /// Waits for the leader's heartbeats to stop, then checks whether the leader is alive. Repeats for as long as this
    /// node is following a leader.
    async fn wait_for_silence(self) {
        let max_wait = Duration::from_millis(self.raft.config().heartbeat_interval) * HEARTBEATS_MISSED;
        loop {
            let last_contact = self.watch.lock().last_contact;
            if last_contact.elapsed() < max_wait {
                sleep_until(last_contact + max_wait).await;
                continue;
            }
            let Some(suspect) = self.suspect().filter(|_| self.timers.mode() == TimerMode::Running) else {
                // The next message from a leader restarts this task.
                self.watch.lock().waiting = false;
                return;
            };
            self.probe_leader(suspect).await;
            sleep(max_wait).await;
        }
    }

    /// Returns the current leader if this node is eligible to replace it.
    fn suspect(&self) -> Option<Suspect> {
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        let vote = metrics.vote;
        let leader = vote.leader_id.node_id;
        let has_stopped = metrics.state == ServerState::Shutdown;
        // A recovering node must not become the leader.
        if has_stopped || !vote.committed || leader == self.node || self.gate.is_recovering() {
            return None;
        }
        let rank = rank(metrics.membership_config.voter_ids(), leader, self.node)?;
        let address = metrics.membership_config.get_node(&leader)?.peer.clone();
        Some(Suspect { vote, address, rank })
    }

    async fn probe_leader(&self, suspect: Suspect) {
        let vote = suspect.vote;
        if self.watch.lock().probing.replace(vote) == Some(vote) {
            return;
        }
        if probe(&*self.transport, &suspect.address).await == Verdict::Dead {
            self.campaign(suspect).await;
        } else {
            let leader = vote.leader_id.node_id;
            tracing::info!(leader, "lost contact with the leader, but its process may still be running");
        }
        let mut watch = self.watch.lock();
        // Clear `probing` only if it still refers to this probe. The node may have started probing a newer leader in
        // the meantime.
        if watch.probing == Some(vote) {
            watch.probing = None;
        }
    }

    /// Returns whether this node can connect to enough voters to win an election without the leader.
    async fn reaches_majority(&self, suspect: &Suspect) -> bool {
        let members = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let addresses = members
            .voter_ids()
            .filter(|id| ![self.node, suspect.vote.leader_id.node_id].contains(id))
            .filter_map(|id| Some(members.get_node(&id)?.peer.clone()))
            .collect();
        let needed = members.voter_ids().count() / 2;
        enough_accept(&*self.transport, addresses, needed).await
    }

    async fn campaign(&self, suspect: Suspect) {
        let (can_win, ()) = futures::join!(self.reaches_majority(&suspect), sleep(RANK_DELAY * suspect.rank));
        if !can_win {
            // A firewall that rejects this node's connections makes a live leader look dead. This election skips the
            // pre-vote, so losing it would still raise the term and depose that leader.
            tracing::debug!(?suspect, "skipping the failover election: too few voters accept connections");
            return;
        }
        self.dead_leaders.inc();
        let leader = suspect.vote.leader_id.node_id;
        tracing::info!(leader, "the leader is dead; starting an election unless another node has already done so");
        // The request carries the dead leader's Raft vote. If there is already a newer candidate or leader, that vote
        // is stale and openraft ignores the request.
        let takeover = TransferLeaderRequest::new(suspect.vote, self.node, None);
        match self.raft.handle_transfer_leader(takeover).await {
            Ok(Ok(())) => {}
            Ok(Err(refusal)) => tracing::debug!(%refusal, "skipping the failover election"),
            Err(fatal) => tracing::debug!(%fatal, "skipping the failover election: the group has stopped"),
        }
    }
}

/// Returns the number of voters ahead of `node` in the failover order, excluding the leader. Returns `None` if `node`
/// is the leader or is not a voter.
///
/// Voters run for election in ascending order of node ID. Within a term, openraft lets a node switch its vote to a
/// candidate with a higher ID. A candidate that loses because its log is behind can therefore still vote for the next
/// one.
fn rank(voters: impl Iterator<Item = NodeId>, leader: NodeId, node: NodeId) -> Option<u32> {
    let mut rank = 0;
    let mut is_voter = false;
    for voter in voters.filter(|voter| *voter != leader) {
        is_voter |= voter == node;
        rank += u32::from(voter < node);
    }
    is_voter.then_some(rank)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successors_are_ranked_by_id() {
        let rank_of = |leader, node| rank([1, 2, 3].into_iter(), leader, node);
        assert_eq!((rank_of(1, 2), rank_of(1, 3)), (Some(0), Some(1)));
        assert_eq!((rank_of(2, 1), rank_of(2, 3)), (Some(0), Some(1)));
        assert_eq!((rank_of(3, 1), rank_of(3, 2)), (Some(0), Some(1)));
    }

    #[test]
    fn a_learner_has_no_failover_rank() {
        assert_eq!(rank([1, 2, 3].into_iter(), 1, 4), None);
        assert_eq!(rank([].into_iter(), 1, 2), None);
    }

    #[test]
    fn the_leader_has_no_failover_rank() {
        assert_eq!(rank([1, 2, 3].into_iter(), 2, 2), None);
    }
}
