//! Chooses the nodes for a new Raft group.

use crate::cluster::Cluster;
use crate::error::PlacementError;
use crate::model::{GroupPlacement, Node, NodeState, allows};

/// Checks that the given zones have enough nodes for the requested number of replicas. If `zones` is empty, all zones
/// are considered. Temporarily unreachable nodes are counted, because they may recover.
pub fn check_capacity(nodes: &[Node], replicas: usize, zones: &[String]) -> Result<(), PlacementError> {
    if replicas == 0 {
        return Err(PlacementError::NoReplicas);
    }
    let staying = || nodes.iter().filter(|node| node.state.keeps_replicas());
    if let Some(zone) = zones.iter().find(|&zone| staying().all(|node| node.zone != *zone)) {
        return Err(PlacementError::EmptyZone { zone: zone.clone() });
    }
    match staying().filter(|node| allows(zones, &node.zone)).take(replicas).count() {
        nodes if nodes < replicas => Err(PlacementError::TooFewNodes { replicas, nodes }),
        _ => Ok(()),
    }
}

/// Chooses the nodes for a new Raft group, spreading the replicas over as many zones as possible. Within that
/// constraint, prefers the nodes with the fewest replicas, and breaks ties in favor of those with the least data.
///
/// The first node in the result should become the leader, because it currently leads the fewest groups. Temporarily
/// unreachable nodes are used only if too few nodes are up, and only for a minority of the replicas.
pub fn place(
    nodes: &[Node],
    placed: &[GroupPlacement],
    replicas: usize,
    zones: &[String],
) -> Result<Vec<u64>, PlacementError> {
    let mut placer = Placer::new(nodes);
    for group in placed {
        placer.add(group);
    }
    placer.place(replicas, zones)
}

/// An incremental version of [`place`], which does not recount the existing groups each time it places a new one.
#[derive(Debug)]
pub struct Placer<'a> {
    nodes: &'a [Node],
    cluster: Cluster<'a>,
    leaders: Vec<usize>,
}

impl<'a> Placer<'a> {
    /// Creates a placer in which no node hosts any replicas yet.
    pub fn new(nodes: &'a [Node]) -> Self {
        let cluster = Cluster::new(nodes);
        Self { nodes, leaders: vec![0; cluster.members.len()], cluster }
    }

    /// Records the load that an existing Raft group places on its nodes. If the group has no leader, assumes that its
    /// first node will become the leader, as happens in a new group.
    pub fn add(&mut self, group: &GroupPlacement) {
        for &id in &group.nodes {
            self.cluster.add_replica(self.cluster.find(id), group.bytes);
        }
        if let Some(id) = group.leader.or(group.nodes.first().copied()) {
            self.leaders[self.cluster.find(id)] += 1;
        }
    }

    /// Chooses the nodes for a new Raft group in the same way as [`place`], taking into account the groups added so
    /// far.
    pub fn place(&self, replicas: usize, zones: &[String]) -> Result<Vec<u64>, PlacementError> {
        check_capacity(self.nodes, replicas, zones)?;
        let members = &self.cluster.members;
        let mut free: Vec<usize> = (0..members.len())
            .filter(|&node| members[node].state.keeps_replicas() && allows(zones, self.cluster.zone_name(node)))
            .collect();
        let up = free.iter().filter(|&&node| members[node].is_up()).count();
        if up <= replicas / 2 {
            return Err(PlacementError::TooFewUp { replicas, up });
        }

        let is_silent = |node: usize| members[node].state == NodeState::Silent;
        let mut in_zone = vec![0_usize; self.cluster.zones.len()];
        let mut chosen = Vec::with_capacity(replicas);
        for _ in 0..replicas {
            let rank = |node: usize| (is_silent(node), in_zone[members[node].zone], members[node].load());
            let Some(best) = (0..free.len()).min_by_key(|&at| rank(free[at])) else { break };
            let node = free.swap_remove(best);
            in_zone[members[node].zone] += 1;
            chosen.push(node);
        }
        chosen.sort_by_key(|&node| (is_silent(node), self.leaders[node]));
        Ok(chosen.into_iter().map(|node| members[node].id).collect())
    }
}
