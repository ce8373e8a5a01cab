//! The invariants as clients of AMQP can tell them. A consumer there gets a message at least once: an acknowledgement may be lost
//! without a word, and then the message comes again, marked as redelivered.

use std::collections::BTreeMap;

use super::{Invariant, Violation, seconds};
use crate::facts::{CallFacts, Facts};
use crate::history::amqp::{AmqpCall, Manner, REJECTED, Verdict, WORK, Way};
use crate::history::{Answer, Call, Deed, History, Value};

const NANOSECONDS: u64 = 1_000_000;
/// An election, a consumer that leaves a dead door, and heartbeats that tell a door that its consumer has left.
const RECOVERY_MS: u64 = 15_000;

/// All that is known of a message.
struct Message<'f, 'h> {
    number: u64,
    way: Way,
    manner: Manner,
    connection: u64,
    publish: &'f CallFacts<'h>,
    /// In the order in which they came.
    arrivals: Vec<Arrival<'f, 'h>>,
    verdicts: Vec<(&'h str, Verdict)>,
    recall: Option<&'f CallFacts<'h>>,
}

struct Arrival<'f, 'h> {
    queue: &'h str,
    connection: u64,
    redelivered: bool,
    call: &'f CallFacts<'h>,
}

type Messages<'f, 'h> = BTreeMap<u64, Message<'f, 'h>>;

/// True if the queues of AMQP were emptied at the end: nothing in them escaped.
pub(super) fn is_drained(history: &History) -> bool {
    history.events.iter().any(|event| event.value == Value::Deed(Deed::AmqpDrained))
}

pub(super) fn check(history: &History, facts: &Facts<'_>) -> Vec<Violation> {
    let (messages, mut violations) = read(facts);
    let is_drained = is_drained(history);
    for message in messages.values() {
        let found = [
            (Invariant::Loss, message.lost().filter(|_| is_drained)),
            (Invariant::Early, message.early(facts)),
            (Invariant::Late, message.late(facts)),
            (Invariant::Recall, message.seen_though_recalled()),
            (Invariant::Endings, message.dead_without_cause()),
            (Invariant::StoredOnce, message.new_twice()),
            (Invariant::Atomic, message.seen_though_rolled_back()),
            (Invariant::Atomic, message.left_behind(&messages).filter(|_| is_drained)),
        ];
        let reasons = found.into_iter().filter_map(|(invariant, reason)| Some((invariant, reason?)));
        violations.extend(reasons.map(|(invariant, reason)| message.violation(invariant, &reason)));
    }
    violations.extend(out_of_order(&messages));
    violations
}

/// The messages, and deliveries of what nobody has published.
fn read<'f, 'h>(facts: &'f Facts<'h>) -> (Messages<'f, 'h>, Vec<Violation>) {
    let calls = || {
        facts.calls.iter().filter_map(|call| if let Call::Amqp(asked) = call.call { Some((call, asked)) } else { None })
    };
    let (mut messages, mut invented) = (Messages::new(), Vec::new());
    for (publish, asked) in calls() {
        let &AmqpCall::Publish { connection, manner, messages: ref published } = asked else { continue };
        for &(number, way) in published {
            let (arrivals, verdicts) = (Vec::new(), Vec::new());
            messages
                .insert(number, Message { number, way, manner, connection, publish, arrivals, verdicts, recall: None });
        }
    }
    for (call, asked) in calls() {
        match (asked, call.answer) {
            (AmqpCall::Receive { connection, queue }, Some(&Answer::Arrived { message, redelivered })) => {
                match messages.get_mut(&message) {
                    Some(known) => known.arrivals.push(Arrival { queue, connection: *connection, redelivered, call }),
                    None => invented.push(Violation {
                        invariant: Invariant::StoredOnce,
                        messages: vec![message],
                        events: vec![call.index],
                        reason: format!("by AMQP: it came from {queue}, and nobody has published it"),
                    }),
                }
            }
            (AmqpCall::Settle { queue, message, verdict }, _) => {
                messages.entry(*message).and_modify(|known| known.verdicts.push((queue, *verdict)));
            }
            (AmqpCall::Recall { message }, _) => {
                messages.entry(*message).and_modify(|known| known.recall = Some(call));
            }
            _ => {}
        }
    }
    messages.values_mut().for_each(|message| message.arrivals.sort_by_key(|arrival| arrival.call.ended_ns));
    (messages, invented)
}

impl<'f, 'h> Message<'f, 'h> {
    fn violation(&self, invariant: Invariant, reason: &str) -> Violation {
        let events = std::iter::once(self.publish.index).chain(self.arrivals.iter().map(|arrival| arrival.call.index));
        let reason = format!("by AMQP, {:?}: {reason}", self.way);
        Violation { invariant, messages: vec![self.number], events: events.collect(), reason }
    }

    fn is_confirmed(&self) -> bool {
        self.publish.is_ok() && self.manner != Manner::RolledBack
    }

    fn first_from(&self, queue: &str) -> Option<&Arrival<'f, 'h>> {
        self.arrivals.iter().find(|arrival| arrival.queue == queue)
    }

    fn lost(&self) -> Option<String> {
        let is_owed = !self.arrivals.is_empty() || (self.is_confirmed() && self.recall.is_none());
        let is_done = |queue| {
            self.verdicts.contains(&(queue, Verdict::Ack))
                || (queue == WORK && self.verdicts.contains(&(REJECTED, Verdict::Ack)))
        };
        let queue = self.way.queues().iter().find(|queue| is_owed && !is_done(queue))?;
        Some(format!("it was stored, nobody has acknowledged it, and {queue} is empty"))
    }

    fn early(&self, facts: &Facts<'_>) -> Option<String> {
        let (came_ns, delay_ms) = (self.arrivals.first()?.call.ended_ns, self.way.delay_ms());
        let least_ms = delay_ms.saturating_sub(facts.clocks.shortening_ms(delay_ms, came_ns));
        let due_ns = self.publish.invoked_ns + least_ms * NANOSECONDS;
        (came_ns < due_ns)
            .then(|| format!("it came at {}, and cannot be due before {}", seconds(came_ns), seconds(due_ns)))
    }

    fn late(&self, facts: &Facts<'_>) -> Option<String> {
        let healed_ns = facts.healed_ns.filter(|_| self.is_confirmed())?;
        let delay_ms = self.way.delay_ms();
        let due_ns = self.publish.ended_ns + (delay_ms + facts.clocks.lengthening_ms(delay_ms)) * NANOSECONDS;
        let expected_ns = due_ns.max(healed_ns) + RECOVERY_MS * NANOSECONDS;
        let came_ns = self.way.queues().iter().filter_map(|queue| Some(self.first_from(queue)?.call.ended_ns)).max()?;
        (came_ns > expected_ns)
            .then(|| format!("it came at {}; expected by {}", seconds(came_ns), seconds(expected_ns)))
    }

    fn seen_though_recalled(&self) -> Option<String> {
        let is_recalled = matches!(self.recall?.answer, Some(Answer::Recalled { messages: 1.. }));
        (is_recalled && !self.arrivals.is_empty()).then(|| "it was recalled, and came".to_owned())
    }

    fn dead_without_cause(&self) -> Option<String> {
        self.first_from(REJECTED)?;
        (!self.verdicts.contains(&(WORK, Verdict::Reject)))
            .then(|| "it is a dead letter, and nobody has rejected it".to_owned())
    }

    fn new_twice(&self) -> Option<String> {
        let mut queues: Vec<&str> =
            self.arrivals.iter().filter(|arrival| !arrival.redelivered).map(|arrival| arrival.queue).collect();
        queues.sort_unstable();
        let twice = queues.windows(2).find(|pair| pair[0] == pair[1])?;
        Some(format!("it came from {} twice without being marked as redelivered", twice[0]))
    }

    fn seen_though_rolled_back(&self) -> Option<String> {
        (self.manner == Manner::RolledBack && !self.arrivals.is_empty())
            .then(|| "it was rolled back, and came".to_owned())
    }

    /// Another of its transaction has come, or another of its copies.
    fn left_behind(&self, messages: &Messages<'_, '_>) -> Option<String> {
        let queue = self.way.queues().iter().find(|queue| self.first_from(queue).is_none())?;
        let Call::Amqp(AmqpCall::Publish { messages: together, .. }) = self.publish.call else { return None };
        let another_came = self.manner == Manner::Committed
            && self.recall.is_none()
            && together.iter().any(|(number, _)| !messages[number].arrivals.is_empty());
        (another_came || !self.arrivals.is_empty())
            .then(|| format!("what belongs with it came, and it never came from {queue}"))
    }
}

/// What one connection publishes to a queue comes to another in that order, unless it is redelivered. Numbers rise as they are published.
fn out_of_order(messages: &Messages<'_, '_>) -> Vec<Violation> {
    let mut latest = BTreeMap::new();
    let mut violations = Vec::new();
    for message in messages.values().filter(|message| message.way == Way::Direct) {
        for arrival in message.arrivals.iter().filter(|arrival| arrival.queue == WORK && !arrival.redelivered) {
            let before = latest.insert((message.connection, arrival.connection), arrival.call.index);
            if let Some(before) = before.filter(|before| *before > arrival.call.index) {
                let reason = format!("it has overtaken one that was published before it, and came in event {before}");
                violations.push(message.violation(Invariant::Order, &reason));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests;
