//! The order of messages with one ID when they move between queues or are revived.

use dwell_machine::*;

use crate::jobs::fixture::*;
use crate::jobs::replace::with_delayed_exchange;

/// Returns a queue with a consumer. Its dead letters return after `message_ttl_ms`, or never if that is 0.
fn with_retry_queue(message_ttl_ms: u64) -> Node {
    let mut node = Node::new(dead_letters_to("retry"));
    let settings = QueueSettings { message_ttl_ms, ..dead_letters_to(QUEUE) };
    node.apply(Command::DeclareQueue(DeclareQueue { queue: "retry".into(), settings, ..Default::default() }));
    node.attach(1, 10);
    node
}

fn publish_and_reject(node: &mut Node, message: PublishMessage) {
    node.publish([message]);
    node.nack(node.runs.len() - 1, Nack { reject: true, ..Nack::default() });
}

fn make_due(node: &mut Node, sequence: u64) {
    let sequences = vec![sequence];
    let mutation = Some(postpone(0));
    node.apply(Command::Mutate(Mutate { queue: QUEUE.into(), sequences, mutation, ..Default::default() }));
}

#[test]
fn a_dead_letter_does_not_return_after_a_newer_message() {
    for older in [replacing("key", 0), named("key")] {
        for ttl_ms in [0, 1000] {
            for (delay_ms, is_finished) in [(5000, false), (0, false), (0, true)] {
                let mut node = with_retry_queue(ttl_ms);
                publish_and_reject(&mut node, older.clone());
                node.upsert(replacing("B", delay_ms));
                if is_finished {
                    node.ack(1);
                }
                node.reopen();
                node.run_until(1000);
                node.apply(retry_all("retry"));
                node.run_until(HOUR_MS);
                // A retry leaves the dead letter where it is.
                let stored = usize::from(!is_finished) + usize::from(ttl_ms == 0);
                assert_eq!((node.bodies(), node.rows(Table::Messages)), (vec!["key", "B"], stored));
            }
        }
    }
}

#[test]
fn a_dead_letter_queue_keeps_every_version_and_only_the_newest_returns() {
    let mut node = with_retry_queue(0);
    publish_and_reject(&mut node, replacing("A", 0));
    publish_and_reject(&mut node, replacing("B", 0));
    assert_eq!(node.machine.queue("retry").unwrap().counts.ready, 2);
    node.apply(retry_all("retry"));
    assert_eq!(node.bodies(), ["A", "B", "B"]);
}

#[test]
fn a_returning_message_waits_for_an_older_lease() {
    let mut node = with_retry_queue(0);
    node.publish([replacing("A", 0), PublishMessage { ttl_ms: 10, ..replacing("B", 0) }]);
    node.run_until(100);
    node.apply(retry_all("retry"));
    assert_eq!(node.bodies(), ["A"]);
    node.fail(0, 0);
    assert_eq!(node.bodies(), ["A", "B"]);
}

#[test]
fn messages_without_a_conflict_action_do_not_supersede_each_other() {
    let mut node = with_retry_queue(0);
    publish_and_reject(&mut node, named("x"));
    node.publish([named("x"), replacing("A", 0)]);
    node.apply(retry_all("retry"));
    assert_eq!(node.bodies(), ["x", "x", "A", "x"]);
}

#[test]
fn a_finished_message_supersedes_a_held_one() {
    let mut node = with_delayed_exchange();
    node.start_worker(100);
    node.publish([PublishMessage { exchange: "later".into(), ..replacing("A", 1000) }, replacing("B", 0)]);
    node.run_until(HOUR_MS);
    assert_eq!((node.bodies(), node.rows(Table::Versions)), (vec!["B"], 0));
}

#[test]
fn a_moved_message_keeps_its_own_ttl_and_its_unique_id() {
    let mut node = with_retry_queue(50);
    let message = PublishMessage { delay_ms: 1000, ttl_ms: 300, dedupe_id: "d".into(), unique: true, ..job("a") };
    node.publish([PublishMessage { routing_key: "retry".into(), ..message.clone() }]);
    node.apply(move_all("retry", QUEUE));
    node.publish([message]);
    let moved = node.machine.message(&node.store, QUEUE, 2).unwrap().unwrap();
    assert_eq!((moved.expires_at_ms, node.view().counts.scheduled), (1300, 1));
}

#[test]
fn a_revived_successor_runs_last_and_alone() {
    for (retry_ms, by_publish) in [(0, false), (0, true), (100, false), (100, true)] {
        let mut node = Node::plain();
        node.attach(1, 10);
        node.publish([replacing("A", 0), PublishMessage { expires_at_ms: 5000, ..replacing("B", 9000) }]);
        node.fail(0, retry_ms);
        if by_publish {
            node.upsert(keyed(ConflictAction::ReplaceDueTime, "B", 0));
        } else {
            make_due(&mut node, 2);
        }
        node.run_until(1000);
        assert_eq!(node.view().counts.leased, 1);
        node.ack(1);
        assert_eq!(node.bodies().concat(), if retry_ms == 0 { "AAB" } else { "AB" });
    }
}

#[test]
fn a_retained_dead_letter_is_not_revived_beside_a_newer_message() {
    let mut node = Node::new(dead_letters_to("missing"));
    node.attach(1, 10);
    publish_and_reject(&mut node, replacing("A", 0));
    node.upsert(replacing("B", 0));
    assert_eq!(node.mutate("key", RETRY, false), [MutationOutcome::Replaced]);
    assert_eq!((node.bodies(), node.view().counts.retained), (vec!["A", "B"], 1));
}

#[test]
fn an_action_that_keeps_bodies_does_not_supersede_a_dead_letter() {
    for action in [ConflictAction::Keep, ConflictAction::ReplaceDueTime] {
        for is_finished in [false, true] {
            let mut node = with_retry_queue(0);
            publish_and_reject(&mut node, named("key"));
            node.upsert(keyed(action, "B", 0));
            if is_finished {
                node.ack(1);
            }
            node.apply(retry_all("retry"));
            assert_eq!(node.bodies(), ["key", "B", "key"]);
        }
    }
}

#[test]
fn a_revived_message_with_the_keep_action_does_not_replace_a_waiting_one() {
    let mut node = Node::plain();
    node.attach(1, 10);
    node.publish([replacing("A", 0), PublishMessage { expires_at_ms: 5000, ..keyed(ConflictAction::Keep, "B", 9000) }]);
    node.fail(0, 100);
    make_due(&mut node, 2);
    node.run_until(1000);
    assert_eq!(node.bodies(), ["A", "A"]);
}

#[test]
fn a_held_body_survives_two_due_time_changes_in_one_request() {
    let mut node = with_delayed_exchange();
    let held = |message| PublishMessage { exchange: "later".into(), ..message };
    node.publish([held(replacing("A", 1000))]);
    node.publish(["B", "C"].map(|body| held(keyed(ConflictAction::ReplaceDueTime, body, 0))));
    node.start_worker(10);
    node.run_until(HOUR_MS);
    assert_eq!(node.bodies(), ["A"]);
}

#[test]
fn a_newer_message_in_a_dead_letter_queue_does_not_supersede_a_failure() {
    let mut node = with_retry_queue(0);
    node.publish([replacing("A", 0), PublishMessage { routing_key: "retry".into(), ..replacing("B", 0) }]);
    node.nack(0, Nack { reject: true, ..Nack::default() });
    assert_eq!(node.machine.queue("retry").unwrap().counts.ready, 2);
}

#[test]
fn a_fan_out_that_reads_large_conflicts_continues_in_later_entries() {
    let mut node = with_delayed_exchange();
    let queues: Vec<String> = (0..64).map(|number| format!("target-{number}")).collect();
    let large = "x".repeat(1 << 20);
    for queue in &queues {
        node.apply(Command::DeclareQueue(DeclareQueue { queue: queue.clone(), ..Default::default() }));
        let exchange = "later".into();
        let destination = queue.clone();
        let routing_key = QUEUE.into();
        node.apply(Command::Bind(Binding { exchange, destination, routing_key, ..Default::default() }));
        // With a conflict action, the record would not be read.
        node.publish([PublishMessage { routing_key: queue.clone(), on_conflict: None, ..replacing(&large, 0) }]);
    }
    let held = |delay_ms| PublishMessage { exchange: "later".into(), ..replacing("B", delay_ms) };
    let replaced = |node: &Node| queues.iter().map(|it| node.machine.queue(it).unwrap().totals.replaced).sum::<u64>();
    node.publish([held(1000), held(0)]);
    assert!((1..64).contains(&replaced(&node)), "{}", replaced(&node));
    node.run_until(HOUR_MS);
    assert_eq!(replaced(&node), 64);
    for queue in queues.iter().map(String::as_str).chain([QUEUE]) {
        node.publish([PublishMessage { routing_key: queue.into(), ..replacing("C", 0) }]);
    }
    assert_eq!(node.rows(Table::Bodies), 0);
}

#[test]
fn a_retry_batch_ends_when_its_lookups_exhaust_the_work_budget() {
    let mut node = with_retry_queue(0);
    (0..20).for_each(|_| publish_and_reject(&mut node, named("key")));
    node.upsert(replacing(&"x".repeat(1 << 20), HOUR_MS));
    let reply = node.apply(retry_all("retry"));
    assert!(
        matches!(&reply, Reply::MutatedMatching { counts, next: Some(_), .. } if counts.examined == 8),
        "{reply:?}"
    );
}

#[test]
fn a_finished_or_recalled_replacement_supersedes_a_dead_letter_for_as_long_as_it_exists() {
    for (newer, is_recalled) in [(replacing("v2", 0), false), (replacing("v2", 9), true)] {
        let mut node = with_retry_queue(60_000);
        publish_and_reject(&mut node, replacing("v1", 0));
        node.start_worker(2000);
        node.upsert(newer);
        if is_recalled {
            assert_eq!(node.recall("key"), [MutationOutcome::Done]);
        }
        node.publish(vec![job("other"); 1100]);
        node.run_until(HOUR_MS);
        assert!(!node.bodies()[1..].contains(&"v1"));
    }
}

#[test]
fn a_revived_message_inherits_the_lost_lease_of_the_one_that_it_replaces() {
    let mut node = Node::plain();
    node.attach(1, 10);
    node.publish([replacing("A", 0), PublishMessage { expires_at_ms: HOUR_MS, ..replacing("B", 2 * HOUR_MS) }]);
    node.crash(1);
    make_due(&mut node, 2);
    assert_eq!(node.recall("key"), [MutationOutcome::Revoked]);
}

#[test]
fn a_recall_by_id_does_not_delete_other_messages_with_that_id_when_they_return() {
    let mut node = with_retry_queue(60_000);
    publish_and_reject(&mut node, named("nightly"));
    node.publish([PublishMessage { delay_ms: 9, ..named("nightly") }]);
    assert_eq!(node.recall("nightly"), [MutationOutcome::Done]);
    node.run_until(HOUR_MS);
    assert_eq!(node.times(), [0, 60_000]);
}

#[test]
fn a_bulk_retry_leaves_a_job_that_its_own_conflict_action_would_discard() {
    for (settings, kept_in) in [(QueueSettings::default(), QUEUE), (dead_letters_to("dead"), "dead")] {
        let mut node = Node::new(settings);
        node.apply(declare("dead", QueueSettings::default()));
        for body in ["A", "B"] {
            node.upsert(keyed(ConflictAction::Keep, body, 0));
            node.receive(1);
            node.reject(node.runs.len() - 1);
        }
        let Reply::MutatedMatching { counts, .. } = node.apply(retry_all(kept_in)) else { panic!() };
        assert_eq!((counts.mutated, counts.skipped.superseded), (1, 1));
        assert_eq!((node.view().counts.ready, node.rows(Table::Messages)), (1, 2));
    }
}

#[test]
fn an_older_body_does_not_follow_a_replacement_that_has_run_and_is_about_to_expire() {
    let mut node = with_retry_queue(1000);
    publish_and_reject(&mut node, replacing("old", 0));
    node.publish([PublishMessage { expires_at_ms: 2000, ..replacing("new", 0) }]);
    node.snooze(1, 3000);
    node.run_until(1500);
    assert_eq!(node.bodies(), ["old", "new"]);
}
