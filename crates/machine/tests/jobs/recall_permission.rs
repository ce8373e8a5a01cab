//! Conflicts with messages whose publishers lack the recall permission.

use dwell_machine::*;

use crate::jobs::fixture::{HOUR_MS, Node, QUEUE, keyed, named, replacing};
use crate::jobs::replace::with_delayed_exchange;

const HOLDING_QUEUE: &str = "later@delayed";

fn with_recall(pattern: &str, message: PublishMessage) -> PublishMessage {
    PublishMessage { recall_pattern: Some(pattern.into()), ..message }
}

fn via_exchange(message: PublishMessage) -> PublishMessage {
    PublishMessage { exchange: "later".into(), ..message }
}

#[test]
fn a_conflict_action_that_can_apply_in_no_queue_is_refused() {
    let mut node = with_delayed_exchange();
    let cases = [("later", QUEUE, 0), ("later", HOLDING_QUEUE, 10), (QUEUE, HOLDING_QUEUE, 10)];
    for (sequence, (pattern, lacking, delay_ms)) in (1..).zip(cases) {
        let messages = vec![named("other"), with_recall(pattern, via_exchange(replacing("A", delay_ms)))];
        let producer = Some(ProducerSequence { producer_id: "p".into(), sequence, ..Default::default() });
        let attempts = vec![Command::Publish(Publish { messages, producer }); 2];
        let replies = node.machine.apply(&mut node.store, 0, attempts).unwrap().replies;
        assert_eq!(replies, vec![Reply::Refused(Refusal::RecallDenied { queue: lacking.into() }); 2]);
    }
    assert_eq!(node.rows(Table::Messages), 0);
    node.publish([named("key"), with_recall("jobs|later@delayed", via_exchange(replacing("B", 10)))]);
    node.run_until(10);
    node.start_worker(10);
    assert_eq!(node.bodies(), ["B"]);
}

#[test]
fn a_copy_loses_its_conflict_action_in_a_queue_that_the_permission_does_not_cover() {
    for delay_ms in [0, 10] {
        let mut node = with_delayed_exchange();
        let own = || "own".to_owned();
        node.apply(Command::DeclareQueue(DeclareQueue { queue: own(), ..Default::default() }));
        let exchange = "later".into();
        let routing_key = QUEUE.into();
        node.apply(Command::Bind(Binding { exchange, destination: own(), routing_key, ..Default::default() }));
        node.publish([via_exchange(named("key"))]);

        let replacement = |delay_ms| [with_recall("own|later@delayed", via_exchange(replacing("A", delay_ms)))];
        assert_eq!(
            node.machine.growth(&node.store, &[], &replacement(0)).unwrap().messages,
            1,
            "the extra copy needs room"
        );
        node.publish(replacement(delay_ms));
        node.run_until(10);
        assert_eq!(node.machine.queue("own").unwrap().counts.ready, 1);
        node.start_worker(10);
        assert_eq!(node.bodies(), ["key", "A"]);
    }
}

#[test]
fn a_copy_that_lost_its_conflict_action_obeys_the_length_limit() {
    let mut node = with_delayed_exchange();
    node.update("messages_max", QueueSettings { messages_max: 1, ..Default::default() });
    node.publish([named("key")]);
    let results = node.publish([with_recall(HOLDING_QUEUE, via_exchange(replacing("A", 0)))]);
    assert_eq!(results, [PublishResult::Rejected { queue: QUEUE.into() }]);
}

#[test]
fn a_delayed_message_replaces_nothing_in_a_queue_that_is_bound_later_without_the_permission() {
    let mut node = with_delayed_exchange();
    let held = PublishMessage { routing_key: "unbound".into(), ..via_exchange(replacing("A", 10)) };
    node.publish([named("key"), with_recall(HOLDING_QUEUE, held)]);
    let exchange = "later".into();
    let destination = QUEUE.into();
    let routing_key = "unbound".into();
    node.apply(Command::Bind(Binding { exchange, destination, routing_key, ..Default::default() }));
    node.reopen();
    node.run_until(10);
    node.start_worker(10);
    assert_eq!(node.bodies(), ["key", "A"]);
}

#[test]
fn keep_without_the_recall_permission_displaces_neither_a_retry_nor_an_expiring_message() {
    let keep = |body| with_recall("", keyed(ConflictAction::Keep, body, 0));
    let mut node = Node::plain();
    node.attach(1, 10);
    node.publish([named("key")]);
    assert_eq!(node.upsert(keep("A")).outcome(), ConflictOutcome::Successor);
    assert_eq!(node.upsert(keep("B")).outcome(), ConflictOutcome::Kept);
    node.fail(0, 10);
    node.run_until(10);
    assert_eq!(node.bodies(), ["key", "A", "key"]);

    let mut node = Node::plain();
    node.publish([PublishMessage { expires_at_ms: 10, delay_ms: HOUR_MS, ..named("key") }]);
    assert_eq!(node.upsert(keep("A")).outcome(), ConflictOutcome::Inserted);
    assert_eq!((node.view().counts.scheduled, node.view().counts.ready), (1, 1));
}

#[test]
fn a_newer_message_without_the_recall_permission_supersedes_nothing() {
    for (pattern, expected) in [(QUEUE, &["key", "B"][..]), ("", &["key", "A", "B"])] {
        let mut node = with_delayed_exchange();
        node.attach(1, 10);
        node.publish([named("key"), via_exchange(replacing("A", 10))]);
        node.publish([with_recall(pattern, keyed(ConflictAction::Keep, "B", 0))]);
        node.run_until(10);
        node.ack(0);
        assert_eq!(node.bodies(), expected);
    }
}
