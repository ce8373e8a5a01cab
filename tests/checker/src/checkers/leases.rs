//! Invariant 7: a message has at most one lease at a time, and can be settled only with that lease.
//!
//! Each requeue increments the delivery count, so sorting a message's leases by delivery count puts them in
//! chronological order.

use super::invariant::{Invariant, Violation, seconds};
use crate::facts::{CopyFacts, CopyName, Facts, LeaseFacts};
use crate::history::{Call, History, Settlement};

pub(super) fn check(_: &History, facts: &Facts<'_>) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (name, copy) in &facts.copies {
        let mut leases: Vec<&LeaseFacts<'_>> = copy.leases.values().collect();
        leases.sort_by_key(|lease| (lease.delivered.delivery_count, lease.received_ns));
        violations.extend(stale_acks(facts, *name, copy, &leases));
        for pair in leases.windows(2) {
            let reason = overlap(facts, copy, *name, pair[0], pair[1]);
            violations.extend(reason.map(|reason| violation(facts, *name, pair[0], pair[1], reason)));
        }
    }
    violations
}

fn violation(
    facts: &Facts<'_>,
    name: CopyName<'_>,
    first: &LeaseFacts<'_>,
    second: &LeaseFacts<'_>,
    reason: String,
) -> Violation {
    Violation {
        invariant: Invariant::Leases,
        messages: vec![first.delivered.message],
        events: vec![facts.calls[first.call].index, facts.calls[second.call].index],
        reason: format!(
            "{}/{}, leased with tokens {} (received at {}) and {} (at {}): {reason}",
            name.0,
            name.1,
            first.delivered.token,
            seconds(first.received_ns),
            second.delivered.token,
            seconds(second.received_ns)
        ),
    }
}

/// Reports acknowledgements that were accepted even though the message had a newer lease.
fn stale_acks(
    facts: &Facts<'_>,
    name: CopyName<'_>,
    copy: &CopyFacts<'_>,
    leases: &[&LeaseFacts<'_>],
) -> Vec<Violation> {
    let mut violations = Vec::new();
    let Some(last) = leases.last() else { return violations };
    for (position, token) in &copy.settlements {
        let call = &facts.calls[*position];
        let Some(lease) = copy.leases.get(token) else { continue };
        let done = call.is_ok() || is_seen_transaction(facts, call.call) && call.is_possible();
        if done && Facts::is_ack(call) && lease.delivered.delivery_count < last.delivered.delivery_count {
            let reason = format!("an acknowledgement with the older token was accepted at {}", seconds(call.ended_ns));
            let mut violation = violation(facts, name, lease, last, reason);
            violation.events.push(call.index);
            violations.push(violation);
        }
    }
    violations
}

/// Returns `true` if `call` is a transaction whose messages were observed by clients. Such a transaction must have
/// committed.
fn is_seen_transaction(facts: &Facts<'_>, call: &Call) -> bool {
    matches!(call, Call::Transact { messages, .. } if messages.iter().any(|message| facts.is_seen(message.message)))
}

/// Returns the reason why the two leases conflict, or `None` if `second` can validly follow `first`.
fn overlap(
    facts: &Facts<'_>,
    copy: &CopyFacts<'_>,
    name: CopyName<'_>,
    first: &LeaseFacts<'_>,
    second: &LeaseFacts<'_>,
) -> Option<String> {
    let before = first.delivered.delivery_count;
    let after = second.delivered.delivery_count;
    if before == after {
        return Some(format!("both leases have delivery count {before}"));
    }
    if second.leased_at_ms < first.leased_at_ms {
        return Some("the second lease was granted before the first".to_owned());
    }
    if after > before + 1 || is_returned(facts, copy, first, second) {
        return None;
    }
    // The lease lasts at least until its original deadline, because requests that shorten it were handled above.
    let mut end_ms = first.delivered.deadline_ms;
    if let Some(consumer) = first.consumer {
        let session_ms = facts.session_timeout_ms(consumer);
        end_ms = end_ms.min(first.leased_at_ms.saturating_add_unsigned(session_ms));
        if is_closed(facts, name.0, consumer, second.received_ns) {
            return None;
        }
    }
    let early_ms = end_ms - second.leased_at_ms;
    (early_ms > 0).then(|| format!("the first lease was valid for another {early_ms} ms of cluster time"))
}

/// Returns `true` if the consumer may have released the `first` lease before its deadline.
fn is_returned(facts: &Facts<'_>, copy: &CopyFacts<'_>, first: &LeaseFacts<'_>, second: &LeaseFacts<'_>) -> bool {
    copy.settlements.iter().any(|(position, token)| {
        let call = &facts.calls[*position];
        let gives_up = match call.call {
            Call::Settle { settlement: Settlement::Nack { .. }, .. } => true,
            // Extending a lease with a shorter timeout can move its deadline earlier.
            Call::Settle { settlement: Settlement::Extend { timeout_ms }, lease } => {
                facts.queues.get(lease.queue.as_str()).is_some_and(|queue| *timeout_ms < queue.lease_timeout_ms)
            }
            _ => false,
        };
        *token == first.delivered.token && gives_up && call.is_possible() && call.invoked_ns <= second.received_ns
    })
}

/// Returns `true` if the consumer may have been closed at or before `before_ns`.
fn is_closed(facts: &Facts<'_>, queue: &str, consumer: &str, before_ns: u64) -> bool {
    facts.closed(queue, consumer).is_some_and(|closed_ns| closed_ns <= before_ns)
}
