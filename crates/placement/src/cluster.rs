//! An index of the nodes and their load.

use crate::model::{GroupPlacement, Node, NodeState};

/// A node, with the number and total size of its replicas.
#[derive(Debug)]
pub(crate) struct Member {
    pub id: u64,
    /// An index into [`Cluster::zones`].
    pub zone: usize,
    pub state: NodeState,
    pub replicas: usize,
    /// The total size of the node's replicas, as an `i128` so that sums and differences cannot overflow.
    pub bytes: i128,
}

impl Member {
    pub fn is_up(&self) -> bool {
        self.state == NodeState::Up
    }

    /// Returns a sort key. The node with the lowest key is the first to receive a replica.
    pub fn load(&self) -> (usize, i128, u64) {
        (self.replicas, self.bytes, self.id)
    }
}

/// The nodes and zones of a cluster. This crate identifies a node by its index in `members`.
#[derive(Debug)]
pub(crate) struct Cluster<'a> {
    /// The nodes, sorted by ID, followed by one placeholder for all unknown nodes.
    pub members: Vec<Member>,
    /// The sorted zone names. Never empty.
    pub zones: Vec<&'a str>,
    ids: Vec<u64>,
}

impl<'a> Cluster<'a> {
    /// Creates a cluster with no replicas.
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

    /// Returns the Raft group's leader, or `None` if the leader is unknown or unreachable.
    pub fn leader_of(&self, group: &GroupPlacement) -> Option<usize> {
        group.leader.map(|id| self.find(id)).filter(|&node| self.members[node].state.is_reachable())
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
