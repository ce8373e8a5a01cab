//! Looks up the history of a message.

use super::machine::Machine;
use crate::limits::{HISTORY_EVENTS_MAX, QUERY_READ_BYTES_MAX};
use crate::record::HistoryEvent;
use crate::state::Queue;
use crate::store::{StoreRead, StoreResult, key};

/// The maximum number of index rows that one call reads.
const SEGMENTS_MAX: usize = 128;

/// The messages whose history is requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HistorySubject<'a> {
    /// All messages with this ID. IDs are compared by a 64-bit hash.
    MessageId(&'a str),
    /// The message with this sequence number.
    Sequence(u64),
}

/// A link to the job's previous or next queue. A message gets a higher sequence number with each move.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryLink {
    /// The sequence number in that queue.
    pub sequence: u64,
    /// The queue's name, or `None` if it has been deleted.
    pub queue: Option<String>,
}

/// The messages and the period that a queue's history covers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HistoryCoverage {
    /// Whether the queue records history.
    pub enabled: bool,
    /// Whether it also records messages without an ID that have never failed.
    pub all_messages: bool,
    /// Whether the history covers the queue's whole lifetime.
    pub complete: bool,
    /// The cluster time after which no events are missing.
    pub since_ms: u64,
}

/// One part of a message's history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryPage {
    /// The events, newest first. This can be empty even if older events follow.
    pub events: Vec<HistoryEvent>,
    /// The moves that this part of the history records.
    pub links: Vec<HistoryLink>,
    /// The cursor for older events, or `None` if the whole history has been searched.
    pub next: Option<u64>,
    /// Whether the queue records history.
    pub enabled: bool,
    /// Whether the history covers the queue's whole lifetime.
    pub complete: bool,
    /// The cluster time after which no events are missing.
    pub since_ms: u64,
}

impl Machine {
    /// Searches a bounded part of a queue's history, from newest to oldest. `before` is the previous call's
    /// [`HistoryPage::next`]. Returns `None` if the queue does not exist.
    pub fn history(
        &self,
        store: &impl StoreRead,
        queue: &str,
        subject: HistorySubject<'_>,
        before: Option<u64>,
    ) -> StoreResult<Option<HistoryPage>> {
        let Some(queue) = self.state.queues.find(queue) else { return Ok(None) };
        let (wanted, field): (u64, fn(&HistoryEvent) -> u64) = match subject {
            HistorySubject::MessageId(id) => (key::hash(id), |event| event.message_id_hash),
            HistorySubject::Sequence(sequence) => (sequence, |event| event.sequence),
        };
        let row = queue.history.row();
        let mut before = before.unwrap_or(u64::MAX).min(row.next_page);
        let mut events = Vec::new();
        let mut bytes_read = 0;
        for _ in 0..SEGMENTS_MAX {
            if before <= row.first_page || events.len() >= HISTORY_EVENTS_MAX || bytes_read >= QUERY_READ_BYTES_MAX {
                break;
            }
            before =
                queue.history.search_segment(store, |it| it == wanted as u32, before, &mut events, &mut bytes_read)?;
        }
        events.retain(|event| field(event) == wanted);
        let links = events.extract_if(.., |event| event.linked_queue != 0);
        let links = links.map(|link| self.history_link(link.linked_queue, link.linked_sequence)).collect();
        let HistoryCoverage { enabled, complete, since_ms, .. } = self.history_coverage(queue);
        let next = (before > row.first_page).then_some(before);
        Ok(Some(HistoryPage { events, links, next, enabled, complete, since_ms }))
    }

    pub(super) fn history_coverage(&self, queue: &Queue) -> HistoryCoverage {
        let row = queue.history.row();
        let settings = queue.history_settings();
        let enabled = !settings.disabled;
        // The time of the last deleted event would suggest that the history still covers that event.
        let retained_from_ms = self.now_ms().saturating_sub(settings.effective_retention_ms());
        let since_ms = if row.is_complete { row.since_ms } else { row.since_ms.max(retained_from_ms) };
        HistoryCoverage {
            enabled,
            all_messages: settings.all_messages,
            complete: enabled && row.is_complete,
            since_ms: if enabled && row.since_ms != 0 { since_ms } else { self.now_ms() },
        }
    }

    /// Returns the link to the message with this queue ID and sequence number.
    pub fn history_link(&self, queue: u64, sequence: u64) -> HistoryLink {
        HistoryLink { sequence, queue: self.state.queues.live(queue).map(|queue| queue.name.to_string()) }
    }
}
