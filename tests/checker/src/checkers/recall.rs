//! Invariant 4: the result of a mutation (recall, reschedule or expire) reflects the message's state at some instant
//! between the request and the response.

use super::invariant::{Invariant, Violation, seconds};
use crate::facts::{CallFacts, CopyFacts, CopyName, Facts};
use crate::history::{Answer, Call, History, Kind, Mutated, Mutation, Settlement};

const NANOSECONDS: u64 = 1_000_000;

pub(super) fn check(_: &History, facts: &Facts<'_>) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (name, copy) in &facts.copies {
        for position in &copy.mutations {
            let call = &facts.calls[*position];
            if let Some((event, reason)) = contradiction(facts, copy, call) {
                violations.push(violation(*name, copy, call, event, &reason));
            }
        }
    }
    violations.extend(facts.calls.iter().filter_map(omitted));
    violations
}

/// Checks that the counts returned by a bulk reschedule add up to the number of messages, even if the request was
/// retried after a failover.
fn omitted(call: &CallFacts<'_>) -> Option<Violation> {
    let (Call::RescheduleAll { messages }, Answer::Rescheduled { mutated, unchanged }) = (call.call, call.answer?)
    else {
        return None;
    };
    (mutated + unchanged != *messages).then(|| Violation {
        invariant: Invariant::Recall,
        messages: Vec::new(),
        events: vec![call.index],
        reason: format!("of {messages} messages, {mutated} were rescheduled and {unchanged} unchanged"),
    })
}

fn violation(name: CopyName<'_>, copy: &CopyFacts<'_>, call: &CallFacts<'_>, event: u64, reason: &str) -> Violation {
    Violation {
        invariant: Invariant::Recall,
        messages: copy.message.into_iter().collect(),
        events: vec![call.index, event],
        reason: format!(
            "{}/{}, mutated between {} and {}: {reason}",
            name.0,
            name.1,
            seconds(call.invoked_ns),
            seconds(call.ended_ns)
        ),
    }
}

/// Finds an event that contradicts the result of a recall, reschedule or expiry. Returns the event's index and an
/// explanation.
fn contradiction(facts: &Facts<'_>, copy: &CopyFacts<'_>, call: &CallFacts<'_>) -> Option<(u64, String)> {
    let Call::Mutate { mutation, revoke, .. } = call.call else { return None };
    let Some(Answer::Mutated(mutated)) = call.answer else { return None };
    match mutated {
        Mutated::Done => {
            let ended = ended_before(facts, copy, call)
                .map(|event| (event, "returned `done`, but the copy was already removed".to_owned()));
            let seen = || {
                alive_after(facts, copy, call)
                    .map(|event| (event, "returned `done`, but the copy was observed later".to_owned()))
            };
            let received = || {
                let event = facts.calls[copy.leases.values().next()?.call].index;
                Some((event, "returned `done`, but a consumer received the copy".to_owned()))
            };
            match mutation {
                Mutation::Recall => ended.or_else(seen).or_else(received),
                Mutation::Expire => ended.or_else(seen),
                Mutation::Reschedule { .. } => ended,
            }
        }
        Mutated::RetryCancelled => alive_after(facts, copy, call)
            .map(|event| (event, "returned `retry cancelled`, but the copy was observed later".to_owned())),
        Mutated::Skipped => None,
        Mutated::Gone => alive_after(facts, copy, call)
            .map(|event| (event, "returned `gone`, but the copy was observed later".to_owned())),
        Mutated::DoneOrGone => {
            let seen = alive_after(facts, copy, call).filter(|_| !matches!(mutation, Mutation::Reschedule { .. }));
            seen.map(|event| (event, "returned `done or gone`, but the copy was observed later".to_owned()))
        }
        Mutated::Leased if *revoke => Some((call.index, "returned `leased`, but `revoke` was set".to_owned())),
        Mutated::Leased => {
            let ended = ended_before(facts, copy, call)
                .map(|event| (event, "returned `leased`, but the copy was already removed".to_owned()));
            ended.or_else(|| {
                not_due(facts, copy, call)
                    .map(|event| (event, "returned `leased`, but the copy was not yet due".to_owned()))
            })
        }
        Mutated::Unknown => {
            let known = copy.confirmed_ns.is_some_and(|confirmed_ns| confirmed_ns < call.invoked_ns);
            known.then(|| (call.index, "returned `unknown`, but the copy was already confirmed".to_owned()))
        }
    }
}

/// Returns the index of an event that removed the message from its queue before `call` began, if any.
fn ended_before(facts: &Facts<'_>, copy: &CopyFacts<'_>, call: &CallFacts<'_>) -> Option<u64> {
    let settled = copy.settlements.iter().map(|(position, _)| &facts.calls[*position]).filter(|call| {
        let ends = matches!(call.call, Call::Settle { settlement: Settlement::Reject, .. });
        call.is_ok() && (ends || Facts::is_ack(call))
    });
    let mutated = copy.mutations.iter().map(|position| &facts.calls[*position]).filter(|call| ends(call));
    settled.chain(mutated).find(|other| other.ended_ns < call.invoked_ns).map(|other| other.index)
}

/// Returns `true` if `call` is a successful recall or expiry.
fn ends(call: &CallFacts<'_>) -> bool {
    matches!(call.call, Call::Mutate { mutation: Mutation::Recall | Mutation::Expire, .. })
        && matches!(call.answer, Some(Answer::Mutated(Mutated::Done | Mutated::RetryCancelled)))
}

/// Looks for an event proving that the message was still in its queue after `call` completed. Returns the event's
/// index.
fn alive_after(facts: &Facts<'_>, copy: &CopyFacts<'_>, call: &CallFacts<'_>) -> Option<u64> {
    let latest_ms = facts.machine.latest_ms(call.ended_ns);
    let leased = copy.leases.values().find(|lease| {
        let received = &facts.calls[lease.call];
        // The time at which a lease was granted is known only for a polled delivery, where it must fall within the
        // receive request. A streamed delivery may have been in transit for a long time.
        let asked_after = lease.consumer.is_none() && received.invoked_ns > call.ended_ns;
        asked_after || lease.leased_at_ms > latest_ms
    });
    let settled = copy.settlements.iter().map(|(position, _)| &facts.calls[*position]);
    let settled = settled.filter(|other| other.kind == Kind::Ok && other.invoked_ns > call.ended_ns);
    let mutated = copy.mutations.iter().map(|position| &facts.calls[*position]).filter(|other| {
        let alive = matches!(other.answer, Some(Answer::Mutated(Mutated::Done | Mutated::Leased)));
        alive && other.invoked_ns > call.ended_ns
    });
    let found = copy.found.map(|_| call.index);
    leased
        .map(|lease| facts.calls[lease.call].index)
        .or_else(|| settled.chain(mutated).next().map(|other| other.index))
        .or(found)
}

/// Checks whether the message's delay proves that it was not yet due when `call` completed. If so, returns the index of
/// the publish event.
fn not_due(facts: &Facts<'_>, copy: &CopyFacts<'_>, call: &CallFacts<'_>) -> Option<u64> {
    let message = facts.publication(copy)?;
    let delay_ms = message.publication.delay_ms?;
    if facts.reschedulings(copy).next().is_some() {
        return None;
    }
    let published = message.calls.iter().map(|position| &facts.calls[*position]).min_by_key(|call| call.invoked_ns)?;
    let shortening_ms = facts.clocks.shortening_ms(delay_ms, call.ended_ns);
    let due_ns = published.invoked_ns + delay_ms.saturating_sub(shortening_ms) * NANOSECONDS;
    (call.ended_ns < due_ns).then_some(published.index)
}
