//! Predicts how much a request adds to a namespace's usage, so that a quota blocks only requests that need more of it.

use std::collections::BTreeSet;

use super::machine::Machine;
use crate::apply::message::targets::Routes;
use crate::apply::publish::route::Resolver;
use crate::command::{Ack, ConflictAction, Due, OnConflict, PublishMessage};
use crate::limits::{CONFLICTS_MAX, COPIES_MAX, QUERY_READ_BYTES_MAX, ROUTING_COST_MAX};
use crate::state::{Load, Located, Queue, RecallPatterns, State, held, id_index, message_records, messages};
use crate::store::{StoreRead, StoreResult, key};

/// The minimum charge for reading one message, in bytes. It bounds the number of lookups for small messages.
const LOOKUP_BYTES: u64 = 256;

/// An upper bound on what a request adds to the [`Usage`](crate::Usage) of its namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Growth {
    /// The number of additional messages.
    pub messages: u64,
    /// The additional size of bodies and headers, in bytes.
    pub bytes: u64,
}

impl Growth {
    /// The growth of a request that adds nothing.
    pub const NONE: Growth = Growth { messages: 0, bytes: 0 };
    /// The growth of a request that has not been examined, or cannot be routed.
    pub const UNKNOWN: Growth = Growth { messages: u64::MAX, bytes: u64::MAX };
}

impl Machine {
    /// Returns the growth if `acks` and `batch` were applied now, as one transaction. Evictions are not deducted.
    pub fn growth(&self, store: &impl StoreRead, acks: &[Ack], batch: &[PublishMessage]) -> StoreResult<Growth> {
        let State { queues, topology, .. } = &self.state;
        let resolver = Resolver { state: Routes { queues, topology }, now_ms: self.now_ms() };
        let mut estimator = Estimator {
            state: &self.state,
            patterns: RecallPatterns::default(),
            spent: BTreeSet::new(),
            routing_budget: ROUTING_COST_MAX,
            bytes_read: 0,
        };
        let mut total = Growth::NONE;
        let mut copies = 0;
        for message in batch {
            let Ok(route) = resolver.route(message, &mut estimator.routing_budget) else { return Ok(Growth::UNKNOWN) };
            for queue_id in route.queues() {
                let growth = estimator.copy(store, &queues[queue_id], message)?;
                copies += 1;
                if growth == Growth::UNKNOWN || copies > COPIES_MAX {
                    return Ok(Growth::UNKNOWN);
                }
                total = Growth { messages: total.messages + growth.messages, bytes: total.bytes + growth.bytes };
            }
        }
        // A transaction with a lost or repeated lease stores nothing, so every lease can count as a message. The client
        // then learns of the lost lease instead of waiting for room.
        for ack in acks {
            for lease in &ack.leases {
                let row = queues.find(&ack.queue).and_then(|queue| queue.leases.verify(lease));
                total.messages = total.messages.saturating_sub(1);
                total.bytes = total.bytes.saturating_sub(row.map_or(0, |row| row.ticket.size()));
            }
        }
        Ok(total)
    }
}

/// The state of the prediction for one request.
struct Estimator<'a> {
    state: &'a State,
    patterns: RecallPatterns,
    /// The queues and message IDs whose waiting message may have been delivered or expired earlier in the request.
    spent: BTreeSet<(u64, &'a str)>,
    routing_budget: usize,
    bytes_read: u64,
}

impl<'a> Estimator<'a> {
    /// Returns the growth that a message causes in one queue.
    fn copy(&mut self, store: &impl StoreRead, queue: &Queue, new: &'a PublishMessage) -> StoreResult<Growth> {
        if queue.dedupe.find(store, &self.state.clock, &new.dedupe_id)?.is_some() {
            return Ok(Growth::NONE);
        }
        let id = (queue.id, new.content.message_id.as_str());
        let bytes = Load::from(&new.content).bytes;
        if let Some(options) = self.patterns.permitted(new.on_conflict, new.recall_pattern.as_deref(), &queue.name)
            && !self.spent.contains(&id)
            && let Some(old) = self.newest_waiting(store, queue, new)?
        {
            let now_ms = self.state.clock.now_ms();
            let due_ms = Due::requested_by(new).resolve(now_ms, 0).min(old.position.due_at_ms);
            if new.expires_at_ms != 0 || new.zero_ttl || due_ms <= now_ms && queue.roster.has_consumers() {
                self.spent.insert(id);
            }
            let keeps_body = matches!(options.action(), ConflictAction::Keep | ConflictAction::ReplaceDueTime)
                && old.ticket.expires_at_ms == 0;
            return Ok(Growth {
                messages: 0,
                bytes: if keeps_body { 0 } else { bytes.saturating_sub(old.ticket.size()) },
            });
        }
        Ok(self.fan_out(queue, new).map_or(Growth::UNKNOWN, |messages| Growth { messages, bytes: messages * bytes }))
    }

    /// Returns the number of messages that a copy becomes. Otherwise, one ack could pay for any number of copies by way
    /// of a delayed exchange.
    fn fan_out(&mut self, queue: &Queue, new: &PublishMessage) -> Option<u64> {
        let Some(exchange) = held::exchange_of(queue) else { return Some(1) };
        let keys: Vec<&str> = std::iter::once(&new.routing_key).chain(new.stored_keys()).map(String::as_str).collect();
        let found =
            self.state.topology.route(exchange, &keys, (&new.content).into(), &mut self.routing_budget, |_| None);
        Some(found.ok()?.len().max(1) as u64)
    }

    /// Returns the waiting message that `new` would keep or replace, unless the read limit of a query is reached first.
    fn newest_waiting(
        &mut self,
        store: &impl StoreRead,
        queue: &Queue,
        new: &PublishMessage,
    ) -> StoreResult<Option<Located>> {
        // Without the recall permission, *keep* stores its message beside one that expires before it is due.
        let may_replace = new.recall_pattern.is_none() || new.on_conflict.is_some_and(OnConflict::needs_recall);
        let now_ms = self.state.clock.now_ms();
        for sequence in
            id_index::scan(store, queue, key::hash(&new.content.message_id), 0, CONFLICTS_MAX)?.into_iter().rev()
        {
            if self.bytes_read >= QUERY_READ_BYTES_MAX {
                break;
            }
            let Some(row) = message_records::find(store, queue.id, sequence)? else { continue };
            self.bytes_read += LOOKUP_BYTES.max(row.size() as u64);
            if row.content.message_id == new.content.message_id
                && queue.leases.get(sequence).is_none()
                && let Some(old) = messages::locate_unleased(store, queue, sequence, &row)?
                && !old.state.is_parked()
                && (!old.ticket.routes_due || row.routing_key == new.routing_key)
            {
                return Ok((may_replace || !old.ticket.is_expired(old.position.due_at_ms.max(now_ms))).then_some(old));
            }
        }
        Ok(None)
    }
}
