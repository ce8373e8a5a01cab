//! Plans replica moves that restore a Raft group's replica count and zone diversity.

use crate::change::{Change, Reason};
use crate::layout::Layout;
use crate::model::NodeState;
use crate::targets::Targets;

/// Returns the most urgent replica repair that is currently possible. Among equally urgent repairs, groups with a
/// stalled replica move come first, followed by groups with the fewest reachable replicas.
pub(crate) fn most_urgent(layout: &Layout, targets: &Targets) -> Option<Change> {
    (0..layout.groups.len()).filter_map(|group| repair(layout, targets, group)).min_by_key(|change| {
        let placed = &layout.groups[change.group];
        let copies = layout.members_of(change.group).filter(|member| member.state.is_reachable()).count();
        (change.reason, !placed.is_moving, copies, placed.group_id)
    })
}

fn repair(layout: &Layout, targets: &Targets, group: usize) -> Option<Change> {
    layout.leader(group)?;
    let placed = &layout.groups[group];
    let has_spare = placed.nodes.len() > placed.replicas.max(1);
    let slot_on = |state| layout.members_of(group).position(|member| member.state == state);
    let vacate = |slot, reason| {
        let to = if has_spare { None } else { Some(targets.best(layout, group, Some(slot))?.node) };
        Some(Change { group, slot: Some(slot), to, reason })
    };

    if let Some(slot) = slot_on(NodeState::Gone) {
        return vacate(slot, Reason::Gone);
    }
    // If one of the group's nodes is unreachable, wait until it recovers or is declared lost. Otherwise, every group on
    // that node could start a move at once, because moves that involve an unreachable node are exempt from the limit of
    // one move at a time.
    if placed.is_moving || slot_on(NodeState::Silent).is_some() {
        return None;
    }
    if placed.nodes.len() < placed.replicas {
        let to = targets.best(layout, group, None)?.node;
        return Some(Change { group, slot: None, to: Some(to), reason: Reason::TooFewReplicas });
    }
    if let Some(slot) = slot_on(NodeState::Draining) {
        return vacate(slot, Reason::Draining);
    }
    if has_spare {
        return vacate(worst_slot(layout, group)?, Reason::TooManyReplicas);
    }
    None
}

/// Finds a move that brings a replica into an allowed zone, or into a zone with fewer of the group's replicas.
pub(crate) fn spread_over_zones(layout: &Layout, targets: &Targets) -> Option<Change> {
    (0..layout.groups.len())
        .filter(|&group| layout.is_ready(group))
        .filter(|&group| (0..layout.nodes_of(group).len()).any(|slot| layout.crowding(group, slot) > 0))
        .filter_map(|group| {
            let slot = worst_slot(layout, group)?;
            let to = targets.best(layout, group, Some(slot)).filter(|to| to.crowding < layout.crowding(group, slot))?;
            Some(Change { group, slot: Some(slot), to: Some(to.node), reason: Reason::Zones })
        })
        .min_by_key(|change| layout.groups[change.group].group_id)
}

/// Selects the replica to remove from a Raft group. Prefers the zone in which the group has the most replicas. In case
/// of a tie, prefers the node with the most replicas overall, and then prefers a follower to the leader.
fn worst_slot(layout: &Layout, group: usize) -> Option<usize> {
    let nodes = layout.nodes_of(group);
    (0..nodes.len()).max_by_key(|&slot| {
        let member = layout.member(nodes[slot]);
        let follows = layout.leader(group) != Some(nodes[slot]);
        (layout.crowding(group, slot), member.replicas, follows, member.bytes, member.id)
    })
}
