//! Requeues messages that were delivered but not acknowledged.

use super::removal::Removal;
use super::{delay, overflow, removal};
use crate::apply::step::Step;
use crate::record::{DeathReason, LeaseRecord};
use crate::state::messages;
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

/// Requeues a message, or removes it if it has expired or exceeded the delivery limit. The caller is responsible for
/// triggering delivery afterward.
pub fn requeue(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    sequence: u64,
    lease: LeaseRecord,
    mode: Requeue,
) -> StoreResult<()> {
    let (now_ms, mut ticket) = (step.clock.now_ms(), lease.ticket);
    let queue = step.queues.modify(queue_id);
    queue.totals.returned += 1;
    if matches!(mode, Requeue::Uncounted(_)) {
        queue.totals.requeued += 1;
        ticket.requeued = ticket.requeued.saturating_add(1);
    } else {
        ticket.delivery_count = ticket.delivery_count.saturating_add(1);
        let returns_max = queue.settings().returns_max();
        if returns_max.is_some_and(|max| ticket.delivery_count > max) {
            return removal::end(step, queue_id, sequence, &ticket, Removal::Died(DeathReason::DeliveryLimit));
        }
        ticket.alone |= mode == Requeue::SessionExpired && returns_max.is_some();
    }
    if ticket.is_expired(now_ms) || ticket.zero_ttl {
        return removal::expire(step, queue_id, sequence, &ticket);
    }
    let delay_ms = match (mode, &queue.settings().backoff) {
        (Requeue::After(delay_ms) | Requeue::Uncounted(delay_ms), _) => delay_ms,
        (_, Some(backoff)) => backoff.wait_ms(now_ms, sequence, ticket.delivery_count),
        (_, None) => 0,
    };
    let mut position = Position { ready_at_ms: lease.ready_at_ms, sequence };
    if delay_ms > 0 || mode == Requeue::ToBack {
        position.ready_at_ms = now_ms.saturating_add(delay_ms);
        step.timers.disarm_expiry(step.store, queue_id, sequence, ticket.expires_at_ms)?;
        messages::relocate(step.store, queue_id, position, &mut ticket);
    }
    if delay_ms > 0 {
        delay::schedule(step, queue_id, position, ticket);
        return Ok(());
    }
    let expiry = Timer::expiry(queue_id, sequence, ticket.expires_at_ms);
    if mode == Requeue::ToBack || expiry.at_ms != 0 && step.timers.fired_before_rewind(step.store, expiry)? {
        step.timers.arm_expiry(step.store, queue_id, position, ticket);
    }
    queue.ready.insert(step.store, position, ticket);
    // A classic queue applies its length limit before it redelivers, and a quorum queue afterward.
    if queue.settings().is_quorum() { Ok(()) } else { overflow::trim(step, queue_id) }
}
