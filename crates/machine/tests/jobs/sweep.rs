//! The rows that a burst of delayed messages leaves behind until it has been delivered.

use dwell_machine::MutationOutcome::{Acknowledged, Done, Leased};
use dwell_machine::*;

use super::fixture::*;

/// Returns a queue in which the messages with `ids` are acknowledged, `leased` is leased and `ready` is ready.
fn mid_burst(ids: &[&str]) -> Node {
    let mut node = Node::plain();
    let all = ids.iter().chain(&["leased", "ready"]);
    node.publish(all.map(|id| PublishMessage { delay_ms: 100, ..named(id) }).collect::<Vec<_>>());
    node.run_until(100);
    node.receive(ids.len() as u32 + 1);
    (0..ids.len()).for_each(|run| drop(node.ack(run)));
    node.reopen();
    assert!(node.rows(Table::Messages) > 2);
    node
}

#[test]
fn a_recall_is_exact_on_both_sides_of_the_cursor() {
    let mut node = mid_burst(&["done"]);
    assert_eq!(node.machine.message(&node.store, QUEUE, 1).unwrap(), None);
    assert_eq!(["done", "leased", "ready"].map(|id| node.recall(id)), [[Acknowledged], [Leased], [Done]]);
    node.assert_deletes_cleanly();
}

#[test]
fn acknowledged_messages_do_not_hide_a_conflict() {
    let mut node = mid_burst(&["key"; 3 * limits::CONFLICTS_MAX]);
    let outcomes = ["v1", "v2"].map(|body| node.upsert(replacing(body, 500)).outcome());
    assert_eq!(outcomes, [ConflictOutcome::Inserted, ConflictOutcome::Replaced]);
}

#[test]
fn a_sweep_spares_leased_retried_and_rescheduled_messages() {
    let mut node = mid_burst(&["done"]);
    node.mutate("ready", postpone(5000), false);
    node.run_until(2000);
    assert_eq!((node.machine.garbage_entries(), node.rows(Table::Messages)), (0, 2));
    node.fail(1, 0);
    node.start_worker(10);
    node.run_until(HOUR_MS);
    assert_eq!(node.starts()[2..], [("leased", 2000), ("ready", 5100)]);
    assert_eq!([Table::Messages, Table::Places, Table::Due, Table::MessageIds].map(|it| node.rows(it)), [0; 4]);
}

#[test]
fn a_backlog_postpones_a_sweep_for_a_limited_time_unless_the_disk_is_full() {
    for (is_at_watermark, swept_ms) in [(false, 100 + limits::SWEEP_DELAY_MS_MAX), (true, 1100)] {
        let mut node = mid_burst(&["done"]);
        node.apply(Command::SetStorageLimits(StorageLimits { is_at_watermark, ..Default::default() }));
        let pending = node.machine.pending_deletions();
        for (at_ms, records) in [(swept_ms - 1, 3), (swept_ms, 2)] {
            node.run_until(at_ms);
            assert_eq!(node.rows(Table::Messages), records);
            assert_eq!(node.machine.has_deleted(&pending), at_ms == swept_ms);
        }
    }
}

#[test]
fn a_message_behind_the_watermark_is_neither_early_nor_lost() {
    let mut node = mid_burst(&["done"]);
    node.apply(Command::SetClusterTime(SetClusterTime { at_ms: 10, expected_now_ms: 100, expected_epoch: 0 }));
    node.publish(["kept", "recalled"].map(|id| PublishMessage { delay_ms: 40, ..named(id) }));
    node.reopen();
    assert_eq!(node.recall("recalled"), [Done]);
    node.start_worker(10);
    node.run_until(5000);
    assert_eq!(node.starts()[2..], [("ready", 10), ("kept", 50)]);
    node.assert_deletes_cleanly();
}

#[test]
fn the_watermark_follows_a_corrected_clock_once_nothing_is_behind_it() {
    let mut node = mid_burst(&["done"]);
    node.start_worker(10);
    node.run_until(5000);
    node.apply(Command::SetClusterTime(SetClusterTime { at_ms: 10, expected_now_ms: 5000, expected_epoch: 0 }));
    node.publish([PublishMessage { delay_ms: 40, ..job("new") }]);
    assert_eq!(node.rows(Table::Overdue), 0);
    node.run_until(5000);
    assert_eq!(node.starts()[3..], [("new", 50)]);
}

#[test]
fn a_delivery_that_lost_its_lease_cannot_read_the_acknowledged_message() {
    let mut node = mid_burst(&["done"]);
    node.run_until(2 * HOUR_MS);
    node.receive(1);
    node.ack(2);
    assert_eq!((node.bodies()[2], read_message(&node.store, 1, 2).unwrap()), ("leased", None));
}
