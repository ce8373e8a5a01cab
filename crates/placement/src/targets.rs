//! The nodes that could take a replica.

use crate::cluster::Member;
use crate::layout::Layout;

/// The nodes that are up, zone by zone, the emptiest first: so finding one for a group takes no look at all of them.
pub(crate) struct Targets {
    by_zone: Vec<Vec<usize>>,
}

/// A node that could take a replica of some group.
#[derive(Clone, Copy)]
pub(crate) struct Target {
    pub node: usize,
    /// How many other replicas of the group it would share its zone with.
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

    /// From each of the group's zones the emptiest node that does not hold it, to replace the replica in `seat` or to be added.
    pub fn of_each_zone(&self, layout: &Layout, group: usize, seat: Option<usize>) -> impl Iterator<Item = Target> {
        let names = &layout.groups[group].zones;
        let any = 0..if names.is_empty() { self.by_zone.len() } else { 0 };
        let named = names.iter().filter_map(|name| layout.cluster.zones.binary_search(&name.as_str()).ok());
        any.chain(named).filter_map(move |zone| {
            let node = *self.by_zone[zone].iter().find(|node| !layout.nodes_of(group).contains(node))?;
            Some(Target { node, crowding: layout.in_zone(group, zone, seat) })
        })
    }

    /// The one that spreads the group best, and of those the one that holds least.
    pub fn best(&self, layout: &Layout, group: usize, seat: Option<usize>) -> Option<Target> {
        self.of_each_zone(layout, group, seat).min_by_key(|target| (target.crowding, layout.member(target.node).load()))
    }

    /// Those that could take the replica in `seat` and leave the group spread as well as it is.
    pub fn no_worse(&self, layout: &Layout, group: usize, seat: usize) -> impl Iterator<Item = usize> {
        let crowding = layout.crowding(group, seat);
        self.of_each_zone(layout, group, Some(seat)).filter(move |to| to.crowding <= crowding).map(|to| to.node)
    }
}
