//! Moves that a group needs for its own sake: the right number of replicas, on nodes that stay, spread over zones.

use crate::change::{Change, Reason};
use crate::layout::Layout;
use crate::model::NodeState;
use crate::targets::Targets;

/// The most urgent repair that can be made. Among equals a move that hangs goes first, then the group with the fewest copies.
pub(crate) fn most_urgent(layout: &Layout, targets: &Targets) -> Option<Change> {
    (0..layout.groups.len()).filter_map(|group| repair(layout, targets, group)).min_by_key(|change| {
        let placed = &layout.groups[change.group];
        let copies = layout.members_of(change.group).filter(|member| member.state.answers()).count();
        (change.reason, !placed.is_moving, copies, placed.group_id)
    })
}

fn repair(layout: &Layout, targets: &Targets, group: usize) -> Option<Change> {
    layout.leader(group)?;
    let placed = &layout.groups[group];
    let has_spare = placed.nodes.len() > placed.replicas.max(1);
    let seat_on = |state| layout.members_of(group).position(|member| member.state == state);
    let vacate = |seat, reason| {
        let to = if has_spare { None } else { Some(targets.best(layout, group, Some(seat))?.node) };
        Some(Change { group, seat: Some(seat), to, reason })
    };

    if let Some(seat) = seat_on(NodeState::Gone) {
        return vacate(seat, Reason::Gone);
    }
    // A move with a silent node holds no other move up, so all of them would begin at once. The node comes back, or is given up.
    if placed.is_moving || seat_on(NodeState::Silent).is_some() {
        return None;
    }
    if placed.nodes.len() < placed.replicas {
        let to = targets.best(layout, group, None)?.node;
        return Some(Change { group, seat: None, to: Some(to), reason: Reason::TooFewReplicas });
    }
    if let Some(seat) = seat_on(NodeState::Draining) {
        return vacate(seat, Reason::Draining);
    }
    if has_spare {
        return vacate(worst_seat(layout, group)?, Reason::TooManyReplicas);
    }
    None
}

/// A move that brings a replica into its group's zones, or into a zone that has fewer of them.
pub(crate) fn spread_over_zones(layout: &Layout, targets: &Targets) -> Option<Change> {
    (0..layout.groups.len())
        .filter(|&group| layout.is_ready(group))
        .filter(|&group| (0..layout.nodes_of(group).len()).any(|seat| layout.crowding(group, seat) > 0))
        .filter_map(|group| {
            let seat = worst_seat(layout, group)?;
            let to = targets.best(layout, group, Some(seat)).filter(|to| to.crowding < layout.crowding(group, seat))?;
            Some(Change { group, seat: Some(seat), to: Some(to.node), reason: Reason::Zones })
        })
        .min_by_key(|change| layout.groups[change.group].group_id)
}

/// The replica that is missed least: in the most crowded zone, on the fullest node, and rather not the leader's.
fn worst_seat(layout: &Layout, group: usize) -> Option<usize> {
    let nodes = layout.nodes_of(group);
    (0..nodes.len()).max_by_key(|&seat| {
        let member = layout.member(nodes[seat]);
        let follows = layout.leader(group) != Some(nodes[seat]);
        (layout.crowding(group, seat), member.replicas, follows, member.bytes, member.id)
    })
}
