//! RocksDB options, and the resources shared by all databases on a node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ChecksumType, DBCompressionType, Env, InfoLogger, LogLevel,
    LruCacheOptions, Options, WriteBufferManager,
};

use super::column_family::Family;
use super::compaction_debt::{LEVEL0_COMPACTION_FILES, LEVEL0_SLOWDOWN_FILES, LEVEL0_STOP_FILES};
use super::writer::Writer;
use crate::corruption::CorruptionSignal;

/// The block size for memtable allocations. Even a nearly empty block counts fully toward memory usage. With RocksDB's
/// default of 1 MiB, 1,000 nearly empty Raft groups would use 3 GiB.
const MEMTABLE_BLOCK_BYTES: usize = 32 << 10;

/// The number of block cache shards that is enough to limit contention between threads.
const CACHE_SHARDS_MAX: usize = 16;
/// The minimum capacity of a shard. Memtables reserve their memory in pieces of 256 KiB, each in an arbitrary shard. A
/// few pieces would fill a small shard, which would then evict every block as soon as it has been read.
const CACHE_SHARD_BYTES_MIN: usize = 8 << 20;

/// The minimum number of base levels that should fit on the disk. See [`StateOptions::on_disk`].
const BASE_LEVELS_PER_DISK: u64 = 32;
/// The minimum size of the base level. Level 0 is larger than this in any case, because commits are written in batches.
const BASE_LEVEL_BYTES_MIN: u64 = 64 << 20;

/// Options for a node's state stores.
#[derive(Debug, Clone)]
pub struct StateOptions {
    /// The total memory limit for all groups, in bytes. It covers memtables, the block cache, and index and filter
    /// blocks. Memtables may use up to half of the limit.
    pub memory_bytes: usize,
    /// The maximum number of files that one group's database keeps open.
    pub open_files_max: i32,
    /// The budget for open files, shared by all databases.
    ///
    /// RocksDB cannot enforce a limit across databases, so each database gets a fixed limit when it is opened. That
    /// limit is capped at this budget divided by the number of open databases, subject to a minimum of 20.
    pub shared_open_files: i32,
    /// The maximum number of concurrent flushes and compactions across all groups.
    pub background_jobs: i32,
    /// The size threshold for storing a message in a blob file. Blobs are not rewritten when their keys are compacted.
    pub blob_bytes_min: u64,
    /// The target size of the level into which the messages in level 0 are compacted. The sizes of memtables, files and
    /// compactions are proportional to it.
    pub base_level_bytes: u64,
    /// Whether compaction is enabled. Deterministic simulations disable it, so that files change only through flushes,
    /// at reproducible points.
    pub compacts: bool,
    /// The newest format that a state store or snapshot may have.
    pub newest_format: u32,
    /// The signal to notify when a read or write detects corruption.
    pub corruption: CorruptionSignal,
}

impl Default for StateOptions {
    fn default() -> Self {
        StateOptions {
            memory_bytes: 256 << 20,
            open_files_max: 512,
            shared_open_files: 8192,
            background_jobs: 2,
            blob_bytes_min: 4 << 10,
            base_level_bytes: 512 << 20,
            compacts: true,
            newest_format: dwell_machine::COMMAND_FORMAT,
            corruption: CorruptionSignal::default(),
        }
    }
}

impl StateOptions {
    /// Makes compactions smaller on a small disk, so that the space reserved for them is a small part of `disk_bytes`.
    pub fn on_disk(self, disk_bytes: u64) -> Self {
        let fitting = (disk_bytes / BASE_LEVELS_PER_DISK).max(BASE_LEVEL_BYTES_MIN);
        Self { base_level_bytes: self.base_level_bytes.min(fitting), ..self }
    }

    fn cache_shards(&self) -> usize {
        (self.memory_bytes / CACHE_SHARD_BYTES_MIN).clamp(1, CACHE_SHARDS_MAX)
    }

    fn table_file_bytes(&self) -> u64 {
        self.base_level_bytes / 16
    }

    /// Returns the size of a blob file, and of the memtable for messages.
    pub(super) fn blob_file_bytes(&self) -> u64 {
        self.base_level_bytes / 8
    }

    /// Returns the maximum input size of a compaction that does not start at level 0. The factor is RocksDB's default.
    pub(super) fn compaction_bytes_max(&self) -> u64 {
        25 * self.table_file_bytes()
    }

    /// Returns the number of compactions that can run at once. RocksDB uses its other background jobs for flushes.
    pub(super) fn compactions_max(&self) -> usize {
        (self.background_jobs - (self.background_jobs / 4).max(1)).max(1) as usize
    }

    /// Returns the size at which a group's commit buffer is written to its database.
    ///
    /// A message that is consumed while still buffered is never written to the database, so a larger buffer saves
    /// writes. 16 MiB holds thousands of small in-flight messages, or hundreds of large ones. The buffer is small
    /// relative to the memtables, so that writing one buffer does not exceed the memtable limit.
    fn unwritten_bytes_max(&self) -> usize {
        (self.memory_bytes / 16).min(16 << 20)
    }
}

/// The memory used by all databases on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateMemory {
    /// Bytes in the block cache: data, index and filter blocks, plus the reservation for memtables.
    pub block_cache_bytes: usize,
    /// Bytes in memtables.
    pub memtable_bytes: usize,
    /// Bytes of committed rows that have not been written to the databases yet.
    pub unwritten_bytes: usize,
}

/// The resources shared by all databases on a node. Sharing them keeps the databases within a single memory limit.
#[derive(Clone)]
pub struct StateResources {
    options: StateOptions,
    cache: Cache,
    write_buffers: WriteBufferManager,
    env: Env,
    writer: Arc<Writer>,
    snapshots_installed: Arc<AtomicU64>,
}

impl StateResources {
    /// Creates the shared block cache, write buffer manager and background writer.
    pub fn new(options: StateOptions) -> Result<StateResources, rocksdb::Error> {
        let mut cache_options = LruCacheOptions::default();
        cache_options.set_capacity(options.memory_bytes);
        cache_options.set_num_shard_bits(options.cache_shards().ilog2() as i32);
        let cache = Cache::new_lru_cache_opts(&cache_options);
        // Memtables count against the block cache capacity, so total memory use stays bounded. When the limit is
        // reached, memtables are flushed early but writes are not stalled. A write stall would block all Raft groups
        // from applying log entries.
        let write_buffers =
            WriteBufferManager::new_write_buffer_manager_with_cache(options.memory_bytes / 2, false, cache.clone());
        let writer = Writer::new(options.unwritten_bytes_max(), write_buffers.clone());
        Ok(StateResources {
            options,
            cache,
            write_buffers,
            env: Env::new()?,
            writer: Arc::new(writer),
            snapshots_installed: Arc::default(),
        })
    }

    /// Returns a clone that shares these resources but reports corrupt files to the given signal.
    pub fn reporting_to(&self, corruption: CorruptionSignal) -> StateResources {
        StateResources { options: StateOptions { corruption, ..self.options.clone() }, ..self.clone() }
    }

    /// Returns the current memory usage.
    pub fn memory(&self) -> StateMemory {
        StateMemory {
            block_cache_bytes: self.cache.get_usage(),
            memtable_bytes: self.write_buffers.get_usage(),
            unwritten_bytes: self.writer.unwritten_bytes().load(Ordering::Relaxed),
        }
    }

    /// Returns an upper bound on the disk space needed to flush all databases. It is zero if compaction is disabled,
    /// because memory usage is not reproducible.
    pub fn unflushed_bytes(&self) -> u64 {
        let StateMemory { memtable_bytes, unwritten_bytes, .. } = self.memory();
        if self.options.compacts { (memtable_bytes + unwritten_bytes) as u64 } else { 0 }
    }

    /// Returns how often a snapshot has replaced one of the databases.
    pub fn snapshots_installed(&self) -> u64 {
        self.snapshots_installed.load(Ordering::Relaxed)
    }

    pub(super) fn count_installation(&self) {
        self.snapshots_installed.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn options(&self) -> &StateOptions {
        &self.options
    }

    /// See [`StateOptions::unwritten_bytes_max`].
    pub(super) fn unwritten_bytes_max(&self) -> usize {
        self.options.unwritten_bytes_max()
    }

    /// Returns the background writer shared by all groups.
    pub(super) fn writer(&self) -> &Writer {
        &self.writer
    }

    /// Returns the signal used to report corruption.
    pub fn corruption(&self) -> &CorruptionSignal {
        &self.options.corruption
    }

    /// See [`StateOptions::newest_format`].
    pub fn newest_format(&self) -> u32 {
        self.options.newest_format
    }

    /// See [`StateOptions::compacts`].
    pub(super) fn compacts(&self) -> bool {
        self.options.compacts
    }

    /// Returns the RocksDB options for a database.
    pub(super) fn database_options(&self) -> Options {
        let mut options = Options::default();
        options.set_env(&self.env);
        options.set_write_buffer_manager(&self.write_buffers);
        options.create_missing_column_families(true);
        // The data, its indexes and the applied log position are spread across several column families. There is no
        // write-ahead log, so the column families must be flushed atomically to be consistent after a crash.
        options.set_atomic_flush(true);
        options.set_paranoid_checks(true);
        options.set_max_background_jobs(self.options.background_jobs);
        options.set_max_open_files(self.open_files_max());
        // Reduce the fixed overhead of each database, because even idle groups incur it. By default, RocksDB starts 15
        // threads per column family when it opens a database, creates 64 cache shards for a handful of files, and
        // preallocates 4 MiB for a manifest that only needs a few KiB.
        options.set_max_file_opening_threads(1);
        options.set_table_cache_num_shard_bits(2);
        options.set_manifest_preallocation_size(16 << 10);
        // RocksDB keeps a buffer of this size for its manifest, and another for its write-ahead log, even though that
        // log is unused.
        options.set_writable_file_max_buffer_size(32 << 10);
        // Each group's database has a single writer thread, so support for concurrent writes would only add overhead.
        options.set_allow_concurrent_memtable_write(false);
        options.set_enable_write_thread_adaptive_yield(false);
        // Sync files incrementally as they are written, because one large sync at the end would delay the Raft log's
        // fsync.
        options.set_bytes_per_sync(1 << 20);
        // Delete obsolete files on a background thread, so that the last reader to release a file does not block on the
        // deletion.
        options.set_avoid_unnecessary_blocking_io(true);
        // Let the kernel read ahead, because a backlog is consumed in key order.
        options.set_advise_random_on_open(false);
        options.set_skip_stats_update_on_db_open(true);
        options.set_stats_dump_period_sec(0);
        options.set_stats_persist_period_sec(0);
        // Send RocksDB's messages to the node's log instead of keeping a log file open for every group.
        options.set_log_level(LogLevel::Warn);
        options.set_info_logger(InfoLogger::new_callback_logger(LogLevel::Warn, log));
        options
    }

    /// Returns the open file limit for the next database to be opened.
    fn open_files_max(&self) -> i32 {
        let databases = i32::try_from(self.writer.members_count() + 1).unwrap_or(i32::MAX);
        self.options.open_files_max.min(self.options.shared_open_files / databases)
    }

    /// Returns the RocksDB options for a column family.
    pub(super) fn family_options(&self, family: Family, is_compaction_paused: bool) -> Options {
        let mut options = Options::default();
        // Use large memtables, because a value that is deleted while still in a memtable never reaches the disk.
        // Several memtables may be waiting for a flush, but the write buffer manager limits their total size.
        let memtable_bytes = if family == Family::Messages { self.options.blob_file_bytes() } else { 32 << 20 };
        options.set_write_buffer_size(memtable_bytes as usize);
        options.set_max_write_buffer_number(4);
        options.set_arena_block_size(MEMTABLE_BLOCK_BYTES);
        options.set_disable_auto_compactions(is_compaction_paused || !self.options.compacts);
        options.set_target_file_size_base(self.options.table_file_bytes());
        options.set_max_compaction_bytes(self.options.compaction_bytes_max());
        // Keys that arrive in random order make every compaction of level 0 rewrite the whole base level, so the two
        // should be of similar size. All column families are flushed together, which leaves small rows in small files.
        options.set_max_bytes_for_level_base(match family {
            Family::Messages => self.options.base_level_bytes,
            Family::Index => 32 << 20,
            Family::Default => 16 << 20,
        });
        options.set_level_zero_file_num_compaction_trigger(LEVEL0_COMPACTION_FILES);
        options.set_level_zero_slowdown_writes_trigger(LEVEL0_SLOWDOWN_FILES);
        options.set_level_zero_stop_writes_trigger(LEVEL0_STOP_FILES);
        // LZ4 is fast enough for a two-core node, and shrinks keys with common prefixes to a third of their size.
        options.set_compression_type(DBCompressionType::Lz4);
        // Lookups of messages and index entries are mostly for keys that exist. The last level, which holds 90% of the
        // data, therefore needs no Bloom filter.
        options.set_optimize_filters_for_hits(family != Family::Default);
        if family == Family::Messages {
            self.set_blob_options(&mut options);
        }
        options.set_block_based_table_factory(&self.block_options(family));
        options
    }

    fn set_blob_options(&self, options: &mut Options) {
        // Without blob files, compaction rewrites a long-lived message at every level. In measurements, blob files
        // reduced write amplification for messages of 1 KiB or more.
        options.set_enable_blob_files(true);
        options.set_min_blob_size(self.options.blob_bytes_min);
        options.set_blob_file_size(self.options.blob_file_bytes());
        options.set_blob_compression_type(DBCompressionType::Lz4);
        // Messages are deleted roughly in arrival order, so the oldest blob files usually end up with no live data.
        // `CompactionPlan` enables garbage collection when they do not.
        options.set_enable_blob_gc(false);
    }

    fn block_options(&self, family: Family) -> BlockBasedOptions {
        let mut options = BlockBasedOptions::default();
        options.set_block_cache(&self.cache);
        // Cache index and filter blocks so that they count toward the memory limit. Give them high priority so that
        // data blocks are evicted first.
        options.set_cache_index_and_filter_blocks(true);
        options.set_cache_index_and_filter_blocks_with_high_priority(true);
        options.set_pin_l0_filter_and_index_blocks_in_cache(true);
        // Split indexes and filters into partitions of a few KiB. Without partitioning, they are read as single blocks
        // of several megabytes per file. If those blocks did not fit in the cache, every lookup would have to reread
        // them.
        options.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        options.set_pin_top_level_index_and_filter(true);
        // The file parser in `crate::verify` relies on the next three settings. It also assumes LZ4 compression and
        // partitioned indexes and filters.
        options.set_format_version(6);
        options.set_checksum_type(ChecksumType::XXH3);
        options.set_index_block_restart_interval(1);
        options.set_block_size(if family == Family::Messages { 16 << 10 } else { 8 << 10 });
        options.set_bloom_filter(10.0, false);
        options.set_partition_filters(true);
        options.set_optimize_filters_for_memory(true);
        options
    }
}

/// Logs a message from RocksDB at one level below its original severity. The level is lowered because RocksDB warns
/// about every throttled write, and real failures are already reported by the code that calls RocksDB.
fn log(level: LogLevel, message: &str) {
    match level {
        LogLevel::Error | LogLevel::Fatal => tracing::warn!("RocksDB: {message}"),
        LogLevel::Warn => tracing::info!("RocksDB: {message}"),
        // Ignore these log levels, because RocksDB uses them to dump all its options whenever a database is opened.
        LogLevel::Debug | LogLevel::Info | LogLevel::Header => {}
    }
}
