//! Selects target nodes for replicas.

use crate::cluster::Member;
use crate::layout::Layout;

/// An index of the nodes that are up, grouped by zone and sorted by load. It allows a replica to be placed without
/// scanning every node.
pub(crate) struct Targets {
    by_zone: Vec<Vec<usize>>,
}

/// A candidate node for a new replica.
#[derive(Clone, Copy)]
pub(crate) struct Target {
    pub node: usize,
    /// How many other replicas of the Raft group are in the same zone as this node.
    pub crowding: usize,
}

impl Targets {
    pub fn new<K: Ord>(layout: &Layout, fullness: impl Fn(&Member) -> K) -> Self {
        let mut by_zone = vec![Vec::new(); layout.cluster.zones.len()];
        for node in layout.cluster.up() {
            by_zone[layout.member(node).zone].push(node);
        }
        for nodes in &mut by_zone {
            nodes.sort_by_key(|&node| fullness(layout.member(node)));
        }
        Self { by_zone }
    }

    /// Returns the least loaded candidate node in each allowed zone, excluding nodes that already host the Raft group.
    /// `slot` is the index of the replica being replaced, if any.
    pub fn best_per_zone(&self, layout: &Layout, group: usize, slot: Option<usize>) -> impl Iterator<Item = Target> {
        let names = &layout.groups[group].zones;
        let any = 0..if names.is_empty() { self.by_zone.len() } else { 0 };
        let named = names.iter().filter_map(|name| layout.cluster.zones.binary_search(&name.as_str()).ok());
        any.chain(named).filter_map(move |zone| {
            let node = *self.by_zone[zone].iter().find(|node| !layout.nodes_of(group).contains(node))?;
            Some(Target { node, crowding: layout.in_zone(group, zone, slot) })
        })
    }

    /// Returns the target node that best spreads the group's replicas across zones. Ties go to the least loaded node.
    pub fn best(&self, layout: &Layout, group: usize, slot: Option<usize>) -> Option<Target> {
        self.best_per_zone(layout, group, slot)
            .min_by_key(|target| (target.crowding, layout.member(target.node).load()))
    }

    /// Returns the nodes that could host the replica at index `slot` without reducing zone diversity.
    pub fn no_worse(&self, layout: &Layout, group: usize, slot: usize) -> impl Iterator<Item = usize> {
        let crowding = layout.crowding(group, slot);
        self.best_per_zone(layout, group, Some(slot)).filter(move |to| to.crowding <= crowding).map(|to| to.node)
    }
}
