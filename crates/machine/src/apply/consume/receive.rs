//! Handles the `Receive` command, which leases messages without a consumer session.

use crate::apply::error::ApplyResult;
use crate::apply::lease_handler::Terms;
use crate::apply::message::{dispatch, throttle};
use crate::apply::step::Step;
use crate::command::Receive;
use crate::refusal::Refusal;
use crate::reply::Reply;
use crate::state::{NO_CONSUMER, Resource, Suspects};
use crate::store::Store;

/// Leases ready messages, up to the command's limits.
pub fn receive(step: &mut Step<'_, impl Store>, command: &Receive) -> ApplyResult {
    let queue_id = step.queues.resolve(&command.queue)?;
    let queue = step.queues.modify(queue_id);
    // RabbitMQ allows `basic.get` to bypass the single active consumer of a classic queue.
    let is_classic = queue.settings().amqp.is_some() && !queue.settings().is_quorum();
    if queue.settings().single_active_consumer && !is_classic {
        return Err(Refusal::SingleActiveConsumer { queue: command.queue.clone() }.into());
    }
    queue.touch(step.store, step.timers, step.clock);
    step.quotas.check(&queue.owner, Resource::Leases, command.messages_max as usize)?;
    let mut bytes_left = if command.bytes_max == 0 { u64::MAX } else { command.bytes_max };
    let mut deliveries = Vec::new();
    while deliveries.len() < command.messages_max as usize {
        let is_shared = !deliveries.is_empty();
        let (bytes_max, suspects) =
            if is_shared { (bytes_left, Suspects::Skipped) } else { (u64::MAX, Suspects::InOrder) };
        let Some((position, ticket)) = dispatch::take_next(step, queue_id, bytes_max, |_| Some(suspects))? else {
            break;
        };
        let terms = Terms { consumer: NO_CONSUMER, timeout_ms: command.lease_timeout_ms, is_shared };
        deliveries.push(step.lease_handler(queue_id).grant(terms, position, ticket));
        match bytes_left.checked_sub(ticket.delivered_bytes()) {
            Some(left) if !ticket.alone => bytes_left = left,
            _ => break,
        }
    }
    let queue = step.queues.modify(queue_id);
    if let [first, _, ..] = &deliveries[..] {
        step.leases.update(&mut queue.leases, first.sequence, |it| it.is_shared = true);
    }
    // Isolation can cut a batch short, which leaves messages for other receivers.
    let is_isolated = deliveries.first().and_then(|it| queue.leases.get(it.sequence)).is_some_and(|it| it.ticket.alone);
    if is_isolated || queue.ready.has_suspect() {
        step.scratch.unblocked.insert(queue_id);
    }
    throttle::set_timer(step, queue_id)?;
    Ok(Reply::Received { queue: queue_id, deliveries })
}
