//! Lookups by message ID that rely on the rows of the ID index.

use dwell_machine::MutationOutcome::{Done, Unknown};
use dwell_machine::*;

use super::fixture::*;

/// Returns a queue in which the message `victim` is also indexed under the hash of `crafted`, as if they collided.
fn with_collision(victim: PublishMessage) -> Node {
    let mut probe = Node::plain();
    probe.publish([named("crafted")]);
    let (crafted_key, _) = only_id_row(&probe);

    let mut node = Node::plain();
    node.publish([victim]);
    let (_, victim_row) = only_id_row(&node);
    node.store.put(Table::MessageIds, &crafted_key, victim_row);
    node
}

fn only_id_row(node: &Node) -> (Vec<u8>, bytes::Bytes) {
    let (_, key, value) = node.store.rows().find(|row| row.0 == Table::MessageIds).unwrap();
    (key.to_vec(), value)
}

#[test]
fn an_id_with_the_same_hash_does_not_reach_another_message() {
    let on_conflict = Some(OnConflict { action: ConflictAction::Replace.into(), max_wait_ms: 0 });
    for victim_action in [None, on_conflict] {
        let victim = PublishMessage { delay_ms: HOUR_MS, on_conflict: victim_action, ..named("victim") };
        let mut node = with_collision(victim);

        for mutation in [RECALL, EXPIRE, postpone(1)] {
            assert_eq!(node.mutate("crafted", mutation, true), [Unknown]);
        }
        let found = node.machine.messages_by_id(&node.store, QUEUE, "crafted", 0).unwrap().unwrap();
        assert_eq!(found.messages, []);
        let conflict = node.upsert(PublishMessage { on_conflict, ..named("crafted") });
        assert_eq!(conflict.outcome(), ConflictOutcome::Inserted);

        assert_eq!(node.recall("victim"), [Done]);
    }
}
