//! Restores a backup as the first replica of a new namespace, on a running node.
//!
//! The base and log are replayed into a state store under a random ID, called the *origin*. The namespace is then
//! added to the catalog with that origin and with this node as its only initial node. This node's [replica
//! manager](crate::hosting) starts a replica from the restored store, and the other replicas are added afterward.
//!
//! The partitions of a namespace are restored one after another, under consecutive origins.
//!
//! # Correctness
//!
//! The restored store is durable before the catalog refers to it, so a restored namespace never starts empty. An unused
//! store is deleted only while no restore is running, and only after catching up with the leader's catalog. At that
//! point, no command that refers to the store can be in flight.

mod spool;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dwell_consensus::maintenance::backup::first_applied;
use dwell_consensus::maintenance::replay::{LogCursor, Replay, ReplayError};
use dwell_consensus::raft::codec::{COUNT_MAX, CodecError};
use dwell_consensus::runtime::blocking;
use dwell_consensus::types::{NodeAddress, NodeId};
use dwell_machine::{Command, Identify, Machine, Partition, PauseStatus, StoreError, bootstrap_namespace};
use dwell_metrics::RegistryExt as _;
use dwell_proto::v1::{self, RestorePoint};
use dwell_storage::corruption::CorruptionSignal;
use dwell_storage::data_directory::replicas::ReplicaDirectories;
use dwell_storage::snapshot::SnapshotError;
use dwell_storage::state::{StateError, StateResources, StateStore};
use prometheus::{IntCounterVec, Registry};
use tokio::sync::{Mutex, Notify, OwnedMutexGuard};

use self::spool::Spool;
use crate::admission::watermarks::Watermarks;
use crate::namespaces::cluster_view::ClusterView;

/// The maximum amount by which a backup's timestamp may be ahead of this cluster's clock. The limit is needed because
/// the restored namespace's clock stays frozen until the cluster's clock catches up.
const AHEAD_MS_MAX: u64 = 60_000;
/// The delay before a failed proposal is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The maximum size of a chunk or log entry. Nothing larger can have been replicated. A node holds one at a time.
const ITEM_BYTES_MAX: usize = dwell_consensus::peer::MESSAGE_BYTES_MAX;
/// The highest accepted log index of a base, which leaves room for the log to grow.
const BASE_INDEX_MAX: u64 = COUNT_MAX / 2;
const COMPLETED: &str = "completed";
const FAILED: &str = "failed";

/// An error from restoring a backup as a namespace.
#[derive(Debug, thiserror::Error)]
pub enum NamespaceRestoreError {
    /// The stream's requests are incomplete or in the wrong order.
    #[error("the upload must consist of `begin` with `namespace` and `point`, whole chunks and entries, and `end`")]
    OutOfOrder,
    /// The client stopped sending data during the upload.
    #[error("upload timed out: no backup data received for {0:?}")]
    Stalled(Duration),
    /// The namespace already exists. A restore never overwrites data.
    #[error("namespace `{0}` already exists; restore under a different name")]
    Exists(String),
    /// The data is that of another partition, or of a namespace with another number of partitions.
    #[error("expected partition {} of {}, but the data is that of partition {} of {}; is a partition missing from the repository?", .expected.index, .expected.count, .found.index, .found.count)]
    WrongPartition {
        /// The partition that the upload has come to.
        expected: Partition,
        /// The partition that the data belongs to.
        found: Partition,
    },
    /// A chunk or log entry exceeds the size limit.
    #[error("a chunk or log entry must be at most {ITEM_BYTES_MAX} bytes")]
    TooLarge,
    /// The log index of the base is out of range.
    #[error("`base_index` must be at most {BASE_INDEX_MAX} (got {0})")]
    BaseIndex(u64),
    /// The base could not be loaded, or the log could not be applied to it.
    #[error("failed to restore the uploaded data: {0}")]
    Replay(#[from] ReplayError),
    /// The state store could not be written.
    #[error("failed to write the restored state: {0}")]
    State(#[from] StateError),
    /// The first snapshot could not be written.
    #[error("failed to create a snapshot of the restored state: {0}")]
    Snapshot(#[from] SnapshotError),
    /// The new group's membership is invalid.
    #[error(transparent)]
    Membership(#[from] CodecError),
    /// The backup's records are unreadable or have an unsupported format.
    #[error("failed to read the backup's data: {0}")]
    Rows(#[from] StoreError),
    /// At least one member does not support the backup's command format.
    #[error("the backup uses command format {0}, which some members do not support; upgrade them first")]
    TooNew(u32),
    /// The backup's timestamp is ahead of the cluster's clock by the given number of seconds. If the backup were
    /// restored, no message would become due until the clock caught up.
    #[error("the backup timestamp is {0} s ahead of cluster time; correct cluster time or retry later")]
    Ahead(u64),
    /// Writing to this node's disk failed.
    #[error("failed to write the restored data to disk: {0}")]
    Io(#[from] io::Error),
}

/// Receives namespace backups and restores them one at a time. Cheap to clone.
#[derive(Clone)]
pub struct Restorer(Arc<Inner>);

struct Inner {
    cluster_view: ClusterView,
    directories: ReplicaDirectories,
    resources: StateResources,
    watermarks: Watermarks,
    guard: Arc<Mutex<()>>,
    ended: Notify,
    outcomes: IntCounterVec,
}

/// The kind of data in one request of an upload.
pub enum Piece {
    /// Leading bytes of the next chunk or entry.
    Prefix,
    /// A chunk of the base, or its remainder.
    Chunk,
    /// A log entry, or its remainder.
    Entry,
}

/// A backup that is being received.
pub struct PendingRestore {
    // Dropping the guard allows the files to be deleted, so they must be closed first. Fields are dropped in
    // declaration order, so `guard` must come last.
    replay: Box<Replay>,
    prefix: Spool,
    recovery_point_ms: u64,
    partition: Option<Partition>,
    guard: RestoreGuard,
}

/// A guard that protects a restore's files from deletion while the restore is in progress.
pub struct RestoreGuard {
    /// The random ID that identifies the restored state store on disk, or that of the first partition.
    pub origin: u64,
    is_completed: bool,
    restorer: Restorer,
    _guard: OwnedMutexGuard<()>,
}

impl RestoreGuard {
    /// Starts receiving the data for `point`, which is that of a whole namespace or of one `partition`.
    pub async fn receive(
        self,
        point: RestorePoint,
        partition: Option<Partition>,
    ) -> Result<PendingRestore, NamespaceRestoreError> {
        if point.base_index > BASE_INDEX_MAX {
            return Err(NamespaceRestoreError::BaseIndex(point.base_index));
        }
        on_disk(move || {
            let Inner { directories, resources, .. } = &*self.restorer.0;
            let path = directories.restored_path(self.origin + partition.map_or(0, |it| u64::from(it.index)));
            let state = StateStore::open(&path, resources)?;
            let prefix = Spool::create(&path)?;
            let replay = Box::new(Replay::new(state, LogCursor::new(point.base_index, point.until_ms)));
            Ok(PendingRestore { replay, prefix, recovery_point_ms: point.recovery_point_ms, partition, guard: self })
        })
        .await
    }

    /// Marks the restore as completed. If the guard is dropped before this method is called, the restore is counted as
    /// failed.
    pub fn complete(mut self) {
        self.is_completed = true;
    }
}

impl Drop for RestoreGuard {
    fn drop(&mut self) {
        self.restorer.0.outcomes.with_label_values(&[if self.is_completed { COMPLETED } else { FAILED }]).inc();
        self.restorer.0.ended.notify_one();
    }
}

impl Restorer {
    /// Creates the restorer and starts a task that deletes the files of failed restores.
    ///
    /// # Errors
    /// Fails if the metric is already registered.
    pub fn start(
        cluster_view: ClusterView,
        directories: ReplicaDirectories,
        resources: &StateResources,
        watermarks: Watermarks,
        registry: &Registry,
    ) -> Result<Restorer, prometheus::Error> {
        let help = "Namespace restores on this node, by outcome: `completed` or `failed`. A restore with an unknown \
                    outcome counts as failed.";
        let outcomes = registry.counter_by("dwell_restores_total", help, "outcome", &[COMPLETED, FAILED])?;
        // Use a separate corruption signal, so that a corrupt backup is not mistaken for corruption in this node's own
        // data.
        let resources = resources.reporting_to(CorruptionSignal::default());
        let guard = Default::default();
        let ended = Default::default();
        let restorer =
            Restorer(Arc::new(Inner { cluster_view, directories, resources, watermarks, guard, ended, outcomes }));
        let sweeping = restorer.clone();
        restorer.0.cluster_view.system().spawn(async move {
            loop {
                if let Err(error) = sweeping.sweep().await {
                    tracing::warn!(%error, "failed to delete the files of an incomplete restore");
                }
                sweeping.0.ended.notified().await;
            }
        });
        Ok(restorer)
    }

    /// Waits for any other restore to finish.
    pub async fn begin(&self) -> RestoreGuard {
        let _guard = self.0.guard.clone().lock_owned().await;
        RestoreGuard {
            origin: rand::random_range(1..u64::MAX / 2),
            is_completed: false,
            restorer: self.clone(),
            _guard,
        }
    }

    async fn sweep(&self) -> Result<(), NamespaceRestoreError> {
        let _guard = self.0.guard.lock().await;
        let directories = self.0.directories.clone();
        let cluster_view = &self.0.cluster_view;
        let mut origins = directories.restored()?;
        if origins.is_empty() {
            return Ok(());
        }
        // The command from an abandoned restore may still be uncommitted in the leader's log, where a read would not
        // see it. Commit another command as a barrier, so that all earlier commands are applied.
        let system = cluster_view.system();
        while system.leadership.borrow().is_local {
            match system.proposer.propose(Command::Identify(Identify::default())).await {
                Ok(_) => break,
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
        system.recovery().catch_up().await;
        let catalog = cluster_view.refresh().await;
        origins.retain(|origin| catalog.namespaces().all(|record| record.origin != *origin));
        on_disk(move || Ok(origins.into_iter().try_for_each(|origin| directories.remove_restored(origin))?)).await
    }
}

impl PendingRestore {
    /// Processes the data of one request. Waits for memory if it completes a chunk or an entry.
    pub async fn write(mut self, piece: Piece, data: Bytes) -> Result<PendingRestore, NamespaceRestoreError> {
        let size_bytes = self.prefix.size_bytes() + data.len();
        if size_bytes > ITEM_BYTES_MAX {
            return Err(NamespaceRestoreError::TooLarge);
        }
        let watermarks = self.guard.restorer.0.watermarks.clone();
        let memory = match piece {
            Piece::Prefix => None,
            Piece::Chunk | Piece::Entry => Some(watermarks.reserve_for_restore(size_bytes).await),
        };
        on_disk(move || {
            match piece {
                Piece::Prefix => self.prefix.push(&data)?,
                Piece::Chunk => self.replay.import(&self.prefix.complete(data)?)?,
                Piece::Entry => self.replay.apply(self.prefix.complete(data)?)?,
            }
            drop(memory);
            Ok(self)
        })
        .await
    }

    /// Durably turns the replayed state into that of a new, paused Raft group. This node is the group's only voter.
    pub async fn finish(self, node_id: NodeId, address: NodeAddress) -> Result<RestoreGuard, NamespaceRestoreError> {
        on_disk(move || {
            let guard = self.guard;
            let (mut state, index) = self.replay.finish();
            if self.prefix.size_bytes() > 0 {
                return Err(NamespaceRestoreError::OutOfOrder);
            }
            let Inner { cluster_view, directories, .. } = &*guard.restorer.0;
            let system = cluster_view.system();
            let newest_format = state.resources().newest_format();
            bootstrap_namespace(&mut state, newest_format, self.recovery_point_ms, system.clock.status().settings)?;
            state.commit(&first_applied(index, BTreeMap::from([(node_id, address)]))?)?;
            let machine = Machine::open_supporting(&state, newest_format)?;
            if !system.proposer.supports_format(machine.command_format_applied()) {
                return Err(NamespaceRestoreError::TooNew(machine.command_format_applied()));
            }
            if let Some((expected, found)) = self.partition.zip(machine.partition()).filter(|(one, other)| one != other)
            {
                return Err(NamespaceRestoreError::WrongPartition { expected, found });
            }
            let ahead_ms = machine.now_ms().saturating_sub(system.clock.now_ms());
            if ahead_ms > AHEAD_MS_MAX {
                return Err(NamespaceRestoreError::Ahead(ahead_ms / 1000));
            }
            state.flush()?;
            // The group has no log, so the other replicas start from this snapshot.
            state.snapshot_builder().build()?;
            directories.sync_restored()?;
            Ok(guard)
        })
        .await
    }
}

/// Converts the status of a restored namespace for the API.
pub fn pause_to_proto(status: PauseStatus) -> v1::PauseStatus {
    let PauseStatus { recovery_point_ms, messages_due, messages_expiring, schedules_due, exact } = status;
    let recovery_point_ms = i64::try_from(recovery_point_ms).unwrap_or(i64::MAX);
    v1::PauseStatus { recovery_point_ms, messages_due, messages_expiring, schedules_due, exact }
}

async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, NamespaceRestoreError> + Send + 'static,
) -> Result<T, NamespaceRestoreError> {
    blocking::offload(work).await.map_err(io::Error::other)?
}
