//! Tests leadership transfers.

use dwell_placement::NodeState::{Draining, Silent};

use crate::world::World;

fn all_led_by_one(groups: usize) -> World {
    let mut world = World::new("aaa");
    for _ in 0..groups {
        world.put(&[1, 2, 3]);
    }
    world
}

#[test]
fn stale_reports_cost_at_most_one_extra_transfer() {
    for lag in 0..5 {
        let mut world = all_led_by_one(9);
        assert!(world.spread_leaders(|_, _| lag) <= 6 + lag.min(1));
        assert_eq!(world.led(), [3; 3]);
    }
}

#[test]
fn ten_groups_on_five_nodes_end_with_two_each() {
    for nodes_at_first in 3..=5 {
        let mut world = World::new(&"a".repeat(nodes_at_first));
        world.create(10, 3);
        world.join(&"a".repeat(5 - nodes_at_first));
        world.settle();
        world.spread_leaders(|_, _| 1);
        assert_eq!(world.led(), [2; 5]);
    }
}

#[test]
fn two_nodes_do_not_both_fill_one_gap() {
    let mut world = all_led_by_one(10);
    for (group, leader) in world.groups.iter_mut().zip([1, 1, 1, 1, 2, 2, 2, 2, 3, 3]) {
        group.leader = Some(leader);
    }
    assert_eq!(world.spread_leaders(|_, _| 2), 1);
}

#[test]
fn leaders_are_passed_along_a_chain() {
    let mut world = World::new("aaaaa");
    for (leader, groups) in [(1, 3), (2, 2), (3, 2), (4, 2)] {
        for _ in 0..groups {
            world.put(&[leader, leader + 1]);
        }
    }
    world.put(&[5]);
    assert_eq!(world.spread_leaders(|_, _| 1), 4);
    assert_eq!(world.led(), [2; 5]);
}

#[test]
fn a_draining_node_transfers_leadership_to_nodes_that_are_up() {
    let mut world = all_led_by_one(4);
    world.set(1, Draining);
    world.set(2, Silent);
    world.spread_leaders(|_, _| 0);
    assert_eq!(world.led(), [0, 0, 4]);
}

#[test]
fn moving_groups_keep_their_leaders() {
    let mut world = all_led_by_one(6);
    world.groups[..4].iter_mut().for_each(|group| group.is_moving = true);
    world.spread_leaders(|_, _| 0);
    assert_eq!(world.led(), [4, 1, 1]);
}
