//! Waiting until a node that is drained holds no replica.

use std::time::Duration;

use anyhow::ensure;
use dwell_client::{Client, Placement};

use crate::arguments::Output;
use crate::move_timeout::MoveTimeout;
use crate::output;

/// How often the cluster is asked.
const ASK_INTERVAL: Duration = Duration::from_millis(250);

/// Says how far it is whenever that changes. Errors: somebody ends the draining; the cluster does not answer; `timeout` expires.
pub async fn wait(client: &Client, node_id: u64, format: Output, mut timeout: MoveTimeout) -> anyhow::Result<()> {
    let mut told = String::new();
    loop {
        let placement = client.placement().await?;
        let Some(progress) = progress(&placement, node_id)? else { return Ok(()) };
        timeout.check(&placement)?;
        if progress != told {
            output::note(format, &progress);
            told = progress;
        }
        tokio::time::sleep(ASK_INTERVAL).await;
    }
}

/// None if nothing is left on the node.
fn progress(placement: &Placement, node_id: u64) -> anyhow::Result<Option<String>> {
    let Some(node) = placement.nodes.iter().find(|node| node.node_id == node_id) else { return Ok(None) };
    let leaving = placement.moves.iter().find(|moved| moved.from_node_ids.contains(&node_id));
    if node.replicas == 0 && leaving.is_none() {
        return Ok(None);
    }
    ensure!(node.draining, "node {node_id} is not drained any more: somebody has cancelled that");
    let moving = leaving.map(|moved| format!("; {} is being moved", moved.namespace)).unwrap_or_default();
    let silent = if node.answers { "" } else { "; it does not answer, and what only it has stays there until it does" };
    Ok(Some(format!("node {node_id} holds {} replicas{moving}{silent}", node.replicas.max(1))))
}

#[cfg(test)]
mod tests {
    use dwell_client::{Move, PlacedNode};

    use super::*;

    #[test]
    fn a_node_is_empty_when_its_last_replica_has_arrived_elsewhere() {
        let node = PlacedNode { node_id: 4, answers: true, draining: true, ..PlacedNode::default() };
        let last = Move { namespace: "shop".into(), from_node_ids: vec![4], ..Move::default() };
        let mut placement = Placement { nodes: vec![node], moves: vec![last] };
        assert_eq!(progress(&placement, 4).unwrap().unwrap(), "node 4 holds 1 replicas; shop is being moved");
        placement.nodes[0].answers = false;
        assert!(progress(&placement, 4).unwrap().unwrap().contains("it does not answer"));
        placement.nodes[0].draining = false;
        assert!(progress(&placement, 4).is_err());
        placement.moves.clear();
        assert_eq!(progress(&placement, 4).unwrap(), None);
    }
}
