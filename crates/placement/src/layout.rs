//! An index that maps each Raft group to its replicas.

use crate::cluster::{Cluster, Member};
use crate::model::{GroupPlacement, allows};

/// The assignment of replicas to nodes. A group is identified by its index in `groups`, and a replica by its *slot*,
/// which is its index in the group's node list.
pub(crate) struct Layout<'a> {
    pub cluster: Cluster<'a>,
    pub groups: &'a [GroupPlacement],
    /// The concatenated node lists of all groups.
    slots: Vec<usize>,
    /// The start offset of each group in `slots`. The last element is the length of `slots`.
    starts: Vec<usize>,
    leaders: Vec<Option<usize>>,
}

impl<'a> Layout<'a> {
    pub fn new(mut cluster: Cluster<'a>, groups: &'a [GroupPlacement]) -> Self {
        let mut slots = Vec::with_capacity(groups.iter().map(|group| group.nodes.len()).sum());
        let mut starts = Vec::with_capacity(groups.len() + 1);
        starts.push(0);
        for group in groups {
            for &id in &group.nodes {
                let node = cluster.find(id);
                cluster.add_replica(node, group.bytes);
                slots.push(node);
            }
            starts.push(slots.len());
        }
        let leaders = groups.iter().map(|group| cluster.leader_of(group)).collect();
        Self { cluster, groups, slots, starts, leaders }
    }

    pub fn member(&self, node: usize) -> &Member {
        &self.cluster.members[node]
    }

    pub fn nodes_of(&self, group: usize) -> &[usize] {
        &self.slots[self.starts[group]..self.starts[group + 1]]
    }

    pub fn members_of(&self, group: usize) -> impl Iterator<Item = &Member> {
        self.nodes_of(group).iter().map(|&node| self.member(node))
    }

    /// Returns the Raft group's leader, or `None` if the leader is unknown or unreachable.
    pub fn leader(&self, group: usize) -> Option<usize> {
        self.leaders[group]
    }

    /// Returns true if the group has a leader and no move in progress.
    pub fn is_ready(&self, group: usize) -> bool {
        self.leaders[group].is_some() && !self.groups[group].is_moving
    }

    /// Counts a Raft group's replicas in `zone`, ignoring replicas on draining or permanently lost nodes. `without` is
    /// the index of an additional replica to ignore.
    pub fn in_zone(&self, group: usize, zone: usize, without: Option<usize>) -> usize {
        self.members_of(group)
            .enumerate()
            .filter(|&(slot, member)| Some(slot) != without && member.zone == zone && member.state.keeps_replicas())
            .count()
    }

    /// Counts the group's other replicas that are in the same zone as the replica at index `slot`. Returns `usize::MAX`
    /// if the group is not allowed in that zone.
    pub fn crowding(&self, group: usize, slot: usize) -> usize {
        let node = self.nodes_of(group)[slot];
        if !allows(&self.groups[group].zones, self.cluster.zone_name(node)) {
            return usize::MAX;
        }
        self.in_zone(group, self.member(node).zone, Some(slot))
    }

    /// Assigns a replica to another node, to simulate a move.
    pub fn reassign(&mut self, group: usize, slot: usize, to: usize) {
        let from = std::mem::replace(&mut self.slots[self.starts[group] + slot], to);
        self.cluster.remove_replica(from, self.groups[group].bytes);
        self.cluster.add_replica(to, self.groups[group].bytes);
    }
}
