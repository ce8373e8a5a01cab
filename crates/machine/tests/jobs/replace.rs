//! Conflict actions, and their interaction with length limits, exchanges and idempotent producers.

use dwell_machine::ConflictAction::{Keep, Replace, ReplaceBody, ReplaceDueTime};
use dwell_machine::ConflictOutcome::{Inserted, Kept, Replaced, Rescheduled, Successor};
use dwell_machine::*;

use crate::jobs::fixture::{HOUR_MS, Node, QUEUE, job, keyed, named, replacing};

#[test]
fn each_conflict_action_selects_a_body_and_a_due_time() {
    for (action, outcome, body, due_ms, sequence) in [
        (Keep, Kept, "A", 1000, 1),
        (Replace, Replaced, "B", 2000, 2),
        (ReplaceBody, Replaced, "B", 1000, 2),
        (ReplaceDueTime, Rescheduled, "A", 2000, 1),
    ] {
        let mut node = Node::plain();
        node.attach(1, 10);
        assert_eq!(node.upsert(keyed(action, "A", 1000)).outcome(), Inserted);
        let result = node.upsert(keyed(action, "B", 2000));
        assert_eq!((result.outcome(), result.due_at_ms), (outcome, due_ms));
        node.run_until(HOUR_MS);
        assert_eq!(node.upsert(keyed(action, "C", 0)).outcome(), Successor);
        assert_eq!(node.upsert(keyed(action, "D", 0)).outcome(), outcome);
        assert_eq!((node.starts(), node.runs[0].lease.sequence), (vec![(body, due_ms)], sequence));
        assert_eq!(node.view().counts.ready, 1);
        node.assert_deletes_cleanly();
    }
}

#[test]
fn a_replacement_removes_all_waiting_messages_and_keeps_their_place() {
    let mut node = Node::plain();
    node.publish([named("key"), named("key")]);
    node.run_until(10);
    node.publish([job("other"), replacing("B", 0)]);
    node.receive(10);
    assert_eq!(node.bodies(), ["B", "other"]);
}

#[test]
fn a_message_that_expires_before_it_is_due_is_not_kept() {
    let mut node = Node::plain();
    node.upsert(PublishMessage { expires_at_ms: 500, ..replacing("A", 1000) });
    assert_eq!(node.upsert(keyed(Keep, "B", 1000)).outcome(), Replaced);
}

#[test]
fn a_message_that_can_run_is_kept_although_a_newer_one_would_expire() {
    for (action, outcome, due_ms) in [(Keep, Kept, 1000), (ReplaceDueTime, Rescheduled, 2000)] {
        let mut node = Node::plain();
        node.attach(1, 10);
        let plain = |body| PublishMessage { on_conflict: None, ..replacing(body, 1000) };
        node.publish([plain("A"), PublishMessage { expires_at_ms: 500, ..plain("B") }]);
        assert_eq!(node.upsert(keyed(action, "C", 2000)).outcome(), outcome);
        node.run_until(3000);
        assert_eq!(node.starts(), [("A", due_ms)]);
    }
}

#[test]
fn a_rejection_or_last_attempt_is_not_hidden_by_a_successor() {
    for (reject, expected) in [(true, (1, 0, 0)), (false, (0, 1, 0))] {
        let mut node = Node::new(QueueSettings { attempts_max: 1, ..Default::default() });
        node.attach(1, 10);
        node.publish([replacing("A", 0), replacing("B", 0)]);
        node.nack(0, Nack { reject, ..Nack::default() });
        let Totals { rejected, exhausted, replaced, .. } = node.view().totals;
        assert_eq!(((rejected, exhausted, replaced), node.bodies()), (expected, vec!["A", "B"]));
    }
}

#[test]
fn a_message_is_retried_if_its_successor_was_recalled() {
    let mut node = Node::plain();
    node.attach(1, 10);
    node.publish([replacing("A", 0), replacing("B", 0)]);
    assert_eq!(node.recall("key"), [MutationOutcome::Leased, MutationOutcome::RetryCancelled]);
    node.fail(0, 0);
    assert_eq!(node.bodies(), ["A", "A"]);
}

#[test]
fn a_replacement_needs_room_only_for_its_growth() {
    let mut node = Node::new(QueueSettings { messages_max: 1, bytes_max: 3, ..Default::default() });
    node.upsert(replacing("AA", 0));
    assert_eq!(node.upsert(replacing("BBB", 0)).outcome(), Replaced);
    assert_eq!(node.publish([replacing("CCCC", 0)]), [PublishResult::Rejected { queue: QUEUE.into() }]);
    node.receive(10);
    assert_eq!(node.bodies(), ["BBB"]);
}

#[test]
fn a_transaction_can_replace_in_a_queue_that_is_over_its_limit() {
    let mut node = Node::plain();
    node.publish([job("other"), replacing("A", 0)]);
    node.update("messages_max", QueueSettings { messages_max: 1, ..Default::default() });
    let publish = Publish { messages: vec![replacing("B", 0)], producer: None };
    node.apply(Command::Transact(Transact { acks: Vec::new(), publish }));
    node.receive(10);
    assert_eq!(node.bodies(), ["other", "B"]);
}

#[test]
fn a_retried_publish_does_not_replace_a_newer_body() {
    let mut node = Node::plain();
    let producer = Some(ProducerSequence { producer_id: "p".into(), sequence: 1, ..Default::default() });
    let publish = Command::Publish(Publish { messages: vec![replacing("A", 0)], producer }).with_digest();
    let Reply::Published { results, .. } = node.apply(publish.clone()) else { panic!("not published") };
    node.upsert(replacing("B", 0));
    node.reopen();
    assert_eq!(node.apply(publish), Reply::Published { results, due_times_ms: Vec::new(), duplicate: true });
    node.receive(10);
    assert_eq!(node.bodies(), ["B"]);
}

#[test]
fn a_delayed_exchange_resolves_conflicts_when_it_holds_and_when_it_routes() {
    for delay_ms in [0, 500] {
        let mut node = with_delayed_exchange();
        let held = |body, delay_ms| PublishMessage { exchange: "later".into(), ..replacing(body, delay_ms) };
        node.publish([replacing("A", 0), held("B", 1000)]);
        assert_eq!(node.upsert(PublishMessage { routing_key: "other".into(), ..held("X", 1000) }).outcome(), Inserted);
        assert_eq!(node.upsert(held("C", delay_ms)).outcome(), Replaced);
        node.run_until(HOUR_MS);
        node.receive(10);
        assert_eq!(node.bodies(), ["C"]);
    }
}

#[test]
fn a_message_is_not_kept_if_its_new_due_time_is_after_its_expiry() {
    let mut node = Node::plain();
    node.upsert(PublishMessage { expires_at_ms: 5000, ..replacing("A", 1000) });
    assert_eq!(node.upsert(keyed(ReplaceDueTime, "B", 6000)).outcome(), Replaced);
}

#[test]
fn a_message_from_a_delayed_exchange_does_not_replace_a_newer_one() {
    let mut node = with_delayed_exchange();
    node.publish([PublishMessage { exchange: "later".into(), ..replacing("A", 1000) }, replacing("B", 0)]);
    node.run_until(HOUR_MS);
    node.receive(10);
    assert_eq!(node.bodies(), ["B"]);
}

#[test]
fn retained_dead_letters_do_not_hide_a_waiting_message() {
    let dead_letter = Some(DeadLetter { exchange: "missing".into(), routing_key: None });
    let mut node = Node::new(QueueSettings { dead_letter, ..Default::default() });
    node.publish(vec![PublishMessage { ttl_ms: 1, ..named("key") }; 1100]);
    node.run_until(1000);
    assert_eq!(node.view().counts.retained, 1100);
    node.upsert(replacing("A", 0));
    assert_eq!(node.upsert(replacing("B", 0)).outcome(), Replaced);
    assert_eq!(node.recall("key"), [MutationOutcome::Done]);
    assert_eq!(node.view().counts.retained, 1100);
    node.assert_deletes_cleanly();
}

pub fn with_delayed_exchange() -> Node {
    let mut node = Node::plain();
    let exchange = || "later".to_owned();
    let kind = ExchangeKind::Direct.into();
    let declare = DeclareExchange { exchange: exchange(), kind, routes_when_due: true, ..Default::default() };
    node.apply(Command::DeclareExchange(declare));
    let destination = QUEUE.into();
    let routing_key = QUEUE.into();
    node.apply(Command::Bind(Binding { exchange: exchange(), destination, routing_key, ..Default::default() }));
    node
}

#[test]
fn a_transaction_that_acks_and_replaces_stays_within_the_length_limit() {
    for messages in [vec![job("other"), replacing("C", 0)], vec![replacing("B", 0), replacing("C", 0), job("other")]] {
        let mut node = Node::new(QueueSettings { messages_max: 2, ..Default::default() });
        node.attach(1, 1);
        node.publish([job("first"), replacing("A", 0)]);
        node.run_until(1);
        let acks = vec![Ack { queue: QUEUE.into(), leases: vec![node.runs[0].lease] }];
        node.apply(Command::Transact(Transact { acks, publish: Publish { messages, producer: None } }));
        assert_eq!((node.bodies(), node.view().counts.ready), (vec!["first", "C"], 1));
    }
}

#[test]
fn a_transaction_that_replaces_trims_only_after_delivering() {
    let amqp = Some(AmqpSettings::default());
    let overflow = Overflow::DropHead.into();
    let settings = QueueSettings { amqp, overflow, messages_max: 1, limits_ready: true, ..Default::default() };
    let mut node = Node::new(settings);
    node.attach(1, 1);
    node.publish([job("first"), replacing("A", 0)]);
    node.run_until(1);
    let acks = vec![Ack { queue: QUEUE.into(), leases: vec![node.runs[0].lease] }];
    let messages = vec![replacing("B", 0), job("trimmed"), job("last")];
    node.apply(Command::Transact(Transact { acks, publish: Publish { messages, producer: None } }));
    assert_eq!((node.bodies(), node.view().counts.ready), (vec!["first", "B"], 1));
    node.ack(1);
    assert_eq!(node.bodies(), ["first", "B", "last"]);
}
