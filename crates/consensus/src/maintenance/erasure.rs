//! Erases deleted data from one replica's state store and snapshots, and purges the log entries that contained it.
//!
//! The log's files are shared, so the caller [rewrites](dwell_storage::log::GroupLogs::rewrite) them once for all
//! replicas.

use std::path::PathBuf;
use std::time::Duration;

use dwell_storage::log::LogError;
use dwell_storage::state::{ErasureStep, FileErasure, FileErasureError};
use tokio::time::{Instant, sleep, timeout};

use crate::group::{Consistency, Group};
use crate::raft::handle::with_state;
use crate::replica::snapshots::SnapshotError;
use crate::runtime::blocking;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);
/// The time to wait for other work to release old data. It exceeds the minute for which a sweep can be postponed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(120);
/// The time after which the rewrite of blob files counts as stalled. The next attempt continues it.
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// The time that one attempt waits for entries to be archived.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(15);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

/// The reason why deleted data may remain in a replica's files.
#[derive(Debug, thiserror::Error)]
pub enum ErasureError {
    /// The replica may not know all deletions.
    #[error("the replica did not catch up with a leader within {CATCH_UP_TIMEOUT:?}")]
    Behind,
    /// Other work did not finish in time.
    #[error("timed out waiting for {0}")]
    Waiting(&'static str),
    /// An old file was not deleted in time.
    #[error("{} is still on disk; a backup or a snapshot transfer may be using it", .0.display())]
    Leftover(PathBuf),
    /// The database could not be rewritten.
    #[error(transparent)]
    Files(#[from] FileErasureError),
    /// The snapshot could not be replaced.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The log failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The replica has stopped, or has not started.
    #[error("the replica has data on this node, but is not running")]
    Stopped,
}

/// Waits until the replica has applied every deletion that was confirmed before this call.
pub async fn catch_up(group: Group) -> Result<(), ErasureError> {
    timeout(CATCH_UP_TIMEOUT, group.recovery().catch_up()).await.map_err(|_| ErasureError::Behind)
}

/// Rewrites the database and the snapshot without what the replica has deleted so far, unless it has applied no entry
/// since the last time. Then starts to purge the log. Follow this with [`release`].
pub async fn rewrite(group: Group) -> Result<(), ErasureError> {
    let start = with_state(group.raft(), |state| {
        (state.applied_index(), state.machine().pending_deletions(), state.store().erasure())
    });
    let (index, pending, mut files) = start.await.map_err(stopped)?;
    if blocking::in_place(|| files.recorded()) == Some(index) {
        // A crash can undo a purge.
        group.purges().request(index).await;
        return Ok(());
    }
    let started = Instant::now();
    loop {
        let pending = pending.clone();
        if group.read(Consistency::Stale, move |machine| machine.has_deleted(&pending)).await.map_err(stopped)? {
            break;
        }
        pause(started, RELEASE_TIMEOUT, "the rows of removed messages to be deleted").await?;
    }
    // A purge would make the follower start over.
    while group.snapshots().retains_log() {
        pause(started, RELEASE_TIMEOUT, "a snapshot transfer").await?;
    }
    files = rewrite_database(&group, files).await?;
    group.snapshots().cover_applied(SNAPSHOT_TIMEOUT).await?;
    // The snapshot that Raft knows may have been started before the rewrite ended.
    group.snapshots().renew_snapshot().await?;
    blocking::in_place(|| files.record(index))?;
    group.purges().request(index).await;
    Ok(())
}

/// Waits until the log entries and the files that [`rewrite`] has made obsolete are gone.
///
/// The timeouts count from `since`, so that a node's replicas can share them. Entries that the archive lacks are given
/// up only after `archive_deadline`.
pub async fn release(group: Group, since: Instant, archive_deadline: Instant) -> Result<(), ErasureError> {
    let files = with_state(group.raft(), |state| state.store().erasure()).await.map_err(stopped)?;
    let index = blocking::in_place(|| files.recorded()).ok_or(FileErasureError::Replaced)?;
    while group.logs().extent(group.group_id)?.purged.is_none_or(|(purged, _)| purged < index) {
        if since.elapsed() < ARCHIVE_TIMEOUT || !group.purges().is_deferred() {
            group.purges().request(index).await;
            pause(since, RELEASE_TIMEOUT, "the log to be purged").await?;
        } else if Instant::now() < archive_deadline {
            return Err(ErasureError::Waiting("the log to be archived"));
        } else {
            tracing::warn!(group_id = group.group_id, "purging unarchived entries to erase deleted data");
            group.purges().force().await;
        }
    }
    await_leftovers(&files, since).await
}

async fn rewrite_database(group: &Group, mut files: FileErasure) -> Result<FileErasure, ErasureError> {
    let mut advanced = Instant::now();
    loop {
        let (step, returned) = blocking::offload(move || (files.advance(), files)).await.map_err(stopped)?;
        files = returned;
        match step? {
            ErasureStep::Finished => return Ok(files),
            ErasureStep::Advanced => advanced = Instant::now(),
            ErasureStep::AwaitsReaders => pause(advanced, RELEASE_TIMEOUT, "a backup or a digest").await?,
            ErasureStep::AwaitsCompaction => pause(advanced, COMPACTION_TIMEOUT, "compaction").await?,
        }
        // Otherwise, the snapshot would retain a second copy of the whole database.
        if group.snapshots().is_stale().await? {
            group.snapshots().create(SNAPSHOT_TIMEOUT).await?;
        }
    }
}

/// Waits until the files that are obsolete now are gone. Those that become obsolete later hold no erased data.
async fn await_leftovers(files: &FileErasure, started: Instant) -> Result<(), ErasureError> {
    let mut leftovers = blocking::in_place(|| files.leftovers())?;
    while let Some(path) = leftovers.first().cloned() {
        if started.elapsed() >= RELEASE_TIMEOUT {
            return Err(ErasureError::Leftover(path));
        }
        sleep(POLL_INTERVAL).await;
        let current = blocking::in_place(|| files.leftovers())?;
        leftovers.retain(|path| current.contains(path));
    }
    Ok(())
}

/// Sleeps until the next poll, or fails if `limit` has passed since `started`.
async fn pause(started: Instant, limit: Duration, awaited: &'static str) -> Result<(), ErasureError> {
    if started.elapsed() >= limit {
        return Err(ErasureError::Waiting(awaited));
    }
    sleep(POLL_INTERVAL).await;
    Ok(())
}

fn stopped<E>(_: E) -> ErasureError {
    ErasureError::Stopped
}
