//! Injects invariant violations into valid histories. Each injection function returns whether it could be applied to
//! the history.

use rand::RngExt;
use rand::rngs::StdRng;

use crate::checkers::deduplication::may_be_recalled;
use crate::checkers::invariant::Invariant;
use crate::facts::{Ending, Facts};
use crate::history::*;

type Mutator = fn(&mut History, &mut StdRng) -> bool;

pub(super) const ALL: &[(&str, Invariant, Mutator)] = &[
    ("a message disappeared although its acknowledgement failed", Invariant::Loss, unacknowledged),
    ("a message disappeared without being recalled", Invariant::Loss, unrecalled),
    ("a message arrived before its requested due time", Invariant::Early, asked_for_later),
    ("a message was leased before it was ready", Invariant::Early, leased_early),
    ("a message arrived a minute after all faults were healed", Invariant::Late, a_minute_late),
    ("a queue could not be read", Invariant::Late, unreadable),
    ("a recalled message was delivered", Invariant::Recall, recalled_and_delivered),
    ("a cancelled retry was delivered", Invariant::Recall, cancelled_and_delivered),
    ("a recall hid an earlier delivery", Invariant::Recall, delivered_and_done),
    ("a message reported as gone was delivered", Invariant::Recall, gone_and_delivered),
    ("a reschedule by filter omitted a message", Invariant::Recall, one_left_out),
    ("a stored message was reported as unknown", Invariant::Recall, unknown),
    ("an acknowledged message is still in its queue", Invariant::Endings, acknowledged_and_there),
    ("a message was acknowledged twice", Invariant::Endings, acknowledged_twice),
    ("a retried request was stored again", Invariant::StoredOnce, repeated_and_stored),
    ("two messages with the same dedupe ID were stored", Invariant::StoredOnce, both_stored),
    ("an acknowledgement with a stale token was accepted", Invariant::Leases, stale_ack),
    ("a message had two concurrent leases", Invariant::Leases, leased_twice),
    ("a lease was granted before the previous one expired", Invariant::Leases, leased_too_soon),
    ("a group was delivered out of order", Invariant::Order, group_swapped),
    ("a lower-priority message was delivered first", Invariant::Order, priorities_swapped),
    ("a due time did not fire", Invariant::Schedules, not_fired),
    ("a due time fired twice", Invariant::Schedules, fired_twice),
    ("a copy of a fan-out is missing", Invariant::Atomic, copy_missing),
    ("a rejected transaction published messages", Invariant::Atomic, refused_and_published),
    ("a dead letter is missing", Invariant::Atomic, no_dead_letter),
    ("a digest differs", Invariant::Digests, digest_differs),
    ("a third node's digest differs", Invariant::Digests, third_digest_differs),
    ("cluster time followed a minority of wrong clocks", Invariant::Clock, minority_followed),
    ("cluster time stalled", Invariant::Clock, stalled),
    ("cluster time jumped to match a majority of wrong clocks", Invariant::Clock, majority_followed_immediately),
];

/// Picks a random candidate, or returns `None` if there are none.
fn choose<T: Clone>(random: &mut StdRng, candidates: Vec<T>) -> Option<T> {
    if candidates.is_empty() { None } else { Some(candidates[random.random_range(0..candidates.len())].clone()) }
}

/// Replaces the outcome and response of a call.
fn complete(history: &mut History, call_index: u64, kind: Kind, changed: Option<Answer>) {
    for event in &mut history.events {
        if let Value::Answer { call, answer, .. } = &mut event.value
            && *call == call_index
        {
            event.kind = kind;
            *answer = changed.clone();
        }
    }
}

/// Inserts a call and its response immediately before the event at index `before`.
fn insert(history: &mut History, before: u64, call: Call, answer: Answer) {
    let at = before as usize;
    let time_ns = history.events[at].time_ns;
    let function = call.function();
    for event in &mut history.events {
        event.index += if event.index >= before { 2 } else { 0 };
        if let Value::Answer { call, .. } = &mut event.value
            && *call >= before
        {
            *call += 2;
        }
    }
    // Shift later events so that they do not overlap the inserted call.
    for event in &mut history.events[at..] {
        event.time_ns += 2;
    }
    let process = Process::Client(9);
    let invoke = Event { index: before, process, kind: Kind::Invoke, function, time_ns, value: Value::Call(call) };
    let value = Value::Answer { call: before, answer: Some(answer), error: None };
    let ok = Event { index: before + 1, process, kind: Kind::Ok, function, time_ns: time_ns + 1, value };
    history.events.splice(at..at, [invoke, ok]);
}

/// Returns mutable references to all deliveries in the history.
fn deliveries(history: &mut History) -> impl Iterator<Item = &mut Delivered> {
    history.events.iter_mut().flat_map(|event| match &mut event.value {
        Value::Answer { answer: Some(Answer::Received(deliveries)), .. } => deliveries.iter_mut(),
        _ => [].iter_mut(),
    })
}

/// Finds the stored messages whose only possible final state is `wanted`. Returns each message's sequence number and
/// the index of the call that removed the message.
fn ended(history: &History, wanted: Ending) -> Vec<(u64, u64)> {
    let facts = Facts::of(history);
    let ended = facts.copies.iter().filter_map(|(name, copy)| {
        let endings = facts.endings(*name, copy);
        let [(ending, Some(index))] = endings.certain[..] else { return None };
        let seen = copy.confirmed_ns.is_some() || !copy.leases.is_empty();
        (ending == wanted && endings.possible.is_empty() && seen).then_some((name.1, index))
    });
    ended.collect()
}

fn unacknowledged(history: &mut History, random: &mut StdRng) -> bool {
    let acks = ended(history, Ending::Acknowledged);
    let alone = |index: u64| matches!(&history.events[index as usize].value, Value::Call(Call::Settle { .. }));
    let chosen = choose(random, acks.into_iter().filter(|(_, index)| alone(*index)).collect());
    chosen.inspect(|(_, index)| complete(history, *index, Kind::Fail, None)).is_some()
}

fn one_left_out(history: &mut History, _: &mut StdRng) -> bool {
    insert(history, 1, Call::RescheduleAll { messages: 400 }, Answer::Rescheduled { mutated: 399, unchanged: 0 });
    true
}

fn unrecalled(history: &mut History, random: &mut StdRng) -> bool {
    let recalls = ended(history, Ending::Recalled);
    let gone = Some(Answer::Mutated(Mutated::Gone));
    choose(random, recalls).inspect(|(_, index)| complete(history, *index, Kind::Ok, gone.clone())).is_some()
}

fn asked_for_later(history: &mut History, random: &mut StdRng) -> bool {
    let facts = Facts::of(history);
    let candidates =
        facts.copies.values().filter(|copy| copy.leases.values().any(|lease| lease.delivered.delivery_count == 0));
    let candidates = candidates.filter(|copy| copy.mutations.is_empty() && facts.publication(copy).is_some());
    let Some(chosen) = choose(random, candidates.filter_map(|copy| copy.message).collect()) else { return false };
    for event in &mut history.events {
        if let Value::Call(Call::Publish { messages, .. } | Call::Transact { messages, .. }) = &mut event.value {
            for message in messages.iter_mut().filter(|message| message.message == chosen) {
                message.delay_ms = Some(60_000);
            }
        }
    }
    true
}

fn leased_early(history: &mut History, random: &mut StdRng) -> bool {
    let count = deliveries(history).count();
    let Some(chosen) = choose(random, (0..count).collect()) else { return false };
    deliveries(history).nth(chosen).unwrap().deadline_ms -= 20_000;
    true
}

fn a_minute_late(history: &mut History, random: &mut StdRng) -> bool {
    let facts = Facts::of(history);
    let healed_ns = facts.healed_ns.unwrap();
    let late = facts.copies.values().filter(|copy| copy.confirmed_ns.is_some() && facts.publication(copy).is_some());
    let late = late.filter(|copy| facts.reschedulings(copy).next().is_none());
    let late = late.filter_map(|copy| copy.leases.values().min_by_key(|lease| lease.received_ns));
    let late = late.filter(|lease| lease.received_ns > healed_ns && lease.delivered.delivery_count == 0);
    let Some(index) = choose(random, late.map(|lease| facts.calls[lease.call].index).collect()) else { return false };
    for event in history.events.iter_mut().skip(index as usize) {
        event.time_ns += 60_000_000_000;
    }
    true
}

fn unreadable(history: &mut History, random: &mut StdRng) -> bool {
    let browses = history.events.iter().filter(|event| matches!(event.value, Value::Call(Call::Browse { .. })));
    let chosen = choose(random, browses.map(|event| event.index).collect());
    chosen.inspect(|index| complete(history, *index, Kind::Info, None)).is_some()
}

fn mutated_before_delivery(history: &mut History, random: &mut StdRng, mutated: Mutated) -> bool {
    let facts = Facts::of(history);
    let polled = facts.copies.iter().flat_map(|(name, copy)| copy.leases.values().map(move |lease| (name, lease)));
    let polled = polled.filter(|(_, lease)| lease.consumer.is_none());
    let polled = polled.map(|(name, lease)| (name.0.to_owned(), name.1, facts.calls[lease.call].index));
    let Some((queue, sequence, before)) = choose(random, polled.collect()) else { return false };
    let call = Call::Mutate { queue, sequence, mutation: Mutation::Recall, revoke: false };
    insert(history, before, call, Answer::Mutated(mutated));
    true
}

fn recalled_and_delivered(history: &mut History, random: &mut StdRng) -> bool {
    mutated_before_delivery(history, random, Mutated::Done)
}

fn cancelled_and_delivered(history: &mut History, random: &mut StdRng) -> bool {
    mutated_before_delivery(history, random, Mutated::RetryCancelled)
}

fn delivered_and_done(history: &mut History, random: &mut StdRng) -> bool {
    let facts = Facts::of(history);
    let delivered = facts.copies.values().filter(|copy| !copy.leases.is_empty());
    let calls = delivered.flat_map(|copy| &copy.mutations).map(|position| &facts.calls[*position]);
    let cancelled = calls.filter(|call| matches!(call.answer, Some(Answer::Mutated(Mutated::RetryCancelled))));
    let Some(index) = choose(random, cancelled.map(|call| call.index).collect()) else { return false };
    complete(history, index, Kind::Ok, Some(Answer::Mutated(Mutated::Done)));
    true
}

fn gone_and_delivered(history: &mut History, random: &mut StdRng) -> bool {
    mutated_before_delivery(history, random, Mutated::Gone)
}

fn unknown(history: &mut History, random: &mut StdRng) -> bool {
    let facts = Facts::of(history);
    let mutated = facts.calls.iter().filter(|call| call.is_ok() && matches!(call.call, Call::Mutate { .. }));
    let Some(index) = choose(random, mutated.map(|call| call.index).collect()) else { return false };
    complete(history, index, Kind::Ok, Some(Answer::Mutated(Mutated::Unknown)));
    true
}

fn acknowledged_and_there(history: &mut History, random: &mut StdRng) -> bool {
    let acks = ended(history, Ending::Acknowledged);
    let Some((sequence, index)) = choose(random, acks) else { return false };
    let Value::Call(Call::Settle { lease, .. }) = &history.events[index as usize].value else { return false };
    let lease = lease.clone();
    let browse = history.events.iter().find_map(|event| match &event.value {
        Value::Call(Call::Browse { queue }) if *queue == lease.queue => Some(event.index),
        _ => None,
    });
    let found = Found { message: 1, sequence, state: State::Ready, due_at_ms: 0, schedule_due_ms: None, died: None };
    complete(history, browse.unwrap(), Kind::Ok, Some(Answer::Found(vec![found])));
    true
}

fn acknowledged_twice(history: &mut History, random: &mut StdRng) -> bool {
    let acks = ended(history, Ending::Acknowledged);
    let Some((_, index)) = choose(random, acks) else { return false };
    let Value::Call(call @ Call::Settle { .. }) = history.events[index as usize].value.clone() else { return false };
    let before = history.events.len() as u64 - 1;
    insert(history, before, call, Answer::Done);
    true
}

/// Alters the response to the last duplicate publish, so that the message appears to have been stored again. `fits`
/// extracts the key that identifies duplicates.
fn stored_elsewhere(
    history: &mut History,
    fits: impl Fn(&Option<(String, u64)>, &Publication) -> Option<String>,
) -> bool {
    let mut seen = std::collections::BTreeSet::new();
    let facts = Facts::of(history);
    let mut chosen = None;
    for call in facts.calls.iter().filter(|call| call.is_ok()) {
        if let Call::Publish { producer, messages } = call.call
            && let Some(key) = fits(producer, &messages[0])
            && !seen.insert(key)
        {
            chosen = Some((call.index, messages[0].to.clone()));
        }
    }
    let Some((index, queue)) = chosen else { return false };
    let copies = vec![StoredCopy { queue, sequence: 1_000_000, duplicate: false }];
    complete(history, index, Kind::Ok, Some(Answer::Published(vec![Stored { copies, refused: None }])));
    true
}

fn repeated_and_stored(history: &mut History, _: &mut StdRng) -> bool {
    stored_elsewhere(history, |producer, _| producer.as_ref().map(|producer| producer.0.clone()))
}

fn both_stored(history: &mut History, _: &mut StdRng) -> bool {
    let facts = Facts::of(history);
    let recalled = facts.copies.values().filter(|copy| may_be_recalled(&facts, copy));
    let forgotten: std::collections::BTreeSet<String> =
        recalled.filter_map(|copy| facts.publication(copy)?.publication.dedupe_id.clone()).collect();
    stored_elsewhere(history, |_, message| message.dedupe_id.clone().filter(|id| !forgotten.contains(id)))
}

fn stale_ack(history: &mut History, random: &mut StdRng) -> bool {
    let facts = Facts::of(history);
    let stale = facts.copies.values().flat_map(|copy| {
        let last = copy.leases.values().map(|lease| lease.delivered.delivery_count).max().unwrap_or(0);
        let refused = copy.settlements.iter().filter(|(position, _)| {
            let call = &facts.calls[*position];
            call.kind == Kind::Fail && matches!(call.call, Call::Settle { settlement: Settlement::Ack, .. })
        });
        let facts = &facts;
        refused.filter_map(move |(position, token)| {
            let lease = copy.leases.get(token)?;
            (lease.delivered.delivery_count < last).then_some(facts.calls[*position].index)
        })
    });
    let chosen = choose(random, stale.collect());
    chosen.inspect(|index| complete(history, *index, Kind::Ok, Some(Answer::Done))).is_some()
}

fn leased_twice(history: &mut History, random: &mut StdRng) -> bool {
    let received = history.events.iter().enumerate().filter_map(|(at, event)| match &event.value {
        Value::Answer { answer: Some(Answer::Received(received)), .. } if !received.is_empty() => Some(at),
        _ => None,
    });
    let Some(at) = choose(random, received.collect()) else { return false };
    let Value::Answer { answer: Some(Answer::Received(received)), .. } = &mut history.events[at].value else {
        return false;
    };
    let second = Delivered { token: 1_000_000, ..received[0].clone() };
    received.push(second);
    true
}

fn leased_too_soon(history: &mut History, random: &mut StdRng) -> bool {
    let facts = Facts::of(history);
    let timed_out = facts.copies.values().filter_map(|copy| {
        let mut leases: Vec<_> = copy.leases.values().collect();
        leases.sort_by_key(|lease| lease.delivered.delivery_count);
        let pair = leases.windows(2).find(|pair| {
            let next = pair[1].delivered.delivery_count == pair[0].delivered.delivery_count + 1;
            let given_up = copy.settlements.iter().any(|(_, token)| *token == pair[0].delivered.token);
            next && !given_up && pair[0].consumer.is_none()
        })?;
        Some((pair[0].delivered.token, pair[1].leased_at_ms))
    });
    let Some((chosen, leased_ms)) = choose(random, timed_out.collect()) else { return false };
    // Move the first lease so that it starts just before the second.
    for delivered in deliveries(history).filter(|delivered| delivered.token == chosen) {
        delivered.deadline_ms = leased_ms + 300;
    }
    true
}

/// Swaps the lease times of two messages that must be delivered in order.
fn swapped(history: &mut History, random: &mut StdRng, grouped: bool) -> bool {
    let facts = Facts::of(history);
    let mut first = Vec::new();
    for (name, copy) in &facts.copies {
        let Some(message) = facts.publication(copy).map(|message| message.publication) else { continue };
        let simple = copy.leases.len() == 1 && copy.mutations.is_empty() && message.delay_ms.is_none();
        let Some(lease) = copy.leases.values().next().filter(|lease| simple && lease.delivered.delivery_count == 0)
        else {
            continue;
        };
        if message.group.is_some() == grouped && (grouped || name.0 == "work" || name.0 == "in") {
            let lane = (name.0, message.group.as_deref());
            first.push((lane, std::cmp::Reverse(message.priority), lease.delivered, lease.leased_at_ms));
        }
    }
    let mut pairs = Vec::new();
    for one in &first {
        for other in &first {
            let both_there = other.2.published_at_ms < one.3 && one.2.published_at_ms < one.3;
            let ahead = (one.1, one.2.due_at_ms, one.2.sequence) < (other.1, other.2.due_at_ms, other.2.sequence);
            if one.0 == other.0 && both_there && ahead && one.3 < other.3 {
                pairs.push((one.2.token, one.2.deadline_ms, other.2.token, other.2.deadline_ms));
            }
        }
    }
    let Some((one, one_ms, other, other_ms)) = choose(random, pairs) else { return false };
    for delivered in deliveries(history) {
        if delivered.token == one {
            delivered.deadline_ms = other_ms;
        } else if delivered.token == other {
            delivered.deadline_ms = one_ms;
        }
    }
    true
}

fn group_swapped(history: &mut History, random: &mut StdRng) -> bool {
    swapped(history, random, true)
}

fn priorities_swapped(history: &mut History, random: &mut StdRng) -> bool {
    swapped(history, random, false)
}

/// Picks a schedule firing other than the first or last. Returns the due times of the preceding firing and the chosen
/// firing.
fn firing(history: &mut History, random: &mut StdRng) -> Option<(i64, i64)> {
    let mut due: Vec<i64> = deliveries(history).filter_map(|delivered| delivered.schedule_due_ms).collect();
    due.sort_unstable();
    due.dedup();
    choose(random, due.windows(3).map(|due| (due[0], due[1])).collect())
}

pub(super) fn not_fired(history: &mut History, random: &mut StdRng) -> bool {
    let Some((_, due_ms)) = firing(history, random) else { return false };
    for event in &mut history.events {
        match &mut event.value {
            Value::Answer { answer: Some(Answer::Received(received)), .. } => {
                received.retain(|delivered| delivered.schedule_due_ms != Some(due_ms));
            }
            Value::Answer { answer: Some(Answer::Found(found)), .. } => {
                found.retain(|found| found.schedule_due_ms != Some(due_ms));
            }
            _ => {}
        }
    }
    true
}

fn fired_twice(history: &mut History, random: &mut StdRng) -> bool {
    let Some((before_ms, due_ms)) = firing(history, random) else { return false };
    for delivered in deliveries(history).filter(|delivered| delivered.schedule_due_ms == Some(due_ms)) {
        delivered.schedule_due_ms = Some(before_ms);
    }
    true
}

fn copy_missing(history: &mut History, random: &mut StdRng) -> bool {
    let facts = Facts::of(history);
    let fanned = facts.calls.iter().filter(|call| match call.call {
        Call::Publish { messages, .. } => call.is_ok() && messages[0].through_exchange,
        _ => false,
    });
    let fanned = fanned.filter_map(|call| Some((call.index, call.answer?.clone())));
    let Some((index, Answer::Published(mut stored))) = choose(random, fanned.collect()) else { return false };
    stored[0].copies.pop();
    complete(history, index, Kind::Ok, Some(Answer::Published(stored)));
    true
}

fn refused_and_published(history: &mut History, random: &mut StdRng) -> bool {
    let facts = Facts::of(history);
    let done = facts.calls.iter().filter(|call| match call.call {
        Call::Transact { messages, .. } => {
            // This test removes the transaction's response from the history, so another event must prove that one of
            // the transaction's messages was stored.
            let delivered = |message: &Publication| {
                let mut copies = facts.copies.values().filter(|copy| copy.message == Some(message.message));
                copies.any(|copy| !copy.leases.is_empty() || copy.found.is_some())
            };
            call.is_ok() && messages.iter().any(delivered)
        }
        _ => false,
    });
    let Some(index) = choose(random, done.map(|call| call.index).collect()) else { return false };
    complete(history, index, Kind::Fail, None);
    true
}

fn no_dead_letter(history: &mut History, random: &mut StdRng) -> bool {
    let dead: Vec<u64> = ended(history, Ending::Dead).into_iter().map(|(sequence, _)| sequence).collect();
    let facts = Facts::of(history);
    let letters = facts.copies.iter().filter(|(name, _)| dead.contains(&name.1));
    let letters = letters.filter_map(|(name, copy)| facts.dead_letters(*name, copy)?.first().map(|letter| letter.1));
    let Some(chosen) = choose(random, letters.collect()) else { return false };
    for event in &mut history.events {
        if let Value::Answer { answer: Some(Answer::Found(found)), .. } = &mut event.value {
            found.retain(|found| found.sequence != chosen);
        }
    }
    true
}

fn digest_differs(history: &mut History, random: &mut StdRng) -> bool {
    let digests = history.events.iter().filter(|event| event.function == Function::Digest).map(|event| event.index);
    let Some(chosen) = choose(random, digests.collect()) else { return false };
    if let Value::ClusterEvent(ClusterEvent::Digest { digest, .. }) = &mut history.events[chosen as usize].value {
        digest.push('x');
    }
    true
}

fn third_digest_differs(history: &mut History, _: &mut StdRng) -> bool {
    let Some(last) = history.events.last().cloned() else { return false };
    let cluster_event = ClusterEvent::Digest { node: "n3".into(), applied_index: 50, digest: "other".into() };
    history.events.push(Event {
        index: last.index + 1,
        process: Process::Nemesis,
        kind: Kind::Info,
        function: Function::Digest,
        time_ns: last.time_ns,
        value: Value::ClusterEvent(cluster_event),
    });
    true
}

/// Records a clock error of `wrong_ms` for each of `nodes`, by replacing the history's first digest events with clock
/// events.
fn set_clocks_wrong(history: &mut History, nodes: &[&str], wrong_ms: i64) {
    let digests = history.events.iter_mut().filter(|event| event.function == Function::Digest);
    for (event, node) in digests.zip(nodes) {
        let cluster_event = ClusterEvent::Clock { node: (*node).into(), error_ms: wrong_ms, drift_ppm: 0 };
        event.function = Function::Clock;
        event.value = Value::ClusterEvent(cluster_event);
    }
}

/// Returns the publish timestamps of all deliveries, excluding dead letters and messages from schedules.
fn publication_times(history: &mut History) -> Vec<&mut i64> {
    let times = deliveries(history).filter(|delivered| delivered.died.is_none() && delivered.schedule_due_ms.is_none());
    times.map(|delivered| &mut delivered.published_at_ms).collect()
}

fn minority_followed(history: &mut History, random: &mut StdRng) -> bool {
    set_clocks_wrong(history, &["n1"], 3_600_000);
    let times = publication_times(history);
    let from = random.random_range(0..times.len());
    times.into_iter().skip(from).for_each(|at_ms| *at_ms += 3_600_000);
    true
}

fn stalled(history: &mut History, random: &mut StdRng) -> bool {
    let times = publication_times(history);
    let from = random.random_range(0..times.len());
    let Some(still_ms) = times.get(from).map(|at_ms| **at_ms - 1000) else { return false };
    times.into_iter().skip(from).for_each(|at_ms| *at_ms = (*at_ms).min(still_ms));
    true
}

fn majority_followed_immediately(history: &mut History, random: &mut StdRng) -> bool {
    set_clocks_wrong(history, &["n1", "n2"], 60_000);
    let times = publication_times(history);
    let from = random.random_range(times.len() / 3..times.len() / 2);
    times.into_iter().skip(from).for_each(|at_ms| *at_ms += 60_000);
    true
}
