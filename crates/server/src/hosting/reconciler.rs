//! Decides, on the system group's leader, which namespace is moved next, and notes when it has arrived.
//!
//! It remembers nothing: a move stands in the catalog, the namespace's leader [carries it out](super::steward), and says so in its
//! report. Whoever leads next, here or there, goes on from that.

use std::time::Duration;

use dwell_machine::{Catalog, Command, DrainNode, NamespaceRecord, PlaceNamespace, Reply, SettleNamespace};
use dwell_placement::{Placed, next_move};

use super::metrics::HostingMetrics;
use crate::overview::{Leads, Overview, placed};

/// How often the placement is looked at.
const INTERVAL: Duration = Duration::from_secs(1);
/// The same while something is moved.
const MOVING_INTERVAL: Duration = Duration::from_millis(100);
/// How long a command may take: a leader that is cut off keeps it for ever.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// A move is overdue after so long, and twice what its bytes take.
const MOVE_PATIENCE: Duration = Duration::from_secs(300);

/// Runs until it is dropped.
pub(super) async fn run(overview: &Overview, metrics: &HostingMetrics, move_bytes_per_second: u64) {
    loop {
        let leads = overview.system().leadership.borrow().is_local;
        if !leads {
            metrics.overdue.set(0);
            metrics.leaderless.set(0);
        }
        let is_busy = leads && step(overview, metrics, move_bytes_per_second).await;
        tokio::time::sleep(if is_busy { MOVING_INTERVAL } else { INTERVAL }).await;
    }
}

/// Does one thing, if there is one. True if there may be more soon.
async fn step(overview: &Overview, metrics: &HostingMetrics, move_bytes_per_second: u64) -> bool {
    let _planning = overview.planning().await;
    let (catalog, leads) = (overview.catalog(), overview.leads());
    metrics.leaderless.set(catalog.namespaces().filter(|record| !leads.contains_key(&record.group_id)).count() as i64);
    if let Some(NamespaceRecord { name, group_id, epoch, .. }) = arrived(&catalog, &leads) {
        if commit(overview, Command::SettleNamespace(SettleNamespace { group_id: *group_id, epoch: *epoch })).await {
            tracing::info!(namespace = name, "a move is complete");
        }
        return true;
    }
    let nodes = overview.steady_nodes(&catalog);
    if let Some(node_id) = catalog.draining().find(|node_id| nodes.iter().all(|node| node.id != *node_id)) {
        // It was removed.
        return commit(overview, Command::DrainNode(DrainNode { node_id, cancel: true })).await;
    }
    let (mut placed, now_ms) = (placed(&catalog, &leads), overview.system().clock.now_ms());
    for (group, record) in placed.iter_mut().zip(catalog.namespaces()) {
        let taken = Duration::from_millis(now_ms.saturating_sub(record.placed_at_ms));
        group.is_overdue = is_overdue(group, taken, move_bytes_per_second);
    }
    metrics.overdue.set(placed.iter().filter(|group| group.is_overdue).count() as i64);
    let next = next_move(&nodes, &placed);
    let Some((next, record)) = next.and_then(|next| catalog.of_group(next.group_id).map(|record| (next, record)))
    else {
        return placed.iter().any(|group| group.is_moving && !group.is_overdue);
    };
    let place = PlaceNamespace { group_id: record.group_id, epoch: record.epoch, nodes: next.nodes.clone() };
    if commit(overview, Command::PlaceNamespace(place)).await {
        let reason = next.reason.name();
        metrics.moves.with_label_values(&[reason]).inc();
        tracing::info!(namespace = record.name, from = ?record.nodes, to = ?next.nodes, reason, "moving a namespace");
    }
    true
}

/// Whether a move has taken so long that the others are not to wait for it any more. It goes on.
fn is_overdue(group: &Placed, taken: Duration, bytes_per_second: u64) -> bool {
    group.is_moving && taken > MOVE_PATIENCE + Duration::from_secs(group.bytes / bytes_per_second.max(1)) * 2
}

/// A namespace that is being moved, and whose leader says that it is where it is to be.
fn arrived<'a>(catalog: &'a Catalog, leads: &Leads) -> Option<&'a NamespaceRecord> {
    let mut moving = catalog.namespaces().map(|record| &**record).filter(|record| record.is_moving());
    moving.find(|record| leads.get(&record.group_id).is_some_and(|(_, lead)| lead.settled_epoch == Some(record.epoch)))
}

/// False if it was not done: what is left to do is found again.
async fn commit(overview: &Overview, command: Command) -> bool {
    let outcome = tokio::time::timeout(COMMIT_TIMEOUT, overview.system().proposer.propose(command)).await;
    overview.refresh().await;
    let is_done = matches!(outcome, Ok(Ok(Reply::Done)));
    if !is_done {
        tracing::debug!(?outcome, "the placement was not changed");
    }
    is_done
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_is_overdue_five_minutes_after_twice_what_its_bytes_take() {
        let moving = Placed { is_moving: true, bytes: 6400 << 20, ..Placed::default() };
        let after = |group: &Placed, seconds| is_overdue(group, Duration::from_secs(seconds), 64 << 20);
        assert_eq!([after(&moving, 500), after(&moving, 501)], [false, true]);
        assert!(!after(&Placed { is_moving: false, ..moving }, 501));
    }
}
