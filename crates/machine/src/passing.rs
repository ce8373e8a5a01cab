//! Exchanges that route a message when it is due, as RabbitMQ's plugin for delayed messages does.
//!
//! Until then it is a scheduled message of the exchange's *holding queue*: a queue like any other, so that it is listed, recalled and
//! moved as in any other. It does not become ready there, but is *passed on* to the queues that are bound by then.

use std::sync::Arc;

use crate::body::read_row;
use crate::command::{DeclareExchange, DeclareQueue, QueueSettings, holding_queue};
use crate::limits::{DEDUPE_WINDOW_MS_DEFAULT, HOLDING_QUEUE_IDLE_MS, LEASE_TIMEOUT_MS_DEFAULT};
use crate::machine::{Machine, Step};
use crate::publish::{Draft, Due};
use crate::record::Ticket;
use crate::reply::{Refusal, Reply};
use crate::store::{Store, StoreError};
use crate::view::QueueView;

/// What a holding queue is [declared with](DeclareQueue::declared_with): somebody else's queue of such a name is not taken for one.
const HOLDS: &str = "holding queue";

impl QueueView {
    /// True if it came with an exchange, and holds what that delays.
    pub fn is_holding_queue(&self) -> bool {
        self.declared_with == HOLDS
    }
}

impl Machine {
    /// The id of an exchange's holding queue, unless somebody has deleted it.
    pub(crate) fn holding_queue(&self, exchange: &str) -> Option<u64> {
        let id = *self.queue_names.get(&holding_queue(exchange))?;
        (self.queues.get(&id)?.declared_with == HOLDS).then_some(id)
    }
}

impl<S: Store> Step<'_, S> {
    /// Makes an exchange's holding queue, or keeps the one that is there.
    pub fn open_holding_queue(&mut self, exchange: &DeclareExchange) -> Result<(), Refusal> {
        if let Some(id) = self.machine.holding_queue(&exchange.exchange) {
            self.set_idle_ttl(id, 0);
            return Ok(());
        }
        let queue = holding_queue(&exchange.exchange);
        if self.machine.queue_names.contains_key(&queue) {
            return Err(Refusal::QueueDiffers { queue, field: "declared_with" });
        }
        let settings = QueueSettings {
            lease_timeout_ms: LEASE_TIMEOUT_MS_DEFAULT,
            dedupe_window_ms: DEDUPE_WINDOW_MS_DEFAULT,
            ..QueueSettings::default()
        };
        let (owner, declared_with) = (exchange.owner.clone(), HOLDS.to_owned());
        match self.declare_queue(DeclareQueue { queue, settings, owner, declared_with }) {
            Reply::Refused(refusal) => Err(refusal),
            _ => Ok(()),
        }
    }

    /// Lets the holding queue of an exchange that goes go when it is empty. Until then the exchange may be declared anew, and nothing is lost.
    pub fn leave_holding_queue(&mut self, exchange: &str) {
        if let Some(id) = self.machine.holding_queue(exchange) {
            self.set_idle_ttl(id, HOLDING_QUEUE_IDLE_MS);
        }
    }

    fn set_idle_ttl(&mut self, queue_id: u64, idle_ttl_ms: u64) {
        self.queue(queue_id).settings.idle_ttl_ms = idle_ttl_ms;
        self.touch(queue_id);
    }

    /// Stores a message that is due in the queues that its exchange finds, after those up to the id `reached`. If that was only a part:
    /// the id of the last queue that has it.
    pub fn pass_on(
        &mut self,
        queue_id: u64,
        sequence: u64,
        ticket: &Ticket,
        reached: u64,
    ) -> Result<Option<u64>, StoreError> {
        let Some(message) = read_row(self.store, queue_id, sequence)? else { return Ok(None) };
        let message = Arc::unwrap_or_clone(message);
        let (mut targets, looks) = self.machine.targets_of(&message.exchange, &message.routing_key, &message);
        let next = self.next_part(&mut targets, &message, reached, looks);
        if reached == 0 {
            let totals = &mut self.queue(queue_id).totals;
            *if targets.is_empty() { &mut totals.unroutable } else { &mut totals.passed_on } += 1;
        }
        let draft = Draft {
            due: Due::After(0),
            ttl_ms: message.ttl_ms,
            expire_at_ms: message.expire_at_ms,
            published_at_ms: Some(message.published_at_ms),
            ..Draft::going_on(message, ticket)
        };
        self.store_copies(draft, &targets)?;
        Ok(next)
    }
}
