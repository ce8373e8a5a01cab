//! Updates cluster membership when a pod starts, or is removed by a scale-down.

use std::time::Duration;

use dwell_admin::{MoveTimeout, Report, drain};
use dwell_client::{Client, Error, Member};
use dwell_transport::logging::Outage;
use futures::future::join_all;

use crate::quorum::{Layout, is_responsive};
use crate::topology::{HostTemplate, Topology};

/// The maximum time that each join attempt waits for this node to catch up with the leader.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(600);
/// The default time to wait if a node cannot be drained because other nodes are unreachable. It is long enough for a
/// pod to restart.
const BLOCKED_DRAIN_TIMEOUT: Duration = Duration::from_secs(120);
/// The delay between attempts to join.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Ensures that this pod's node is a voting member and is registered with its current addresses. Retries until
/// successful. The node may be new, or may have been removed while it was down.
pub async fn ensure_member(client: &Client, topology: &Topology, node_id: u64) {
    let mut outage = Outage::begin();
    while let Err(error) = try_ensure_member(client, topology, node_id).await {
        // The first attempts fail while the other pods start.
        if outage.should_warn() {
            tracing::warn!(%error, "failed to register this node as a voting member; retrying");
        } else {
            tracing::info!(%error, "this node is not registered as a voting member yet; retrying");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn try_ensure_member(client: &Client, topology: &Topology, node_id: u64) -> Result<(), Error> {
    let peer = topology.peer_address(topology.ordinal);
    let address = topology.client_address(topology.ordinal);
    let status = client.leader_status().await?;
    let own = status.members.iter().find(|member| member.node_id == node_id);
    if own.is_some_and(|own| own.voter && own.peer_address == peer && own.client_address == address) {
        return Ok(());
    }
    tracing::info!(node_id, "requesting to join the cluster as a voting member");
    client.add_member(node_id, peer, address, CATCH_UP_TIMEOUT).await?;
    tracing::info!(node_id, "this node is a voting member");
    Ok(())
}

/// A member that was removed.
#[derive(Debug)]
pub struct Removed {
    /// The ordinal of the member's pod.
    pub ordinal: u32,
    /// The member's node ID.
    pub node_id: u64,
}

/// Drains and removes the members whose pod ordinal is `replicas` or higher, starting with the highest ordinal. Members
/// that do not belong to the StatefulSet are left unchanged.
///
/// Fails without changing anything if a namespace has no majority or would have too few nodes. Also fails if
/// unreachable nodes block a drain for `timeout`, which defaults to two minutes.
pub async fn prune(
    client: &Client,
    hosts: &HostTemplate,
    replicas: u32,
    timeout: Option<Duration>,
    report: &dyn Report,
    mut on_removed: impl FnMut(Removed) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let layout = Layout::read(client).await?;
    let leaving = leaving(&layout.members, hosts, replicas);
    if leaving.is_empty() {
        return Ok(());
    }
    let node_ids: Vec<u64> = leaving.iter().map(|(_, node_id)| *node_id).collect();
    let probe = async |member: &Member| is_responsive(client, member).await.then_some(member.node_id);
    let responsive = join_all(layout.members.iter().map(probe)).await.into_iter().flatten().collect();
    layout.check_removal(&node_ids.iter().copied().collect(), &responsive)?;
    drain(client, &node_ids, timeout.unwrap_or(BLOCKED_DRAIN_TIMEOUT), report).await?;
    for (ordinal, node_id) in leaving {
        client.remove_member(node_id).await?;
        on_removed(Removed { ordinal, node_id })?;
    }
    Ok(())
}

/// Drains the given nodes and waits for their replicas to move. If any drain fails to start, cancels the drains started
/// so far.
async fn drain(client: &Client, node_ids: &[u64], timeout: Duration, report: &dyn Report) -> anyhow::Result<()> {
    let nodes = client.placement().await?.nodes;
    if nodes.iter().all(|node| node.replicas == 0) {
        return Ok(());
    }
    // Start draining all of the nodes before waiting for any of them, so that no replica is moved to a node that is
    // also being removed.
    let to_drain: Vec<u64> = nodes
        .iter()
        .filter(|node| node_ids.contains(&node.node_id) && !node.draining)
        .map(|node| node.node_id)
        .collect();
    for (done, node_id) in to_drain.iter().enumerate() {
        if let Err(error) = client.drain_node(*node_id).await {
            for node_id in &to_drain[..done] {
                client.cancel_drain(*node_id).await?;
            }
            return Err(error.into());
        }
    }
    for node_id in node_ids {
        drain::wait(client, *node_id, report, MoveTimeout::new(Some(timeout))).await?;
    }
    Ok(())
}

fn leaving(members: &[Member], hosts: &HostTemplate, replicas: u32) -> Vec<(u32, u64)> {
    let pods = members.iter().filter_map(|member| Some((hosts.ordinal(&member.peer_address)?, member.node_id)));
    let mut leaving: Vec<(u32, u64)> = pods.filter(|(ordinal, _)| *ordinal >= replicas).collect();
    leaving.sort_unstable_by(|a, b| b.cmp(a));
    leaving
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn highest_ordinals_leave_first_and_external_members_stay() {
        let mut members = Vec::new();
        for (node_id, peer_address) in
            [(1, "d-0.p:7601"), (2, "d-1.p:7601"), (9_003, "d-2.p:7601"), (5_004, "d-3.p:7601"), (7, "10.0.0.1:7601")]
        {
            let member = Member { node_id, peer_address: peer_address.into(), ..Default::default() };
            members.push(member);
        }
        let hosts = "d-{ordinal}.p".parse().unwrap();
        assert_eq!(leaving(&members, &hosts, 2), [(3, 5_004), (2, 9_003)]);
        assert_eq!(leaving(&members, &hosts, 4), []);
    }
}
