//! Finds the current state and position of stored messages.

use super::clock::Clock;
use super::queue::Queue;
use super::{id_index, message_records};
use crate::limits::MUTATE_HANDLES_MAX;
use crate::record::{DeathRecord, DedupeKind, ExpiryRecord, LeaseRecord, MessageRecord, PlaceRecord, Ticket};
use crate::store::{Position, ReadExt, StoreRead, StoreResult, Table, Timer, Value, decode, key, malformed};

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
    /// The message was rejected or ran out of attempts, and is kept so that it can be retried.
    Failed,
}

impl MessageState {
    /// Returns whether the message is retained or failed. Such a message is not delivered unless it is revived.
    pub fn is_parked(self) -> bool {
        matches!(self, MessageState::Retained | MessageState::Failed)
    }
}

/// A message's current state and its position in the queue.
#[derive(Debug)]
pub(crate) struct Located {
    pub state: MessageState,
    pub position: Position,
    pub ticket: Ticket,
}

impl Located {
    fn at_key(state: MessageState, ranked: Position, ticket: Ticket) -> Located {
        Located { state, position: ranked.unranked(ticket.rank_offset), ticket }
    }
}

/// Looks up messages by the hash of their message ID. Returns one page of sequence numbers greater than `after`, and a
/// flag that indicates whether there are more pages. Hash collisions can cause false matches.
pub fn find_by_id(store: &impl StoreRead, queue: &Queue, hash: u64, after: u64) -> StoreResult<(Vec<u64>, bool)> {
    let mut sequences = id_index::scan(store, queue.id, hash, after, MUTATE_HANDLES_MAX + 1)?;
    if queue.retained > 0 || queue.failed.count > 0 {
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

/// Reads the row of a retained or failed message.
pub fn read_parked(store: &impl StoreRead, queue: &Queue, sequence: u64) -> StoreResult<Option<DeathRecord>> {
    for (table, count) in [(Table::Retained, queue.retained), (Table::Failed, queue.failed.count)] {
        if count > 0
            && let Some(row) = store.get_record(table, &key::message(queue.id, sequence))?
        {
            return Ok(Some(row));
        }
    }
    Ok(None)
}

/// Locates a message. Returns `None` unless it is retained or failed.
pub fn locate_parked(store: &impl StoreRead, queue: &Queue, sequence: u64) -> StoreResult<Option<Located>> {
    Ok(read_parked(store, queue, sequence)?.map(|row| Located {
        state: if row.failed_at_ms.is_some() { MessageState::Failed } else { MessageState::Retained },
        position: Position { ready_at_ms: row.retained_at_ms, sequence },
        ticket: row.ticket,
    }))
}

/// Returns the `dedupe_id` that a parked message has freed, and must reserve again to be retried.
pub fn freed_unique_id(store: &impl StoreRead, queue: &Queue, found: &Located) -> StoreResult<Option<String>> {
    if !found.state.is_parked() || found.ticket.dedupe() != DedupeKind::Unique {
        return Ok(None);
    }
    Ok(message_records::read(store, queue.id, found.position.sequence, &found.ticket)?.map(|it| it.dedupe_id.clone()))
}

/// Returns whether another message has taken the [ID that a parked message has freed](freed_unique_id).
pub fn is_duplicate(store: &impl StoreRead, clock: &Clock, queue: &Queue, found: &Located) -> StoreResult<bool> {
    Ok(queue.dedupe.find(store, clock, &freed_unique_id(store, queue, found)?.unwrap_or_default())?.is_some())
}

/// Locates a message in any state. Returns `None` if the message no longer exists.
pub fn locate(store: &impl StoreRead, queue: &Queue, sequence: u64) -> StoreResult<Option<Located>> {
    if let Some(leased) = locate_leased(queue, sequence) {
        return Ok(Some(leased));
    }
    let place = message_records::place(store, queue.id, sequence)?;
    // Most scheduled messages have a place, and are found without reading their record.
    if let Some(found) = locate_scheduled_at(store, queue, sequence, place)? {
        return Ok(Some(found));
    }
    let Some(message) = message_records::read_at(store, queue.id, sequence, place)? else { return Ok(None) };
    let original = Position { ready_at_ms: message.ready_at_ms, sequence };
    if place.is_none()
        && let Some(found) = locate_scheduled(store, queue, original)?
    {
        return Ok(Some(found));
    }
    locate_by_record(store, queue, sequence, &message, place)
}

/// Locates a message that is not leased and whose record has already been read.
pub fn locate_unleased(
    store: &impl StoreRead,
    queue: &Queue,
    sequence: u64,
    message: &MessageRecord,
) -> StoreResult<Option<Located>> {
    // Most scheduled messages still have their original due time, which saves the lookup in `Places`.
    if let Some(found) = locate_scheduled(store, queue, Position { ready_at_ms: message.ready_at_ms, sequence })? {
        return Ok(Some(found));
    }
    let place = message_records::place(store, queue.id, sequence)?;
    match locate_scheduled_at(store, queue, sequence, place.filter(|it| it.ready_at_ms != message.ready_at_ms))? {
        None => locate_by_record(store, queue, sequence, message, place),
        found => Ok(found),
    }
}

/// Locates a message that will be released at the ranked `position`.
fn locate_scheduled(store: &impl StoreRead, queue: &Queue, position: Position) -> StoreResult<Option<Located>> {
    // The row is empty if the message expires before it is due.
    let value = store.get(Table::Due, &key::due(queue.id, position))?.filter(|value| !value.is_empty());
    value.map(|value| Ok(Located::at_key(MessageState::Scheduled, position, decode(Table::Due, value)?))).transpose()
}

fn locate_scheduled_at(
    store: &impl StoreRead,
    queue: &Queue,
    sequence: u64,
    place: Option<PlaceRecord>,
) -> StoreResult<Option<Located>> {
    place.map_or(Ok(None), |it| locate_scheduled(store, queue, Position { ready_at_ms: it.ready_at_ms, sequence }))
}

/// Locates a message that is ready, is parked, has an inherited rank, or will expire before it is due.
fn locate_by_record(
    store: &impl StoreRead,
    queue: &Queue,
    sequence: u64,
    message: &MessageRecord,
    place: Option<PlaceRecord>,
) -> StoreResult<Option<Located>> {
    let (ready_at_ms, expires_at_ms) = message.current_times(place);
    let (position, expiry) = (Position { ready_at_ms, sequence }, Timer::expiry(queue.id, sequence, expires_at_ms));
    if (1..=ready_at_ms).contains(&expires_at_ms)
        && let Some(ExpiryRecord { ticket, .. }) = store.get_record(Table::Timers, &expiry.key())?
    {
        return Ok(Some(Located { state: MessageState::Scheduled, position, ticket }));
    }
    let ranked = position.ranked(message.rank_offset);
    if ranked != position
        && let Some(found) = locate_scheduled(store, queue, ranked)?
    {
        return Ok(Some(found));
    }
    match read_ready(store, &key::ready(queue.id, key::priority(message.priority), ranked))? {
        Some(value) => Ok(Some(Located::at_key(MessageState::Ready, ranked, decode(Table::Ready, value)?))),
        None => locate_parked(store, queue, sequence),
    }
}

/// Reads the row of a ready message from whichever table has it.
pub fn read_ready(store: &impl StoreRead, row_key: &[u8]) -> StoreResult<Option<Value>> {
    store.get(Table::Ready, row_key)?.map_or_else(|| store.get(Table::Waiting, row_key), |value| Ok(Some(value)))
}

/// Locates a message from a row that [`super::scan_index`] returned for `table`.
pub fn locate_by_index(
    store: &impl StoreRead,
    queue: &Queue,
    table: Table,
    row_key: &[u8],
    value: Value,
) -> StoreResult<Option<Located>> {
    let position = key::parse_position(row_key).ok_or_else(|| malformed(table, row_key))?;
    match table {
        Table::Ready => Ok(Some(Located::at_key(MessageState::Ready, position, decode(table, value)?))),
        // The row is read again, because the caller may have changed the message since its scan.
        Table::Due => match locate_scheduled(store, queue, position)? {
            // A message that will expire before it is due has no release timer, so fall back to a full lookup.
            None => locate(store, queue, position.sequence),
            found => Ok(found),
        },
        _ => locate_parked(store, queue, position.sequence),
    }
}
