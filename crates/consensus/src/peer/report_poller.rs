//! Long-polls the other members for their [reports](super::reports). A member responds when its report changes, or
//! after two heartbeat intervals.

use std::collections::BTreeMap;
use std::time::Duration;

use dwell_proto::peer::ReportRequest;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::task::JoinSet;

use super::network::PeerNetwork;
use super::reports::Reports;
use crate::raft::handle::{Raft, members};
use crate::types::{NodeAddress, NodeId};

/// The delay before retrying a failed poll.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Polls the other members of the system group until the future is dropped or the group stops.
pub(crate) async fn run(raft: &Raft, network: &PeerNetwork, reports: &Reports) {
    let config = raft.config();
    // Use the same timeout as Raft: the minimum time that a follower waits for a heartbeat before it starts an
    // election.
    let max_wait = Duration::from_millis(config.election_timeout_max + config.election_timeout_min);
    let mut changes = raft.server_metrics();
    let mut pollers = BTreeMap::new();
    loop {
        let others: BTreeMap<_, _> = members(raft).into_iter().filter(|(id, _)| id != raft.node_id()).collect();
        pollers.retain(|node_id, (address, _)| others.get(node_id) == Some(&*address));
        for (node_id, address) in others {
            pollers.entry(node_id).or_insert_with(|| {
                // Dropping the `JoinSet` aborts the task.
                let mut task = JoinSet::new();
                let poller = Poller { reports: reports.clone(), node_id };
                task.spawn(poller.run(network.clone(), address.clone(), max_wait));
                (address, task)
            });
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Polls one member for its leadership report. Dropping the poller discards that report.
struct Poller {
    reports: Reports,
    node_id: NodeId,
}

impl Poller {
    async fn run(self, network: PeerNetwork, address: NodeAddress, max_wait: Duration) {
        let Poller { reports, node_id } = &self;
        let Ok(link) = network.links().link(&address.peer) else { return };

        let (mut known_version, mut has_failed) = (None, false);
        loop {
            let request = ReportRequest { route: Some(network.route_to(*node_id)), known_version };
            match tokio::time::timeout(max_wait, link.reports().report(request)).await {
                Ok(Ok(response)) => {
                    let response = response.into_inner();
                    (known_version, has_failed) = (Some(response.version), false);
                    reports.record(*node_id, &address, response.report);
                }
                // Retry immediately after the first failure, which may be just a broken connection.
                Ok(Err(_)) if !has_failed => has_failed = true,
                _ => {
                    known_version = None;
                    reports.forget(*node_id);
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }
}

impl Drop for Poller {
    fn drop(&mut self) {
        self.reports.forget(self.node_id);
    }
}
