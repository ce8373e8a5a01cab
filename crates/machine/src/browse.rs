//! Paging through the messages of a queue.

use bytes::Bytes;

use crate::command::Filter;
use crate::key::{self, Position};
use crate::limits::{BROWSE_PAGE_MAX, BROWSE_STEP_MAX, LOOK_BYTES_MAX};
use crate::machine::{Machine, malformed};
use crate::record::{self, Ticket};
use crate::reply::Refusal;
use crate::revise::{locate, scheduled_ticket};
use crate::state::Queue;
use crate::store::{StoreError, StoreRead, Table};
use crate::value::Value;
use crate::view::{MessageState, MessageView, PAGE_BYTES_MAX, Standing, leased};

/// Rows that are read at once where not all of them may be shown.
const ROWS: usize = 250;

/// Which page of a queue's messages is wanted.
#[derive(Debug, Clone, PartialEq)]
pub struct Browse {
    /// The queue's name.
    pub queue: String,
    /// Messages in this state.
    pub state: MessageState,
    /// Those of them that it chooses; the states that it names say nothing here.
    pub filter: Filter,
    /// [`Page::next`] of the page before; empty: from the beginning.
    pub cursor: Bytes,
    /// At most so many messages, and at most [`BROWSE_PAGE_MAX`].
    pub limit: usize,
    /// With their bodies.
    pub with_bodies: bool,
}

/// Some messages of a queue.
#[derive(Debug, Clone, PartialEq)]
pub struct Page {
    /// In the order of the state. There may be none in a page that is not the last, if no message matched that was looked
    /// at for it.
    pub messages: Vec<MessageView>,
    /// Where the next page begins; `None`: this was the last.
    pub next: Option<Bytes>,
}

/// A row of a message in a state.
struct Row {
    /// The tag of the table and the row's key.
    place: Bytes,
    /// `None`: its message is in that state no more.
    standing: Option<Standing>,
}

/// How much a page holds, and took to find.
#[derive(Default)]
struct Spent {
    bytes: usize,
    examined: usize,
    bytes_read: u64,
}

impl Machine {
    /// A page of a queue's messages in one state that match. It looks at no more than [`BROWSE_STEP_MAX`] messages.
    pub fn browse(&self, store: &impl StoreRead, browse: &Browse) -> Result<Result<Page, Refusal>, StoreError> {
        let Some(queue) = self.queue_names.get(&browse.queue).and_then(|id| self.queues.get(id)) else {
            return Ok(Err(Refusal::QueueNotFound { queue: browse.queue.clone() }));
        };
        let mut from = browse.cursor.clone();
        if !from.is_empty() && from.get(1..9) != Some(key::id(queue.id).as_slice()) {
            return Ok(Err(Refusal::BadCursor));
        }
        let limit = browse.limit.clamp(1, BROWSE_PAGE_MAX);
        let at_once = if browse.is_open() { limit } else { ROWS };
        let mut page = Page { messages: Vec::new(), next: None };
        let mut spent = Spent::default();
        loop {
            // One more than is looked at tells whether there is more.
            let mut rows = rows(store, queue, browse, &from, at_once + 1)?;
            let next = if rows.len() > at_once { rows.pop().map(|row| row.place) } else { None };
            for Row { place, standing } in rows {
                if page.messages.len() == limit || spent.is_enough() {
                    page.next = Some(place);
                    return Ok(Ok(page));
                }
                spent.examined += 1;
                let Some(standing) = standing else { continue };
                spent.bytes_read = spent.bytes_read.saturating_add(browse.filter.bytes_read(&standing.ticket));
                if !browse.filter.matches(store, queue.id, standing.position, &standing.ticket)? {
                    continue;
                }
                spent.bytes_read = spent.bytes_read.saturating_add(standing.ticket.size());
                let view = self.view(store, queue.id, standing, browse.with_bodies)?;
                spent.bytes += view.as_ref().map_or(0, MessageView::bytes);
                page.messages.extend(view);
            }
            match next {
                Some(next) if page.messages.len() < limit && !spent.is_enough() => from = next,
                next => {
                    page.next = next;
                    return Ok(Ok(page));
                }
            }
        }
    }
}

impl Browse {
    /// True if no message of the state is left out.
    fn is_open(&self) -> bool {
        let Filter { headers, due_from_ms, due_before_ms, priority_min, priority_max, .. } = &self.filter;
        headers.is_empty() && (*due_from_ms, *due_before_ms, *priority_min, *priority_max) == (0, 0, 0, None)
    }
}

impl Spent {
    fn is_enough(&self) -> bool {
        self.bytes > PAGE_BYTES_MAX || self.examined >= BROWSE_STEP_MAX || self.bytes_read >= LOOK_BYTES_MAX
    }
}

/// Rows of messages in the state, from a place on.
fn rows(
    store: &impl StoreRead,
    queue: &Queue,
    browse: &Browse,
    from: &Bytes,
    limit: usize,
) -> Result<Vec<Row>, StoreError> {
    if browse.state == MessageState::Leased {
        let from = from.get(1..).and_then(key::parse_message).map_or(0, |(_, sequence)| sequence);
        let sequences = queue.leases.from(&from).map(|(sequence, _)| *sequence).take(limit);
        let place = |sequence| place_of(Table::Leases, &key::message(queue.id, sequence));
        return Ok(sequences
            .map(|sequence| Row { place: place(sequence), standing: leased(queue, sequence) })
            .collect());
    }
    let mut found = Vec::new();
    for table in tables_of(browse.state) {
        let first = first_key(queue, *table, &browse.filter);
        let from = match from.first() {
            Some(tag) if *tag == *table as u8 => first.max(from.slice(1..)),
            // The cursor stands in a later table.
            Some(tag) if *tag == Table::Waiting as u8 && *table == Table::Ready => continue,
            _ => first,
        };
        let until = match table {
            Table::Due => browse.filter.last_due(queue.id),
            _ => Bytes::copy_from_slice(&key::id(queue.id.saturating_add(1))),
        };
        for (row_key, value) in store.scan(*table, &from, &until, limit - found.len())? {
            let standing = standing_of(store, queue.id, *table, &row_key, value)?;
            found.push(Row { place: place_of(*table, &row_key), standing });
        }
    }
    Ok(found)
}

fn tables_of(state: MessageState) -> &'static [Table] {
    match state {
        MessageState::Scheduled => &[Table::Due],
        MessageState::Ready => &[Table::Ready, Table::Waiting],
        MessageState::Leased => &[],
    }
}

/// Where a scan of a queue's rows begins; not among those of consumed messages.
fn first_key(queue: &Queue, table: Table, filter: &Filter) -> Bytes {
    match (table, queue.lane_heads().next()) {
        (Table::Due, _) => filter.first_due(queue.id),
        (Table::Ready, Some((priority, head))) => Bytes::copy_from_slice(&key::ready(queue.id, priority, head)),
        _ => Bytes::copy_from_slice(&key::id(queue.id)),
    }
}

fn place_of(table: Table, row_key: &[u8]) -> Bytes {
    [&[table as u8], row_key].concat().into()
}

fn standing_of(
    store: &impl StoreRead,
    queue_id: u64,
    table: Table,
    row_key: &[u8],
    value: Value,
) -> Result<Option<Standing>, StoreError> {
    let position = match table {
        Table::Due => key::parse_triple(row_key).map(|(ready_at_ms, sequence)| Position { ready_at_ms, sequence }),
        Table::Waiting => key::parse_waiting(row_key),
        _ => key::parse_ready(row_key),
    };
    let position = position.ok_or_else(|| malformed(table, row_key))?;
    let (state, ticket) = if table == Table::Due {
        (MessageState::Scheduled, ticket_of_due(store, queue_id, position)?)
    } else {
        (MessageState::Ready, Some(record::decode(table, value)?))
    };
    Ok(ticket.map(|ticket| Standing { state, position, ticket, deadline_ms: 0, consumer: 0 }))
}

fn ticket_of_due(store: &impl StoreRead, queue_id: u64, position: Position) -> Result<Option<Ticket>, StoreError> {
    if let Some(ticket) = scheduled_ticket(store, queue_id, position, 0)? {
        return Ok(Some(ticket));
    }
    // It expires before it would be ready.
    Ok(locate(store, queue_id, position.sequence)?.map(|located| located.ticket))
}
