//! Tests the placement of new groups.

use dwell_placement::NodeState::{Draining, Gone, Silent};
use dwell_placement::{PlacementError, check_capacity, place};

use crate::world::World;

fn placed(world: &World, replicas: usize, zones: &[&str]) -> Result<Vec<u64>, PlacementError> {
    let zones: Vec<String> = zones.iter().map(|&zone| zone.into()).collect();
    place(&world.nodes, &world.groups, replicas, &zones)
}

#[test]
fn placement_prioritizes_zones_then_counts_then_bytes() {
    let mut world = World::new("aaab");
    world.put(&[4]);
    world.put(&[4]);
    world.put(&[1]).bytes = 9;
    world.put(&[2]).bytes = 5;
    assert_eq!(placed(&world, 1, &[]), Ok(vec![3]));
    assert_eq!(placed(&world, 3, &[]), Ok(vec![3, 2, 4]));
    assert_eq!(placed(&world, 3, &["a"]), Ok(vec![3, 2, 1]));
}

#[test]
fn leaderless_groups_count_as_led_by_their_first_node() {
    let mut world = World::new("aaa");
    let mut firsts = Vec::new();
    for _ in 0..6 {
        let nodes = placed(&world, 3, &[]).unwrap();
        firsts.push(nodes[0]);
        world.put(&nodes).leader = None;
    }
    assert_eq!(firsts, [1, 2, 3, 1, 2, 3]);
}

#[test]
fn unreachable_nodes_are_a_last_resort_and_never_a_majority_or_leader() {
    let mut world = World::new("abbb");
    world.put(&[2]);
    world.put(&[3]);
    world.set(1, Silent);
    assert_eq!(placed(&world, 3, &[]), Ok(vec![4, 2, 3]));
    world.set(4, Draining);
    assert_eq!(placed(&world, 3, &[]), Ok(vec![2, 3, 1]));
    world.set(2, Silent);
    assert_eq!(check_capacity(&world.nodes, 3, &[]), Ok(()));
    assert_eq!(
        placed(&world, 3, &[]).unwrap_err().to_string(),
        "not enough eligible nodes are running: a quorum of 3 replicas requires 2 (found 1)"
    );
}

#[test]
fn placement_without_capacity_fails() {
    let mut world = World::new("aabc");
    world.set(3, Draining);
    world.set(4, Gone);
    assert_eq!(placed(&world, 0, &[]), Err(PlacementError::NoReplicas));
    assert_eq!(placed(&world, 3, &[]), Err(PlacementError::TooFewNodes { replicas: 3, nodes: 2 }));
    for zone in ["b", "c", "d"] {
        assert_eq!(placed(&world, 1, &["a", zone]), Err(PlacementError::EmptyZone { zone: zone.into() }));
    }
    assert_eq!(placed(&World::new(""), 1, &[]), Err(PlacementError::TooFewNodes { replicas: 1, nodes: 0 }));
}
