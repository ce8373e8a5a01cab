//! Functions that read, locate and delete stored messages.

use std::sync::Arc;

use super::id_index::{self, IdIndex};
use super::queue::Queue;
use super::{ordering_groups, shared_bodies};
use crate::limits::MUTATE_HANDLES_MAX;
use crate::record::{
    BodyRecord, DeathRecord, ExpiryRecord, GroupRecord, LeaseRecord, MessageRecord, PlaceRecord, Ticket, encode,
};
use crate::store::{Position, ReadExt, Store, StoreRead, StoreResult, Table, Timer, Value, decode, key, malformed};

/// The state of a stored message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MessageState {
    /// The message is not due yet.
    Scheduled,
    /// The message is waiting for a consumer.
    Ready,
    /// The message is leased to a consumer.
    Leased,
    /// The message is a dead letter that cannot be routed yet.
    Retained,
}

/// A message's current state and its position in the queue.
#[derive(Debug)]
pub(crate) struct Located {
    pub state: MessageState,
    pub position: Position,
    pub ticket: Ticket,
}

/// Reads a message's record, or returns `None` if the message no longer exists. Does not load the body if it is shared
/// with other queues.
pub(crate) fn read_row(store: &impl StoreRead, queue: u64, sequence: u64) -> StoreResult<Option<Arc<MessageRecord>>> {
    let Some(value) = store.get(Table::Messages, &key::message(queue, sequence))? else { return Ok(None) };
    match value.shared_record() {
        Some(message) => Ok(Some(message)),
        None => decode(Table::Messages, value).map(|message| Some(Arc::new(message))),
    }
}

/// Reads a stored message, including its body. Returns `None` if the message no longer exists.
pub fn read_message(store: &impl StoreRead, queue: u64, sequence: u64) -> StoreResult<Option<Arc<MessageRecord>>> {
    let Some(mut message) = read_row(store, queue, sequence)? else { return Ok(None) };
    if message.shared_body == 0 {
        return Ok(Some(message));
    }
    // The body may be missing if the message was deleted concurrently, after its record was read.
    let Some(value) = store.get(Table::Bodies, &key::id(message.shared_body))? else { return Ok(None) };
    let whole = Arc::make_mut(&mut message);
    whole.content.body = decode::<BodyRecord>(Table::Bodies, value)?.body;
    whole.shared_body = 0;
    Ok(Some(message))
}

/// Looks up messages by the hash of their message ID. Returns one page of sequence numbers greater than `after`, and a
/// flag that indicates whether there are more pages. Hash collisions can cause false matches.
pub fn find_by_id(store: &impl StoreRead, queue: &Queue, hash: u64, after: u64) -> StoreResult<(Vec<u64>, bool)> {
    let mut sequences = id_index::scan(store, queue.id, hash, after, MUTATE_HANDLES_MAX + 1)?;
    if queue.retained > 0 {
        sequences.extend(id_index::scan(store, queue.id, !hash, after, MUTATE_HANDLES_MAX + 1)?);
        sequences.sort_unstable();
    }
    let has_more = sequences.len() > MUTATE_HANDLES_MAX;
    sequences.truncate(MUTATE_HANDLES_MAX);
    Ok((sequences, has_more))
}

/// Locates a leased message. Returns `None` if the message is not leased.
pub fn locate_leased(queue: &Queue, sequence: u64) -> Option<Located> {
    let LeaseRecord { ticket, ready_at_ms, .. } = *queue.leases.get(sequence)?;
    Some(Located { state: MessageState::Leased, position: Position { ready_at_ms, sequence }, ticket })
}

/// Locates a retained dead letter. Returns `None` if the message is not retained.
pub fn locate_retained(store: &impl StoreRead, queue: &Queue, sequence: u64) -> StoreResult<Option<Located>> {
    if queue.retained == 0 {
        return Ok(None);
    }
    let row = store.get_record::<DeathRecord>(Table::Retained, &key::message(queue.id, sequence))?;
    Ok(row.map(|row| Located {
        state: MessageState::Retained,
        position: Position { ready_at_ms: row.retained_at_ms, sequence },
        ticket: row.ticket,
    }))
}

/// Locates a message in any state. Returns `None` if the message no longer exists.
pub fn locate(store: &impl StoreRead, queue: &Queue, sequence: u64) -> StoreResult<Option<Located>> {
    if let Some(leased) = locate_leased(queue, sequence) {
        return Ok(Some(leased));
    }
    let Some(message) = read_row(store, queue.id, sequence)? else { return Ok(None) };
    locate_unleased(store, queue, sequence, &message)
}

/// Locates a message that is not leased and whose record has already been read.
pub fn locate_unleased(
    store: &impl StoreRead,
    queue: &Queue,
    sequence: u64,
    message: &MessageRecord,
) -> StoreResult<Option<Located>> {
    let release_timer = |position| store.get_record(Table::Timers, &Timer::release(queue.id, position).key());
    // Most scheduled messages still have their original due time, which saves the lookup in `Places`.
    let original = Position { ready_at_ms: message.ready_at_ms, sequence };
    if let Some(ticket) = release_timer(original)? {
        return Ok(Some(Located { state: MessageState::Scheduled, position: original, ticket }));
    }
    let place = store.get_record(Table::Places, &key::message(queue.id, sequence))?;
    let (ready_at_ms, expires_at_ms) = message.current_times(place);
    let position = Position { ready_at_ms, sequence };
    let mut ticket = if position == original { None } else { release_timer(position)? };
    if ticket.is_none() && (1..=ready_at_ms).contains(&expires_at_ms) {
        let timer_key = Timer::expiry(queue.id, sequence, expires_at_ms).key();
        ticket = store.get_record::<ExpiryRecord>(Table::Timers, &timer_key)?.map(|row| row.ticket);
    }
    if let Some(ticket) = ticket {
        return Ok(Some(Located { state: MessageState::Scheduled, position, ticket }));
    }
    match ready_ticket(store, queue.id, position, message)? {
        Some(ticket) => Ok(Some(Located { state: MessageState::Ready, position, ticket })),
        None => locate_retained(store, queue, sequence),
    }
}

/// Reads the index entry of a ready message, which may be deliverable or blocked.
fn ready_ticket(
    store: &impl StoreRead,
    queue_id: u64,
    position: Position,
    message: &MessageRecord,
) -> StoreResult<Option<Ticket>> {
    let priority = key::priority(message.priority);
    let blocked_by = |group| store.get_record(Table::Waiting, &key::waiting(queue_id, group, priority, position));
    let mut ticket = store.get_record(Table::Ready, &key::ready(queue_id, priority, position))?;
    if ticket.is_none() && !message.group.is_empty() {
        let group = key::hash(&message.group);
        let row = store.get_record::<GroupRecord>(Table::Groups, &key::group(queue_id, group))?;
        ticket = match row.and_then(|row| row.candidate).filter(|it| it.sequence == position.sequence) {
            Some(candidate) => store.get_record(Table::Ready, &ordering_groups::candidate_key(queue_id, &candidate))?,
            None => blocked_by(group)?,
        };
    }
    if ticket.is_none() { blocked_by(key::SUCCESSORS) } else { Ok(ticket) }
}

/// Locates a message from its entry in the `Due`, `Waiting`, `Ready` or `Retained` index.
pub fn locate_by_index(
    store: &impl StoreRead,
    queue: &Queue,
    table: Table,
    row_key: &[u8],
    value: Value,
) -> StoreResult<Option<Located>> {
    let position = match table {
        Table::Due => key::parse_triple(row_key).map(|(ready_at_ms, sequence)| Position { ready_at_ms, sequence }),
        Table::Retained => {
            let (_, sequence) = key::parse_message(row_key).ok_or_else(|| malformed(table, row_key))?;
            return locate_retained(store, queue, sequence);
        }
        Table::Waiting => key::parse_waiting(row_key),
        _ => key::parse_ready(row_key),
    };
    let position = position.ok_or_else(|| malformed(table, row_key))?;
    if table != Table::Due {
        let ticket: Ticket = decode(table, value)?;
        let position = position.without_offset(ticket.turn_offset_ms);
        return Ok(Some(Located { state: MessageState::Ready, position, ticket }));
    }
    match store.get_record(Table::Timers, &Timer::release(queue.id, position).key())? {
        Some(ticket) => Ok(Some(Located { state: MessageState::Scheduled, position, ticket })),
        // A message that will expire before it is due has no release timer, so fall back to a full lookup.
        None => locate(store, queue, position.sequence),
    }
}

/// Stores a new due time and expiry time for a message. They override the times in the message's record, which is
/// immutable.
pub fn relocate(store: &mut impl Store, queue_id: u64, position: Position, ticket: &mut Ticket) {
    let place_key = key::message(queue_id, position.sequence);
    if ticket.moved {
        store.delete(Table::Places, &place_key);
    }
    ticket.moved = true;
    let place = PlaceRecord { ready_at_ms: position.ready_at_ms, expires_at_ms: Some(ticket.expires_at_ms) };
    store.put(Table::Places, &place_key, encode(&place));
}

/// Deletes the stored data of a message that has been removed from its queue.
pub fn erase(
    store: &mut impl Store,
    ids: &mut IdIndex,
    queue_id: u64,
    sequence: u64,
    ticket: &Ticket,
) -> StoreResult<()> {
    let message_key = key::message(queue_id, sequence);
    store.delete(Table::Messages, &message_key);
    if ticket.moved {
        store.delete(Table::Places, &message_key);
    }
    ids.remove(store, queue_id, ticket.message_id, sequence);
    shared_bodies::release(store, ticket.shared_body)
}
