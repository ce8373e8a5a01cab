//! Makes the first replica of a namespace of a backup, on a node that runs.
//!
//! The files become a state under a number that is drawn, the origin. Then the namespace is put into the catalog with that number, and
//! this node as its one founder, whose [host](crate::hosting) adopts the state. The reconciler makes the other replicas.
//!
//! # To ensure correctness
//!
//! The state is durable before the catalog names it, so a namespace that has an origin never begins empty. A state is removed only
//! while nothing is being restored, and by a catalog that is the leader's: then no command that names it is under way.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dwell_consensus::backup::{covered, first_applied};
use dwell_consensus::blocking;
use dwell_consensus::codec::CodecError;
use dwell_consensus::types::{NodeAddress, NodeId};
use dwell_machine::{Command, Identify, Machine, StoreError, found_namespace};
use dwell_proto::v1::BackupChunk;
use dwell_storage::damage::DamageSignal;
use dwell_storage::replicas::ReplicaDirectories;
use dwell_storage::snapshot::{SnapshotError, SnapshotReceiver};
use dwell_storage::state::{StateError, StateResources, StateStore};
use prometheus::{IntCounterVec, Opts, Registry};
use tokio::sync::{Mutex, Notify, OwnedMutexGuard};

use crate::overview::Overview;

/// A backup's machine time may be so far ahead of the cluster's, in milliseconds: its time stands still until then.
const AHEAD_MS_MAX: u64 = 60_000;
/// After a command that did not get through.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const COMPLETED: &str = "completed";
const FAILED: &str = "failed";

/// Why a backup did not become a namespace.
#[derive(Debug, thiserror::Error)]
pub enum RestoringError {
    /// The call is not made as it is to be.
    #[error("`begin` comes first and once, with `namespace`; then each request has a `chunk`")]
    OutOfOrder,
    /// The client has stopped sending.
    #[error("nothing more of the backup came for {0:?}")]
    Stalled(Duration),
    /// Nothing is restored over anything.
    #[error("namespace `{0}` exists: restore under a name that is free")]
    Exists(String),
    /// Its files are not those of its manifest, or were not written.
    #[error("the backup's files: {0}")]
    Files(#[from] SnapshotError),
    /// They are no state.
    #[error("the backup's state: {0}")]
    State(#[from] StateError),
    /// What it says it covers does not decode.
    #[error("the backup's record of what it covers: {0}")]
    Applied(#[from] CodecError),
    /// Its rows are not readable, or of a newer version.
    #[error("the backup's rows: {0}")]
    Rows(#[from] StoreError),
    /// Some member could not read it.
    #[error("the backup is of format {0}, which not all members understand: upgrade them first")]
    TooNew(u32),
    /// Nothing in it would fall due for so long.
    #[error("the backup's machine time is {0} s ahead of this cluster's: set that right first, or wait")]
    Ahead(u64),
    /// This node's disk.
    #[error("writing the backup: {0}")]
    Io(#[from] io::Error),
}

/// The backups that a node is sent, one at a time; cheap to clone.
#[derive(Clone)]
pub struct Restorations(Arc<Inner>);

struct Inner {
    overview: Overview,
    directories: ReplicaDirectories,
    resources: StateResources,
    turn: Arc<Mutex<()>>,
    ended: Notify,
    outcomes: IntCounterVec,
}

/// A backup on its way in.
pub struct Restoration {
    // Fields are dropped in this order: the files are closed before they may be removed.
    receiver: SnapshotReceiver,
    state: StateStore,
    turn: Turn,
}

/// Keeps what has come of a backup from being removed.
pub struct Turn {
    /// The number under which its state is.
    pub origin: u64,
    is_completed: bool,
    of: Restorations,
    _guard: OwnedMutexGuard<()>,
}

impl Turn {
    /// The backup has become a namespace. A turn that ends otherwise counts as failed.
    pub fn complete(mut self) {
        self.is_completed = true;
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.of.0.outcomes.with_label_values(&[if self.is_completed { COMPLETED } else { FAILED }]).inc();
        self.of.0.ended.notify_one();
    }
}

impl Restorations {
    /// From now on, what has not become a namespace is removed. Errors: the metric is registered already.
    pub fn start(
        overview: Overview,
        directories: ReplicaDirectories,
        resources: &StateResources,
        registry: &Registry,
    ) -> Result<Restorations, prometheus::Error> {
        let help = "Backups that this node has begun to take in for a namespace, by outcome.";
        let outcomes = IntCounterVec::new(Opts::new("dwell_restores_total", help), &["outcome"])?;
        registry.register(Box::new(outcomes.clone()))?;
        for outcome in [COMPLETED, FAILED] {
            outcomes.with_label_values(&[outcome]);
        }
        // What is wrong with a backup is no damage of this node.
        let resources = resources.reporting_to(DamageSignal::default());
        let (turn, ended) = Default::default();
        let restorations = Restorations(Arc::new(Inner { overview, directories, resources, turn, ended, outcomes }));
        let sweeping = restorations.clone();
        restorations.0.overview.system().spawn(async move {
            loop {
                if let Err(error) = sweeping.sweep().await {
                    tracing::warn!(%error, "what is left of a backup that was not restored is not removed");
                }
                sweeping.0.ended.notified().await;
            }
        });
        Ok(restorations)
    }

    /// Waits for its turn, and begins to take the files of this manifest.
    pub async fn begin(&self, manifest: Bytes) -> Result<Restoration, RestoringError> {
        let _guard = self.0.turn.clone().lock_owned().await;
        let turn = Turn { origin: rand::random::<u64>().max(1), is_completed: false, of: self.clone(), _guard };
        on_disk(move || {
            let Inner { directories, resources, .. } = &*turn.of.0;
            let state = StateStore::open(&directories.restored_path(turn.origin), resources)?;
            let receiver = SnapshotReceiver::new(state.snapshot_directory(), manifest)?;
            Ok(Restoration { receiver, state, turn })
        })
        .await
    }

    async fn sweep(&self) -> Result<(), RestoringError> {
        let _turn = self.0.turn.lock().await;
        let (directories, overview) = (self.0.directories.clone(), &self.0.overview);
        let mut origins = directories.restored()?;
        if origins.is_empty() {
            return Ok(());
        }
        // A command that was given up may still stand in a leader's log, where no read waits for it. One more comes behind it.
        let system = overview.system();
        while system.leadership.borrow().is_local {
            match system.proposer.propose(Command::Identify(Identify::default())).await {
                Ok(_) => break,
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
        system.level().await;
        let catalog = overview.refresh().await;
        origins.retain(|origin| catalog.namespaces().all(|record| record.origin != *origin));
        on_disk(move || Ok(origins.into_iter().try_for_each(|origin| directories.remove_restored(origin))?)).await
    }
}

impl Restoration {
    /// Takes a piece of a file.
    pub async fn write(mut self, chunk: BackupChunk) -> Result<Restoration, RestoringError> {
        on_disk(move || {
            self.receiver.check_space()?;
            self.receiver.write(&chunk.file, chunk.offset, &chunk.data)?;
            Ok(self)
        })
        .await
    }

    /// Checks all files, and makes them the state of a group of this node alone, durably.
    pub async fn finish(self, node_id: NodeId, address: NodeAddress) -> Result<Turn, RestoringError> {
        on_disk(move || {
            let (turn, mut state) = (self.turn, self.state);
            let snapshot = self.receiver.finish()?;
            state.install(&snapshot)?;
            let Inner { overview, directories, .. } = &*turn.of.0;
            let system = overview.system();
            found_namespace(&mut state, system.clock.status().settings)?;
            state.commit(&first_applied(covered(&snapshot)?.index, BTreeMap::from([(node_id, address)]))?)?;
            let machine = Machine::open(&state)?;
            if !system.proposer.understands(machine.command_format_applied()) {
                return Err(RestoringError::TooNew(machine.command_format_applied()));
            }
            let ahead_ms = machine.now_ms().saturating_sub(system.clock.now_ms());
            if ahead_ms > AHEAD_MS_MAX {
                return Err(RestoringError::Ahead(ahead_ms / 1000));
            }
            state.flush()?;
            // In the place of the backup itself, which speaks of another log.
            state.snapshot_builder().build()?;
            directories.keep_restored()?;
            Ok(turn)
        })
        .await
    }
}

async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, RestoringError> + Send + 'static,
) -> Result<T, RestoringError> {
    blocking::apart(work).await.map_err(io::Error::other)?
}
