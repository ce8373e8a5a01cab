//! Builds snapshots and reads their metadata. Snapshots are built in the background while log entries continue to be
//! applied.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use dwell_storage::snapshot::Snapshot;
use dwell_storage::state::SnapshotBuilder as StateSnapshotBuilder;
use openraft::RaftSnapshotBuilder;
use openraft::storage::Snapshot as RaftSnapshot;
use openraft::type_config::alias::SnapshotOf;
use tokio::sync::watch;

use super::disk_full::DiskFullRetry;
use super::metrics::StateMachineMetrics;
use crate::raft::codec::decode_applied;
use crate::runtime::blocking;
use crate::types::{SnapshotMeta, TypeConfig};

/// The last snapshot that a replica has built, or has found when it started.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct BuiltSnapshot {
    /// The index of the last entry that it covers.
    pub index: u64,
    pub bytes: u64,
}

impl BuiltSnapshot {
    pub(super) fn of(snapshot: &Snapshot) -> io::Result<BuiltSnapshot> {
        let index = snapshot_meta(snapshot)?.last_log_id.map_or(0, |last| last.index);
        Ok(BuiltSnapshot { index, bytes: snapshot.length() })
    }
}

/// A single-use builder that creates a snapshot on a blocking thread while entries continue to be applied.
pub struct SnapshotBuilder {
    pub(super) builder: Option<StateSnapshotBuilder>,
    pub(super) metrics: StateMachineMetrics,
    pub(super) built: watch::Sender<BuiltSnapshot>,
    /// The retry policy to use when the disk is full. If `None`, the error is returned to the caller.
    pub(super) retry: Option<DiskFullRetry>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = Snapshot;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOfState> {
        let builder = self.builder.take().ok_or_else(|| io::Error::other("the snapshot builder was already used"))?;
        let timer = self.metrics.snapshot_seconds.start_timer();
        let snapshot = match &self.retry {
            Some(retry) => build_with_retry(builder, retry).await?,
            None => blocking::offload(move || builder.build()).await.map_err(io::Error::other)??,
        };
        timer.observe_duration();
        self.metrics.set_snapshot_bytes(snapshot.length());
        tracing::info!(directory = %snapshot.directory().display(), bytes = snapshot.length(), "snapshot created");
        self.built.send_replace(BuiltSnapshot::of(&snapshot)?);
        // Read the metadata from the snapshot, which may include entries applied after the builder was created.
        Ok(RaftSnapshot { meta: snapshot_meta(&snapshot)?, snapshot })
    }
}

async fn build_with_retry(builder: StateSnapshotBuilder, retry: &DiskFullRetry) -> io::Result<Snapshot> {
    let builder = Arc::new(builder);
    let mut attempts = 0;
    loop {
        let builder = builder.clone();
        match blocking::offload(move || builder.try_build()).await.map_err(io::Error::other)? {
            Ok(snapshot) => return Ok(snapshot),
            Err(error) => retry.backoff(error.into(), &mut attempts).await?,
        }
    }
}

/// A snapshot with its metadata, in the form that openraft expects.
pub(super) type SnapshotOfState = SnapshotOf<TypeConfig, Snapshot>;

/// Decodes a snapshot's metadata: its last log ID and its membership.
pub(crate) fn snapshot_meta(snapshot: &Snapshot) -> io::Result<SnapshotMeta> {
    applied_meta(Some(snapshot.applied().clone()).filter(|applied| !applied.is_empty()))
}

pub(super) fn applied_meta(applied: Option<Bytes>) -> io::Result<SnapshotMeta> {
    Ok(applied.map(decode_applied).transpose()?.unwrap_or_default())
}
