//! Chooses the next namespace to move between nodes, and records completed moves. Runs on the leader of the system Raft
//! group.
//!
//! The scheduler is stateless. Each move is stored in the namespace catalog, and the namespace's leader [performs the
//! move](super::maintenance) and reports its completion. If either leader fails, its successor resumes the move from
//! the catalog.

use std::time::Duration;

use dwell_machine::{Catalog, Command, DrainNode, NamespaceRecord, PlaceNamespace, Reply, SettleNamespace};
use dwell_placement::{GroupPlacement, next_move};
use dwell_transport::logging::list;

use super::metrics::HostingMetrics;
use crate::namespaces::cluster_view::{ClusterView, Leads, placed};

/// The interval between checks for namespaces that need to be moved.
const INTERVAL: Duration = Duration::from_secs(1);
/// The shorter check interval that applies while a namespace is being moved.
const MOVING_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout for committing a command. Without it, a partitioned leader would wait forever.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The base timeout for moving a namespace to another node. The full timeout is this value plus twice the estimated
/// data transfer time.
const MOVE_TIMEOUT: Duration = Duration::from_secs(300);

/// Schedules moves of namespaces between nodes, until the future is dropped.
pub(super) async fn run(cluster_view: &ClusterView, metrics: &HostingMetrics, move_bytes_per_second: u64) {
    loop {
        let leads = cluster_view.system().leadership.borrow().is_local;
        if !leads {
            metrics.overdue.set(0);
            metrics.leaderless.set(0);
        }
        let is_busy = leads && step(cluster_view, metrics, move_bytes_per_second).await;
        tokio::time::sleep(if is_busy { MOVING_INTERVAL } else { INTERVAL }).await;
    }
}

/// Runs one scheduler iteration, which changes the placement of at most one namespace. Returns `true` if there may be
/// more work soon.
async fn step(cluster_view: &ClusterView, metrics: &HostingMetrics, move_bytes_per_second: u64) -> bool {
    let _planning = cluster_view.planning().await;
    let catalog = cluster_view.catalog();
    let leads = cluster_view.leads();
    metrics.leaderless.set(catalog.namespaces().filter(|record| !leads.contains_key(&record.group_id)).count() as i64);
    if let Some(NamespaceRecord { name, group_id, epoch, .. }) = arrived(&catalog, &leads) {
        if commit(cluster_view, Command::SettleNamespace(SettleNamespace { group_id: *group_id, epoch: *epoch })).await
        {
            tracing::info!(namespace = name, "finished moving a namespace");
        }
        return true;
    }
    let nodes = cluster_view.move_targets(&catalog);
    if let Some(node_id) = catalog.draining().find(|node_id| nodes.iter().all(|node| node.id != *node_id)) {
        // Cancel the drain, because the node has been removed from the cluster.
        return commit(cluster_view, Command::DrainNode(DrainNode { node_id, cancel: true })).await;
    }
    let mut placed = placed(&catalog, &leads);
    let now_ms = cluster_view.system().clock.now_ms();
    for (group, record) in placed.iter_mut().zip(catalog.namespaces()) {
        let taken = Duration::from_millis(now_ms.saturating_sub(record.placed_at_ms));
        group.is_overdue = is_overdue(group, taken, move_bytes_per_second);
    }
    metrics.overdue.set(placed.iter().filter(|group| group.is_overdue).count() as i64);
    let next = next_move(&nodes, &placed);
    let Some((next, record)) = next.and_then(|next| catalog.by_group_id(next.group_id).map(|record| (next, record)))
    else {
        return placed.iter().any(|group| group.is_moving && !group.is_overdue);
    };
    let place = PlaceNamespace { group_id: record.group_id, epoch: record.epoch, nodes: next.nodes.clone() };
    if commit(cluster_view, Command::PlaceNamespace(place)).await {
        let reason = next.reason.name();
        let from = list(&record.nodes);
        let to = list(&next.nodes);
        tracing::info!(namespace = record.name, from, to, reason, "moving a namespace");
    }
    true
}

/// Returns whether a namespace move has taken so long that it should no longer block other moves. An overdue move is
/// not cancelled.
fn is_overdue(group: &GroupPlacement, taken: Duration, bytes_per_second: u64) -> bool {
    group.is_moving && taken > MOVE_TIMEOUT + Duration::from_secs(group.bytes / bytes_per_second.max(1)) * 2
}

/// Finds a namespace whose replica move has finished according to its leader, but is still in progress according to the
/// catalog.
fn arrived<'a>(catalog: &'a Catalog, leads: &Leads) -> Option<&'a NamespaceRecord> {
    let mut moving = catalog.namespaces().map(|record| &**record).filter(|record| record.is_moving());
    moving.find(|record| leads.get(&record.group_id).is_some_and(|(_, lead)| lead.settled_epoch == Some(record.epoch)))
}

/// Commits a command and returns whether it succeeded. No retry is needed, because the scheduler's next iteration finds
/// the unfinished work again.
async fn commit(cluster_view: &ClusterView, command: Command) -> bool {
    let outcome = tokio::time::timeout(COMMIT_TIMEOUT, cluster_view.system().proposer.propose(command)).await;
    cluster_view.refresh().await;
    let is_done = matches!(outcome, Ok(Ok(Reply::Done)));
    if !is_done {
        tracing::debug!(?outcome, "failed to change the placement");
    }
    is_done
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_is_overdue_after_five_minutes_plus_twice_its_copy_time() {
        let moving = GroupPlacement { is_moving: true, bytes: 6400 << 20, ..GroupPlacement::default() };
        let after = |group: &GroupPlacement, seconds| is_overdue(group, Duration::from_secs(seconds), 64 << 20);
        assert_eq!([after(&moving, 500), after(&moving, 501)], [false, true]);
        assert!(!after(&GroupPlacement { is_moving: false, ..moving }, 501));
    }
}
