//! Finds the nodes for a new group.

use crate::cluster::Cluster;
use crate::error::PlacementError;
use crate::model::{Node, NodeState, Placed, allows};

/// Whether a group of so many `replicas` in these `zones` (none: any) has room. Silent nodes count: they may come back.
pub fn check_room(nodes: &[Node], replicas: usize, zones: &[String]) -> Result<(), PlacementError> {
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

/// The nodes for a new group: in as many zones as can be, then those with the fewest replicas, then with the fewest bytes.
///
/// The first one is to lead: it leads the fewest. Silent nodes are taken only if too few are up, and only as a minority.
pub fn place(nodes: &[Node], placed: &[Placed], replicas: usize, zones: &[String]) -> Result<Vec<u64>, PlacementError> {
    let mut placer = Placer::new(nodes);
    for group in placed {
        placer.add(group);
    }
    placer.place(replicas, zones)
}

/// [`place`] for many groups in a row, without counting all the others anew for each.
#[derive(Debug)]
pub struct Placer<'a> {
    nodes: &'a [Node],
    cluster: Cluster<'a>,
    leaders: Vec<usize>,
}

impl<'a> Placer<'a> {
    /// For nodes that hold nothing yet.
    pub fn new(nodes: &'a [Node]) -> Self {
        let cluster = Cluster::new(nodes);
        Self { nodes, leaders: vec![0; cluster.members.len()], cluster }
    }

    /// Counts a group. One without a leader counts as led by its first node, which is about to be elected if it is new.
    pub fn add(&mut self, group: &Placed) {
        for &id in &group.nodes {
            self.cluster.add_replica(self.cluster.find(id), group.bytes);
        }
        if let Some(id) = group.leader.or(group.nodes.first().copied()) {
            self.leaders[self.cluster.find(id)] += 1;
        }
    }

    /// What [`place`] says, given the groups that were added.
    pub fn place(&self, replicas: usize, zones: &[String]) -> Result<Vec<u64>, PlacementError> {
        check_room(self.nodes, replicas, zones)?;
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
