//! Long-polls the other members for their [reports](super::reports). A member responds when its report changes, or
//! after two heartbeat intervals.
//!
//! Members are also probed over a new connection. Forwarding opens connections on demand, and a stateful firewall or a
//! lack of file descriptors blocks those while the established ones keep working.

use std::collections::BTreeMap;
use std::time::Duration;

use dwell_proto::peer::{AnnounceRequest, ReportRequest};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::task::JoinSet;

use super::convert::log_id_to_wire;
use super::network::PeerNetwork;
use super::reports::Reports;
use crate::raft::handle::{Raft, members};
use crate::types::{NodeAddress, NodeId};

/// The delay before retrying a failed poll.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The interval between probes, in maximum election timeouts.
const PROBE_INTERVAL: u32 = 2;

/// Polls the other members of the system group until the future is dropped or the group stops.
pub(crate) async fn run(raft: &Raft, network: &PeerNetwork, reports: &Reports) {
    let config = raft.config();
    // Use the same timeout as Raft: the minimum time that a follower waits for a heartbeat before it starts an
    // election.
    let max_wait = Duration::from_millis(config.election_timeout_max + config.election_timeout_min);
    let probe_interval = Duration::from_millis(config.election_timeout_max) * PROBE_INTERVAL;
    let mut changes = raft.server_metrics();
    let mut pollers = BTreeMap::new();
    loop {
        let others: BTreeMap<_, _> = members(raft).into_iter().filter(|(id, _)| id != raft.node_id()).collect();
        pollers.retain(|node_id, (address, _)| others.get(node_id) == Some(&*address));
        for (node_id, address) in others {
            pollers.entry(node_id).or_insert_with(|| {
                // Dropping the `JoinSet` aborts the task.
                let mut task = JoinSet::new();
                let raft = raft.clone();
                let reports = reports.clone();
                let network = network.clone();
                let poller = Poller { raft, reports, network, node_id, address: address.clone(), max_wait };
                task.spawn(async move { futures::future::join(poller.poll(), poller.probe(probe_interval)).await });
                (address, task)
            });
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Polls one member for its report. Dropping the poller discards that report.
struct Poller {
    raft: Raft,
    reports: Reports,
    network: PeerNetwork,
    node_id: NodeId,
    address: NodeAddress,
    /// The timeout of a request.
    max_wait: Duration,
}

impl Poller {
    async fn poll(&self) {
        let Poller { raft, reports, network, node_id, address, max_wait } = self;
        let Ok(link) = network.links().link(&address.peer) else { return };

        let mut known_version = None;
        let mut has_failed = false;
        let mut answered_membership = None;
        loop {
            let membership =
                raft.server_metrics().borrow_watched().membership_config.log_id().as_ref().map(log_id_to_wire);
            let request = ReportRequest { route: Some(network.route_to(*node_id)), known_version, membership };
            match tokio::time::timeout(*max_wait, link.reports().report(request)).await {
                Ok(Ok(response)) => {
                    let response = response.into_inner();
                    known_version = Some(response.version);
                    has_failed = false;
                    reports.record_removal(*node_id, response.caller_is_removed);
                    reports.record_newer_members(*node_id, response.newer_members);
                    answered_membership = membership;
                    reports.record(*node_id, address, response.report);
                }
                // Retry immediately after the first failure, which may be just a broken connection.
                Ok(Err(_)) if !has_failed => has_failed = true,
                _ => {
                    // The member's last answer holds only for the membership that it was compared with.
                    if answered_membership != membership {
                        reports.record_newer_members(*node_id, Vec::new());
                    }
                    known_version = None;
                    reports.forget(*node_id);
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    async fn probe(&self, interval: Duration) {
        loop {
            tokio::time::sleep(interval).await;
            let is_removed = self.reports.removed_by().borrow().contains(&self.node_id);
            if !is_removed && self.reports.subscribe().borrow().contains_key(&self.node_id) {
                // Try twice, because a single lost packet delays a connection by a second.
                let accepts = self.accepts_connection().await || self.accepts_connection().await;
                self.reports.record_probe(self.node_id, accepts);
            }
        }
    }

    async fn accepts_connection(&self) -> bool {
        let Ok(mut client) = self.network.links().fresh(&self.address.peer) else { return false };
        let request = AnnounceRequest { route: Some(self.network.route_to(self.node_id)), bootstraps: false };
        matches!(tokio::time::timeout(self.max_wait, client.announce(request)).await, Ok(Ok(_)))
    }
}

impl Drop for Poller {
    fn drop(&mut self) {
        self.reports.record_removal(self.node_id, false);
        self.reports.record_newer_members(self.node_id, Vec::new());
        self.reports.forget(self.node_id);
    }
}
