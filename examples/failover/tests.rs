//! Tests that the demo notices each violation, and measures correctly.

use std::time::Duration;

use crate::ledger::{Ledger, Totals};
use crate::load::{CpuTimes, Load};
use crate::report::{guarantees_hold, text};

const KILLED_AT: Duration = Duration::from_secs(100);

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Returns the totals of one confirmed message that is due at 1000 ms, after `events`.
fn totals_after(events: impl FnOnce(&Ledger)) -> Totals {
    let ledger = Ledger::default();
    ledger.confirmed(ledger.sent(ms(1000)), ms(10));
    events(&ledger);
    ledger.totals(KILLED_AT)
}

fn deliver(ledger: &Ledger, token: u64, at_ms: u64) {
    ledger.delivered(0, token, ms(at_ms)).unwrap();
}

fn assert_only_violation(totals: &Totals, guarantee: &str) {
    let text = text(totals, Load::Idle);
    let violated: Vec<_> = text.lines().filter(|line| line.ends_with("VIOLATED")).collect();
    assert!(violated.len() == 1 && violated[0].contains(guarantee), "{text}");
    assert!(!guarantees_hold(totals));
}

#[test]
fn each_violation_is_reported() {
    let unconfirmed = totals_after(|ledger| {
        deliver(ledger, 1, 1000);
        ledger.sent(ms(1000));
    });
    assert_only_violation(&unconfirmed, "Confirmed");
    assert_only_violation(&totals_after(|_| {}), "unless recalled");
    assert_only_violation(&totals_after(|ledger| deliver(ledger, 1, 999)), "early");
    let recalled = totals_after(|ledger| {
        ledger.recalled(0);
        deliver(ledger, 1, 1000);
    });
    assert_only_violation(&recalled, "once recalled");
    let acknowledged = totals_after(|ledger| {
        deliver(ledger, 1, 1000);
        ledger.acknowledged(0, 1);
        deliver(ledger, 2, 2000);
    });
    assert_only_violation(&acknowledged, "once acknowledged");
    assert!(Ledger::default().delivered(0, 1, ms(1000)).is_err());
}

#[test]
fn a_recalled_message_is_not_lost() {
    assert!(guarantees_hold(&totals_after(|ledger| ledger.recalled(0))));
}

#[test]
fn redeliveries_and_slowness_are_reported_but_violate_nothing() {
    let totals = totals_after(|ledger| {
        deliver(ledger, 1, 1051);
        deliver(ledger, 2, 2000);
        ledger.acknowledged(0, 2);
    });
    assert!(guarantees_hold(&totals));
    assert_eq!((totals.interrupted, totals.redelivered), (1, 1));
    let text = text(&totals, Load::Idle);
    assert!(text.contains("51.0 ms  above") && text.lines().all(|line| line.len() <= 80), "{text}");
}

#[test]
fn timings_cover_all_messages_except_lateness_during_the_failover() {
    let ledger = Ledger::default();
    let add = |confirmed_at, due, lateness| {
        let number = ledger.sent(due);
        ledger.confirmed(number, confirmed_at);
        ledger.delivered(number, 1, due + lateness).unwrap();
    };
    for number in 1..=100 {
        add(ms(number), KILLED_AT + ms(1000), ms(number));
    }
    add(ms(400), KILLED_AT + ms(999), ms(5000));
    let totals = ledger.totals(KILLED_AT);
    assert_eq!((totals.lateness_p99, totals.confirm_gap_max), (ms(99), ms(300)));
}

#[test]
fn a_slow_timing_is_a_miss_only_on_an_idle_machine() {
    let totals = totals_after(|ledger| deliver(ledger, 1, 2000));
    let start = Some(CpuTimes { total: 1000, used: 500, own: 10 });
    let report = |used| text(&totals, Load::between(start, Some(CpuTimes { total: 2000, used, own: 810 })));

    assert!(report(1350).contains("above the 50ms target"), "{}", report(1350));
    assert!(report(1500).contains("the machine is busy (other programs used 20%"), "{}", report(1500));
    assert!(!report(1500).contains("above") && !text(&totals, Load::Unknown).contains("above"));
}
