//! Polls the cluster members for their versions, states and clock readings. On the leader, the monitor also assigns the
//! cluster ID, records which nodes hold data, and upgrades the command format.

use std::time::Duration;

use dwell_machine::{Command, Identify};
use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::watch;

use crate::clock::ClusterClock;
use crate::leader::tzdb_update::TzdbUpdater;
use crate::peer::PeerNetwork;
use crate::peer::announcements::Announcements;
use crate::peer::announcer::Announcer;
use crate::proposer::{Batching, Proposer};
use crate::raft::handle::{Raft, members, with_state};
use crate::raft::leadership::Leadership;
use crate::types::NodeId;

/// The polling interval. At this interval, a clock that drifts by 5% is off by at most 25 ms before the leader detects
/// the drift.
const INTERVAL: Duration = Duration::from_millis(500);

/// The shorter polling interval that applies at startup, until this node is recorded as holding data. On the leader, it
/// also applies until cluster time is initialized, and while another node waits for its record.
const STARTUP_INTERVAL: Duration = Duration::from_millis(50);

/// A background task that periodically polls all cluster members. It runs as part of the system Raft group.
pub(crate) struct ClusterMonitor {
    raft: Raft,
    network: PeerNetwork,
    clock: ClusterClock,
    announcer: Announcer,
    announcements: Announcements,
    proposer: Proposer,
    tzdb: TzdbUpdater,
}

impl ClusterMonitor {
    pub(crate) fn new(
        raft: Raft,
        network: PeerNetwork,
        clock: ClusterClock,
        announcer: Announcer,
        announcements: Announcements,
        proposer: Proposer,
        tzdb: TzdbUpdater,
    ) -> Self {
        Self { raft, network, clock, announcer, announcements, proposer, tzdb }
    }

    /// Runs until the group stops.
    pub(crate) async fn run(self, mut leadership: watch::Receiver<Leadership>) {
        loop {
            let applied = with_state(&self.raft, |state_machine| {
                let machine = state_machine.machine();
                (machine.cluster_id(), machine.holders().to_vec(), machine.command_format_applied())
            });
            let Ok((cluster_id, holders, command_format)) = applied.await else { return };
            self.announcements.record_applied(command_format);
            self.network.identity().learn(cluster_id, &holders);
            let leads = leadership.borrow_and_update().is_local;
            let own_id = *self.raft.node_id();
            self.announcements.record(own_id, self.announcer.announce(self.network.identity().id(), None).into());
            self.poll_members().await;
            if leads {
                let proposing = async {
                    self.identify(cluster_id, &holders).await;
                    self.tzdb.update().await;
                };
                // Keep polling the other nodes while proposing. A proposal may wait for the clocks to agree, and that
                // requires new clock samples.
                let asking = async {
                    while !self.clock.is_initialized() {
                        tokio::time::sleep(STARTUP_INTERVAL).await;
                        self.poll_members().await;
                    }
                    std::future::pending().await
                };
                tokio::select! {
                    biased;
                    () = proposing => {}
                    () = asking => {}
                }
            }
            let is_starting = self.network.identity().awaits_record(own_id)
                || leads && (!self.clock.is_initialized() || self.is_record_due());
            let pause = if is_starting { STARTUP_INTERVAL } else { INTERVAL };
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                changed = leadership.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Returns whether a voter, or a learner that has stored the cluster ID, is not yet recorded as holding data.
    fn is_record_due(&self) -> bool {
        let membership = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let has_id = |node_id: &NodeId| self.announcements.get(*node_id).is_some_and(|it| it.cluster_id.is_some());
        let identified = members(&self.raft).into_iter().map(|(node_id, _)| node_id).filter(has_id);
        membership.voter_ids().chain(identified).any(|node_id| self.network.identity().awaits_record(node_id))
    }

    async fn poll_members(&self) {
        self.announcements
            .poll_members(&self.raft, self.network.links(), &self.clock, |to| self.network.route_to(to))
            .await;
    }

    /// Proposes a command that assigns the cluster ID, records which nodes hold data, and upgrades the command format.
    /// Does nothing if all three are up to date.
    async fn identify(&self, cluster_id: Option<u64>, holders: &[NodeId]) {
        let own_cluster = self.network.identity().id();
        let has_data = |node_id: &NodeId| {
            let announced = self.announcements.get(*node_id).and_then(|announced| announced.cluster_id);
            own_cluster.is_some() && announced == own_cluster && holders.binary_search(node_id).is_err()
        };
        let adopted = self.announcements.format_to_adopt(&self.raft).unwrap_or(0);
        let new: Vec<NodeId> = members(&self.raft).into_iter().map(|(id, _)| id).filter(has_data).collect();
        let offered = if cluster_id.is_none() { self.network.identity().fresh() } else { 0 };
        if offered == 0 && new.is_empty() && adopted == 0 {
            return;
        }
        let command =
            Command::Identify(Identify { cluster_id: offered, holders: new, format: adopted, ..Identify::default() });
        match self.proposer.submit(command, Batching::Linger).await.wait().await {
            Ok(_) => self.announcements.record_applied(adopted),
            Err(error) => tracing::debug!(%error, "failed to commit the cluster ID, data holders or command format"),
        }
    }
}
