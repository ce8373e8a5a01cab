//! Handlers that create and delete exchanges and bindings. They also manage the queue that holds an exchange's delayed
//! messages.

use std::collections::BTreeSet;

use super::declare_queue;
use super::declare_queue::declarations_conflict;
use super::policy;
use crate::apply::error::ApplyResult;
use crate::apply::step::Step;
use crate::command::{
    Binding, DeclareExchange, DeclareQueue, DeleteExchange, ExchangeKind, QueueSettings, holding_queue,
};
use crate::limits::{DEDUPE_WINDOW_MS_DEFAULT, HOLDING_QUEUE_IDLE_MS, LEASE_TIMEOUT_MS_DEFAULT};
use crate::record::{ExchangeRecord, QueueKind};
use crate::refusal::Refusal;
use crate::reply::Reply;
use crate::routing::{Destination, parse_weight};
use crate::state::{Counter, Exchange, Resource};
use crate::store::{Store, Table, WriteExt, key};

/// Creates an exchange. If the exchange already exists, checks that its settings match.
pub fn declare(step: &mut Step<'_, impl Store>, command: DeclareExchange) -> ApplyResult {
    if let Some(existing) = step.topology.declaration(&command.exchange) {
        if let Some(field) = first_difference(existing, &command) {
            return Err(Refusal::ExchangeDiffers { exchange: command.exchange, field }.into());
        }
        if existing.routes_when_due && command.routes_when_due {
            ensure_holding_queue(step, &command)?;
        }
        return Ok(Reply::ExchangeDeclared { created: false });
    }
    let account = step.quotas.account(&command.owner);
    step.quotas.check(&account, Resource::Exchanges, 1)?;
    if command.routes_when_due {
        ensure_holding_queue(step, &command)?;
    }
    let id = step.meta.next(Counter::Exchange);
    let row = ExchangeRecord { declaration: command, created_at_ms: step.clock.now_ms(), ..Default::default() };
    step.store.put_record(Table::Exchanges, &key::id(id), &row);
    step.topology.add_exchange(step.quotas, id, row);
    policy::apply_to_exchange(step, id);
    Ok(Reply::ExchangeDeclared { created: true })
}

/// Returns the name of the first setting that conflicts with the existing exchange. Only `kind`, `alternate` and
/// `declared_with` have to match.
pub(crate) fn first_difference(existing: &DeclareExchange, requested: &DeclareExchange) -> Option<&'static str> {
    let differences = [
        ("kind", existing.kind != requested.kind),
        ("alternate", existing.alternate != requested.alternate),
        ("declared_with", declarations_conflict(&existing.declared_with, &requested.declared_with)),
    ];
    differences.into_iter().find_map(|(field, differs)| differs.then_some(field))
}

fn ensure_holding_queue(step: &mut Step<'_, impl Store>, exchange: &DeclareExchange) -> ApplyResult<()> {
    if let Some(id) = step.queues.holding_queue(&exchange.exchange) {
        step.queues.modify(id).set_idle_ttl(step.store, step.timers, step.clock, 0);
        return Ok(());
    }
    let queue = holding_queue(&exchange.exchange);
    let settings = QueueSettings {
        lease_timeout_ms: LEASE_TIMEOUT_MS_DEFAULT,
        dedupe_window_ms: DEDUPE_WINDOW_MS_DEFAULT,
        ..QueueSettings::default()
    };
    let command = DeclareQueue { queue, settings, owner: exchange.owner.clone(), ..Default::default() };
    declare_queue::create(step, command, QueueKind::Holding).map(drop)
}

/// Deletes an exchange and all of its incoming and outgoing bindings.
pub fn delete(step: &mut Step<'_, impl Store>, command: DeleteExchange) -> ApplyResult {
    let id = step.topology.resolve_exchange(&command.exchange)?;
    let bindings = step.topology.exchange(id).map_or(0, |exchange| exchange.bindings.len() as u64);
    if command.if_unused && bindings > 0 {
        return Err(Refusal::ExchangeInUse { exchange: command.exchange, bindings }.into());
    }
    if command.if_empty
        && let Some(queue_id) = step.queues.holding_queue(&command.exchange)
    {
        let queue = &step.queues[queue_id];
        let messages = queue.message_count();
        if messages > 0 {
            return Err(Refusal::QueueNotEmpty { queue: queue.name.clone(), messages }.into());
        }
    }
    remove_bindings(step, step.topology.bindings_touching(Destination::Exchange(id)));
    remove_exchange(step, id);
    Ok(Reply::Done)
}

/// Removes an exchange, unless it has already been auto-deleted. The queue that holds the exchange's delayed messages
/// is kept until it is empty, so that those messages can still be routed if the exchange is redeclared.
///
/// Partitions keep it until it is deleted. They would empty it at different times, and then differ in their queues.
fn remove_exchange(step: &mut Step<'_, impl Store>, id: u64) {
    if let Some(Exchange { record, .. }) = step.topology.remove_exchange(step.store, step.quotas, id)
        && record.declaration.routes_when_due
        && step.meta.partition().is_none()
        && let Some(queue_id) = step.queues.holding_queue(&record.declaration.exchange)
    {
        step.queues.modify(queue_id).set_idle_ttl(step.store, step.timers, step.clock, HOLDING_QUEUE_IDLE_MS);
    }
}

/// Removes the given bindings. An auto-delete exchange that loses its last binding is removed too, along with any
/// bindings that point to that exchange.
pub fn remove_bindings(step: &mut Step<'_, impl Store>, mut ids: BTreeSet<u64>) {
    while let Some(id) = ids.pop_first() {
        let Some(source) = step.topology.remove_binding(step.store, step.quotas, id) else { continue };
        ids.extend(step.topology.bindings_touching(Destination::Exchange(source)));
        remove_exchange(step, source);
    }
}

/// Adds a binding if it does not already exist.
pub fn bind(step: &mut Step<'_, impl Store>, binding: Binding) -> ApplyResult {
    let bound = step.topology.resolve(step.queues, binding)?;
    if step.topology.binding_ids(&bound.binding).next().is_some() {
        return Ok(Reply::Bound { created: false });
    }
    if let Some(exchange) = step.topology.exchange(bound.source) {
        if exchange.record.declaration.kind() == ExchangeKind::ConsistentHash
            && parse_weight(&bound.binding.routing_key).is_none()
        {
            let Binding { exchange, routing_key, .. } = bound.binding;
            return Err(Refusal::InvalidWeight { exchange, routing_key, limit: u32::MAX }.into());
        }
        step.quotas.check(&exchange.owner, Resource::Bindings, 1)?;
        step.quotas.check_growth(&exchange.owner, Resource::DefinitionBytes, 0, bound.binding.memory_bytes())?;
    }
    let id = step.meta.next(Counter::Binding);
    step.store.put_record(Table::Bindings, &key::id(id), &bound.binding);
    step.topology.add_binding(step.quotas, id, bound);
    Ok(Reply::Bound { created: true })
}

/// Removes a binding if it exists.
pub fn unbind(step: &mut Step<'_, impl Store>, binding: Binding) -> ApplyResult {
    let bound = step.topology.resolve(step.queues, binding)?;
    let ids: BTreeSet<u64> = step.topology.binding_ids(&bound.binding).collect();
    let existed = !ids.is_empty();
    remove_bindings(step, ids);
    Ok(Reply::Unbound { existed })
}
