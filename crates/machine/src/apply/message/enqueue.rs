//! Stores a new message in a queue.

use std::sync::Arc;

use bytes::Bytes;

use super::dispatch::Origin;
use super::removal::Removal;
use super::targets::Targets;
use super::{delay, dispatch, overflow, removal};
use crate::apply::step::Step;
use crate::command::{Due, OnConflict, PublishMessage};
use crate::limits::DEDUPE_WINDOW_MS_DEFAULT;
use crate::record::{
    DeathReason, DedupeKind, HistoryEvent, HistoryEventKind, IdRecord, MessageRecord, MovedFrom, Ticket, encode,
    min_nonzero,
};
use crate::state::{Counter, Load, Meta, message_records, shared_bodies, versions};
use crate::store::{Position, Store, StoreResult, key};

/// A message that is about to be stored.
#[derive(Debug, Clone)]
pub(crate) struct Draft {
    /// The message record to store. [`insert`] applies the queue's settings to it and fills in the due and expiry
    /// times.
    pub row: MessageRecord,
    /// The size of the message body. It is tracked separately because a shared body is stored outside the message
    /// record.
    pub body_bytes: u64,
    pub due: Due,
    /// See [`PublishMessage::ttl_from_ms`].
    pub ttl_from_ms: u64,
    pub dedupe: DedupeKind,
    /// Whether routing is deferred until the message is due. See [`Ticket::routes_due`].
    pub routes_due: bool,
    /// The conflict handling that [`super::conflict::store`] applies.
    pub on_conflict: Option<OnConflict>,
    /// Whether a handler may still be running this message, or one that it replaces.
    pub lease_lost: bool,
    /// See [`Ticket::received_earlier`].
    pub received_earlier: bool,
    /// See [`Ticket::delivery_lost`].
    pub delivery_lost: bool,
    /// See [`Ticket::resumes_group`].
    pub resumes_group: bool,
    /// Whether a calendar has computed `due`.
    pub has_calendar: bool,
}

impl Draft {
    /// Prepares a newly published message for storage.
    #[inline]
    pub fn published(message: PublishMessage, now_ms: u64) -> Draft {
        let due = Due::requested_by(&message);
        let body_bytes = message.content.body.len() as u64;
        let dedupe = match (message.dedupe_id.as_str(), message.unique) {
            ("", _) => DedupeKind::None,
            (_, true) => DedupeKind::Unique,
            (_, false) => DedupeKind::Window,
        };
        let row = MessageRecord {
            content: message.content,
            priority: message.priority,
            published_at_ms: now_ms,
            due_at_ms: 0,
            expires_at_ms: 0,
            // With the default exchange, the routing key is just the queue's name, so it does not need to be stored.
            routing_key: if message.exchange.is_empty() { String::new() } else { message.routing_key },
            exchange: message.exchange,
            group: message.group,
            ttl_ms: message.ttl_ms,
            published_expiry_ms: message.expires_at_ms,
            shared_body: 0,
            deaths: Vec::new(),
            dedupe_id: message.dedupe_id,
            additional_keys: Vec::new(),
            zero_ttl: message.zero_ttl,
            published_priority: 0,
            at_least_once: false,
            cascade_copies: 0,
            first_published_at_ms: 0,
            conflict_action: None,
            version: 0,
            conflict_queue: 0,
            recall_pattern: message.recall_pattern,
            is_tracked: false,
            published_ttl_ms: message.ttl_ms,
            moved_from: None,
            publisher: String::new(),
            rank_offset: 0,
        };
        Draft {
            row,
            body_bytes,
            due,
            ttl_from_ms: message.ttl_from_ms,
            dedupe,
            routes_due: false,
            on_conflict: message.on_conflict,
            lease_lost: false,
            received_earlier: message.was_received,
            delivery_lost: false,
            resumes_group: message.was_received,
            has_calendar: message.calendar.is_some(),
        }
    }

    /// Prepares a message that is being moved from another queue. The message is not deduplicated again.
    pub fn moved(row: MessageRecord, ticket: &Ticket, due: Due) -> Draft {
        let row = MessageRecord {
            dedupe_id: String::new(),
            zero_ttl: row.zero_ttl && row.ttl_ms != 0,
            priority: row.priority.max(row.published_priority),
            published_priority: 0,
            at_least_once: false,
            cascade_copies: 0,
            first_published_at_ms: 0,
            rank_offset: 0,
            is_tracked: true,
            ..row
        };
        Draft {
            row,
            body_bytes: ticket.bytes,
            due,
            ttl_from_ms: 0,
            dedupe: DedupeKind::None,
            routes_due: false,
            on_conflict: None,
            lease_lost: ticket.lease_lost,
            received_earlier: ticket.was_received(),
            delivery_lost: ticket.delivery_lost,
            resumes_group: false,
            has_calendar: false,
        }
    }

    /// Applies the message's `x-delay` header if the copy for `queue_id` has reached a delayed exchange. A later due
    /// time that the publisher requested in another way still holds.
    pub fn addressed_to(self, queue_id: u64, targets: &Targets) -> Draft {
        let routes_due = targets.holding.contains(&queue_id);
        match targets.delay_ms {
            Some(delay_ms) if routes_due || targets.delays_all => {
                let now_ms = self.row.published_at_ms;
                Draft {
                    due: Due::At(self.due.resolve(now_ms, 0).max(now_ms.saturating_add(delay_ms))),
                    routes_due,
                    ..self
                }
            }
            _ => self,
        }
    }

    pub fn load(&self) -> Load {
        Load::single(self.body_bytes, self.row.extra_bytes())
    }

    /// Prepares the body to be shared by `copies` copies of the message. If there are several copies, moves the body to
    /// reference-counted storage. If the body is already shared, increases its reference count instead.
    pub fn share_body(&mut self, store: &mut impl Store, meta: &Meta, copies: usize) -> StoreResult<()> {
        if self.row.shared_body != 0 || copies < 2 {
            return shared_bodies::retain(store, self.row.shared_body, copies);
        }
        self.row.shared_body = shared_bodies::insert(store, meta, std::mem::take(&mut self.row.content.body), copies);
        Ok(())
    }
}

/// Stores a message and returns its sequence number. The caller decides whether a full queue accepts the message. A
/// full queue with `reject-publish-dlx` dead-letters it immediately.
pub fn insert(step: &mut Step<'_, impl Store>, queue_id: u64, mut draft: Draft) -> StoreResult<u64> {
    if draft.routes_due && draft.row.content.body.len() as u64 >= message_records::SORTED_BYTES_MAX {
        // Routing then passes on a reference. A smaller body costs less to copy in due order than to look up.
        let body = std::mem::take(&mut draft.row.content.body);
        draft.row.shared_body = shared_bodies::insert(step.store, step.meta, body, 1);
    }
    let sequence = step.meta.next(Counter::Sequence);
    let (ticket, overflows) = register(step, queue_id, sequence, &mut draft)?;
    place(step, queue_id, sequence, Arc::new(draft.row), ticket, overflows)?;
    Ok(sequence)
}

/// Applies a queue's settings to a new message and counts it. Returns its ticket, and whether it overflows the queue.
#[inline]
fn register(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    sequence: u64,
    draft: &mut Draft,
) -> StoreResult<(Ticket, bool)> {
    let now_ms = step.clock.now_ms();
    let queue = step.queues.modify(queue_id);
    let overflows = draft.on_conflict.is_none()
        && queue.settings().dead_letters_rejected()
        && overflow::rejects_publish(queue, draft.load());
    let priority = draft.row.priority;
    let row = &mut draft.row;
    row.priority = queue.clamp_priority(priority).into();
    if let Some(amqp) = queue.settings().amqp {
        row.published_priority = if priority > row.priority { priority } else { 0 };
        row.zero_ttl |= amqp.zero_ttl;
    }
    row.due_at_ms = draft.due.resolve(now_ms, queue.settings().default_delay_ms);
    row.ttl_ms = min_nonzero(row.ttl_ms, queue.settings().message_ttl_ms);
    row.expires_at_ms = row.expiry_if_ready_at(min_nonzero(row.due_at_ms.max(now_ms), draft.ttl_from_ms));
    // Copy the body, because it is a slice of the log entry's buffer. Otherwise, one long-lived message would keep the
    // whole entry in memory.
    row.content.body = Bytes::copy_from_slice(&row.content.body);
    row.is_tracked = (row.is_tracked || draft.routes_due) && !row.content.message_id.is_empty();
    let ticket = Ticket {
        priority: row.priority,
        expires_at_ms: row.expires_at_ms,
        bytes: draft.body_bytes,
        shared_body: row.shared_body,
        message_id: hash_or_zero(&row.content.message_id),
        group: hash_or_zero(&row.group),
        dedupe: draft.dedupe.into(),
        metadata_bytes: row.metadata_bytes(),
        extra_bytes: row.extra_bytes(),
        routes_due: draft.routes_due,
        zero_ttl: row.zero_ttl,
        key_due_ms: message_records::key_due_ms(row, now_ms),
        rank_offset: row.rank_offset,
        lease_lost: draft.lease_lost,
        received_earlier: draft.received_earlier,
        delivery_lost: draft.delivery_lost,
        resumes_group: draft.resumes_group,
        is_dead_letter: !row.deaths.is_empty() && row.is_dead_letter_in(&queue.name),
        is_tracked: row.is_tracked,
        has_failed: row.earlier_attempts() > 0,
        ..Ticket::default()
    };
    queue.record_activity(step.clock);
    queue.totals.published += 1;
    let event = || HistoryEvent {
        due_at_ms: row.due_at_ms,
        message_id: row.content.message_id.clone(),
        ..HistoryEventKind::Published.into()
    };
    queue.record_event(sequence, &ticket, event);
    queue.charge(&ticket);
    // The retry of a rejected message must not be mistaken for a duplicate.
    if draft.dedupe != DedupeKind::None && !overflows {
        let until_ms = match (draft.dedupe, queue.settings().dedupe_window_ms) {
            (DedupeKind::Unique, _) => None,
            (_, 0) => Some(step.clock.deadline_after(DEDUPE_WINDOW_MS_DEFAULT)),
            (_, window_ms) => Some(step.clock.deadline_after(window_ms)),
        };
        let calendar_due_ms = if draft.has_calendar { row.due_at_ms } else { 0 };
        queue.dedupe.insert(step.store, step.timers, &row.dedupe_id, sequence, until_ms, calendar_due_ms)?;
    }
    if let Some(from) = &row.moved_from {
        link_histories(step, from, queue_id, sequence, &ticket);
    }
    Ok((ticket, overflows))
}

/// Records a move in both queues, so that either history leads to the other even after the message is gone.
fn link_histories(step: &mut Step<'_, impl Store>, from: &MovedFrom, queue_id: u64, sequence: u64, ticket: &Ticket) {
    let link =
        |linked_queue, linked_sequence| HistoryEvent { linked_queue, linked_sequence, ..HistoryEvent::default() };
    step.queues.modify(queue_id).record_event(sequence, ticket, || link(from.queue, from.sequence));
    if step.queues.live(from.queue).is_some() {
        step.queues.modify(from.queue).record_event(from.sequence, ticket, || link(queue_id, sequence));
    }
}

#[inline]
fn write(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    sequence: u64,
    row: Arc<MessageRecord>,
    ticket: &Ticket,
) -> StoreResult<()> {
    if ticket.message_id != 0 {
        step.ids.insert(step.store, queue_id, ticket.message_id, sequence, encode(&IdRecord::new(&row, ticket)));
    }
    message_records::insert(step.store, queue_id, sequence, ticket, row);
    if ticket.is_tracked {
        versions::track(step.store, step.meta, ticket.message_id)?;
    }
    Ok(())
}

/// Writes a new message and puts it into its first state.
#[inline]
fn place(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    sequence: u64,
    row: Arc<MessageRecord>,
    ticket: Ticket,
    overflows: bool,
) -> StoreResult<()> {
    let now_ms = step.clock.now_ms();
    write(step, queue_id, sequence, Arc::clone(&row), &ticket)?;
    let position = Position { due_at_ms: row.due_at_ms, sequence };
    if overflows || ticket.is_expired(now_ms) {
        let reason = if overflows { DeathReason::Overflow } else { DeathReason::Expired };
        // Clear `expires_at_ms`, because no expiry timer has been created for this message.
        removal::end(step, queue_id, sequence, &Ticket { expires_at_ms: 0, ..ticket }, Removal::Died(reason))?;
    } else if position.due_at_ms > now_ms || delay::must_follow_release(step, queue_id, position, &ticket)? {
        delay::schedule(step, queue_id, position, &ticket);
    } else if ticket.routes_due {
        removal::end(step, queue_id, sequence, &Ticket { expires_at_ms: 0, ..ticket }, Removal::Routed)?;
    } else {
        step.timers.arm_expiry(step.store, queue_id, position, ticket);
        // Pass the message record to the delivery code only if the body is stored inline. If the body is shared between
        // queues, the leader must read the message from the state store.
        dispatch::admit(step, queue_id, position, &ticket, Origin::Unindexed((row.shared_body == 0).then_some(row)))?;
    }
    Ok(())
}

fn hash_or_zero(name: &str) -> u64 {
    if name.is_empty() { 0 } else { key::hash(name) }
}
