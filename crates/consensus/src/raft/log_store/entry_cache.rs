//! Caches a Raft group's most recent log entries in decoded form.

use std::collections::VecDeque;
use std::ops::Range;

use openraft::EntryPayload;

use crate::types::Entry;

/// A size-bounded cache of a group's most recent log entries. It lets replication and the state machine read those
/// entries without decoding them again. Payloads are reference counted instead of copied.
#[derive(Debug)]
pub(super) struct EntryCache {
    entries: VecDeque<Entry>,
    bytes: usize,
    bytes_max: usize,
}

impl EntryCache {
    pub fn new(bytes_max: usize) -> Self {
        Self { entries: VecDeque::new(), bytes: 0, bytes_max }
    }

    /// Returns the approximate memory usage of the cached entries.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Evicts the oldest entries until the cache is no larger than `bytes`, and frees excess capacity.
    pub fn shrink_to(&mut self, bytes: usize) {
        while self.bytes > bytes {
            self.pop_front();
        }
        self.entries.shrink_to(2 * self.entries.len());
    }

    /// Truncates the cache at the index where `entries` starts, and then appends the new entries.
    pub fn append(&mut self, entries: Vec<Entry>) {
        let Some(first) = entries.first().map(|entry| entry.log_id.index) else { return };
        self.truncate(first);
        if self.end() != Some(first) {
            self.truncate(0);
        }
        for entry in entries {
            self.bytes += weight(&entry);
            self.entries.push_back(entry);
        }
        while self.bytes > self.bytes_max {
            self.pop_front();
        }
    }

    /// Removes the entries at and after `index`.
    pub fn truncate(&mut self, index: u64) {
        while let Some(entry) = self.entries.back().filter(|entry| entry.log_id.index >= index) {
            self.bytes -= weight(entry);
            self.entries.pop_back();
        }
    }

    /// Removes the entries up to and including `index`.
    pub fn purge(&mut self, index: u64) {
        while self.entries.front().is_some_and(|entry| entry.log_id.index <= index) {
            self.pop_front();
        }
    }

    /// Returns the entries in `range`, or `None` if any of them is not cached. The result is truncated to `bytes_max`
    /// bytes, but always includes the first entry.
    pub fn get(&self, range: Range<u64>, bytes_max: usize) -> Option<Vec<Entry>> {
        let begin = self.entries.front()?.log_id.index;
        if range.start < begin || range.end > self.end()? {
            return None;
        }
        let from = (range.start - begin) as usize;
        let to = (range.end - begin) as usize;
        let mut bytes = 0;
        let within = self.entries.range(from..to).take_while(|entry| {
            let is_first = bytes == 0;
            bytes += weight(entry);
            is_first || bytes <= bytes_max
        });
        Some(within.cloned().collect())
    }

    fn end(&self) -> Option<u64> {
        self.entries.back().map(|entry| entry.log_id.index + 1)
    }

    fn pop_front(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.bytes -= weight(&entry);
        }
    }
}

/// Returns the approximate memory usage of an entry in bytes.
fn weight(entry: &Entry) -> usize {
    let payload = match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.batch().len(),
        EntryPayload::Blank => 0,
        // Estimate 128 bytes for each node's addresses.
        EntryPayload::Membership(membership) => 128 * membership.nodes().count(),
    };
    size_of::<Entry>() + payload
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::raft::codec::log_id_of;
    use crate::types::Proposal;

    fn entry(term: u64, index: u64) -> Entry {
        let payload = EntryPayload::Normal(Proposal::new(Bytes::from(vec![0; 100])));
        Entry { log_id: log_id_of(term, 1, index), payload }
    }

    fn entries(term: u64, range: Range<u64>) -> Vec<Entry> {
        range.map(|index| entry(term, index)).collect()
    }

    #[test]
    fn a_range_is_served_whole_or_not_at_all() {
        let mut cache = EntryCache::new(usize::MAX);
        cache.append(entries(1, 5..10));
        assert_eq!(cache.get(5..10, usize::MAX), Some(entries(1, 5..10)));
        assert_eq!(cache.get(7..9, usize::MAX), Some(entries(1, 7..9)));
        assert_eq!(cache.get(4..9, usize::MAX), None);
        assert_eq!(cache.get(7..11, usize::MAX), None);
    }

    #[test]
    fn a_byte_limit_shortens_a_range_to_no_less_than_one_entry() {
        let mut cache = EntryCache::new(usize::MAX);
        cache.append(entries(1, 0..10));
        let one = weight(&entry(1, 0));
        assert_eq!(cache.get(3..10, 3 * one), Some(entries(1, 3..6)));
        assert_eq!(cache.get(3..10, 1), Some(entries(1, 3..4)));
    }

    #[test]
    fn the_oldest_entries_are_evicted_when_the_cache_is_full() {
        let one = weight(&entry(1, 0));
        let mut cache = EntryCache::new(3 * one);
        cache.append(entries(1, 0..2));
        cache.append(entries(1, 2..5));
        assert_eq!(cache.get(1..5, usize::MAX), None);
        assert_eq!(cache.get(2..5, usize::MAX), Some(entries(1, 2..5)));
        assert_eq!(cache.bytes, 3 * one);
    }

    #[test]
    fn truncation_purge_and_replacement_keep_the_tail_consecutive() {
        let mut cache = EntryCache::new(usize::MAX);
        cache.append(entries(1, 0..10));
        cache.truncate(8);
        cache.purge(2);
        assert_eq!(cache.get(3..8, usize::MAX), Some(entries(1, 3..8)));
        cache.append(entries(2, 6..8));
        assert_eq!(cache.get(3..8, usize::MAX), Some([entries(1, 3..6), entries(2, 6..8)].concat()));
        // Append after a gap, as happens when a snapshot has been installed.
        cache.append(entries(3, 20..22));
        assert_eq!(cache.get(3..8, usize::MAX), None);
        assert_eq!(cache.get(20..22, usize::MAX), Some(entries(3, 20..22)));
        cache.purge(30);
        assert_eq!((cache.entries.len(), cache.bytes), (0, 0));
    }
}
