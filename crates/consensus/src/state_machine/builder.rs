//! Making a snapshot beside the state machine.

use std::io;
use std::sync::Arc;

use openraft::RaftSnapshotBuilder;
use openraft::storage::Snapshot as RaftSnapshot;

use super::disk_full::DiskFullRetry;
use super::metrics::StateMachineMetrics;
use super::{SnapshotOfState, snapshot_meta};
use crate::blocking;
use crate::types::TypeConfig;
use dwell_storage::snapshot::{Snapshot, SnapshotBuilder as StateSnapshotBuilder};

/// Makes one snapshot, on a thread that may block, while the state machine goes on applying.
pub struct SnapshotBuilder {
    pub(super) builder: Option<StateSnapshotBuilder>,
    pub(super) metrics: StateMachineMetrics,
    /// `None` if a full disk is an error for the caller to handle.
    pub(super) retry: Option<DiskFullRetry>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = Snapshot;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOfState> {
        let builder = self.builder.take().ok_or_else(|| io::Error::other("a snapshot builder makes one snapshot"))?;
        let timer = self.metrics.snapshot_seconds.start_timer();
        let snapshot = match &self.retry {
            Some(retry) => build_with_retry(builder, retry).await?,
            None => blocking::apart(move || builder.build()).await.map_err(io::Error::other)??,
        };
        timer.observe_duration();
        self.metrics.set_snapshot_bytes(snapshot.length());
        tracing::info!(?snapshot, bytes = snapshot.length(), "snapshot made");
        // Not what was applied when the builder was made: the data may be some entries further.
        Ok(RaftSnapshot { meta: snapshot_meta(&snapshot)?, snapshot })
    }
}

async fn build_with_retry(builder: StateSnapshotBuilder, retry: &DiskFullRetry) -> io::Result<Snapshot> {
    let (builder, mut attempts) = (Arc::new(builder), 0);
    loop {
        let builder = builder.clone();
        match blocking::apart(move || builder.try_build()).await.map_err(io::Error::other)? {
            Ok(snapshot) => return Ok(snapshot),
            Err(error) => retry.backoff(error.into(), &mut attempts).await?,
        }
    }
}
