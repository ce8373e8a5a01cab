//! The states of a message and the ways between them: scheduled → ready → leased → gone.
//!
//! A message that is not gone has its row in `Messages` and exactly one row that says where it stands: a
//! release timer (scheduled, unless it expires before it would be ready), a ready row or one of those that wait for
//! others of their group, a lease, or a timer that makes a dead letter of it, if an entry had too many of those. If it can
//! expire it has an expiry timer besides, until that fires; one that fires during a lease does nothing, and
//! the return looks at the time again.

use std::sync::Arc;

use crate::death::PendingDeath;
use crate::ending::Ending;
use crate::key::{self, Position, Timer, TimerKind};
use crate::limits::RELEASE_STEP_MAX;
use crate::machine::Step;
use crate::owner::Good;
use crate::record::{self, DeathReason, ExpiryRecord, LeaseRecord, MessageRecord, PlaceRecord, Ticket};
use crate::reply::{Delivery, Effect};
use crate::state::Queue;
use crate::store::{Store, StoreError, Table};
use crate::value::Value;

impl Ticket {
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms != 0 && self.expires_at_ms <= now_ms
    }
}

impl<S: Store> Step<'_, S> {
    /// Makes a message wait for its time, which is in the future.
    pub fn schedule(&mut self, queue_id: u64, position: Position, ticket: Ticket) {
        self.queue(queue_id).counts.scheduled += 1;
        self.add_due(queue_id, position);
        self.arm_expiry(queue_id, position, ticket);
        if !expires_scheduled(position, &ticket) {
            let timer = release_timer(queue_id, position);
            self.put_timer(timer, ticket);
        }
    }

    /// Sets the timer that ends the message's life, if it is to end by time.
    pub fn arm_expiry(&mut self, queue_id: u64, position: Position, ticket: Ticket) {
        if ticket.expires_at_ms != 0 {
            let timer = expiry_timer(queue_id, position.sequence, &ticket);
            self.put_timer(timer, record::encode(&ExpiryRecord { ticket, ready_at_ms: position.ready_at_ms }));
        }
    }

    pub fn put_timer(&mut self, timer: Timer, value: impl Into<Value>) {
        self.store.put(Table::Timers, &timer.key(), value);
        let next = &mut self.machine.next_timer_ms;
        *next = Some(next.map_or(timer.at_ms, |next| next.min(timer.at_ms)));
    }

    /// Deletes a timer, unless it has fired.
    pub fn cancel_timer(&mut self, timer: Timer) {
        let timer_key = timer.key();
        if timer.at_ms != 0 && timer_key.as_slice() >= self.machine.meta.timer_floor.as_ref() {
            self.store.delete(Table::Timers, &timer_key);
        }
    }

    /// Deletes the expiry timer, unless it has fired.
    pub fn disarm_expiry(&mut self, queue_id: u64, sequence: u64, ticket: &Ticket) -> Result<(), StoreError> {
        let timer = expiry_timer(queue_id, sequence, ticket);
        if !self.is_spent(timer)? {
            self.cancel_timer(timer);
        }
        Ok(())
    }

    /// Sets the expiry timer again if it fired during a lease and its time is still to come.
    fn rearm_expiry(&mut self, queue_id: u64, position: Position, ticket: Ticket) -> Result<(), StoreError> {
        if ticket.expires_at_ms != 0 && self.is_spent(expiry_timer(queue_id, position.sequence, &ticket))? {
            self.arm_expiry(queue_id, position, ticket);
        }
        Ok(())
    }

    /// Lets a message in among the ready ones; straight to a consumer if one waits.
    pub fn admit(
        &mut self,
        queue_id: u64,
        position: Position,
        ticket: Ticket,
        message: Option<Arc<MessageRecord>>,
    ) -> Result<(), StoreError> {
        if ticket.is_expired(self.now_ms()) {
            return self.expire(queue_id, position.sequence, &ticket);
        }
        if !self.take_turn(queue_id, position, &ticket)? {
            return Ok(());
        }
        let queue = self.queue(queue_id);
        // If nothing that may be delivered is ready, the newcomer is the first in order.
        if !queue.has_deliverable()
            && let Some(consumer_key) = queue.next_consumer(&ticket)
        {
            return self.deliver(queue_id, consumer_key, position, ticket, message);
        }
        self.put_ready(queue_id, position, ticket);
        self.dispatch(queue_id)?;
        self.wake(queue_id);
        Ok(())
    }

    /// Adds a message to those that may be delivered.
    pub fn put_ready(&mut self, queue_id: u64, position: Position, ticket: Ticket) {
        if let Some(queue) = self.machine.changing(queue_id) {
            queue.put_ready(self.store, position, ticket);
        }
    }

    /// Has the queue deliver at the end of the command, if a ready message is gone behind which others may have waited.
    pub fn let_through(&mut self, queue_id: u64, gone: &Ticket) {
        if gone.alone {
            self.unsettled.insert(queue_id);
        }
    }

    /// Tells waiting receive calls that something is left for them.
    pub fn wake(&mut self, queue_id: u64) {
        if self.queue(queue_id).has_deliverable() && self.woken.insert(queue_id) {
            self.effect(Effect::Wake { queue: queue_id });
        }
    }

    /// Takes the first ready message that is not over its time, if the queue can use it; those that are expire. Only so many of
    /// them in one command: the timer service finds the others.
    pub fn take_ready(
        &mut self,
        queue_id: u64,
        can_use: impl Fn(&Queue) -> bool,
    ) -> Result<Option<(Position, Ticket)>, StoreError> {
        let now_ms = self.now_ms();
        for _ in 0..RELEASE_STEP_MAX {
            let Some(queue) = self.machine.changing(queue_id) else { return Ok(None) };
            if queue.settings.paused || !can_use(queue) {
                return Ok(None);
            }
            let Some((position, ticket)) = queue.take_ready(self.store, now_ms)? else { return Ok(None) };
            if !ticket.is_expired(now_ms) {
                return Ok(Some((position, ticket)));
            }
            self.let_through(queue_id, &ticket);
            self.expire(queue_id, position.sequence, &ticket)?;
        }
        Ok(None)
    }

    /// Leases a message that is in no other state any more to a consumer, and has it sent.
    pub fn deliver(
        &mut self,
        queue_id: u64,
        consumer_key: u64,
        position: Position,
        ticket: Ticket,
        message: Option<Arc<MessageRecord>>,
    ) -> Result<(), StoreError> {
        let timeout_ms = self.lease_timeout_of(queue_id, consumer_key);
        let delivery = Delivery { message, ..self.grant(queue_id, consumer_key, timeout_ms, position, ticket)? };
        // A consumer among the available ones is always in the table.
        if let Some(consumer) = self.machine.consumers.get(&consumer_key) {
            let attachment = consumer.attachment;
            self.effect(Effect::Deliver { consumer: consumer_key, attachment, delivery });
        }
        Ok(())
    }

    /// How long a lease lasts by the queue's settings; none: as long as its consumer's session. `consumer_key` 0: of a
    /// receive call.
    pub fn lease_timeout_of(&self, queue_id: u64, consumer_key: u64) -> Option<u64> {
        let settings = self.machine.queues.get(&queue_id).map(|queue| &queue.settings);
        match self.machine.consumers.get(&consumer_key) {
            Some(consumer) if consumer.keeps_leases() => {
                settings.map(|settings| settings.work_timeout_ms).filter(|timeout_ms| *timeout_ms > 0)
            }
            _ => Some(settings.map_or(0, |settings| settings.lease_timeout_ms)),
        }
    }

    /// When a lease that begins now ends, in elapsed time; 0: not by time.
    pub fn lease_deadline(&self, timeout_ms: Option<u64>) -> u64 {
        timeout_ms.map_or(0, |timeout_ms| self.elapsed_ms().saturating_add(timeout_ms).max(1))
    }

    /// Leases a message that is in no other state any more. `consumer_key` 0: to a receive call.
    pub fn grant(
        &mut self,
        queue_id: u64,
        consumer_key: u64,
        timeout_ms: Option<u64>,
        position: Position,
        ticket: Ticket,
    ) -> Result<Delivery, StoreError> {
        let sequence = position.sequence;
        self.begin_turn(queue_id, sequence, &ticket)?;
        self.machine.meta.last_token += 1;
        let lease = LeaseRecord {
            ticket,
            ready_at_ms: position.ready_at_ms,
            token: self.machine.meta.last_token,
            consumer: consumer_key,
            deadline_ms: self.lease_deadline(timeout_ms),
        };
        self.store.insert(Table::Leases, &key::message(queue_id, sequence), lease);
        self.machine.note_lease_deadline(lease.deadline_ms, queue_id, sequence);
        let queue = self.queue(queue_id);
        queue.leases.insert(sequence, lease);
        queue.counts.leased += 1;
        queue.totals.delivered += 1;
        match self.machine.consumers.get_mut(&consumer_key) {
            Some(consumer) => {
                consumer.take(sequence, &ticket);
            }
            None => self.machine.recount_received(queue_id, 0, 1),
        }
        self.update_available(queue_id, consumer_key);
        Ok(self.machine.delivery_of(queue_id, sequence, &lease))
    }

    /// Ends a lease; what becomes of the message is the caller's affair. `None` if it is not leased.
    pub fn end_lease(&mut self, queue_id: u64, sequence: u64) -> Option<LeaseRecord> {
        self.end_lease_if(queue_id, sequence, |_| true)
    }

    /// The same, of a lease that is the one that is meant.
    pub fn end_lease_if(
        &mut self,
        queue_id: u64,
        sequence: u64,
        is_meant: impl FnOnce(&LeaseRecord) -> bool,
    ) -> Option<LeaseRecord> {
        let queue = self.queue(queue_id);
        let place = queue.leases.find(&sequence).ok()?;
        if !is_meant(queue.leases.at_mut(place)) {
            return None;
        }
        let (_, lease) = queue.leases.remove_at(place);
        queue.counts.leased -= 1;
        self.machine.lease_deadlines.remove(&(lease.deadline_ms, queue_id, sequence));
        self.store.delete(Table::Leases, &key::message(queue_id, sequence));
        match self.machine.consumers.get_mut(&lease.consumer) {
            Some(consumer) => {
                let before = consumer.promised();
                consumer.held.remove(&sequence);
                // It held nothing else.
                consumer.holds_alone &= !lease.ticket.alone;
                self.machine.owners.recount(&consumer.holder, Good::Leases, before, consumer.promised());
            }
            None => self.machine.recount_received(queue_id, 1, 0),
        }
        self.update_available(queue_id, lease.consumer);
        Some(lease)
    }

    /// Notes anew whether a consumer can take another message, after what it holds or may hold has changed.
    pub fn update_available(&mut self, queue_id: u64, consumer_key: u64) {
        if let Some(consumer) = self.machine.consumers.get(&consumer_key)
            && let Some(queue) = self.machine.queues.get_mut(&queue_id)
        {
            queue.set_available(consumer_key, consumer);
        }
    }

    /// Brings a message whose lease ended back, or out if it came back too often or is over its time. The queue is
    /// to be dispatched afterwards.
    pub fn bring_back(
        &mut self,
        queue_id: u64,
        sequence: u64,
        lease: LeaseRecord,
        way: Return,
    ) -> Result<(), StoreError> {
        let now_ms = self.now_ms();
        let queue = self.queue(queue_id);
        queue.totals.returned += 1;
        let mut ticket = lease.ticket;
        if matches!(way, Return::InOrder | Return::UntriedAfter(_)) {
            queue.totals.given_back += 1;
            ticket.given_back = ticket.given_back.saturating_add(1);
        } else {
            ticket.delivery_count = ticket.delivery_count.saturating_add(1);
            let returns_max = queue.settings.returns_max();
            if returns_max.is_some_and(|max| ticket.delivery_count > max) {
                queue.totals.exhausted += 1;
                return self.end(queue_id, sequence, &ticket, Ending::Died(DeathReason::DeliveryLimit));
            }
            ticket.alone |= way == Return::FromTheDead && returns_max.is_some();
        }
        if ticket.is_expired(now_ms) {
            return self.expire(queue_id, sequence, &ticket);
        }
        let delay_ms = match (way, &queue.settings.backoff) {
            (Return::After(delay_ms) | Return::UntriedAfter(delay_ms), _) => delay_ms,
            (Return::AfterBackoff | Return::FromTheDead, Some(backoff)) => {
                backoff.wait_ms(now_ms, sequence, ticket.delivery_count)
            }
            (Return::AfterBackoff | Return::FromTheDead | Return::AtOnce | Return::InOrder, _) => 0,
        };
        if delay_ms > 0 {
            let position = Position { ready_at_ms: now_ms.saturating_add(delay_ms), sequence };
            self.disarm_expiry(queue_id, sequence, &ticket)?;
            self.move_to(queue_id, position, &mut ticket);
            self.schedule(queue_id, position, ticket);
        } else {
            let position = Position { ready_at_ms: lease.ready_at_ms, sequence };
            self.rearm_expiry(queue_id, position, ticket)?;
            self.put_ready(queue_id, position, ticket);
        }
        Ok(())
    }

    /// Notes that a message stands elsewhere, or expires at another time, than its publish said.
    pub fn move_to(&mut self, queue_id: u64, position: Position, ticket: &mut Ticket) {
        let place_key = key::message(queue_id, position.sequence);
        if ticket.moved {
            self.store.delete(Table::Places, &place_key);
        }
        ticket.moved = true;
        let place = PlaceRecord { ready_at_ms: position.ready_at_ms, expires_at_ms: Some(ticket.expires_at_ms) };
        self.store.put(Table::Places, &place_key, record::encode(&place));
    }

    /// Ends the life of a message that is in no state any more. One that died becomes a dead letter, if the queue has a
    /// use for those, before the command is over; and so is one passed on that is to be.
    pub fn end(&mut self, queue_id: u64, sequence: u64, ticket: &Ticket, ending: Ending) -> Result<(), StoreError> {
        self.note_ending(queue_id, sequence, ticket, ending)?;
        if ticket.is_forgotten_with(ending == Ending::Recalled) {
            self.forget_dedupe_id(queue_id, sequence)?;
        }
        self.disarm_expiry(queue_id, sequence, ticket)?;
        self.end_turn(queue_id, sequence, ticket)?;
        self.note_move(queue_id);
        let queue = self.queue(queue_id);
        queue.counts.bytes -= ticket.size();
        queue.totals.acknowledged += u64::from(ending == Ending::Acknowledged);
        let reason = match ending {
            Ending::Died(reason) if queue.settings.dead_letter.is_some() => Some(reason),
            Ending::PassedOn => None,
            _ => return self.erase(queue_id, sequence, ticket),
        };
        let explanation =
            if reason.is_some_and(DeathReason::is_verdict) { self.explanation.clone() } else { String::new() };
        self.deaths.push_back(PendingDeath {
            queue: queue_id,
            sequence,
            ticket: *ticket,
            reason,
            explanation,
            reached: 0,
        });
        Ok(())
    }

    /// Deletes the rows of a message whose life has ended.
    pub fn erase(&mut self, queue_id: u64, sequence: u64, ticket: &Ticket) -> Result<(), StoreError> {
        let message_key = key::message(queue_id, sequence);
        self.store.delete(Table::Messages, &message_key);
        if ticket.moved {
            self.store.delete(Table::Places, &message_key);
        }
        if ticket.message_id != 0 {
            self.store.delete(Table::MessageIds, &key::message_id(queue_id, ticket.message_id, sequence));
        }
        self.drop_share(ticket.shared_body)
    }
}

/// How a message comes back whose lease ended without an ack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Return {
    /// To its old position.
    AtOnce,
    /// The same, and it does not count as a try.
    InOrder,
    /// After a delay.
    After(u64),
    /// The same, and it does not count as a try.
    UntriedAfter(u64),
    /// After what the queue's policy says; at once without one.
    AfterBackoff,
    /// The same, of a consumer that did not come back: it may have died of this very message, which is delivered alone from
    /// now on, if the queue has a limit that others would reach with it.
    FromTheDead,
}

/// True if a message would expire before, or when, it becomes ready: then it has no release timer.
pub(crate) fn expires_scheduled(position: Position, ticket: &Ticket) -> bool {
    ticket.expires_at_ms != 0 && ticket.expires_at_ms <= position.ready_at_ms
}

pub(crate) fn release_timer(queue: u64, position: Position) -> Timer {
    Timer { at_ms: position.ready_at_ms, kind: TimerKind::Release, queue, sequence: position.sequence }
}

pub(crate) fn expiry_timer(queue: u64, sequence: u64, ticket: &Ticket) -> Timer {
    Timer { at_ms: ticket.expires_at_ms, kind: TimerKind::Expire, queue, sequence }
}
