//! An entry cache that counts against the node's cache budget.

use std::ops::Range;
use std::sync::Arc;

use dwell_storage::log::{CacheBudget, Evictable};
use parking_lot::Mutex;

use super::entry_cache::EntryCache;
use crate::types::Entry;

/// Each eviction frees `1 / EVICTION_DIVISOR` of the cache's size.
const EVICTION_DIVISOR: usize = 4;

/// A log entry cache whose memory counts against the node-wide cache budget.
pub(super) struct SharedCache {
    cache: Mutex<EntryCache>,
    budget: Arc<CacheBudget>,
}

impl SharedCache {
    pub fn new(budget: Arc<CacheBudget>) -> Arc<SharedCache> {
        let cache = Arc::new(SharedCache { cache: Mutex::new(EntryCache::new(budget.group_bytes_max())), budget });
        cache.budget.join(Arc::<SharedCache>::downgrade(&cache));
        cache
    }

    /// See [`EntryCache::append`].
    pub fn append(&self, entries: Vec<Entry>) {
        self.change(|cache| cache.append(entries));
        self.budget.enforce();
    }

    /// See [`EntryCache::truncate`].
    pub fn truncate(&self, index: u64) {
        self.change(|cache| cache.truncate(index));
    }

    /// See [`EntryCache::purge`].
    pub fn purge(&self, index: u64) {
        self.change(|cache| cache.purge(index));
    }

    /// See [`EntryCache::get`].
    pub fn get(&self, range: Range<u64>, bytes_max: usize) -> Option<Vec<Entry>> {
        self.cache.lock().get(range, bytes_max)
    }

    /// Evicts all entries.
    pub fn release(&self) {
        self.change(|cache| cache.shrink_to(0));
    }

    fn change(&self, change: impl FnOnce(&mut EntryCache)) {
        let mut cache = self.cache.lock();
        let before = cache.bytes();
        change(&mut cache);
        self.budget.record_resize(before, cache.bytes());
    }
}

impl Evictable for SharedCache {
    fn shrink(&self) {
        self.change(|cache| cache.shrink_to(cache.bytes() - cache.bytes().div_ceil(EVICTION_DIVISOR)));
    }
}

impl Drop for SharedCache {
    fn drop(&mut self) {
        self.budget.record_resize(self.cache.get_mut().bytes(), 0);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use openraft::EntryPayload;

    use super::*;
    use crate::raft::codec::log_id_of;
    use crate::types::Proposal;

    const GROUP_BYTES_MAX: usize = 100_000;

    fn append(cache: &SharedCache, range: Range<u64>) {
        for index in range {
            let payload = EntryPayload::Normal(Proposal::new(Bytes::from(vec![0; 1000])));
            cache.append(vec![Entry { log_id: log_id_of(1, 1, index), payload }]);
            assert!(cache.budget.bytes() <= 3 * GROUP_BYTES_MAX);
        }
    }

    #[test]
    fn a_busy_group_evicts_idle_ones_within_the_budget() {
        let budget = Arc::new(CacheBudget::new(GROUP_BYTES_MAX));
        let tails: Vec<_> = (0..50).map(|_| SharedCache::new(budget.clone())).collect();
        tails.iter().for_each(|cache| append(cache, 0..100));
        append(&tails[0], 100..400);
        assert!(tails[0].get(320..400, usize::MAX).is_some());
        drop(tails);
        assert_eq!(budget.bytes(), 0);
    }
}
