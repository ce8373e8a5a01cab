//! Scrubbing: reads a replica's state, snapshot and log from disk, and verifies their checksums.

use std::ops::Range;
use std::time::Duration;

use dwell_storage::damage::{DamageSignal, DamagedPart};
use dwell_storage::log::LogError;
use dwell_storage::state::{FileScrub, ScrubFailure, StateError};

use crate::blocking;
use crate::codec::{self, CodecError};
use crate::group::Group;
use crate::snapshotting::SnapshotError;
use crate::state_machine::StateMachine;

/// A step reads about this much, or one larger block or entry. Closing the replica waits for one step at most.
const STEP_BYTES: usize = 1 << 20;
const REPAIR_TIMEOUT: Duration = Duration::from_secs(600);

/// The progress of a [`ReplicaScrub`]. Data that is removed during the scrub counts as done.
#[derive(Debug, Clone, Copy, Default)]
pub struct ScrubProgress {
    /// Bytes of state and snapshot files processed.
    pub file_bytes_done: u64,
    /// Bytes of state and snapshot files at the start.
    pub file_bytes_total: u64,
    /// Log entries processed.
    pub log_entries_done: u64,
    /// Log entries at the start.
    pub log_entries_total: u64,
}

/// Corruption that a scrub has found and not yet reported.
#[derive(Debug, thiserror::Error)]
#[error("the {part} is corrupt: {reason}")]
pub struct Corruption {
    /// The store concerned.
    pub part: DamagedPart,
    reason: String,
    signal: DamageSignal,
}

impl Corruption {
    /// Reports the corruption, which takes the replica or the node out of service until it is rebuilt. Blocks for the disk.
    pub fn report(self) {
        self.signal.report(self.part, self.reason);
    }
}

/// Why a scrub did not complete.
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
    #[error("the log is corrupt, and repairing it failed: {0}")]
    Repair(#[from] SnapshotError),
    /// The replica was removed, or the node is stopping.
    #[error("the replica stopped during the scrub")]
    Stopped,
}

/// One pass over a replica, driven step by step. It keeps the replica open, so run it with [`Group::spawn`].
pub struct ReplicaScrub {
    group: Group,
    /// `None` once all files are verified.
    files: Option<FileScrub>,
    /// The log entries that remain.
    entries: Range<u64>,
    progress: ScrubProgress,
}

impl ReplicaScrub {
    /// Starts a pass over the data that the replica has now.
    pub async fn start(group: Group) -> Result<ReplicaScrub, ScrubError> {
        let files = group.raft.with_state_machine(|state_machine: &mut StateMachine| {
            Box::pin(std::future::ready(state_machine.store().scrub()))
        });
        let files = Some(files.await.map_err(|_| ScrubError::Stopped)?);
        let extent = group.logs.extent(group.group_id)?;
        let first = extent.purged.map_or(0, |(index, _)| index + 1);
        let entries = first..extent.last.map_or(first, |index| index + 1);
        let progress = ScrubProgress { log_entries_total: entries.end.saturating_sub(first), ..Default::default() };
        Ok(ReplicaScrub { group, files, entries, progress })
    }

    /// Returns `true` when everything is verified.
    pub fn is_finished(&self) -> bool {
        self.files.is_none() && self.entries.is_empty()
    }

    /// Returns the progress so far.
    pub fn progress(&self) -> ScrubProgress {
        let remaining = self.entries.end.saturating_sub(self.entries.start);
        ScrubProgress { log_entries_done: self.progress.log_entries_total - remaining, ..self.progress }
    }

    /// Verifies about 1 MiB, and returns the number of bytes verified.
    pub async fn step(&mut self) -> Result<u64, ScrubError> {
        let Some(mut files) = self.files.take() else { return self.step_log().await };
        let step = blocking::apart(move || (files.advance(STEP_BYTES as u64), files));
        let (verified, files) = step.await.map_err(|_| ScrubError::Stopped)?;
        let bytes = verified.map_err(|ScrubFailure { part, error }| match error.is_damage() {
            true => ScrubError::Corrupt(Corruption { part, reason: error.to_string(), signal: files.damage().clone() }),
            false => error.into(),
        })?;
        (self.progress.file_bytes_done, self.progress.file_bytes_total) = files.progress();
        self.files = (!files.is_finished()).then_some(files);
        Ok(bytes)
    }

    async fn step_log(&mut self) -> Result<u64, ScrubError> {
        let Group { logs, group_id, .. } = &self.group;
        let corrupt =
            |reason| ScrubError::Corrupt(Corruption { part: DamagedPart::Log, reason, signal: logs.damage() });
        // The read skips entries that were purged or truncated meanwhile.
        let entries = match logs.read_unreported(*group_id, self.entries.clone(), STEP_BYTES).await {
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

    /// Replaces the applied log entries by a snapshot, after a step has found the log corrupt. This spares the node the loss of the
    /// log that all its replicas share. Returns `false` if the corrupt entries are not applied yet.
    pub async fn repair_log(&mut self) -> Result<bool, ScrubError> {
        if self.group.status().applied_index < self.entries.start {
            return Ok(false);
        }
        let covered = self.group.cover_applied(REPAIR_TIMEOUT).await?;
        self.group.raft.trigger().purge_log(covered).await.map_err(|_| ScrubError::Stopped)?;
        let wait = self.group.raft.wait(Some(REPAIR_TIMEOUT));
        let purged = wait.metrics(|metrics| metrics.purged.is_some_and(|purged| purged.index >= covered), "log purge");
        purged.await.map_err(|error| SnapshotError::Failed(error.to_string()))?;
        self.group.logs.clean(self.group.group_id)?;
        self.entries.start = covered + 1;
        Ok(true)
    }
}
