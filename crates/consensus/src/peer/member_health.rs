//! Tracks which members of a group are unreachable or low on disk space or memory.

use std::time::Duration;

use dwell_proto::peer as wire;
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;

use super::announcements::{self, Announcements, fetch_announcement};
use super::network::PeerNetwork;
use super::reports::Reports;
use super::voter_room::VoterRoom;
use crate::raft::handle::{Raft, members, with_raft_state};
use crate::raft::leadership::{Leadership, leader_timeout, since_quorum_ack};
use crate::raft::timers::{RaftTimers, TimerMode};
use crate::types::{DEFAULT_GROUP, NodeId};

/// The timeout for a query to the local Raft instance.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(200);

/// A handle for checking whether a group's members are reachable and have enough disk space and memory.
#[derive(Clone)]
pub struct MemberHealth {
    raft: Raft,
    network: PeerNetwork,
    leadership: watch::Receiver<Leadership>,
    timers: RaftTimers,
    announcements: Announcements,
    reports: Reports,
}

impl MemberHealth {
    pub(crate) fn new(
        raft: Raft,
        network: PeerNetwork,
        leadership: watch::Receiver<Leadership>,
        timers: RaftTimers,
        announcements: Announcements,
        reports: Reports,
    ) -> Self {
        Self { raft, network, leadership, timers, announcements, reports }
    }

    /// Returns whether a member has announced that it is short of disk space or memory.
    pub(crate) fn is_exhausted(&self, node_id: NodeId) -> bool {
        self.announcements.is_exhausted(node_id)
    }

    /// Counts the other voters that have reached no watermark.
    pub fn room_for_publishes(&self) -> VoterRoom {
        VoterRoom::count(&self.raft, &self.announcements, |voter| voter.exhausted.is_some())
    }

    /// Counts the other voters whose disks are not critically low.
    pub fn room_for_entries(&self) -> VoterRoom {
        VoterRoom::count(&self.raft, &self.announcements, |voter| voter.is_disk_critical)
    }

    /// Counts the other voters whose disks are not nearly full.
    pub fn room_for_routing(&self) -> VoterRoom {
        VoterRoom::count(&self.raft, &self.announcements, |voter| voter.is_disk_nearly_full)
    }

    /// Returns an error message suffix that lists the unresponsive members, or an empty string if there are none.
    pub fn unreachable_suffix(&self) -> String {
        let silent = members(&self.raft)
            .into_iter()
            .filter(|(node_id, _)| self.announcements.since_last_contact(*node_id).is_some());
        silent.map(|(node_id, _)| format!("; node {node_id} is not responding")).collect()
    }

    /// Returns whether another member responds within the minimum election timeout and is able to vote.
    pub(crate) async fn is_responsive(&self, node_id: NodeId) -> bool {
        let Some((_, address)) = members(&self.raft).into_iter().find(|(id, _)| *id == node_id) else { return false };
        let max_wait = Duration::from_millis(self.raft.config().election_timeout_min);
        let request = wire::AnnounceRequest { route: Some(self.network.route_to(node_id)), bootstraps: false };
        let answer = fetch_announcement(
            self.network.links(),
            &address.peer,
            request,
            max_wait.min(announcements::RESPONSE_TIMEOUT),
        );
        answer.await.is_ok_and(|answer| !answer.recovers)
    }

    /// Returns the time since node `node_id` last responded to the local node. Returns `None` if it has never
    /// responded, or if the local node is not the leader.
    pub fn since_last_contact(&self, node_id: NodeId) -> Option<Duration> {
        if self.network.group_id() != DEFAULT_GROUP {
            // Use the time of the node's last status report instead of Raft heartbeats. There are no heartbeats if the
            // node has no replica of this group, or if the group is idle and has suspended them.
            return self.reports.since_last_contact(node_id);
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let heard = metrics.heartbeat.as_ref()?.get(&node_id)?.as_ref()?;
        Some(heard.elapsed())
    }

    /// Returns whether this node has recently heard from the leader. On the leader, checks for recent contact with a
    /// quorum instead. Also returns `true` if the local Raft instance does not respond in time.
    ///
    /// It is not enough to check that a leader is known, because that leader may be dead. It cannot be replaced without
    /// a quorum, and a restarted node loads the previous leader's ID from disk.
    pub async fn has_leader_contact(&self) -> bool {
        if self.timers.mode() != TimerMode::Running {
            return self.timers.mode() == TimerMode::Suspended;
        }
        let max_wait = leader_timeout(&self.raft);
        if self.leadership.borrow().is_local {
            // Winning the election is not enough, because openraft rejects writes until a majority has acknowledged the
            // new leader.
            return since_quorum_ack(&self.raft.metrics().borrow_watched()).is_some();
        }
        if self.leadership.borrow().leader.is_none() {
            return false;
        }
        let heard = with_raft_state(&self.raft, |state| state.last_leader_contact());
        match tokio::time::timeout(RESPONSE_TIMEOUT, heard).await {
            Ok(Ok(heard)) => heard.is_some_and(|heard| heard.elapsed() < max_wait),
            _ => true,
        }
    }
}
