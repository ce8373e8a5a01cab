//! Tests the status of outboxes.

use dwell_machine::limits::{OUTBOX_SILENCE_MS_MAX, OUTBOXES_MAX};
use dwell_machine::*;

const NOW_MS: u64 = 1_800_000_000_000;

fn id(user: &str, name: impl ToString) -> OutboxId {
    OutboxId { user: user.into(), name: name.to_string() }
}

fn report(id: OutboxId, problem: &str) -> Command {
    Command::ReportOutbox(OutboxReport { id, failed_rows: 0, problem: problem.into() })
}

/// Applies a command after a restart, so that each test also covers the stored state.
fn run(store: &mut MemoryStore, at_ms: u64, command: Command) -> Reply {
    Machine::open(store).unwrap().apply(store, at_ms, vec![command]).unwrap().replies.remove(0)
}

fn outboxes(store: &MemoryStore) -> Vec<OutboxRecord> {
    Machine::open(store).unwrap().outboxes().cloned().collect()
}

#[test]
fn an_absence_keeps_its_start_and_the_last_problem_until_the_next_report() {
    let store = &mut MemoryStore::default();
    let shop = || id("relay", "shop");
    run(store, NOW_MS, report(shop(), "behind"));
    run(store, NOW_MS + OUTBOX_SILENCE_MS_MAX, Command::MarkOutboxAbsent(shop()));
    run(store, NOW_MS + 2 * OUTBOX_SILENCE_MS_MAX, Command::MarkOutboxAbsent(shop()));
    assert_eq!(outboxes(store)[0].absent_since_ms, Some(NOW_MS));
    assert_eq!(outboxes(store)[0].report.problem, "behind");

    run(store, NOW_MS, report(shop(), ""));
    assert!(!Machine::open(store).unwrap().has_unhealthy_outbox());
}

#[test]
fn a_late_absence_does_not_bring_back_a_deleted_outbox() {
    let store = &mut MemoryStore::default();
    let shop = || id("relay", "shop");
    run(store, NOW_MS, report(shop(), ""));
    assert_eq!(run(store, NOW_MS, Command::DeleteOutbox(shop())), Reply::Done);
    run(store, NOW_MS, Command::MarkOutboxAbsent(shop()));
    let missing = Refusal::OutboxNotFound { outbox: "shop".into() };
    assert_eq!(run(store, NOW_MS, Command::DeleteOutbox(shop())), Reply::Refused(missing));
}

#[test]
fn one_user_cannot_take_all_outboxes() {
    let store = &mut MemoryStore::default();
    let mut machine = Machine::open(store).unwrap();
    let mut apply = |command| machine.apply(store, NOW_MS, vec![command]).unwrap().replies.remove(0);
    let half = OUTBOXES_MAX / 2;
    (0..half).for_each(|name| assert_eq!(apply(report(id("eve", name), "")), Reply::Done));
    assert!(matches!(apply(report(id("eve", half), "")), Reply::Refused(Refusal::UserQuotaExceeded { .. })));
    assert_eq!(apply(report(id("eve", 0), "behind")), Reply::Done);
    apply(Command::DeleteOutbox(id("eve", 0)));
    assert_eq!(apply(report(id("eve", half), "")), Reply::Done);

    (0..half).for_each(|name| assert_eq!(apply(report(id("", name), "")), Reply::Done));
    let full = Refusal::TooManyOutboxes { limit: OUTBOXES_MAX };
    assert_eq!(run(store, NOW_MS, report(id("", half), "")), Reply::Refused(full));
}

#[test]
fn a_restored_cluster_expects_its_relays_but_a_copy_of_a_namespace_does_not() {
    let store = &mut MemoryStore::default();
    run(store, NOW_MS, report(id("relay", "shop"), ""));
    rebootstrap(store, COMMAND_FORMAT, 0, 8, [1].into(), &Default::default()).unwrap();
    assert_eq!(outboxes(store).len(), 1);
    bootstrap_namespace(store, COMMAND_FORMAT, 0, 0).unwrap();
    assert_eq!(outboxes(store), []);

    assert!(Machine::open(store).unwrap().is_paused());
    assert_eq!(run(store, NOW_MS, report(id("relay", "shop"), "")), Reply::Done);
}
