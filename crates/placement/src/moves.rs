//! Selects the next replica move.

use crate::change::{Change, Reason};
use crate::cluster::{Cluster, Member};
use crate::layout::Layout;
use crate::model::{GroupPlacement, Node, NodeState};
use crate::targets::Targets;
use crate::{balance, repair};

/// A new placement for a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The ID of the group.
    pub group_id: u64,
    /// The group's complete new node list, with one node added, removed or replaced.
    pub nodes: Vec<u64>,
    /// The reason for the move.
    pub reason: Reason,
}

/// Returns the most urgent move, as ordered by [`Reason`]. Returns `None` if the placement cannot be improved or a move
/// is in progress.
///
/// - Only nodes that are up receive replicas, and no group is reduced below its desired replica count.
/// - Only groups with a leader are moved.
/// - A move in progress does not block other moves if it is overdue, its group has no leader, or it involves an
///   unreachable node. A node that is permanently lost is replaced even during a move.
/// - While any node is temporarily unreachable (`Silent`), balancing by zone, replica count and data size is suspended.
///   That node's groups are changed only to replace a permanently lost node.
pub fn next_move(nodes: &[Node], placed: &[GroupPlacement]) -> Option<Move> {
    let cluster = Cluster::new(nodes);
    if placed.iter().any(|group| is_in_progress(&cluster, group)) {
        return None;
    }
    let layout = Layout::new(cluster, placed);
    let ids: Vec<u64> = layout.cluster.members.iter().map(|member| member.id).collect();
    let Change { group, slot, to, reason } = next_change(layout)?;

    let mut nodes = placed[group].nodes.clone();
    if let Some(slot) = slot {
        nodes.remove(slot);
    }
    nodes.extend(to.map(|node| ids[node]));
    Some(Move { group_id: placed[group].group_id, nodes, reason })
}

fn is_in_progress(cluster: &Cluster, group: &GroupPlacement) -> bool {
    group.is_moving
        && !group.is_overdue
        && cluster.leader_of(group).is_some()
        && group.nodes.iter().all(|&id| cluster.members[cluster.find(id)].state.is_reachable())
}

fn next_change(layout: Layout) -> Option<Change> {
    let targets = Targets::new(&layout, Member::load);
    if let Some(change) = repair::most_urgent(&layout, &targets) {
        return Some(change);
    }
    // Suspend balancing, because the best placement depends on whether the unreachable node recovers.
    if layout.cluster.members.iter().any(|member| member.state == NodeState::Silent) {
        return None;
    }
    repair::spread_over_zones(&layout, &targets).or_else(|| balance::next(layout))
}
