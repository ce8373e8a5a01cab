//! Messages that delayed exchanges hold.
//!
//! A held message is one message, stored only in its exchange's holding queue. Nothing is indexed by destination, because
//! bindings can change until it is due. Instead, it is routed whenever it is looked up, so publishing pays nothing for
//! the view from its destinations.

pub(crate) mod route_cache;

use std::collections::BTreeSet;
use std::sync::Arc;

use super::message_records;
use super::messages::{Located, MessageState};
use super::queue::Queue;
use super::topology::Topology;
use crate::command::{Content, Filter, HOLDING_QUEUE_SUFFIX};
use crate::limits::{BYTES_PER_COST_UNIT, HORIZON_MS, ROUTING_COST_MAX};
use crate::record::{MessageRecord, QueueKind, Ticket, min_nonzero};
use crate::store::{StoreRead, StoreResult};

const DELAY_HEADER: &str = "x-delay";

/// A message in a holding queue that has yet to be routed.
#[derive(Debug, Clone)]
pub(crate) struct Held {
    /// The ID of the holding queue.
    pub holding: u64,
    /// The message's place in the holding queue. It is retained if it had no route when it became due.
    pub found: Located,
    /// The message, with its delay marked as applied.
    pub row: MessageRecord,
    /// The IDs of the queues to which the current bindings route it.
    pub destinations: BTreeSet<u64>,
}

impl Held {
    /// Reads and routes a message of `queue`. Returns `None` unless it is held. Adds the cost to `bytes_read`.
    pub fn read(
        store: &impl StoreRead,
        topology: &Topology,
        queue: &Queue,
        found: &Located,
        bytes_read: &mut u64,
    ) -> StoreResult<Option<Held>> {
        let Some(exchange) = exchange_of(queue).filter(|_| found.ticket.routes_due) else { return Ok(None) };
        let Some(row) = message_records::read(store, queue.id, found.position.sequence, &found.ticket)? else {
            return Ok(None);
        };
        let mut row = Arc::unwrap_or_clone(row);
        mark_delay_applied(&mut row.content);
        let keys: Vec<&str> =
            std::iter::once(&row.routing_key).chain(&row.additional_keys).map(String::as_str).collect();
        let mut budget = ROUTING_COST_MAX;
        let destinations =
            topology.route(exchange, &keys, (&row.content).into(), &mut budget, |_| None).unwrap_or_default();
        *bytes_read += (row.size() + (ROUTING_COST_MAX - budget) * BYTES_PER_COST_UNIT) as u64;
        Ok(Some(Held { holding: queue.id, found: found.clone(), row, destinations }))
    }

    /// Returns the message as scheduled, with the priority and expiry time that it will have in `queue`.
    pub fn seen_from(&self, queue: &Queue) -> Located {
        let Located { position, ticket, .. } = self.found;
        let priority = queue.clamp_priority(self.row.priority.max(self.row.published_priority)).into();
        let expires_at_ms = match queue.settings().message_ttl_ms {
            0 => ticket.expires_at_ms,
            ttl_ms => min_nonzero(ticket.expires_at_ms, position.due_at_ms.saturating_add(ttl_ms)),
        };
        Located { state: MessageState::Scheduled, position, ticket: Ticket { priority, expires_at_ms, ..ticket } }
    }

    /// Returns whether the message matches a filter in `queue`, regardless of the filter's states.
    pub fn matches(&self, queue: &Queue, filter: &Filter) -> bool {
        filter.matches_due_time(self.found.position.due_at_ms)
            && !filter.has_failure_condition()
            && filter.matches_priority(self.seen_from(queue).ticket.priority)
            && filter.matches_content(&self.row.content)
    }
}

/// Returns the name of the exchange that a queue holds messages for, or `None` for an ordinary queue.
pub fn exchange_of(queue: &Queue) -> Option<&str> {
    match queue.kind() {
        QueueKind::Ordinary => None,
        QueueKind::Holding => queue.name.strip_suffix(HOLDING_QUEUE_SUFFIX),
    }
}

/// Returns the delay that an AMQP message requests with `x-delay`, unless it is invalid or has already been applied.
pub(crate) fn pending_delay_ms(content: &Content) -> Option<u64> {
    let text = content.headers.get(DELAY_HEADER).filter(|_| content.is_amqp())?;
    let whole = text.split_once('.').map_or(text.as_str(), |(whole, _)| whole);
    whole.parse().ok().filter(|delay_ms| (1..=HORIZON_MS).contains(delay_ms))
}

/// Negates `x-delay` to record that the delay has elapsed.
pub fn mark_delay_applied(content: &mut Content) {
    if let Some(delay_ms) = pending_delay_ms(content)
        && let Some(text) = content.headers.get_mut(DELAY_HEADER)
    {
        *text = (-delay_ms.cast_signed()).to_string();
    }
}
