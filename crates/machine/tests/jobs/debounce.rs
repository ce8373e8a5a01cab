//! Debouncing: in every state of the older message, the newest body runs last and alone.

use dwell_machine::ConflictOutcome::{Inserted, Kept, Replaced, Successor};
use dwell_machine::*;

use crate::jobs::fixture::{HOUR_MS, Node, job, keyed, named, postpone, replacing};

fn debounced(body: &str, delay_ms: u64, max_wait_ms: u64) -> PublishMessage {
    let on_conflict = Some(OnConflict { action: ConflictAction::Replace.into(), max_wait_ms });
    PublishMessage { on_conflict, ..replacing(body, delay_ms) }
}

/// Returns a queue with five retries, whose consumer is running `A` and has room for another message.
fn running() -> Node {
    let mut node = Node::new(QueueSettings { attempts_max: 6, ..Default::default() });
    node.attach(1, 2);
    node.upsert(replacing("A", 0));
    node
}

/// BullMQ 6.9.0 agrees on the first input. With the others, pg-boss 12.40.0 runs four or five jobs, and whether the
/// last body runs depends on the starting point within its time slot.
#[test]
fn a_series_of_updates_runs_once_with_the_last_body() {
    for (start_ms, last, delay_ms) in
        [(0, 10, 1000), (0, 16, 2000), (500, 16, 2000), (1000, 16, 2000), (1500, 16, 2000)]
    {
        let mut node = Node::plain();
        node.start_worker(10);
        for number in 0..=last {
            node.run_until(start_ms + 300 * number);
            let outcome = node.upsert(replacing(&number.to_string(), delay_ms)).outcome();
            assert_eq!(outcome, if number == 0 { Inserted } else { Replaced });
        }
        node.run_until(HOUR_MS);
        assert_eq!(node.starts(), [(last.to_string().as_str(), start_ms + 300 * last + delay_ms)]);
    }
}

/// BullMQ 6.9.0 runs both jobs, or drops the newer one if it has a long `ttl` or `keepLastIfActive`.
#[test]
fn a_due_message_is_replaced_while_it_waits_for_a_worker() {
    for has_busy_worker in [false, true] {
        let mut node = Node::plain();
        node.publish([job("other"), replacing("A", 1000)]);
        if has_busy_worker {
            node.attach(1, 1);
        }
        node.run_until(1500);
        assert_eq!(node.upsert(replacing("B", 1000)).outcome(), Replaced);
        if !has_busy_worker {
            node.attach(1, 1);
        }
        node.ack(0);
        node.run_until(HOUR_MS);
        assert_eq!((&node.starts()[1..], node.view().counts.ready), (&[("B", 2500)][..], 0));
    }
}

/// BullMQ 6.9.0 runs the newer job beside the active one or drops it, unless `keepLastIfActive` is set.
#[test]
fn a_successor_waits_for_the_lease_and_for_its_own_due_time() {
    for (ends_at_ms, starts_at_ms) in [(500, 1000), (5000, 5000)] {
        let mut node = running();
        assert_eq!(node.upsert(replacing("B", 1000)).outcome(), Successor);
        node.reopen();
        node.run_until(ends_at_ms);
        node.ack(0);
        node.run_until(HOUR_MS);
        assert_eq!(node.starts(), [("A", 0), ("B", starts_at_ms)]);
    }
}

/// BullMQ 6.9.0 with `keepLastIfActive` runs A, A and B, and drops C.
#[test]
fn an_update_during_a_backoff_runs_last() {
    for has_successor in [false, true] {
        let mut node = running();
        if has_successor {
            node.upsert(replacing("B", 1000));
        }
        node.fail(0, 2000);
        node.run_until(500);
        assert_eq!(node.upsert(replacing("C", 1000)).outcome(), Replaced);
        node.run_until(HOUR_MS);
        assert_eq!((node.starts(), node.runs[1].attempt), (vec![("A", 0), ("C", 1500)], 1));
    }
}

/// After `changeDelay`, BullMQ 6.9.0 runs B and then the older A.
#[test]
fn a_rescheduled_message_keeps_its_id() {
    let mut node = Node::plain();
    node.start_worker(10);
    node.upsert(replacing("A", 1000));
    node.mutate("key", postpone(3000), false);
    node.run_until(1500);
    assert_eq!(node.upsert(replacing("B", 1000)).outcome(), Replaced);
    node.run_until(HOUR_MS);
    assert_eq!(node.starts(), [("B", 2500)]);
}

/// BullMQ 6.9.0 behaves the same way.
#[test]
fn the_end_of_an_older_message_does_not_free_its_successors_id() {
    let mut node = running();
    node.upsert(replacing("B", 1000));
    node.ack(0);
    assert_eq!(node.upsert(replacing("C", 1000)).outcome(), Replaced);
    node.run_until(HOUR_MS);
    assert_eq!(node.bodies(), ["A", "C"]);
}

/// pg-boss 12.40.0 delivers the second job within seconds, although both have a `startAfter` in an hour.
#[test]
fn a_conflict_does_not_deliver_before_the_requested_time() {
    let mut node = Node::plain();
    node.start_worker(10);
    for body in ["A", "B"] {
        let result = node.upsert(PublishMessage { due_at_ms: HOUR_MS, ..replacing(body, 0) });
        assert_eq!((result.due_at_ms, result.capped), (HOUR_MS, false));
    }
    node.run_until(10_000);
    let result = node.upsert(debounced("C", 4000, 4000));
    assert_eq!((result.due_at_ms, result.capped), (14_000, false), "the old message's age must not shorten the delay");
    node.run_until(HOUR_MS);
    assert_eq!(node.starts(), [("C", 14_000)]);
}

#[test]
fn the_maximum_wait_is_reported_and_restarts_after_a_delivery() {
    let mut node = Node::plain();
    node.attach(1, 1);
    for (at_ms, expected) in [(100, (1100, false)), (900, (1900, false)), (1700, (2100, true)), (2000, (2100, true))] {
        node.run_until(at_ms);
        let result = node.upsert(debounced(&at_ms.to_string(), 1000, 2000));
        assert_eq!((result.due_at_ms, result.capped), expected);
        node.reopen();
    }
    node.run_until(3000);
    assert_eq!(node.starts(), [("2000", 2100)]);
    node.fail(0, 100);
    assert_eq!(node.upsert(debounced("next", 1000, 2000)).due_at_ms, 4000);
}

/// The `upsert` of pg-boss 12.40.0 behaves the same way.
#[test]
fn eight_updates_of_fifty_ids_leave_fifty_messages() {
    let mut node = Node::plain();
    let update =
        |number: u32| PublishMessage { content: named(&(number % 50).to_string()).content, ..replacing("", 1000) };
    node.publish((0..400).map(update).collect::<Vec<_>>());
    assert_eq!((node.view().counts.scheduled, node.rows(Table::Messages), node.view().totals.replaced), (50, 50, 350));
}

/// pg-boss 12.40.0 retries the older job, and does so after the newer one if there is a retry delay.
#[test]
fn an_older_body_is_not_retried_once_it_has_a_successor() {
    for end in [Node::fail, Node::snooze] {
        for delay_ms in [0, 2000] {
            let mut node = running();
            node.upsert(replacing("B", 0));
            end(&mut node, 0, delay_ms);
            node.run_until(HOUR_MS);
            assert_eq!((node.bodies(), node.view().totals.replaced), (vec!["A", "B"], 1));
        }
    }
}

/// With the `stately` policy, pg-boss 12.40.0 fails the successor permanently with five retries unused.
#[test]
fn a_successor_has_all_its_attempts() {
    let mut node = running();
    node.upsert(replacing("B", 0));
    for run in 0..7 {
        node.fail(run, 2000);
        node.run_until(node.machine.now_ms() + 2000);
    }
    assert_eq!((node.bodies().concat().as_str(), node.view().totals.exhausted), ("ABBBBBB", 1));
}

/// asynq 0.26.0 accepts the duplicate at 5.3 s, while the first task still waits.
#[test]
fn an_id_stays_taken_while_its_message_waits() {
    let mut node = Node::plain();
    node.upsert(keyed(ConflictAction::Keep, "A", 5000));
    for at_ms in [2000, 4500, 5300, 1000 * HOUR_MS] {
        node.run_until(at_ms);
        assert_eq!(node.upsert(keyed(ConflictAction::Keep, "B", 5000)).outcome(), Kept);
    }
    node.receive(10);
    assert_eq!(node.bodies(), ["A"]);
}

/// asynq 0.26.0 runs about half of these tasks early, by up to 883 ms.
#[test]
fn nothing_runs_early_at_any_fraction_of_a_second() {
    let mut node = Node::plain();
    node.start_worker(10);
    for number in 0..100 {
        node.run_until(101 * number);
        node.upsert(PublishMessage { content: named(&number.to_string()).content, ..replacing("", 900) });
    }
    node.run_until(HOUR_MS);
    assert_eq!(node.times(), (0..100).map(|number| 101 * number + 900).collect::<Vec<_>>());
}

#[test]
fn the_maximum_wait_bounds_a_message_that_has_been_delivered() {
    for action in [ConflictAction::Replace, ConflictAction::ReplaceDueTime] {
        let mut node = Node::plain();
        node.publish([named("key")]);
        node.receive(1);
        node.fail(0, 0);
        let on_conflict = Some(OnConflict { action: action.into(), max_wait_ms: 20_000 });
        let due_times = [0, 5000, 10_000, 15_000].map(|after_ms| {
            node.run_until(HOUR_MS + after_ms);
            node.upsert(PublishMessage { on_conflict, ..replacing("", 10_000) }).due_at_ms - HOUR_MS
        });
        assert_eq!(due_times, [10_000, 15_000, 20_000, 20_000]);
    }
}

#[test]
fn a_ttl_restarts_after_a_snooze_or_a_backoff() {
    let mut node = Node::new(QueueSettings { message_ttl_ms: 5000, ..QueueSettings::default() });
    node.attach(1, 1);
    node.publish([PublishMessage { expires_at_ms: 35_000, ..job("a") }]);
    node.snooze(0, 10_000);
    node.run_until(20_000);
    node.fail(1, 10_000);
    node.run_until(30_000);
    node.snooze(2, 10_000);
    node.run_until(HOUR_MS);
    assert_eq!((node.times(), node.view().totals.expired), (vec![0, 10_000, 30_000], 1));
}

#[test]
fn the_maximum_wait_bounds_the_default_delay_of_the_queue() {
    let mut node = Node::new(QueueSettings { default_delay_ms: 5000, ..QueueSettings::default() });
    let result = node.upsert(debounced("A", 0, 1000));
    assert_eq!((result.due_at_ms, result.capped), (1000, true));
}
