//! Invariant 10: publish requests, fan-out, dead-lettering and transactions are atomic. A publish is so only within each
//! partition.

use std::collections::{BTreeMap, BTreeSet};

use super::invariant::{Invariant, Violation, seconds};
use crate::facts::{CallFacts, CopyFacts, CopyName, Facts};
use crate::history::{Answer, Call, History, Mutated, Mutation, Publication, Settlement};

pub(super) fn check(_: &History, facts: &Facts<'_>) -> Vec<Violation> {
    let seen_in = seen_in(facts);
    let mut violations = Vec::new();
    for call in &facts.calls {
        if let Call::Publish { messages, .. } | Call::Transact { messages, .. } = call.call {
            violations.extend(refused_and_stored(facts, call, messages));
            violations.extend(parts(facts, call, messages).filter_map(|part| in_part(facts, call, &part)));
            for message in messages.iter().filter(|message| message.through_exchange) {
                violations.extend(fan_out(facts, call, message, seen_in.get(&message.message)));
            }
        }
    }
    for (name, copy) in &facts.copies {
        violations.extend(not_dead_lettered(facts, *name, copy));
        violations.extend(delivered_after_death(facts, *name, copy));
    }
    violations
}

fn violation(call: &CallFacts<'_>, messages: Vec<u64>, reason: String) -> Violation {
    Violation { invariant: Invariant::Atomic, messages, events: vec![call.index], reason }
}

/// Maps each message to the queues that are known to have stored it.
fn seen_in<'h>(facts: &Facts<'h>) -> BTreeMap<u64, BTreeSet<&'h str>> {
    let mut seen_in: BTreeMap<u64, BTreeSet<&str>> = BTreeMap::new();
    for (name, copy) in &facts.copies {
        if let Some(message) = copy.message {
            // A dead letter proves that the message was once stored in the source queue.
            let queue = copy.died.map_or(name.0, |(queue, _)| queue);
            seen_in.entry(message).or_default().insert(queue);
        }
    }
    seen_in
}

/// Reports messages that were stored although every attempt to publish them failed.
fn refused_and_stored(facts: &Facts<'_>, call: &CallFacts<'_>, messages: &[Publication]) -> Vec<Violation> {
    if call.is_possible() {
        return Vec::new();
    }
    let stored = messages.iter().filter(|message| facts.is_seen(message.message)).filter(|message| {
        let calls = facts.messages.get(&message.message).map_or(&[][..], |message| &message.calls);
        calls.iter().all(|position| !facts.calls[*position].is_possible())
    });
    let stored: Vec<u64> = stored.map(|message| message.message).collect();
    let reason = format!("the request was rejected at {}, but its messages were stored", seconds(call.ended_ns));
    if stored.is_empty() { Vec::new() } else { vec![violation(call, stored, reason)] }
}

/// Returns the sets of a request's messages that are stored atomically.
fn parts<'h>(
    facts: &Facts<'_>,
    call: &CallFacts<'_>,
    messages: &'h [Publication],
) -> impl Iterator<Item = Vec<&'h Publication>> {
    let is_divided = matches!(call.call, Call::Publish { .. });
    let mut parts = BTreeMap::<_, Vec<_>>::new();
    for message in messages {
        parts.entry(is_divided.then(|| facts.partition_of_id(&message.message_id()))).or_default().push(message);
    }
    parts.into_values()
}

/// Checks that a request with an unknown outcome stored either all of its messages or none.
fn in_part(facts: &Facts<'_>, call: &CallFacts<'_>, messages: &[&Publication]) -> Option<Violation> {
    if call.answer.is_some() || !call.is_possible() || !facts.all_is_read() {
        return None;
    }
    // Skip messages that a batch recall or deduplication could have removed without leaving a record.
    let traced = messages.iter().filter(|message| message.batch.is_none() && message.dedupe_id.is_none());
    let (seen, unseen): (Vec<u64>, Vec<u64>) =
        traced.map(|message| message.message).partition(|message| facts.is_seen(*message));
    let reason = || format!("the request stored messages {seen:x?} but not {unseen:x?}");
    (!seen.is_empty() && !unseen.is_empty()).then(|| violation(call, unseen.clone(), reason()))
}

/// Checks that fan-out is atomic: a message must reach either all of the bound queues or none of them.
fn fan_out(
    facts: &Facts<'_>,
    call: &CallFacts<'_>,
    message: &Publication,
    seen_in: Option<&BTreeSet<&str>>,
) -> Option<Violation> {
    let exchange = facts.exchanges.get(message.to.as_str())?;
    let expected: BTreeSet<&str> = exchange.queues.iter().map(String::as_str).collect();
    if let (Some(Answer::Published(stored)), Call::Publish { messages, .. } | Call::Transact { messages, .. }) =
        (call.answer, call.call)
    {
        let position = messages.iter().position(|other| other.message == message.message)?;
        let answered: BTreeSet<&str> = stored.get(position)?.copies.iter().map(|copy| copy.queue.as_str()).collect();
        if answered != expected {
            let reason = format!("stored in queues {answered:?}; expected {expected:?}");
            return Some(violation(call, vec![message.message], reason));
        }
    }
    let seen_in = seen_in?;
    // A message can be recalled only by its handle, which comes from the publish response, or by its batch number. If
    // the message has neither, it must appear in every bound queue by the end of the run.
    let recallable = call.answer.is_some() || message.batch.is_some();
    if recallable || !facts.all_is_read() || *seen_in == expected {
        return None;
    }
    let reason = format!("observed only in queues {seen_in:?}; expected {expected:?}");
    Some(violation(call, vec![message.message], reason))
}

/// Reports a message that was rejected or explicitly expired but never reached the dead-letter queue.
fn not_dead_lettered<'h>(facts: &Facts<'h>, name: CopyName<'h>, copy: &CopyFacts<'h>) -> Option<Violation> {
    let queue = facts.queues.get(name.0)?;
    let message = copy.message?;
    if queue.dead_letters.is_none() || !facts.is_read(name.0) || facts.dead_letters(name, copy).is_some() {
        return None;
    }
    let rejected = copy.settlements.iter().map(|(position, _)| &facts.calls[*position]);
    let rejected = rejected
        .filter(|call| call.is_ok() && matches!(call.call, Call::Settle { settlement: Settlement::Reject, .. }));
    let expired = copy.mutations.iter().map(|position| &facts.calls[*position]).filter(|call| {
        matches!(call.call, Call::Mutate { mutation: Mutation::Expire, .. })
            && matches!(call.answer, Some(Answer::Mutated(Mutated::Done)))
    });
    let call = rejected.chain(expired).next()?;
    let reason =
        format!("{}/{} was rejected or expired at {} but has no dead letter", name.0, name.1, seconds(call.ended_ns));
    Some(violation(call, vec![message], reason))
}

/// Reports a message that was delivered from its original queue after being dead-lettered.
fn delivered_after_death<'h>(facts: &Facts<'h>, name: CopyName<'h>, copy: &CopyFacts<'h>) -> Option<Violation> {
    let letters = facts.dead_letters(name, copy)?;
    let died_ms = letters.iter().filter_map(|letter| facts.copies.get(letter)?.died).map(|(_, at_ms)| at_ms).min()?;
    let lease = copy.leases.values().find(|lease| lease.leased_at_ms > died_ms)?;
    let reason = format!(
        "{}/{} was dead-lettered at cluster time {died_ms} but leased at {} (received at {})",
        name.0,
        name.1,
        lease.leased_at_ms,
        seconds(lease.received_ns)
    );
    Some(violation(&facts.calls[lease.call], copy.message.into_iter().collect(), reason))
}
