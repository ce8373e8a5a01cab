//! Giving back to the disk what nobody needs any more.
//!
//! Rows that were deleted, files that only a snapshot holds, and the log behind a snapshot go by themselves, when enough has
//! been written since. On a disk that runs short nothing more is written, so it is done on purpose, in the order in which one
//! sets the next one free: a compaction lets files go that the newest snapshot still holds, and the log is purged up to a
//! snapshot.

use std::time::Duration;

use dwell_storage::log::LogError;
use dwell_storage::state::StateError;
use tokio::time::Instant;

use crate::blocking;
use crate::group::{Group, GroupStatus};
use crate::snapshotting::SnapshotError;
use crate::state_machine::StateMachine;

/// How often the size of the log is looked at.
const LOG_SIZE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a snapshot may take before the log is looked at again.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a purge may take. A leader puts it off while a follower is sent what is to go.
const PURGE_TIMEOUT: Duration = Duration::from_secs(5);
const PURGE_LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// A snapshot is made anew when one of so many of its bytes are in files that the state has given up.
const BYTES_PER_STALE_BYTE: u64 = 8;
/// A log that has outgrown its limit is purged to about such a part of it, so that the next time is not near.
const PART_KEPT: u64 = 4;
/// Until the log has so many times its limit, a group keeps its entries for a node that it is sending a snapshot.
const SPARED_LIMITS: u64 = 2;

/// Why less was given back than could have been.
#[derive(Debug, thiserror::Error)]
pub enum ReclaimError {
    /// Deleted rows keep their room.
    #[error("compacting the state: {0}")]
    State(#[from] StateError),
    /// The log has failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// There is no newer snapshot.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
}

/// Gives back what deleted rows, old snapshots and the log behind them take on the disk of a node with these groups, as far as
/// that is worth it. For a disk that runs short, again and again: what is put off at one time is done at the next.
pub async fn reclaim(groups: &[Group]) -> Result<(), ReclaimError> {
    let mut outcome = Ok(());
    for group in groups {
        outcome = outcome.and(group.reclaim_state().await);
    }
    outcome.and(shrink_log(groups, 0).await)
}

/// Keeps the log of a node's groups below `limit` bytes, about.
pub async fn bound_log(system: &Group, groups: impl Fn() -> Vec<Group>, limit: u64) {
    loop {
        tokio::time::sleep(LOG_SIZE_INTERVAL).await;
        if system.logs.used_bytes() > limit
            && let Err(error) = shrink_log(&groups(), limit).await
        {
            tracing::warn!(%error, "the log has grown large, and was not purged");
        }
    }
}

/// Purges a log that takes more than `limit` bytes, and more than it takes at any rate.
async fn shrink_log(groups: &[Group], limit: u64) -> Result<(), ReclaimError> {
    let Some(Group { logs, group_id, .. }) = groups.first() else { return Ok(()) };
    let spared_up_to = limit.saturating_mul(SPARED_LIMITS);
    let (used, limit) = (logs.used_bytes(), limit.max(logs.idle_bytes()));
    if used <= limit {
        return Ok(());
    }
    let (mut outcome, mut purging) = (Ok(()), Vec::new());
    for group in groups.iter().filter(|group| used > spared_up_to || !group.shipments.is_any_long()) {
        match group.purge_log(limit as f64 / used as f64).await {
            Ok(purge_index) => purging.push((group, purge_index)),
            // The others' part is given back all the same.
            Err(error) => outcome = Err(error.into()),
        }
    }
    let until = Instant::now() + PURGE_TIMEOUT;
    for (group, purge_index) in purging {
        while group.status().purged_index < purge_index && Instant::now() < until {
            tokio::time::sleep(PURGE_LOOK_INTERVAL).await;
        }
    }
    logs.clean(*group_id)?;
    // The files go a little later.
    while logs.used_bytes() > limit && Instant::now() < until {
        tokio::time::sleep(PURGE_LOOK_INTERVAL).await;
    }
    outcome
}

impl Group {
    async fn reclaim_state(&self) -> Result<(), ReclaimError> {
        let reader = self.reader.clone();
        let compacted = blocking::apart(move || reader.compact()).await;
        compacted.map_err(|error| SnapshotError::Stopped(error.to_string()))??;
        if self.is_snapshot_stale().await? {
            self.make_snapshot(SNAPSHOT_TIMEOUT).await?;
        }
        Ok(())
    }

    /// Whether much of the newest snapshot is in files that only it has.
    async fn is_snapshot_stale(&self) -> Result<bool, SnapshotError> {
        let current = self
            .raft
            .with_state_machine(|state_machine: &mut StateMachine| {
                let current = state_machine.store().current_snapshot();
                Box::pin(async move { current })
            })
            .await;
        let current = current.map_err(|error| SnapshotError::Stopped(error.to_string()))?;
        Ok(current.is_some_and(|snapshot| {
            let stale_bytes = snapshot.stale_bytes();
            stale_bytes > 0 && stale_bytes * BYTES_PER_STALE_BYTE >= snapshot.length()
        }))
    }

    /// Has the group's entries purged, of which the log has room for the part `room`, behind a snapshot, which is made if the newest
    /// one is too old. Those that are kept are for followers that were away for a short time. Answers up to which index.
    async fn purge_log(&self, room: f64) -> Result<u64, SnapshotError> {
        let GroupStatus { last_log_index, applied_index, mut snapshot_index, purged_index, .. } = self.status();
        // An entry may be small or large: their number is judged by what they take.
        let entries = last_log_index.saturating_sub(purged_index);
        let kept = (entries as f64 * room) as u64 / PART_KEPT;
        if applied_index > snapshot_index + kept {
            let group_id = self.group_id;
            tracing::info!(group_id, applied_index, snapshot_index, "the log has grown large: making a snapshot");
            snapshot_index = self.cover_applied(SNAPSHOT_TIMEOUT).await?;
        }
        let purge_index = snapshot_index.saturating_sub(kept);
        if purge_index > purged_index {
            let purging = self.raft.trigger().purge_log(purge_index).await;
            purging.map_err(|error| SnapshotError::Stopped(error.to_string()))?;
        }
        Ok(purge_index)
    }
}
