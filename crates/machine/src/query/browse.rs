//! Paginated listing of the messages in a queue.

use bytes::Bytes;

use super::machine::Machine;
use super::message_lookup::{MessageView, PAGE_BYTES_MAX};
use crate::command::Filter;
use crate::limits::{BROWSE_PAGE_MAX, BROWSE_STEP_MAX, QUERY_READ_BYTES_MAX};
use crate::refusal::Refusal;
use crate::state::{Contents, Entry, IndexRow, MessageState, messages, scan_index};
use crate::store::{RowKey, StoreRead, StoreResult, Table, Value, key, malformed};

/// The number of index rows to read per batch when a filter is set.
const ROWS: usize = 250;

/// A request for one page of a queue's messages.
#[derive(Debug, Clone, PartialEq)]
pub struct Browse {
    /// The queue's name.
    pub queue: String,
    /// The state of the messages to list.
    pub state: MessageState,
    /// The filter that messages must match. Any states listed in the filter are ignored, and `state` is used instead.
    pub filter: Filter,
    /// The previous page's [`Page::next`], or empty to start from the beginning.
    pub cursor: Bytes,
    /// The maximum number of messages to return, capped at [`BROWSE_PAGE_MAX`].
    pub limit: usize,
    /// Whether to include message bodies.
    pub with_bodies: bool,
}

/// One page of a queue's messages.
#[derive(Debug, Clone, PartialEq)]
pub struct Page {
    /// The matching messages, in index order. This can be empty even if more pages follow, because only a limited
    /// number of messages are examined per page.
    pub messages: Vec<MessageView>,
    /// The cursor for the next page, or `None` if this is the last page.
    pub next: Option<Bytes>,
}

/// A pagination cursor (a tag and an index key), paired with the message at that position.
type Row = (Bytes, Candidate);

enum Candidate {
    Indexed(IndexRow),
    /// The sequence number of a message that is being retried, which may be in any state.
    Retry(u64),
}

/// A budget that limits the size of a result page and the work spent building it.
#[derive(Default)]
struct PageBudget {
    bytes: usize,
    examined: usize,
    bytes_read: u64,
}

impl Machine {
    /// Returns a page of a queue's messages that are in the requested state and match the filter. Examines at most
    /// [`BROWSE_STEP_MAX`] messages.
    pub fn browse(&self, store: &impl StoreRead, browse: &Browse) -> StoreResult<Result<Page, Refusal>> {
        let Some(queue) = self.state.queues.find(&browse.queue) else {
            return Ok(Err(Refusal::QueueNotFound { queue: browse.queue.clone() }));
        };
        let mut from = browse.cursor.clone();
        if !from.is_empty() && from.get(1..9) != Some(key::id(queue.id).as_slice()) {
            return Ok(Err(Refusal::BadCursor));
        }
        let limit = browse.limit.clamp(1, BROWSE_PAGE_MAX);
        let contents = self.state.contents(queue.id);
        let shows_every_row = browse.state != MessageState::Scheduled || contents.holding_queues().is_empty();
        let batch = if browse.is_unfiltered() && shows_every_row { limit } else { ROWS };
        let mut page = Page { messages: Vec::new(), next: None };
        let mut spent = PageBudget::default();
        loop {
            // Read one extra row to find out whether more rows follow.
            let mut rows = rows(store, contents, browse, &from, batch + 1)?;
            let next = if rows.len() > batch { rows.pop().map(|(cursor, _)| cursor) } else { None };
            for (cursor, candidate) in rows {
                if page.messages.len() == limit || spent.is_exhausted() {
                    page.next = Some(cursor);
                    return Ok(Ok(page));
                }
                spent.examined += 1;
                let view = self.matching_view(store, contents, browse, candidate, &mut spent.bytes_read)?;
                spent.bytes += view.as_ref().map_or(0, |view| view.record.size());
                page.messages.extend(view);
            }
            match next {
                Some(next) if page.messages.len() < limit && !spent.is_exhausted() => from = next,
                next => {
                    page.next = next;
                    return Ok(Ok(page));
                }
            }
        }
    }

    fn matching_view(
        &self,
        store: &impl StoreRead,
        contents: Contents<'_>,
        browse: &Browse,
        candidate: Candidate,
        bytes_read: &mut u64,
    ) -> StoreResult<Option<MessageView>> {
        let queue = contents.queue();
        let entry = match candidate {
            Candidate::Indexed(row) => contents.read(store, row, bytes_read)?,
            Candidate::Retry(sequence) => {
                let found = messages::locate(store, queue, sequence)?;
                *bytes_read = bytes_read.saturating_add(found.as_ref().map_or(0, |it| it.ticket.read_bytes()));
                found.filter(|it| it.state == browse.state).map(Entry::Own)
            }
        };
        match entry {
            Some(entry) if entry.matches(store, queue, &browse.filter, bytes_read)? => {
                *bytes_read = bytes_read.saturating_add(entry.stored(queue.id).1.ticket.read_bytes());
                self.entry_view(store, queue, entry, browse.with_bodies)
            }
            _ => Ok(None),
        }
    }
}

impl Browse {
    /// Returns whether the filter matches every message in the requested state.
    fn is_unfiltered(&self) -> bool {
        let Filter { due_from_ms, due_before_ms, priority_min, priority_max, .. } = &self.filter;
        !self.filter.has_content_condition()
            && !self.filter.has_failure_condition()
            && (*due_from_ms, *due_before_ms, *priority_min, *priority_max) == (0, 0, 0, None)
    }
}

impl PageBudget {
    fn is_exhausted(&self) -> bool {
        self.bytes > PAGE_BYTES_MAX || self.examined >= BROWSE_STEP_MAX || self.bytes_read >= QUERY_READ_BYTES_MAX
    }
}

/// Reads up to `limit` index entries for messages in the requested state, starting at the cursor `from`.
fn rows(
    store: &impl StoreRead,
    contents: Contents<'_>,
    browse: &Browse,
    from: &[u8],
    limit: usize,
) -> StoreResult<Vec<Row>> {
    let is_retrying = browse.filter.retrying && matches!(browse.state, MessageState::Scheduled | MessageState::Ready);
    // The tag keeps a cursor from being used in another index.
    let tag = if is_retrying { u8::MAX } else { browse.state as u8 };
    let cursor = |row_key: &[u8]| Bytes::from([&[tag], row_key].concat());
    let from = from.strip_prefix(&[tag]).unwrap_or_default();
    if is_retrying {
        let table = Table::LastFailures;
        let row = |(row_key, _): (RowKey, Value)| {
            let (_, sequence) = key::parse_message(&row_key).ok_or_else(|| malformed(table, &row_key))?;
            Ok((cursor(&row_key), Candidate::Retry(sequence)))
        };
        return scan_index(store, contents.queue(), table, &browse.filter, from, limit)?.into_iter().map(row).collect();
    }
    let rows = contents.scan(store, browse.state, &browse.filter, from, limit)?;
    Ok(rows.into_iter().map(|row| (cursor(&row.key), Candidate::Indexed(row))).collect())
}
