//! The memory budget for the log entry caches of all Raft groups on a node.
//!
//! When the total size exceeds the budget, every cache evicts its oldest entries. As a result, each group's share of
//! the memory is proportional to its write rate, and idle groups quickly give up memory to busy ones.

use std::sync::Weak;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

/// The total budget, as a multiple of the per-group limit.
const TOTAL_FACTOR: usize = 3;

/// A cache that can evict entries on demand.
pub trait Evictable: Send + Sync {
    /// Evicts at least one entry and updates the budget with the cache's new size.
    fn shrink(&self);
}

/// The node-wide memory budget for caching recent log entries. All Raft groups share it.
pub struct CacheBudget {
    group_bytes_max: usize,
    bytes: AtomicUsize,
    holders: Mutex<Vec<Weak<dyn Evictable>>>,
}

impl CacheBudget {
    /// Creates a budget that allows `group_bytes_max` bytes per group, and three times as much across all groups.
    pub fn new(group_bytes_max: usize) -> CacheBudget {
        CacheBudget { group_bytes_max, bytes: AtomicUsize::new(0), holders: Mutex::default() }
    }

    /// Returns the cache size limit of one group, in bytes.
    pub fn group_bytes_max(&self) -> usize {
        self.group_bytes_max
    }

    /// Returns the current total size of all caches, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Registers a cache, so that it is shrunk when the budget is exceeded. The registration lasts until the cache is
    /// dropped.
    pub fn join(&self, holder: Weak<dyn Evictable>) {
        let mut holders = self.holders.lock();
        holders.retain(|holder| holder.strong_count() > 0);
        holders.push(holder);
    }

    /// Records that a cache's size changed from `before` to `after` bytes.
    pub fn record_resize(&self, before: usize, after: usize) {
        self.bytes.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }

    /// Shrinks all caches if the total exceeds the budget.
    ///
    /// Call this after a cache has grown, without holding any lock that `shrink` acquires.
    pub fn enforce(&self) {
        let is_exceeded = || self.bytes() > self.group_bytes_max.saturating_mul(TOTAL_FACTOR);
        // Skip the eviction if the lock is busy. Another thread may already be evicting entries. If not, the next
        // append will try again.
        if is_exceeded()
            && let Some(holders) = self.holders.try_lock()
        {
            holders.iter().filter_map(Weak::upgrade).for_each(|holder| holder.shrink());
        }
    }
}
