//! Refuses a message that reaches only push queues, none of which could ever send it.
//!
//! One such queue is not enough, or any subscriber could block the publisher by binding it. Its copy fails instead.

use super::route::Resolver;
use crate::apply::message::targets::Routes;
use crate::apply::step::Step;
use crate::command::{PublishMessage, PushRequest, has_push_headers, is_http_header_value, push_headers_apply};
use crate::limits::ROUTING_COST_MAX;
use crate::record::QueueKind;
use crate::refusal::Refusal;
use crate::state::Queue;
use crate::store::Store;

/// Checks messages against the queues that they would reach. Routing errors are left to the publish, because a
/// schedule's queue or exchange need not exist yet.
pub fn check(step: &mut Step<'_, impl Store>, messages: &[PublishMessage]) -> Result<(), Refusal> {
    if step.queues.pushed().is_empty() {
        return Ok(());
    }
    let state = Routes { queues: step.queues, topology: step.topology };
    let resolver = Resolver { state, now_ms: step.clock.now_ms() };
    let mut budget = ROUTING_COST_MAX;
    let checked = messages.iter().try_for_each(|message| check_message(&resolver, message, &mut budget));
    step.budget.routing = step.budget.routing.saturating_add(ROUTING_COST_MAX - budget);
    checked
}

fn check_message(resolver: &Resolver<'_>, message: &PublishMessage, budget: &mut usize) -> Result<(), Refusal> {
    let content = &message.content;
    if !has_push_headers(&content.headers) && is_http_header_value(&content.content_type) {
        return Ok(());
    }
    let parsed = PushRequest::parse(&content.headers);
    let plain = Ok(PushRequest::default());
    let mut refusal = None;
    for queue in destinations(resolver, message, budget).unwrap_or_default() {
        let Some(push) = &queue.settings().push else { return Ok(()) };
        let request = if push_headers_apply(&content.headers, &queue.name) { &parsed } else { &plain };
        let checked =
            request.as_ref().map_err(Clone::clone).and_then(|it| it.check(push.rules(), &content.content_type));
        let Err(problem) = checked else { return Ok(()) };
        refusal.get_or_insert_with(|| Refusal::Unpushable { queue: queue.name.clone(), problem });
    }
    refusal.map_or(Ok(()), Err)
}

/// Returns the queues that would deliver a message. If a delayed exchange will hold it, the current bindings stand in
/// for those at its due time.
fn destinations<'a>(
    resolver: &Resolver<'a>,
    message: &PublishMessage,
    budget: &mut usize,
) -> Result<Vec<&'a Queue>, Refusal> {
    let Routes { queues, topology } = resolver.state;
    let is_holding = |id: &u64| queues[*id].kind() == QueueKind::Holding;
    let mut reached: Vec<u64> = resolver.route(message, budget)?.queues().collect();
    if reached.iter().any(is_holding) {
        let additional = message.stored_keys().iter().map(String::as_str);
        let keys: Vec<&str> = std::iter::once(message.routing_key.as_str()).chain(additional).collect();
        reached.extend(topology.route(&message.exchange, &keys, (&message.content).into(), budget, |_: &str| None)?);
    }
    Ok(reached.into_iter().filter(|id| !is_holding(id)).map(|id| &queues[id]).collect())
}
