//! Keeps the topology of all partitions equal.
//!
//! Partition 0 decides each change and numbers it. The other partitions apply the changes in that order, however often
//! and by whomever they are relayed.

use super::error::ApplyResult;
use super::step::Step;
use crate::command::{Command, TopologyChange, TrimTopologyChanges};
use crate::limits::TOPOLOGY_CHANGES_MAX;
use crate::refusal::Refusal;
use crate::reply::{CalendarOutcome, Reply};
use crate::store::{Store, Table, WriteExt as _, key};

/// Applies a command in partition 0 with `handle`, and stores it for the other partitions unless it had no effect.
pub fn decide<'a, S: Store>(
    step: &mut Step<'a, S>,
    command: Command,
    handle: impl FnOnce(&mut Step<'a, S>, Command) -> ApplyResult,
) -> ApplyResult {
    let meta = step.meta.row();
    if meta.topology_applied - meta.topology_trimmed >= TOPOLOGY_CHANGES_MAX {
        return Err(Refusal::TooManyTopologyChanges { limit: TOPOLOGY_CHANGES_MAX }.into());
    }
    let number = meta.topology_applied + 1;
    let change = TopologyChange { number, last_queue: meta.last_queue, command: Some(command.clone()) };

    let reply = handle(step, command)?;
    // Redeclaring a delayed exchange creates its holding queue again, which the reply does not show.
    let has_created_queue = step.meta.row().last_queue != change.last_queue;
    if has_created_queue || !is_without_effect(&reply) {
        step.store.put_record(Table::TopologyChanges, &key::id(number), &change);
        step.meta.set_topology_applied(number);
    }
    Ok(reply)
}

/// Applies a change in another partition with `handle`, if it is the next one.
///
/// If it is refused here, as for a user's quota, it stays the next one. Skipping it would make the partitions differ for
/// good, and nothing would say so.
pub fn replay<'a, S: Store>(
    step: &mut Step<'a, S>,
    change: TopologyChange,
    handle: impl FnOnce(&mut Step<'a, S>, Command) -> ApplyResult,
) -> ApplyResult {
    let follows = step.meta.partition().is_some_and(|partition| partition.index != 0);
    let is_next = follows && change.number == step.meta.row().topology_applied + 1;
    let Some(command) = change.command.filter(|command| is_next && command.changes_topology()) else {
        return Ok(Reply::Done);
    };

    step.meta.skip_queue_ids(change.last_queue);
    let reply = handle(step, command)?;
    if !matches!(reply, Reply::Refused(_)) {
        step.meta.set_topology_applied(change.number);
    }
    Ok(reply)
}

/// Deletes the changes that all partitions have applied.
pub fn trim(step: &mut Step<'_, impl Store>, command: TrimTopologyChanges) -> Reply {
    let meta = step.meta.row();
    let through = command.through.min(meta.topology_applied);
    if meta.partition.is_some_and(|partition| partition.index == 0) && through > meta.topology_trimmed {
        for number in meta.topology_trimmed + 1..=through {
            step.store.delete(Table::TopologyChanges, &key::id(number));
        }
        step.meta.set_topology_trimmed(through);
    }
    Reply::Done
}

/// Returns whether a reply means that nothing changed. Applications repeat their declarations whenever they start, which
/// must work while a partition is unavailable.
fn is_without_effect(reply: &Reply) -> bool {
    matches!(
        reply,
        Reply::Refused(_)
            | Reply::DeclarationForbidden(_)
            | Reply::QueueDeclared { created: false }
            | Reply::QueueSuperseded { .. }
            | Reply::ExchangeDeclared { created: false }
            | Reply::Bound { created: false }
            | Reply::Unbound { existed: false }
            | Reply::CalendarDeclared(CalendarOutcome::Unchanged | CalendarOutcome::Superseded { .. })
    )
}
