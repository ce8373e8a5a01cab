//! The replicated state machine: connects Dwell's `Machine` and its on-disk state to openraft.
//!
//! # Correctness
//!
//! Only the log is synced on every write, so after a crash the state on disk may be missing entries that had been
//! applied. These entries are replayed from the log. The following rules ensure that the log still contains them:
//!
//! - The log is purged only up to a snapshot that is complete and durable.
//! - Building a snapshot locally begins with a flush of the state. The state on disk is therefore at or beyond the
//!   snapshot, in this run and after every restart.
//! - A received snapshot is made durable before it replaces the state, and openraft purges only after both steps. After
//!   a crash between the two, openraft finds that the snapshot is newer than the state, and installs it again.
//!
//! The state on disk is thus never older than the start of the log, unless it has lost files. RocksDB may not detect
//! such a loss: it treats a truncated manifest as a torn write, and opens at an earlier point. The snapshot then
//! replaces the state. If there is no snapshot, the replica is [rebuilt](crate::replica::lifecycle).
//!
//! Conversely, the state may be newer than the log. Entries are applied once they are durable on a majority, which need
//! not include this node, and RocksDB may flush at any time. openraft then discards the whole log at the next startup.
//! [`StateMachine::reconcile`] ensures that a snapshot exists to replace it.

mod snapshot_builder;
mod chunk;
mod digests;
mod disk_full;
mod disk_waits;
mod lookahead;
mod metrics;

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chunk::{Chunk, Decoded};
use digests::{Begun, Digests};
use disk_waits::DiskWaits;
use dwell_machine::{Effect, Machine, Released, StoreError};
use dwell_storage::snapshot::Snapshot;
use dwell_storage::state::{StateReader, StateStore, count_file_reads};
use futures::{Stream, StreamExt as _};
use lookahead::Lookahead;
use metrics::StateMachineMetrics;
use openraft::storage::{
    ApplyResponder, EntryResponder, LogState, RaftLogStorage as _, RaftStateMachine, Snapshot as RaftSnapshot,
};
use openraft::{EntryPayload, LogIdOptionExt as _, OptionalSend, RaftSnapshotBuilder};
use prometheus::Registry;
use tokio::sync::watch;

use self::snapshot_builder::{SnapshotOfState, applied_meta, snapshot_meta};
use super::codec::{Owner, encode_applied, with_log_hash, with_owner};
use super::error::DigestError;
use super::leader_history::LeaderHistory;
use super::log_hash::{self, HashedLogId};
use super::log_retention::LogRetention;
use super::log_store::{LogStore, load_deferred};
use crate::identity::ClusterIdentity;
use crate::prefetch::PrefetchPool;
use crate::runtime::blocking;
use crate::types::{GroupId, LogId, Replies, SnapshotMeta, StoredMembership, TypeConfig};
pub use digests::PendingDigest;

pub(crate) use disk_full::DiskFullRetry;
pub(crate) use snapshot_builder::BuiltSnapshot;
pub use snapshot_builder::SnapshotBuilder;

/// Chunks of log entries up to this size are applied directly on the async worker thread even while the store is
/// writing. For so little work, that is faster than calling `block_in_place`.
const SMALL_BYTES_MAX: usize = 64 << 10;
/// The maximum size of a chunk of log entries that is applied directly on the async worker thread. Applying such a
/// chunk takes a few milliseconds. Chunks that are likely to wait for the disk are not applied this way.
///
/// Applying entries directly avoids `block_in_place`, which moves the runtime's tasks to another thread. Each extra
/// thread retains memory, and together these threads can account for a fifth to a third of a busy node's memory use.
const INLINE_BYTES_MAX: usize = 4 << 20;

/// An observer that is notified once the changes made by applied entries are visible to readers. Notifications arrive
/// in log order. They run on the thread that applies entries, so the observer must not block.
pub trait ApplyObserver: Send + Sync + 'static {
    /// Called with the side effects of newly applied log entries, in order. `machine` already reflects those entries.
    fn applied(&self, effects: Vec<Effect>, released: Vec<Released>, machine: &Machine);

    /// Called when the state machine is loaded from disk or replaced by a snapshot.
    fn replaced(&self, machine: &Machine);
}

/// The Raft state machine, which applies committed entries to a `Machine` and its state store. Entries must never be
/// skipped, so failing to apply one is fatal to the replica.
pub struct StateMachine {
    store: StateStore,
    machine: Machine,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    /// A record of which leader wrote each range of applied entries.
    history: LeaderHistory,
    /// The [hash](log_hash) of the applied entries.
    log_hash: u64,
    observer: Arc<dyn ApplyObserver>,
    metrics: StateMachineMetrics,
    digests: Digests,
    retention: LogRetention,
    built: watch::Sender<BuiltSnapshot>,
    disk_full: DiskFullRetry,
    log: Option<LogStore>,
    lookahead: Lookahead,
    disk_waits: DiskWaits,
    owner: Option<(ClusterIdentity, GroupId)>,
}

/// The results of applying a chunk of log entries, and the channels on which to send the replies.
#[derive(Default)]
struct Outcome {
    effects: Vec<Effect>,
    released: Vec<Released>,
    answers: Vec<(ApplyResponder<TypeConfig>, Replies)>,
}

impl StateMachine {
    /// Opens the state machine from the contents of `store`, and passes the initial state to `observer`.
    pub fn open(store: StateStore, observer: Arc<dyn ApplyObserver>, registry: &Registry) -> io::Result<StateMachine> {
        let metrics = StateMachineMetrics::register(registry).map_err(io::Error::other)?;
        let digests = Digests::register(registry).map_err(io::Error::other)?;
        store.resources().register_metrics(registry).map_err(io::Error::other)?;
        let SnapshotMeta { last_log_id, last_membership } = applied_meta(store.applied()?)?;
        let record = store.applied()?.unwrap_or_default();
        let history = LeaderHistory::decode(&record)?;
        let log_hash = HashedLogId::of_applied(&record)?.hash;
        let machine = Machine::open_supporting(&store, store.resources().newest_format()).map_err(io::Error::other)?;
        let built = watch::Sender::default();
        if let Some(snapshot) = store.current_snapshot() {
            metrics.set_snapshot_bytes(snapshot.length());
            built.send_replace(BuiltSnapshot::of(&snapshot)?);
        }
        observer.replaced(&machine);
        Ok(StateMachine {
            log: None,
            lookahead: Lookahead::new(PrefetchPool::default(), &store),
            disk_waits: DiskWaits::default(),
            store,
            machine,
            last_applied: last_log_id,
            membership: last_membership,
            history,
            log_hash,
            observer,
            metrics,
            digests,
            retention: LogRetention::default(),
            built,
            disk_full: DiskFullRetry::default(),
            owner: None,
        })
    }

    /// Tags every state store write with an [`Owner`], which consists of the cluster ID and the group ID. This makes it
    /// possible to detect a store that is in the wrong directory.
    pub fn owned_by(self, cluster: ClusterIdentity, group_id: GroupId) -> StateMachine {
        StateMachine { owner: Some((cluster, group_id)), ..self }
    }

    /// Sets the replica's log, from which large entries are loaded and upcoming ones are prefetched. Required before
    /// the state machine is passed to Raft.
    pub fn with_log(self, log: LogStore) -> StateMachine {
        StateMachine { log: Some(log), ..self }
    }

    /// Makes prefetching use the node's pool.
    pub(crate) fn with_prefetch_pool(self, pool: PrefetchPool) -> StateMachine {
        StateMachine { lookahead: Lookahead::new(pool, &self.store), ..self }
    }

    /// See [`Machine::keep_idle_producers`].
    pub(crate) fn keep_idle_producers(&mut self) {
        self.machine.keep_idle_producers();
    }

    /// Sets the snapshot policy. `retention` can postpone snapshots, and `disk_full` retries snapshots that fail
    /// because the disk is full.
    pub(crate) fn with_snapshot_policy(self, retention: LogRetention, disk_full: DiskFullRetry) -> StateMachine {
        StateMachine { retention, disk_full, ..self }
    }

    /// Subscribes to the snapshots that this state machine builds.
    pub(crate) fn built_snapshots(&self) -> watch::Receiver<BuiltSnapshot> {
        self.built.subscribe()
    }

    /// Returns whether any log entry has been applied. Returns `false` for a replica that has no data yet.
    pub(crate) fn has_applied(&self) -> bool {
        self.last_applied.is_some()
    }

    /// Returns the in-memory state as of the last applied entry.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Returns the index of the last applied entry, or 0 if there is none.
    pub fn applied_index(&self) -> u64 {
        self.last_applied.map_or(0, |applied| applied.index)
    }

    /// Returns the [hash](log_hash) of the applied entries.
    pub(crate) fn log_hash(&self) -> u64 {
        self.log_hash
    }

    pub(crate) fn last_applied(&self) -> Option<LogId> {
        self.last_applied
    }

    /// Returns whether the applied entries are known to conflict with `entry`.
    pub(crate) fn contradicts(&self, entry: LogId) -> bool {
        self.history.is_compatible(entry) == Some(false)
    }

    /// Returns the state store, which reflects the last applied entry.
    pub fn store(&self) -> &StateStore {
        &self.store
    }

    /// Calls `read` with the in-memory state machine and the state store. Both reflect the last applied entry. May
    /// block on disk I/O.
    pub fn read_rows<V>(&self, read: impl FnOnce(&Machine, &StateStore) -> V) -> V {
        blocking::in_place(|| read(&self.machine, &self.store))
    }

    /// See [`Machine::ready_since`].
    pub fn ready_since(&mut self, limit: usize) -> Result<Vec<(String, u64)>, StoreError> {
        blocking::in_place(|| self.machine.ready_since(&self.store, limit))
    }

    /// Consumes the state machine and returns the state store, so that the caller can modify the store directly.
    pub(crate) fn into_store(self) -> StateStore {
        self.store
    }

    /// Returns a handle for reading the state store from other threads.
    pub fn reader(&self) -> StateReader {
        self.store.reader()
    }

    /// Returns a single-use snapshot builder that can run on any thread. The snapshot includes all entries that have
    /// been applied by the time the builder runs.
    pub(crate) fn snapshot_builder(&self) -> SnapshotBuilder {
        SnapshotBuilder {
            builder: Some(self.store.snapshot_builder()),
            metrics: self.metrics.clone(),
            built: self.built.clone(),
            retry: None,
        }
    }

    /// Requests a digest of the state store at log index `at_index`, which defaults to the index of the next entry.
    ///
    /// If `at_index` is the last applied index, the digest starts immediately, and no entry may be applied until the
    /// returned `Begun` resolves.
    pub(crate) fn request_digest(
        &mut self,
        at_index: Option<u64>,
    ) -> Result<(PendingDigest, Option<Begun>), DigestError> {
        let pending = self.digests.request(at_index, self.last_applied.map_or(0, |applied| applied.index))?;
        Ok((pending, self.begin_digest()))
    }

    /// Starts computing a digest if one was requested for the last applied entry.
    fn begin_digest(&mut self) -> Option<Begun> {
        self.digests.reached(self.last_applied?.index, &self.store)
    }

    /// Applies all committed log entries that have not been applied yet. Call this before starting Raft.
    ///
    /// openraft could apply these entries itself, but it reads 64 at a time regardless of their size, which can exhaust
    /// memory.
    pub async fn replay(&mut self, log: &mut LogStore) -> io::Result<()> {
        if let Some(RaftSnapshot { meta, snapshot }) = self.get_current_snapshot().await?
            && meta.last_log_id > self.last_applied
        {
            self.install_snapshot(&meta, snapshot).await?;
        }
        let unapplied = self.last_applied.next_index()..log.read_committed().await?.next_index();
        let mut expected = unapplied.clone();
        let entries = log.stream(unapplied).map(move |entry| match entry? {
            entry if expected.next() == Some(entry.log_id.index) => Ok((entry, None)),
            entry => Err(io::Error::other(format!("the log has a gap before entry {}", entry.log_id))),
        });
        self.apply(Box::pin(entries)).await
    }

    /// Creates a snapshot if the state machine is ahead of the log, and returns whether a snapshot was created. Call
    /// this before starting Raft.
    ///
    /// Raft discards a log that is behind the state machine, so followers then need a snapshot to catch up.
    pub async fn reconcile(&mut self, log: &LogState<TypeConfig>) -> io::Result<bool> {
        let current = self.store.current_snapshot().map(|snapshot| snapshot_meta(&snapshot)).transpose()?;
        let covered = current.and_then(|meta| meta.last_log_id);
        if self.last_applied <= log.last_log_id || self.last_applied <= covered {
            return Ok(false);
        }
        self.get_snapshot_builder().await.build_snapshot().await?;
        Ok(true)
    }

    /// Applies a chunk of entries, and atomically commits their changes together with the new applied position.
    fn execute(&mut self, chunk: Chunk) -> io::Result<Outcome> {
        let mut outcome = Outcome::default();
        let mut last_applied = self.last_applied;
        let mut membership = self.membership.clone();
        for Decoded { entry, responder, batch, .. } in chunk.entries {
            self.log_hash = log_hash::extend(self.log_hash, &entry);
            if let EntryPayload::Membership(members) = entry.payload {
                membership = StoredMembership::new(Some(entry.log_id), members);
            }
            let replies = match batch {
                None => Replies::new(),
                Some((stamp, commands)) => {
                    let applied = self.machine.apply(&mut self.store, stamp, commands).map_err(io::Error::other)?;
                    outcome.effects.extend(applied.effects);
                    outcome.released.extend(applied.released);
                    applied.replies.into_iter().zip(applied.costs).collect()
                }
            };
            self.history.record(entry.log_id);
            last_applied = Some(entry.log_id);
            outcome.answers.extend(responder.map(|responder| (responder, replies)));
        }
        let record = self.history.append_to(&encode_applied(last_applied.as_ref(), &membership));
        let mut record = with_log_hash(&record, self.log_hash);
        if let Some((cluster, group_id)) = &self.owner {
            record = with_owner(&record, Owner { cluster_id: cluster.id(), group_id: *group_id });
        }
        self.store.commit(&record)?;
        self.last_applied = last_applied;
        self.membership = membership;
        Ok(outcome)
    }

    /// Like [`Self::execute`], but also records the duration and the file reads.
    fn execute_measured(&mut self, chunk: Chunk) -> io::Result<Outcome> {
        let timer = self.metrics.apply_seconds.start_timer();
        let (outcome, file_reads) = count_file_reads(|| self.execute(chunk));
        self.disk_waits.record(file_reads, Duration::from_secs_f64(timer.stop_and_record()));
        self.metrics.apply_file_reads.inc_by(file_reads);
        outcome
    }

    fn install(&mut self, meta: &SnapshotMeta, snapshot: &Snapshot) -> io::Result<()> {
        if snapshot_meta(snapshot)? != *meta {
            let reason = "the snapshot's metadata does not match its manifest";
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        self.store.install(snapshot)?;
        self.machine =
            Machine::open_supporting(&self.store, self.store.resources().newest_format()).map_err(io::Error::other)?;
        self.last_applied = meta.last_log_id;
        self.history = LeaderHistory::decode(snapshot.applied())?;
        self.log_hash = HashedLogId::of_applied(snapshot.applied())?.hash;
        self.membership = meta.last_membership.clone();
        Ok(())
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Snapshot;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut entries = pin!(load_deferred(self.log.clone(), entries).fuse());
        while let Some(chunk) = Chunk::next(&mut entries, self.digests.next_index()).await? {
            self.metrics.apply_entries.observe(chunk.entries.len() as f64);
            self.lookahead.prefetch(&self.machine, &self.store, self.log.as_ref(), &chunk).await;
            let is_small = chunk.bytes <= SMALL_BYTES_MAX;
            let may_block = self.disk_waits.are_likely() || (!is_small && self.store.is_writing());
            let outcome = match chunk.bytes {
                ..=INLINE_BYTES_MAX if !may_block => self.execute_measured(chunk)?,
                _ => blocking::in_place(|| self.execute_measured(chunk))?,
            };
            if let Some(log) = &self.log {
                log.record_applied(self.applied_index());
            }
            self.metrics.unwritten_bytes.set(i64::try_from(self.store.unwritten_bytes()).unwrap_or(i64::MAX));
            if let Some(begun) = self.begin_digest() {
                // Ignore the error. A failed digest is reported to the callers that requested it.
                let _ = begun.await;
            }
            // Notify the observer before replying, so that a command's effects have been dispatched by the time its
            // caller receives the reply.
            self.observer.applied(outcome.effects, outcome.released, &self.machine);
            for (responder, replies) in outcome.answers {
                responder.send(replies);
            }
            if !is_small {
                // Yield so that a series of large chunks does not delay heartbeats.
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        // Do not retry a forced snapshot. Snapshots are forced only at startup, when there is nothing to flush and no
        // previous snapshot to fall back on.
        let retry = (!force).then(|| self.disk_full.clone());
        (force || self.retention.allow_snapshot()).then(|| SnapshotBuilder { retry, ..self.snapshot_builder() })
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.snapshot_builder()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Snapshot) -> io::Result<()> {
        let timer = self.metrics.snapshot_seconds.start_timer();
        let mut attempts = 0;
        while let Err(error) = blocking::in_place(|| self.install(meta, &snapshot)) {
            self.disk_full.backoff(error, &mut attempts).await?;
        }
        timer.observe_duration();
        self.metrics.set_snapshot_bytes(snapshot.length());
        tracing::info!(directory = %snapshot.directory().display(), bytes = snapshot.length(), "snapshot installed");
        self.observer.replaced(&self.machine);
        if let Some(begun) = self.begin_digest() {
            let _ = begun.await;
        }
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOfState>> {
        let current = self.store.current_snapshot();
        current.map(|snapshot| Ok(RaftSnapshot { meta: snapshot_meta(&snapshot)?, snapshot })).transpose()
    }
}
