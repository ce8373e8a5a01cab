//! The prediction that admits requests at a namespace quota.

use dwell_machine::ConflictAction::Keep;
use dwell_machine::*;

use crate::jobs::fixture::{Node, QUEUE, job, keyed, named, replacing};
use crate::jobs::replace::with_delayed_exchange;

/// Returns the predicted messages and bytes of a transaction, after checking that applying it adds no more.
fn growth(node: &mut Node, leases: &[Lease], messages: &[PublishMessage]) -> (u64, u64) {
    let acks = vec![Ack { queue: QUEUE.into(), leases: leases.to_vec() }];
    let before = node.machine.usage();
    let growth = node.machine.growth(&node.store, &acks, messages).unwrap();
    let command =
        Command::Transact(Transact { acks, publish: Publish { messages: messages.to_vec(), producer: None } });
    node.machine.apply(&mut node.store, node.machine.now_ms(), vec![command]).unwrap();
    let after = node.machine.usage();
    assert!(after.messages <= before.messages + growth.messages && after.bytes <= before.bytes + growth.bytes);
    (growth.messages, growth.bytes)
}

fn lease(node: &mut Node) -> Lease {
    node.publish([job("1234")]);
    node.receive(100);
    node.runs.last().unwrap().lease
}

#[test]
fn acks_offset_messages_and_bytes_separately() {
    for (messages, expected) in
        [(vec![job("next")], (0, 0)), (vec![job("larger")], (0, 2)), (vec![job("a"); 3], (2, 0))]
    {
        let mut node = Node::plain();
        let lease = lease(&mut node);
        assert_eq!(growth(&mut node, &[lease], &messages), expected);
    }
}

#[test]
fn a_lost_or_repeated_lease_makes_no_room() {
    let mut node = Node::plain();
    let lease = lease(&mut node);
    growth(&mut node, &[lease, lease], &[job("a"), job("b")]);
    node.ack(0);
    growth(&mut node, &[lease], &[job("a")]);
    assert_eq!(node.machine.usage().messages, 0);
}

#[test]
fn replacements_and_duplicates_add_no_message() {
    let mut node = Node::plain();
    assert_eq!(growth(&mut node, &[], &[replacing("old", 0)]), (1, 3));
    assert_eq!(growth(&mut node, &[], &[replacing("new", 0), keyed(Keep, "larger", 0)]), (0, 0));
    assert_eq!(growth(&mut node, &[], &[replacing("larger", 0)]), (0, 3));
    assert_eq!(growth(&mut node, &[], &[named("key")]), (1, 3));
    let unique = [PublishMessage { dedupe_id: "d".into(), unique: true, ..job("a") }];
    assert_eq!([(); 2].map(|()| growth(&mut node, &[], &unique)), [(1, 1), (0, 0)]);
}

#[test]
fn a_successor_is_an_additional_message() {
    let mut node = Node::plain();
    node.attach(1, 10);
    node.upsert(replacing("a", 1000));
    assert_eq!(growth(&mut node, &[], &[replacing("b", 1000), replacing("c", 1000)]), (0, 0));
    assert_eq!(growth(&mut node, &[], &[replacing("d", 0), replacing("e", 0)]), (1, 1));
}

#[test]
fn every_copy_counts_even_if_it_is_made_later() {
    let mut node = with_delayed_exchange();
    node.apply(Command::DeclareQueue(DeclareQueue { queue: "other".into(), ..Default::default() }));
    let exchange = "later".into();
    let destination = "other".into();
    let routing_key = QUEUE.into();
    node.apply(Command::Bind(Binding { exchange, destination, routing_key, ..Default::default() }));
    let routed = |key: &str, delay_ms| {
        [PublishMessage { exchange: "later".into(), routing_key: key.into(), ..replacing("abc", delay_ms) }]
    };
    for delay_ms in [0, 1000] {
        let lease = lease(&mut node);
        assert_eq!(growth(&mut node, &[lease], &routed(QUEUE, delay_ms)), (1, 2));
    }
    assert_eq!(growth(&mut node, &[], &routed(QUEUE, 1000)), (0, 0));
    assert_eq!(growth(&mut node, &[], &routed("unbound", 1000)), (1, 3));
}
