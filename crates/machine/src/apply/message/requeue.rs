//! Requeues messages that were delivered but not acknowledged.

use super::removal::Removal;
use super::{delay, overflow, ready, removal, reschedule};
use crate::apply::step::Step;
use crate::command::Backoff;
use crate::record::{DeathReason, HistoryEvent, HistoryEventKind, LeaseRecord, Ticket};
use crate::state::{last_failures, message_records};
use crate::store::{Position, Store, StoreResult};

/// The way in which a message is requeued. With a delay of 0, the message returns to its previous position in the
/// queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requeue {
    /// Requeue after this delay, in milliseconds.
    After(u64),
    /// Requeue after this delay, in milliseconds, without counting a delivery attempt.
    Uncounted(u64),
    /// Requeue after the queue's backoff delay, or immediately if no backoff is configured.
    AfterBackoff,
    /// Requeue after the queue's backoff or else the default backoff, but at least this delay, in milliseconds.
    AfterBackoffOfAtLeast(u64),
    /// Requeue immediately, behind all ready messages.
    ToBack,
    /// The consumer crashed. The message is requeued after the queue's backoff delay.
    SessionExpired,
}

/// Requeues a message, or removes it if it has expired, run out of attempts or has a successor. `failure` is
/// the history event to record if the delivery counts as an attempt. The caller must trigger delivery afterward.
pub fn requeue(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    sequence: u64,
    lease: LeaseRecord,
    mode: Requeue,
    failure: HistoryEvent,
) -> StoreResult<()> {
    let now_ms = step.clock.now_ms();
    let mut ticket = lease.ticket;
    let queue = step.queues.modify(queue_id);
    queue.totals.returned += 1;
    let mut event = failure;
    let mut is_exhausted = false;
    if let Some(holder) = step.consumers.get(lease.consumer).filter(|_| event.worker.is_empty()) {
        event.worker.clone_from(&holder.row.worker);
    }
    // Only a nack shows that no handler has the message. A consumer can start it after its last progress report.
    ticket.lease_lost |= event.kind() != HistoryEventKind::Failed;
    if let Requeue::Uncounted(delay_ms) = mode {
        queue.totals.requeued += 1;
        queue.totals.snoozed += u64::from(delay_ms > 0);
        ticket.requeued = ticket.requeued.saturating_add(1);
        event.set_kind(if delay_ms > 0 { HistoryEventKind::Snoozed } else { HistoryEventKind::Returned });
    } else {
        ticket.has_failed = true;
        last_failures::write(step.store, queue_id, sequence, now_ms, &event);
        is_exhausted = use_attempt(&mut ticket, queue.settings().returns_max(), lease.is_shared, mode, event.kind());
    }
    ticket.debounced_since_ms = 0;
    let delay_ms = match (mode, &queue.settings().backoff) {
        (Requeue::After(delay_ms) | Requeue::Uncounted(delay_ms), _) => delay_ms,
        (Requeue::AfterBackoffOfAtLeast(delay_ms), backoff) => delay_ms
            .max(backoff.as_ref().unwrap_or(&Backoff::FALLBACK).wait_ms(now_ms, sequence, lease.ticket.attempt())),
        (_, Some(backoff)) => backoff.wait_ms(now_ms, sequence, lease.ticket.attempt()),
        (_, None) => 0,
    };
    let due_ms = now_ms.saturating_add(delay_ms);
    match mode {
        Requeue::Uncounted(1..) => queue.untrack_retry(&mut ticket),
        // The message keeps its due time, which already tells how long it has waited.
        Requeue::Uncounted(0) if ticket.pending_since_ms == 0 => {}
        _ => queue.track_retry(&mut ticket, step.calendars, step.clock, lease.due_at_ms, due_ms),
    }
    let mut retry = ticket;
    if delay_ms > 0
        && ticket.expires_at_ms != 0
        && let Some(message) = message_records::read(step.store, queue_id, sequence, &ticket)?
    {
        retry.expires_at_ms = message.expiry_if_ready_at(due_ms);
    }
    // Push returns a delivery for which it cannot make a request. No endpoint has accepted that message yet.
    let awaits_push = queue.settings().push.is_some() && matches!(mode, Requeue::Uncounted(_));
    let is_expired = retry.is_expired(step.meta.expired_until_ms(step.clock)) || ticket.zero_ttl && !awaits_push;
    if delay_ms > 0 && !is_exhausted && lease.successor == 0 && !is_expired {
        event.due_at_ms = due_ms;
    }
    queue.record_attempt(sequence, &Ticket { has_failed: ticket.has_failed, ..lease.ticket }, event);
    if is_exhausted {
        removal::end(step, queue_id, sequence, &ticket, Removal::Died(DeathReason::Exhausted))
    } else if lease.successor != 0 {
        reschedule::yield_to_successor(step, queue_id, sequence, &ticket, lease.successor)
    } else if is_expired {
        removal::expire(step, queue_id, Position { due_at_ms: lease.due_at_ms, sequence }, &ticket)
    } else {
        // The expiry timer has a copy of the ticket, which has changed.
        step.timers.disarm_expiry(step.store, queue_id, sequence, ticket.expires_at_ms)?;
        put_back(step, queue_id, Position { due_at_ms: lease.due_at_ms, sequence }, retry, mode, delay_ms)
    }
}

/// Counts a failed attempt, and returns whether it was the last one. If the lease [was shared](LeaseRecord::is_shared),
/// another message may be to blame, so the last attempt is made, or repeated, in isolation.
fn use_attempt(
    ticket: &mut Ticket,
    returns_max: Option<u32>,
    is_shared: bool,
    mode: Requeue,
    kind: HistoryEventKind,
) -> bool {
    let attempt = ticket.attempt();
    let is_last = returns_max.is_some_and(|max| attempt > max);
    if is_last && is_shared && !ticket.alone {
        ticket.alone = true;
        ticket.requeued = ticket.requeued.saturating_add(1);
        return false;
    }
    ticket.delivery_count = attempt;
    // An AMQP client may wait for a full batch before it acks, so one ordinary restart must not isolate its messages.
    // After a later failure, it may have rejected the other prefetched messages as it closed, which pika does.
    let affects_others = if kind == HistoryEventKind::ConsumerLost { attempt > 1 } else { is_shared };
    let has_crashed = mode == Requeue::SessionExpired;
    ticket.alone |= returns_max.is_some_and(|max| has_crashed || attempt == max && affects_others);
    is_last
}

fn put_back(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    mut position: Position,
    mut ticket: Ticket,
    mode: Requeue,
    delay_ms: u64,
) -> StoreResult<()> {
    if delay_ms > 0 || mode == Requeue::ToBack {
        position.due_at_ms = step.clock.now_ms().saturating_add(delay_ms);
        message_records::relocate(step.store, queue_id, position, &mut ticket);
    }
    if delay_ms > 0 {
        delay::schedule(step, queue_id, position, &ticket);
        return Ok(());
    }
    step.timers.arm_expiry(step.store, queue_id, position, ticket);
    ready::insert(step, queue_id, position, ticket)?;
    // A classic queue applies its length limit before it redelivers, and a quorum queue afterward.
    if step.queues[queue_id].settings().is_quorum() { Ok(()) } else { overflow::trim(step, queue_id) }
}
