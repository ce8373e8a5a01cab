//! The nodes, with what each one holds.

use crate::model::{Node, NodeState, Placed};

/// A node, and the sum of what is placed on it.
#[derive(Debug)]
pub(crate) struct Member {
    pub id: u64,
    /// Its place in [`Cluster::zones`].
    pub zone: usize,
    pub state: NodeState,
    pub replicas: usize,
    /// Wide and signed, so that sums and differences need no care.
    pub bytes: i128,
}

impl Member {
    pub fn is_up(&self) -> bool {
        self.state == NodeState::Up
    }

    /// The lesser takes a replica first.
    pub fn load(&self) -> (usize, i128, u64) {
        (self.replicas, self.bytes, self.id)
    }
}

/// Inside this crate a node is known by its place in `members`.
#[derive(Debug)]
pub(crate) struct Cluster<'a> {
    /// In the order of their ids. One more at the end stands for all nodes that are not known.
    pub members: Vec<Member>,
    /// In the order of their names. There is one at least.
    pub zones: Vec<&'a str>,
    ids: Vec<u64>,
}

impl<'a> Cluster<'a> {
    /// The nodes, with nothing on them.
    pub fn new(nodes: &'a [Node]) -> Self {
        let mut zones: Vec<&str> = nodes.iter().map(|node| node.zone.as_str()).chain([""]).collect();
        zones.sort_unstable();
        zones.dedup();
        let member = |id, zone, state| Member { id, zone, state, replicas: 0, bytes: 0 };
        let mut members: Vec<Member> = nodes
            .iter()
            .map(|node| member(node.id, zones.partition_point(|zone| *zone < node.zone.as_str()), node.state))
            .collect();
        members.sort_unstable_by_key(|member| member.id);
        let ids = members.iter().map(|member| member.id).collect();
        members.push(member(u64::MAX, 0, NodeState::Gone));
        Self { members, zones, ids }
    }

    pub fn find(&self, id: u64) -> usize {
        self.ids.binary_search(&id).unwrap_or(self.ids.len())
    }

    pub fn zone_name(&self, node: usize) -> &str {
        self.zones[self.members[node].zone]
    }

    pub fn up(&self) -> impl Iterator<Item = usize> {
        (0..self.members.len()).filter(|&node| self.members[node].is_up())
    }

    /// The group's leader, if it has one that answers.
    pub fn leader_of(&self, group: &Placed) -> Option<usize> {
        group.leader.map(|id| self.find(id)).filter(|&node| self.members[node].state.answers())
    }

    pub fn add_replica(&mut self, node: usize, bytes: u64) {
        self.members[node].replicas += 1;
        self.members[node].bytes += i128::from(bytes);
    }

    pub fn remove_replica(&mut self, node: usize, bytes: u64) {
        self.members[node].replicas -= 1;
        self.members[node].bytes -= i128::from(bytes);
    }
}
