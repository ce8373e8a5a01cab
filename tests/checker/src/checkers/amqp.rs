//! Checks the invariants that AMQP clients can observe.
//!
//! AMQP delivery is at-least-once: an acknowledgement can be lost silently, in which case the message is delivered
//! again with the `redelivered` flag.

use std::collections::BTreeMap;

use super::invariant::{Invariant, Violation, seconds};
use crate::facts::{CallFacts, Facts};
use crate::history::amqp::{AmqpCall, PublishMode, REJECTED, Route, Verdict, WORK};
use crate::history::{Answer, Call, ClusterEvent, History, Value};

const NANOSECONDS: u64 = 1_000_000;
/// The time allowed for recovery. It covers electing a leader, reconnecting a consumer to another gateway, and
/// detecting a lost consumer through the heartbeat timeout.
const RECOVERY_MS: u64 = 15_000;

/// The recorded operations on one AMQP message.
struct Message<'f, 'h> {
    number: u64,
    id: String,
    route: Route,
    mode: PublishMode,
    connection: u64,
    publish: &'f CallFacts<'h>,
    /// The deliveries of the message, in order of arrival.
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

/// Returns `true` if the AMQP queues were drained at the end of the run, which means that all remaining messages were
/// observed.
pub(super) fn is_drained(history: &History) -> bool {
    history.events.iter().any(|event| event.value == Value::ClusterEvent(ClusterEvent::AmqpDrained))
}

pub(super) fn check(history: &History, facts: &Facts<'_>) -> Vec<Violation> {
    let (messages, mut violations) = read(facts);
    let is_drained = is_drained(history);
    for message in messages.values() {
        let found = [
            (Invariant::Loss, message.lost().filter(|_| is_drained)),
            (Invariant::Early, message.early(facts)),
            (Invariant::Late, message.late(facts)),
            (Invariant::Recall, message.delivered_after_recall()),
            (Invariant::Endings, message.dead_without_cause()),
            (Invariant::StoredOnce, message.new_twice()),
            (Invariant::Atomic, message.delivered_after_rollback()),
            (Invariant::Atomic, message.left_behind(&messages).filter(|_| is_drained)),
        ];
        let reasons = found.into_iter().filter_map(|(invariant, reason)| Some((invariant, reason?)));
        violations.extend(reasons.map(|(invariant, reason)| message.violation(invariant, &reason)));
    }
    violations.extend(out_of_order(facts, &messages));
    violations
}

/// Indexes the AMQP calls by message. Also returns a violation for each delivery of a message that was never published.
fn read<'f, 'h>(facts: &'f Facts<'h>) -> (Messages<'f, 'h>, Vec<Violation>) {
    let calls = || {
        facts.calls.iter().filter_map(|call| if let Call::Amqp(asked) = call.call { Some((call, asked)) } else { None })
    };
    let mut messages = Messages::new();
    let mut invented = Vec::new();
    for (publish, asked) in calls() {
        let &AmqpCall::Publish { connection, mode, messages: ref published } = asked else { continue };
        for &(number, route) in published {
            let arrivals = Vec::new();
            let verdicts = Vec::new();
            let id = mode.message_id(published[0].0, number);
            messages.insert(
                number,
                Message { number, id, route, mode, connection, publish, arrivals, verdicts, recall: None },
            );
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
                        reason: format!("AMQP: message was delivered from {queue} but never published"),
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
        let reason = format!("AMQP route {:?}: {reason}", self.route);
        Violation { invariant, messages: vec![self.number], events: events.collect(), reason }
    }

    fn is_confirmed(&self) -> bool {
        self.publish.is_ok() && self.mode != PublishMode::RolledBack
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
        let queue = self.route.queues().iter().find(|queue| is_owed && !is_done(queue))?;
        Some(format!("message was stored and never acknowledged, but {queue} is empty"))
    }

    fn early(&self, facts: &Facts<'_>) -> Option<String> {
        let arrived_ns = self.arrivals.first()?.call.ended_ns;
        let delay_ms = self.route.delay_ms();
        let least_ms = delay_ms.saturating_sub(facts.clocks.shortening_ms(delay_ms, arrived_ns));
        let due_ns = self.publish.invoked_ns + least_ms * NANOSECONDS;
        (arrived_ns < due_ns)
            .then(|| format!("message arrived at {} but cannot be due before {}", seconds(arrived_ns), seconds(due_ns)))
    }

    fn late(&self, facts: &Facts<'_>) -> Option<String> {
        let healed_ns = facts.healed_ns.filter(|_| self.is_confirmed())?;
        let delay_ms = self.route.delay_ms();
        let due_ns = self.publish.ended_ns + (delay_ms + facts.clocks.lengthening_ms(delay_ms)) * NANOSECONDS;
        let expected_ns = due_ns.max(healed_ns) + RECOVERY_MS * NANOSECONDS;
        let arrived_ns =
            self.route.queues().iter().filter_map(|queue| Some(self.first_from(queue)?.call.ended_ns)).max()?;
        (arrived_ns > expected_ns)
            .then(|| format!("message arrived at {}; expected by {}", seconds(arrived_ns), seconds(expected_ns)))
    }

    fn delivered_after_recall(&self) -> Option<String> {
        let is_recalled = matches!(self.recall?.answer, Some(Answer::Recalled { messages: 1.. }));
        (is_recalled && !self.arrivals.is_empty()).then(|| "a recalled message was delivered".to_owned())
    }

    fn dead_without_cause(&self) -> Option<String> {
        self.first_from(REJECTED)?;
        (!self.verdicts.contains(&(WORK, Verdict::Reject)))
            .then(|| "message was dead-lettered but never rejected".to_owned())
    }

    fn new_twice(&self) -> Option<String> {
        let mut queues: Vec<&str> =
            self.arrivals.iter().filter(|arrival| !arrival.redelivered).map(|arrival| arrival.queue).collect();
        queues.sort_unstable();
        let twice = queues.windows(2).find(|pair| pair[0] == pair[1])?;
        Some(format!("message was delivered from {} twice without being marked as redelivered", twice[0]))
    }

    fn delivered_after_rollback(&self) -> Option<String> {
        (self.mode == PublishMode::RolledBack && !self.arrivals.is_empty())
            .then(|| "message was delivered although its transaction was rolled back".to_owned())
    }

    /// Reports a violation if a publish took effect only in part. This is the case if the message is missing from a
    /// queue, even though it reached another queue or another message from its transaction was delivered.
    fn left_behind(&self, messages: &Messages<'_, '_>) -> Option<String> {
        let queue = self.route.queues().iter().find(|queue| self.first_from(queue).is_none())?;
        let Call::Amqp(AmqpCall::Publish { messages: together, .. }) = self.publish.call else { return None };
        let another_came = self.mode == PublishMode::Committed
            && self.recall.is_none()
            && together.iter().any(|(number, _)| !messages[number].arrivals.is_empty());
        (another_came || !self.arrivals.is_empty())
            .then(|| format!("message never arrived from {queue}, but part of its transaction or fan-out did"))
    }
}

/// Checks that messages published on one connection reach each consumer connection in order, ignoring redeliveries.
/// Message numbers increase in publish order. Each partition has its own order.
fn out_of_order(facts: &Facts<'_>, messages: &Messages<'_, '_>) -> Vec<Violation> {
    let mut latest = BTreeMap::new();
    let mut violations = Vec::new();
    for message in messages.values().filter(|message| message.route == Route::Direct) {
        for arrival in message.arrivals.iter().filter(|arrival| arrival.queue == WORK && !arrival.redelivered) {
            let before = latest.insert(
                (message.connection, arrival.connection, facts.partition_of_id(&message.id)),
                arrival.call.index,
            );
            if let Some(before) = before.filter(|before| *before > arrival.call.index) {
                let reason = format!("message overtook an earlier message, which arrived in event {before}");
                violations.push(message.violation(Invariant::Order, &reason));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests;
