//! Requeues messages that were delivered but not acknowledged.

use super::removal::Removal;
use super::{delay, overflow, ready, removal};
use crate::apply::step::Step;
use crate::record::{DeathReason, HistoryEvent, HistoryEventKind, LeaseRecord, Ticket};
use crate::state::message_records;
use crate::store::{Position, Store, StoreResult, Timer};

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
    /// Requeue immediately, behind all ready messages.
    ToBack,
    /// The consumer crashed. The message is requeued after the queue's backoff delay.
    ///
    /// The message may have caused the crash. If the queue has a delivery limit, the message will only be redelivered
    /// to a consumer that holds no other messages. This prevents repeated crashes from using up other messages'
    /// delivery attempts.
    SessionExpired,
}

/// Requeues a message, or removes it if it has expired, exceeded the delivery limit or has a successor. `failure` is
/// the history event to record if the delivery counts as an attempt. The caller must trigger delivery afterward.
pub fn requeue(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    sequence: u64,
    lease: LeaseRecord,
    mode: Requeue,
    failure: HistoryEvent,
) -> StoreResult<()> {
    let (now_ms, mut ticket) = (step.clock.now_ms(), lease.ticket);
    let queue = step.queues.modify(queue_id);
    queue.totals.returned += 1;
    let (mut event, mut is_exhausted) = (failure, false);
    // Only a nack shows that no handler has the message. A consumer can start it after its last progress report.
    ticket.lease_lost |= event.kind() != HistoryEventKind::Failed;
    if let Requeue::Uncounted(delay_ms) = mode {
        queue.totals.requeued += 1;
        queue.totals.snoozed += u64::from(delay_ms > 0);
        ticket.requeued = ticket.requeued.saturating_add(1);
        event.set_kind(if delay_ms > 0 { HistoryEventKind::Snoozed } else { HistoryEventKind::Returned });
    } else {
        ticket.delivery_count = ticket.attempt();
        let returns_max = queue.settings().returns_max();
        is_exhausted = returns_max.is_some_and(|max| ticket.delivery_count > max);
        ticket.alone |= mode == Requeue::SessionExpired && returns_max.is_some() && !is_exhausted;
    }
    let removal = if is_exhausted {
        Some(Removal::Died(DeathReason::DeliveryLimit))
    } else if lease.successor != 0 {
        Some(Removal::Replaced)
    } else {
        (ticket.is_expired(now_ms) || ticket.zero_ttl).then_some(Removal::Died(DeathReason::Expired))
    };
    let delay_ms = match (mode, &queue.settings().backoff) {
        (Requeue::After(delay_ms) | Requeue::Uncounted(delay_ms), _) => delay_ms,
        (_, Some(backoff)) => backoff.wait_ms(now_ms, sequence, ticket.delivery_count),
        (_, None) => 0,
    };
    if removal.is_none() && delay_ms > 0 {
        event.due_at_ms = now_ms.saturating_add(delay_ms);
    }
    queue.record_attempt(sequence, &lease.ticket, event);
    match removal {
        Some(removal) => removal::end(step, queue_id, sequence, &ticket, removal),
        None => put_back(step, queue_id, Position { ready_at_ms: lease.ready_at_ms, sequence }, ticket, mode, delay_ms),
    }
}

fn put_back(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    mut position: Position,
    mut ticket: Ticket,
    mode: Requeue,
    delay_ms: u64,
) -> StoreResult<()> {
    let (now_ms, sequence) = (step.clock.now_ms(), position.sequence);
    if delay_ms > 0 || mode == Requeue::ToBack {
        position.ready_at_ms = now_ms.saturating_add(delay_ms);
        step.timers.disarm_expiry(step.store, queue_id, sequence, ticket.expires_at_ms)?;
        message_records::relocate(step.store, queue_id, position, &mut ticket);
    }
    if delay_ms > 0 {
        delay::schedule(step, queue_id, position, ticket);
        return Ok(());
    }
    let expiry = Timer::expiry(queue_id, sequence, ticket.expires_at_ms);
    if mode == Requeue::ToBack || expiry.at_ms != 0 && step.timers.fired_before_rewind(step.store, expiry)? {
        step.timers.arm_expiry(step.store, queue_id, position, ticket);
    }
    ready::insert(step, queue_id, position, ticket)?;
    // A classic queue applies its length limit before it redelivers, and a quorum queue afterward.
    if step.queues[queue_id].settings().is_quorum() { Ok(()) } else { overflow::trim(step, queue_id) }
}
