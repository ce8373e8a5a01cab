//! Reclaims disk space, and bounds the size of the Raft log.
//!
//! Ongoing writes normally trigger the cleanup of deleted rows, obsolete snapshot files and old log entries. Writes
//! stop when the disk is nearly full or a backlog has ended, so this module runs the cleanup explicitly, in this order:
//!
//! 1. Flush the state database. Background [compaction](dwell_storage::state::CompactionPlan) then makes some of its
//!    files obsolete.
//! 2. Create a new snapshot, because the previous snapshot still references the obsolete files.
//! 3. Purge the log up to the new snapshot.

use std::time::Duration;

use dwell_storage::log::LogError;
use dwell_storage::state::StateError;
use tokio::time::Instant;

use crate::group::{Consistency, Group};
use crate::raft::status::GroupStatus;
use crate::replica::snapshots::SnapshotError;
use crate::runtime::blocking;

/// The interval between checks of the log size.
const LOG_SIZE_INTERVAL: Duration = Duration::from_secs(1);
/// The time to wait for a snapshot before checking the log size again.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);
/// The timeout for a log purge. A leader defers the purge while it is sending the affected entries to a follower.
const PURGE_TIMEOUT: Duration = Duration::from_secs(5);
const PURGE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Determines how far the log shrinks when it exceeds its size limit. The target size is about `limit /
/// PURGE_TARGET_DIVISOR`, which leaves enough headroom to keep purges infrequent.
const PURGE_TARGET_DIVISOR: u64 = 4;
/// While a follower is receiving a snapshot, the log may grow to this multiple of its size limit before it is purged.
const RETENTION_FACTOR: u64 = 2;
/// How far the archive may lag even if the log must shrink. An archive that keeps up lags less, and gets no gap.
const ARCHIVE_GRACE: Duration = Duration::from_secs(5);

/// The treatment of the log entries that the archive lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unarchived {
    /// They stay in the log, which may then be unable to shrink.
    Keep,
    /// They are purged if the archive is not keeping up. It gets a gap, unless another replica has them.
    Purge,
}

/// An error that prevented some disk space from being reclaimed.
#[derive(Debug, thiserror::Error)]
pub enum ReclaimError {
    /// A flush failed, so deleted rows still use disk space.
    #[error("failed to flush the state store: {0}")]
    State(#[from] StateError),
    /// A log operation failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A new snapshot could not be created.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
}

/// Frees disk space in `groups` by flushing their databases, replacing stale snapshots and purging the log. Work that
/// would free little space is skipped.
///
/// Call this repeatedly while disk space is low, because some work may be deferred to the next call.
pub async fn reclaim(groups: &[Group]) -> Result<(), ReclaimError> {
    let mut outcome = Ok(());
    for group in groups {
        outcome = outcome.and(reclaim_state(group).await);
    }
    outcome.and(shrink_log(groups, 0, Unarchived::Keep).await)
}

/// Frees the disk space of a backlog that has mostly been deleted, even if the group receives no further writes. Unlike
/// [`reclaim`], this does nothing unless it frees a large part of the group's state.
///
/// Call this periodically, because the snapshot can be replaced only after compaction has run.
pub async fn reclaim_deleted_backlog(group: &Group) -> Result<(), ReclaimError> {
    let reader = group.reader.clone();
    let flushed = blocking::offload(move || match reader.has_deletions_to_flush()? {
        true => reader.flush_deletions(),
        false => Ok(()),
    });
    flushed.await.map_err(|error| SnapshotError::Stopped(error.to_string()))??;

    // A transfer keeps the old snapshot's files in any case.
    if !group.snapshots().retains_log() && group.snapshots().is_mostly_stale().await? {
        group.snapshots().create(SNAPSHOT_TIMEOUT).await?;
    }
    Ok(())
}

/// Helps a follower that has no disk space for the entries that it lacks. `group` must be the leader.
///
/// Such a follower cannot reach the entries that remove data. If the messages have become smaller than the log, this
/// function therefore purges the log, so that the follower receives a snapshot. Call it repeatedly.
pub async fn shrink_for_follower(group: &Group) -> Result<(), ReclaimError> {
    if group.snapshots().retains_log() {
        return Ok(());
    }
    // Purge only what the previous call covered, because the other followers may not have the newest entries yet.
    let GroupStatus { snapshot_index, purged_index, .. } = group.status();
    let usage = group.read(Consistency::Stale, |machine| machine.usage()).await;
    if usage.map_err(|error| SnapshotError::Stopped(error.to_string()))?.bytes >= group.logs().used_bytes() {
        return Ok(());
    }
    reclaim_state(group).await?;
    group.snapshots().cover_applied(SNAPSHOT_TIMEOUT).await?;
    if snapshot_index > purged_index {
        group.purges().request(snapshot_index).await;
    }
    Ok(())
}

/// Keeps the node's shared Raft log below approximately `limit` bytes. With entries that the archive lacks, it may grow
/// until `is_too_large` returns `true` for its size.
pub async fn bound_log(
    system: &Group,
    groups: impl Fn() -> Vec<Group>,
    limit: u64,
    is_too_large: impl Fn(u64) -> bool,
) {
    loop {
        tokio::time::sleep(LOG_SIZE_INTERVAL).await;
        let used = system.logs().used_bytes();
        let (limit, unarchived) = if is_too_large(used) { (0, Unarchived::Purge) } else { (limit, Unarchived::Keep) };
        if used > limit
            && let Err(error) = shrink_log(&groups(), limit, unarchived).await
        {
            tracing::warn!(%error, "failed to purge the oversized Raft log");
        }
    }
}

/// Purges the log if it is larger than `limit` bytes. Even an empty log uses some disk space, so `limit` is raised to
/// at least that amount.
async fn shrink_log(groups: &[Group], limit: u64, unarchived: Unarchived) -> Result<(), ReclaimError> {
    let Some((logs, group_id)) = groups.first().map(|group| (group.logs(), group.group_id)) else { return Ok(()) };
    let retained_up_to = limit.saturating_mul(RETENTION_FACTOR);
    let used = logs.used_bytes();
    let limit = limit.max(logs.idle_bytes());
    if used <= limit {
        return Ok(());
    }
    let mut outcome = Ok(());
    let mut purging = Vec::new();
    for group in groups.iter().filter(|group| used > retained_up_to || !group.snapshots().retains_log()) {
        let is_deferred = group.purges().is_deferred();
        let is_forced = is_deferred && unarchived == Unarchived::Purge && group.purges().archive_lag() >= ARCHIVE_GRACE;
        // Another snapshot would free nothing while the previous purge waits for the archive.
        if is_deferred && !is_forced {
            continue;
        }
        match purge_log(group, limit as f64 / used as f64).await {
            Ok(purge_index) => purging.push((group, purge_index)),
            // Record the error and continue, so that the logs of the other Raft groups are still purged.
            Err(error) => outcome = Err(error.into()),
        }
        if is_forced {
            tracing::warn!(group_id = group.group_id, used, "the log is too large; purging unarchived entries");
            group.purges().force().await;
        }
    }
    let until = Instant::now() + PURGE_TIMEOUT;
    for (group, purge_index) in purging {
        while group.status().purged_index < purge_index && !group.purges().is_deferred() && Instant::now() < until {
            tokio::time::sleep(PURGE_POLL_INTERVAL).await;
        }
    }
    // A cleanup cannot delete the files that the archive holds back, and would copy their entries instead.
    if groups.iter().any(|group| group.purges().is_deferred()) {
        return outcome;
    }
    logs.clean(group_id)?;
    // Log files are deleted asynchronously.
    while logs.used_bytes() > limit && Instant::now() < until {
        tokio::time::sleep(PURGE_POLL_INTERVAL).await;
    }
    outcome
}

async fn reclaim_state(group: &Group) -> Result<(), ReclaimError> {
    let reader = group.reader.clone();
    let flushed = blocking::offload(move || reader.flush_deletions()).await;
    flushed.map_err(|error| SnapshotError::Stopped(error.to_string()))??;
    if group.snapshots().is_stale().await? {
        group.snapshots().create(SNAPSHOT_TIMEOUT).await?;
    }
    Ok(())
}

/// Starts purging the group's log and returns the index of the last entry to be purged. If the latest snapshot is too
/// old, creates a new one first. Keeps some entries so that followers can catch up after a brief outage.
///
/// `fraction` is the log's size limit divided by its current size.
async fn purge_log(group: &Group, fraction: f64) -> Result<u64, SnapshotError> {
    let GroupStatus { last_log_index, applied_index, mut snapshot_index, purged_index, .. } = group.status();
    // Log entries vary in size, so use the log's current disk usage to estimate how many entries to retain.
    let entries = last_log_index.saturating_sub(purged_index);
    let kept = (entries as f64 * fraction) as u64 / PURGE_TARGET_DIVISOR;
    if applied_index > snapshot_index + kept {
        let group_id = group.group_id;
        tracing::info!(group_id, applied_index, snapshot_index, "creating a snapshot to shrink the Raft log");
        snapshot_index = group.snapshots().cover_applied(SNAPSHOT_TIMEOUT).await?;
    }
    let purge_index = snapshot_index.saturating_sub(kept);
    if purge_index > purged_index {
        group.purges().request(purge_index).await;
    }
    Ok(purge_index)
}
