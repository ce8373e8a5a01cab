//! Handlers for publishes and transactions.

pub(crate) mod pushable;
pub(crate) mod route;
pub(crate) mod accept;
pub(crate) mod idempotence;
mod transaction;

use super::error::ApplyResult;
use super::step::Step;
use crate::command::{Publish, Transact};
use crate::refusal::Refusal;
use crate::reply::Reply;
use crate::store::Store;
use accept::Limits;

/// Stores a command's messages. Idempotent if the command has a producer sequence number.
pub fn publish(step: &mut Step<'_, impl Store>, command: Publish) -> ApplyResult {
    let checked = pushable::check(step, &command.messages);
    let reply = idempotence::once(step, command.producer, is_mutation_reply, |step| {
        checked.clone()?;
        let results = accept::all(step, command.messages, Limits::Enforce)?;
        Ok(Reply::Published { results, duplicate: false })
    })?;
    // Like a validation error, this comes before a reused sequence number, with which the outbox tests its rows.
    match (reply, checked) {
        (Reply::Refused(Refusal::SequenceReused { .. }), Err(refusal)) => Ok(Reply::Refused(refusal)),
        (reply, _) => Ok(reply),
    }
}

/// Acknowledges leases and stores messages atomically. Idempotent if the command has a producer sequence number.
pub fn transact(step: &mut Step<'_, impl Store>, Transact { acks, publish }: Transact) -> ApplyResult {
    idempotence::once(step, publish.producer, is_mutation_reply, |step| {
        pushable::check(step, &publish.messages)?;
        let results = transaction::run(step, &acks, publish.messages)?;
        Ok(Reply::Published { results, duplicate: false })
    })
}

fn is_mutation_reply(reply: &Reply) -> bool {
    matches!(reply, Reply::Mutated { .. })
}
