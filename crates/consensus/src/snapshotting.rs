//! A snapshot when somebody asks for one.

use std::time::Duration;

use openraft::RaftSnapshotBuilder;
use openraft::async_runtime::watch::WatchReceiver;

use crate::group::{Consistency, Group};
use crate::state_machine::StateMachine;
use crate::types::LogId;

/// Raft overhears the wish for a snapshot while it looks into another, which may then be put off.
const ASKING_INTERVAL: Duration = Duration::from_secs(1);
/// A log of fewer entries is sent as it is,
const SHORT_LOG_ENTRIES: u64 = 16;
/// unless its messages have so many bytes: one entry may have 16 MiB.
const SHORT_LOG_BYTES: u64 = 1 << 20;

/// Why there is no snapshot.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// There is nothing to make one of.
    #[error("nothing has been applied yet")]
    Nothing,
    /// It goes on.
    #[error("the snapshot was not made within {0:?}; it goes on")]
    NotMade(Duration),
    /// The disk did not take it, or the state cannot be read.
    #[error("the snapshot was not made: {0}")]
    Failed(String),
    /// The disk is full. The snapshot is retried in the background.
    #[error("the snapshot is postponed: {0}")]
    DiskFull(String),
    /// Raft has stopped.
    #[error("the node is stopping: {0}")]
    Stopped(String),
}

impl Group {
    /// Makes a snapshot of what is applied by now, and answers the index of the last entry that it covers.
    pub async fn make_snapshot(&self, timeout: Duration) -> Result<u64, SnapshotError> {
        let is_covered = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.last_applied.is_some() && metrics.snapshot >= metrics.last_applied
        };
        match is_covered {
            // Raft would have no use for it, but the disk has: the newest one holds files that the state has given up since.
            true => {
                let renewed = tokio::time::timeout(timeout, self.renew_snapshot()).await;
                renewed.unwrap_or(Err(SnapshotError::NotMade(timeout)))
            }
            false => self.cover_applied(timeout).await,
        }
    }

    /// Makes a snapshot in the place of the newest one, without asking Raft, which takes none that covers no more entries.
    pub(crate) async fn renew_snapshot(&self) -> Result<u64, SnapshotError> {
        let builder = self
            .raft
            .with_state_machine(|state_machine: &mut StateMachine| {
                let builder = state_machine.snapshot_builder();
                Box::pin(async move { builder })
            })
            .await;
        let mut builder = builder.map_err(|error| SnapshotError::Stopped(error.to_string()))?;
        let built = builder.build_snapshot().await.map_err(|error| SnapshotError::Failed(error.to_string()))?;
        Ok(built.meta.last_log_id.map_or(0, |covered| covered.index))
    }

    /// Makes a snapshot of what is applied by now, unless the newest one covers that, and answers the index of the last
    /// entry that it covers.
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
                // One that was under way when it was asked for may not cover all: asked again when it is made.
                let stopped = |error: String| SnapshotError::Stopped(error);
                self.shipments.ask_for_snapshot();
                self.raft.trigger().snapshot().await.map_err(|error| stopped(error.to_string()))?;
                let next = async {
                    while metrics.borrow_watched().snapshot == before {
                        metrics.changed().await.map_err(|error| stopped(error.to_string()))?;
                    }
                    Ok(())
                };
                tokio::time::timeout(ASKING_INTERVAL, next).await.unwrap_or(Ok(()))?;
            }
        };
        let made = tokio::select! {
            biased;
            reason = self.disk_full.next_failure() => Err(SnapshotError::DiskFull(reason)),
            made = tokio::time::timeout(timeout, making) => made.unwrap_or(Err(SnapshotError::NotMade(timeout))),
        };
        self.shipments.stop_asking();
        made
    }

    /// Has a member that is added from now on begin with a snapshot, if the log is long: that is mostly far less than the log, which
    /// has all that was consumed, and its bytes a second are limited.
    pub async fn prepare_for_learner(&self, timeout: Duration) -> Result<(), SnapshotError> {
        let stopped = |error: String| SnapshotError::Stopped(error);
        let bytes = self.read(Consistency::Stale, |machine| machine.usage().bytes).await;
        let bytes = bytes.map_err(|error| stopped(error.to_string()))?;
        if self.status().applied_index < SHORT_LOG_ENTRIES && bytes < SHORT_LOG_BYTES {
            return Ok(());
        }
        self.cover_applied(timeout).await?;
        // Without its first entries, the log is of no use to who has none. The others need not go.
        self.raft.trigger().purge_log(1).await.map_err(|error| stopped(error.to_string()))
    }
}
