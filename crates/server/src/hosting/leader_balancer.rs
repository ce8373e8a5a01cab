//! Spreads Raft leaders evenly across nodes. Every node computes the same plan. A node that leads too many groups
//! transfers leadership of some of them to other nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use dwell_placement::{Handover, next_handover};

use super::handover::is_worse_connected;
use crate::broker::replicas::Replicas;
use crate::namespaces::cluster_view::{ClusterView, placed};

/// How often to check whether leaders are evenly distributed.
const INTERVAL: Duration = Duration::from_secs(1);
/// The delay after a leadership transfer, which gives the old and new leaders time to report the change.
const REPORT_TIME: Duration = Duration::from_millis(250);

/// Balances leaders until the future is dropped.
pub(super) async fn run(cluster_view: &ClusterView, replicas: &Replicas) {
    let own_id = cluster_view.system().node_id;
    let mut pause = INTERVAL;
    // Raft groups whose leadership transfer failed. They are skipped until no other transfers remain.
    let mut failed = BTreeSet::new();
    loop {
        tokio::time::sleep(std::mem::replace(&mut pause, INTERVAL)).await;
        let catalog = cluster_view.catalog();
        let mut placed = placed(&catalog, &cluster_view.leads());
        placed.iter_mut().for_each(|group| group.is_moving |= failed.contains(&group.group_id));
        let Some(Handover { group_id, to }) = next_handover(own_id, &cluster_view.move_targets(&catalog), &placed)
        else {
            failed.clear();
            continue;
        };
        let Some(replica) = replicas.get(group_id) else { continue };
        if is_worse_connected(&replica.resources.group, to) {
            failed.insert(group_id);
            continue;
        }
        match replica.resources.group.transfer().transfer_leader(Some(to), Some(own_id)).await {
            Ok(_) => pause = REPORT_TIME,
            Err(error) => {
                tracing::debug!(group_id, to, %error, "failed to transfer leadership");
                failed.insert(group_id);
            }
        }
    }
}
