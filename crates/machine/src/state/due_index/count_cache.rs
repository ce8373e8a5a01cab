//! A cache of the pages of counts that were recently changed.
//!
//! When delays vary widely, each new message changes a different page. Reading that page from disk would take longer
//! than storing the message. The cache affects only performance, never the stored data.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use crate::record::CountPageRecord;

/// The size limit of the cache. It covers about 100 days in which one queue has a message due in every bucket.
const BYTES_MAX: usize = 4 << 20;

/// The approximate memory that a cached page takes in addition to its counts.
const PAGE_OVERHEAD_BYTES: usize = 128;

/// A page, identified by queue ID, level and page number.
pub(super) type PageId = (u64, u8, u64);

/// A cache of stored pages. It holds no empty ones, so it shrinks with the backlog.
#[derive(Debug, Default)]
pub(super) struct CountCache {
    pages: BTreeMap<PageId, Arc<CountPageRecord>>,
    bytes: usize,
    /// The page that was evicted last. Evictions cycle through the pages, so that unused ones cannot stay forever.
    evicted: PageId,
}

impl CountCache {
    pub fn get(&self, id: PageId) -> Option<&CountPageRecord> {
        self.pages.get(&id).map(Arc::as_ref)
    }

    /// Caches the latest version of a page. This may evict any page.
    pub fn insert(&mut self, id: PageId, page: Arc<CountPageRecord>) {
        self.bytes += cached_bytes(&page);
        if let Some(replaced) = self.pages.insert(id, page) {
            self.bytes -= cached_bytes(&replaced);
        }

        while self.bytes > BYTES_MAX
            && let Some(next) = self.next_to_evict()
        {
            self.remove(next);
            self.evicted = next;
        }
    }

    pub fn remove(&mut self, id: PageId) {
        if let Some(removed) = self.pages.remove(&id) {
            self.bytes -= cached_bytes(&removed);
        }
    }

    fn next_to_evict(&self) -> Option<PageId> {
        let mut later = self.pages.range((Bound::Excluded(self.evicted), Bound::Unbounded));
        later.next().or(self.pages.first_key_value()).map(|(id, _)| *id)
    }
}

fn cached_bytes(page: &CountPageRecord) -> usize {
    PAGE_OVERHEAD_BYTES + page.allocated_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full_page() -> Arc<CountPageRecord> {
        let mut page = CountPageRecord::default();
        (0..CountPageRecord::SLOTS).for_each(|slot| page.add(slot, 1));
        Arc::new(page)
    }

    #[test]
    fn the_cache_is_bounded_and_makes_room_for_a_month_of_another_queue() {
        let mut cache = CountCache::default();
        let page = full_page();
        for number in 0..20_000 {
            cache.insert((2, 0, number), Arc::clone(&page));
            assert!(cache.pages.len() * cached_bytes(&page) <= BYTES_MAX);
        }

        let month = || (0..2600).map(|number| (1, 0, number));
        for id in month().chain(month()).chain(month()) {
            cache.insert(id, Arc::clone(&page));
        }
        assert!(month().all(|id| cache.get(id).is_some()));

        month().for_each(|id| cache.remove(id));
        assert_eq!(cache.bytes, cache.pages.len() * cached_bytes(&page));
    }
}
