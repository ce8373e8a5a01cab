//! Checks that a connected majority serves while a fault is still active.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use super::cluster::Cluster;
use super::error::HarnessError;
use super::node_id::NodeId;
use super::service::round_trip_message;

/// The time allowed in addition to the fault's planned length. Together, they are about twenty election timeouts.
const TIMEOUT: Duration = Duration::from_secs(6);
/// The time after which a probe is repeated. Its message may have gone to another probe, or to a deposed leader.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the nodes that hold the namespace under test. Call this before the fault, which may hide them.
///
/// Returns none for a partitioned namespace, because no single majority can serve all of its partitions.
pub(super) async fn replicas(cluster: &Cluster) -> Result<Vec<NodeId>, HarnessError> {
    if !cluster.has_namespaces() {
        return Ok(cluster.members());
    }
    let namespace = cluster.client().describe_namespace(cluster.namespace()).await?;
    Ok(if namespace.partitions == 0 { namespace.node_ids } else { Vec::new() })
}

/// Checks that some connected majority of `replicas`, if there is one, confirms and delivers a message through each of
/// its nodes. Returns the violation otherwise.
pub(super) async fn check(cluster: &Cluster, replicas: &[NodeId]) -> Option<String> {
    let is_running = |id: &NodeId| cluster.node(*id).is_ok_and(|node| node.process_id().is_some() && !node.is_paused());
    let running: Vec<NodeId> = replicas.iter().copied().filter(is_running).collect();
    let majority_of =
        |nodes: &[NodeId]| clique(nodes, replicas.len() / 2 + 1, &|from, to| cluster.network().can_connect(from, to));
    let connected = majority_of(&running)?;
    let mut probes: FuturesUnordered<_> = running.iter().map(|node| serves(cluster, *node)).collect();
    let mut serving = Vec::new();
    let waiting = async {
        while majority_of(&serving).is_none()
            && let Some(node) = probes.next().await
        {
            serving.push(node);
        }
    };
    tokio::time::timeout(TIMEOUT, waiting).await.err()?;
    Some(format!("the nodes {connected:?} were a connected majority, but only {serving:?} served"))
}

/// Waits until a message makes a round trip through the node, and returns the node's ID.
async fn serves(cluster: &Cluster, id: NodeId) -> NodeId {
    let address = cluster.node(id).map(|node| node.client_address()).unwrap_or_default();
    let attempt = || tokio::time::timeout(ATTEMPT_TIMEOUT, round_trip_message(&address, cluster.namespace()));
    while !matches!(attempt().await, Ok(Ok(()))) {
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    id
}

/// Finds `size` of the `nodes` that can all connect to each other.
fn clique(nodes: &[NodeId], size: usize, can_connect: &impl Fn(NodeId, NodeId) -> bool) -> Option<Vec<NodeId>> {
    if size == 0 {
        return Some(Vec::new());
    }
    let (&first, rest) = nodes.split_first()?;
    let peers: Vec<NodeId> =
        rest.iter().copied().filter(|peer| can_connect(first, *peer) && can_connect(*peer, first)).collect();
    let with_first = clique(&peers, size - 1, can_connect).map(|others| [vec![first], others].concat());
    with_first.or_else(|| clique(rest, size, can_connect))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_is_connected_only_if_all_of_its_links_work_both_ways() {
        let nodes = [1, 2, 3, 4, 5];
        assert_eq!(clique(&nodes, 3, &|_, to| to != 1 && to != 3), Some(vec![2, 4, 5]));
        assert_eq!(clique(&nodes, 3, &|from, to| matches!(from.abs_diff(to), 1 | 4)), None, "a ring");
    }
}
