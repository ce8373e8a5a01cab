//! Which group is moved next, if any.

use crate::change::{Change, Reason};
use crate::cluster::{Cluster, Member};
use crate::layout::Layout;
use crate::model::{Node, NodeState, Placed};
use crate::targets::Targets;
use crate::{balance, repair};

/// Where a group is to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The group.
    pub group_id: u64,
    /// All its nodes: those that it has, with one more, one less, or one replaced.
    pub nodes: Vec<u64>,
    /// Why.
    pub reason: Reason,
}

/// The most urgent move, in the order of [`Reason`]. None if all is as good as it gets, or a move is under way.
///
/// - Only a node that is up gets a replica, and no group is taken below the replicas that it is to have.
/// - Only a group with a leader is moved.
/// - A move that is overdue, has no leader, or a node that does not answer, holds no other up. If that node is gone, it is replaced.
/// - While a node is silent, nothing is moved for zones, counts or bytes; and its own groups only to replace a node that is gone.
pub fn next_move(nodes: &[Node], placed: &[Placed]) -> Option<Move> {
    let cluster = Cluster::new(nodes);
    if placed.iter().any(|group| is_under_way(&cluster, group)) {
        return None;
    }
    let layout = Layout::new(cluster, placed);
    let ids: Vec<u64> = layout.cluster.members.iter().map(|member| member.id).collect();
    let Change { group, seat, to, reason } = next_change(layout)?;

    let mut nodes = placed[group].nodes.clone();
    if let Some(seat) = seat {
        nodes.remove(seat);
    }
    nodes.extend(to.map(|node| ids[node]));
    Some(Move { group_id: placed[group].group_id, nodes, reason })
}

fn is_under_way(cluster: &Cluster, group: &Placed) -> bool {
    group.is_moving
        && !group.is_overdue
        && cluster.leader_of(group).is_some()
        && group.nodes.iter().all(|&id| cluster.members[cluster.find(id)].state.answers())
}

fn next_change(layout: Layout) -> Option<Change> {
    let targets = Targets::new(&layout, Member::load);
    if let Some(change) = repair::most_urgent(&layout, &targets) {
        return Some(change);
    }
    // What is even depends on whether that node comes back.
    if layout.cluster.members.iter().any(|member| member.state == NodeState::Silent) {
        return None;
    }
    repair::spread_over_zones(&layout, &targets).or_else(|| balance::next(layout))
}
