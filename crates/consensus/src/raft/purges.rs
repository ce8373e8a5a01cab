//! Purges a group's log. openraft never does so by itself, because it could only keep a fixed number of entries.
//!
//! Two kinds of entries stay although a snapshot covers them, so that a follower that was away catches up from the log:
//!
//! - The newest entries. Their number grows with the snapshot, whose transfer they save.
//! - Those that the archive lacks. A snapshot would replace the follower's log, so a few failovers during an outage of
//!   the store would leave no replica with the entries.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::handle::Raft;
use super::options::RaftOptions;
use super::state_machine::BuiltSnapshot;
use crate::types::LogId;

/// The snapshot size for which `snapshot_log_entries_kept` entries are kept. Sending this much takes about a second,
/// and so does applying the default number of entries.
const SNAPSHOT_BYTES_UNIT: u64 = 64 << 20;
/// The most entries that are kept because of a snapshot's size. It bounds the memory of the log's index.
const ENTRIES_KEPT_MAX: u64 = 500_000;

/// The handle for purging one replica's log. Purges complete in the background, and do nothing once Raft has stopped.
/// Cheap to clone.
#[derive(Clone)]
pub struct Purges {
    raft: Raft,
    built: watch::Receiver<BuiltSnapshot>,
    plan: Arc<Mutex<Plan>>,
}

impl Purges {
    pub(crate) fn new(raft: Raft, built: watch::Receiver<BuiltSnapshot>, options: &RaftOptions) -> Purges {
        Purges { raft, built, plan: Arc::new(Mutex::new(Plan::new(options))) }
    }

    /// Purges the log behind the current snapshot and each new one, until Raft stops.
    pub(crate) async fn run(mut self) {
        let mut metrics = self.raft.data_metrics();
        loop {
            let built = *self.built.borrow_and_update();
            let known_index = self.indexes().snapshot;
            self.request(0).await;

            // openraft learns of a snapshot after it is built, and never of one that was only renewed.
            let is_running = tokio::select! {
                biased;
                changed = self.built.changed() => changed.is_ok(),
                changed = metrics.wait_until(|metrics| index_of(metrics.snapshot) > known_index),
                    if known_index < built.index => changed.is_ok(),
            };
            if !is_running {
                return;
            }
        }
    }

    /// Purges the entries up to `index` that a snapshot covers. Those that the archive lacks follow once it has them.
    pub(crate) async fn request(&self, index: u64) {
        let indexes = self.indexes();
        let through = self.plan.lock().request(index, indexes);
        self.trigger(through).await;
    }

    /// Records that the archive has the entries before `index`, and carries out the purges that waited for them.
    pub async fn keep_from(&self, index: u64) {
        let indexes = self.indexes();
        let through = self.plan.lock().keep_from(index, indexes);
        self.trigger(through).await;
    }

    /// Carries out the deferred purges, although the archive lacks their entries.
    pub(crate) async fn force(&self) {
        let indexes = self.indexes();
        let through = self.plan.lock().advance(u64::MAX, indexes);
        self.trigger(through).await;
    }

    /// Returns whether a purge waits for [`Self::keep_from`].
    pub fn is_deferred(&self) -> bool {
        let indexes = self.indexes();
        self.plan.lock().is_deferred(indexes)
    }

    /// Returns for how long the archive has not caught up with this replica.
    pub(crate) fn archive_lag(&self) -> Duration {
        self.plan.lock().awaited.1.elapsed()
    }

    fn indexes(&self) -> Indexes {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        Indexes {
            purged: index_of(metrics.purged),
            snapshot: index_of(metrics.snapshot),
            applied: index_of(metrics.last_applied),
            snapshot_bytes: self.built.borrow().bytes,
        }
    }

    async fn trigger(&self, through: Option<u64>) {
        if let Some(through) = through
            && let Err(error) = self.raft.trigger().purge_log(through).await
        {
            tracing::debug!(%error, "did not purge the log, because Raft has stopped");
        }
    }
}

fn index_of(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |log_id| log_id.index)
}

/// The last entries that are purged, covered by a snapshot and applied.
#[derive(Clone, Copy)]
struct Indexes {
    purged: u64,
    snapshot: u64,
    applied: u64,
    /// The size of the snapshot.
    snapshot_bytes: u64,
}

/// The decision of how far to purge. Each method that changes it returns the index to purge through now, if any.
struct Plan {
    /// The number of entries that stay behind a small snapshot.
    entries_kept: u64,
    /// The first entry that the archive lacks.
    kept_from: u64,
    requested: u64,
    triggered: u64,
    /// An applied index that the archive has not reached, and the time at which it was noted.
    awaited: (u64, Instant),
}

impl Plan {
    fn new(options: &RaftOptions) -> Plan {
        Plan {
            entries_kept: options.snapshot_log_entries_kept,
            kept_from: if options.is_archived { 0 } else { u64::MAX },
            requested: 0,
            triggered: 0,
            awaited: (0, Instant::now()),
        }
    }

    fn request(&mut self, index: u64, indexes: Indexes) -> Option<u64> {
        self.requested = self.requested.max(index.min(indexes.snapshot));
        self.advance(self.kept_from, indexes)
    }

    fn keep_from(&mut self, index: u64, indexes: Indexes) -> Option<u64> {
        self.kept_from = index;
        if index > self.awaited.0 {
            self.awaited = (indexes.applied, Instant::now());
        }
        self.advance(index, indexes)
    }

    /// Purges what is wanted of the entries before `end`.
    fn advance(&mut self, end: u64, indexes: Indexes) -> Option<u64> {
        let through = self.wanted(indexes).min(end.saturating_sub(1));
        self.triggered = self.triggered.max(through);
        (through > indexes.purged).then_some(through)
    }

    fn is_deferred(&self, indexes: Indexes) -> bool {
        let wanted = self.wanted(indexes);
        wanted >= self.kept_from && wanted > self.triggered.max(indexes.purged)
    }

    /// Returns how far the log would be purged without an archive.
    fn wanted(&self, indexes: Indexes) -> u64 {
        let for_size = self.entries_kept.saturating_mul(indexes.snapshot_bytes / SNAPSHOT_BYTES_UNIT);
        let kept = for_size.min(ENTRIES_KEPT_MAX).max(self.entries_kept);
        indexes.snapshot.saturating_sub(kept).max(self.requested)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(is_archived: bool) -> Plan {
        Plan::new(&RaftOptions { is_archived, snapshot_log_entries_kept: 10, ..RaftOptions::default() })
    }

    fn with_purged(purged: u64) -> Indexes {
        Indexes { purged, snapshot: 50, applied: 60, snapshot_bytes: 0 }
    }

    #[test]
    fn more_entries_stay_behind_a_larger_snapshot_unless_a_purge_is_requested() {
        let snapshot = 2 * ENTRIES_KEPT_MAX;
        let with_bytes = |snapshot_bytes| Indexes { purged: 0, snapshot, applied: snapshot, snapshot_bytes };
        let kept = |bytes| snapshot - plan(false).request(0, with_bytes(bytes)).unwrap();
        assert_eq!([0, 50 * SNAPSHOT_BYTES_UNIT, u64::MAX].map(kept), [10, 500, ENTRIES_KEPT_MAX]);

        assert_eq!(plan(false).request(snapshot, with_bytes(u64::MAX)), Some(snapshot));
    }

    #[test]
    fn a_purge_waits_until_its_entries_are_archived_or_it_is_forced() {
        let mut plan = plan(true);
        assert!(plan.is_deferred(with_purged(0)));
        assert_eq!(plan.keep_from(21, with_purged(0)), Some(20));
        assert_eq!(plan.keep_from(46, with_purged(20)), Some(40));
        assert!(!plan.is_deferred(with_purged(20)));

        assert_eq!(plan.request(55, with_purged(40)), Some(45));
        assert!(plan.is_deferred(with_purged(45)));
        assert_eq!(plan.advance(u64::MAX, with_purged(45)), Some(50));
        assert!(!plan.is_deferred(with_purged(45)));
    }

    #[test]
    fn without_an_archive_no_purge_is_deferred() {
        let mut plan = plan(false);
        assert_eq!(plan.request(55, with_purged(0)), Some(50));
        assert!(!plan.is_deferred(Indexes { snapshot: 70, ..with_purged(0) }));
    }

    #[tokio::test(start_paused = true)]
    async fn the_lag_grows_while_the_archive_advances_too_slowly() {
        let mut plan = plan(true);
        let second = Duration::from_secs(1);
        let mut lags = Vec::new();
        for index in [1, 30, 60, 61] {
            tokio::time::advance(second).await;
            plan.keep_from(index, with_purged(0));
            lags.push(plan.awaited.1.elapsed().as_secs());
        }
        assert_eq!(lags, [0, 1, 2, 0]);
    }
}
