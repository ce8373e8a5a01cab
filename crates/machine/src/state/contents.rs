//! The messages that a queue shows: its own, and those that delayed exchanges hold for it.
//!
//! Every operation on a queue's messages finds them here, so none can overlook the held ones.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::due_scan::scan_due;
use super::held::{self, Held};
use super::messages::{Located, MessageState};
use super::meta::Meta;
use super::queue::Queue;
use super::queues::Queues;
use super::topology::Topology;
use super::{id_index, last_failures, message_records, messages};
use crate::command::Filter;
use crate::limits::{HELD_SCAN_MAX, MUTATE_BYTES_MAX, MUTATE_HANDLES_MAX};
use crate::record::{IdRecord, QueueKind};
use crate::routing::Destination;
use crate::store::{RowKey, StoreRead, StoreResult, Table, Value, key};

/// The charge for looking for a message in one holding queue, in bytes.
const LOOKUP_BYTES: u64 = 256;
/// The size at which a lookup by ID gives up on held messages that are all meant for other queues.
const FOREIGN_BYTES_MAX: u64 = 8 * MUTATE_BYTES_MAX;

/// A read-only view of the messages that one queue shows. Lookups add the cost of held messages to `bytes_read`.
#[derive(Clone, Copy)]
pub(crate) struct Contents<'a> {
    pub queue_id: u64,
    pub queues: &'a Queues,
    pub topology: &'a Topology,
    pub meta: &'a Meta,
}

/// A message that a queue shows.
#[derive(Debug, Clone)]
pub(crate) enum Entry {
    Own(Located),
    Held(Box<Held>),
}

/// A row of an index, which [`Contents::read`] resolves.
pub(crate) struct IndexRow {
    /// The position of the row in a scan. It starts with the ID of the scanned queue.
    pub key: RowKey,
    state: MessageState,
    /// The ID of the queue that stores the message.
    source: u64,
    value: Value,
}

/// One page of a queue's messages with the same ID. Hash collisions can cause false matches among its own messages.
#[derive(Default)]
pub(crate) struct IdPage {
    /// The sequence numbers, in ascending order.
    pub sequences: Vec<u64>,
    pub has_more: bool,
    /// Whether the lookup gave up among held messages that are meant for other queues.
    pub is_truncated: bool,
    /// The messages that the lookup has already read.
    pub entries: BTreeMap<u64, Entry>,
    pub hints: Hints,
    pub bytes_read: u64,
}

/// Hints about where a request's messages are stored. They stay valid while the request changes those messages.
#[derive(Default)]
pub(crate) struct Hints {
    /// The holding queues to search, from [`Contents::holding_queues`].
    pub holdings: Vec<u64>,
    /// By sequence number, the ID of the queue that stores a message, and its row in the ID index.
    id_rows: BTreeMap<u64, (u64, IdRecord)>,
}

impl Hints {
    /// Creates the hints for messages that are known only by their sequence numbers.
    pub fn new(holdings: Vec<u64>) -> Hints {
        Hints { holdings, id_rows: BTreeMap::new() }
    }

    /// Returns a message's row in the ID index, if it has been read and is not empty.
    pub fn id_row(&self, sequence: u64) -> Option<&IdRecord> {
        self.id_rows.get(&sequence).map(|(_, id_row)| id_row)
    }

    /// Like [`id_index::scan`], but keeps the rows.
    fn scan(
        &mut self,
        store: &impl StoreRead,
        queue: &Queue,
        hash: u64,
        after: u64,
        limit: usize,
    ) -> StoreResult<Vec<u64>> {
        let mut sequences = Vec::new();
        for (sequence, value) in id_index::scan_rows(store, queue, hash, after, limit)? {
            if let Some(id_row) = id_index::decode_row(value)? {
                self.id_rows.insert(sequence, (queue.id, id_row));
            }
            sequences.push(sequence);
        }
        Ok(sequences)
    }
}

impl Entry {
    /// Returns the ID of the queue that stores a message which `queue_id` shows, and the message's place there.
    pub fn stored(&self, queue_id: u64) -> (u64, &Located) {
        match self {
            Entry::Own(found) => (queue_id, found),
            Entry::Held(held) => (held.holding, &held.found),
        }
    }

    /// Returns the state in which the queue shows the message.
    pub fn state(&self) -> MessageState {
        match self {
            Entry::Own(found) => found.state,
            Entry::Held(_) => MessageState::Scheduled,
        }
    }

    /// Returns whether the message matches a filter in `queue`, regardless of the filter's states.
    pub fn matches(
        &self,
        store: &impl StoreRead,
        queue: &Queue,
        filter: &Filter,
        bytes_read: &mut u64,
    ) -> StoreResult<bool> {
        match self {
            Entry::Own(found) => matches_filter(store, queue, filter, found, bytes_read),
            Entry::Held(held) => Ok(held.matches(queue, filter)),
        }
    }
}

impl IndexRow {
    /// Returns a row of `queue_id`'s scan, for a row of that queue or of a holding queue.
    pub fn new(queue_id: u64, state: MessageState, (row_key, value): (RowKey, Value)) -> StoreResult<IndexRow> {
        let source = key::parse_id(table_of(state), row_key.get(..8).unwrap_or_default())?;
        let key = match source == queue_id {
            true => row_key,
            false => [&key::id(queue_id), &row_key[8..]].concat()[..].into(),
        };
        Ok(IndexRow { key, state, source, value })
    }
}

impl IdPage {
    /// Adds sequence numbers. A list that was cut short must have more than [`MUTATE_HANDLES_MAX`] of them.
    pub fn merge(&mut self, sequences: impl IntoIterator<Item = u64>) {
        let end = if self.has_more { self.sequences.last().copied().unwrap_or(0) } else { u64::MAX };
        self.sequences.extend(sequences.into_iter().filter(|sequence| *sequence <= end));
        self.sequences.sort_unstable();
        self.has_more |= self.sequences.len() > MUTATE_HANDLES_MAX;
        self.sequences.truncate(MUTATE_HANDLES_MAX);
    }
}

impl<'a> Contents<'a> {
    pub fn queue(self) -> &'a Queue {
        &self.queues[self.queue_id]
    }

    /// Returns the IDs of the holding queues whose exchanges have a route to the queue, for any routing key.
    pub fn all_holding_queues(self) -> impl Iterator<Item = u64> {
        let exchanges = self.topology.upstream(Destination::Queue(self.queue_id));
        exchanges
            .filter_map(move |exchange| self.queues.holding_queue(&exchange.record.declaration.exchange))
            .filter(move |id| *id != self.queue_id)
    }

    /// Like [`Self::all_holding_queues`], but omits those that hold nothing.
    pub fn holding_queues(self) -> Vec<u64> {
        let holds_any = |queue: &Queue| queue.counts().scheduled > 0 || self.may_reroute(queue);
        self.all_holding_queues().filter(|id| holds_any(&self.queues[*id])).collect()
    }

    /// Returns whether a holding queue has unroutable messages that await another attempt, because routes have changed.
    fn may_reroute(self, holding: &Queue) -> bool {
        holding.counts().retained > 0 && self.meta.row().retention.as_ref().is_some_and(|it| it.scan.is_some())
    }

    /// Returns whether a message has left a holding queue, but may not have reached the queue yet.
    pub fn is_routing(self) -> bool {
        self.all_holding_queues().any(|id| self.queues[id].has_deferred())
    }

    /// Returns whether a due message may be on its way to the queue, where [`Self::scan`] does not see it.
    pub fn has_arrivals(self) -> bool {
        self.is_routing() || self.all_holding_queues().any(|id| self.may_reroute(&self.queues[id]))
    }

    /// Returns whether every message of a holding queue is known to go to the queue.
    pub fn takes_all(self, holding: u64) -> bool {
        let exchange = held::exchange_of(&self.queues[holding]);
        exchange.is_some_and(|exchange| self.topology.always_reaches(exchange, self.queue_id))
    }

    /// Reads up to `limit` index rows of the messages in a state, from the key `from` or its successor on.
    pub fn scan(
        self,
        store: &impl StoreRead,
        state: MessageState,
        filter: &Filter,
        from: &[u8],
        limit: usize,
    ) -> StoreResult<Vec<IndexRow>> {
        let queue = self.queue();
        let rows = match state {
            MessageState::Scheduled => {
                let holdings = self.holding_queues();
                scan_due(store, std::iter::once(queue).chain(self.queues.select(&holdings)), filter, from, limit)?
            }
            MessageState::Leased => {
                // Leases are in memory, so their keys are built without reading the store.
                let at = from.get(..16).and_then(key::parse_message).map_or(0, |(_, sequence)| sequence);
                let sequences = queue.leases.sequences_from(at.saturating_add(u64::from(from.len() > 16)));
                let row = |sequence| (RowKey::from(&key::message(queue.id, sequence)[..]), Bytes::new().into());
                sequences.take(limit).map(row).collect()
            }
            _ => scan_index(store, queue, table_of(state), filter, from, limit)?,
        };
        rows.into_iter().map(|row| IndexRow::new(queue.id, state, row)).collect()
    }

    /// Returns the message of a row, unless it has since changed or is held for other queues only.
    pub fn read(self, store: &impl StoreRead, row: IndexRow, bytes_read: &mut u64) -> StoreResult<Option<Entry>> {
        let source = &self.queues[row.source];
        let found = match row.state {
            MessageState::Leased => {
                key::parse_message(&row.key).and_then(|(_, sequence)| messages::locate_leased(source, sequence))
            }
            state => messages::locate_by_index(store, source, table_of(state), &row.key, row.value)?,
        };
        found.map_or(Ok(None), |found| self.show(store, source, found, bytes_read))
    }

    /// Returns a message that `source` stores, if the queue shows it.
    pub fn show(
        self,
        store: &impl StoreRead,
        source: &Queue,
        found: Located,
        bytes_read: &mut u64,
    ) -> StoreResult<Option<Entry>> {
        if source.id == self.queue_id {
            return Ok(Some(Entry::Own(found)));
        }
        let held = Held::read(store, self.topology, source, &found, bytes_read)?;
        Ok(held.filter(|held| held.destinations.contains(&self.queue_id)).map(|held| Entry::Held(Box::new(held))))
    }

    /// Looks up a message by its sequence number. `holdings` is the result of [`Self::holding_queues`], which is costly
    /// to repeat for each message.
    pub fn get(
        self,
        store: &impl StoreRead,
        holdings: &[u64],
        sequence: u64,
        bytes_read: &mut u64,
    ) -> StoreResult<Option<Entry>> {
        match messages::locate(store, self.queue(), sequence)? {
            Some(found) => Ok(Some(Entry::Own(found))),
            None => self.get_held(store, holdings, sequence, bytes_read),
        }
    }

    /// Like [`Self::get`], but needs fewer lookups if `hints` has the message's row in the ID index.
    pub fn get_with_hints(
        self,
        store: &impl StoreRead,
        hints: &Hints,
        sequence: u64,
        bytes_read: &mut u64,
    ) -> StoreResult<Option<Entry>> {
        let Some((source_id, id_row)) = hints.id_rows.get(&sequence) else {
            return self.get(store, &hints.holdings, sequence, bytes_read);
        };
        let source = &self.queues[*source_id];
        if source.id != self.queue_id {
            *bytes_read += LOOKUP_BYTES;
        }
        let found = messages::locate_indexed(store, source, sequence, id_row)?;
        found.map_or(Ok(None), |found| self.show(store, source, found, bytes_read))
    }

    /// Looks for a message in the given holding queues.
    fn get_held(
        self,
        store: &impl StoreRead,
        holdings: &[u64],
        sequence: u64,
        bytes_read: &mut u64,
    ) -> StoreResult<Option<Entry>> {
        for holding in self.queues.select(holdings) {
            *bytes_read += LOOKUP_BYTES;
            if let Some(found) = messages::locate(store, holding, sequence)? {
                return self.show(store, holding, found, bytes_read);
            }
        }
        Ok(None)
    }

    /// Returns the first page of the messages with an ID and a sequence number above `after`, except failed messages
    /// and retained dead letters.
    pub fn with_id(self, store: &impl StoreRead, message_id: &str, after: u64) -> StoreResult<IdPage> {
        let hash = key::hash(message_id);
        let mut page = IdPage::default();
        self.add_held(store, message_id, after, &mut page)?;
        let own = page.hints.scan(store, self.queue(), hash, after, MUTATE_HANDLES_MAX + 1)?;
        page.merge(own);
        if self.queue().kind() == QueueKind::Holding {
            page.merge(self.parked_with_id(store, MessageState::Retained, hash, after)?);
        }
        Ok(page)
    }

    /// Returns the messages that [`Self::with_id`] omits, by the hash of their ID, for [`IdPage::merge`].
    pub fn failed_with_id(self, store: &impl StoreRead, hash: u64, after: u64) -> StoreResult<Vec<u64>> {
        let mut sequences = self.parked_with_id(store, MessageState::Failed, hash, after)?;
        if self.queue().kind() != QueueKind::Holding {
            sequences.extend(self.parked_with_id(store, MessageState::Retained, hash, after)?);
        }
        Ok(sequences)
    }

    fn parked_with_id(
        self,
        store: &impl StoreRead,
        state: MessageState,
        hash: u64,
        after: u64,
    ) -> StoreResult<Vec<u64>> {
        let queue = self.queue();
        let (count, hash) = match state {
            MessageState::Failed => (queue.counts().failed, id_index::failed_hash(hash)),
            _ => (queue.counts().retained, id_index::retained_hash(hash)),
        };
        if count == 0 { Ok(Vec::new()) } else { id_index::scan(store, queue, hash, after, MUTATE_HANDLES_MAX + 1) }
    }

    /// Returns the ID of a holding queue that has a message for the queue, and `true`. If there are too many messages
    /// to examine, returns the ID of one that may have such a message, and `false`. The queue must be empty.
    pub fn find_holder(self, store: &impl StoreRead, bytes_read: &mut u64) -> StoreResult<Option<(u64, bool)>> {
        let rows = self.scan(store, MessageState::Scheduled, &Filter::default(), &[], HELD_SCAN_MAX + 1)?;
        for (examined, row) in rows.into_iter().enumerate() {
            let holding = row.source;
            if examined == HELD_SCAN_MAX || *bytes_read >= MUTATE_BYTES_MAX {
                return Ok(Some((holding, false)));
            }
            if self.read(store, row, bytes_read)?.is_some() {
                return Ok(Some((holding, true)));
            }
        }
        Ok(None)
    }

    /// Fills an empty page with held messages.
    fn add_held(self, store: &impl StoreRead, message_id: &str, after: u64, page: &mut IdPage) -> StoreResult<()> {
        let hash = key::hash(message_id);
        let mut candidates = BTreeMap::new();
        let holdings = self.holding_queues();
        for holding in self.queues.select(&holdings) {
            let rerouted = self.may_reroute(holding).then_some(id_index::retained_hash(hash));
            for hash in std::iter::once(hash).chain(rerouted) {
                let found = page.hints.scan(store, holding, hash, after, HELD_SCAN_MAX - candidates.len())?;
                candidates.extend(found.into_iter().map(|sequence| (sequence, holding.id)));
            }
        }
        page.is_truncated = candidates.len() == HELD_SCAN_MAX;
        for (sequence, holding) in candidates {
            if page.bytes_read >= MUTATE_BYTES_MAX && !page.entries.is_empty() {
                page.has_more = true;
                break;
            }
            // The caller resumes after the last message, so a page cannot end among the messages of other queues.
            if page.bytes_read >= FOREIGN_BYTES_MAX {
                page.is_truncated = true;
                break;
            }
            let entry = match page.hints.id_row(sequence) {
                Some(_) => self.get_with_hints(store, &page.hints, sequence, &mut page.bytes_read)?,
                None => self.get_held(store, &[holding], sequence, &mut page.bytes_read)?,
            };
            let has_id = |entry: &Entry| matches!(entry, Entry::Held(it) if it.row.content.message_id == message_id);
            page.entries.extend(entry.filter(has_id).map(|entry| (sequence, entry)));
        }
        page.sequences.extend(page.entries.keys());
        if !page.entries.is_empty() {
            page.hints.holdings = holdings;
        }
        Ok(())
    }
}

fn table_of(state: MessageState) -> Table {
    match state {
        MessageState::Scheduled => Table::Due,
        MessageState::Ready => Table::Ready,
        MessageState::Leased => Table::Leases,
        MessageState::Retained => Table::Retained,
        MessageState::Failed => Table::Failed,
    }
}

/// Reads a queue's entries from one of the message indexes, starting at the key `from`. The scan is narrowed
/// to avoid tombstones and to stay within the filter's range of due times. [`Table::Ready`] selects all ready messages.
pub fn scan_index(
    store: &impl StoreRead,
    queue: &Queue,
    table: Table,
    filter: &Filter,
    from: &[u8],
    limit: usize,
) -> StoreResult<Vec<(RowKey, Value)>> {
    match table {
        Table::Due => scan_due(store, [queue], filter, from, limit),
        Table::Ready => queue.ready.scan(store, from, limit),
        _ => store.scan(table, from.max(&key::id(queue.id)), &key::id(queue.id.saturating_add(1)), limit),
    }
}

/// Returns whether a message matches a filter, regardless of the message's state. If the message has to be read to
/// check its headers, its size is added to `bytes_read`.
pub fn matches_filter(
    store: &impl StoreRead,
    queue: &Queue,
    filter: &Filter,
    found: &Located,
    bytes_read: &mut u64,
) -> StoreResult<bool> {
    if filter.retrying && !found.ticket.has_failed {
        return Ok(false);
    }
    let is_in_range =
        filter.matches_due_time(found.position.due_at_ms) && filter.matches_priority(found.ticket.priority);
    if !filter.has_content_condition() && !filter.has_failure_condition() {
        return Ok(is_in_range);
    }
    *bytes_read = bytes_read.saturating_add(found.ticket.read_bytes());
    let message = if is_in_range {
        message_records::read(store, queue.id, found.position.sequence, &found.ticket)?
    } else {
        None
    };
    let message = message.filter(|it| filter.matches_content(&it.content));
    message.map_or(Ok(false), |it| last_failures::matches(store, queue, filter, found, &it))
}
