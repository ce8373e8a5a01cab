//! Tracks the rows of the ID index that await a sweep, so that lookups can skip them.

use std::collections::hash_map::Entry;

use rustc_hash::{FxHashMap, FxHashSet};

use crate::record::{AcknowledgedRecord, QueueKind};

/// The maximum number of obsolete rows with one ID. Every lookup of that ID reads them, and blocks apply meanwhile.
const PER_ID_MAX: usize = 64;

/// The acknowledged messages of one queue that are still in the ID index.
#[derive(Debug, Default)]
pub(crate) struct ObsoleteIds {
    /// The number of rows, by ID hash.
    counts: FxHashMap<u64, usize>,
    sequences: FxHashSet<u64>,
    /// Whether `sequences` includes the messages without an ID. In a holding queue, nothing else tells the record of a
    /// routed message from that of one which is still being routed.
    tracks_all: bool,
}

impl ObsoleteIds {
    pub(super) fn new(kind: QueueKind) -> ObsoleteIds {
        ObsoleteIds { tracks_all: kind == QueueKind::Holding, ..ObsoleteIds::default() }
    }

    #[inline]
    pub(super) fn tracks(&self, message: &AcknowledgedRecord) -> bool {
        self.tracks_all || message.message_id != 0
    }

    #[inline]
    pub fn count(&self, hash: u64) -> usize {
        self.counts.get(&hash).copied().unwrap_or(0)
    }

    #[inline]
    pub fn has_room(&self, hash: u64) -> bool {
        self.count(hash) < PER_ID_MAX
    }

    pub fn contains(&self, sequence: u64) -> bool {
        self.sequences.contains(&sequence)
    }

    #[inline]
    pub(super) fn insert(&mut self, message: &AcknowledgedRecord) {
        if message.message_id != 0 {
            *self.counts.entry(message.message_id).or_default() += 1;
        }
        if self.tracks(message) {
            self.sequences.insert(message.sequence);
        }
    }

    pub(super) fn remove(&mut self, message: &AcknowledgedRecord) {
        if let Entry::Occupied(mut count) = self.counts.entry(message.message_id) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        self.sequences.remove(&message.sequence);
        if self.sequences.len() < self.sequences.capacity() / 8 {
            self.sequences.shrink_to_fit();
            self.counts.shrink_to_fit();
        }
    }
}
