//! Removes messages from their queues.

use crate::apply::step::{Departure, Step};
use crate::record::{
    DeathReason, DeathRecord, DedupeKind, Disposition, EndingKind, EndingRecord, HistoryEvent, HistoryEventKind,
    QueueKind, Ticket, Totals,
};
use crate::state::{Queue, last_failures, message_records, versions};
use crate::store::{Position, Store, StoreResult};

/// The reason that a message is removed from its queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Removal {
    Acknowledged,
    /// The message was recalled. Later requests learn this outcome, which tells whether a handler had received it.
    Recalled(EndingKind),
    /// A newer message with the same ID takes its place.
    Replaced,
    /// The message was dropped from a full queue without being dead-lettered.
    Evicted,
    /// The message is dead-lettered, kept as failed, or dropped.
    Died(DeathReason),
    Moved,
    /// The message became due in an exchange's holding queue, and is now routed to its target queues.
    Routed,
}

impl Removal {
    /// Returns the final outcome to record for the removed message.
    fn kind(self) -> EndingKind {
        match self {
            Removal::Acknowledged => EndingKind::Acknowledged,
            Removal::Recalled(kind) => kind,
            Removal::Replaced => EndingKind::Replaced,
            Removal::Died(DeathReason::Expired) => EndingKind::Expired,
            Removal::Evicted | Removal::Died(_) => EndingKind::Discarded,
            Removal::Moved => EndingKind::Moved,
            Removal::Routed => EndingKind::Routed,
        }
    }

    /// Returns whether a message that replaces older bodies goes on doing so after this removal.
    fn is_final(self, ticket: &Ticket) -> bool {
        match self {
            Removal::Routed => false,
            // If the message never had a chance to run, an older one is better than none.
            Removal::Evicted | Removal::Replaced | Removal::Died(DeathReason::Expired | DeathReason::Overflow) => {
                ticket.has_run()
            }
            _ => !ticket.routes_due,
        }
    }

    /// Returns whether `queue` gives up on a message, and does not keep it as failed.
    #[inline]
    fn abandons(self, queue: &Queue, ticket: &Ticket) -> bool {
        // An earlier queue has already abandoned a dead letter, and a message in a holding queue is not due yet.
        let is_work = || !ticket.is_dead_letter && queue.kind() == QueueKind::Ordinary;
        match self {
            Removal::Died(DeathReason::Rejected | DeathReason::Exhausted) => !queue.settings().keeps_failed(),
            Removal::Died(DeathReason::Expired) => is_work() && !queue.may_delay(),
            Removal::Died(DeathReason::Overflow) | Removal::Evicted => is_work(),
            Removal::Acknowledged | Removal::Recalled(_) | Removal::Replaced | Removal::Moved | Removal::Routed => {
                false
            }
        }
    }

    pub fn event(self) -> HistoryEventKind {
        match self {
            Removal::Acknowledged => HistoryEventKind::Acknowledged,
            Removal::Recalled(EndingKind::Revoked) => HistoryEventKind::Revoked,
            Removal::Recalled(_) => HistoryEventKind::Recalled,
            Removal::Replaced => HistoryEventKind::Replaced,
            Removal::Moved => HistoryEventKind::Moved,
            Removal::Routed => HistoryEventKind::Routed,
            Removal::Evicted | Removal::Died(DeathReason::Overflow) => HistoryEventKind::Evicted,
            Removal::Died(DeathReason::Expired) => HistoryEventKind::Expired,
            Removal::Died(DeathReason::Rejected) => HistoryEventKind::Rejected,
            Removal::Died(DeathReason::Exhausted) => HistoryEventKind::Exhausted,
        }
    }
}

/// Removes a message from its queue. The caller must already have taken the message out of the scheduled, ready or
/// leased state. Any routing to other queues is deferred until the current command completes.
pub fn end(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    sequence: u64,
    ticket: &Ticket,
    removal: Removal,
) -> StoreResult<()> {
    step.timers.disarm_expiry(step.store, queue_id, sequence, ticket.expires_at_ms)?;
    if ticket.has_failed {
        last_failures::erase(step.store, queue_id, sequence)?;
    }
    if ticket.group != 0 {
        step.ordering_groups(queue_id).advance(ticket.group, sequence)?;
    }
    if ticket.message_id != 0
        && step.meta.row().tracked_ids > 0
        && step.queues[queue_id].newest_version() != 0
        && removal.is_final(ticket)
        && versions::read(step.store, ticket.message_id)?.is_some()
        && let Some(row) = message_records::read(step.store, queue_id, sequence, ticket)?
        && row.replaces_in(queue_id)
    {
        versions::finish(
            step.store,
            step.queues,
            queue_id,
            ticket.message_id,
            row.version_or(sequence),
            &row.publisher,
            removal != Removal::Recalled(EndingKind::Recalled),
        )?;
    }
    record_outcome(step, queue_id, sequence, ticket, removal)?;
    let queue = step.queues.modify(queue_id);
    let frees_id =
        matches!((ticket.dedupe(), removal), (DedupeKind::Unique, _) | (DedupeKind::Window, Removal::Recalled(_)));
    if frees_id && let Some(message) = message_records::read(step.store, queue_id, sequence, ticket)? {
        queue.dedupe.remove(step.store, &message.dedupe_id, sequence)?;
    }
    queue.record_activity(step.clock);
    queue.refund(ticket);
    count(&mut queue.totals, removal);
    if removal.abandons(queue, ticket) {
        queue.record_abandonment(step.clock);
    }
    let mut departed = *ticket;
    queue.untrack_retry(&mut departed);
    let died = |reason: DeathReason| DeathRecord { ticket: departed, reason: reason.into(), ..DeathRecord::default() };
    let row = match removal {
        Removal::Died(reason) if queue.settings().dead_letter.is_some() => died(reason),
        Removal::Died(reason) if reason.is_verdict() && queue.settings().keeps_failed() => {
            DeathRecord { failed_at_ms: Some(step.clock.elapsed_ms()), ..died(reason) }
        }
        Removal::Routed => DeathRecord { ticket: departed, is_routed: true, ..DeathRecord::default() },
        _ => {
            let repeats_id = queue.repeats_id_in_history(ticket);
            let record = if repeats_id { message_records::read(step.store, queue_id, sequence, ticket)? } else { None };
            let message_id = record.map(|record| record.content.message_id.clone()).unwrap_or_default();
            step.actor.record(queue, sequence, ticket, || HistoryEvent { message_id, ..removal.event().into() });
            if removal == Removal::Acknowledged && !ticket.is_tracked && !ticket.routes_due {
                return message_records::erase_acknowledged(step.store, step.ids, queue, sequence, ticket);
            }
            return erase(step, queue_id, sequence, ticket);
        }
    };
    step.scratch.departures.push_back(Departure { queue_id, sequence, row });
    Ok(())
}

/// Adds a message's final outcome to a queue's log.
#[inline(always)] // As a call, it adds measurably to the instructions of every acknowledgement.
pub fn record_outcome(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    sequence: u64,
    ticket: &Ticket,
    removal: Removal,
) -> StoreResult<()> {
    let kind = removal.kind();
    let queue = step.queues.modify(queue_id);
    let lease_lost =
        ticket.lease_lost && ticket.message_id != 0 && matches!(kind, EndingKind::Expired | EndingKind::Discarded);
    let outcome = EndingRecord { sequence, kind: kind.into(), message_id: ticket.message_id, lease_lost };
    step.scratch.outcomes.append(queue_id, &queue.outcomes, outcome);
    queue.record_ending(step.store, outcome)
}

/// Adds a departure to the message's history, now that its result is known.
pub fn record_departure(step: &mut Step<'_, impl Store>, departure: &Departure, disposition: Disposition) {
    let Departure { queue_id, sequence, row } = departure;
    let kind = match (row.is_routed, disposition) {
        (true, Disposition::Retained) => HistoryEventKind::Unroutable,
        (true, _) => Removal::Routed.event(),
        (false, _) => Removal::Died(row.reason()).event(),
    };
    let event = || HistoryEvent { disposition: disposition.into(), ..kind.into() };
    step.actor.record(step.queues.modify(*queue_id), *sequence, &row.ticket, event);
}

/// Deletes the stored data of a message that has left its queue for good.
#[inline]
pub fn erase(step: &mut Step<'_, impl Store>, queue_id: u64, sequence: u64, ticket: &Ticket) -> StoreResult<()> {
    if ticket.is_tracked {
        versions::untrack(step.store, step.meta, ticket.message_id)?;
    }
    message_records::erase(step.store, step.ids, queue_id, sequence, ticket)
}

/// Like [`erase`], for a held message that has been forwarded. In a burst, its rows are left to a sweep.
pub fn erase_forwarded(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    sequence: u64,
    ticket: &Ticket,
) -> StoreResult<()> {
    if ticket.is_tracked {
        versions::untrack(step.store, step.meta, ticket.message_id)?;
    }
    message_records::erase_acknowledged(step.store, step.ids, step.queues.modify(queue_id), sequence, ticket)
}

/// Removes a message whose TTL has expired.
pub fn expire(step: &mut Step<'_, impl Store>, queue_id: u64, position: Position, ticket: &Ticket) -> StoreResult<()> {
    end_at(step, queue_id, position, ticket, Removal::Died(DeathReason::Expired))
}

/// Like [`end`], for a message that was taken from an index, and may pass to another queue.
pub fn end_at(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    position: Position,
    ticket: &Ticket,
    removal: Removal,
) -> StoreResult<()> {
    let ticket = step.queues[queue_id].with_lost_delivery(position, *ticket);
    end(step, queue_id, position.sequence, &ticket, removal)
}

#[inline]
fn count(totals: &mut Totals, removal: Removal) {
    match removal {
        Removal::Acknowledged => totals.acknowledged += 1,
        Removal::Recalled(_) => totals.recalled += 1,
        Removal::Replaced => totals.replaced += 1,
        Removal::Evicted | Removal::Died(DeathReason::Overflow) => totals.overflowed += 1,
        Removal::Died(DeathReason::Expired) => totals.expired += 1,
        Removal::Died(DeathReason::Rejected) => totals.rejected += 1,
        Removal::Died(DeathReason::Exhausted) => totals.exhausted += 1,
        Removal::Moved => totals.moved += 1,
        // The statistics are updated later, when routing determines whether the message matches any queue.
        Removal::Routed => {}
    }
}
