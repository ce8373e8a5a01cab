//! Invariant 6: a retried publish does not store its messages again, and messages with the same `dedupe_id` are stored
//! only once.

use std::collections::{BTreeMap, BTreeSet};

use super::invariant::{Invariant, Violation};
use crate::facts::{CopyFacts, CopyName, Facts};
use crate::history::{Answer, Call, History, Mutation};

pub(super) fn check(_: &History, facts: &Facts<'_>) -> Vec<Violation> {
    let mut violations = copies(facts);
    violations.extend(answers(facts));
    violations
}

/// The published messages that share a `dedupe_id` in one queue, and the sequence numbers under which they were stored.
#[derive(Default)]
struct DedupeGroup {
    sequences: BTreeSet<u64>,
    messages: BTreeSet<u64>,
}

/// The first response to a publish request: the call's history index, and the queue and sequence number of each stored
/// message.
type FirstAnswer<'h> = (u64, Vec<CopyName<'h>>);

/// Checks that no queue stores the same message twice, or two messages with the same `dedupe_id`.
fn copies(facts: &Facts<'_>) -> Vec<Violation> {
    let mut by_message: BTreeMap<(&str, u64), BTreeSet<u64>> = BTreeMap::new();
    let mut by_dedupe_id: BTreeMap<(&str, &str), DedupeGroup> = BTreeMap::new();
    for ((queue, sequence), copy) in &facts.copies {
        let Some(message) = facts.publication(copy) else { continue };
        let number = message.publication.message;
        by_message.entry((queue, number)).or_default().insert(*sequence);
        if let Some(dedupe_id) = &message.publication.dedupe_id
            && !may_be_recalled(facts, copy)
        {
            let alike = by_dedupe_id.entry((queue, dedupe_id)).or_default();
            alike.sequences.insert(*sequence);
            alike.messages.insert(number);
        }
    }
    let twice = by_message.into_iter().filter(|(_, sequences)| sequences.len() > 1);
    let twice = twice.map(|((queue, message), sequences)| violation(facts, &[message], queue, &sequences));
    // Report only collisions between different messages. The check above covers a single message that was stored twice.
    let alike = by_dedupe_id.into_iter().filter(|(_, alike)| alike.sequences.len() > 1 && alike.messages.len() > 1);
    let alike = alike.map(|((queue, _), alike)| {
        let messages: Vec<u64> = alike.messages.into_iter().collect();
        violation(facts, &messages, queue, &alike.sequences)
    });
    twice.chain(alike).collect()
}

/// Returns `true` if the stored message may have been recalled. A recall frees the `dedupe_id`, so the queue accepts
/// the next message with that ID.
pub(super) fn may_be_recalled(facts: &Facts<'_>, copy: &CopyFacts<'_>) -> bool {
    copy.mutations.iter().any(|position| {
        let call = &facts.calls[*position];
        call.is_possible() && matches!(call.call, Call::Mutate { mutation: Mutation::Recall, .. })
    })
}

fn violation(facts: &Facts<'_>, messages: &[u64], queue: &str, sequences: &BTreeSet<u64>) -> Violation {
    let calls = messages.iter().filter_map(|message| facts.messages.get(message)).flat_map(|message| &message.calls);
    Violation {
        invariant: Invariant::StoredOnce,
        messages: messages.to_vec(),
        events: calls.map(|position| facts.calls[*position].index).collect(),
        reason: format!("stored in {queue} {} times, with sequence numbers {sequences:?}", sequences.len()),
    }
}

/// Checks that publish requests with the same producer and sequence number all return the same message handles.
fn answers(facts: &Facts<'_>) -> Vec<Violation> {
    let mut first: BTreeMap<&(String, u64), FirstAnswer<'_>> = BTreeMap::new();
    let mut violations = Vec::new();
    for call in &facts.calls {
        let (Call::Publish { producer: Some(producer), messages }, Some(Answer::Published(stored))) =
            (call.call, call.answer)
        else {
            continue;
        };
        let copies = stored.iter().flat_map(|stored| &stored.copies);
        let copies: Vec<_> = copies.map(|copy| (copy.queue.as_str(), copy.sequence)).collect();
        let (index, known) = first.entry(producer).or_insert_with(|| (call.index, copies.clone()));
        if *known != copies {
            violations.push(Violation {
                invariant: Invariant::StoredOnce,
                messages: messages.iter().map(|message| message.message).collect(),
                events: vec![*index, call.index],
                reason: format!("request {} from {} returned {known:?}, then {copies:?}", producer.1, producer.0),
            });
        }
    }
    violations
}
