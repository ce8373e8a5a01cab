//! On-demand snapshots.

use std::time::Duration;

use dwell_storage::snapshot::Snapshot;
use openraft::RaftSnapshotBuilder;
use openraft::async_runtime::watch::WatchReceiver;

use crate::raft::handle::{Raft, with_state};
use crate::raft::log_retention::LogRetention;
use crate::raft::purges::Purges;
use crate::raft::state_machine::DiskFullRetry;
use crate::types::LogId;

/// The interval between retries of a snapshot request. Retries are needed because Raft ignores a request while an
/// earlier one is in progress, even if that earlier snapshot is then postponed.
const TRIGGER_INTERVAL: Duration = Duration::from_secs(1);
/// The number of entries below which a log is considered short. If the log is short and the stored messages take up
/// less than [`SHORT_LOG_BYTES`], a new learner catches up from the log instead of from a snapshot.
const SHORT_LOG_ENTRIES: u64 = 16;
/// Once the stored messages reach this total size, a new learner is sent a snapshot even if the log has only a few
/// entries. The entry count alone is misleading, because a single entry can hold 16 MiB.
const SHORT_LOG_BYTES: u64 = 1 << 20;

/// The threshold for rebuilding a snapshot. A snapshot is rebuilt once obsolete database files make up at least `1 /
/// BYTES_PER_STALE_BYTE` of its size, or [`STALE_BYTES_MAX`].
const BYTES_PER_STALE_BYTE: u64 = 8;
const STALE_BYTES_MAX: u64 = 8 << 20;

/// An error creating a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// No entry has been applied yet, so there is no state to snapshot.
    #[error("cannot create a snapshot: no log entries have been applied yet")]
    Nothing,
    /// The snapshot did not finish within the timeout. It continues in the background.
    #[error("timed out after {0:?} waiting for the snapshot; snapshot creation continues in the background")]
    NotMade(Duration),
    /// Writing the snapshot or reading the state store failed.
    #[error("failed to create the snapshot: {0}")]
    Failed(String),
    /// The disk is full. The snapshot is retried in the background.
    #[error("snapshot deferred: {0}")]
    DiskFull(String),
    /// Raft has stopped.
    #[error("the node is stopping: {0}")]
    Stopped(String),
}

/// A handle for creating replica snapshots on demand.
pub struct Snapshots {
    raft: Raft,
    purges: Purges,
    retention: LogRetention,
    disk_full: DiskFullRetry,
}

impl Snapshots {
    pub(crate) fn new(raft: Raft, purges: Purges, retention: LogRetention, disk_full: DiskFullRetry) -> Self {
        Self { raft, purges, retention, disk_full }
    }

    /// Creates a snapshot of all applied log entries, and returns the index of the last entry that it covers.
    pub async fn create(&self, timeout: Duration) -> Result<u64, SnapshotError> {
        let is_covered = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.last_applied.is_some() && metrics.snapshot >= metrics.last_applied
        };
        match is_covered {
            // Raft does not need a new snapshot, but replacing the current snapshot allows obsolete database files to
            // be deleted.
            true => {
                let renewed = tokio::time::timeout(timeout, self.renew_snapshot()).await;
                renewed.unwrap_or(Err(SnapshotError::NotMade(timeout)))
            }
            false => self.cover_applied(timeout).await,
        }
    }

    /// Replaces the latest snapshot with a new one. This bypasses Raft, which would ignore the new snapshot if no
    /// entries have been applied since the previous one.
    pub(crate) async fn renew_snapshot(&self) -> Result<u64, SnapshotError> {
        let builder = with_state(&self.raft, |state_machine| state_machine.snapshot_builder()).await;
        let mut builder = builder.map_err(stopped)?;
        let built = builder.build_snapshot().await.map_err(|error| SnapshotError::Failed(error.to_string()))?;
        Ok(built.meta.last_log_id.map_or(0, |covered| covered.index))
    }

    /// Ensures that a snapshot covers all entries applied so far, and returns the index of its last entry.
    pub(crate) async fn cover_applied(&self, timeout: Duration) -> Result<u64, SnapshotError> {
        let mut metrics = self.raft.metrics();
        let applied = metrics.borrow_watched().last_applied.ok_or(SnapshotError::Nothing)?;
        let made = |snapshot: Option<LogId>| snapshot.filter(|snapshot| *snapshot >= applied).map(|at| at.index);
        let making = async {
            loop {
                let before = metrics.borrow_watched().snapshot;
                if let Some(index) = made(before) {
                    return Ok(index);
                }
                // A snapshot that was already in progress may not include the log index `applied`. Keep requesting
                // snapshots until that index is covered.
                self.retention.request_snapshot();
                self.raft.trigger().snapshot().await.map_err(stopped)?;
                let next = async {
                    while metrics.borrow_watched().snapshot == before {
                        metrics.changed().await.map_err(stopped)?;
                    }
                    Ok(())
                };
                tokio::time::timeout(TRIGGER_INTERVAL, next).await.unwrap_or(Ok(()))?;
            }
        };
        let made = tokio::select! {
            biased;
            reason = self.disk_full.next_failure() => Err(SnapshotError::DiskFull(reason)),
            made = tokio::time::timeout(timeout, making) => made.unwrap_or(Err(SnapshotError::NotMade(timeout))),
        };
        self.retention.cancel_request();
        made
    }

    /// Returns whether the current snapshot contains so much obsolete data that it is worth rebuilding when disk space
    /// is low.
    pub(crate) async fn is_stale(&self) -> Result<bool, SnapshotError> {
        Ok(self.current().await?.is_some_and(|snapshot| {
            let stale_bytes = snapshot.stale_bytes();
            stale_bytes > 0 && stale_bytes >= STALE_BYTES_MAX.min(snapshot.length() / BYTES_PER_STALE_BYTE)
        }))
    }

    /// Returns whether the current snapshot is worth rebuilding even if there is enough disk space.
    pub(crate) async fn is_mostly_stale(&self) -> Result<bool, SnapshotError> {
        let current = self.current().await?;
        Ok(current.is_some_and(|snapshot| snapshot.stale_bytes() >= STALE_BYTES_MAX.max(snapshot.length() / 2)))
    }

    async fn current(&self) -> Result<Option<Snapshot>, SnapshotError> {
        with_state(&self.raft, |state_machine| state_machine.store().current_snapshot()).await.map_err(stopped)
    }

    /// Returns whether log entries must be retained because a slow snapshot transfer is in progress.
    pub(crate) fn retains_log(&self) -> bool {
        self.retention.is_retained()
    }

    /// Ensures that new members receive a snapshot instead of replaying the whole log, unless the log is short.
    ///
    /// A snapshot is usually much smaller than the log, which still contains consumed messages. Snapshot transfers are
    /// also rate limited.
    pub async fn prepare_for_learner(&self, timeout: Duration) -> Result<(), SnapshotError> {
        let size = with_state(&self.raft, |state| (state.applied_index(), state.machine().usage().bytes));
        let (entries, bytes) = size.await.map_err(stopped)?;
        if entries < SHORT_LOG_ENTRIES && bytes < SHORT_LOG_BYTES {
            return Ok(());
        }
        self.cover_applied(timeout).await?;
        // It is enough to purge the start of the log. A member with an empty log can then catch up only from a
        // snapshot.
        self.purges.request(1).await;
        Ok(())
    }
}

fn stopped(error: impl ToString) -> SnapshotError {
    SnapshotError::Stopped(error.to_string())
}
