//! Any cluster, however it came about. [`World`] checks each step on the way.

use std::collections::BTreeSet;

use dwell_placement::NodeState::{self, Draining, Gone, Silent, Up};
use dwell_placement::{Placed, next_handovers};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use crate::world::{GIB, World};

const ANY_STATE: &[NodeState] = &[Up, Up, Up, Up, Up, Up, Up, Silent, Draining, Gone];
const NONE_SILENT: &[NodeState] = &[Up, Up, Up, Up, Up, Draining, Gone];

fn groups(nodes: usize) -> impl Strategy<Value = Placed> {
    let on = subsequence((1..=nodes as u64).collect::<Vec<_>>(), 1..=nodes.min(5)).prop_shuffle();
    let zones =
        prop_oneof![3 => Just(Vec::new()), 1 => subsequence(vec!["a".to_owned(), "b".into(), "c".into()], 1..=2)];
    let bytes = prop_oneof![Just(0), 0..GIB, 0..50 * GIB];
    (on, select(&[1, 3, 3, 5][..]), zones, bytes).prop_map(|(nodes, replicas, zones, bytes)| Placed {
        nodes,
        replicas,
        zones,
        bytes,
        ..Placed::default()
    })
}

fn worlds(states: &'static [NodeState]) -> impl Strategy<Value = World> {
    prop_oneof!["a{1,8}", "[abc]{1,8}", "[a-f]{1,8}"]
        .prop_flat_map(move |zones| (vec(select(states), zones.len()), vec(groups(zones.len()), 0..24), Just(zones)))
        .prop_map(|(states, groups, zones)| {
            let mut world = World::new(&zones);
            world.nodes.iter_mut().zip(states).for_each(|(node, state)| node.state = state);
            world.groups = (0..).zip(groups).map(|(group_id, group)| Placed { group_id, ..group }).collect();
            world.elect();
            world
        })
}

/// The least that the busiest node can lead: each set of nodes has to lead the groups that have no others.
fn least_possible_most(world: &World) -> u64 {
    let sets = world.groups.iter().map(|group| group.nodes.iter().map(|id| 1 << (id - 1)).sum::<u32>());
    let sets: Vec<u32> = sets.collect();
    let within = |nodes: u32| sets.iter().filter(|&&set| set & !nodes == 0).count() as u64;
    (1..1_u32 << world.nodes.len()).map(|nodes| within(nodes).div_ceil(nodes.count_ones().into())).max().unwrap_or(0)
}

proptest! {
    #[test]
    fn moves_come_to_an_end(mut world in worlds(ANY_STATE)) {
        world.settle();
    }

    #[test]
    fn at_the_end_no_single_move_would_mend_a_group_or_even_the_counts(mut world in worlds(NONE_SILENT)) {
        world.settle();
        let held = world.held();
        let zone_of = |id: u64| &world.nodes[id as usize - 1].zone;
        for group in world.groups.iter().filter(|group| group.leader.is_some()) {
            prop_assert!(group.nodes.len() <= group.replicas);
            for taker in world.takers(group) {
                prop_assert_eq!(group.nodes.len(), group.replicas);
                for &giver in &group.nodes {
                    prop_assert_eq!(world.state(giver), Up);
                    prop_assert!(group.zones.is_empty() || group.zones.contains(zone_of(giver)));
                    let others_in = |zone| group.nodes.iter().filter(|&&id| id != giver && zone_of(id) == zone).count();
                    let (here, there) = (others_in(zone_of(giver)), others_in(&taker.zone));
                    prop_assert!(here <= there);
                    prop_assert!(here < there || held[giver as usize - 1] <= held[taker.id as usize - 1] + 1);
                }
            }
        }
    }

    #[test]
    fn bytes_that_swell_and_shrink_by_a_tenth_send_nothing_to_and_fro(mut world in worlds(&[Up]), seed in any::<u32>()) {
        let sizes: Vec<u64> = world.groups.iter().map(|group| group.bytes).collect();
        world.settle();
        let mut lot = u64::from(seed);
        let mut made = BTreeSet::new();
        for _ in 0..20 + 3 * sizes.len() {
            for (group, size) in world.groups.iter_mut().zip(&sizes) {
                lot = lot.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                group.bytes = size * (90 + (lot >> 33) % 21) / 100;
            }
            if let Some(next) = world.next_move() {
                // What lay just within the margins may move on, and small replicas go back in exchange, but no big one takes a way twice.
                let group = &world.groups[next.group_id as usize];
                let from = group.nodes.iter().copied().find(|id| !next.nodes.contains(id));
                let to = next.nodes.iter().copied().find(|id| !group.nodes.contains(id));
                let is_small = sizes[next.group_id as usize] < GIB / 16;
                prop_assert!(is_small || made.insert((next.group_id, from, to)), "{next:?} again");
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
    fn leaders_end_as_even_as_can_be_though_news_are_late(mut world in worlds(&[Up]), lags in vec(0..4_usize, 81)) {
        let handovers = world.spread_leaders(|own, other| lags[(own * 9 + other) as usize]);
        prop_assert_eq!(world.led().into_iter().max(), Some(least_possible_most(&world)));
        prop_assert!(handovers <= 2 * world.groups.len(), "{handovers} handovers");
    }

    #[test]
    fn a_draining_node_leads_only_what_no_other_can(mut world in worlds(ANY_STATE)) {
        world.spread_leaders(|_, _| 1);
        for group in world.groups.iter().filter(|group| group.leader.is_some_and(|id| world.state(id) == Draining)) {
            prop_assert!(group.nodes.iter().all(|&id| world.state(id) != Up));
        }
    }
}
