//! Spreads the leaders: each node hands over what it leads too much. All know the same, so none need be told.

use std::collections::BTreeSet;
use std::time::Duration;

use dwell_placement::{Handover, next_handover};

use super::metrics::HostingMetrics;
use crate::overview::{Overview, placed};
use crate::replicas::Replicas;

/// How often it is looked whether there is anything to hand over.
const INTERVAL: Duration = Duration::from_secs(1);
/// After a handover: until both nodes have reported it.
const REPORT_TIME: Duration = Duration::from_millis(250);

/// Runs until it is dropped.
pub(super) async fn run(overview: &Overview, replicas: &Replicas, metrics: &HostingMetrics) {
    let own_id = overview.system().node_id;
    let mut pause = INTERVAL;
    // Passed over until nothing else is to be handed over.
    let mut failed = BTreeSet::new();
    loop {
        tokio::time::sleep(std::mem::replace(&mut pause, INTERVAL)).await;
        let catalog = overview.catalog();
        let mut placed = placed(&catalog, &overview.leads());
        placed.iter_mut().for_each(|group| group.is_moving |= failed.contains(&group.group_id));
        let Some(Handover { group_id, to }) = next_handover(own_id, &overview.steady_nodes(&catalog), &placed) else {
            failed.clear();
            continue;
        };
        let Some(replica) = replicas.get(group_id) else { continue };
        match replica.services.group.transfer_leader(Some(to), Some(own_id)).await {
            Ok(_) => {
                metrics.handovers.inc();
                pause = REPORT_TIME;
            }
            Err(error) => {
                tracing::debug!(group_id, to, %error, "a leadership was not handed over");
                failed.insert(group_id);
            }
        }
    }
}
