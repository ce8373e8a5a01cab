//! Which group is on which nodes, in a form that is quick to ask.

use crate::cluster::{Cluster, Member};
use crate::model::{Placed, allows};

/// A group is known by its place in `groups`, and a replica by its *seat*: its place among the group's nodes.
pub(crate) struct Layout<'a> {
    pub cluster: Cluster<'a>,
    pub groups: &'a [Placed],
    /// The nodes of all groups, one group after the other.
    seats: Vec<usize>,
    /// Where each group begins in `seats`, and where the last one ends.
    starts: Vec<usize>,
    leaders: Vec<Option<usize>>,
}

impl<'a> Layout<'a> {
    pub fn new(mut cluster: Cluster<'a>, groups: &'a [Placed]) -> Self {
        let mut seats = Vec::with_capacity(groups.iter().map(|group| group.nodes.len()).sum());
        let mut starts = Vec::with_capacity(groups.len() + 1);
        starts.push(0);
        for group in groups {
            for &id in &group.nodes {
                let node = cluster.find(id);
                cluster.add_replica(node, group.bytes);
                seats.push(node);
            }
            starts.push(seats.len());
        }
        let leaders = groups.iter().map(|group| cluster.leader_of(group)).collect();
        Self { cluster, groups, seats, starts, leaders }
    }

    pub fn member(&self, node: usize) -> &Member {
        &self.cluster.members[node]
    }

    pub fn nodes_of(&self, group: usize) -> &[usize] {
        &self.seats[self.starts[group]..self.starts[group + 1]]
    }

    pub fn members_of(&self, group: usize) -> impl Iterator<Item = &Member> {
        self.nodes_of(group).iter().map(|&node| self.member(node))
    }

    /// The group's leader, if it has one that answers.
    pub fn leader(&self, group: usize) -> Option<usize> {
        self.leaders[group]
    }

    /// Whether the group has a leader to carry a change out, and none is under way.
    pub fn is_ready(&self, group: usize) -> bool {
        self.leaders[group].is_some() && !self.groups[group].is_moving
    }

    /// How many of the group's replicas stay in the zone, if the one in the seat `without` goes.
    pub fn in_zone(&self, group: usize, zone: usize, without: Option<usize>) -> usize {
        self.members_of(group)
            .enumerate()
            .filter(|&(seat, member)| Some(seat) != without && member.zone == zone && member.state.keeps_replicas())
            .count()
    }

    /// How many other replicas share the zone with this one. Outside of the group's zones it is worse off than with any number.
    pub fn crowding(&self, group: usize, seat: usize) -> usize {
        let node = self.nodes_of(group)[seat];
        if !allows(&self.groups[group].zones, self.cluster.zone_name(node)) {
            return usize::MAX;
        }
        self.in_zone(group, self.member(node).zone, Some(seat))
    }

    /// Puts a replica on another node, to see what would come of it.
    pub fn reseat(&mut self, group: usize, seat: usize, to: usize) {
        let from = std::mem::replace(&mut self.seats[self.starts[group] + seat], to);
        self.cluster.remove_replica(from, self.groups[group].bytes);
        self.cluster.add_replica(to, self.groups[group].bytes);
    }
}
