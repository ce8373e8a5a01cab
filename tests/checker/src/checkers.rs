//! Invariant checkers: one module per invariant, one for AMQP clients, and one for steady loads.
//!
//! A call with an unknown outcome may or may not have taken effect, so the checkers accept both possibilities. Each
//! delivery includes a due time, deadline and delivery count reported by the server. The checkers compare these values
//! with each other, and with what the clients requested and observed.

mod invariant;
mod amqp;
mod atomic;
mod clock;
mod digests;
mod early;
mod final_states;
mod late;
mod leases;
mod loss;
mod order;
mod recall;
mod schedules;
mod deduplication;
mod steady;
mod summary;

use serde::Serialize;

pub use self::invariant::{Invariant, Violation};
use crate::facts::Facts;
use crate::history::{Call, History};

pub use self::summary::{Distribution, Outage, Recovery, Summary};

/// The result of checking a history.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    /// The invariant violations that were found.
    pub violations: Vec<Violation>,
    /// The checks that were skipped, each with the reason.
    pub unchecked: Vec<String>,
    /// Operation counts and timing statistics.
    pub summary: Summary,
}

impl Report {
    /// Returns `true` if there are no violations.
    pub fn is_valid(&self) -> bool {
        self.violations.is_empty()
    }
}

/// Checks a history against all invariants.
pub fn check_all(history: &History) -> Report {
    report(history, &Facts::of(history))
}

/// Checks the history of a steady load on one host, whose event times must count from the Unix epoch.
///
/// In addition to the invariants, a delivery must not be early by any margin, must have the requested due time, and may
/// be repeated only because of a fault. [`Invariant::Late`] does not apply, because the host may be arbitrarily slow.
pub fn check_steady(history: &History) -> Report {
    let facts = Facts::of(history);
    let mut report = report(history, &facts);
    report.violations.retain(|violation| violation.invariant != Invariant::Late);
    report.violations.extend(steady::check(history, &facts));
    report
}

fn report(history: &History, facts: &Facts<'_>) -> Report {
    let violations = Invariant::ALL.iter().flat_map(|invariant| check(*invariant, history, facts));
    let violations = violations.chain(amqp::check(history, facts)).collect();
    Report { violations, unchecked: unchecked(history, facts), summary: Summary::of(history, facts) }
}

fn unchecked(history: &History, facts: &Facts<'_>) -> Vec<String> {
    let mut unchecked = Vec::new();
    if facts.queues.is_empty() {
        unchecked.push("nothing was declared: the start of the history is missing".to_owned());
    }
    if facts.healed_ns.is_none() {
        unchecked.push("the run did not finish, so loss, lateness and atomicity were not checked".to_owned());
    }
    for queue in facts.queues.keys().filter(|queue| !facts.read.contains_key(*queue)) {
        unchecked.push(format!("queue {queue} was not read at the end, so it was not checked for lost messages"));
    }
    if facts.calls.iter().any(|call| matches!(call.call, Call::Amqp(_))) && !amqp::is_drained(history) {
        unchecked.push("the AMQP queues were not drained, so they were not checked for lost messages".to_owned());
    }
    unchecked
}

fn check(invariant: Invariant, history: &History, facts: &Facts<'_>) -> Vec<Violation> {
    let check = match invariant {
        Invariant::Loss => loss::check,
        Invariant::Early => early::check,
        Invariant::Late => late::check,
        Invariant::Recall => recall::check,
        Invariant::Endings => final_states::check,
        Invariant::StoredOnce => deduplication::check,
        Invariant::Leases => leases::check,
        Invariant::Order => order::check,
        Invariant::Schedules => schedules::check,
        Invariant::Atomic => atomic::check,
        Invariant::Digests => digests::check,
        Invariant::Clock => clock::check,
    };
    check(history, facts)
}

#[cfg(test)]
mod tests;
