//! The state store of a Raft group: commits, reads and snapshot installation.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use dwell_machine::{Machine, RowKey, Store, StoreError, StoreRead, Table, Value};

use super::cache_probe::{CacheLoader, CacheProbe};
use super::committed::Committed;
use super::database::Database;
use super::digest::Digester;
use super::erasure::FileErasure;
use super::error::StateError;
use super::options::StateResources;
use super::overlay::Overlay;
use super::reader::StateReader;
use super::scrub::{FileScrub, ScrubFailure};
use super::snapshot_builder::SnapshotBuilder;
use super::writer::Registration;
use super::{pointer, scan};
use crate::corruption::CorruptionSignal;
use crate::file::{IoResultExt, durable};
use crate::snapshot::{Catalog, Snapshot};

const FIRST_GENERATION: u64 = 1;
/// The name of the snapshot directory within a group's state directory.
pub(crate) const SNAPSHOTS: &str = "snapshots";

/// The storage for one Raft group's state machine. Only one thread writes to it.
///
/// Until [`StateStore::commit`] is called, writes are visible only through this store, and not to other readers.
pub struct StateStore {
    directory: PathBuf,
    resources: StateResources,
    generation: u64,
    database: Arc<Database>,
    /// The database together with its buffered commits, shared with readers and snapshot builders.
    committed: Arc<Committed>,
    overlay: Overlay,
    snapshots: Arc<Catalog>,
    registration: Registration,
}

impl StateStore {
    /// Opens the state store in `directory`, or creates an empty store. Only one store may be open on a directory at a
    /// time.
    ///
    /// Removes any leftovers of an interrupted snapshot installation.
    pub fn open(directory: &Path, resources: &StateResources) -> Result<StateStore, StateError> {
        fs::create_dir_all(directory).at(directory)?;
        let (generation, database) = open_current(directory, resources)?;
        for leftover in pointer::generations(directory)?.into_iter().filter(|found| *found != generation) {
            let path = pointer::database_path(directory, leftover);
            durable::remove_directory(&path).at(&path)?;
        }
        let snapshots = Arc::new(Catalog::open(&directory.join(SNAPSHOTS), resources.corruption())?);
        let database = Arc::new(database);
        let node_bytes = resources.writer().unwritten_bytes().clone();
        let committed = Arc::new(Committed::new(database.clone(), resources.unwritten_bytes_max(), node_bytes));
        let registration = resources.writer().join(committed.clone(), resources.corruption().clone()).at(directory)?;
        Ok(StateStore {
            directory: directory.to_path_buf(),
            resources: resources.clone(),
            generation,
            database,
            committed,
            overlay: Overlay::new(),
            snapshots,
            registration,
        })
    }

    /// Returns the newest snapshot of the state store in `directory`, even if the database cannot be opened. The store
    /// must not be open.
    pub fn stored_snapshot(directory: &Path, resources: &StateResources) -> Result<Option<Snapshot>, StateError> {
        Ok(Catalog::open(&directory.join(SNAPSHOTS), resources.corruption())?.current())
    }

    /// Returns the applied log position stored by the last commit, or `None` before the first commit.
    pub fn applied(&self) -> Result<Option<Bytes>, StateError> {
        let applied = self.committed.read().applied();
        self.reported(applied)
    }

    /// Atomically commits the pending writes together with `applied`, the last applied log position. The commit is
    /// immediately visible to readers.
    ///
    /// The commit is not durable until the next flush, which RocksDB starts automatically when its memtables fill up. A
    /// crash before then rolls the store back to an earlier commit.
    pub fn commit(&mut self, applied: &[u8]) -> Result<(), StateError> {
        let committed = self.committed.commit(&mut self.overlay, applied);
        self.registration.record_commit(self.reported(committed)?);
        if self.registration.exceeds_hard_limit() {
            self.reported(self.committed.write_out())?;
        }
        Ok(())
    }

    /// Returns the approximate memory used by commits that have not been written to the database, in bytes.
    pub fn unwritten_bytes(&self) -> usize {
        self.committed.read().unwritten_bytes()
    }

    /// Returns `true` if a commit may block on disk I/O. This is possible only while buffered commits are being
    /// written, or while the node's buffers exceed their soft limit.
    pub fn is_writing(&self) -> bool {
        self.committed.read().is_writing() || self.registration.exceeds_soft_limit()
    }

    /// Makes all commits durable.
    pub fn flush(&self) -> Result<(), StateError> {
        let written = self.committed.write_out();
        self.reported(written)?;
        self.reported(self.database.flush())
    }

    /// Reports corruption if `result` is a corruption error. Write results must be checked too: when a compaction finds
    /// corruption, RocksDB returns the error from the next write.
    fn reported<T>(&self, result: Result<T, rocksdb::Error>) -> Result<T, StateError> {
        result.map_err(|error| StateError::reported(error, self.resources.corruption()))
    }

    /// Returns a reader of the committed state, for use on other threads.
    pub fn reader(&self) -> StateReader {
        StateReader {
            committed: self.committed.clone(),
            corruption: self.resources.corruption().clone(),
            compacts: self.resources.compacts(),
        }
    }

    /// Returns a view of the committed state that reads only from memory.
    pub fn cache_probe(&self) -> CacheProbe<'_> {
        CacheProbe::new(&self.committed)
    }

    /// Returns a handle that loads the blocks which a [`CacheProbe`] has missed.
    pub fn cache_loader(&self) -> CacheLoader {
        CacheLoader { committed: Arc::downgrade(&self.committed) }
    }

    /// Returns the resources shared by all stores on the node.
    pub fn resources(&self) -> &StateResources {
        &self.resources
    }

    /// Returns a snapshot builder. It can run on any thread, concurrently with commits.
    pub fn snapshot_builder(&self) -> SnapshotBuilder {
        SnapshotBuilder::new(self.committed.clone(), self.snapshots.clone(), self.resources.clone())
    }

    /// Returns a task that hashes all committed data. The task can run on any thread, concurrently with commits.
    pub fn digester(&self) -> Digester {
        Digester::new(self.committed.clone(), self.resources.corruption().clone())
    }

    /// Returns a task that incrementally verifies the database and snapshot files. The task can run on any thread.
    pub fn scrub(&self) -> FileScrub {
        FileScrub::new(self.committed.clone(), Some(self.snapshots.clone()), self.resources.corruption().clone())
    }

    /// Returns a task that removes deleted rows from the database's files.
    pub fn erasure(&self) -> FileErasure {
        FileErasure::new(self.committed.clone(), self.snapshots.clone(), self.resources.clone())
    }

    /// Verifies all files in the live database and reports any corruption. Does not verify the snapshot. Blocks on disk
    /// I/O.
    pub fn verify(&self) -> Result<(), StateError> {
        let mut scrub = FileScrub::new(self.committed.clone(), None, self.resources.corruption().clone());
        while !scrub.is_finished() {
            if let Err(ScrubFailure { part, error }) = scrub.advance(u64::MAX) {
                if error.is_corruption() {
                    scrub.corruption().report(part, &error);
                }
                return Err(error);
            }
        }
        Ok(())
    }

    /// Returns the newest snapshot that was built or installed.
    pub fn current_snapshot(&self) -> Option<Snapshot> {
        self.snapshots.current()
    }

    /// Returns the snapshot directory. Incoming snapshots should be stored there, so that they can be installed with
    /// hard links.
    pub fn snapshot_directory(&self) -> &Path {
        self.snapshots.root()
    }

    /// Durably replaces the store's contents with a snapshot, and makes that snapshot current. Pending writes are
    /// discarded. A crash during the installation leaves either the old contents or the new contents.
    ///
    /// A locally built snapshot is verified first, and any corruption is reported. A snapshot from another node is not
    /// verified again, because it was verified during the transfer.
    pub fn install(&mut self, snapshot: &Snapshot) -> Result<(), StateError> {
        if self.snapshots.is_current(snapshot) {
            snapshot.verify()?;
        }
        self.overlay.clear();
        // Write the buffered commits, because a snapshot that is still being built from the old database must include
        // them.
        match self.reported(self.committed.write_out()) {
            // RocksDB rejects writes after a flush fails on a full disk. Ignore that error, so that the database can
            // still be replaced.
            Err(error) if !error.is_disk_full() => return Err(error),
            _ => {}
        }
        let generation = self.generation + 1;
        let path = pointer::database_path(&self.directory, generation);
        durable::remove_directory(&path).at(&path)?;
        snapshot.link_into(&path)?;
        let database = Arc::new(Database::open(&path, &self.resources, false)?);
        self.check_installable(&database, snapshot).inspect_err(|_| database.remove_on_drop())?;
        // Record this snapshot as the current one before switching databases. Otherwise, a crash could leave the
        // database ahead of the newest snapshot. On the next startup, openraft could then purge log entries that no
        // snapshot covers, leaving it unable to bring a lagging node up to date.
        self.snapshots.keep(snapshot)?;
        pointer::write(&self.directory, generation)?;
        self.switch_to(generation, database);
        self.resources.count_installation();
        Ok(())
    }

    fn check_installable(&self, database: &Arc<Database>, snapshot: &Snapshot) -> Result<(), StateError> {
        if database.applied()?.unwrap_or_default() != snapshot.applied() {
            return Err(StateError::SnapshotMismatch);
        }
        let committed = Arc::new(Committed::new(database.clone(), 0, Arc::default()));
        let reader = StateReader { committed, corruption: CorruptionSignal::default(), compacts: false };
        match Machine::open_supporting(&reader, self.resources.newest_format()) {
            Err(StoreError::Unsupported(error)) => Err(error.into()),
            // Ignore unreadable records here. The caller reports them when it loads the installed snapshot.
            _ => Ok(()),
        }
    }

    fn switch_to(&mut self, generation: u64, database: Arc<Database>) {
        self.generation = generation;
        self.database.remove_on_drop();
        self.committed.replace(database.clone());
        self.database = database;
    }
}

fn open_current(directory: &Path, resources: &StateResources) -> Result<(u64, Database), StateError> {
    if let Some(generation) = pointer::read(directory)? {
        let path = pointer::database_path(directory, generation);
        if !path.is_dir() {
            return Err(StateError::DatabaseMissing { directory: path });
        }
        return Ok((generation, Database::open(&path, resources, false)?));
    }
    // The pointer file, which names the current database, is missing. This is expected only on the first startup, or if
    // a crash interrupted the first startup.
    for generation in pointer::generations(directory)? {
        let path = pointer::database_path(directory, generation);
        if generation != FIRST_GENERATION || Database::open(&path, resources, true)?.applied()?.is_some() {
            return Err(StateError::PointerMissing { directory: path, pointer: pointer::path(directory) });
        }
    }
    let database = Database::open(&pointer::database_path(directory, FIRST_GENERATION), resources, true)?;
    pointer::write(directory, FIRST_GENERATION)?;
    Ok((FIRST_GENERATION, database))
}

impl StoreRead for StateStore {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Value>, StoreError> {
        if let Some(pending) = self.overlay.get(table, key) {
            return Ok(pending.value.clone());
        }
        if let Some(pending) = self.committed.read().pending(table, key) {
            return Ok(pending.value.clone());
        }
        let read = self.database.get(table, key).map_err(scan::read_error(table));
        Ok(scan::reported(read, self.resources.corruption())?.map(Value::from))
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(RowKey, Value)>, StoreError> {
        if from >= to {
            return Ok(Vec::new());
        }
        let rows = scan::rows(&self.committed.read(), self.overlay.range(table, from, to), table, from, to, limit);
        scan::reported(rows, self.resources.corruption())
    }
}

impl Store for StateStore {
    fn put(&mut self, table: Table, key: &[u8], value: impl Into<Value>) {
        self.overlay.put(table, key, value.into());
    }

    fn insert(&mut self, table: Table, key: &[u8], value: impl Into<Value>) {
        self.overlay.insert(table, key, value.into());
    }

    fn delete(&mut self, table: Table, key: &[u8]) {
        self.overlay.delete(table, key);
    }
}

impl Drop for StateStore {
    /// Writes the buffered commits, so that they do not have to be replayed at the next startup.
    fn drop(&mut self) {
        if let Err(error) = self.committed.write_out() {
            tracing::warn!(%error, "failed to write buffered commits on close; they will be replayed from the log");
        }
    }
}
