//! Determines why a stored message last failed, and which error group it belongs to.
//!
//! A dead letter carries its failure. For a message that is being retried, [`Table::LastFailures`] keeps a summary that
//! does not depend on the history. That table also finds the few retries among many scheduled messages.

use super::messages::{self, Located, MessageState};
use super::queue::Queue;
use crate::command::Filter;
use crate::error_pattern::error_pattern;
use crate::record::{Death, DeathReason, HistoryEvent, HistoryEventKind, LastFailureRecord, MessageRecord};
use crate::store::{ReadExt, Store, StoreRead, StoreResult, Table, WriteExt, key};

/// The size at which the texts of a summary are cut. Like an index row, it does not count toward the queue's size.
const ERROR_BYTES_MAX: usize = 256;
const WORKER_BYTES_MAX: usize = 96;
/// The significant part of a pattern. The point at which a client cuts a long error depends on the numbers in it.
const PATTERN_BYTES_MAX: usize = 512;

/// A summary of the failure that explains a message's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastFailure {
    /// The queue in which the message failed.
    pub queue: String,
    /// The reason that the queue gave up on the message, or `None` if it is being retried.
    pub reason: Option<DeathReason>,
    /// The start of the error. May be empty.
    pub error: String,
    /// The name of the worker. May be empty.
    pub worker: String,
    /// The cluster time of the failure.
    pub at_ms: u64,
    /// The number of failed attempts, including those in earlier queues.
    pub attempts: u32,
    /// The hash of the queue, the reason and the error's pattern. It is never 0.
    pub error_group: u64,
}

/// Stores the failed attempt of a message that will be retried.
pub fn write(store: &mut impl Store, queue: u64, sequence: u64, at_ms: u64, event: &HistoryEvent) {
    let error = match (event.error.as_str(), event.kind()) {
        ("", HistoryEventKind::TimedOut) => "the delivery timed out",
        ("", HistoryEventKind::ConsumerLost) => "the consumer was lost",
        (error, _) => error,
    };
    let row = LastFailureRecord { is_reported: !event.error.is_empty(), ..summarize(at_ms, error, &event.worker) };
    store.put_record(Table::LastFailures, &key::message(queue, sequence), &row);
}

/// Deletes the row of a message that is no longer retried, if it has one.
pub fn erase(store: &mut impl Store, queue: u64, sequence: u64) -> StoreResult<()> {
    store.delete_if_present(Table::LastFailures, &key::message(queue, sequence)).map(drop)
}

/// Returns the last failure of a message, or `None` if it has had none since it was published or moved.
pub fn read(
    store: &impl StoreRead,
    queue: &Queue,
    found: &Located,
    message: &MessageRecord,
) -> StoreResult<Option<LastFailure>> {
    let Located { state, position, ticket } = found;
    let failure = |queue: &str, reason: Option<DeathReason>, row: LastFailureRecord| LastFailure {
        error_group: key::hash(&format!("{} {} {queue}", row.pattern_hash, reason.map_or("", DeathReason::name))),
        queue: queue.to_owned(),
        reason,
        error: row.error,
        worker: row.worker,
        at_ms: row.at_ms,
        attempts: message.earlier_attempts().saturating_add(ticket.delivery_count),
    };
    if state.is_parked()
        && let Some(row) = messages::read_parked(store, queue, position.sequence)?.filter(|row| !row.is_routed)
    {
        let summary = summarize(row.retained_at_ms, &row.error, &row.worker);
        return Ok(Some(failure(&queue.name, Some(row.reason()), summary)));
    }
    // Neither expiring in a dead-letter queue nor being fetched and returned there explains why a message failed.
    let mut deaths = message.deaths.iter().take_while(|death| !death.moved);
    let verdict = deaths.clone().find(|death| death.reason().is_verdict());
    let row_key = key::message(queue.id, position.sequence);
    let retry: Option<LastFailureRecord> =
        if ticket.has_failed { store.get_record(Table::LastFailures, &row_key)? } else { None };
    let is_dead_letter = message.is_dead_letter_in(&queue.name);
    if let Some(row) = retry.filter(|row| row.is_reported || verdict.is_none() || !is_dead_letter) {
        return Ok(Some(failure(&queue.name, None, row)));
    }
    let of_death = |it: &Death| {
        failure(&it.queue, is_dead_letter.then_some(it.reason()), summarize(it.last_at_ms, &it.error, &it.worker))
    };
    Ok(verdict.or_else(|| deaths.next().filter(|_| is_dead_letter)).map(of_death))
}

/// Returns whether a message meets a filter's conditions on its last failure.
pub fn matches(
    store: &impl StoreRead,
    queue: &Queue,
    filter: &Filter,
    found: &Located,
    message: &MessageRecord,
) -> StoreResult<bool> {
    if !filter.has_failure_condition() {
        return Ok(true);
    }
    let Some(failure) = read(store, queue, found, message)? else { return Ok(false) };
    let awaits_retry = failure.reason.is_none() && found.state != MessageState::Leased;
    Ok((awaits_retry || !filter.retrying) && filter.error_group.is_none_or(|group| group == failure.error_group))
}

fn summarize(at_ms: u64, error: &str, worker: &str) -> LastFailureRecord {
    LastFailureRecord {
        at_ms,
        error: shorten(error, ERROR_BYTES_MAX),
        pattern_hash: key::hash(&shorten(&error_pattern(error), PATTERN_BYTES_MAX)),
        worker: shorten(worker, WORKER_BYTES_MAX),
        is_reported: !error.is_empty(),
    }
}

fn shorten(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        text.to_owned()
    } else {
        format!("{}…", &text[..text.floor_char_boundary(bytes_max)])
    }
}
