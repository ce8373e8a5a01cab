//! Handlers for publishes and transactions.

mod pushable;
pub(crate) mod route;
pub(crate) mod accept;
pub(crate) mod idempotence;
mod transaction;

use super::error::ApplyResult;
use super::step::Step;
use crate::command::{Publish, Transact};
use crate::reply::Reply;
use crate::store::Store;
use accept::Limits;

/// Stores a command's messages. Idempotent if the command has a producer sequence number.
pub fn publish(step: &mut Step<'_, impl Store>, command: Publish) -> ApplyResult {
    idempotence::once(step, command.producer, is_mutation_reply, |step| {
        let results = accept::all(step, command.messages, Limits::Enforce)?;
        Ok(Reply::Published { results, duplicate: false })
    })
}

/// Acknowledges leases and stores messages atomically. Idempotent if the command has a producer sequence number.
pub fn transact(step: &mut Step<'_, impl Store>, Transact { acks, publish }: Transact) -> ApplyResult {
    idempotence::once(step, publish.producer, is_mutation_reply, |step| {
        let results = transaction::run(step, &acks, publish.messages)?;
        Ok(Reply::Published { results, duplicate: false })
    })
}

fn is_mutation_reply(reply: &Reply) -> bool {
    matches!(reply, Reply::Mutated { .. })
}
