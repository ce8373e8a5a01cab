//! Recovery of a replica that restarts with empty stores after corruption.
//!
//! Such a replica may have lost entries that were committed because it acknowledged them. Its vote could then elect a
//! node that also lacks those entries. A recovering replica therefore does not vote or stand for election, but it still
//! accepts and acknowledges entries and snapshots. Its stored vote is preserved (see
//! [`dwell_storage::log::GroupLogs::put_vote`]), so it rejects any leader older than the last one that it followed.
//!
//! # Correctness
//!
//! Let `e` be an entry that this node acknowledged before the data loss, and that is committed or will be committed
//! because of that acknowledgement.
//!
//! 1. This node acknowledged `e` in a term no later than the term of its stored vote.
//! 2. Any leader of the vote's term or a later term has `e`. Either it proposed `e` itself, before this node
//!    acknowledged it, or it was elected by a majority in which some voter had acknowledged `e` before voting. That
//!    voter still had `e`, because a replica that has lost entries does not vote.
//! 3. The end of that leader's log, fetched after this node restarted, is therefore at or after `e`.
//! 4. Once this node has applied everything up to that position, it has `e` again, because applied entries are
//!    committed and are in the logs of all later leaders.
//!
//! A replica that lost only its state store still has its last log ID, and [uses that ID when
//! voting](RecoveryGate::admits), unless the leader reveals that it acknowledged a later entry.
//!
//! Recovery requires that only a minority of the replicas are corrupt at a time. Otherwise, too few replicas can vote,
//! and the group remains unavailable.

use std::io;
use std::time::Duration;

use dwell_proto::peer as wire;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;

use crate::peer::{LogPosition, PeerLinks, PeerNetwork, fetch_log_position};
use crate::raft::handle::Raft;
use crate::raft::leadership::{Leadership, Tenure};
use crate::raft::log_store::LogStore;
use crate::raft::reads::{Consistency, Reads};
use crate::raft::recovery_gate::RecoveryGate;
use crate::types::{GroupId, NodeId, Vote};

/// How often a recovering replica looks for a leader and checks its recovery progress.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The delay before a replica retries catching up when the leader has changed.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Brings a replica up to date with its leader.
#[derive(Clone)]
pub struct Recovery {
    raft: Raft,
    network: PeerNetwork,
    leadership: watch::Receiver<Leadership>,
    reads: Reads,
    log: LogStore,
    gate: RecoveryGate,
}

impl Recovery {
    pub(crate) fn new(
        raft: Raft,
        network: PeerNetwork,
        leadership: watch::Receiver<Leadership>,
        reads: Reads,
        log: LogStore,
        gate: RecoveryGate,
    ) -> Self {
        Self { raft, network, leadership, reads, log, gate }
    }

    /// Returns the gate that prevents the replica from taking part in elections until [`Recovery::finish`] is called.
    pub fn gate(&self) -> &RecoveryGate {
        &self.gate
    }

    /// Waits until this node has applied every entry that the leader had committed before this call.
    pub async fn catch_up(&self) {
        loop {
            let mut tenure = Tenure::current(&self.leadership);
            if !tenure.leadership().is_local {
                tokio::select! {
                    () = caught_up(&self.raft, self.network.links(), self.network.group_id(), *self.raft.node_id()) => return,
                    () = tenure.ended() => {}
                }
            } else if self.reads.await_current(Consistency::Linearizable).await.is_ok() {
                return;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Asks the leader for its commit index. Returns `None` if there is no leader or it does not respond.
    pub(crate) async fn leader_commit(&self) -> Option<u64> {
        let (leader, address) = self.leadership.borrow().leader.clone()?;
        if leader == *self.raft.node_id() {
            return self.raft.data_metrics().borrow_watched().local_committed.map(|entry| entry.index);
        }
        let position = fetch_log_position(self.network.links(), &address.peer, self.network.route_to(leader));
        Some(position.await.ok()?.committed_index)
    }

    /// Waits until a [recovering](crate::replica::recovery) replica has caught up. Then durably marks the recovery as
    /// complete, and allows the replica to vote.
    ///
    /// # Errors
    /// Fails if the log cannot be written.
    pub async fn finish(&self) -> io::Result<()> {
        self.catch_up().await;
        self.log.mark_complete().await?;
        self.gate.end(&self.raft);
        Ok(())
    }
}

/// The log index that a recovering replica must reach, and the leader that reported it.
#[derive(Debug, Clone, Copy)]
struct Goal {
    leader: Vote,
    index: u64,
}

/// Waits until this node has recovered every entry that it may have acknowledged, by fetching the leader's last log
/// index and waiting for that index to be applied locally.
pub async fn caught_up(raft: &Raft, links: &PeerLinks, group: GroupId, node: NodeId) {
    let mut goal: Option<Goal> = None;
    loop {
        let (vote, applied, leader_address) = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            let leader = metrics.vote.leader_id.node_id;
            let address = metrics.membership_config.get_node(&leader).map(|address| address.peer.clone());
            (metrics.vote, metrics.last_applied, address)
        };
        // Fetch the leader's last log index again after a leader change, because the new leader's log may be longer.
        if goal.is_some_and(|goal| goal.leader != vote) {
            goal = None;
        }
        let is_led = vote.committed && vote.leader_id.node_id != node;
        if goal.is_none()
            && is_led
            && let Some(address) = leader_address
        {
            let route = wire::Route {
                group_id: group,
                from_node_id: node,
                to_node_id: vote.leader_id.node_id,
                command_format: dwell_machine::COMMAND_FORMAT,
                ..wire::Route::default()
            };
            match fetch_log_position(links, &address, route).await {
                Ok(LogPosition { vote: leader, last, .. }) if leader == vote => {
                    let index = last.map_or(0, |last| last.index);
                    tracing::debug!(%vote, index, "catching up to the leader's last log index");
                    goal = Some(Goal { leader, index });
                }
                Ok(LogPosition { vote: leader, .. }) => {
                    tracing::debug!(%leader, %vote, "the leader changed during catch-up")
                }
                Err(status) => tracing::debug!(%status, "failed to fetch the leader's log position"),
            }
        }
        if goal.is_some_and(|goal| applied.is_some_and(|applied| applied.index >= goal.index)) {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
