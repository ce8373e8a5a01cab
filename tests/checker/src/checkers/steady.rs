//! Additional rules for a steady load, whose consumers acknowledge every delivery at once and whose clients share the
//! servers' clock.

use std::collections::BTreeMap;
use std::ops::Range;

use super::invariant::{Invariant, Violation, seconds};
use crate::facts::{CallFacts, CopyFacts, Facts};
use crate::history::{Answer, Call, ClusterEvent, Delivered, History, Publication, Value};

const MILLISECOND_NS: u64 = 1_000_000;
/// How far cluster time may lag behind the host's clock. A node that has just joined estimates cluster time
/// conservatively, so it lags by the network delay of its clock samples.
const CLUSTER_TIME_LAG_MS: i64 = 50;

/// A delivery and the call that returned it.
#[derive(Clone, Copy)]
struct Arrival<'f, 'h> {
    call: &'f CallFacts<'h>,
    delivered: &'h Delivered,
}

pub(super) fn check(history: &History, facts: &Facts<'_>) -> Vec<Violation> {
    let faults = faults_ns(history);
    let mut violations = Vec::new();
    // `CopyFacts::leases` is not enough, because it omits a delivery that repeats a lease.
    let mut previous = BTreeMap::new();
    for (queue, arrival) in arrivals(facts) {
        let name = (queue, arrival.delivered.sequence);
        let Some(copy) = facts.copies.get(&name) else { continue };
        let mut report = |invariant, reason: Option<String>| {
            violations.extend(reason.map(|reason| Violation {
                invariant,
                messages: vec![arrival.delivered.message],
                events: vec![arrival.call.index],
                reason: format!("{queue}/{} arrived at {}: {reason}", name.1, seconds(arrival.call.ended_ns)),
            }));
        };
        let Some(message) = facts.publication(copy) else {
            report(Invariant::StoredOnce, Some("it was never published".to_owned()));
            continue;
        };
        let sent_ns = message.calls.first().map_or(0, |position| facts.calls[*position].invoked_ns);
        report(Invariant::Early, early(message.publication, sent_ns, arrival));
        match previous.insert(name, arrival) {
            None => report(Invariant::Early, wrong_due_time(message.publication, sent_ns, copy, arrival)),
            Some(first) => report(Invariant::Leases, unexplained_repeat(facts, copy, &faults, first, arrival)),
        }
    }
    violations
}

/// Returns every delivery with its queue, in order of arrival.
fn arrivals<'f, 'h>(facts: &'f Facts<'h>) -> Vec<(&'h str, Arrival<'f, 'h>)> {
    let mut arrivals = Vec::new();
    for call in &facts.calls {
        if let (Call::Receive { queue, .. }, Some(Answer::Received(deliveries))) = (call.call, call.answer) {
            arrivals.extend(deliveries.iter().map(|delivered| (queue.as_str(), Arrival { call, delivered })));
        }
    }
    arrivals.sort_by_key(|(_, arrival)| arrival.call.ended_ns);
    arrivals
}

/// Returns the period of each fault that has ended.
fn faults_ns(history: &History) -> Vec<Range<u64>> {
    let mut started = BTreeMap::new();
    let mut faults = Vec::new();
    for event in &history.events {
        match &event.value {
            Value::ClusterEvent(ClusterEvent::StartFault { fault, .. }) => {
                started.insert(fault, event.time_ns);
            }
            Value::ClusterEvent(ClusterEvent::StopFault { fault, .. }) => {
                faults.extend(started.remove(fault).map(|from_ns| from_ns..event.time_ns));
            }
            _ => {}
        }
    }
    faults
}

/// Rounds down, as the servers' clocks do.
fn milliseconds(at_ns: u64) -> i64 {
    (at_ns / MILLISECOND_NS).cast_signed()
}

/// Returns the due time that a message has if it is stored at `stored_ms`.
fn due_ms(publication: &Publication, stored_ms: i64) -> i64 {
    let delayed_ms = stored_ms.saturating_add_unsigned(publication.delay_ms.unwrap_or(0));
    publication.due_at_ms.map_or(delayed_ms, |at_ms| at_ms.max(stored_ms))
}

/// Reports a delivery that is early by any margin, regardless of the times that the server reports.
fn early(publication: &Publication, sent_ns: u64, arrival: Arrival<'_, '_>) -> Option<String> {
    let due_ms = due_ms(publication, milliseconds(sent_ns));
    (milliseconds(arrival.call.ended_ns) < due_ms).then(|| format!("it cannot be due before {due_ms} ms"))
}

/// Reports a due time that differs from the requested one in either direction.
fn wrong_due_time(
    publication: &Publication,
    sent_ns: u64,
    copy: &CopyFacts<'_>,
    arrival: Arrival<'_, '_>,
) -> Option<String> {
    let earliest_ms = due_ms(publication, milliseconds(sent_ns) - CLUSTER_TIME_LAG_MS);
    let latest_ms = copy.confirmed_ns.map_or(i64::MAX, |at_ns| due_ms(publication, milliseconds(at_ns) + 1));
    let requested = earliest_ms..=latest_ms;
    let due_at_ms = arrival.delivered.due_at_ms;
    (!requested.contains(&due_at_ms)).then(|| format!("its due time is {due_at_ms} ms, not in {requested:?}"))
}

/// Reports a second delivery, unless a fault occurred while the first one was unacknowledged.
fn unexplained_repeat(
    facts: &Facts<'_>,
    copy: &CopyFacts<'_>,
    faults_ns: &[Range<u64>],
    first: Arrival<'_, '_>,
    second: Arrival<'_, '_>,
) -> Option<String> {
    // A delivery can wait in a buffer for any time on a busy host, so use the start of its lease, not its arrival.
    let leased_at_ms = copy.leases.get(&first.delivered.token)?.leased_at_ms;
    let settlements = copy.settlements.iter().map(|(position, _)| &facts.calls[*position]);
    let acknowledgements = settlements.filter(|call| call.is_ok() && Facts::is_ack(call));
    let acknowledged_ns = acknowledgements.map(|call| call.ended_ns).min().unwrap_or(u64::MAX);
    let is_explained = faults_ns.iter().any(|fault| {
        leased_at_ms <= milliseconds(fault.end) && fault.start < acknowledged_ns.min(second.call.ended_ns)
    });
    let first_arrived = seconds(first.call.ended_ns);
    (!is_explained).then(|| format!("it also arrived at {first_arrived}, and no fault interrupted that delivery"))
}

#[cfg(test)]
mod tests;
