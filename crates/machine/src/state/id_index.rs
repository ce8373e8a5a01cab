//! The index of messages by the hash of their message ID.
//!
//! Several messages can have the same ID, so a lookup is a range scan. A publisher that replaces messages tends to use
//! the same IDs repeatedly, so recent results are cached. The cache affects only performance, never the stored data.
//!
//! A row is an [`IdRecord`], with which a lookup confirms the ID and finds the message's ticket without reading its
//! record. Parking a message moves it to another hash. Its row is empty from then on, because copying the old row
//! would add a random read to every failure.

use std::collections::hash_map::Entry;

use bytes::Bytes;
use rustc_hash::FxHashMap;

use super::queue::Queue;
use crate::limits::CONFLICTS_MAX;
use crate::record::IdRecord;
use crate::store::{Store, StoreRead, StoreResult, Table, Value, decode, key, malformed};

/// The maximum number of cached IDs. A full cache uses about 0.5 MiB.
const CACHED_MAX: usize = 14_000;

/// Maintains [`Table::MessageIds`]. A hash of 0 stands for a message without an ID, which is not indexed.
#[derive(Debug, Default)]
pub(crate) struct IdIndex {
    /// The sequence number of the only message with an ID, or `None` if there is no such message. Keyed by queue ID and
    /// hash. IDs with several messages are not cached.
    cache: FxHashMap<(u64, u64), Option<u64>>,
}

impl IdIndex {
    pub fn insert(&mut self, store: &mut impl Store, queue_id: u64, hash: u64, sequence: u64, value: Bytes) {
        if hash == 0 {
            return;
        }
        store.put(Table::MessageIds, &key::message_id(queue_id, hash, sequence), value);
        if self.cache.get_mut(&(queue_id, hash)).is_some_and(|only| only.replace(sequence).is_some()) {
            self.cache.remove(&(queue_id, hash));
        }
    }

    /// Removes a message, which must be in the index.
    #[inline]
    pub fn remove(&mut self, store: &mut impl Store, queue_id: u64, hash: u64, sequence: u64) {
        if hash == 0 {
            return;
        }
        store.delete(Table::MessageIds, &key::message_id(queue_id, hash, sequence));
        self.uncache(queue_id, hash);
    }

    /// Updates the cache for a message whose row has been deleted or has become garbage.
    #[inline]
    pub(super) fn uncache(&mut self, queue_id: u64, hash: u64) {
        if let Some(only) = self.cache.get_mut(&(queue_id, hash)) {
            *only = None;
        }
    }

    /// Updates the index for a message that enters or leaves the retained or failed state.
    pub fn reindex(&mut self, store: &mut impl Store, queue_id: u64, sequence: u64, old_hash: u64, new_hash: u64) {
        self.remove(store, queue_id, old_hash, sequence);
        self.insert(store, queue_id, new_hash, sequence, Bytes::new());
    }

    /// Returns the sequence numbers and rows of the oldest [`CONFLICTS_MAX`] messages with a hash, except parked ones.
    pub fn oldest(&mut self, store: &impl StoreRead, queue: &Queue, hash: u64) -> StoreResult<Vec<(u64, Value)>> {
        if self.cache.len() == CACHED_MAX {
            self.cache.clear();
        }
        match self.cache.entry((queue.id, hash)) {
            Entry::Occupied(only) => {
                let Some(sequence) = *only.get() else { return Ok(Vec::new()) };
                let row = store.get(Table::MessageIds, &key::message_id(queue.id, hash, sequence))?;
                Ok(Vec::from_iter(row.map(|value| (sequence, value))))
            }
            Entry::Vacant(slot) => {
                let rows = scan_rows(store, queue, hash, 0, CONFLICTS_MAX)?;
                if rows.len() <= 1 {
                    slot.insert(rows.first().map(|(sequence, _)| *sequence));
                }
                Ok(rows)
            }
        }
    }
}

/// Returns the hash under which failed messages are indexed, so that no number of them can hide the other messages with
/// their ID.
pub fn failed_hash(hash: u64) -> u64 {
    if hash == 0 { 0 } else { !hash }
}

/// Like [`failed_hash`], for retained messages.
pub fn retained_hash(hash: u64) -> u64 {
    if hash == 0 { 0 } else { !hash ^ 1 }
}

/// Returns up to `limit` sequence numbers greater than `after` that are indexed under `hash`, in ascending order.
pub fn scan(store: &impl StoreRead, queue: &Queue, hash: u64, after: u64, limit: usize) -> StoreResult<Vec<u64>> {
    Ok(scan_rows(store, queue, hash, after, limit)?.into_iter().map(|(sequence, _)| sequence).collect())
}

/// Decodes a row, unless it is empty.
pub fn decode_row(value: Value) -> StoreResult<Option<IdRecord>> {
    (value.size() > 0).then(|| decode(Table::MessageIds, value)).transpose()
}

/// Like [`scan`], but also returns the rows.
pub fn scan_rows(
    store: &impl StoreRead,
    queue: &Queue,
    hash: u64,
    after: u64,
    limit: usize,
) -> StoreResult<Vec<(u64, Value)>> {
    let obsolete = queue.garbage.ids();
    let [from, until] = [after.saturating_add(1), u64::MAX].map(|sequence| key::message_id(queue.id, hash, sequence));
    let mut rows = Vec::new();
    for (row_key, value) in store.scan(Table::MessageIds, &from, &until, limit + obsolete.count(hash))? {
        let (_, sequence) = key::parse_triple(&row_key).ok_or_else(|| malformed(Table::MessageIds, &row_key))?;
        rows.extend((!obsolete.contains(sequence)).then_some((sequence, value)));
    }
    rows.truncate(limit);
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::record::QueueRecord;
    use crate::state::user_quotas::UserQuotas;
    use crate::store::MemoryStore;

    fn queue(id: u64) -> Queue {
        Queue::restore(id, QueueRecord::default(), UserQuotas::default().account(""))
    }

    proptest! {
        #[test]
        fn a_cached_lookup_equals_a_scan(
            steps in prop::collection::vec((1_u64..3, 1_u64..3, 1_u64..4, any::<bool>()), 1..200),
        ) {
            let mut index = IdIndex::default();
            let mut store = MemoryStore::default();
            for (queue_id, hash, sequence, is_lookup) in steps {
                let stored = scan_rows(&store, &queue(queue_id), hash, 0, CONFLICTS_MAX).unwrap();
                if is_lookup {
                    prop_assert_eq!(index.oldest(&store, &queue(queue_id), hash).unwrap(), stored);
                } else if stored.iter().any(|row| row.0 == sequence) {
                    index.remove(&mut store, queue_id, hash, sequence);
                } else {
                    index.insert(&mut store, queue_id, hash, sequence, vec![sequence as u8].into());
                }
            }
        }
    }

    #[test]
    fn the_cache_is_bounded() {
        let mut index = IdIndex::default();
        let store = MemoryStore::default();
        for hash in 1..=2 * CACHED_MAX as u64 {
            index.oldest(&store, &queue(1), hash).unwrap();
            assert!(index.cache.len() <= CACHED_MAX);
        }
    }
}
