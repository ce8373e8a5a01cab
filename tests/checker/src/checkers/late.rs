//! Invariant 3: once all faults are healed, every due message is delivered within seconds, plus the time needed to
//! consume the backlog.

use std::collections::BTreeMap;

use super::invariant::{Invariant, Violation, seconds};
use crate::facts::{CopyFacts, Facts};
use crate::history::{Call, History};

const SECOND_NS: u64 = 1_000_000_000;
const NANOSECONDS: u64 = 1_000_000;
/// The time allowed for a leader to be elected, consumers to reattach, and replicas to catch up.
const RECOVERY_NS: u64 = 5 * SECOND_NS;

pub(super) fn check(_: &History, facts: &Facts<'_>) -> Vec<Violation> {
    let Some(healed_ns) = facts.healed_ns else { return Vec::new() };
    let mut violations = unreadable(facts);
    let backlogs = backlogs_ns(facts, healed_ns);
    for (name, copy) in &facts.copies {
        let Some(queue) = facts.queues.get(name.0).filter(|queue| !queue.kept) else { continue };
        let Some(due_ns) = due_ns(facts, copy) else { continue };
        let first = copy.leases.values().min_by_key(|lease| lease.received_ns);
        let out_ns = match (first, copy.found, facts.read.get(name.0)) {
            (Some(lease), ..) => lease.received_ns,
            (None, Some(_), Some(read_ns)) => *read_ns,
            _ => continue,
        };
        // Allow time for earlier leases to expire. A delivery may have been lost in transit, or the message's ordering
        // group may be blocked by another leased message.
        let returns = u64::from(first.map_or(1, |lease| lease.delivered.delivery_count));
        let grouped = facts.publication(copy).is_some_and(|message| message.publication.group.is_some());
        let held_ms = (returns + 2 * u64::from(grouped)) * (queue.lease_timeout_ms + queue.backoff_ms + 2000);
        // If the queue has a delivery limit, allow extra time in case a suspected poison message blocks its group.
        // A suspected poison message is delivered only to a consumer that has no unsettled messages.
        let alone_ms = if queue.delivery_limit > 0 { 2 * queue.lease_timeout_ms } else { 0 };
        let backlog_ns = backlogs.get(name.0).copied().unwrap_or(0);
        let waited_ns = (held_ms + alone_ms) * NANOSECONDS + backlog_ns;
        let expected_ns = due_ns.max(healed_ns) + RECOVERY_NS + waited_ns;
        if out_ns > expected_ns {
            violations.push(Violation {
                invariant: Invariant::Late,
                messages: copy.message.into_iter().collect(),
                events: first.map(|lease| facts.calls[lease.call].index).into_iter().collect(),
                reason: format!(
                    "{}/{} was due at {} (faults healed at {}) but was not delivered before {}; expected by {}",
                    name.0,
                    name.1,
                    seconds(due_ns),
                    seconds(healed_ns),
                    seconds(out_ns),
                    seconds(expected_ns)
                ),
            });
        }
    }
    violations
}

/// Reports queues that could not be read at the end of the run.
fn unreadable(facts: &Facts<'_>) -> Vec<Violation> {
    let tried = facts.calls.iter().filter_map(|call| match call.call {
        Call::Browse { queue } => Some((queue.as_str(), call.index)),
        _ => None,
    });
    let unread: BTreeMap<&str, u64> = tried.filter(|(queue, _)| !facts.read.contains_key(queue)).collect();
    let violation = |(queue, index)| Violation {
        invariant: Invariant::Late,
        messages: Vec::new(),
        events: vec![index],
        reason: format!("queue {queue} could not be read after all faults were healed"),
    };
    unread.into_iter().map(violation).collect()
}

/// Returns an upper bound on the real time at which a confirmed message becomes due, or `None` if no bound is known.
fn due_ns(facts: &Facts<'_>, copy: &CopyFacts<'_>) -> Option<u64> {
    let message = facts.publication(copy)?;
    if message.publication.due_at_ms.is_some() {
        return None;
    }
    let confirmed_ns = copy.confirmed_ns?;
    let delay_ms = message.publication.delay_ms.unwrap_or(0);
    let due = |from_ns: u64, delay_ms| from_ns + (delay_ms + facts.clocks.lengthening_ms(delay_ms)) * NANOSECONDS;
    // If a reschedule request received no response, it may take effect at any time, so the due time is unknown.
    let mut latest_ns = due(confirmed_ns, delay_ms);
    for (call, delay_ms) in facts.reschedulings(copy) {
        call.answer?;
        latest_ns = latest_ns.max(due(call.ended_ns, delay_ms));
    }
    Some(latest_ns)
}

/// Returns the time allowed for draining each queue's backlog after the last fault. This is twice the time that the
/// deliveries would take at the peak delivery rate.
fn backlogs_ns<'h>(facts: &Facts<'h>, healed_ns: u64) -> BTreeMap<&'h str, u64> {
    let mut by_second: BTreeMap<&str, BTreeMap<u64, u64>> = BTreeMap::new();
    for (name, copy) in &facts.copies {
        for lease in copy.leases.values().filter(|lease| lease.received_ns >= healed_ns) {
            let second = (lease.received_ns - healed_ns) / SECOND_NS;
            *by_second.entry(name.0).or_default().entry(second).or_default() += 1;
        }
    }
    let backlog = |seconds: BTreeMap<u64, u64>| {
        let all = seconds.values().sum::<u64>();
        let best = seconds.values().max().copied().unwrap_or(1);
        2 * all * SECOND_NS / best.max(1)
    };
    by_second.into_iter().map(|(queue, seconds)| (queue, backlog(seconds))).collect()
}
