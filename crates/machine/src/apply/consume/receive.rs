//! Handles the `Receive` command, which leases messages without a consumer session.

use crate::apply::error::ApplyResult;
use crate::apply::message::{dispatch, lease, throttle};
use crate::apply::step::Step;
use crate::command::Receive;
use crate::reply::{Refusal, Reply};
use crate::state::{NO_CONSUMER, Resource};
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
    let bytes_max = if command.bytes_max == 0 { u64::MAX } else { command.bytes_max };
    let (mut deliveries, mut bytes) = (Vec::new(), 0_u64);
    while deliveries.len() < command.messages_max as usize {
        let Some((position, ticket)) = dispatch::pop_ready(step, queue_id, |_| true)? else { break };
        bytes = bytes.saturating_add(ticket.bytes).saturating_add(ticket.metadata_bytes);
        if (bytes > bytes_max || ticket.alone) && !deliveries.is_empty() {
            step.queues.modify(queue_id).ready.insert(step.store, position, ticket);
            break;
        }
        deliveries.push(lease::grant(step, queue_id, NO_CONSUMER, command.lease_timeout_ms, position, ticket)?);
        if ticket.alone {
            step.unblocked.insert(queue_id);
            break;
        }
    }
    throttle::set_timer(step, queue_id)?;
    Ok(Reply::Received { queue: queue_id, deliveries })
}
