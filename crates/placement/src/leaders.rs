//! Spreads leaders over the nodes.
//!
//! Every node works out the same plan for all, and does its own part of it. So they do not all rush at the node that leads least.
//! It ends when no node can pass a leader on, directly or along a chain of others, to one that leads two fewer. Then the most that
//! any node leads is as little as the placement allows (Harvey, Ladner, Lovász and Tamir, *Semi-matchings for bipartite graphs
//! and load balancing*, 2003).

use std::cmp::Reverse;
use std::collections::VecDeque;

use crate::cluster::Cluster;
use crate::layout::Layout;
use crate::model::{Node, NodeState, Placed};

/// A group that another node is to lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Handover {
    /// The group.
    pub group_id: u64,
    /// One of its nodes, which is up.
    pub to: u64,
}

/// Which of the groups that the node `own_id` leads it should hand over now, if any. A draining node hands over all that it can.
///
/// Groups that are moving keep their leaders. What the node knows of others may be a little old, but a group that it has handed
/// over must no longer be given as its own.
pub fn next_handover(own_id: u64, nodes: &[Node], placed: &[Placed]) -> Option<Handover> {
    next_handovers(nodes, placed).into_iter().find_map(|(from, handover)| (from == own_id).then_some(handover))
}

/// What [`next_handover`] says on each node for which it says something, with that node's id.
pub fn next_handovers(nodes: &[Node], placed: &[Placed]) -> Vec<(u64, Handover)> {
    let leaders = Leaders::new(Layout::new(Cluster::new(nodes), placed));
    let mut steps = leaders.direct_steps();
    // A step along a chain gains nothing by itself, so it is not taken on a guess.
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
    /// For each node, the groups that it leads, in the order of their ids.
    led: Vec<Vec<usize>>,
    /// For each node, how many groups it may lead already without that being known.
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
                None if layout.members_of(group).filter(|member| member.state.answers()).count() > nodes.len() / 2 => {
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

    /// All handovers that a node could make.
    fn steps(&self, from: usize) -> impl Iterator<Item = Step> {
        self.led[from].iter().filter(|&&group| self.layout.is_ready(group)).flat_map(move |&group| {
            let group_id = self.layout.groups[group].group_id;
            let others = self.layout.nodes_of(group).iter().filter(move |&&to| to != from);
            others.filter(|&&to| self.layout.member(to).is_up()).map(move |&to| Step { group_id, from, to })
        })
    }

    /// At most one for each node. Each is a gain, whichever of the others are made.
    fn direct_steps(&self) -> Vec<Step> {
        let is_draining = |node| self.layout.member(node).state == NodeState::Draining;
        let mut at_most: Vec<usize> = self.led.iter().zip(&self.may_win).map(|(led, more)| led.len() + more).collect();
        let mut givers: Vec<usize> = (0..self.led.len()).collect();
        givers.sort_by_key(|&node| Reverse((is_draining(node), self.led[node].len())));
        let share = self.layout.groups.len().div_ceil(self.layout.cluster.up().count().max(1));
        let mut is_served = vec![false; self.led.len()];
        let mut steps = Vec::new();
        for from in givers {
            let Some(step) = self.steps(from).min_by_key(|step| (at_most[step.to], step.to)) else { continue };
            let leads = self.led[from].len();
            // A node within its share leaves the gap to a busier one, which may have filled it by now.
            if is_draining(from) || (leads >= at_most[step.to] + 2 && (leads > share || !is_served[step.to])) {
                is_served[step.to] = true;
                at_most[step.to] += 1;
                steps.push(step);
            }
        }
        steps
    }

    /// The last step of the shortest chain from a node to one that leads two fewer, beginning with those that lead most.
    ///
    /// The last, so that no node leads more than the first one meanwhile. Afterwards the chain is shorter, so this ends.
    fn step_along_chain(&self) -> Option<Step> {
        let leads = |node: usize| self.led[node].len();
        let mut nodes: Vec<usize> = self.layout.cluster.up().collect();
        nodes.sort_by_key(|&node| Reverse(leads(node)));
        // What led nowhere from nodes that lead more leads nowhere from the others: each node is looked at once.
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
