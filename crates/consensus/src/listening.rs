//! Asks every other member for its [report](crate::reports), again and again. One answers when it has something new to say, and
//! after two heartbeats at the latest.

use std::collections::BTreeMap;
use std::time::Duration;

use dwell_proto::peer::ReportRequest;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::task::JoinSet;

use crate::announcements::members;
use crate::group::Group;
use crate::types::{NodeAddress, NodeId};

/// After a call that failed.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

impl Group {
    /// Listens to the other members of the system group, until this is dropped or the group stops.
    pub async fn listen_to_reports(&self) {
        let mut changes = self.raft.server_metrics();
        let mut listening = BTreeMap::new();
        loop {
            let others: BTreeMap<_, _> =
                members(&self.raft).into_iter().filter(|(id, _)| *id != self.node_id).collect();
            listening.retain(|node_id, (address, _)| others.get(node_id) == Some(&*address));
            for (node_id, address) in others {
                listening.entry(node_id).or_insert_with(|| {
                    // It ends with the set.
                    let mut task = JoinSet::new();
                    task.spawn(Listener { group: self.clone(), node_id, address: address.clone() }.run());
                    (address, task)
                });
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}

/// Of one member.
struct Listener {
    group: Group,
    node_id: NodeId,
    address: NodeAddress,
}

impl Listener {
    async fn run(self) {
        let Listener { group, node_id, address } = &self;
        let Ok(link) = group.links.link(&address.peer) else { return };
        let config = group.raft.config();
        // As long as a follower whose timers run waits for a heartbeat, at least.
        let patience = Duration::from_millis(config.election_timeout_max + config.election_timeout_min);
        let (mut known_version, mut has_failed) = (None, false);
        loop {
            let request = ReportRequest { route: Some(group.route_to(*node_id)), known_version };
            match tokio::time::timeout(patience, link.reports().report(request)).await {
                Ok(Ok(response)) => {
                    let response = response.into_inner();
                    (known_version, has_failed) = (Some(response.version), false);
                    group.reports.record(*node_id, address, response.report);
                }
                // A connection that broke is made anew at once.
                Ok(Err(_)) if !has_failed => has_failed = true,
                _ => {
                    known_version = None;
                    group.reports.forget(*node_id);
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.group.reports.forget(self.node_id);
    }
}
