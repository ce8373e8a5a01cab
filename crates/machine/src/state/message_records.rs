//! Stores, reads and deletes message records.
//!
//! Delayed messages are consumed in due order, which can be unrelated to publish order. Their records are therefore
//! keyed by due time, and compaction sorts them while they wait. Delivery then reads sequentially, and deletes from
//! the front of the key range. A message's ticket holds its key. Lookups by sequence number find the key in
//! [`Table::Places`]. A record never moves, even if its message is rescheduled.
//!
//! A record can outlast its message until the next sweep. Use [`super::messages`] to find out whether a message exists.

use std::ops::Range;
use std::sync::Arc;

use super::id_index::IdIndex;
use super::queue::Queue;
use super::shared_bodies;
use crate::effect::Delivery;
use crate::record::{AcknowledgedRecord, BodyRecord, IdRecord, MessageRecord, PlaceRecord, Ticket};
use crate::store::{Position, ReadExt, RecordKey, Store, StoreRead, StoreResult, Table, Value, decode, key};

/// The size from which a delayed message is stored in publish order. A message this large is read individually from a
/// blob file, so it does not benefit from sorting.
pub const SORTED_BYTES_MAX: u64 = 4 << 10;

/// Returns the [`Ticket::key_due_ms`] of a new message.
#[inline]
pub fn key_due_ms(message: &MessageRecord, now_ms: u64) -> u64 {
    // A search finds the messages that have moved since its start by their sequence numbers.
    let is_sorted = message.due_at_ms > now_ms
        && message.version == 0
        && message.content.body.len() as u64 + message.metadata_bytes() < SORTED_BYTES_MAX;
    if is_sorted { message.due_at_ms } else { 0 }
}

/// Stores a new message.
#[inline]
pub fn insert(store: &mut impl Store, queue: u64, sequence: u64, ticket: &Ticket, message: Arc<MessageRecord>) {
    if ticket.has_place() {
        let place = PlaceRecord {
            due_at_ms: message.due_at_ms,
            expires_at_ms: None,
            key_due_ms: ticket.key_due_ms,
            priority: ticket.priority,
            rank_offset: ticket.rank_offset,
        };
        store.put(Table::Places, &key::message(queue, sequence), place);
    }
    store.put(Table::Messages, &RecordKey { queue, due_ms: ticket.key_due_ms, sequence }.encode(), message);
}

/// Overwrites the record of a failed job that starts again.
pub fn replace(store: &mut impl Store, queue: u64, sequence: u64, ticket: &Ticket, message: Arc<MessageRecord>) {
    let record_key = RecordKey { queue, due_ms: ticket.key_due_ms, sequence }.encode();
    // The table does not allow a row to be overwritten.
    store.delete(Table::Messages, &record_key);
    store.put(Table::Messages, &record_key, message);
}

/// Reads a message's record, or returns `None` if it has been deleted. Does not load a shared body.
pub fn read(
    store: &impl StoreRead,
    queue: u64,
    sequence: u64,
    ticket: &Ticket,
) -> StoreResult<Option<Arc<MessageRecord>>> {
    get(store, RecordKey { queue, due_ms: ticket.key_due_ms, sequence })
}

/// Like [`read`], but needs an additional lookup instead of the ticket.
pub fn find(store: &impl StoreRead, queue: u64, sequence: u64) -> StoreResult<Option<Arc<MessageRecord>>> {
    read_at(store, queue, sequence, place(store, queue, sequence)?)
}

/// Like [`read`], but takes the message's row in the ID index instead of the ticket.
pub fn read_indexed(
    store: &impl StoreRead,
    queue: u64,
    sequence: u64,
    id_row: &IdRecord,
) -> StoreResult<Option<Arc<MessageRecord>>> {
    get(store, RecordKey { queue, due_ms: id_row.key_due_ms(), sequence })
}

/// Like [`read`], but takes the result of [`place`] instead of the ticket.
pub(super) fn read_at(
    store: &impl StoreRead,
    queue: u64,
    sequence: u64,
    place: Option<PlaceRecord>,
) -> StoreResult<Option<Arc<MessageRecord>>> {
    get(store, RecordKey { queue, due_ms: place.map_or(0, |place| place.key_due_ms), sequence })
}

/// Reads a message's row in [`Table::Places`], if it has one.
pub fn place(store: &impl StoreRead, queue: u64, sequence: u64) -> StoreResult<Option<PlaceRecord>> {
    store.get_record(Table::Places, &key::message(queue, sequence))
}

/// Reads a stored message, including its body. Returns `None` if its record has been deleted.
pub fn read_message(store: &impl StoreRead, queue: u64, sequence: u64) -> StoreResult<Option<Arc<MessageRecord>>> {
    with_body(store, find(store, queue, sequence)?)
}

/// Reads the message of each delivery, including its body, in one batch. An element of the result is `None` if that
/// record has been deleted. The caller bounds memory use by the sum of [`Delivery::bytes`].
pub fn read_delivered<'a>(
    store: &impl StoreRead,
    deliveries: impl IntoIterator<Item = &'a Delivery>,
) -> StoreResult<Vec<Option<Arc<MessageRecord>>>> {
    let key_of = |it: &Delivery| RecordKey { queue: it.queue, due_ms: it.key_due_ms, sequence: it.sequence }.encode();
    let values = store.get_many(Table::Messages, &deliveries.into_iter().map(key_of).collect::<Vec<_>>())?;
    values.into_iter().map(|value| with_body(store, value.map(decode_shared).transpose()?)).collect()
}

/// Loads the body of a message if the body is shared with other queues.
pub fn with_body(
    store: &impl StoreRead,
    message: Option<Arc<MessageRecord>>,
) -> StoreResult<Option<Arc<MessageRecord>>> {
    let Some(mut message) = message else { return Ok(None) };
    if message.shared_body != 0 {
        // The body may be missing if the message was deleted concurrently, after its record was read.
        let Some(value) = store.get(Table::Bodies, &key::id(message.shared_body))? else { return Ok(None) };
        let whole = Arc::make_mut(&mut message);
        whole.content.body = decode::<BodyRecord>(Table::Bodies, value)?.body;
        whole.shared_body = 0;
    }
    Ok(Some(message))
}

/// Returns the lowest sequence number in `sequences` of a queue's stored messages.
pub fn first_in(store: &impl StoreRead, queue: u64, sequences: Range<u64>) -> StoreResult<Option<u64>> {
    let from = key::message(queue, sequences.start);
    let until = key::message(queue, sequences.end);
    let mut rows = store.scan(Table::Messages, &from, &until, 1)?;
    rows.extend(store.scan(Table::Places, &from, &until, 1)?);
    Ok(rows.iter().filter_map(|(row_key, _)| key::parse_message(row_key)).map(|(_, sequence)| sequence).min())
}

/// Stores a new due time and expiry time for a message. They override the times in the message's record, which is
/// immutable.
pub fn relocate(store: &mut impl Store, queue: u64, position: Position, ticket: &mut Ticket) {
    let place_key = key::message(queue, position.sequence);
    if ticket.has_place() {
        store.delete(Table::Places, &place_key);
    }
    ticket.moved = true;
    let Ticket { expires_at_ms, key_due_ms, priority, rank_offset, .. } = *ticket;
    let place = PlaceRecord {
        due_at_ms: position.due_at_ms,
        expires_at_ms: Some(expires_at_ms),
        key_due_ms,
        priority,
        rank_offset,
    };
    store.put(Table::Places, &place_key, place);
}

/// Deletes the stored data of a message that has been removed from its queue.
pub fn erase(store: &mut impl Store, ids: &mut IdIndex, queue: u64, sequence: u64, ticket: &Ticket) -> StoreResult<()> {
    store.delete(Table::Messages, &RecordKey { queue, due_ms: ticket.key_due_ms, sequence }.encode());
    if ticket.has_place() {
        store.delete(Table::Places, &key::message(queue, sequence));
    }
    ids.remove(store, queue, ticket.message_id, sequence);
    shared_bodies::release(store, ticket.shared_body)
}

/// Like [`erase`], for an acknowledged or forwarded message. If it is keyed by due time, its rows become garbage instead.
#[inline(always)] // As a call, it adds measurably to the instructions of every acknowledgement.
pub fn erase_acknowledged(
    store: &mut impl Store,
    ids: &mut IdIndex,
    queue: &mut Queue,
    sequence: u64,
    ticket: &Ticket,
) -> StoreResult<()> {
    let Ticket { key_due_ms, message_id, .. } = *ticket;
    // An earlier delivery may still wait in a stalled stream, and is dropped there only if the record is gone.
    if key_due_ms == 0 || ticket.lease_lost || !queue.garbage.ids().has_room(message_id) {
        return erase(store, ids, queue.id, sequence, ticket);
    }
    queue.garbage.add_acknowledged(AcknowledgedRecord { key_due_ms, sequence, message_id });
    ids.uncache(queue.id, message_id);
    shared_bodies::release(store, ticket.shared_body)
}

fn get(store: &impl StoreRead, record_key: RecordKey) -> StoreResult<Option<Arc<MessageRecord>>> {
    store.get(Table::Messages, &record_key.encode())?.map(decode_shared).transpose()
}

pub fn decode_shared(value: Value) -> StoreResult<Arc<MessageRecord>> {
    value.shared_record().map_or_else(|| decode(Table::Messages, value).map(Arc::new), Ok)
}
