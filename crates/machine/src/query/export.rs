//! A paginated scan that returns each of a queue's messages once, however their states change.
//!
//! The scan reads the records instead of the indexes, because a record never moves within its queue. It starts with the
//! holding queues, whose messages can only move forward into the queue itself.

mod outlook;

use bytes::Bytes;

use self::outlook::Outlook;
use super::machine::Machine;
use super::message_lookup::{MessageView, PAGE_BYTES_MAX};
use crate::command::{Filter, HOLDING_QUEUE_SUFFIX, OnConflict, PublishMessage, RoutingOverride};
use crate::limits::{BROWSE_STEP_MAX, QUERY_READ_BYTES_MAX};
use crate::record::{DedupeKind, GroupRecord, MessageRecord, Ticket};
use crate::refusal::Refusal;
use crate::state::{Located, MessageState, Queue, held, message_records, messages};
use crate::store::{ReadExt, RecordKey, StoreRead, StoreResult, Table, Value, key};

/// The number of records to read at a time if they are keyed by due time, and therefore small.
const SMALL_ROWS: usize = 250;

/// A message, with everything that is needed to publish it again.
#[derive(Debug, Clone, PartialEq)]
pub struct Exported {
    /// The message. Its `dedupe_id` is empty unless the queue still enforces it, and its due time is the one
    /// that pending conflicts will give it.
    pub view: MessageView,
    /// The reason that the message must not be published again, if there is one.
    pub omission: Option<Omission>,
    /// The time from which its own or the queue's TTL counts, or 0 if no TTL decides when it expires.
    pub ttl_from_ms: u64,
    /// Whether a handler has received the job, or a message whose place it will take.
    pub was_received: bool,
    /// Whether the deduplication ID lasts as long as the message.
    pub is_unique: bool,
    /// Whether the exported queue is a holding queue that has yet to route the message.
    pub awaits_routing: bool,
    /// The conflict handling that a holding queue has yet to apply.
    pub on_conflict: Option<OnConflict>,
    /// Whether the message occupies its group through its retries.
    pub blocks_group: bool,
    /// Whether a delayed exchange holds the message for the exported queue.
    pub is_held: bool,
    /// A number that routing preserves, or 0 if the message was in the queue itself when the scan started.
    pub origin: u64,
}

/// The reason that the exported queue would never deliver a message again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Omission {
    /// Another message with its ID takes its place.
    Superseded,
    /// Its deadline has passed, or passes before it is due.
    Expired,
}

impl Exported {
    /// Returns the publish that imports the message into `queue`, which must be a holding queue if it awaits routing.
    pub fn to_publish(&self, queue: &str) -> PublishMessage {
        let record = &self.view.record;
        let additional_keys = record.additional_keys.clone();
        let (exchange, routing_key, routing_override) = if self.awaits_routing {
            let exchange = queue.strip_suffix(HOLDING_QUEUE_SUFFIX).unwrap_or(queue);
            (exchange, record.routing_key.as_str(), Some(RoutingOverride { additional_keys, queue: String::new() }))
        } else if record.exchange.is_empty() {
            ("", queue, None)
        } else {
            let routing_override = RoutingOverride { additional_keys, queue: queue.to_owned() };
            (record.exchange.as_str(), record.routing_key.as_str(), Some(routing_override))
        };
        PublishMessage {
            exchange: exchange.to_owned(),
            routing_key: routing_key.to_owned(),
            routing_override: routing_override.map(Box::new),
            content: record.content.clone(),
            priority: record.priority.max(record.published_priority),
            group: record.group.clone(),
            due_at_ms: self.view.due_at_ms,
            ttl_ms: record.published_ttl_ms,
            ttl_from_ms: self.ttl_from_ms,
            // The flag can also come from the queue, whose TTL then replaces the published one.
            zero_ttl: record.zero_ttl && record.ttl_ms == record.published_ttl_ms,
            expires_at_ms: record.published_expiry_ms,
            dedupe_id: record.dedupe_id.clone(),
            unique: self.is_unique,
            on_conflict: self.on_conflict,
            was_held: self.awaits_routing,
            was_received: self.was_received,
            ..PublishMessage::default()
        }
    }
}

/// One page of an export.
#[derive(Debug, Default)]
pub struct ExportPage {
    /// The matching messages, in storage order.
    pub messages: Vec<Exported>,
    /// The cursor for the next page, or `None` if this is the last page.
    pub next: Option<Bytes>,
}

/// The position of a scan.
struct Cursor {
    queue_id: u64,
    /// The highest sequence number when the scan started.
    started: u64,
    /// The highest sequence number to return. It is raised once, to include what was routed since the start.
    last: u64,
    /// The key to resume at, in the queue or in a holding queue.
    from: RecordKey,
}

impl Cursor {
    fn encode(&self) -> Bytes {
        let RecordKey { queue, due_ms, sequence } = self.from;
        [self.queue_id, self.started, self.last, queue, due_ms, sequence].map(u64::to_be_bytes).concat().into()
    }

    fn decode(bytes: &[u8]) -> Option<Cursor> {
        let (queue_id, started) = key::parse_message(bytes.get(..16)?)?;
        let (last, queue) = key::parse_message(bytes.get(16..32)?)?;
        let (due_ms, sequence) = key::parse_message(bytes.get(32..)?)?;
        Some(Cursor { queue_id, started, last, from: RecordKey { queue, due_ms, sequence } })
    }
}

impl Machine {
    /// Returns the next page of a queue's messages that match `filter`, whose states are ignored. `cursor` is empty for
    /// the first page. It does not advance while messages are between a holding queue and the queue.
    pub fn export(
        &self,
        store: &impl StoreRead,
        queue: &str,
        filter: &Filter,
        cursor: &[u8],
    ) -> StoreResult<Result<ExportPage, Refusal>> {
        let Some(queue) = self.state.queues.find(queue) else {
            return Ok(Err(Refusal::QueueNotFound { queue: queue.to_owned() }));
        };
        let upstream = self.state.contents(queue.id);
        let last = self.state.meta.row().last_sequence;
        let start_of = |queue| RecordKey { queue, due_ms: 0, sequence: 0 };
        let mut cursor = match Cursor::decode(cursor) {
            Some(cursor) if cursor.queue_id == queue.id => cursor,
            None if cursor.is_empty() => Cursor { queue_id: queue.id, started: last, last, from: start_of(0) },
            _ => return Ok(Err(Refusal::BadCursor)),
        };
        if cursor.from.queue != queue.id {
            let next = upstream.all_holding_queues().filter(|id| end_of(*id) > cursor.from).min();
            match next {
                Some(holding) => cursor.from = cursor.from.max(start_of(holding)),
                None if upstream.is_routing() => {
                    return Ok(Ok(ExportPage { messages: Vec::new(), next: Some(cursor.encode()) }));
                }
                None => (cursor.from, cursor.last) = (start_of(queue.id), last),
            }
        }
        let outlook = Outlook::new(&self.state, queue);
        let mut scan = Scan { machine: self, queue, filter, outlook, cursor, bytes_read: 0 };
        let messages = scan.read_page(store)?;
        let next = (scan.cursor.from != end_of(queue.id)).then(|| scan.cursor.encode());
        Ok(Ok(ExportPage { messages, next }))
    }
}

/// Returns a key that follows all records of a queue.
fn end_of(queue: u64) -> RecordKey {
    RecordKey { queue, due_ms: u64::MAX, sequence: u64::MAX }
}

/// Returns the time from which the TTL that ends a message counts, or 0 if its deadline comes first or it has no TTL.
fn ttl_start_ms(ticket: &Ticket, record: &MessageRecord) -> u64 {
    if ticket.expires_at_ms == 0 || ticket.expires_at_ms == record.published_expiry_ms {
        return 0;
    }
    ticket.expires_at_ms.saturating_sub(record.ttl_ms)
}

/// The reader of one page, whose records all come from the same queue or holding queue.
struct Scan<'a> {
    machine: &'a Machine,
    queue: &'a Queue,
    filter: &'a Filter,
    outlook: Outlook<'a>,
    cursor: Cursor,
    bytes_read: u64,
}

impl Scan<'_> {
    fn read_page(&mut self, store: &impl StoreRead) -> StoreResult<Vec<Exported>> {
        let mut messages = Vec::new();
        let mut bytes = 0;
        let mut examined = 0;
        let end = end_of(self.cursor.from.queue);
        while self.cursor.from < end {
            let limit = if self.cursor.from.due_ms == 0 { 1 } else { SMALL_ROWS };
            let rows = store.scan(Table::Messages, &self.cursor.from.encode(), &end.encode(), limit)?;
            if rows.is_empty() {
                self.cursor.from = end;
            }
            for (row_key, value) in rows {
                let at = RecordKey::parse(&row_key)?;
                if at.sequence > self.cursor.last {
                    // All further records with this due time are also too new.
                    self.cursor.from = RecordKey { due_ms: at.due_ms.saturating_add(1), sequence: 0, ..at };
                } else {
                    self.cursor.from = RecordKey { sequence: at.sequence.saturating_add(1), ..at };
                    let exported = self.visit(store, at, value)?;
                    bytes += exported.as_ref().map_or(0, |it| it.view.record.size());
                    messages.extend(exported);
                }
                examined += 1;
                if bytes > PAGE_BYTES_MAX || examined >= BROWSE_STEP_MAX || self.bytes_read >= QUERY_READ_BYTES_MAX {
                    return Ok(messages);
                }
            }
        }
        Ok(messages)
    }

    /// Returns the message of a record, if it still exists and matches the filter.
    fn visit(&mut self, store: &impl StoreRead, at: RecordKey, value: Value) -> StoreResult<Option<Exported>> {
        let machine = self.machine;
        let record = message_records::decode_shared(value)?;
        self.bytes_read += record.size() as u64;
        let source = &machine.state.queues[at.queue];
        let found = match messages::locate_leased(source, at.sequence) {
            None => messages::locate_unleased(store, source, at.sequence, &record)?,
            leased => leased,
        };
        let Some(found) = found else { return Ok(None) };
        let ticket = found.ticket;
        let is_held = at.queue != self.queue.id;
        let Some(mut view) = self.matching_view(store, at.queue, found.clone())? else { return Ok(None) };
        // Once its window has ended, other messages can have the same ID.
        if self.queue.dedupe.find(store, &machine.state.clock, &record.dedupe_id)? != Some(at.sequence) {
            view.record.dedupe_id.clear();
        }
        // The file can be imported into any queue.
        self.queue.confine_push_headers(&mut view.record.content);
        let awaits_routing = ticket.routes_due && !is_held;
        if awaits_routing {
            // The due time already includes the delay.
            held::mark_delay_applied(&mut view.record.content);
        }
        let predicted = if awaits_routing {
            let is_superseded = outlook::is_held_in_vain(&machine.state, store, source, &found, &mut self.bytes_read)?;
            (!is_superseded).then(|| found.clone())
        } else {
            self.outlook.predict(store, &found, &record, &mut self.bytes_read)?
        };
        if let Some(predicted) = predicted.as_ref().filter(|_| !awaits_routing) {
            view.due_at_ms = predicted.position.due_at_ms;
        }
        let is_late = (1..=view.due_at_ms.max(machine.now_ms())).contains(&record.published_expiry_ms);
        let omission =
            if predicted.is_none() { Some(Omission::Superseded) } else { is_late.then_some(Omission::Expired) };
        let ttl_from_ms = match view.state {
            _ if awaits_routing => 0,
            MessageState::Scheduled if is_held || view.due_at_ms != found.position.due_at_ms => {
                let has_ttl = record.ttl_ms != 0 || is_held && self.queue.settings().message_ttl_ms != 0;
                if has_ttl { view.due_at_ms } else { 0 }
            }
            _ => ttl_start_ms(&ticket, &record),
        };
        let group: Option<GroupRecord> = match ticket.group {
            0 => None,
            group => store.get_record(Table::Groups, &key::group(at.queue, group))?,
        };
        let origin = record.moved_from.as_ref().map_or(record.version_or(at.sequence), |from| from.sequence);
        Ok(Some(Exported {
            omission,
            ttl_from_ms,
            was_received: found.ticket.delivery_lost || self.outlook.was_received(predicted.as_ref().unwrap_or(&found)),
            is_unique: ticket.dedupe == i32::from(DedupeKind::Unique) && !view.record.dedupe_id.is_empty(),
            awaits_routing,
            on_conflict: record.on_conflict_in(at.queue).filter(|_| awaits_routing),
            blocks_group: group.is_some_and(|group| group.current == at.sequence),
            is_held,
            origin: if is_held || at.sequence > self.cursor.started { origin } else { 0 },
            view,
        }))
    }

    fn matching_view(
        &mut self,
        store: &impl StoreRead,
        source: u64,
        found: Located,
    ) -> StoreResult<Option<MessageView>> {
        let machine = self.machine;
        let queue = self.queue;
        let filter = self.filter;
        let contents = machine.state.contents(queue.id);
        match contents.show(store, &machine.state.queues[source], found, &mut self.bytes_read)? {
            Some(entry) if entry.matches(store, queue, filter, &mut self.bytes_read)? => {
                machine.entry_view(store, queue, entry, true)
            }
            _ => Ok(None),
        }
    }
}
