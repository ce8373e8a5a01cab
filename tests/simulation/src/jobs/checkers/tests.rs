//! Tests that each checker accepts a valid history and rejects invalid ones.

use dwell_client::HistoryEventKind::{Acknowledged, Delivered, Failed, Published, Replaced, Snoozed};

use super::*;
use crate::jobs::observations::Confirm;

const LOOSE: Limit = Limit { count: 100, interval_ms: 100, burst: 1, concurrency: 100 };
const UNLIMITED: Rule = Rule::Limits { queue: Some(LOOSE), group: LOOSE };
const SERIAL: [(u64, Kind); 6] =
    [(1, Published), (1, Delivered), (1, Acknowledged), (2, Published), (2, Delivered), (2, Acknowledged)];
const PARALLEL: [(u64, Kind); 6] =
    [(1, Published), (1, Delivered), (2, Published), (2, Delivered), (1, Acknowledged), (2, Acknowledged)];

/// Returns a history of first attempts, with one event per millisecond, and the matching client observations.
fn observe(rule: Rule, steps: &[(u64, Kind)]) -> Observations {
    let mut events = Vec::new();
    let mut confirms = Vec::new();
    let mut runs = Vec::new();
    for (at_ms, &(sequence, kind)) in (0..).zip(steps) {
        events.push(HistoryEvent { kind: kind.into(), at_ms, sequence, attempt: 1, ..Default::default() });
        let body = sequence.to_string();
        if kind == Published {
            confirms.push(Confirm { sequence, body: Some(body) });
        } else if ends_lease(kind) {
            runs.push(Run { sequence, body, attempt: 1, settlement: kind, reason: String::new(), is_confirmed: true });
        }
    }
    Observations { rule, confirms, runs, histories: BTreeMap::from([("a", events)]) }
}

fn retried_after(kind: Kind) -> Observations {
    observe(UNLIMITED, &[(1, Published), (1, Delivered), (1, kind), (1, Delivered), (1, Acknowledged)])
}

fn events(observed: &mut Observations) -> &mut Vec<HistoryEvent> {
    observed.histories.get_mut("a").unwrap()
}

#[track_caller]
fn assert_valid(observed: &Observations) {
    assert_eq!(check(observed), Vec::<String>::new());
}

#[track_caller]
fn assert_violation(observed: &Observations, expected: &str) {
    let violations = check(observed);
    assert!(violations.iter().any(|violation| violation.contains(expected)), "{violations:?}");
}

#[track_caller]
fn assert_detected(expected: &str, corrupt: impl FnOnce(&mut Observations)) {
    let mut observed = retried_after(Snoozed);
    assert_valid(&observed);
    corrupt(&mut observed);
    assert_violation(&observed, expected);
}

#[test]
fn the_newest_message_must_run_last_and_alone() {
    let successor = [(1, Published), (1, Delivered), (2, Published), (1, Failed)];
    let then = |rest: &[(u64, Kind)]| observe(Rule::Replace, &[successor.as_slice(), rest].concat());
    assert_valid(&then(&[(1, Replaced), (2, Delivered), (2, Acknowledged)]));
    assert_violation(&then(&[(1, Delivered)]), "an outdated message started");
    assert_violation(&then(&[(1, Replaced), (3, Published)]), "two messages are waiting");
    assert_violation(&then(&[(1, Replaced), (2, Replaced)]), "did not run last");
    assert_violation(&observe(Rule::Replace, &PARALLEL), "two messages are running");
}

#[test]
fn limits_are_exact_for_queues_and_groups() {
    let rate = |interval_ms, burst| Limit { count: 1, interval_ms, burst, ..LOOSE };
    let slots = |concurrency| Limit { concurrency, ..LOOSE };
    let scopes: [fn(Limit) -> Rule; 2] =
        [|queue| Rule::Limits { queue: Some(queue), group: LOOSE }, |group| Rule::Limits { queue: Some(LOOSE), group }];
    for scope in scopes {
        assert_valid(&observe(scope(rate(3, 1)), &SERIAL));
        assert_valid(&observe(scope(rate(4, 2)), &SERIAL));
        assert_violation(&observe(scope(rate(4, 1)), &SERIAL), "rate limit exceeded");
        assert_valid(&observe(scope(slots(1)), &SERIAL));
        assert_valid(&observe(scope(slots(2)), &PARALLEL));
        assert_violation(&observe(scope(slots(1)), &PARALLEL), "concurrency limit exceeded");
    }
}

#[test]
fn only_the_queue_limit_spans_groups() {
    let one = Limit { concurrency: 1, ..LOOSE };
    let mut observed = observe(Rule::Limits { queue: Some(LOOSE), group: one }, &PARALLEL);
    let (first, second) = events(&mut observed).drain(..).partition(|event| event.sequence == 1);
    observed.histories = BTreeMap::from([("a", first), ("b", second)]);
    assert_valid(&observed);
    observed.rule = Rule::Limits { queue: Some(one), group: one };
    assert_violation(&observed, "whole queue: concurrency limit exceeded");
}

#[test]
fn a_snooze_must_wait_and_only_a_failure_uses_an_attempt() {
    assert_detected("expected attempt 1", |it| events(it)[3].attempt = 2);
    assert_detected("before its due time", |it| events(it)[2].due_at_ms = 4);
    assert_violation(&retried_after(Failed), "expected attempt 2");
}

#[test]
fn the_history_must_agree_with_the_clients() {
    assert_detected("publish not recorded", |it| it.confirms[0].sequence = 2);
    assert_detected("wrong body", |it| it.runs[1].body = "stale".into());
    assert_detected("delivery not recorded", |it| it.runs[1].attempt = 2);
    assert_detected("settlement not recorded", |it| it.runs[0].reason = "lost".into());
    assert_detected("no worker sent", |it| it.runs.truncate(1));
    assert_detected("without a final event", |it| events(it).truncate(4));
    assert_detected("invalid event", |it| events(it).swap(0, 1));
}

#[test]
fn an_unconfirmed_settlement_may_or_may_not_take_effect() {
    let mut observed = retried_after(Snoozed);
    observed.runs[0].is_confirmed = false;
    assert_valid(&observed);
    events(&mut observed)[2].set_kind(Kind::Returned);
    assert_valid(&observed);
}

#[test]
fn a_schedule_must_wait_for_its_last_run() {
    assert_valid(&observe(Rule::SkipOverlap, &SERIAL));
    assert_violation(&observe(Rule::SkipOverlap, &PARALLEL), "was unfinished");
}
