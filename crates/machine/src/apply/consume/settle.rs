//! Handlers for acks, nacks and lease extensions. If a lease token is stale, the client is told that the lease was
//! lost.

use crate::apply::error::ApplyResult;
use crate::apply::message::removal::Removal;
use crate::apply::message::requeue::{Requeue, requeue};
use crate::apply::message::{dispatch, lease, removal};
use crate::apply::step::Step;
use crate::command::{Ack, Extend, Nack};
use crate::record::{DeathReason, HistoryEvent, HistoryEventKind};
use crate::reply::Reply;
use crate::store::Store;

/// Acknowledges leases and removes their messages.
pub fn ack(step: &mut Step<'_, impl Store>, command: &Ack) -> ApplyResult {
    let queue_id = step.queues.resolve(&command.queue)?;
    let mut lost = Vec::new();
    for lease in &command.leases {
        match lease::end(step, queue_id, lease.sequence, Some(lease.token))? {
            Some(row) => removal::end(step, queue_id, lease.sequence, &row.ticket, Removal::Acknowledged)?,
            None => lost.push(*lease),
        }
    }
    dispatch::run(step, queue_id)?;
    Ok(Reply::Settled { lost })
}

/// Releases the given leases, and requeues or rejects their messages.
pub fn nack(step: &mut Step<'_, impl Store>, command: &Nack) -> ApplyResult {
    let queue_id = step.queues.resolve(&command.queue)?;
    let settings = step.queues[queue_id].settings();
    let mode = match command.delay_ms {
        delay_ms if command.skip_attempt_count => Requeue::Uncounted(delay_ms),
        0 if !command.immediate && command.default_backoff => Requeue::AfterBackoffOfAtLeast(command.delay_min_ms),
        0 if !command.immediate && settings.backoff.is_some() => Requeue::AfterBackoff,
        0 if !command.immediate && settings.is_quorum() && settings.returns_max().is_none() => Requeue::ToBack,
        delay_ms => Requeue::After(delay_ms),
    };
    let mut lost = Vec::new();
    let oldest = command.leases.iter().map(|lease| lease.token).min();
    for lease in &command.leases {
        let Some(mut row) = lease::end(step, queue_id, lease.sequence, Some(lease.token))? else {
            lost.push(*lease);
            continue;
        };
        // A handler that reports a failure has not crashed, so its message is no longer a suspect. A plain
        // requeue proves nothing, because clients use it for messages that no handler has seen.
        // A client can collect several suspects with separate requests. It is then taken to have failed on the oldest.
        row.ticket.alone &= command.abandoned > 0 && Some(lease.token) == oldest || mode == Requeue::Uncounted(0);
        row.ticket.lease_lost |= command.may_be_running || command.abandoned > 0;
        row.is_shared = command.abandoned > 1;
        let kind = if command.abandoned > 0 { HistoryEventKind::ConsumerLost } else { HistoryEventKind::Failed };
        let holder = step.consumers.get(row.consumer).filter(|_| command.worker.is_empty());
        let failure = HistoryEvent {
            error: command.error.clone(),
            stack_trace: command.stack_trace.clone(),
            worker: holder.map_or(&command.worker, |holder| &holder.row.worker).clone(),
            ..kind.into()
        };
        if command.reject {
            row.ticket.has_failed = true;
            step.queues.modify(queue_id).record_attempt(lease.sequence, &row.ticket, failure);
            row.ticket.delivery_count = row.ticket.attempt();
            removal::end(step, queue_id, lease.sequence, &row.ticket, Removal::Died(DeathReason::Rejected))?;
        } else {
            requeue(step, queue_id, lease.sequence, row, mode, failure)?;
        }
    }
    for departure in step.scratch.departures.iter_mut().filter(|departure| departure.row.reason().is_verdict()) {
        departure.row.error.clone_from(&command.error);
        departure.row.stack_trace.clone_from(&command.stack_trace);
        departure.row.worker.clone_from(&command.worker);
    }
    let is_immediate = !command.reject && matches!(mode, Requeue::After(0) | Requeue::Uncounted(0) | Requeue::ToBack);
    if is_immediate && lost.len() < command.leases.len() {
        dispatch::run_and_wake(step, queue_id)?;
    } else {
        dispatch::run(step, queue_id)?;
    }
    Ok(Reply::Settled { lost })
}

/// Extends the given leases by restarting their timeouts.
pub fn extend(step: &mut Step<'_, impl Store>, command: &Extend) -> ApplyResult {
    let mut leases = step.lease_handler(step.queues.resolve(&command.queue)?);
    let mut lost = command.leases.clone();
    lost.retain(|lease| !leases.extend(lease, command.lease_timeout_ms));
    Ok(Reply::Settled { lost })
}
