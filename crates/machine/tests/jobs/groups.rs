//! Per-group limits and round-robin delivery.

use dwell_machine::*;

use crate::jobs::fixture::{HOUR_MS, Node, QUEUE, job, rate};

/// Returns a message whose body is its group.
fn member(group: &str) -> PublishMessage {
    PublishMessage { group: group.into(), ..job(group) }
}

fn group_rate(count: u32, interval_ms: u64) -> QueueSettings {
    QueueSettings { group_rate_limit: rate(count, interval_ms).rate_limit, ..Default::default() }
}

fn slots(group_concurrency_max: u32) -> QueueSettings {
    QueueSettings { group_concurrency_max, ..Default::default() }
}

/// Celery 5.7.0 makes the unlimited task wait for 7 s, although its process is idle.
#[test]
fn other_work_does_not_wait_for_a_limited_group() {
    let mut node = Node::new(group_rate(2, 1000));
    node.start_worker(1);
    node.publish(vec![PublishMessage { due_at_ms: 1000, ..member("A") }; 20]);
    node.run_until(2100);
    node.reopen();
    node.publish([job("free"), job("free"), member("B")]);
    node.run_until(HOUR_MS);
    assert_eq!(node.starts()[2..7], [("A", 2000), ("free", 2100), ("free", 2100), ("B", 2100), ("A", 2500)]);
    assert_eq!(node.starts()[22..], [("A", 10_500)]);
    assert_eq!((node.rows(Table::Groups), node.machine.next_wake_ms()), (0, None));
}

#[test]
fn a_group_keeps_its_rate_through_retries_and_while_it_is_empty() {
    let mut node = Node::new(group_rate(1, 1000));
    node.attach(1, 10);
    node.publish([member("A")]);
    node.fail(0, 0);
    node.run_until(1000);
    node.ack(1);
    node.publish([member("A")]);
    node.run_until(HOUR_MS);
    assert_eq!(node.times(), [0, 1000, 2000]);
}

#[test]
fn a_concurrent_group_uses_a_slot_only_for_a_lease() {
    let mut node = Node::new(slots(2));
    node.publish(["A", "A", "A", "A", "B"].map(member));
    node.attach(1, 10);
    assert_eq!(node.bodies().concat(), "AAB");
    node.fail(0, 1000);
    node.run_until(HOUR_MS);
    assert_eq!(node.bodies().concat(), "AABA");
}

#[test]
fn changed_group_limits_reach_every_group() {
    let mut node = Node::new(QueueSettings { group_concurrency_max: 2, ..group_rate(1, HOUR_MS) });
    for group in 0..1200 {
        node.publish(vec![member(&group.to_string()); 4]);
    }
    node.attach(1, 10_000);
    assert_eq!(node.runs.len(), 1200);
    for (field, expected) in [("group_rate_limit", 2400), ("group_concurrency_max", 3600)] {
        node.update(field, slots(3));
        node.reopen();
        node.run_until(0);
        assert_eq!(node.runs.len(), expected);
    }
}

#[test]
fn a_lowered_group_limit_holds_back_a_deliverable_message() {
    let mut node = Node::new(slots(3));
    node.publish(["A", "A", "B"].map(member));
    node.receive(1);
    node.update("group_concurrency_max", slots(0));
    node.attach(1, 10);
    assert_eq!(node.bodies().concat(), "AB");
    node.ack(0);
    assert_eq!(node.bodies().concat(), "ABA");
}

#[test]
fn round_robin_groups_take_turns() {
    for (round_robin, slots_per_group, expected) in
        [(false, 0, "AAAAAAAA"), (true, 0, "ABCACACA"), (true, 4, "ABCACACA")]
    {
        let mut node = Node::new(QueueSettings { round_robin, ..slots(slots_per_group) });
        node.publish(vec![member("A"); 200]);
        node.publish(["B", "C", "C", "C"].map(member));
        for run in 0..8 {
            node.receive(1);
            node.ack(run);
            node.reopen();
        }
        assert_eq!(node.bodies().concat(), expected);
        node.assert_deletes_cleanly();
    }
}

#[test]
fn round_robin_respects_priorities() {
    let mut node = Node::new(QueueSettings { round_robin: true, ..Default::default() });
    node.publish([member("B")]);
    node.publish(vec![PublishMessage { priority: 1, ..member("A") }; 3]);
    node.start_worker(1);
    assert_eq!(node.bodies().concat(), "AAAB");
}

#[test]
fn round_robin_does_not_hide_the_age_of_a_backlog() {
    let mut node = Node::new(QueueSettings { round_robin: true, ..slots(2) });
    node.run_until(1000);
    node.publish(vec![member("A"); 3]);
    node.run_until(HOUR_MS);
    node.receive(1);
    assert_eq!(node.machine.ready_since(&node.store, 10).unwrap(), [(QUEUE.to_owned(), 1000)]);
}

#[test]
fn deliverable_excludes_messages_that_their_groups_hold_back() {
    let limited = QueueSettings { group_concurrency_max: 4, ..group_rate(1, 1000) };
    for (settings, expected) in [(slots(0), 2), (slots(4), 8), (limited, 2)] {
        let mut node = Node::new(settings);
        node.publish([vec![member("A"); 50], vec![member("B"); 50]].concat());
        assert_eq!(node.view().deliverable, expected);
        node.receive(100);
        assert_eq!((node.view().counts.leased, node.view().deliverable), (expected, 0));
        node.assert_deletes_cleanly();
    }
}

#[test]
fn new_groups_do_not_starve_old_ones_after_fast_rounds() {
    let mut node = Node::new(QueueSettings { round_robin: true, ..Default::default() });
    node.publish([vec![member("A"); 100], vec![member("B"); 100]].concat());
    for run in 0..120 {
        if run >= 100 {
            node.run_until(run as u64 - 99);
            node.publish([member(&run.to_string())]);
        }
        node.receive(1);
        node.ack(run);
    }
    let served = &node.bodies()[102..];
    assert!(["A", "B", "102"].iter().all(|group| served.contains(group)), "{served:?}");
    node.assert_deletes_cleanly();
}
