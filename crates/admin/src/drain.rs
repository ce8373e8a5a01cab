//! Waits for all replicas to move off a draining node.

use std::time::Duration;

use anyhow::ensure;
use dwell_client::{Client, Placement};

use crate::move_timeout::MoveTimeout;
use crate::report::{Report, plural};

/// The interval between checks of the replica placement.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits for a drain to finish, and reports its progress.
///
/// # Errors
/// Fails if the drain is cancelled, the cluster is unavailable, or `timeout` expires.
pub async fn wait(client: &Client, node_id: u64, report: &dyn Report, mut timeout: MoveTimeout) -> anyhow::Result<()> {
    let mut reported = String::new();
    loop {
        let placement = client.placement().await?;
        let Some(progress) = progress(&placement, node_id)? else { return Ok(()) };
        timeout.check(&placement)?;
        if progress != reported {
            report.notice(&progress);
            reported = progress;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Describes the progress of a drain, or returns `None` if the node has no replicas left.
fn progress(placement: &Placement, node_id: u64) -> anyhow::Result<Option<String>> {
    let Some(node) = placement.nodes.iter().find(|node| node.node_id == node_id) else { return Ok(None) };
    let leaving = placement.moves.iter().find(|moved| moved.from_node_ids.contains(&node_id));
    if node.replicas == 0 && leaving.is_none() {
        return Ok(None);
    }
    ensure!(node.draining, "the drain of node {node_id} was cancelled");
    let moving = leaving.map(|moved| format!("; {} is being moved", moved.namespace)).unwrap_or_default();
    let unreachable = if node.reachable {
        ""
    } else {
        "; the node is unreachable, so data stored only there cannot move until it returns"
    };
    Ok(Some(format!("node {node_id} holds {}{moving}{unreachable}", plural(node.replicas.max(1), "replica"))))
}

#[cfg(test)]
mod tests {
    use dwell_client::{Move, PlacedNode};

    use super::*;

    #[test]
    fn a_node_is_empty_when_its_last_replica_has_arrived_elsewhere() {
        let node = PlacedNode { node_id: 4, reachable: true, draining: true, ..PlacedNode::default() };
        let last = Move { namespace: "shop".into(), from_node_ids: vec![4], ..Move::default() };
        let mut placement = Placement { nodes: vec![node], moves: vec![last] };
        assert_eq!(progress(&placement, 4).unwrap().unwrap(), "node 4 holds 1 replica; shop is being moved");
        placement.nodes[0].reachable = false;
        assert!(progress(&placement, 4).unwrap().unwrap().contains("the node is unreachable"));
        placement.nodes[0].draining = false;
        assert!(progress(&placement, 4).is_err());
        placement.moves.clear();
        assert_eq!(progress(&placement, 4).unwrap(), None);
    }
}
