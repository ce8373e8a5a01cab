//! The committed data of a state store: a RocksDB database, plus an in-memory buffer of recent commits.
//!
//! The Raft log provides durability, so commits can stay in the buffer until it reaches its size limit. Most rows never
//! reach RocksDB: a message that is published and acknowledged while buffered leaves nothing to write, flush, compact
//! or delete. (RocksDB's memtables would keep both the put and the delete until the next flush, at a cost of two skip
//! list insertions per row.)
//!
//! A full buffer is frozen and written by a background thread, because the write would stall the committing thread for
//! tens of milliseconds. Reads are served from the frozen buffer until the write completes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use dwell_machine::{RowKey, Table};
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard};

use super::column_family::Family;
use super::database::Database;
use super::overlay::{Overlay, Pending, layered};
use super::sparse_ranges::SparseRanges;
use super::writer::WriteBuffer;

/// The contents of a state store as of its last commit. Shared by the committing thread, readers and database writers.
pub(crate) struct Committed {
    /// The lock held during database writes. Always acquire it before `layers`.
    writing: Mutex<()>,
    layers: RwLock<Layers>,
    /// The approximate size at which the commit buffer is written to the database.
    unwritten_bytes_max: usize,
}

/// A RocksDB database and the in-memory commit buffers layered on top of it.
pub(crate) struct Layers {
    database: Arc<Database>,
    /// The commits that are being written to the database.
    frozen: Option<Commits>,
    /// The buffered commits that are newer than `frozen`.
    unwritten: Overlay,
    /// The applied log position of the last commit in `unwritten`, if any.
    applied: Option<Bytes>,
    /// Scans fill this cache, and they share the lock on the layers.
    sparse_ranges: Mutex<SparseRanges>,
    /// The total number of bytes buffered by all Raft groups on the node, including this group's `counted_bytes`.
    node_bytes: Arc<AtomicUsize>,
    counted_bytes: usize,
}

/// The merged writes of consecutive commits, with the applied log position of the last commit.
#[derive(Clone)]
struct Commits {
    writes: Arc<Overlay>,
    applied: Bytes,
}

impl Committed {
    pub fn new(database: Arc<Database>, unwritten_bytes_max: usize, node_bytes: Arc<AtomicUsize>) -> Committed {
        let layers = RwLock::new(Layers::new(database, node_bytes));
        Committed { writing: Mutex::new(()), layers, unwritten_bytes_max }
    }

    /// Locks the database and its commit buffers for reading. Commits block until the guard is dropped.
    pub fn read(&self) -> RwLockReadGuard<'_, Layers> {
        self.layers.read()
    }

    /// Moves `writes` into the commit buffer. Returns `true` if [`Committed::write_frozen`] should now be called on a
    /// thread that may block.
    ///
    /// If the background writer falls behind, this call writes to the database itself. This backpressure keeps the
    /// buffered data below three times the buffer size limit.
    pub(super) fn commit(&self, writes: &mut Overlay, applied: &[u8]) -> Result<bool, rocksdb::Error> {
        let unwritten_bytes = {
            let mut layers = self.layers.write();
            layers.sparse_ranges.get_mut().commit(writes);
            layers.unwritten.absorb(writes);
            layers.count();
            layers.applied = Some(Bytes::copy_from_slice(applied));
            let unwritten_bytes = layers.unwritten.bytes();
            if unwritten_bytes < self.unwritten_bytes_max {
                return Ok(false);
            }
            if layers.frozen.is_none() {
                layers.freeze();
                return Ok(true);
            }
            unwritten_bytes
        };
        if unwritten_bytes < 2 * self.unwritten_bytes_max {
            return Ok(false);
        }
        self.write_frozen()?;
        self.layers.write().freeze();
        Ok(true)
    }

    /// Writes the frozen commit buffer to the database without blocking reads or commits.
    pub(super) fn write_frozen(&self) -> Result<(), rocksdb::Error> {
        self.write(&self.writing.lock())
    }

    /// Writes all buffered commits to the database and returns the database handle. Does not block reads or new
    /// commits.
    pub fn write_out(&self) -> Result<Arc<Database>, rocksdb::Error> {
        let writing = self.writing.lock();
        self.write_all(&writing)?;
        Ok(self.read().database.clone())
    }

    /// Writes all buffered commits to `database`. Does nothing if a snapshot installation has replaced that database.
    pub fn write_out_to(&self, database: &Arc<Database>) -> Result<(), rocksdb::Error> {
        let writing = self.writing.lock();
        let is_current = Arc::ptr_eq(&self.read().database, database);
        if is_current { self.write_all(&writing) } else { Ok(()) }
    }

    fn write_all(&self, writing: &MutexGuard<'_, ()>) -> Result<(), rocksdb::Error> {
        self.write(writing)?;
        // `freeze` does nothing if a concurrent commit has just frozen the buffer. Either way, the call below writes
        // the frozen buffer.
        self.layers.write().freeze();
        self.write(writing)
    }

    fn write(&self, _writing: &MutexGuard<'_, ()>) -> Result<(), rocksdb::Error> {
        let (database, frozen) = {
            let layers = self.layers.read();
            (layers.database.clone(), layers.frozen.clone())
        };
        if let Some(Commits { writes, applied }) = frozen {
            database.write(&writes, &applied)?;
            self.layers.write().clear_frozen();
            // Free the buffer here, outside the `layers` lock.
            drop(writes);
        }
        Ok(())
    }

    /// Switches to another database, and discards the commits buffered for the old one.
    pub(super) fn replace(&self, database: Arc<Database>) {
        let _writing = self.writing.lock();
        let layers = Layers::new(database, self.read().node_bytes.clone());
        let replaced = std::mem::replace(&mut *self.layers.write(), layers);
        // Closing the old database can be slow, so do it outside the `layers` lock.
        drop(replaced);
    }
}

impl WriteBuffer for Committed {
    fn unwritten_bytes(&self) -> usize {
        self.read().unwritten_bytes()
    }

    fn write_due(&self) -> Result<(), rocksdb::Error> {
        self.write_frozen()
    }

    fn write_everything(&self) -> Result<(), rocksdb::Error> {
        self.write_out().map(drop)
    }

    fn memtable_bytes(&self) -> usize {
        let database = self.read().database.clone();
        database.memtable_bytes()
    }

    fn begin_flush(&self) -> Result<(), rocksdb::Error> {
        let database = self.read().database.clone();
        database.begin_flush()
    }
}

impl Drop for Layers {
    fn drop(&mut self) {
        self.node_bytes.fetch_sub(self.counted_bytes, Ordering::Relaxed);
    }
}

impl Layers {
    fn new(database: Arc<Database>, node_bytes: Arc<AtomicUsize>) -> Layers {
        Layers {
            database,
            frozen: None,
            unwritten: Overlay::new(),
            applied: None,
            sparse_ranges: Mutex::default(),
            node_bytes,
            counted_bytes: 0,
        }
    }

    /// Updates the node-wide count of buffered bytes to reflect this Raft group's current buffer size.
    fn count(&mut self) {
        let bytes = self.unwritten_bytes();
        self.node_bytes.fetch_add(bytes.wrapping_sub(self.counted_bytes), Ordering::Relaxed);
        self.counted_bytes = bytes;
    }

    fn clear_frozen(&mut self) {
        self.frozen = None;
        self.count();
    }

    pub fn database(&self) -> &Arc<Database> {
        &self.database
    }

    pub(super) fn sparse_ranges(&self) -> MutexGuard<'_, SparseRanges> {
        self.sparse_ranges.lock()
    }

    /// Returns the buffered write for a row, or `None` if the row is up to date in the database.
    pub(super) fn pending(&self, table: Table, key: &[u8]) -> Option<&Pending> {
        let frozen = || self.frozen.as_ref()?.writes.get(table, key);
        self.unwritten.get(table, key).or_else(frozen)
    }

    /// Returns the buffered writes with `from <= key < to`, in key order. Requires `from < to`.
    pub(super) fn range<'a>(
        &'a self,
        table: Table,
        from: &'a [u8],
        to: &'a [u8],
    ) -> impl Iterator<Item = (&'a RowKey, &'a Pending)> {
        let frozen = self.frozen.iter().flat_map(move |frozen| frozen.writes.range(table, from, to));
        layered(self.unwritten.range(table, from, to), frozen)
    }

    /// Returns the number of buffered deletions in a column family. Visits each of its buffered writes.
    pub(super) fn deletions(&self, family: Family) -> usize {
        let buffers = self.frozen.iter().map(|frozen| &*frozen.writes).chain([&self.unwritten]);
        let tables = || Table::ALL.into_iter().filter(|table| Family::of(*table) == family);
        let writes = buffers.flat_map(|buffer| tables().flat_map(move |table| buffer.of_table(table)));
        writes.filter(|(_, write)| write.value.is_none()).count()
    }

    /// Returns the approximate memory used by buffered commits, in bytes.
    pub fn unwritten_bytes(&self) -> usize {
        self.unwritten.bytes() + self.frozen.as_ref().map_or(0, |frozen| frozen.writes.bytes())
    }

    pub(super) fn is_writing(&self) -> bool {
        self.frozen.is_some()
    }

    /// Returns the applied log position stored by the last commit, or `None` before the first commit.
    pub(super) fn applied(&self) -> Result<Option<Bytes>, rocksdb::Error> {
        match (&self.applied, &self.frozen) {
            (Some(applied), _) => Ok(Some(applied.clone())),
            (None, Some(frozen)) => Ok(Some(frozen.applied.clone())),
            (None, None) => self.database.applied(),
        }
    }

    /// Makes the commit buffer read-only, so that it can be written to the database. Does nothing if an earlier buffer
    /// is still waiting to be written.
    fn freeze(&mut self) {
        if self.frozen.is_none()
            && let Some(applied) = self.applied.take()
        {
            let writes = Arc::new(std::mem::replace(&mut self.unwritten, Overlay::new()));
            self.frozen = Some(Commits { writes, applied });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{StateOptions, StateResources};

    const KEY: &[u8] = b"key";
    const BYTES_MAX: usize = 1000;

    fn committed(directory: &tempfile::TempDir) -> Committed {
        let resources = StateResources::new(StateOptions::default()).unwrap();
        let database = Database::open(directory.path(), &resources, true).unwrap();
        Committed::new(Arc::new(database), BYTES_MAX, Arc::default())
    }

    /// Commits a value of size `bytes`, and returns whether the commit buffer should now be written to the database.
    fn commit_row(committed: &Committed, key: &[u8], bytes: usize) -> bool {
        let mut writes = Overlay::new();
        writes.put(Table::Messages, key, Bytes::from(vec![0; bytes]).into());
        committed.commit(&mut writes, key).unwrap()
    }

    fn commit_deletion(committed: &Committed, key: &[u8]) -> bool {
        let mut writes = Overlay::new();
        writes.delete(Table::Messages, key);
        committed.commit(&mut writes, b"deletion").unwrap()
    }

    fn exists(committed: &Committed, key: &[u8]) -> bool {
        let layers = committed.read();
        match layers.pending(Table::Messages, key) {
            Some(pending) => pending.value.is_some(),
            None => layers.database().get(Table::Messages, key).unwrap().is_some(),
        }
    }

    #[test]
    fn frozen_rows_stay_visible() {
        let directory = tempfile::tempdir().unwrap();
        let committed = committed(&directory);
        assert!(commit_row(&committed, KEY, BYTES_MAX));
        assert!(exists(&committed, KEY));
        assert_eq!(committed.read().database().applied().unwrap(), None, "not yet written");
        assert!(committed.read().is_writing());
        assert_eq!(committed.read().applied().unwrap().as_deref(), Some(KEY));
        committed.write_frozen().unwrap();
        assert!(exists(&committed, KEY));
        assert_eq!(committed.read().database().applied().unwrap().as_deref(), Some(KEY));
        assert_eq!(committed.read().unwritten_bytes(), 0);
        assert!(!committed.read().is_writing());
    }

    #[test]
    fn deleting_a_frozen_row_is_immediate_and_permanent() {
        let directory = tempfile::tempdir().unwrap();
        let committed = committed(&directory);
        commit_row(&committed, KEY, BYTES_MAX);
        assert!(!commit_deletion(&committed, KEY));
        assert!(!exists(&committed, KEY));
        let keys = |committed: &Committed| committed.read().range(Table::Messages, b"a", b"z").count();
        assert_eq!(keys(&committed), 1, "a key in both layers counts once");
        committed.write_frozen().unwrap();
        assert!(!exists(&committed, KEY));
        let database = committed.write_out().unwrap();
        assert_eq!(database.get(Table::Messages, KEY).unwrap(), None);
        assert_eq!(database.applied().unwrap().as_deref(), Some(&b"deletion"[..]));
    }

    #[test]
    fn commits_during_write_out_are_not_lost() {
        let directory = tempfile::tempdir().unwrap();
        let committed = committed(&directory);
        let keys = || (0..2000_u32).map(u32::to_be_bytes);
        std::thread::scope(|scope| {
            // There is no background writer, so this thread writes the frozen buffer itself every few commits.
            let committing = scope.spawn(|| keys().for_each(|key| _ = commit_row(&committed, &key, BYTES_MAX / 2)));
            while !committing.is_finished() {
                let before = committed.read().applied().unwrap();
                assert!(committed.write_out().unwrap().applied().unwrap() >= before);
            }
        });
        let database = committed.write_out().unwrap();
        assert!(keys().all(|key| database.get(Table::Messages, &key).unwrap().is_some()));
    }

    #[test]
    fn a_slow_disk_applies_backpressure_to_commits() {
        let directory = tempfile::tempdir().unwrap();
        let committed = committed(&directory);
        assert!(commit_row(&committed, b"1", BYTES_MAX));
        assert!(!commit_row(&committed, b"2", BYTES_MAX), "the first commit should still be frozen");
        assert!(commit_row(&committed, b"3", BYTES_MAX), "this commit should write the frozen buffer");
        assert_eq!(committed.read().database().applied().unwrap().as_deref(), Some(&b"1"[..]));
        assert!(committed.read().unwritten_bytes() < 3 * BYTES_MAX);
        let database = committed.write_out().unwrap();
        for key in [b"1", b"2", b"3"] {
            assert!(database.get(Table::Messages, key).unwrap().is_some());
        }
    }
}
