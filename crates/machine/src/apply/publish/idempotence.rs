//! Idempotent producers: a command takes effect only once, even if it is retried.

use super::accept;
use crate::apply::error::{ApplyError, ApplyResult};
use crate::apply::step::Step;
use crate::command::{ProducerSequence, split_producer_id};
use crate::record::ProducerRecord;
use crate::refusal::Refusal;
use crate::reply::{PublishResult, Reply};
use crate::state::{Counter, Producers, Queues, Sequenced};
use crate::store::{Store, StoreRead};

/// Runs `handler` and stores its reply. If the command is a retry, returns the stored reply instead.
///
/// `is_other_kind` must return `true` for a reply that belongs to a different type of command. Such a reply means that
/// the producer reused a sequence number, so the command is rejected.
pub fn once<'a, S: Store>(
    step: &mut Step<'a, S>,
    producer: Option<ProducerSequence>,
    is_other_kind: fn(&Reply) -> bool,
    handler: impl FnOnce(&mut Step<'a, S>) -> ApplyResult,
) -> ApplyResult {
    let Some(producer) = producer else { return handler(step) };
    let (before, skipped_through) =
        match step.producers.check(step.store, step.meta, step.clock, &producer, is_other_kind)? {
            Sequenced::Next(row) => (row, row.map_or(0, |row| row.skipped_through)),
            Sequenced::Resumed(row) => {
                if let Some(row) = &row {
                    Producers::delete_replies(step.store, step.meta, &producer.producer_id, row)?;
                }
                (row, producer.sequence - 1)
            }
            Sequenced::Answered(reply) => return refresh_duplicates(step.store, step.queues, reply),
        };
    step.producers.positions.check(step.quotas, &producer)?;
    let reply = handler(step).or_else(ApplyError::into_reply)?;
    step.producers.positions.record(step.store, step.quotas, &producer, matches!(reply, Reply::Refused(_)));
    let last_seen_ms = step.clock.elapsed_ms();
    let number = match before {
        Some(row) if !step.meta.is_producer_rewound(row.number, step.clock) => row.number,
        _ => step.meta.next(Counter::Producer),
    };
    if before.is_none() && producer.position.is_empty() {
        Producers::arm_idle_timer(step.store, step.timers, &producer.producer_id, number, last_seen_ms);
    }
    if let Some(before) = before {
        let retained = ProducerRecord { skipped_through, ..before };
        Producers::trim(step.store, step.meta, (&producer.producer_id, &retained), producer.sequence)?;
    }
    let row = ProducerRecord { last_seen_ms, number, skipped_through, ..ProducerRecord::default() };
    step.producers.record(step.store, producer, row, &reply);
    Ok(reply)
}

/// Deletes a durable producer.
pub fn delete_producer(step: &mut Step<'_, impl Store>, id: &str) -> ApplyResult {
    if !step.producers.delete(step.store, step.meta, step.quotas, id)? {
        return Err(Refusal::ProducerNotFound { producer_id: split_producer_id(id).1.to_owned() }.into());
    }
    Ok(Reply::Done)
}

/// Refreshes a stored reply before it is resent. Each result that reports a duplicate is updated with the current state
/// of the original message.
fn refresh_duplicates(store: &impl StoreRead, queues: &Queues, mut reply: Reply) -> ApplyResult {
    let Reply::Published { results, .. } = &mut reply else { return Ok(reply) };
    for result in results {
        let PublishResult::Routed(copies) = result else { continue };
        for copy in copies.iter_mut().filter(|copy| copy.first.is_some()) {
            let Some(queue) = queues.find(&copy.queue) else { continue };
            copy.first = Some(accept::original_state(store, queue, copy.sequence)?);
        }
    }
    Ok(reply)
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::command::{Command, DeclareQueue, Publish, PublishMessage, QueueSettings, scoped_to_user};
    use crate::{Machine, MemoryStore};

    #[test]
    fn producer_sequences_are_scoped_to_users() {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        let mut run = |command: Command| machine.apply(&mut store, 1, vec![command]).unwrap().replies.remove(0);
        run(Command::DeclareQueue(DeclareQueue {
            queue: "q".into(),
            settings: QueueSettings::default(),
            ..Default::default()
        }));
        let publish = |sequence| {
            let producer = Some(ProducerSequence { producer_id: "orders".into(), sequence, ..Default::default() });
            Command::Publish(Publish {
                messages: vec![PublishMessage { routing_key: "q".into(), ..PublishMessage::default() }],
                producer,
            })
        };
        let stored = |reply: &Reply| match reply {
            Reply::Published { results, duplicate, .. } => (results.clone(), *duplicate),
            other => panic!("{other:?}"),
        };
        for user in ["", "ada", "eve"] {
            assert!(!stored(&run(publish(1).scoped_to_user(user))).1, "{user}");
        }
        let (second, _) = stored(&run(publish(2).scoped_to_user("ada")));
        assert_eq!(stored(&run(publish(2).scoped_to_user("ada"))), (second.clone(), true));
        let (others, is_repeated) = stored(&run(publish(2).scoped_to_user("eve")));
        assert!(!is_repeated && others != second, "another user's sequence number must not count as a retry");
        let gap = Refusal::SequenceGap { producer_id: "orders".into(), expected: 3, got: 7 };
        assert_eq!(run(publish(7).scoped_to_user("ada")), Reply::Refused(gap));
        assert_eq!(machine.producer(&store, &scoped_to_user("ada", "orders")).unwrap().unwrap().last_sequence, 2);
    }
}
