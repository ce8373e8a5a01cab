//! Finds the messages that delayed exchanges hold for a queue.
//!
//! Nothing is indexed by destination, because bindings can change until a message is due. Instead, each candidate is
//! routed when it is looked up, so publishing pays nothing for this view.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::messages::{Located, MessageState};
use super::meta::Meta;
use super::queue::Queue;
use super::queues::Queues;
use super::recall_patterns::RecallPatterns;
use super::topology::Topology;
use super::{exclusions, id_index, message_records, messages};
use crate::command::{Content, Filter, HOLDING_QUEUE_SUFFIX};
use crate::limits::{
    BYTES_PER_COST_UNIT, HELD_SCAN_MAX, HORIZON_MS, MUTATE_BYTES_MAX, MUTATE_HANDLES_MAX, ROUTING_COST_MAX,
};
use crate::record::{MessageRecord, Ticket, min_nonzero};
use crate::routing::Destination;
use crate::store::{RowKey, StoreRead, StoreResult, Table, Value, key};

const DELAY_HEADER: &str = "x-delay";
/// The charge for looking for a message in one holding queue, in bytes.
const LOOKUP_BYTES: u64 = 256;
/// The size at which a lookup by ID gives up on held messages that are all meant for other queues.
const FOREIGN_BYTES_MAX: u64 = 8 * MUTATE_BYTES_MAX;

/// A message in a holding queue, which the current bindings route to a given queue.
#[derive(Debug, Clone)]
pub(crate) struct Held {
    /// The ID of the holding queue.
    pub holding: u64,
    /// The message's place in the holding queue.
    pub found: Located,
    /// The message, with its delay marked as applied.
    pub row: MessageRecord,
    /// Whether another queue is also waiting for the message.
    pub is_shared: bool,
}

impl Held {
    /// Returns the message with the priority and expiry time that it will have in `queue`.
    pub fn seen_from(&self, queue: &Queue) -> Located {
        let Located { position, ticket, .. } = self.found;
        let priority = queue.clamp_priority(self.row.priority.max(self.row.published_priority)).into();
        let expires_at_ms = match queue.settings().message_ttl_ms {
            0 => ticket.expires_at_ms,
            ttl_ms => min_nonzero(ticket.expires_at_ms, position.due_at_ms.saturating_add(ttl_ms)),
        };
        Located { ticket: Ticket { priority, expires_at_ms, rank_offset: 0, ..ticket }, ..self.found }
    }

    /// Returns whether the copy for `queue` matches a filter, regardless of the filter's states.
    pub fn matches(&self, queue: &Queue, filter: &Filter) -> bool {
        filter.matches_due_time(self.found.position.due_at_ms)
            && !filter.has_failure_condition()
            && filter.matches_priority(self.seen_from(queue).ticket.priority)
            && filter.matches_content(&self.row.content)
    }
}

/// One page of a queue's messages with the same ID.
#[derive(Default)]
pub(crate) struct IdPage {
    /// The sequence numbers, in ascending order.
    pub sequences: Vec<u64>,
    /// Those of the messages that are held.
    pub held: BTreeMap<u64, Held>,
    pub has_more: bool,
    /// Whether the lookup gave up among held messages that are meant for other queues.
    pub is_truncated: bool,
    pub bytes_read: u64,
}

impl IdPage {
    /// Returns the publisher of a held message that would have replaced `row`, an early copy in `queue`, if that were
    /// still held.
    pub fn replaced_by(&self, queue: &Queue, row: &MessageRecord, patterns: &mut RecallPatterns) -> Option<String> {
        self.held.iter().find_map(|(sequence, Held { row: newer, .. })| {
            let replaces = newer.version_or(*sequence) > row.version
                && newer.replaces_in(queue.id)
                && (&newer.exchange, &newer.routing_key) == (&row.exchange, &row.routing_key)
                && patterns.allows(newer.recall_pattern.as_deref(), &queue.name);
            replaces.then(|| newer.publisher.clone())
        })
    }
}

/// A read-only view of what is held for one queue. Lookups add their cost, including routing, to `bytes_read`.
#[derive(Clone, Copy)]
pub(crate) struct Upstream<'a> {
    pub queue_id: u64,
    pub queues: &'a Queues,
    pub topology: &'a Topology,
    pub meta: &'a Meta,
}

impl Upstream<'_> {
    /// Returns the IDs of the holding queues whose exchanges have a route to the queue, for any routing key.
    pub fn all_holding_queues(self) -> impl Iterator<Item = u64> {
        let exchanges = self.topology.upstream(Destination::Queue(self.queue_id));
        exchanges
            .filter_map(move |exchange| self.queues.holding_queue(&exchange.record.declaration.exchange))
            .filter(move |id| *id != self.queue_id)
    }

    /// Like [`Self::all_holding_queues`], but omits those without scheduled messages.
    pub fn holding_queues(self) -> Vec<u64> {
        self.all_holding_queues().filter(|id| self.queues[*id].counts().scheduled > 0).collect()
    }

    /// Returns whether a message has left a holding queue, but may not have reached the queue yet.
    pub fn is_routing(self) -> bool {
        self.all_holding_queues().any(|id| self.queues[id].deferred_departures > 0)
    }

    /// Reads up to `limit` rows of the unroutable messages that await another attempt because routes have changed.
    /// `from` is a key whose queue ID is ignored.
    pub fn scan_retained(self, store: &impl StoreRead, from: &[u8], limit: usize) -> StoreResult<Vec<(RowKey, Value)>> {
        let mut rows = Vec::new();
        if self.meta.row().retention.as_ref().is_some_and(|retention| retention.scan.is_some()) {
            for id in self.all_holding_queues().filter(|id| self.queues[*id].counts().retained > 0) {
                rows.extend(store.scan(Table::Retained, &with_queue(id, from), &key::id(id + 1), limit)?);
                rows.sort_by(|one, other| one.0.get(8..).cmp(&other.0.get(8..)));
                rows.truncate(limit);
            }
        }
        Ok(rows)
    }

    /// Returns whether every message of a holding queue is known to go to the queue.
    pub fn takes_all(self, store: &impl StoreRead, holding: u64) -> StoreResult<bool> {
        Ok(self.topology.always_reaches(exchange_of(&self.queues[holding]), self.queue_id)
            && !exclusions::any(store, self.meta, holding)?)
    }

    /// Looks for a message in the given holding queues.
    pub fn find(
        self,
        store: &impl StoreRead,
        holdings: &[u64],
        sequence: u64,
        bytes_read: &mut u64,
    ) -> StoreResult<Option<Held>> {
        for &holding in holdings {
            *bytes_read += LOOKUP_BYTES;
            if let Some(found) = messages::locate(store, &self.queues[holding], sequence)?
                && found.state == MessageState::Scheduled
            {
                return self.route(store, holding, found, bytes_read);
            }
        }
        Ok(None)
    }

    /// Looks up a row that [`super::scan_due`] or [`Self::scan_retained`] returned.
    pub fn at_row(
        self,
        store: &impl StoreRead,
        (row_key, value): (RowKey, Value),
        bytes_read: &mut u64,
    ) -> StoreResult<Option<Held>> {
        let holding = key::parse_id(Table::Due, row_key.get(..8).unwrap_or_default())?;
        let table = if key::parse_message(&row_key).is_some() { Table::Retained } else { Table::Due };
        let found = messages::locate_by_index(store, &self.queues[holding], table, &row_key, value)?;
        found.map_or(Ok(None), |found| self.route(store, holding, found, bytes_read))
    }

    /// Like [`messages::find_by_id`], but includes held messages.
    pub fn find_by_id(self, store: &impl StoreRead, message_id: &str, after: u64) -> StoreResult<IdPage> {
        let (hash, mut candidates) = (key::hash(message_id), BTreeMap::new());
        let (sequences, has_more) = messages::find_by_id(store, &self.queues[self.queue_id], hash, after)?;
        let mut page = IdPage { sequences, has_more, ..IdPage::default() };
        for holding in self.holding_queues() {
            let found = id_index::scan(store, &self.queues[holding], hash, after, HELD_SCAN_MAX - candidates.len())?;
            candidates.extend(found.into_iter().map(|sequence| (sequence, holding)));
        }
        page.is_truncated = candidates.len() == HELD_SCAN_MAX;
        let mut bytes_read = 0;
        for (sequence, holding) in candidates {
            if bytes_read >= MUTATE_BYTES_MAX && !page.held.is_empty() {
                page.sequences.retain(|it| *it < sequence);
                page.has_more = true;
                break;
            }
            // The caller resumes after the last message, so a page cannot end among the messages of other queues.
            if bytes_read >= FOREIGN_BYTES_MAX {
                page.is_truncated = true;
                break;
            }
            let held = self.find(store, &[holding], sequence, &mut bytes_read)?;
            page.held.extend(held.filter(|it| it.row.content.message_id == message_id).map(|it| (sequence, it)));
        }
        page.sequences.extend(page.held.keys());
        page.sequences.sort_unstable();
        page.has_more |= page.sequences.len() > MUTATE_HANDLES_MAX;
        page.sequences.truncate(MUTATE_HANDLES_MAX);
        Ok(IdPage { bytes_read, ..page })
    }

    /// Routes a held message, and returns it if the queue is waiting for it.
    pub fn route(
        self,
        store: &impl StoreRead,
        holding: u64,
        found: Located,
        bytes_read: &mut u64,
    ) -> StoreResult<Option<Held>> {
        let routed = self.targets(store, holding, found, bytes_read)?;
        Ok(routed.and_then(|(held, targets)| targets.contains(&self.queue_id).then_some(held)))
    }

    /// Routes a held message, and returns it with the IDs of all queues that are waiting for it.
    pub fn targets(
        self,
        store: &impl StoreRead,
        holding: u64,
        found: Located,
        bytes_read: &mut u64,
    ) -> StoreResult<Option<(Held, BTreeSet<u64>)>> {
        let sequence = found.position.sequence;
        let excluded = exclusions::read(store, self.meta, holding, sequence)?;
        *bytes_read += size_of_val(&excluded[..]) as u64;
        if !found.ticket.routes_due || excluded.contains(&self.queue_id) {
            return Ok(None);
        }
        let Some(row) = message_records::read(store, holding, sequence, &found.ticket)? else { return Ok(None) };
        let (mut row, mut budget) = (Arc::unwrap_or_clone(row), ROUTING_COST_MAX);
        mark_delay_applied(&mut row.content);
        let keys: Vec<&str> =
            std::iter::once(&row.routing_key).chain(&row.additional_keys).map(String::as_str).collect();
        let exchange = exchange_of(&self.queues[holding]);
        let mut targets =
            self.topology.route(exchange, &keys, (&row.content).into(), &mut budget, |_| None).unwrap_or_default();
        *bytes_read += (row.size() + (ROUTING_COST_MAX - budget) * BYTES_PER_COST_UNIT) as u64;
        for id in &excluded {
            targets.remove(id);
        }
        Ok(Some((Held { holding, found, row, is_shared: targets.len() > 1 }, targets)))
    }
}

/// Replaces the queue ID at the start of a key.
pub fn with_queue(queue_id: u64, row_key: &[u8]) -> Vec<u8> {
    [&key::id(queue_id), row_key.get(8..).unwrap_or_default()].concat()
}

/// Returns the name of the exchange that a holding queue belongs to.
pub fn exchange_of(holding: &Queue) -> &str {
    holding.name.strip_suffix(HOLDING_QUEUE_SUFFIX).unwrap_or_default()
}

/// Returns the delay that an AMQP message requests with `x-delay`, unless it is invalid or has already been applied.
pub(crate) fn pending_delay_ms(content: &Content) -> Option<u64> {
    let text = content.headers.get(DELAY_HEADER).filter(|_| content.is_amqp())?;
    let whole = text.split_once('.').map_or(text.as_str(), |(whole, _)| whole);
    whole.parse().ok().filter(|delay_ms| (1..=HORIZON_MS).contains(delay_ms))
}

/// Negates `x-delay` to record that the delay has elapsed.
pub fn mark_delay_applied(content: &mut Content) {
    if let Some(delay_ms) = pending_delay_ms(content) {
        content.headers.insert(DELAY_HEADER.to_owned(), format!("-{delay_ms}"));
    }
}
