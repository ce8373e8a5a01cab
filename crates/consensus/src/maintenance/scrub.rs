//! Scrubbing: detects corruption by reading a replica's state store, snapshot and log from disk and verifying their
//! checksums.

use std::ops::Range;
use std::time::Duration;

use dwell_storage::corruption::{CorruptPart, CorruptionSignal};
use dwell_storage::log::LogError;
use dwell_storage::state::{FileScrub, ScrubFailure, StateError};

use crate::group::Group;
use crate::raft::codec::{self, CodecError};
use crate::raft::handle::with_state;
use crate::replica::snapshots::SnapshotError;
use crate::runtime::blocking;

/// The approximate number of bytes that each call to [`ReplicaScrub::step`] reads, unless a single block or entry is
/// larger. This bounds how long a scrub can delay closing the replica.
const STEP_BYTES: usize = 1 << 20;
const REPAIR_TIMEOUT: Duration = Duration::from_secs(600);

/// The progress of a [`ReplicaScrub`]. Data that is deleted during the scrub is counted as already scrubbed.
#[derive(Debug, Clone, Copy, Default)]
pub struct ScrubProgress {
    /// The number of bytes verified so far in state and snapshot files.
    pub file_bytes_done: u64,
    /// The total size of the state and snapshot files when the scrub started.
    pub file_bytes_total: u64,
    /// The number of log entries verified so far.
    pub log_entries_done: u64,
    /// The number of log entries when the scrub started.
    pub log_entries_total: u64,
}

/// Corruption that a scrub has found and not yet reported.
#[derive(Debug, thiserror::Error)]
#[error("the {part} is corrupt: {reason}")]
pub struct Corruption {
    /// The affected store.
    pub part: CorruptPart,
    reason: String,
    signal: CorruptionSignal,
}

impl Corruption {
    /// Reports the corruption. This takes the affected replica or node out of service until it is rebuilt. Blocks on
    /// disk I/O.
    pub fn report(self) {
        self.signal.report(self.part, self.reason);
    }
}

/// An error that prevented a scrub from completing.
#[derive(Debug, thiserror::Error)]
pub enum ScrubError {
    /// Data is corrupt.
    #[error(transparent)]
    Corrupt(Corruption),
    /// A file is unreadable.
    #[error(transparent)]
    State(#[from] StateError),
    /// The log is unreadable.
    #[error(transparent)]
    Log(#[from] LogError),
    /// Corrupt log entries could not be replaced by a snapshot.
    #[error("failed to repair the corrupt log: {0}")]
    Repair(#[from] SnapshotError),
    /// The replica was removed, or the node is stopping.
    #[error("scrub aborted: the replica stopped")]
    Stopped,
}

/// A task that incrementally verifies all checksums in a replica. It keeps the replica's files open, so run it with
/// [`Group::spawn`] to ensure that it stops when the group does.
pub struct ReplicaScrub {
    group: Group,
    /// The progress of verifying the state store and snapshot files, or `None` once all files have been verified.
    files: Option<FileScrub>,
    /// The log entries that have yet to be verified.
    entries: Range<u64>,
    progress: ScrubProgress,
}

impl ReplicaScrub {
    /// Starts a scrub of the replica's current data.
    pub async fn start(group: Group) -> Result<ReplicaScrub, ScrubError> {
        let files = with_state(group.raft(), |state_machine| state_machine.store().scrub());
        let files = Some(files.await.map_err(|_| ScrubError::Stopped)?);
        let extent = group.logs().extent(group.group_id)?;
        let first = extent.purged.map_or(0, |(index, _)| index + 1);
        let entries = first..extent.last.map_or(first, |index| index + 1);
        let progress = ScrubProgress { log_entries_total: entries.end.saturating_sub(first), ..Default::default() };
        Ok(ReplicaScrub { group, files, entries, progress })
    }

    /// Returns `true` if all files and log entries have been verified.
    pub fn is_finished(&self) -> bool {
        self.files.is_none() && self.entries.is_empty()
    }

    /// Returns the progress so far.
    pub fn progress(&self) -> ScrubProgress {
        let remaining = self.entries.end.saturating_sub(self.entries.start);
        ScrubProgress { log_entries_done: self.progress.log_entries_total - remaining, ..self.progress }
    }

    /// Verifies the next chunk of data (about 1 MiB), and returns the number of bytes verified.
    pub async fn step(&mut self) -> Result<u64, ScrubError> {
        let Some(mut files) = self.files.take() else { return self.step_log().await };
        let step = blocking::offload(move || (files.advance(STEP_BYTES as u64), files));
        let (verified, files) = step.await.map_err(|_| ScrubError::Stopped)?;
        let bytes = verified.map_err(|ScrubFailure { part, error }| match error.is_corruption() {
            true => {
                ScrubError::Corrupt(Corruption { part, reason: error.to_string(), signal: files.corruption().clone() })
            }
            false => error.into(),
        })?;
        (self.progress.file_bytes_done, self.progress.file_bytes_total) = files.progress();
        self.files = (!files.is_finished()).then_some(files);
        Ok(bytes)
    }

    async fn step_log(&mut self) -> Result<u64, ScrubError> {
        let logs = self.group.logs();
        let group_id = self.group.group_id;
        let corrupt =
            |reason| ScrubError::Corrupt(Corruption { part: CorruptPart::Log, reason, signal: logs.corruption() });
        // Log entries that have been purged or truncated since the scrub started are skipped.
        let entries = match logs.read_unreported(group_id, self.entries.clone(), STEP_BYTES).await {
            Err(LogError::Corrupt(reason)) => return Err(corrupt(reason)),
            read => read?,
        };
        for entry in &entries {
            if let Err(error @ CodecError::Checksum { .. }) = codec::decode_entry(entry.payload().clone()) {
                return Err(corrupt(format!("group {group_id}: {error}")));
            }
        }
        self.entries.start = entries.last().map_or(self.entries.end, |entry| entry.index() + 1);
        Ok(entries.iter().map(|entry| entry.payload().len() as u64).sum())
    }

    /// Repairs a corrupt log by taking a snapshot and purging the applied entries. This avoids discarding the whole
    /// log, which is shared by all replicas on the node. Returns `false` if the corrupt entries have not been applied
    /// yet.
    pub async fn repair_log(&mut self) -> Result<bool, ScrubError> {
        if self.group.status().applied_index < self.entries.start {
            return Ok(false);
        }
        let covered = self.group.snapshots().cover_applied(REPAIR_TIMEOUT).await?;
        self.group.purges().request(covered).await;
        self.group.purges().force().await;
        let wait = self.group.raft().wait(Some(REPAIR_TIMEOUT));
        let purged = wait.metrics(|metrics| metrics.purged.is_some_and(|purged| purged.index >= covered), "log purge");
        purged.await.map_err(|error| SnapshotError::Failed(error.to_string()))?;
        self.group.logs().clean(self.group.group_id)?;
        self.entries.start = covered + 1;
        Ok(true)
    }
}
