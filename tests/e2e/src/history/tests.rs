//! Tests that the history checker accepts valid histories and detects each kind of violation.

use super::*;

const MS: u64 = 1000;
const SECOND: u64 = 1_000_000;
const KILL: u64 = 100 * SECOND;

/// Returns a message that was confirmed 2 ms after it was sent.
fn published(due: Due, sent_at_us: u64) -> Published {
    Published { due, sent_at_us, confirmed_at_us: Some(sent_at_us + 2 * MS) }
}

/// Returns a delivery that was received 3 ms after it became ready, and acknowledged 2 ms later.
fn delivered(id: u64, ready_at_ms: u64) -> Delivered {
    let received_at_us = ready_at_ms * MS + 3 * MS;
    let acknowledged_at_us = Some(received_at_us + 2 * MS);
    Delivered { id, consumer: 0, received_at_us, ready_at_ms, delivery_count: 0, acknowledged_at_us }
}

fn history(published: Vec<Published>, delivered: Vec<Delivered>) -> History {
    History { published: (1..).zip(published).collect(), delivered, kills_us: vec![KILL], woke_late_us: 0 }
}

/// Returns a history in which message 1 is delivered twice: at 99.993 s and at `again_at_us`. The message is sent at 90
/// s and is due at 99.99 s.
fn delivered_twice(acknowledged_at_us: Option<u64>, again_at_us: u64) -> History {
    let first = Delivered { acknowledged_at_us, ..delivered(1, 99_990) };
    let second = Delivered { received_at_us: again_at_us, consumer: 1, delivery_count: 1, ..delivered(1, 99_990) };
    history(vec![published(Due::AtMs(99_990), 90 * SECOND)], vec![first, second])
}

#[test]
fn a_valid_history_has_no_violations_and_correct_statistics() {
    let history = history(
        vec![published(Due::AfterMs(500), SECOND), published(Due::AtMs(1_700), SECOND + 400 * MS)],
        vec![delivered(1, 1_501), delivered(2, 1_700)],
    );
    let verdict = history.check(&[]);
    assert_eq!(verdict.violations, []);
    assert_eq!((verdict.sent, verdict.confirmed, verdict.deliveries, verdict.allowed_duplicates), (2, 2, 2, 0));
    assert_eq!(verdict.longest_confirm_gap_us, 400 * MS);
    assert_eq!(verdict.lateness.max_us(), 3 * MS);
}

#[test]
fn a_confirmed_but_undelivered_message_is_lost() {
    let history = history(vec![published(Due::AfterMs(0), SECOND)], vec![]);
    assert_eq!(history.check(&[]).violations, [Violation::Lost(1)]);
}

#[test]
fn an_unconfirmed_message_may_be_delivered_or_not() {
    let unconfirmed = Published { confirmed_at_us: None, ..published(Due::AfterMs(0), SECOND) };
    assert_eq!(history(vec![unconfirmed.clone()], vec![]).check(&[]).violations, []);
    assert_eq!(history(vec![unconfirmed], vec![delivered(1, 1_001)]).check(&[]).violations, []);
}

#[test]
fn delivery_of_an_unpublished_message_is_reported() {
    assert_eq!(history(vec![], vec![delivered(7, 1_000)]).check(&[]).violations, [Violation::NeverSent(7)]);
}

#[test]
fn a_message_before_its_absolute_time_is_early_by_any_margin() {
    let one_us_early = Delivered { received_at_us: 5 * SECOND - 1, ..delivered(1, 5_000) };
    let history = history(vec![published(Due::AtMs(5_000), SECOND)], vec![one_us_early]);
    assert_eq!(history.check(&[]).violations, [Violation::Early { id: 1, by_us: 1 }]);
}

#[test]
fn early_delivery_is_detected_regardless_of_the_reported_due_time() {
    // The requested delay is 2 s, but the server delivers the message after 1 s and reports it as due.
    let history = history(vec![published(Due::AfterMs(2_000), SECOND)], vec![delivered(1, 2_000)]);
    let violations = history.check(&[]).violations;
    assert!(violations.contains(&Violation::Early { id: 1, by_us: SECOND - 3 * MS }), "{violations:?}");
    assert!(violations.contains(&Violation::WrongDue { id: 1, ready_at_ms: 2_000 }), "{violations:?}");
}

#[test]
fn a_repeated_delivery_is_checked_for_being_early_too() {
    let mut history = delivered_twice(None, KILL + SECOND);
    history.delivered[0].received_at_us = 99_000 * MS;
    let early = Violation::Early { id: 1, by_us: 990 * MS };
    assert_eq!(history.check(&[]).violations, [early]);
}

#[test]
fn a_due_time_moved_by_the_server_to_hide_its_lateness_is_found() {
    // The message is due at 5 s, but the server delivers it at 7 s and reports that as its due time.
    let history = history(vec![published(Due::AtMs(5_000), SECOND)], vec![delivered(1, 7_000)]);
    assert_eq!(history.check(&[]).violations, [Violation::WrongDue { id: 1, ready_at_ms: 7_000 }]);
}

#[test]
fn lateness_of_an_overdue_message_is_measured_from_when_it_was_stored() {
    let sent_at_us = 10 * SECOND;
    let late = Published { confirmed_at_us: Some(10_300 * MS), ..published(Due::AtMs(9_999), sent_at_us) };
    let history = history(vec![late], vec![delivered(1, 10_250)]);
    let verdict = history.check(&[]);
    assert_eq!(verdict.violations, []);
    assert_eq!(verdict.lateness.max_us(), 3 * MS);
}

#[test]
fn lateness_is_counted_outside_the_unmeasured_spans_only() {
    let mut late = delivered(1, 100_500);
    late.received_at_us = 100_900 * MS;
    let history = history(
        vec![published(Due::AtMs(100_500), SECOND), published(Due::AtMs(200_000), SECOND)],
        vec![late, delivered(2, 200_000)],
    );
    let verdict = history.check(&[]);
    assert_eq!(verdict.lateness.max_us(), 400 * MS);
    assert_eq!(verdict.worst_lateness_by_second, [(99, 400 * MS), (199, 3 * MS)].into());
    let second_after_kill = KILL..KILL + SECOND;
    let verdict = history.check(std::slice::from_ref(&second_after_kill));
    assert_eq!((verdict.lateness.count(), verdict.lateness.max_us()), (1, 3 * MS));
}

#[test]
fn a_message_leased_during_the_kill_may_be_redelivered() {
    let verdict = delivered_twice(None, KILL + SECOND).check(&[]);
    assert_eq!((verdict.violations.len(), verdict.allowed_duplicates), (0, 1));
    // A redelivery is also allowed if it races with an acknowledgement that is confirmed after the server is killed.
    let verdict = delivered_twice(Some(KILL + SECOND), KILL + SECOND).check(&[]);
    assert_eq!((verdict.violations.len(), verdict.allowed_duplicates), (0, 1));
}

#[test]
fn an_acknowledgement_confirmed_before_the_kill_is_final() {
    let again_at = KILL + SECOND;
    let verdict = delivered_twice(Some(KILL - 1), again_at).check(&[]);
    assert_eq!(verdict.violations, [Violation::Duplicate { id: 1, at_us: again_at }]);
}

#[test]
fn an_acknowledgement_confirmed_after_the_kill_is_final_from_then_on() {
    let again_at = KILL + 5 * SECOND;
    let verdict = delivered_twice(Some(KILL + SECOND), again_at).check(&[]);
    assert_eq!(verdict.violations, [Violation::Duplicate { id: 1, at_us: again_at }]);
}

#[test]
fn a_duplicate_before_the_kill_or_without_any_is_a_violation() {
    let again_at = KILL - 2 * MS;
    let verdict = delivered_twice(None, again_at).check(&[]);
    assert_eq!(verdict.violations, [Violation::Duplicate { id: 1, at_us: again_at }]);
    let mut without_kill = delivered_twice(None, KILL + SECOND);
    without_kill.kills_us.clear();
    assert_eq!(without_kill.check(&[]).violations.len(), 1);
}

#[test]
fn a_message_first_delivered_after_the_kill_must_not_be_redelivered() {
    let first = delivered(1, 101_000);
    let second = Delivered { received_at_us: 102 * SECOND, acknowledged_at_us: None, ..delivered(1, 101_000) };
    let history = history(vec![published(Due::AtMs(101_000), 90 * SECOND)], vec![first, second]);
    assert_eq!(history.check(&[]).violations, [Violation::Duplicate { id: 1, at_us: 102 * SECOND }]);
}

#[test]
fn a_consumer_stall_extends_the_grace_period_after_a_kill() {
    let mut history = delivered_twice(None, KILL + 2 * SECOND);
    history.delivered[0].received_at_us = KILL + 600 * MS;
    assert_eq!(history.check(&[]).violations, [Violation::Duplicate { id: 1, at_us: KILL + 2 * SECOND }]);
    history.woke_late_us = 500 * MS;
    assert_eq!(history.check(&[]).violations, []);
}

#[test]
fn one_kill_explains_only_one_redelivery() {
    let mut history = delivered_twice(None, KILL + SECOND);
    let third = Delivered { received_at_us: KILL + 9 * SECOND, ..delivered(1, 99_990) };
    history.delivered.push(third);
    let verdict = history.check(&[]);
    assert_eq!(verdict.allowed_duplicates, 1);
    assert_eq!(verdict.violations, [Violation::Duplicate { id: 1, at_us: KILL + 9 * SECOND }]);
}

#[test]
fn recorder_clones_share_one_history() {
    let recorder = Recorder::default();
    let due = Due::AtMs(now_us() / 1000);
    recorder.sent(1, due);
    recorder.clone().sent(2, due);
    recorder.confirmed(1);
    assert_eq!(recorder.missing(), [1]);
    let delivery = recorder.received(Delivered { acknowledged_at_us: None, ..delivered(1, now_us() / 1000) });
    recorder.acknowledged(delivery);
    assert_eq!((recorder.missing().len(), recorder.progress()), (0, (1, 1)));
    assert!(recorder.history().delivered[0].acknowledged_at_us.is_some());
}
