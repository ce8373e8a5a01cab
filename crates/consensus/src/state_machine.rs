//! The replicated state machine: Dwell's machine over the state on disk, as openraft drives it.
//!
//! # To ensure correctness
//!
//! The state on disk may be older than what was applied before a crash, because only the log is synced at each
//! write. The log is replayed from there, so the entries from the state's position on must still be in the log:
//!
//! - The log is purged only up to a snapshot that is complete and durable.
//! - A snapshot that was built here began with a flush of this state, so the state on disk is at the snapshot or
//!   beyond it, on this start and on every later one.
//! - A snapshot that was received is made durable before the state is replaced by it, and openraft purges after
//!   both. If a crash comes between the two, openraft finds the snapshot newer than the state on the next start,
//!   and installs it again.
//!
//! So the state on disk is never older than the log's beginning, unless it has lost files. Its database need not notice that: it
//! takes a list of its files that ends early for one that a crash tore, and opens as it was some time ago. The snapshot then
//! takes the state's place. Without one the replica is [rebuilt](crate::lifecycle).
//!
//! The other way round, the state may be newer than the log: entries are applied when a majority has them on
//! disk, which need not include this node, and RocksDB may flush at any time. openraft then drops the whole log
//! on the next start. [`StateMachine::reconcile`] sees to it that there is a snapshot in its place.

mod builder;
mod chunk;
mod digests;
mod disk_full;
mod metrics;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use dwell_machine::{Applied, Batch, Effect, Machine, Released, StoreError};
use dwell_storage::snapshot::Snapshot;
use dwell_storage::state::{StateReader, StateStore};
use futures::{Stream, StreamExt as _};
use openraft::storage::{
    ApplyResponder, EntryResponder, LogState, RaftLogStorage as _, RaftStateMachine, Snapshot as RaftSnapshot,
};
use openraft::type_config::alias::SnapshotOf;
use openraft::{EntryPayload, LogIdOptionExt as _, OptionalSend, RaftLogReader as _, RaftSnapshotBuilder};
use prometheus::Registry;

pub use builder::SnapshotBuilder;
use chunk::Chunk;
pub use digests::PendingDigest;
pub(crate) use digests::{AHEAD_MAX, WAITING_MAX};
use digests::{Begun, Digests};
pub(crate) use disk_full::DiskFullRetry;
use metrics::StateMachineMetrics;

use crate::blocking;
use crate::codec::{Owner, decode_applied, encode_applied, with_owner};
use crate::digest::DigestError;
use crate::identity::ClusterIdentity;
use crate::leader_history::LeaderHistory;
use crate::log_store::LogStore;
use crate::shipments::Shipments;
use crate::types::{GroupId, LogId, Proposal, Replies, SnapshotMeta, StoredMembership, TypeConfig};

/// A snapshot with its meta data, as openraft wants it.
type SnapshotOfState = SnapshotOf<TypeConfig, Snapshot>;

/// Chunks up to so many bytes are applied on the thread that asks: they take less time than handing its other tasks over.
const SMALL_BYTES_MAX: usize = 64 << 10;
/// So are these, which take some milliseconds, unless they may have to wait for the disk. Each handing over is to another thread, and
/// each thread keeps memory of its own: together a fifth to a third of a busy node's.
const INLINE_BYTES_MAX: usize = 4 << 20;

/// Told of what was applied, after it is readable. Called in the order of the log, from the thread that applies,
/// so it must not block.
pub trait ApplyObserver: Send + Sync + 'static {
    /// Effects of committed entries, in order; `machine` is as they left it.
    fn applied(&self, effects: Vec<Effect>, released: Vec<Released>, machine: &Machine);

    /// The whole state was replaced by a snapshot, or was opened.
    fn replaced(&self, machine: &Machine);
}

/// Applies committed entries to the machine and its store. A fault of either is an error of the group for good:
/// an entry is never skipped.
pub struct StateMachine {
    store: StateStore,
    machine: Machine,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    history: LeaderHistory,
    catalog_version: Option<LogId>,
    observer: Arc<dyn ApplyObserver>,
    metrics: StateMachineMetrics,
    digests: Digests,
    shipments: Shipments,
    pub(crate) disk_full: DiskFullRetry,
    owner: Option<(ClusterIdentity, GroupId)>,
}

/// What came of a chunk, and who waits for it.
#[derive(Default)]
struct Outcome {
    effects: Vec<Effect>,
    released: Vec<Released>,
    answers: Vec<(ApplyResponder<TypeConfig>, Replies)>,
}

impl StateMachine {
    /// Opens the machine on what the store holds. The observer is shown it.
    pub fn open(store: StateStore, observer: Arc<dyn ApplyObserver>, registry: &Registry) -> io::Result<StateMachine> {
        let metrics = StateMachineMetrics::register(registry).map_err(io::Error::other)?;
        let digests = Digests::register(registry).map_err(io::Error::other)?;
        store.resources().register_metrics(registry).map_err(io::Error::other)?;
        let SnapshotMeta { last_log_id, last_membership } = applied_meta(store.applied()?)?;
        let history = LeaderHistory::decode(&store.applied()?.unwrap_or_default())?;
        let machine = Machine::open(&store).map_err(io::Error::other)?;
        if let Some(snapshot) = store.current_snapshot() {
            metrics.set_snapshot_bytes(snapshot.length());
        }
        observer.replaced(&machine);
        Ok(StateMachine {
            store,
            machine,
            last_applied: last_log_id,
            membership: last_membership,
            history,
            catalog_version: last_log_id,
            observer,
            metrics,
            digests,
            shipments: Shipments::default(),
            disk_full: DiskFullRetry::default(),
            owner: None,
        })
    }

    /// Labels every commit with its [`Owner`], so that the state is recognized if it turns up in another directory.
    pub fn owned_by(self, cluster: ClusterIdentity, group_id: GroupId) -> StateMachine {
        StateMachine { owner: Some((cluster, group_id)), ..self }
    }

    /// By which its snapshots are put off.
    pub(crate) fn shipments(&self) -> Shipments {
        self.shipments.clone()
    }

    /// False on an empty disk.
    pub(crate) fn has_applied(&self) -> bool {
        self.last_applied.is_some()
    }

    /// The machine, as of the last applied entry.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Index of the last applied entry; 0 before the first one.
    pub fn applied_index(&self) -> u64 {
        self.last_applied.map_or(0, |applied| applied.index)
    }

    /// Returns which leaders wrote the applied entries.
    pub(crate) fn history(&self) -> &LeaderHistory {
        &self.history
    }

    /// Returns an applied entry after which no namespace and no user has changed.
    pub(crate) fn catalog_version(&self) -> Option<LogId> {
        self.catalog_version
    }

    /// The rows, as of the last applied entry.
    pub fn store(&self) -> &StateStore {
        &self.store
    }

    /// Reads from the machine and the rows as of the last applied entry. Rows may have to come from the disk.
    pub fn read_rows<V>(&self, read: impl FnOnce(&Machine, &StateStore) -> V) -> V {
        blocking::in_place(|| read(&self.machine, &self.store))
    }

    /// See [`Machine::ready_since`].
    pub fn ready_since(&mut self, limit: usize) -> Result<Vec<(String, u64)>, StoreError> {
        blocking::in_place(|| self.machine.ready_since(&self.store, limit))
    }

    /// The rows alone, to be changed by somebody else than the machine.
    pub(crate) fn into_store(self) -> StateStore {
        self.store
    }

    /// Reads the rows from other threads.
    pub fn reader(&self) -> StateReader {
        self.store.reader()
    }

    /// Makes one snapshot of what is applied by then, on any thread.
    pub(crate) fn snapshot_builder(&self) -> SnapshotBuilder {
        SnapshotBuilder { builder: Some(self.store.snapshot_builder()), metrics: self.metrics.clone(), retry: None }
    }

    /// Asks for the digest of all rows as of an index, or of the next entry. If it is that of the last entry, nothing may
    /// be applied before what is returned besides resolves.
    pub(crate) fn request_digest(
        &mut self,
        at_index: Option<u64>,
    ) -> Result<(PendingDigest, Option<Begun>), DigestError> {
        let pending = self.digests.request(at_index, self.last_applied.map_or(0, |applied| applied.index))?;
        Ok((pending, self.begin_digest()))
    }

    /// Begins the digest that is wanted as of the last applied entry, if there is one.
    fn begin_digest(&mut self) -> Option<Begun> {
        self.digests.reached(self.last_applied?.index, &self.store)
    }

    /// Brings the state up to the committed position of its log, before Raft is started.
    ///
    /// openraft would do the same, but reads 64 entries at a time whatever their size, which can exceed the node's memory.
    pub async fn replay(&mut self, log: &mut LogStore) -> io::Result<()> {
        if let Some(RaftSnapshot { meta, snapshot }) = self.get_current_snapshot().await?
            && meta.last_log_id > self.last_applied
        {
            self.install_snapshot(&meta, snapshot).await?;
        }
        let unapplied = self.last_applied.next_index()..log.read_committed().await?.next_index();
        let mut expected = unapplied.clone();
        let entries = log.entries_stream(unapplied).await.map(move |entry| match entry? {
            entry if expected.next() == Some(entry.log_id.index) => Ok((entry, None)),
            entry => Err(io::Error::other(format!("the log has a gap before entry {}", entry.log_id))),
        });
        self.apply(Box::pin(entries.fuse())).await
    }

    /// Holds the state against its log, before Raft is started. Makes a snapshot if the state is ahead: Raft will drop
    /// that log, and then only a snapshot can bring others to where it ended. True if one was made.
    pub async fn reconcile(&mut self, log: &LogState<TypeConfig>) -> io::Result<bool> {
        let current = self.store.current_snapshot().map(|snapshot| snapshot_meta(&snapshot)).transpose()?;
        let covered = current.and_then(|meta| meta.last_log_id);
        if self.last_applied <= log.last_log_id || self.last_applied <= covered {
            return Ok(false);
        }
        self.get_snapshot_builder().await.build_snapshot().await?;
        Ok(true)
    }

    /// Applies the entries of a chunk and writes them and the new position, all or nothing.
    fn execute(&mut self, chunk: Chunk) -> io::Result<Outcome> {
        let mut outcome = Outcome::default();
        let mut last_applied = self.last_applied;
        let mut membership = self.membership.clone();
        for (entry, responder) in chunk.entries {
            let replies = match entry.payload {
                EntryPayload::Blank => Replies::new(),
                EntryPayload::Membership(members) => {
                    membership = StoredMembership::new(Some(entry.log_id), members);
                    Replies::new()
                }
                EntryPayload::Normal(proposal) => {
                    let applied = self.apply_proposal(proposal)?;
                    if applied.effects.iter().any(|it| matches!(it, Effect::CatalogChanged | Effect::UsersChanged)) {
                        self.catalog_version = Some(entry.log_id);
                    }
                    outcome.effects.extend(applied.effects);
                    outcome.released.extend(applied.released);
                    applied.replies.into_iter().zip(applied.costs).collect()
                }
            };
            self.history.record(entry.log_id);
            last_applied = Some(entry.log_id);
            outcome.answers.extend(responder.map(|responder| (responder, replies)));
        }
        let mut record = self.history.append_to(&encode_applied(last_applied.as_ref(), &membership));
        if let Some((cluster, group_id)) = &self.owner {
            record = with_owner(&record, Owner { cluster_id: cluster.id(), group_id: *group_id });
        }
        self.store.commit(&record)?;
        self.last_applied = last_applied;
        self.membership = membership;
        Ok(outcome)
    }

    fn apply_proposal(&mut self, proposal: Proposal) -> io::Result<Applied> {
        // What a majority has accepted cannot be refused any more. A node that does not understand it stops,
        // until it runs a version that does.
        let (stamp, commands) = Batch::decode(proposal.batch().clone())
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        self.machine.apply(&mut self.store, stamp, commands).map_err(io::Error::other)
    }

    fn install(&mut self, meta: &SnapshotMeta, snapshot: &Snapshot) -> io::Result<()> {
        if snapshot_meta(snapshot)? != *meta {
            let reason = "the snapshot's meta data are not those in its manifest";
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        self.store.install(snapshot)?;
        self.machine = Machine::open(&self.store).map_err(io::Error::other)?;
        self.last_applied = meta.last_log_id;
        self.history = LeaderHistory::decode(snapshot.applied())?;
        self.catalog_version = meta.last_log_id;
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

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some(chunk) = Chunk::next(&mut entries, self.digests.next_index()).await? {
            self.metrics.apply_entries.observe(chunk.entries.len() as f64);
            let timer = self.metrics.apply_seconds.start_timer();
            let is_small = chunk.bytes <= SMALL_BYTES_MAX;
            let outcome = match chunk.bytes {
                ..=INLINE_BYTES_MAX if is_small || !self.store.is_writing() => self.execute(chunk)?,
                _ => blocking::in_place(|| self.execute(chunk))?,
            };
            timer.observe_duration();
            self.metrics.unwritten_bytes.set(i64::try_from(self.store.unwritten_bytes()).unwrap_or(i64::MAX));
            if let Some(begun) = self.begin_digest() {
                // An error means that the digest failed, which is told to those who asked for it.
                let _ = begun.await;
            }
            // Effects before answers: who has his answer may count on the leader acting on it.
            self.observer.applied(outcome.effects, outcome.released, &self.machine);
            for (responder, replies) in outcome.answers {
                responder.send(replies);
            }
            if !is_small {
                // Heartbeats do not wait for one after another.
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        // A snapshot is forced only at startup, when there is nothing to flush and no previous snapshot to fall back on.
        let retry = (!force).then(|| self.disk_full.clone());
        (force || self.shipments.allow_snapshot()).then(|| SnapshotBuilder { retry, ..self.snapshot_builder() })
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
        tracing::info!(?snapshot, bytes = snapshot.length(), "snapshot installed");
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

/// What a snapshot covers, by its own record.
pub(crate) fn snapshot_meta(snapshot: &Snapshot) -> io::Result<SnapshotMeta> {
    applied_meta(Some(snapshot.applied().clone()).filter(|applied| !applied.is_empty()))
}

fn applied_meta(applied: Option<Bytes>) -> io::Result<SnapshotMeta> {
    Ok(applied.map(decode_applied).transpose()?.unwrap_or_default())
}
