//! Handlers for publishes and transactions.

pub(crate) mod pushable;
pub(crate) mod route;
mod due_times;
pub(crate) mod accept;
pub(crate) mod idempotence;
mod transaction;

use super::error::{ApplyError, ApplyResult};
use super::step::Step;
use crate::command::{Publish, PublishMessage, Transact};
use crate::refusal::Refusal;
use crate::reply::Reply;
use crate::store::Store;
use accept::Limits;
use due_times::DueTimes;

/// Stores a command's messages. Idempotent if the command has a producer sequence number.
pub fn publish(step: &mut Step<'_, impl Store>, mut command: Publish) -> ApplyResult {
    let (due_times, checked) = match prepare(step, &mut command.messages) {
        Ok(due_times) => (due_times, Ok(())),
        Err(ApplyError::Refused(refusal)) => (DueTimes::default(), Err(refusal)),
        Err(error) => return Err(error),
    };
    let reply = idempotence::once(step, command.producer, is_mutation_reply, |step| {
        checked.clone()?;
        let results = accept::all(step, command.messages, Limits::Enforce)?;
        let due_times_ms = due_times.report(step, &results)?;
        Ok(Reply::Published { results, due_times_ms, duplicate: false })
    })?;
    // Like a validation error, this comes before a reused sequence number, with which the outbox tests its rows.
    match (reply, checked) {
        (Reply::Refused(Refusal::SequenceReused { .. }), Err(refusal)) => Ok(Reply::Refused(refusal)),
        (reply, _) => Ok(reply),
    }
}

/// Acknowledges leases and stores messages atomically. Idempotent if the command has a producer sequence number.
pub fn transact(step: &mut Step<'_, impl Store>, Transact { acks, mut publish }: Transact) -> ApplyResult {
    idempotence::once(step, publish.producer, is_mutation_reply, |step| {
        let due_times = prepare(step, &mut publish.messages)?;
        let results = transaction::run(step, &acks, publish.messages)?;
        let due_times_ms = due_times.report(step, &results)?;
        Ok(Reply::Published { results, due_times_ms, duplicate: false })
    })
}

/// Applies the calendars of messages, and checks that their queues can deliver them.
#[inline]
fn prepare(step: &mut Step<'_, impl Store>, messages: &mut [PublishMessage]) -> ApplyResult<DueTimes> {
    let due_times = DueTimes::compute(step, messages)?;
    pushable::check(step, messages)?;
    Ok(due_times)
}

fn is_mutation_reply(reply: &Reply) -> bool {
    matches!(reply, Reply::Mutated { .. })
}
