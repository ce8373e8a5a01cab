//! Keeps the topology of all partitions equal.
//!
//! Partition 0 decides each change and numbers it. The other partitions apply the changes in that order, however often
//! and by whomever they are relayed. Every partition keeps the latest changes, because a restore can leave any of them
//! behind, including partition 0.

use super::error::ApplyResult;
use super::step::Step;
use crate::command::{Command, ConfirmTopologyChanges, TopologyChange};
use crate::limits::TOPOLOGY_CHANGES_MAX;
use crate::refusal::Refusal;
use crate::reply::{CalendarOutcome, Reply};
use crate::store::{Store, StoreResult, Table, WriteExt as _, key};

/// Applies a command in partition 0 with `handle`, and stores it for the other partitions unless it had no effect.
pub fn decide<'a, S: Store>(
    step: &mut Step<'a, S>,
    command: Command,
    handle: impl FnOnce(&mut Step<'a, S>, Command) -> ApplyResult,
) -> ApplyResult {
    let meta = step.meta.row();
    if meta.topology_applied - meta.topology_confirmed >= TOPOLOGY_CHANGES_MAX {
        return Err(Refusal::TooManyTopologyChanges { limit: TOPOLOGY_CHANGES_MAX }.into());
    }
    let number = meta.topology_applied + 1;
    let change = TopologyChange { number, last_queue: meta.last_queue, command: Some(command.clone()) };

    let reply = handle(step, command)?;
    // Redeclaring a delayed exchange creates its holding queue again, which the reply does not show.
    let has_created_queue = step.meta.row().last_queue != change.last_queue;
    if has_created_queue || !is_without_effect(&reply) {
        record(step, &change)?;
    }
    Ok(reply)
}

/// Applies a change that has been decided with `handle`, if it is the next one.
///
/// If it is refused here, it stays the next one. Skipping it would make the partitions differ for good, and nothing would
/// say so.
pub fn replay<'a, S: Store>(
    step: &mut Step<'a, S>,
    change: TopologyChange,
    handle: impl FnOnce(&mut Step<'a, S>, Command) -> ApplyResult,
) -> ApplyResult {
    let Some(partition) = step.meta.partition() else { return Ok(Reply::Done) };
    let is_next = change.number == step.meta.row().topology_applied + 1;
    let Some(command) = change.command.clone().filter(|command| is_next && command.changes_topology()) else {
        return Ok(Reply::Done);
    };

    let last_queue = step.meta.row().last_queue;
    if partition.index == 0 {
        // It made this change from the same state, and its IDs have only advanced because of the restore.
        step.meta.rewind_queue_ids(change.last_queue);
    } else {
        step.meta.skip_queue_ids(change.last_queue);
    }

    // The usage differs among partitions, because it includes their schedules and their deleted queues.
    step.quotas.are_waived = true;
    let reply = handle(step, command);
    step.quotas.are_waived = false;
    step.meta.skip_queue_ids(last_queue);

    let reply = reply?;
    if !matches!(reply, Reply::Refused(_)) {
        record(step, &change)?;
    }
    Ok(reply)
}

/// Records which changes all partitions have applied.
pub fn confirm(step: &mut Step<'_, impl Store>, command: ConfirmTopologyChanges) -> Reply {
    let meta = step.meta.row();
    let through = command.through.min(meta.topology_applied);
    if meta.partition.is_some() && through > meta.topology_confirmed {
        step.meta.set_topology_confirmed(through);
    }
    Reply::Done
}

/// Returns whether a command only compares a declaration with an existing object. Any partition can answer that, so that
/// applications can start while partition 0 is unavailable.
pub fn is_redeclaration(step: &Step<'_, impl Store>, command: &Command) -> bool {
    match command {
        Command::DeclareQueue(declare) => {
            step.queues.find(&declare.queue).is_some_and(|queue| declare.version <= queue.version())
        }
        Command::DeclareExchange(declare) => step.topology.declaration(&declare.exchange).is_some_and(|existing| {
            !existing.routes_when_due || step.queues.holding_queue(&declare.exchange).is_some()
        }),
        Command::Bind(binding) => {
            let bound = step.topology.resolve(step.queues, binding.clone());
            bound.is_ok_and(|bound| step.topology.binding_ids(&bound.binding).next().is_some())
        }
        Command::DeclareCalendar(declare) => {
            let stored = step.calendars.by_name().get(&declare.calendar);
            stored.is_some_and(|stored| declare.version <= stored.record.version)
        }
        _ => false,
    }
}

/// Stores a change that has been applied, in place of the oldest one.
fn record(step: &mut Step<'_, impl Store>, change: &TopologyChange) -> StoreResult<()> {
    step.store.put_record(Table::TopologyChanges, &key::id(change.number), change);
    step.meta.set_topology_applied(change.number);

    let oldest = change.number.saturating_sub(TOPOLOGY_CHANGES_MAX);
    step.store.delete_if_present(Table::TopologyChanges, &key::id(oldest)).map(drop)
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
