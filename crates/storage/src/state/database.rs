//! The RocksDB database that backs a Raft group's state store.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use dwell_machine::Table;
use parking_lot::Mutex;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::properties::{
    AGGREGATED_TABLE_PROPERTIES, BASE_LEVEL, COMPACTION_PENDING, CUR_SIZE_ACTIVE_MEM_TABLE,
    CURRENT_SUPER_VERSION_NUMBER, NUM_DELETES_ACTIVE_MEM_TABLE, NUM_RUNNING_COMPACTIONS, NUM_SNAPSHOTS, PropName,
    SSTABLES,
};
use rocksdb::{
    BottommostLevelCompaction, ColumnFamily, ColumnFamilyDescriptor, CompactOptions, DB, DBRawIterator, FlushOptions,
    Options, ReadOptions, ReadTier, WriteBatch, WriteOptions,
};

use super::column_family::{APPLIED_TAG, Family, tagged, with_tagged};
use super::compaction_debt::{CompactionDebt, DebtCache};
use super::compaction_mode::{CompactionMode, CompactionState};
use super::dead_files;
use super::error::StateError;
use super::file_sizes::{FileSizes, LAST_LEVEL, live_bytes};
use super::options::{StateOptions, StateResources};
use super::overlay::Overlay;
use crate::corruption::CorruptionSignal;
use crate::file::{DirectoryGuard, IoResultExt, durable, file_names};
use crate::snapshot::{SnapshotError, space};
use crate::verify::manifest_framing;

/// The readahead size for full scans.
const VIEW_READAHEAD_BYTES: usize = 1 << 20;

/// The number of consecutive tombstones and deleted values at which [`Database::dense_rows`] ends.
pub(super) const DENSE_TOMBSTONES_MAX: u64 = 64;

/// The interval at which the mode that drains levels is set again. RocksDB checks the age of its files only when the
/// files or the options change, and it ignores those from the last two seconds.
const DRAIN_INTERVAL: Duration = Duration::from_secs(1);

/// An open RocksDB database. It supports one writer and many concurrent readers.
pub(crate) struct Database {
    // Fields are dropped in declaration order, so the database is closed before its directory can be removed.
    db: DB,
    writes: WriteOptions,
    debt: DebtCache,
    /// The state of each column family, in the order of [`Family::ALL`].
    compaction: [Mutex<CompactionState>; 3],
    directory: DirectoryGuard,
    /// A handle that prevents [`CorruptionSignal::released`] from completing until the database files are closed.
    _in_use: CorruptionSignal,
}

impl Database {
    /// Opens a database. If `create` is set, a missing database is created.
    ///
    /// If the disk could not hold a second copy of the database, compaction starts out paused. A
    /// [`CompactionPlan`](super::CompactionPlan) then decides what fits.
    pub fn open(path: &Path, resources: &StateResources, create: bool) -> Result<Database, StateError> {
        // RocksDB would report this loss as an invalid argument. It reports other I/O errors itself.
        if !create && matches!(path.join("CURRENT").try_exists(), Ok(false)) {
            return Err(StateError::DatabaseMissing { directory: path.to_owned() });
        }
        manifest_framing::check(path)?;
        let mut options = resources.database_options();
        options.create_if_missing(create);
        let files = fs::read_dir(path).into_iter().flatten().flatten();
        let is_paused = space::check(path, files.filter_map(|file| Some(file.metadata().ok()?.len())).sum()).is_err();
        // List them first, because a compaction may start to write new files as soon as the database is open.
        let names = file_names(path).at(path)?;
        let db = DB::open_cf_descriptors(&options, path, descriptors(resources, is_paused))?;
        let database = Database::new(db, path, resources);
        database.compaction.iter().for_each(|state| state.lock().mode.is_paused = is_paused);
        database.remove_unused_blob_files(&names)?;
        Ok(database)
    }

    /// Removes the blob files among `names` that the database does not use. RocksDB 11.8 keeps those of an interrupted
    /// flush or compaction forever, with the message bodies in them.
    fn remove_unused_blob_files(&self, names: &[String]) -> Result<(), StateError> {
        let used = self.blob_files(|_| true)?;
        for name in names.iter().filter(|name| name.ends_with(".blob")) {
            let path = self.directory().join(name);
            if !used.contains(&path) {
                durable::remove_file(&path).at(&path)?;
            }
        }
        Ok(())
    }

    /// Opens a snapshot's database in read-only mode.
    pub fn open_read_only(path: &Path, resources: &StateResources) -> Result<Database, SnapshotError> {
        manifest_framing::check(path)?;
        let options: Options = resources.database_options();
        let db = DB::open_cf_descriptors_read_only(&options, path, descriptors(resources, true), false)?;
        Ok(Database::new(db, path, resources))
    }

    fn new(db: DB, path: &Path, resources: &StateResources) -> Database {
        let mut writes = WriteOptions::default();
        // RocksDB needs no write-ahead log, because the Raft log serves that purpose.
        writes.disable_wal(true);
        let directory = DirectoryGuard::kept(path);
        let debt = Default::default();
        let compaction = Default::default();
        Database { db, writes, debt, compaction, directory, _in_use: resources.corruption().clone() }
    }

    /// Returns the encoded position of the last applied log entry, or `None` if no commit has been written to the
    /// database.
    pub fn applied(&self) -> Result<Option<Bytes>, rocksdb::Error> {
        let record = self.db.get_pinned_cf(self.family(Family::Default), [APPLIED_TAG])?;
        Ok(record.map(|record| Bytes::copy_from_slice(&record)))
    }

    pub fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, rocksdb::Error> {
        let family = self.family(Family::of(table));
        let value = with_tagged(table as u8, key, |key| self.db.get_pinned_cf(family, key))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    /// Like [`Self::get`], but fails instead of reading from a file.
    pub(super) fn get_cached(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, rocksdb::Error> {
        let family = self.family(Family::of(table));
        let value = with_tagged(table as u8, key, |key| self.db.get_pinned_cf_opt(family, key, &cache_only()))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    /// Returns the value for each key. RocksDB visits each file and block once for all keys that it may contain.
    pub(super) fn get_many<'a>(
        &self,
        table: Table,
        keys: impl Iterator<Item = &'a [u8]>,
    ) -> Result<Vec<Option<Bytes>>, rocksdb::Error> {
        let keys: Vec<_> = keys.map(|key| tagged(table as u8, key)).collect();
        let values = self.db.batched_multi_get_cf(self.family(Family::of(table)), &keys, false);
        values.into_iter().map(|value| Ok(value?.map(|value| Bytes::copy_from_slice(&value)))).collect()
    }

    /// Returns a cursor over the rows with `from <= key < to`, positioned at the first one.
    pub(super) fn rows(&self, table: Table, from: &[u8], to: &[u8]) -> Rows<'_> {
        self.seek(table, from, to, ReadOptions::default())
    }

    /// Like [`Self::dense_rows`], but the cursor also fails instead of reading from a file.
    pub(super) fn cached_rows(&self, table: Table, from: &[u8], to: &[u8]) -> Rows<'_> {
        let mut options = cache_only();
        options.set_max_skippable_internal_keys(DENSE_TOMBSTONES_MAX);
        self.seek(table, from, to, options)
    }

    /// Like [`Self::rows`], but does not populate the block cache.
    pub(super) fn uncached_rows(&self, table: Table, from: &[u8], to: &[u8]) -> Rows<'_> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        self.seek(table, from, to, options)
    }

    /// Like [`Self::rows`], but the cursor fails with [`rocksdb::ErrorKind::Incomplete`] at a long run of tombstones.
    pub(super) fn dense_rows(&self, table: Table, from: &[u8], to: &[u8], fills_cache: bool) -> Rows<'_> {
        let mut options = ReadOptions::default();
        options.fill_cache(fills_cache);
        options.set_max_skippable_internal_keys(DENSE_TOMBSTONES_MAX);
        self.seek(table, from, to, options)
    }

    fn seek(&self, table: Table, from: &[u8], to: &[u8], mut options: ReadOptions) -> Rows<'_> {
        // The upper bound keeps the iterator from scanning tombstones past the requested range.
        options.set_iterate_upper_bound(tagged(table as u8, to));
        let mut iterator = self.db.raw_iterator_cf_opt(self.family(Family::of(table)), options);
        with_tagged(table as u8, from, |from| iterator.seek(from));
        Rows { iterator }
    }

    /// Returns a point-in-time view that is unaffected by later writes.
    pub(super) fn view(&self) -> View<'_> {
        View { database: self, snapshot: self.db.snapshot() }
    }

    /// Atomically writes the changes in `overlay` together with `applied`, the last applied log position.
    pub(super) fn write(&self, overlay: &Overlay, applied: &[u8]) -> Result<(), rocksdb::Error> {
        // Preallocate to avoid repeated copying as the batch grows. Encoded rows are smaller than rows in memory.
        let mut batch = WriteBatch::with_capacity_bytes(overlay.bytes());
        let mut tagged_key = Vec::new();
        for (table, key, pending) in overlay.iter() {
            let family = self.family(Family::of(table));
            tagged_key.clear();
            tagged_key.push(table as u8);
            tagged_key.extend_from_slice(key);
            if table.is_written_once() {
                if pending.in_base {
                    batch.single_delete_cf(family, &tagged_key);
                }
            } else if pending.value.is_none() {
                batch.delete_cf(family, &tagged_key);
            }
            if let Some(value) = &pending.value {
                batch.put_cf(family, &tagged_key, value.encode());
            }
        }
        batch.put_cf(self.family(Family::Default), [APPLIED_TAG], applied);
        self.db.write_opt(batch, &self.writes)
    }

    /// Flushes all column families, and blocks until all earlier writes are durable.
    pub fn flush(&self) -> Result<(), rocksdb::Error> {
        let families = Family::ALL.map(|family| self.family(family));
        self.db.flush_cfs_opt(&families, &FlushOptions::default())
    }

    /// Starts flushing all column families in the background.
    pub fn begin_flush(&self) -> Result<(), rocksdb::Error> {
        let mut options = FlushOptions::default();
        options.set_wait(false);
        self.db.flush_cfs_opt(&Family::ALL.map(|family| self.family(family)), &options)
    }

    /// Returns the size of the active memtables, which a flush would free.
    pub fn memtable_bytes(&self) -> usize {
        let bytes = |family| self.db.property_int_value_cf(self.family(family), CUR_SIZE_ACTIVE_MEM_TABLE).ok()?;
        Family::ALL.into_iter().filter_map(bytes).sum::<u64>() as usize
    }

    /// Returns the compaction debt. May block on the database mutex.
    pub fn compaction_debt(&self) -> CompactionDebt {
        let read = || CompactionDebt::read(&self.db, &Family::ALL.map(|family| self.family(family)));
        self.debt.get(self.db.latest_sequence_number(), Instant::now(), read)
    }

    /// Returns the sizes of a column family's files. Blocks on disk I/O if they have changed.
    pub(super) fn file_sizes(&self, family: Family) -> Result<FileSizes, rocksdb::Error> {
        let handle = self.family(family);
        let mut state = self.compaction[family as usize].lock();
        let version = self.db.property_int_value_cf(handle, CURRENT_SUPER_VERSION_NUMBER)?;
        if version.is_none() || version != state.version {
            let number = |name: &str| self.db.property_int_value_cf(handle, name).map(Option::unwrap_or_default);
            let mut sizes = FileSizes {
                blob_files: number("rocksdb.num-blob-files")?,
                blob_bytes: number("rocksdb.live-blob-file-size")?,
                blob_garbage_bytes: number("rocksdb.live-blob-file-garbage-size")?,
                ..FileSizes::default()
            };
            let base_level = number(BASE_LEVEL.as_str())?;
            let mut files = self.db.live_files()?;
            files.retain(|file| file.column_family_name == family.name());
            state.table_counts.update(self.directory(), &files);
            for file in &files {
                sizes.add(file, state.table_counts.get(file).unwrap_or_default(), base_level);
            }

            state.version = version;
            state.sizes = sizes;
            state.live_bytes = None;
            state.is_searched = false;
            if sizes.tombstones == 0 {
                state.dropped_bytes = 0;
            }
        }
        Ok(state.sizes)
    }

    /// Returns the mode that suits the files that [`Self::file_sizes`] last measured, if there is disk space for it.
    pub(super) fn wanted_mode(&self, family: Family, is_reclaiming: bool, options: &StateOptions) -> CompactionMode {
        self.compaction[family as usize].lock().wanted_mode(is_reclaiming, options)
    }

    /// Returns whether a drain would start if the deletions in a column family's memtable were flushed, together with
    /// `buffered` more. May block on the database mutex.
    pub(super) fn would_drain_after_flush(&self, family: Family, buffered: u64) -> Result<bool, rocksdb::Error> {
        let in_memtable = self.db.property_int_value_cf(self.family(family), NUM_DELETES_ACTIVE_MEM_TABLE)?;
        let deletions = buffered + in_memtable.unwrap_or(0);

        let mut sizes = self.file_sizes(family)?;
        sizes.entries += deletions;
        sizes.tombstones += deletions;
        Ok(deletions > 0 && self.compaction[family as usize].lock().drain.would_start(&sizes, Instant::now()))
    }

    /// Returns whether a compaction is running or waiting to run. May block on the database mutex.
    pub(super) fn is_compacting(&self) -> Result<bool, rocksdb::Error> {
        let mut compactions = 0;
        for family in Family::ALL {
            for name in [COMPACTION_PENDING, NUM_RUNNING_COMPACTIONS] {
                compactions += self.db.property_int_value_cf(self.family(family), name)?.unwrap_or(0);
            }
        }
        Ok(compactions > 0)
    }

    /// Estimates how much of the table files that [`Self::file_sizes`] last measured a full compaction would keep. This
    /// can read every file's footer.
    pub(super) fn live_table_bytes(&self, family: Family) -> u64 {
        let mut state = self.compaction[family as usize].lock();
        let table_bytes = state.sizes.table_bytes;
        let estimate = *state.live_bytes.get_or_insert_with(|| {
            let properties = self.db.property_value_cf(self.family(family), AGGREGATED_TABLE_PROPERTIES);
            properties.ok().flatten().and_then(|text| live_bytes(table_bytes, &text)).unwrap_or(table_bytes)
        });
        estimate.saturating_add(state.dropped_bytes)
    }

    /// Drops the table files of a paused column family whose rows have all been deleted. Does nothing if that is not
    /// safe yet, so call it repeatedly. Blocks on disk I/O.
    pub(super) fn drop_dead_files(&self, family: Family) -> Result<(), rocksdb::Error> {
        let handle = self.family(family);
        let mut state = self.compaction[family as usize].lock();
        let is_zero = |name: &PropName| self.db.property_int_value(name).map(|count| count == Some(0));
        // A compaction that started before the pause could move tombstones into the ranges.
        if !state.mode.is_paused
            || state.is_searched
            || state.is_compacting_manually
            || !is_zero(NUM_RUNNING_COMPACTIONS)?
        {
            return Ok(());
        }
        let dead = dead_files::find(&self.db, family, handle)?;
        if !dead.is_empty() {
            // An older view still reads the deleted rows, and so would a restart if the deletions were not flushed.
            if !is_zero(NUM_SNAPSHOTS)? || space::check_flush(self.directory(), self.memtable_bytes()).is_err() {
                return Ok(());
            }
            self.flush()?;
        }
        for file in dead {
            self.db.delete_file_in_range_cf(handle, &file.first_key, &file.last_key)?;
            state.dropped_bytes += file.bytes;
        }
        state.is_searched = true;
        Ok(())
    }

    /// Changes a column family's compaction mode. A running compaction is not affected. Blocks on disk I/O.
    pub(super) fn set_compaction_mode(&self, family: Family, mode: CompactionMode) -> Result<(), rocksdb::Error> {
        self.change_mode(family, &mut self.compaction[family as usize].lock(), mode)
    }

    /// Starts or stops rewriting blob files regardless of how much garbage they hold, and returns the resulting mode.
    /// Blocks on disk I/O.
    pub(super) fn force_blob_collection(&self, is_forced: bool) -> Result<CompactionMode, rocksdb::Error> {
        let mut state = self.compaction[Family::Messages as usize].lock();
        state.forces_blob_collection = is_forced;
        let mode = CompactionMode { collected_blob_files: 0, ..state.mode };
        self.change_mode(Family::Messages, &mut state, mode)?;
        Ok(state.mode)
    }

    fn change_mode(
        &self,
        family: Family,
        state: &mut CompactionState,
        mut mode: CompactionMode,
    ) -> Result<(), rocksdb::Error> {
        if state.forces_blob_collection {
            mode.collected_blob_files = state.sizes.blob_files;
        }
        let is_due = mode.drains_levels && state.mode_set_at.is_none_or(|at| at.elapsed() >= DRAIN_INTERVAL);
        if mode != state.mode || is_due {
            let options = mode.options();
            let options = options.each_ref().map(|(name, value)| (*name, value.as_str()));
            // RocksDB applies the options even if it fails to write them to a file.
            state.mode = mode;
            state.mode_set_at = Some(Instant::now());
            self.db.set_options_cf(self.family(family), &options)?;
        }
        Ok(())
    }

    /// Rewrites every table file with keys from `first` to `last` into the last level. Blocks, and reports no errors.
    /// Returns `false` without doing so if compaction is paused, which RocksDB itself would ignore.
    pub(super) fn compact(&self, family: Family, first: Option<&[u8]>, last: Option<&[u8]>) -> bool {
        let mut state = self.compaction[family as usize].lock();
        if state.mode.is_paused {
            return false;
        }
        state.is_compacting_manually = true;
        drop(state);
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        self.db.compact_range_cf_opt(self.family(family), first, last, &options);
        self.compaction[family as usize].lock().is_compacting_manually = false;
        true
    }

    /// Returns the last key of each table file in the last level.
    pub(super) fn last_level_ends(&self, family: Family) -> Result<BTreeSet<Vec<u8>>, rocksdb::Error> {
        let files = self.db.live_files()?.into_iter().filter(|file| file.column_family_name == family.name());
        Ok(files.filter(|file| file.level == LAST_LEVEL).filter_map(|file| file.end_key).collect())
    }

    /// Returns RocksDB's sequence number of the last write.
    pub(super) fn sequence(&self) -> u64 {
        self.db.latest_sequence_number()
    }

    /// Returns whether a view is open that does not include the write with this sequence number.
    pub(super) fn has_view_before(&self, sequence: u64) -> Result<bool, rocksdb::Error> {
        let oldest = self.db.property_int_value("rocksdb.oldest-snapshot-sequence")?;
        Ok(oldest.is_some_and(|oldest| (1..sequence).contains(&oldest)))
    }

    /// Flushes the database and creates a checkpoint at `path`, which must not exist.
    ///
    /// Immutable files are hard-linked, and the remaining small files are copied. The checkpoint is consistent and
    /// includes all writes made before the call.
    pub fn checkpoint(&self, path: &Path) -> Result<(), rocksdb::Error> {
        Checkpoint::new(&self.db)?.create_checkpoint(path)
    }

    pub fn directory(&self) -> &Path {
        &self.directory.path
    }

    /// Returns the SST and blob files that the database currently uses, excluding unfinished and obsolete files.
    pub fn live_files(&self) -> Result<Vec<PathBuf>, rocksdb::Error> {
        let tables = self.db.live_files()?.into_iter().map(|file| file.name.trim_start_matches('/').to_owned());
        Ok(tables.map(|name| self.directory().join(name)).chain(self.blob_files(|_| true)?).collect())
    }

    /// Returns the blob files in use that hold values to which no table file refers.
    pub(super) fn blob_files_with_garbage(&self) -> Result<BTreeSet<PathBuf>, rocksdb::Error> {
        self.blob_files(|description| !description.contains(" garbage_blob_count: 0 "))
    }

    fn blob_files(&self, is_selected: impl Fn(&str) -> bool) -> Result<BTreeSet<PathBuf>, rocksdb::Error> {
        // The `rocksdb` crate exposes the list of blob files only through this text property.
        let version = self.db.property_value_cf(self.family(Family::Messages), SSTABLES)?.unwrap_or_default();
        let lines = version.lines().filter(|line| is_selected(line));
        let numbers = lines.filter_map(|line| line.strip_prefix("blob_file_number: ")?.split(' ').next());
        Ok(numbers.map(|number| self.directory().join(format!("{number:0>6}.blob"))).collect())
    }

    /// Marks the database's directory for removal when the database is dropped.
    pub fn remove_on_drop(&self) {
        self.directory.set_kept(false);
    }

    fn family(&self, family: Family) -> &ColumnFamily {
        self.db.cf_handle(family.name()).expect("a database opens with all column families or not at all")
    }
}

fn cache_only() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_read_tier(ReadTier::BlockCache);
    options
}

fn descriptors(resources: &StateResources, is_compaction_paused: bool) -> Vec<ColumnFamilyDescriptor> {
    Family::ALL
        .into_iter()
        .map(|family| {
            ColumnFamilyDescriptor::new(family.name(), resources.family_options(family, is_compaction_paused))
        })
        .collect()
}

/// A point-in-time view of all rows.
pub(super) struct View<'a> {
    database: &'a Database,
    snapshot: rocksdb::Snapshot<'a>,
}

impl View<'_> {
    /// Returns the encoded position of the last log entry in the view. It is empty if no entry was applied.
    pub fn applied(&self) -> Result<Bytes, rocksdb::Error> {
        let record = self.snapshot.get_cf(self.database.family(Family::Default), [APPLIED_TAG])?;
        Ok(record.unwrap_or_default().into())
    }

    /// Returns a cursor positioned at the first row of a table. Reads through the cursor do not populate the block
    /// cache.
    pub fn rows(&self, table: Table) -> Rows<'_> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_readahead_size(VIEW_READAHEAD_BYTES);
        options.set_iterate_upper_bound([table as u8 + 1]);
        let family = self.database.family(Family::of(table));
        let mut iterator = self.snapshot.raw_iterator_cf_opt(family, options);
        iterator.seek([table as u8]);
        Rows { iterator }
    }
}

/// A cursor over rows of one table.
pub(super) struct Rows<'a> {
    iterator: DBRawIterator<'a>,
}

impl Rows<'_> {
    /// Returns the key and value at the cursor. Returns `None` if the cursor is past the last row or an error occurred.
    pub fn current(&self) -> Option<(&[u8], &[u8])> {
        let (key, value) = self.iterator.item()?;
        Some((key.get(1..)?, value))
    }

    pub fn advance(&mut self) {
        self.iterator.next();
    }

    /// Returns the error that ended the iteration, if any.
    pub fn status(&self) -> Result<(), rocksdb::Error> {
        self.iterator.status()
    }
}
