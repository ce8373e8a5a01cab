//! Routes published messages to queues and enforces the fan-out limits and the recall permission.

use std::collections::BTreeSet;

use crate::apply::message::targets::{Routes, Targets};
use crate::apply::step::Step;
use crate::command::{Due, OnConflict, PublishMessage, keys_bytes};
use crate::limits::{COPIED_BYTES_MAX, COPIES_MAX, NARROW_QUEUES_MAX, ROUTING_COST_MAX, TARGETS_MAX, WIDE_COPIES_MAX};
use crate::refusal::Refusal;
use crate::state::held::pending_delay_ms;
use crate::store::Store;

/// The destination queues of a message.
#[derive(Debug)]
pub(crate) enum Route {
    /// The queue named by the routing key.
    Named(u64),
    /// The queues selected by an exchange.
    Found(Targets),
    /// The exchange's holding queue, where the message waits until it is due.
    Held(u64),
}

impl Route {
    fn len(&self) -> usize {
        match self {
            Route::Named(_) | Route::Held(_) => 1,
            Route::Found(targets) => targets.queues.len(),
        }
    }

    /// Returns the queue IDs in ascending order.
    pub fn queues(&self) -> impl Iterator<Item = u64> {
        let (named, found) = match self {
            Route::Named(id) | Route::Held(id) => (Some(*id), None),
            Route::Found(targets) => (None, Some(&targets.queues)),
        };
        named.into_iter().chain(found.into_iter().flatten().copied())
    }
}

/// Routes all messages of a command without storing any of them.
pub fn all(step: &mut Step<'_, impl Store>, messages: &[PublishMessage]) -> Result<Vec<Route>, Refusal> {
    let state = Routes { queues: step.queues, topology: step.topology };
    let resolver = Resolver { state, now_ms: step.clock.now_ms() };
    let mut budget = ROUTING_COST_MAX;
    let routes: Result<Vec<Route>, _> = messages.iter().map(|message| resolver.route(message, &mut budget)).collect();
    step.budget.routing = step.budget.routing.saturating_add(ROUTING_COST_MAX - budget);
    let routes = routes?;
    let copies = routes.iter().map(Route::len).sum();
    if copies > COPIES_MAX {
        return Err(Refusal::TooManyCopies { copies, limit: COPIES_MAX });
    }
    if copies > WIDE_COPIES_MAX && are_wide(&routes) {
        return Err(Refusal::TooManyCopies { copies, limit: WIDE_COPIES_MAX });
    }
    let mut additional = 0;
    let mut bytes = 0;
    for (message, route) in messages.iter().zip(&routes).filter(|(_, route)| route.len() > 1) {
        additional += route.len() - 1;
        let keys = message.stored_keys();
        bytes += (route.len() - 1) * (message.content.copy_bytes() + keys_bytes(keys));
    }
    if bytes > COPIED_BYTES_MAX {
        return Err(Refusal::TooMuchCopying { bytes, limit: COPIED_BYTES_MAX });
    }
    check_recall(step, messages, &routes)?;
    step.budget.charge_copies(additional, bytes);
    Ok(routes)
}

/// Refuses a conflict action that could apply nowhere, because its publisher lacks the recall permission on every queue
/// that the message reaches. One such queue is not enough, or any subscriber could block the publisher by binding it.
fn check_recall(step: &mut Step<'_, impl Store>, messages: &[PublishMessage], routes: &[Route]) -> Result<(), Refusal> {
    for (message, route) in messages.iter().zip(routes) {
        let pattern = message.recall_pattern.as_deref();
        if pattern.is_none() || !message.on_conflict.is_some_and(OnConflict::needs_recall) {
            continue;
        }
        let mut reached: Vec<u64> = route.queues().collect();
        // Even a message that is already due conflicts with those that its exchange holds.
        if step.topology.declaration(&message.exchange).is_some_and(|exchange| exchange.routes_when_due) {
            reached.extend(step.queues.holding_queue(&message.exchange));
        }
        let is_allowed = reached.iter().any(|&id| step.recall_patterns.allows(pattern, &step.queues[id].name));
        if !is_allowed && let Some(&id) = reached.first() {
            return Err(Refusal::RecallDenied { queue: step.queues[id].name.clone() });
        }
    }
    Ok(())
}

/// Returns whether the routes reach more than [`NARROW_QUEUES_MAX`] distinct queues in total.
fn are_wide(routes: &[Route]) -> bool {
    let mut reached = BTreeSet::new();
    routes.iter().flat_map(Route::queues).any(|id| reached.insert(id) && reached.len() > NARROW_QUEUES_MAX)
}

/// A resolver that maps a message's exchange and routing keys to queues.
pub(crate) struct Resolver<'a> {
    pub state: Routes<'a>,
    pub now_ms: u64,
}

impl Resolver<'_> {
    /// Returns the message's destination, and subtracts the routing cost from `budget`.
    pub fn route(&self, message: &PublishMessage, budget: &mut usize) -> Result<Route, Refusal> {
        let route = match message.routing_override.as_deref() {
            None if message.exchange.is_empty() => self.queue_named(message, &message.routing_key)?,
            None => self.route_by(message, &[&message.routing_key], budget)?,
            Some(routing_override) if !routing_override.queue.is_empty() => {
                self.queues_named(message, &[&routing_override.queue])?
            }
            Some(routing_override) => {
                let additional = routing_override.additional_keys.iter().map(String::as_str);
                let keys: Vec<&str> = std::iter::once(message.routing_key.as_str()).chain(additional).collect();
                if message.exchange.is_empty() {
                    self.queues_named(message, &keys)?
                } else {
                    self.route_by(message, &keys, budget)?
                }
            }
        };
        if route.len() > TARGETS_MAX {
            return Err(Refusal::TooManyTargets { limit: TARGETS_MAX });
        }
        if route.len() == 0 && message.mandatory && !message.independent {
            let PublishMessage { exchange, routing_key, .. } = message;
            return Err(Refusal::Unroutable { exchange: exchange.clone(), routing_key: routing_key.clone() });
        }
        Ok(route)
    }

    fn route_by(&self, message: &PublishMessage, keys: &[&str], budget: &mut usize) -> Result<Route, Refusal> {
        if let Some(exchange) = self.state.topology.declaration(&message.exchange) {
            if exchange.internal {
                return Err(Refusal::ExchangeIsInternal { exchange: message.exchange.clone() });
            }
            // A message with `x-delay` is held by ordinary routing, until the later of its two due times.
            if exchange.routes_when_due
                && Due::requested_by(message).resolve(self.now_ms, 0) > self.now_ms
                && pending_delay_ms(&message.content).is_none()
                && let Some(queue_id) = self.state.queues.holding_queue(&message.exchange)
            {
                return Ok(Route::Held(queue_id));
            }
        }
        match self.state.find(&message.exchange, keys, &message.content, budget) {
            Err(Refusal::ExchangeNotFound { .. }) if message.independent => Ok(Route::Found(Targets::default())),
            Ok(targets) if message.was_held && targets.queues.is_empty() => {
                Ok(self.state.queues.holding_queue(&message.exchange).map_or(Route::Found(targets), Route::Held))
            }
            found => Ok(Route::Found(found?)),
        }
    }

    fn queues_named(&self, message: &PublishMessage, names: &[&str]) -> Result<Route, Refusal> {
        let mut found = BTreeSet::new();
        for name in names {
            found.extend(self.queue_named(message, name)?.queues());
        }
        Ok(Route::Found(found.into()))
    }

    fn queue_named(&self, message: &PublishMessage, queue: &str) -> Result<Route, Refusal> {
        match self.state.queues.resolve_target(queue) {
            Err(_) if message.independent => Ok(Route::Found(Targets::default())),
            found => found.map(Route::Named),
        }
    }
}
