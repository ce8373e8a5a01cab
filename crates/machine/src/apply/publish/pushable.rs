//! Refuses a message that a push queue on its route could never send.

use crate::apply::message::targets::Routes;
use crate::command::{
    PublishMessage, PushRequest, Unpushable, has_push_headers, is_http_header_value, push_headers_apply,
};
use crate::record::QueueKind;
use crate::refusal::Refusal;

/// Checks a message against the push queues among `queues`, to which it was routed. If a delayed exchange will hold it,
/// the current bindings stand in for those at its due time, and their cost is subtracted from `budget`.
pub fn check(
    state: &Routes<'_>,
    message: &PublishMessage,
    queues: impl Iterator<Item = u64>,
    budget: &mut usize,
) -> Result<(), Refusal> {
    let content = &message.content;
    if state.queues.pushed().is_empty()
        || !has_push_headers(&content.headers) && is_http_header_value(&content.content_type)
    {
        return Ok(());
    }
    let mut reached: Vec<u64> = queues.collect();
    if reached.iter().any(|&id| state.queues[id].kind() == QueueKind::Holding) {
        let additional = message.stored_keys().iter().map(String::as_str);
        let keys: Vec<&str> = std::iter::once(message.routing_key.as_str()).chain(additional).collect();
        reached.extend(state.topology.route(&message.exchange, &keys, content.into(), budget, |_: &str| None)?);
    }
    let parsed = PushRequest::parse(&content.headers);
    let plain = Ok(PushRequest::default());
    for queue in reached.into_iter().map(|id| &state.queues[id]) {
        let Some(push) = &queue.settings().push else { continue };
        let refusal = |problem: Unpushable| Refusal::Unpushable { queue: queue.name.clone(), problem };
        let request = if push_headers_apply(&content.headers, &queue.name) { &parsed } else { &plain };
        let request = request.as_ref().map_err(|problem| refusal(problem.clone()))?;
        request.check(push.rules(), &content.content_type).map_err(refusal)?;
    }
    Ok(())
}
