//! A simulated cluster that validates each placement decision and applies it immediately.

use dwell_placement::{GroupPlacement, Move, Node, NodeState, next_handover, next_move, place};

pub const GIB: u64 = 1 << 30;

#[derive(Clone, Debug)]
pub struct World {
    pub nodes: Vec<Node>,
    pub groups: Vec<GroupPlacement>,
}

impl World {
    /// Creates one node for each letter in `zones`, using the letter as the node's zone. Node IDs start at 1.
    pub fn new(zones: &str) -> Self {
        let mut world = Self { nodes: Vec::new(), groups: Vec::new() };
        world.join(zones);
        world
    }

    pub fn join(&mut self, zones: &str) {
        for zone in zones.chars() {
            self.nodes.push(Node { id: self.nodes.len() as u64 + 1, zone: zone.into(), state: NodeState::Up });
        }
    }

    pub fn set(&mut self, id: u64, state: NodeState) {
        self.nodes[id as usize - 1].state = state;
    }

    pub fn state(&self, id: u64) -> NodeState {
        self.nodes.get(id as usize - 1).map_or(NodeState::Gone, |node| node.state)
    }

    pub fn is_reachable(&self, id: u64) -> bool {
        matches!(self.state(id), NodeState::Up | NodeState::Draining)
    }

    /// Adds a Raft group with replicas on `nodes`. The first node is the leader. Group IDs start at 0.
    pub fn put(&mut self, nodes: &[u64]) -> &mut GroupPlacement {
        let at = self.groups.len();
        let group_id = at as u64;
        let leader = Some(nodes[0]);
        self.groups.push(GroupPlacement {
            group_id,
            replicas: nodes.len(),
            nodes: nodes.into(),
            leader,
            ..GroupPlacement::default()
        });
        &mut self.groups[at]
    }

    pub fn create(&mut self, groups: usize, replicas: usize) {
        for _ in 0..groups {
            self.put(&place(&self.nodes, &self.groups, replicas, &[]).expect("the cluster should have enough nodes"));
        }
    }

    /// Elects a new leader, if possible, for each group whose leader is unreachable or was removed.
    pub fn elect(&mut self) {
        for at in 0..self.groups.len() {
            let group = &self.groups[at];
            let voters: Vec<u64> = group.nodes.iter().copied().filter(|&id| self.is_reachable(id)).collect();
            let leader = group.leader.filter(|id| voters.contains(id)).or(voters.first().copied());
            self.groups[at].leader = leader.filter(|_| voters.len() > group.nodes.len() / 2);
        }
    }

    pub fn next_move(&self) -> Option<Move> {
        next_move(&self.nodes, &self.groups)
    }

    /// Applies replica moves until the planner proposes no more, and returns the applied moves.
    pub fn settle(&mut self) -> Vec<Move> {
        let mut moves = Vec::new();
        self.elect();
        while let Some(next) = self.next_move() {
            self.carry_out(&next);
            moves.push(next);
            assert!(moves.len() < 1000, "balancing did not terminate: {:?}", &moves[990..]);
        }
        moves
    }

    pub fn carry_out(&mut self, next: &Move) {
        let group = &self.groups[next.group_id as usize];
        let added: Vec<_> = next.nodes.iter().filter(|id| !group.nodes.contains(id)).collect();
        let removed: Vec<_> = group.nodes.iter().filter(|id| !next.nodes.contains(id)).collect();
        assert!(group.leader.is_some());
        assert_eq!(added.len().max(removed.len()), 1, "{next:?} of {group:?}");
        assert_eq!(next.nodes.len() + removed.len(), group.nodes.len() + added.len(), "a node is listed twice");
        assert!(next.nodes.len() >= group.replicas.min(group.nodes.len()));
        assert!(next.nodes.len() <= group.replicas.max(group.nodes.len()));
        assert!(added.iter().all(|&&id| self.eligible_nodes(group).any(|node| node.id == id)), "{next:?} of {group:?}");
        assert!(removed.iter().all(|&&id| self.state(id) != NodeState::Silent));
        self.groups[next.group_id as usize].nodes.clone_from(&next.nodes);
        self.elect();
    }

    /// Returns the nodes that could host another replica of the group.
    pub fn eligible_nodes(&self, group: &GroupPlacement) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| {
            node.state == NodeState::Up
                && !group.nodes.contains(&node.id)
                && (group.zones.is_empty() || group.zones.contains(&node.zone))
        })
    }

    /// Runs rounds of simultaneous leadership transfers until no more are needed. Returns the number of transfers.
    ///
    /// A node knows immediately which groups it leads. It learns about another node's leadership changes after
    /// `lag(own, other)` rounds (at most four).
    pub fn spread_leaders(&mut self, lag: impl Fn(u64, u64) -> usize) -> usize {
        let mut history = vec![self.leaders(); 5];
        let mut handovers = 0;
        while history.len() == 5 || history[history.len() - 6..].windows(2).any(|pair| pair[0] != pair[1]) {
            assert!(history.len() < 300, "balancing did not terminate: {:?}", self.led());
            let mut leaders = self.leaders();
            for own in self.nodes.iter().map(|node| node.id) {
                let mut view = self.groups.clone();
                for (at, group) in view.iter_mut().enumerate().filter(|(_, group)| group.leader != Some(own)) {
                    let claims = |id: u64| history[history.len() - 1 - lag(own, id)][at] == Some(id);
                    group.leader = group.nodes.iter().copied().find(|&id| id != own && claims(id));
                }
                let Some(handover) = next_handover(own, &self.nodes, &view) else { continue };
                let group = &self.groups[handover.group_id as usize];
                assert!(group.leader == Some(own) && !group.is_moving && group.nodes.contains(&handover.to));
                assert!(handover.to != own && self.state(handover.to) == NodeState::Up);
                leaders[handover.group_id as usize] = Some(handover.to);
                handovers += 1;
            }
            self.groups.iter_mut().zip(&leaders).for_each(|(group, &leader)| group.leader = leader);
            history.push(leaders);
        }
        handovers
    }

    fn leaders(&self) -> Vec<Option<u64>> {
        self.groups.iter().map(|group| group.leader).collect()
    }

    pub fn led(&self) -> Vec<u64> {
        self.sum(|group, id| u64::from(group.leader == Some(id)))
    }

    pub fn held(&self) -> Vec<u64> {
        self.sum(|group, id| u64::from(group.nodes.contains(&id)))
    }

    pub fn bytes(&self) -> Vec<u64> {
        self.sum(|group, id| u64::from(group.nodes.contains(&id)) * group.bytes)
    }

    fn sum(&self, of: impl Fn(&GroupPlacement, u64) -> u64) -> Vec<u64> {
        self.nodes.iter().map(|node| self.groups.iter().map(|group| of(group, node.id)).sum()).collect()
    }
}
