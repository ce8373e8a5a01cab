//! Balances leadership across nodes.
//!
//! Every node computes the same cluster-wide plan and executes only its own transfers. This prevents all nodes from
//! transferring leadership to the least loaded node at the same time.
//!
//! Balancing stops when no node can pass leadership, directly or through a chain of transfers, to a node that leads at
//! least two fewer Raft groups. The busiest node then leads as few groups as the replica placement allows (Harvey,
//! Ladner, Lovász and Tamir, *Semi-matchings for bipartite graphs and load balancing*, 2003).

use std::cmp::Reverse;
use std::collections::VecDeque;

use crate::cluster::Cluster;
use crate::layout::Layout;
use crate::model::{GroupPlacement, Node, NodeState};

/// A planned leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Handover {
    /// The ID of the group.
    pub group_id: u64,
    /// The node ID of the new leader. The node is up and is a member of the group.
    pub to: u64,
}

/// Returns the next leadership transfer for node `own_id`, if any. A draining node gives up leadership of as many Raft
/// groups as possible.
///
/// Groups with a replica move in progress keep their leaders. Information about other nodes may be slightly stale, but
/// `placed` must reflect all transfers that node `own_id` has already made.
pub fn next_handover(own_id: u64, nodes: &[Node], placed: &[GroupPlacement]) -> Option<Handover> {
    next_handovers(nodes, placed).into_iter().find_map(|(from, handover)| (from == own_id).then_some(handover))
}

/// Computes [`next_handover`] for all nodes. Returns each planned leadership transfer, paired with the ID of the node
/// that should start it.
pub fn next_handovers(nodes: &[Node], placed: &[GroupPlacement]) -> Vec<(u64, Handover)> {
    let leaders = Leaders::new(Layout::new(Cluster::new(nodes), placed));
    let mut steps = leaders.direct_steps();
    // If no single leadership transfer improves the balance, try a chain of transfers. A chain helps only if it runs to
    // completion, so do not start one while a leader election is pending.
    if steps.is_empty() && leaders.may_win.iter().all(|&groups| groups == 0) {
        steps.extend(leaders.step_along_chain());
    }
    let id = |node| leaders.layout.member(node).id;
    steps.iter().map(|step| (id(step.from), Handover { group_id: step.group_id, to: id(step.to) })).collect()
}

struct Step {
    group_id: u64,
    from: usize,
    to: usize,
}

struct Leaders<'a> {
    layout: Layout<'a>,
    /// For each node, the groups that it leads, sorted by ID.
    led: Vec<Vec<usize>>,
    /// For each node, the number of its Raft groups that have no known leader. The node may already have won the
    /// election in any of these groups.
    may_win: Vec<usize>,
}

impl<'a> Leaders<'a> {
    fn new(layout: Layout<'a>) -> Self {
        let mut led = vec![Vec::new(); layout.cluster.members.len()];
        let mut may_win = vec![0; led.len()];
        for group in 0..layout.groups.len() {
            let nodes = layout.nodes_of(group);
            match layout.leader(group) {
                Some(leader) => led[leader].push(group),
                None if layout.members_of(group).filter(|member| member.state.is_reachable()).count()
                    > nodes.len() / 2 =>
                {
                    nodes.iter().for_each(|&node| may_win[node] += 1);
                }
                None => {}
            }
        }
        for groups in &mut led {
            groups.sort_by_key(|&group| layout.groups[group].group_id);
        }
        Self { layout, led, may_win }
    }

    /// Returns every leadership transfer that node `from` could make.
    fn steps(&self, from: usize) -> impl Iterator<Item = Step> {
        self.led[from].iter().filter(|&&group| self.layout.is_ready(group)).flat_map(move |&group| {
            let group_id = self.layout.groups[group].group_id;
            let others = self.layout.nodes_of(group).iter().filter(move |&&to| to != from);
            others.filter(|&&to| self.layout.member(to).is_up()).map(move |&to| Step { group_id, from, to })
        })
    }

    /// Returns at most one leadership transfer per node. Each transfer distributes the leaders more evenly, whether or
    /// not the other transfers are executed.
    fn direct_steps(&self) -> Vec<Step> {
        let is_draining = |node| self.layout.member(node).state == NodeState::Draining;
        let mut at_most: Vec<usize> = self.led.iter().zip(&self.may_win).map(|(led, more)| led.len() + more).collect();
        let mut sources: Vec<usize> = (0..self.led.len()).collect();
        sources.sort_by_key(|&node| Reverse((is_draining(node), self.led[node].len())));
        let share = self.layout.groups.len().div_ceil(self.layout.cluster.up().count().max(1));
        let mut is_served = vec![false; self.led.len()];
        let mut steps = Vec::new();
        for from in sources {
            let Some(step) = self.steps(from).min_by_key(|step| (at_most[step.to], step.to)) else { continue };
            let leads = self.led[from].len();
            // If a transfer from a busier node to this target is already planned, the target may have no capacity left.
            // In that case, plan another one only if `from` leads more than its fair share of groups.
            if is_draining(from) || (leads >= at_most[step.to] + 2 && (leads > share || !is_served[step.to])) {
                is_served[step.to] = true;
                at_most[step.to] += 1;
                steps.push(step);
            }
        }
        steps
    }

    /// Finds the shortest chain of leadership transfers from a busy node to a node that leads at least two fewer
    /// groups. Tries the busiest nodes first, and returns the last transfer in the chain.
    ///
    /// The transfers run in reverse order, so that no node temporarily leads more groups than the first node in the
    /// chain. Each transfer shortens the chain, so balancing always terminates.
    fn step_along_chain(&self) -> Option<Step> {
        let leads = |node: usize| self.led[node].len();
        let mut nodes: Vec<usize> = self.layout.cluster.up().collect();
        nodes.sort_by_key(|&node| Reverse(leads(node)));
        // Visit each node only once. The searches start at progressively less busy nodes, so a dead end in one search
        // is also a dead end in every later search.
        let mut seen = vec![false; self.led.len()];
        for equals in nodes.chunk_by(|&one, &other| leads(one) == leads(other)) {
            let level = leads(equals[0]);
            let mut queue: VecDeque<usize> = equals.iter().copied().filter(|&node| !seen[node]).collect();
            equals.iter().for_each(|&node| seen[node] = true);
            while let Some(from) = queue.pop_front() {
                for step in self.steps(from) {
                    if leads(step.to) + 2 <= level {
                        return Some(step);
                    }
                    if !std::mem::replace(&mut seen[step.to], true) {
                        queue.push_back(step.to);
                    }
                }
            }
        }
        None
    }
}
