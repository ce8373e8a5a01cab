//! Tests replica moves.

use dwell_placement::NodeState::{Draining, Gone, Silent, Up};
use dwell_placement::{Move, Reason};

use crate::world::{GIB, World};

fn reasons(moves: &[Move]) -> Vec<Reason> {
    moves.iter().map(|next| next.reason).collect()
}

#[test]
fn nodes_that_join_get_their_share_by_the_fewest_moves() {
    let mut world = World::new("aaa");
    world.create(10, 3);
    world.join("aa");
    assert_eq!(reasons(&world.settle()), [Reason::Count; 12]);
    assert_eq!(world.held(), [6; 5]);
}

#[test]
fn a_node_that_is_drained_or_gone_is_emptied() {
    for (state, reason) in [(Draining, Reason::Draining), (Gone, Reason::Gone)] {
        let mut world = World::new("aaaa");
        world.create(8, 3);
        world.set(2, state);
        assert_eq!(reasons(&world.settle()), [reason; 6]);
        assert_eq!(world.held(), [8, 0, 8, 8]);
    }
}

#[test]
fn nodes_that_are_not_known_are_replaced_one_by_one() {
    let mut world = World::new("aaaaa");
    world.put(&[1, 8, 2, 9, 3]);
    assert_eq!(reasons(&world.settle()), [Reason::Gone; 2]);
    assert_eq!(world.groups[0].nodes, [1, 2, 3, 4, 5]);
}

#[test]
fn a_replica_stays_if_no_node_can_take_it() {
    for state in [Draining, Gone] {
        let mut world = World::new("aaa");
        world.create(1, 3);
        world.set(3, state);
        assert_eq!(world.settle(), []);
    }
}

#[test]
fn moves_are_ordered_by_urgency() {
    let mut world = World::new("aabbccc");
    world.put(&[1, 2, 3]);
    world.put(&[1, 3, 5]).replicas = 1;
    world.put(&[1, 3, 6]);
    world.put(&[1]).replicas = 3;
    world.put(&[1, 3, 7]);
    world.set(6, Draining);
    world.set(7, Gone);
    let mut reasons = reasons(&world.settle());
    reasons.dedup();
    let names: Vec<_> = reasons.into_iter().map(Reason::name).collect();
    assert_eq!(names[..5], ["gone", "too_few_replicas", "draining", "too_many_replicas", "zones"]);
}

#[test]
fn a_replica_outside_of_its_zones_is_brought_in() {
    let mut world = World::new("ab");
    world.put(&[1]).zones = vec!["b".into()];
    assert_eq!(world.settle(), [Move { group_id: 0, nodes: vec![2], reason: Reason::Zones }]);
}

#[test]
fn a_zone_of_one_node_keeps_a_replica_of_each_group() {
    let mut world = World::new("aabbc");
    world.create(6, 3);
    assert_eq!(world.settle(), []);
    assert_eq!(world.held(), [3, 3, 3, 3, 6]);
}

#[test]
fn an_unreachable_node_suspends_balancing() {
    let mut world = World::new("aaaa");
    world.create(8, 3);
    world.join("a");
    world.set(1, Silent);
    assert_eq!(world.settle(), []);
    world.set(1, Up);
    assert_ne!(world.settle(), []);
}

#[test]
fn a_stalled_move_does_not_block_others() {
    let mut world = World::new("aaaaa");
    world.put(&[1, 2, 3]).is_moving = true;
    world.put(&[1, 2, 9]);
    let repair = Some(Move { group_id: 1, nodes: vec![1, 2, 4], reason: Reason::Gone });
    assert_eq!(world.next_move(), None);
    world.set(3, Draining);
    assert_eq!(world.next_move(), None);
    world.groups[0].is_overdue = true;
    assert_eq!(world.next_move(), repair);
    world.groups[0].is_overdue = false;
    world.groups[0].leader = None;
    assert_eq!(world.next_move(), repair);
    world.groups[0].leader = Some(1);
    world.set(3, Silent);
    assert_eq!(world.next_move(), repair);
    world.set(3, Gone);
    assert_eq!(world.next_move(), Some(Move { group_id: 0, nodes: vec![1, 2, 4], reason: Reason::Gone }));
}

/// Creates two nodes with four groups each. Each group holds `first` bytes on node 1 or `second` bytes on node 2.
fn two_nodes(first: u64, second: u64) -> World {
    let mut world = World::new("aa");
    for _ in 0..4 {
        world.put(&[1]).bytes = first;
        world.put(&[2]).bytes = second;
    }
    world
}

#[test]
fn big_replicas_are_exchanged_for_small_ones() {
    let mut world = two_nodes(GIB, 0);
    assert_eq!(reasons(&world.settle()), [Reason::Bytes, Reason::Count, Reason::Bytes, Reason::Count]);
    assert_eq!((world.held(), world.bytes()), (vec![4, 4], vec![2 * GIB, 2 * GIB]));
}

#[test]
fn a_large_replica_that_grows_during_a_move_is_not_moved_back() {
    let mut world = World::new("abbb");
    world.put(&[1, 3, 4]).bytes = GIB / 2;
    world.put(&[1, 3, 4]).bytes = GIB / 2;
    let wide = world.put(&[2, 3, 4]);
    wide.bytes = 37 * GIB;
    wide.zones = vec!["b".into()];
    world.put(&[2]).bytes = 36 * GIB;
    let first = world.next_move().unwrap();
    assert_eq!(first, Move { group_id: 3, nodes: vec![1], reason: Reason::Bytes });
    world.carry_out(&first);

    // Grow the moved replica, so that its new node stores more data than any other node that has too many replicas.
    world.groups[3].bytes = 39 * GIB;
    assert_eq!(reasons(&world.settle()), [Reason::Count]);
    assert_eq!(world.groups[3].nodes, [1]);
}

#[test]
fn small_replicas_small_differences_and_one_huge_replica_cause_no_moves() {
    assert_eq!(two_nodes(1 << 20, 0).settle(), []);
    assert_eq!(two_nodes(13 * GIB, 10 * GIB).settle(), []);
    let mut world = two_nodes(GIB, GIB);
    world.groups[0].bytes = u64::MAX;
    assert_eq!(world.settle(), []);
}
