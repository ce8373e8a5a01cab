//! Finds the current state and position of stored messages.

use super::queue::Queue;
use super::{id_index, message_records};
use crate::limits::MUTATE_HANDLES_MAX;
use crate::record::{DeathRecord, LeaseRecord, MessageRecord, PlaceRecord, Ticket};
use crate::store::{Position, ReadExt, StoreRead, StoreResult, Table, Value, decode, key, malformed};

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
#[derive(Debug, Clone)]
pub(crate) struct Located {
    pub state: MessageState,
    pub position: Position,
    pub ticket: Ticket,
}

/// Looks up messages by the hash of their message ID. Returns one page of sequence numbers greater than `after`, and a
/// flag that indicates whether there are more pages. Hash collisions can cause false matches.
pub fn find_by_id(store: &impl StoreRead, queue: &Queue, hash: u64, after: u64) -> StoreResult<(Vec<u64>, bool)> {
    let mut sequences = id_index::scan(store, queue, hash, after, MUTATE_HANDLES_MAX + 1)?;
    if queue.counts().retained > 0 || queue.counts().failed > 0 {
        sequences.extend(id_index::scan(store, queue, !hash, after, MUTATE_HANDLES_MAX + 1)?);
        sequences.sort_unstable();
    }
    let has_more = sequences.len() > MUTATE_HANDLES_MAX;
    sequences.truncate(MUTATE_HANDLES_MAX);
    Ok((sequences, has_more))
}

/// Locates a leased message. Returns `None` if the message is not leased.
pub fn locate_leased(queue: &Queue, sequence: u64) -> Option<Located> {
    let LeaseRecord { ticket, due_at_ms, .. } = *queue.leases.get(sequence)?;
    Some(Located { state: MessageState::Leased, position: Position { due_at_ms, sequence }, ticket })
}

/// Reads the row of a retained or failed message.
pub fn read_parked(store: &impl StoreRead, queue: &Queue, sequence: u64) -> StoreResult<Option<DeathRecord>> {
    for (table, count) in [(Table::Retained, queue.counts().retained), (Table::Failed, queue.counts().failed)] {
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
        position: Position { due_at_ms: row.retained_at_ms, sequence },
        ticket: row.ticket,
    }))
}

/// Locates a message in any state. Returns `None` if the message no longer exists.
pub fn locate(store: &impl StoreRead, queue: &Queue, sequence: u64) -> StoreResult<Option<Located>> {
    if let Some(leased) = locate_leased(queue, sequence) {
        return Ok(Some(leased));
    }
    let place = message_records::place(store, queue.id, sequence)?;
    // Most delayed messages have a place, and are found without reading their record.
    if let Some(PlaceRecord { due_at_ms, priority, .. }) = place
        && let Some(found) = locate_at(store, queue, priority, Position { due_at_ms, sequence }, 0)?
    {
        return Ok(Some(found));
    }
    let Some(message) = message_records::read_at(store, queue.id, sequence, place)? else { return Ok(None) };
    let position = Position { due_at_ms: message.current_times(place).0, sequence };
    match locate_at(store, queue, message.priority, position, message.rank_offset)? {
        None => locate_parked(store, queue, sequence),
        found => Ok(found),
    }
}

/// Locates a message that is not leased and whose record has already been read.
pub fn locate_unleased(
    store: &impl StoreRead,
    queue: &Queue,
    sequence: u64,
    message: &MessageRecord,
) -> StoreResult<Option<Located>> {
    let at =
        |due_at_ms| locate_at(store, queue, message.priority, Position { due_at_ms, sequence }, message.rank_offset);
    // Most messages still have their original due time, which saves the lookup in `Places`.
    if let Some(found) = at(message.due_at_ms)? {
        return Ok(Some(found));
    }
    match message_records::place(store, queue.id, sequence)?.map_or(Ok(None), |place| at(place.due_at_ms))? {
        None => locate_parked(store, queue, sequence),
        found => Ok(found),
    }
}

/// Locates a message if it is scheduled or ready at `position`.
fn locate_at(
    store: &impl StoreRead,
    queue: &Queue,
    priority: u32,
    position: Position,
    rank_offset: u64,
) -> StoreResult<Option<Located>> {
    let ranked = position.ranked(rank_offset);
    let found = match queue.due.get(store, priority, ranked)? {
        Some(ticket) => Some((MessageState::Scheduled, ticket)),
        None => queue.ready.get(store, priority, ranked)?.map(|ticket| (MessageState::Ready, ticket)),
    };
    // The row can belong to a replacement that has inherited the rank.
    Ok(found.filter(|it| it.1.rank_offset == rank_offset).map(|(state, ticket)| Located { state, position, ticket }))
}

/// Locates a message from a row that [`super::scan_index`] returned for `table`. The row is read again, because the caller
/// may have changed the message since its scan.
pub fn locate_by_index(
    store: &impl StoreRead,
    queue: &Queue,
    table: Table,
    row_key: &[u8],
    value: Value,
) -> StoreResult<Option<Located>> {
    let position = key::parse_position(row_key).ok_or_else(|| malformed(table, row_key))?;
    let priority = || decode::<Ticket>(table, value).map(|ticket| ticket.priority);
    let (state, ticket) = match table {
        Table::Ready => (MessageState::Ready, queue.ready.get(store, priority()?, position)?),
        Table::Due => (MessageState::Scheduled, queue.due.get(store, priority()?, position)?),
        _ => return locate_parked(store, queue, position.sequence),
    };
    Ok(ticket.map(|ticket| Located { state, position: position.unranked(ticket.rank_offset), ticket }))
}
