//! Invariant 8: ready messages are delivered in order of priority, ready time and sequence number. Messages in an
//! ordering group are delivered one at a time. Each partition has its own order.
//!
//! All comparisons use cluster time, so they do not depend on when clients received the messages. A message without a
//! delay is ready as soon as it is committed. The checker treats a delayed message as ready only after a message with a
//! later due time is known to be ready.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::invariant::{Invariant, Violation, seconds};
use crate::facts::{CopyName, Facts, LeaseFacts};
use crate::history::History;

/// The sort key for delivery order: priority, ready time and sequence number. Smaller keys are delivered first.
type Position = (Reverse<u8>, i64, u64);

/// A lease, together with its message's position in the delivery order.
#[derive(Debug, Clone, Copy)]
struct Turn<'f, 'h> {
    name: CopyName<'h>,
    lease: &'f LeaseFacts<'h>,
    position: Position,
    /// Whether the message was ready as soon as it was published.
    immediate: bool,
}

pub(super) fn check(_: &History, facts: &Facts<'_>) -> Vec<Violation> {
    let mut single: BTreeMap<(&str, usize), Vec<Turn<'_, '_>>> = BTreeMap::new();
    let mut groups: BTreeMap<(&str, &str), Vec<Turn<'_, '_>>> = BTreeMap::new();
    for (name, copy) in &facts.copies {
        let Some(message) = facts.publication(copy) else { continue };
        // Skip rescheduled messages, because rescheduling unblocks the ordering group and changes the message's place
        // in the delivery order.
        if facts.reschedulings(copy).next().is_some() {
            continue;
        }
        for lease in copy.leases.values() {
            let delivered = lease.delivered;
            let position = (Reverse(message.publication.priority), delivered.due_at_ms, delivered.sequence);
            let immediate = delivered.due_at_ms == delivered.published_at_ms;
            let turn = Turn { name: *name, lease, position, immediate };
            match &message.publication.group {
                Some(group) => groups.entry((name.0, group)).or_default().push(turn),
                None => single.entry((name.0, facts.partition_of_sequence(name.1))).or_default().push(turn),
            }
        }
    }
    let mut violations = Vec::new();
    for turns in single.values() {
        violations.extend(overtaken(facts, turns));
    }
    for turns in groups.values_mut() {
        // Lease tokens increase monotonically, so they break ties within a millisecond.
        turns.sort_by_key(|turn| (turn.lease.leased_at_ms, turn.lease.delivered.token));
        violations.extend(interrupted(facts, turns));
        // Check the order of first deliveries only, because redeliveries do not affect the order within an ordering
        // group.
        let mut started = BTreeSet::new();
        turns.retain(|turn| started.insert(turn.name));
        violations.extend(overtaken(facts, turns));
    }
    violations
}

fn violation(facts: &Facts<'_>, first: &Turn<'_, '_>, second: &Turn<'_, '_>, reason: &str) -> Violation {
    let describe = |turn: &Turn<'_, '_>| {
        format!(
            "{}/{} (priority {}, ready at {}, leased at {}, received at {})",
            turn.name.0,
            turn.name.1,
            turn.position.0.0,
            turn.position.1,
            turn.lease.leased_at_ms,
            seconds(turn.lease.received_ns)
        )
    };
    Violation {
        invariant: Invariant::Order,
        messages: vec![first.lease.delivered.message, second.lease.delivered.message],
        events: vec![facts.calls[first.lease.call].index, facts.calls[second.lease.call].index],
        reason: format!("{} {reason} {}", describe(first), describe(second)),
    }
}

/// Reports messages that were redelivered after their ordering group had moved on to another message.
fn interrupted(facts: &Facts<'_>, turns: &[Turn<'_, '_>]) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut done = BTreeSet::new();
    for pair in turns.windows(2) {
        if pair[0].name != pair[1].name {
            done.insert(pair[0].name);
            if done.contains(&pair[1].name) {
                violations.push(violation(
                    facts,
                    &pair[0],
                    &pair[1],
                    "was delivered in the same ordering group between two deliveries of",
                ));
            }
        }
    }
    violations
}

/// Reports each message that was delivered while a message ahead of it in the queue was still ready.
fn overtaken(facts: &Facts<'_>, turns: &[Turn<'_, '_>]) -> Vec<Violation> {
    let immediate: Vec<&Turn<'_, '_>> = turns.iter().filter(|turn| turn.immediate && is_first(turn)).collect();
    let mut violations = sweep(facts, &immediate, turns.iter().collect(), |turn| turn.lease.delivered.published_at_ms);
    // Timers fire in due-time order. Once a message is ready, all messages with the same priority and an earlier due
    // time are ready too.
    let mut released: BTreeMap<Reverse<u8>, Vec<&Turn<'_, '_>>> = BTreeMap::new();
    for turn in turns.iter().filter(|turn| !turn.immediate && is_first(turn)) {
        released.entry(turn.position.0).or_default().push(turn);
    }
    for turns in released.into_values() {
        violations.extend(sweep(facts, &turns, turns.clone(), |turn| turn.position.1));
    }
    violations
}

/// Returns `true` if this is the message's first delivery. Such a message was continuously ready until it was leased.
fn is_first(turn: &Turn<'_, '_>) -> bool {
    turn.lease.delivered.delivery_count == 0
}

/// Reports each message in `leased` that was delivered out of order, ahead of a message in `waiting`. A message counts
/// as waiting from just after `ready_ms` until it is leased.
fn sweep<'f, 'h>(
    facts: &Facts<'h>,
    waiting: &[&'f Turn<'f, 'h>],
    mut leased: Vec<&'f Turn<'f, 'h>>,
    ready_ms: impl Fn(&Turn<'_, '_>) -> i64,
) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut coming: Vec<(i64, usize)> = waiting.iter().enumerate().map(|(at, turn)| (ready_ms(turn), at)).collect();
    coming.sort_unstable();
    let mut going: Vec<(i64, usize)> =
        waiting.iter().enumerate().map(|(at, turn)| (turn.lease.leased_at_ms, at)).collect();
    going.sort_unstable();
    leased.sort_by_key(|turn| turn.lease.leased_at_ms);
    let mut coming = coming.into_iter().peekable();
    let mut going = going.into_iter().peekable();
    let mut ready: BTreeSet<(Position, usize)> = BTreeSet::new();
    for turn in leased {
        let now_ms = turn.lease.leased_at_ms;
        while let Some((_, at)) = coming.next_if(|(ready_ms, _)| *ready_ms < now_ms) {
            // A message that was leased in this millisecond or earlier is no longer waiting.
            if waiting[at].lease.leased_at_ms > now_ms {
                ready.insert((waiting[at].position, at));
            }
        }
        while let Some((_, at)) = going.next_if(|(leased_ms, _)| *leased_ms <= now_ms) {
            ready.remove(&(waiting[at].position, at));
        }
        if let Some((position, at)) = ready.first()
            && *position < turn.position
        {
            violations.push(violation(facts, turn, waiting[*at], "was delivered before"));
        }
    }
    violations
}
