//! Finds the current state and position of stored messages.

use super::message_records;
use super::queue::Queue;
use crate::record::{DeathRecord, IdRecord, LeaseRecord, MessageRecord, PlaceRecord, Ticket};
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

impl Located {
    /// Describes a message that is not leased, given its stored ticket.
    fn unleased(queue: &Queue, state: MessageState, position: Position, ticket: Ticket) -> Located {
        Located { state, position, ticket: queue.with_lost_delivery(position, ticket) }
    }

    /// Returns whether a retry applies to the message.
    pub fn can_retry(&self) -> bool {
        self.has_failed() || self.ticket.is_dead_letter && !self.state.is_parked()
    }

    /// Returns whether this is a failed message or a retained dead letter. A message that is retained for lack of a
    /// route from its delayed exchange has not failed.
    pub fn has_failed(&self) -> bool {
        self.state.is_parked() && !self.ticket.routes_due
    }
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
    Ok(read_parked(store, queue, sequence)?.map(|row| {
        let state = if row.failed_at_ms.is_some() { MessageState::Failed } else { MessageState::Retained };
        Located::unleased(queue, state, Position { due_at_ms: row.retained_at_ms, sequence }, row.ticket)
    }))
}

/// Locates a message in any state. Returns `None` if the message no longer exists.
pub fn locate(store: &impl StoreRead, queue: &Queue, sequence: u64) -> StoreResult<Option<Located>> {
    if let Some(leased) = locate_leased(queue, sequence) {
        return Ok(Some(leased));
    }
    let found = match message_records::place(store, queue.id, sequence)? {
        // Most delayed messages have a place, and are found without reading their record.
        Some(PlaceRecord { due_at_ms, priority, rank_offset, .. }) => {
            locate_at(store, queue, priority, Position { due_at_ms, sequence }, rank_offset)?
        }
        None => {
            let Some(message) = message_records::read_at(store, queue.id, sequence, None)? else { return Ok(None) };
            let position = Position { due_at_ms: message.due_at_ms, sequence };
            locate_at(store, queue, message.priority, position, message.rank_offset)?
        }
    };
    match found {
        None => locate_parked(store, queue, sequence),
        found => Ok(found),
    }
}

/// Like [`locate`], but needs fewer lookups, given the message's row in the ID index.
pub fn locate_indexed(
    store: &impl StoreRead,
    queue: &Queue,
    sequence: u64,
    id_row: &IdRecord,
) -> StoreResult<Option<Located>> {
    if let Some(leased) = locate_leased(queue, sequence) {
        return Ok(Some(leased));
    }
    let original = Position { due_at_ms: id_row.due_at_ms, sequence };
    locate_from(store, queue, id_row.priority, original, id_row.rank_offset)
}

/// Locates a message that is not leased and whose record has already been read.
pub fn locate_unleased(
    store: &impl StoreRead,
    queue: &Queue,
    sequence: u64,
    message: &MessageRecord,
) -> StoreResult<Option<Located>> {
    let original = Position { due_at_ms: message.due_at_ms, sequence };
    locate_from(store, queue, message.priority, original, message.rank_offset)
}

/// Locates a message that is not leased, given the position and rank offset with which it was first stored.
fn locate_from(
    store: &impl StoreRead,
    queue: &Queue,
    priority: u32,
    original: Position,
    rank_offset: u64,
) -> StoreResult<Option<Located>> {
    let sequence = original.sequence;
    let at = |due_at_ms, rank_offset| locate_at(store, queue, priority, Position { due_at_ms, sequence }, rank_offset);
    // Most messages still have their original due time, which saves the lookup in `Places`.
    if let Some(found) = at(original.due_at_ms, rank_offset)? {
        return Ok(Some(found));
    }
    let place = message_records::place(store, queue.id, sequence)?;
    match place.map_or(Ok(None), |place| at(place.due_at_ms, place.rank_offset))? {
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
    Ok(found
        .filter(|it| it.1.rank_offset == rank_offset)
        .map(|(state, ticket)| Located::unleased(queue, state, position, ticket)))
}

/// Locates a message from a row that [`super::Contents::scan`] returned for `table`. The row is read again, because the caller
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
    Ok(ticket.map(|ticket| Located::unleased(queue, state, position.unranked(ticket.rank_offset), ticket)))
}
