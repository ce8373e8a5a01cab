//! Compares the results with the guarantees and the expected timings.

use std::time::Duration;

use crate::ledger::Totals;
use crate::load::Load;

/// The timings to expect on an idle machine with two cores.
const LATENESS_P99: Duration = Duration::from_millis(50);
const CONFIRM_GAP: Duration = Duration::from_secs(1);

/// Returns each guarantee with the number of messages that it covers, and the number that violate it.
fn guarantees(totals: &Totals) -> [(&'static str, usize, usize); 5] {
    let delivered = totals.expected - totals.lost;
    [
        ("Confirmed", totals.sent, totals.sent - totals.confirmed),
        ("Delivered, unless recalled", totals.expected, totals.lost),
        ("Never delivered early", delivered, totals.early),
        ("Never delivered once recalled", totals.recalled, totals.delivered_despite_recall),
        ("Never delivered again once acknowledged", delivered, totals.delivered_despite_acknowledgement),
    ]
}

pub fn guarantees_hold(totals: &Totals) -> bool {
    guarantees(totals).iter().all(|(_, _, violations)| *violations == 0)
}

/// Judges a timing. A slow one says something about Dwell only if nothing else competed for the machine.
fn timing_verdict(measured: Duration, expected: Duration, load: Load) -> String {
    match load {
        _ if measured <= expected => format!("within the {expected:?} target"),
        Load::Idle => format!("above the {expected:?} target"),
        Load::Busy(percent) => format!("not rated: the machine is busy (other programs used {percent}% of its CPU)"),
        Load::Unknown => "not rated: the machine may be busy".to_owned(),
    }
}

pub fn text(totals: &Totals, load: Load) -> String {
    let mut text = String::new();
    let mut row =
        |name: &str, measured: String, verdict: &str| text += &format!("  {name:<40}{measured:>13}  {verdict}\n");
    for (name, messages, violations) in guarantees(totals) {
        let measured = format!("{} of {messages}", messages.saturating_sub(violations));
        row(name, measured, if violations == 0 { "ok" } else { "VIOLATED" });
    }
    let timings = [
        ("Lateness p99, except 1s after the kill", totals.lateness_p99, LATENESS_P99),
        ("Longest gap between confirms", totals.confirm_gap_max, CONFIRM_GAP),
    ];
    for (name, measured, expected) in timings {
        row(name, format!("{:.1} ms", measured.as_secs_f64() * 1000.0), &timing_verdict(measured, expected, load));
    }
    let Totals { interrupted, redelivered, .. } = totals;
    text + &format!("  Acknowledgements that the kill interrupted: {interrupted}; redeliveries: {redelivered}\n")
}
