//! Order and fairness of groups, combined with retries, replacements, aging and length limits.

use dwell_machine::*;

use super::fixture::*;

fn round_robin() -> Node {
    Node::new(QueueSettings { round_robin: true, ..QueueSettings::default() })
}

fn new_body(message: PublishMessage) -> PublishMessage {
    let on_conflict = Some(OnConflict { action: ConflictAction::ReplaceBody.into(), max_wait_ms: 0 });
    PublishMessage { on_conflict, ..message }
}

#[test]
fn a_retry_waits_for_its_turn() {
    for failing in [member("a"), named("a")] {
        let mut node = round_robin();
        node.publish([failing, member("b")]);
        node.attach(1, 1);
        node.fail(0, 0);
        node.ack(1);
        assert_eq!(node.bodies(), ["a", "b", "a"]);
    }
}

#[test]
fn ungrouped_messages_take_turns_like_one_group() {
    let mut node = round_robin();
    node.publish(["a1", "a2", "a3"].map(member));
    node.publish(["1", "2", "3"].map(job));
    node.run_until(1000);
    node.start_worker(1);
    assert_eq!(node.bodies(), ["a1", "1", "a2", "2", "a3", "3"]);
}

#[test]
fn a_replacement_keeps_its_turn() {
    for updated in [member("c"), named("c")] {
        let mut node = round_robin();
        node.publish([member("a1"), member("a2"), member("b1"), member("b2"), updated.clone()]);
        for run in 0..3 {
            node.upsert(new_body(updated.clone()));
            node.receive(1);
            node.ack(run);
        }
        assert_eq!(node.bodies(), ["a1", "b1", "c"]);
    }
}

#[test]
fn a_full_queue_evicts_the_oldest_message_even_if_its_group_is_blocked() {
    for amqp in [None, Some(AmqpSettings::default())] {
        let group_rate_limit = rate(1, HOUR_MS).rate_limit;
        let overflow = Overflow::DropHead.into();
        let mut node =
            Node::new(QueueSettings { messages_max: 3, overflow, group_rate_limit, amqp, ..Default::default() });
        node.publish([member("a0")]);
        node.receive(1);
        node.ack(0);
        node.publish(["a1", "a2", "a3", "b", "c"].map(member));
        node.start_worker(1);
        node.run_until(9 * HOUR_MS);
        assert_eq!(node.bodies(), ["a0", "b", "c", "a3"]);
    }
}

#[test]
fn a_new_body_keeps_its_place_among_messages_with_the_same_due_time() {
    for delay_ms in [0, 1000] {
        let mut node = Node::plain();
        node.publish(["a1", "a2"].map(|id| PublishMessage { delay_ms, ..member(id) }));
        node.upsert(new_body(member("a1")));
        node.reopen();
        node.upsert(new_body(member("a1")));
        node.start_worker(9);
        node.run_until(1000);
        assert_eq!(node.bodies(), ["a1", "a2"]);
    }
}

#[test]
fn a_new_body_takes_the_place_of_a_retry_in_its_group() {
    let mut node = Node::plain();
    node.publish(["a1", "a2"].map(member));
    node.attach(1, 9);
    node.fail(0, 60_000);
    node.upsert(new_body(member("a1")));
    node.run_until(60_000);
    assert_eq!(node.upsert(new_body(member("a1"))).outcome(), ConflictOutcome::Successor);
    node.fail(1, 0);
    node.ack(2);
    assert_eq!(node.starts(), [("a1", 0), ("a1", 60_000), ("a1", 60_000), ("a2", 60_000)]);
}

#[test]
fn a_late_release_does_not_reorder_a_group() {
    let mut node = Node::plain();
    node.lateness_ms = 50;
    node.start_worker(9);
    node.publish([PublishMessage { delay_ms: 100, ..member("a1") }]);
    node.run_until(110);
    node.publish([member("a2")]);
    node.run_until(1000);
    assert_eq!(node.bodies(), ["a1", "a2"]);
}

#[test]
fn aging_applies_within_a_group() {
    let mut node = Node::new(QueueSettings { aging_ms: 1000, ..QueueSettings::default() });
    node.publish([member("a-low")]);
    for run in 0..3 {
        node.publish([PublishMessage { priority: 2, ..member("a") }]);
        node.receive(1);
        node.ack(run);
        node.run_until(node.machine.now_ms() + 1000);
    }
    assert_eq!(node.bodies(), ["a", "a", "a-low"]);
}

#[test]
fn deliverable_counts_each_group_separately() {
    let mut node = Node::new(QueueSettings { group_concurrency_max: 50, ..QueueSettings::default() });
    node.publish(vec![member("a"); 200]);
    node.publish([member("b"), member("c"), job("ungrouped")]);
    assert_eq!(node.view().deliverable, 53);
    node.receive(10);
    assert_eq!(node.view().deliverable, 43);
}

#[test]
fn a_message_that_is_made_due_follows_the_overdue_messages_of_its_group() {
    let mut node = Node::plain();
    node.lateness_ms = 50;
    node.start_worker(9);
    node.publish([("a1", 100), ("a2", 900)].map(|(id, delay_ms)| PublishMessage { delay_ms, ..member(id) }));
    node.run_until(110);
    node.mutate("a2", postpone(0), false);
    node.run_until(200);
    assert_eq!(node.bodies(), ["a1", "a2"]);
}

#[test]
fn one_entry_expires_a_bounded_part_of_a_group() {
    let mut node = Node::plain();
    node.lateness_ms = 50;
    node.attach(1, 1);
    node.publish(vec![PublishMessage { expires_at_ms: 100, ..member("a") }; 1100]);
    node.publish([member("a-last")]);
    node.run_until(110);
    node.ack(0);
    assert_eq!(node.view().totals.expired, limits::RELEASE_STEP_MAX as u64);
    node.run_until(1000);
    assert_eq!(node.bodies(), ["a", "a-last"]);
}
