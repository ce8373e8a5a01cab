//! Property tests over arbitrary clusters. [`World`] validates each decision of the planner.

use std::collections::BTreeSet;

use dwell_placement::NodeState::{self, Draining, Gone, Silent, Up};
use dwell_placement::{GroupPlacement, next_handovers};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use crate::world::{GIB, World};

const ANY_STATE: &[NodeState] = &[Up, Up, Up, Up, Up, Up, Up, Silent, Draining, Gone];
const NONE_SILENT: &[NodeState] = &[Up, Up, Up, Up, Up, Draining, Gone];

fn groups(nodes: usize) -> impl Strategy<Value = GroupPlacement> {
    let on = subsequence((1..=nodes as u64).collect::<Vec<_>>(), 1..=nodes.min(5)).prop_shuffle();
    let zones =
        prop_oneof![3 => Just(Vec::new()), 1 => subsequence(vec!["a".to_owned(), "b".into(), "c".into()], 1..=2)];
    let bytes = prop_oneof![Just(0), 0..GIB, 0..50 * GIB];
    (on, select(&[1, 3, 3, 5][..]), zones, bytes).prop_map(|(nodes, replicas, zones, bytes)| GroupPlacement {
        nodes,
        replicas,
        zones,
        bytes,
        ..GroupPlacement::default()
    })
}

fn worlds(states: &'static [NodeState]) -> impl Strategy<Value = World> {
    prop_oneof!["a{1,8}", "[abc]{1,8}", "[a-f]{1,8}"]
        .prop_flat_map(move |zones| (vec(select(states), zones.len()), vec(groups(zones.len()), 0..24), Just(zones)))
        .prop_map(|(states, groups, zones)| {
            let mut world = World::new(&zones);
            world.nodes.iter_mut().zip(states).for_each(|(node, state)| node.state = state);
            world.groups = (0..).zip(groups).map(|(group_id, group)| GroupPlacement { group_id, ..group }).collect();
            world.elect();
            world
        })
}

/// Returns how many Raft groups the busiest node would lead if leaders were balanced optimally. The calculation
/// considers every subset of nodes, using the fact that a subset containing all of a group's replicas also contains its
/// leader.
fn least_possible_most(world: &World) -> u64 {
    let sets = world.groups.iter().map(|group| group.nodes.iter().map(|id| 1 << (id - 1)).sum::<u32>());
    let sets: Vec<u32> = sets.collect();
    let within = |nodes: u32| sets.iter().filter(|&&set| set & !nodes == 0).count() as u64;
    (1..1_u32 << world.nodes.len()).map(|nodes| within(nodes).div_ceil(nodes.count_ones().into())).max().unwrap_or(0)
}

proptest! {
    #[test]
    fn moves_terminate(mut world in worlds(ANY_STATE)) {
        world.settle();
    }

    #[test]
    fn no_single_move_improves_the_final_placement(mut world in worlds(NONE_SILENT)) {
        world.settle();
        let held = world.held();
        let zone_of = |id: u64| &world.nodes[id as usize - 1].zone;
        for group in world.groups.iter().filter(|group| group.leader.is_some()) {
            prop_assert!(group.nodes.len() <= group.replicas);
            for target in world.eligible_nodes(group) {
                prop_assert_eq!(group.nodes.len(), group.replicas);
                for &source in &group.nodes {
                    prop_assert_eq!(world.state(source), Up);
                    prop_assert!(group.zones.is_empty() || group.zones.contains(zone_of(source)));
                    let others_in =
                        |zone| group.nodes.iter().filter(|&&id| id != source && zone_of(id) == zone).count();
                    let here = others_in(zone_of(source));
                    let there = others_in(&target.zone);
                    prop_assert!(here <= there);
                    prop_assert!(here < there || held[source as usize - 1] <= held[target.id as usize - 1] + 1);
                }
            }
        }
    }

    #[test]
    fn size_changes_of_ten_percent_cause_no_oscillation(mut world in worlds(&[Up]), seed in any::<u32>()) {
        let sizes: Vec<u64> = world.groups.iter().map(|group| group.bytes).collect();
        world.settle();
        let mut random = u64::from(seed);
        let mut made = BTreeSet::new();
        for _ in 0..20 + 3 * sizes.len() {
            for (group, size) in world.groups.iter_mut().zip(&sizes) {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                group.bytes = size * (90 + (random >> 33) % 21) / 100;
            }
            if let Some(next) = world.next_move() {
                // Replicas close to a balancing threshold may move again, and small replicas may be swapped back. A
                // large replica must never make the same move twice.
                let group = &world.groups[next.group_id as usize];
                let from = group.nodes.iter().copied().find(|id| !next.nodes.contains(id));
                let to = next.nodes.iter().copied().find(|id| !group.nodes.contains(id));
                let is_small = sizes[next.group_id as usize] < GIB / 16;
                prop_assert!(is_small || made.insert((next.group_id, from, to)), "repeated move: {next:?}");
                world.carry_out(&next);
            }
        }
    }

    #[test]
    fn the_order_of_nodes_and_groups_makes_no_difference(mut world in worlds(ANY_STATE)) {
        for _ in 0..2 {
            let mut reversed = world.clone();
            reversed.nodes.reverse();
            reversed.groups.reverse();
            prop_assert_eq!(world.next_move(), reversed.next_move());
            prop_assert_eq!(next_handovers(&world.nodes, &world.groups), next_handovers(&reversed.nodes, &reversed.groups));
            world.settle();
        }
    }

    #[test]
    fn leaders_balance_despite_stale_reports(mut world in worlds(&[Up]), lags in vec(0..4_usize, 81)) {
        let handovers = world.spread_leaders(|own, other| lags[(own * 9 + other) as usize]);
        prop_assert_eq!(world.led().into_iter().max(), Some(least_possible_most(&world)));
        prop_assert!(handovers <= 2 * world.groups.len(), "{handovers} handovers");
    }

    #[test]
    fn a_draining_node_leads_only_groups_with_no_alternative(mut world in worlds(ANY_STATE)) {
        world.spread_leaders(|_, _| 1);
        for group in world.groups.iter().filter(|group| group.leader.is_some_and(|id| world.state(id) == Draining)) {
            prop_assert!(group.nodes.iter().all(|&id| world.state(id) != Up));
        }
    }
}
