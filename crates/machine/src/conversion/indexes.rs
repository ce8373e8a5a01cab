//! Rewrites the indexes whose rows have changed.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::rows::{Rows, queue_of, replace};
use crate::command::PUSH_HEADER_PREFIX;
use crate::record::{
    CountPageRecord, CountRecord, IdRecord, MessageRecord, PlaceRecord, Ticket, VersionsRecord, encode,
};
use crate::state::id_index::{failed_hash, retained_hash};
use crate::store::{ReadExt, RecordKey, Store, StoreError, StoreResult, Table, WriteExt, decode, key, malformed};

/// The maximum number of HTTP headers that are reported for one queue.
const PUSH_HEADERS_MAX: usize = 32;

/// What the later steps need to know of the messages, by queue ID.
#[derive(Debug, Default)]
pub(super) struct Contents {
    /// The queues that have a message which was once dead-lettered.
    pub with_dead_letters: BTreeSet<u64>,
    /// The names of the HTTP headers that messages set.
    pub push_headers: BTreeMap<u64, BTreeSet<String>>,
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
    let mut contents = Contents::default();
    rows.visit(Table::Messages, |store, row_key, value| {
        let at = RecordKey::parse(row_key)?;
        let message: MessageRecord = decode(Table::Messages, value)?;

        index_id(store, at, &message)?;
        store_rank(store, at, &message)?;
        contents.add(at.queue, &message);
        Ok(())
    })?;
    Ok(contents)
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
    fn add(&mut self, queue_id: u64, message: &MessageRecord) {
        if !message.deaths.is_empty() {
            self.with_dead_letters.insert(queue_id);
        }

        for name in message.content.headers.keys().filter_map(|key| key.strip_prefix(PUSH_HEADER_PREFIX)) {
            let names = self.push_headers.entry(queue_id).or_default();
            if names.len() < PUSH_HEADERS_MAX {
                names.insert(name.to_ascii_lowercase());
            }
        }
    }
}
