//! Prevents a leader from purging its log during a slow snapshot transfer.
//!
//! The log is purged after each new snapshot, even if a follower is still receiving an older one. That follower
//! must then start over with the new snapshot, so it would never catch up if a transfer took longer than the interval
//! between snapshots. A long transfer therefore postpones the next snapshot, unless an operator explicitly requests one
//! or the node's log has grown [far beyond its limit](crate::maintenance::reclaim).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// A handle that postpones a group's automatic snapshots so that its log is not purged. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct LogRetention(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    guards: AtomicUsize,
    is_requested: AtomicBool,
}

/// A guard that postpones automatic snapshots until it is dropped.
#[derive(Debug)]
pub(crate) struct RetentionGuard(LogRetention);

impl LogRetention {
    /// Prevents automatic log purges until the returned guard is dropped.
    pub(crate) fn retain(&self) -> RetentionGuard {
        self.0.guards.fetch_add(1, Ordering::Relaxed);
        RetentionGuard(self.clone())
    }

    /// Allows the next snapshot to be created even while automatic snapshots are postponed.
    pub(crate) fn request_snapshot(&self) {
        self.0.is_requested.store(true, Ordering::Relaxed);
    }

    /// Clears the pending snapshot request. Call this once the snapshot has been created or is no longer needed.
    pub(crate) fn cancel_request(&self) {
        self.0.is_requested.store(false, Ordering::Relaxed);
    }

    /// Returns whether a snapshot may be created now. Clears the pending snapshot request, if there is one.
    pub(crate) fn allow_snapshot(&self) -> bool {
        self.0.is_requested.swap(false, Ordering::Relaxed) || !self.is_retained()
    }

    /// Returns whether a snapshot transfer is currently preventing log purges.
    pub(crate) fn is_retained(&self) -> bool {
        self.0.guards.load(Ordering::Relaxed) > 0
    }
}

impl Drop for RetentionGuard {
    fn drop(&mut self) {
        self.0.0.guards.fetch_sub(1, Ordering::Relaxed);
    }
}
