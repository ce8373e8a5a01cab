//! Rewrites the indexes whose rows have changed, and the few messages that need it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::rows::{Rows, queue_of, replace};
use crate::command::{PUSH_HEADER_PREFIX, PUSH_QUEUE_HEADER, has_push_headers, is_reserved_http_header};
use crate::record::{
    CountPageRecord, CountRecord, IdRecord, MessageRecord, PlaceRecord, QueueRecord, Ticket, VersionsRecord, encode,
};
use crate::state::id_index::{failed_hash, retained_hash};
use crate::store::{ReadExt, RecordKey, Store, StoreError, StoreResult, Table, WriteExt, decode, key, malformed};

/// The maximum number of HTTP headers that are reported for one queue.
const PUSH_HEADERS_MAX: usize = 32;

/// A summary of the messages, for the later steps.
#[derive(Debug, Default)]
pub(super) struct Contents {
    /// The IDs of the queues that have a message which came from another queue.
    pub with_arrivals: BTreeSet<u64>,
    /// The names of the HTTP headers that messages set, by the name of the queue in which they apply.
    pub push_headers: BTreeMap<String, BTreeSet<String>>,
}

/// Gathers the counts of due messages, which had one row for each bucket, in pages.
pub(super) fn page_due_counts<S: Store, E: From<StoreError>>(rows: &mut Rows<'_, S, E>) -> Result<(), E> {
    rows.visit(Table::DueCounts, |store, row_key, value| {
        let level = *row_key.get(8).ok_or_else(|| malformed(Table::DueCounts, row_key))?;
        let bucket = key::parse_due_count(row_key)?;
        let old: CountRecord = decode(Table::DueCounts, value)?;
        store.delete(Table::DueCounts, row_key);

        // A page's key never exceeds that of its buckets, so it cannot meet a row that has yet to be converted.
        let page_key = key::due_count(queue_of(Table::DueCounts, row_key)?, level, bucket / CountPageRecord::SLOTS);
        let mut page: CountPageRecord = store.get_record(Table::DueCounts, &page_key)?.unwrap_or_default();
        page.add(bucket % CountPageRecord::SLOTS, old.count.cast_signed());
        if !page.is_empty() {
            store.put_record(Table::DueCounts, &page_key, &page);
        }
        Ok(())
    })
}

/// Treats each finished version as received, so that no recall answers `done` without proof.
pub(super) fn convert_versions<S: Store, E: From<StoreError>>(rows: &mut Rows<'_, S, E>) -> Result<(), E> {
    rows.visit(Table::Versions, |store, row_key, value| {
        let old: VersionsRecord = decode(Table::Versions, value)?;
        if !old.finished.is_empty() {
            store.put_record(Table::Versions, row_key, &VersionsRecord { received: old.finished.clone(), ..old });
        }
        Ok(())
    })
}

/// Rewrites the rows by which each message is found.
pub(super) fn index_messages<S: Store, E: From<StoreError>>(rows: &mut Rows<'_, S, E>) -> Result<Contents, E> {
    let mut names = BTreeMap::new();
    rows.store.for_each_by_id(Table::Queues, |id, queue: QueueRecord| {
        names.insert(id, queue.name);
        Ok(())
    })?;

    let mut contents = Contents::default();
    rows.visit(Table::Messages, |store, row_key, value| {
        let at = RecordKey::parse(row_key)?;
        let queue = names.get(&at.queue).map_or("", String::as_str);
        let mut message: MessageRecord = decode(Table::Messages, value)?;
        if confine_push_headers(&mut message, queue) {
            replace(store, Table::Messages, row_key, encode(&message));
        }

        index_id(store, at, &message)?;
        store_rank(store, at, &message)?;
        contents.add(at.queue, queue, &message);
        Ok(())
    })?;
    Ok(contents)
}

/// Ties a dead letter's push path and headers to the queue in which it failed, so that they apply again after a retry.
/// Returns whether it has any.
///
/// The new header is not added to the sizes in the message's ticket, so the queue's counts stay as they are.
fn confine_push_headers(message: &mut MessageRecord, queue: &str) -> bool {
    if !has_push_headers(&message.content.headers) || !message.is_dead_letter_in(queue) {
        return false;
    }
    let origin = message.failure().map(|death| death.queue.clone()).unwrap_or_default();
    message.content.headers.insert(PUSH_QUEUE_HEADER.to_owned(), origin);
    true
}

fn index_id(store: &mut impl Store, at: RecordKey, message: &MessageRecord) -> StoreResult<()> {
    if message.content.message_id.is_empty() {
        return Ok(());
    }
    let hash = key::hash(&message.content.message_id);
    let id_key = |hash| key::message_id(at.queue, hash, at.sequence);

    if store.get(Table::MessageIds, &id_key(hash))?.is_some() {
        let ticket = Ticket { key_due_ms: at.due_ms, ..Ticket::default() };
        replace(store, Table::MessageIds, &id_key(hash), encode(&IdRecord::new(message, &ticket)));
    } else if store.get(Table::Retained, &key::message(at.queue, at.sequence))?.is_some() {
        // Retained and failed messages shared one hash.
        store.delete_if_present(Table::MessageIds, &id_key(failed_hash(hash)))?;
        store.put(Table::MessageIds, &id_key(retained_hash(hash)), Bytes::new());
    }
    Ok(())
}

/// Copies a message's rank into its place, if it has one.
fn store_rank(store: &mut impl Store, at: RecordKey, message: &MessageRecord) -> StoreResult<()> {
    let place_key = key::message(at.queue, at.sequence);
    if message.rank_offset != 0
        && let Some(place) = store.get_record::<PlaceRecord>(Table::Places, &place_key)?
    {
        replace(store, Table::Places, &place_key, PlaceRecord { rank_offset: message.rank_offset, ..place });
    }
    Ok(())
}

impl Contents {
    fn add(&mut self, queue_id: u64, queue: &str, message: &MessageRecord) {
        if !message.deaths.is_empty() || message.moved_from.is_some() {
            self.with_arrivals.insert(queue_id);
        }

        let headers = &message.content.headers;
        let applies_in = headers.get(PUSH_QUEUE_HEADER).map_or(queue, String::as_str);
        let names = headers.keys().filter_map(|key| key.strip_prefix(PUSH_HEADER_PREFIX));
        for name in names.filter(|name| !is_reserved_http_header(name)) {
            let names = self.push_headers.entry(applies_in.to_owned()).or_default();
            if names.len() < PUSH_HEADERS_MAX {
                names.insert(name.to_ascii_lowercase());
            }
        }
    }
}
