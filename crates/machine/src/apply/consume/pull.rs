//! Consumers of a partition, for which a coordinator takes messages.
//!
//! Credit cannot be divided among partitions: a prefetch of 1 would reach only one of them. The coordinator therefore
//! keeps the credit, and each partition reports what the consumer holds and whether it has more.

use crate::apply::error::ApplyResult;
use crate::apply::lease_handler::Terms;
use crate::apply::message::{dispatch, throttle};
use crate::apply::step::Step;
use crate::command::Take;
use crate::effect::{Effect, PullStatus};
use crate::limits::TAKE_MAX;
use crate::reply::Reply;
use crate::state::{Resource, Suspects};
use crate::store::Store;

/// Leases ready messages to a consumer, and reports its status.
pub fn take(step: &mut Step<'_, impl Store>, command: &Take) -> ApplyResult {
    let &Take { consumer: key, attachment, count, is_idle } = command;
    let Some(consumer) = step.consumers.attached(key, attachment).filter(|it| it.row.is_pulled) else {
        return Ok(Reply::Done);
    };
    let queue_id = consumer.row.queue;
    let prefetches = consumer.row.demand.is_none();
    let account = consumer.account.clone();
    let count = if consumer.holds_alone || consumer.row.cancelled { 0 } else { count.min(TAKE_MAX) };
    let mut suspects = if is_idle && consumer.held.is_empty() { Suspects::First } else { Suspects::Skipped };

    let mut is_limited = false;
    for _ in 0..count {
        is_limited = step.quotas.check(&account, Resource::Leases, 1).is_err();
        if is_limited {
            break;
        }
        let Some((position, ticket)) = dispatch::take_next(step, queue_id, u64::MAX, |_| Some(suspects))? else {
            break;
        };

        // The client may be busy with a message from another partition.
        let terms = Terms { consumer: key, timeout_ms: 0, is_shared: prefetches && !ticket.alone };
        let delivery = step.lease_handler(queue_id).grant(terms, position, ticket);
        step.emit(Effect::Deliver { consumer: key, attachment, delivery });
        if ticket.alone {
            break;
        }
        suspects = Suspects::Skipped;
    }

    throttle::set_timer(step, queue_id)?;
    if let Some((attachment, status)) = status_of(step, key) {
        // At the quota, asking again would not help before a lease ends.
        let has_ready = status.has_ready && !is_limited;
        let has_suspect = status.has_suspect && !is_limited;
        report(step, attachment, PullStatus { answers_take: true, has_ready, has_suspect, ..status });
    }
    Ok(Reply::Done)
}

/// Reports the status of the consumers that have attached or lost a lease in this log entry.
pub fn report_changes(step: &mut Step<'_, impl Store>) {
    while let Some(key) = step.scratch.pulled.pop_first() {
        if let Some((attachment, status)) = status_of(step, key) {
            report(step, attachment, status);
        }
    }
}

fn report(step: &mut Step<'_, impl Store>, attachment: u64, status: PullStatus) {
    // An earlier wake in this log entry came too soon for this consumer.
    step.scratch.woken.remove(&status.queue);
    step.emit(Effect::Pulled { attachment, status });
}

fn status_of(step: &Step<'_, impl Store>, key: u64) -> Option<(u64, PullStatus)> {
    let consumer = step.consumers.get(key).filter(|it| it.row.is_pulled && it.is_attached())?;
    let queue = step.queues.live(consumer.row.queue)?;
    let is_open = queue.may_deliver(step.clock) && !step.meta.is_paused();

    let status = PullStatus {
        queue: queue.id,
        held: consumer.held.len() as u32,
        is_isolated: consumer.holds_alone,
        answers_take: false,
        has_ready: is_open && queue.ready.has_next(Suspects::Skipped),
        has_suspect: is_open && queue.ready.has_suspect(),
    };
    Some((consumer.row.attachment, status))
}
