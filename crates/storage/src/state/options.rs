//! How RocksDB is set up, and what the databases of a node share.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ChecksumType, DBCompressionType, Env, InfoLogger, LogLevel,
    LruCacheOptions, Options, WriteBufferManager,
};

use super::family::Family;
use super::writer::Writer;
use crate::damage::DamageSignal;

/// Memtables grow by this. Whole blocks count as memory in use, and RocksDB's 1 MiB would be 3 GiB for a thousand groups that
/// have written a few rows.
const MEMTABLE_BLOCK_BYTES: usize = 32 << 10;

/// Settings of a node's state storage.
#[derive(Debug, Clone)]
pub struct StateOptions {
    /// Most memory that memtables, block cache, index and filter blocks take together, over all groups, in
    /// bytes. Half of it may be memtables.
    pub memory_bytes: usize,
    /// Most files that the database of one group keeps open.
    pub open_files_max: i32,
    /// Files for the databases of all groups. RocksDB has no limit over several, so a database gets at most its share of these
    /// among those that are open by then, and keeps it. None gets fewer than 20.
    pub shared_open_files: i32,
    /// Most flushes and compactions at a time, over all groups.
    pub background_jobs: i32,
    /// Messages from this size on go to blob files, where a compaction of their keys leaves them alone.
    pub blob_bytes_min: u64,
    /// Whether files are merged in the background. Without, nothing but flushes changes them, at moments that follow
    /// from what is asked for: for a simulation that is to be repeated.
    pub compacts: bool,
    /// Told of damage that a read or a write meets.
    pub damage: DamageSignal,
}

impl Default for StateOptions {
    fn default() -> Self {
        StateOptions {
            memory_bytes: 256 << 20,
            open_files_max: 512,
            shared_open_files: 8192,
            background_jobs: 2,
            blob_bytes_min: 4 << 10,
            compacts: true,
            damage: DamageSignal::default(),
        }
    }
}

impl StateOptions {
    /// How much of what is committed may wait in memory, for each group, before it is written to its database. The more,
    /// the longer a message may wait for its consumer without costing a write: 16 MiB hold what is under way with thousands
    /// of small messages in flight, or hundreds of large ones. Small beside the memtables that it goes to, so that these keep to their bound.
    fn unwritten_bytes_max(&self) -> usize {
        (self.memory_bytes / 16).min(16 << 20)
    }
}

/// Memory in use by all databases of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateMemory {
    /// In the block cache: data, index and filter blocks, and what is reserved there for the memtables.
    pub block_cache_bytes: usize,
    /// In memtables.
    pub memtable_bytes: usize,
    /// In rows that are committed, and that the databases do not have yet.
    pub unwritten_bytes: usize,
}

/// What the databases of all groups of a node share, so that their memory is bounded together.
#[derive(Clone)]
pub struct StateResources {
    options: StateOptions,
    cache: Cache,
    write_buffers: WriteBufferManager,
    env: Env,
    writer: Arc<Writer>,
}

impl StateResources {
    /// Sets up what is shared.
    pub fn new(options: StateOptions) -> Result<StateResources, rocksdb::Error> {
        let mut cache_options = LruCacheOptions::default();
        cache_options.set_capacity(options.memory_bytes);
        // 16 shards: enough for the threads of a node, and each large enough for the blocks of a big message.
        cache_options.set_num_shard_bits(4);
        let cache = Cache::new_lru_cache_opts(&cache_options);
        // Memtables are charged to the cache: the more of them, the fewer blocks, and the sum stays. Writers are
        // not stalled at the limit (a stall would hold up the apply of every group): it only hastens flushes.
        let write_buffers =
            WriteBufferManager::new_write_buffer_manager_with_cache(options.memory_bytes / 2, false, cache.clone());
        let writer = Writer::new(options.unwritten_bytes_max(), write_buffers.clone());
        Ok(StateResources { options, cache, write_buffers, env: Env::new()?, writer: Arc::new(writer) })
    }

    /// The same, for a state whose damage is to be reported there.
    pub fn reporting_to(&self, damage: DamageSignal) -> StateResources {
        StateResources { options: StateOptions { damage, ..self.options.clone() }, ..self.clone() }
    }

    /// Memory in use now.
    pub fn memory(&self) -> StateMemory {
        StateMemory {
            block_cache_bytes: self.cache.get_usage(),
            memtable_bytes: self.write_buffers.get_usage(),
            unwritten_bytes: self.writer.unwritten_bytes().load(Ordering::Relaxed),
        }
    }

    /// See [`StateOptions::unwritten_bytes_max`].
    pub(super) fn unwritten_bytes_max(&self) -> usize {
        self.options.unwritten_bytes_max()
    }

    /// What writes the rows of all groups.
    pub(super) fn writer(&self) -> &Writer {
        &self.writer
    }

    /// Where damage is reported.
    pub fn damage(&self) -> &DamageSignal {
        &self.options.damage
    }

    /// See [`StateOptions::compacts`].
    pub(super) fn compacts(&self) -> bool {
        self.options.compacts
    }

    /// Options of a database.
    pub(super) fn database_options(&self) -> Options {
        let mut options = Options::default();
        options.set_env(&self.env);
        options.set_write_buffer_manager(&self.write_buffers);
        options.create_missing_column_families(true);
        // The rows, their indexes and the applied record are in several column families and not in a write-ahead
        // log, so a flush must take all of them at the same position.
        options.set_atomic_flush(true);
        options.set_paranoid_checks(true);
        options.set_max_background_jobs(self.options.background_jobs);
        options.set_max_open_files(self.open_files_max());
        // What follows is paid by every group, idle or not. Otherwise: 15 threads for each family at every start, 64 shards for a
        // handful of files, 4 MiB of disk for a manifest of some KiB.
        options.set_max_file_opening_threads(1);
        options.set_table_cache_num_shard_bits(2);
        options.set_manifest_preallocation_size(16 << 10);
        // The manifest and the write-ahead log, which is not used, have such a buffer each for as long as they are open.
        options.set_writable_file_max_buffer_size(32 << 10);
        // Only one thread writes a group's state: what makes concurrent writers fast costs a lone one.
        options.set_allow_concurrent_memtable_write(false);
        options.set_enable_write_thread_adaptive_yield(false);
        // Files are written back as they grow, not in one burst at their end that the log's fsync must wait for.
        options.set_bytes_per_sync(1 << 20);
        // Obsolete files are deleted in the background, not by the reader that held them last.
        options.set_avoid_unnecessary_blocking_io(true);
        options.set_skip_stats_update_on_db_open(true);
        options.set_stats_dump_period_sec(0);
        options.set_stats_persist_period_sec(0);
        // Into the node's log, and not into an open file for each group.
        options.set_log_level(LogLevel::Warn);
        options.set_info_logger(InfoLogger::new_callback_logger(LogLevel::Warn, log));
        options
    }

    /// Of a database that is opened now.
    fn open_files_max(&self) -> i32 {
        let databases = i32::try_from(self.writer.members_count() + 1).unwrap_or(i32::MAX);
        self.options.open_files_max.min(self.options.shared_open_files / databases)
    }

    /// Options of a column family.
    pub(super) fn family_options(&self, family: Family) -> Options {
        let mut options = Options::default();
        // A row that is deleted while it is still in a memtable never reaches the disk, so memtables are large.
        // Several may wait: the write buffer manager bounds the sum.
        options.set_write_buffer_size(if family == Family::Messages { 64 << 20 } else { 32 << 20 });
        options.set_max_write_buffer_number(4);
        options.set_arena_block_size(MEMTABLE_BLOCK_BYTES);
        options.set_disable_auto_compactions(!self.options.compacts);
        options.set_target_file_size_base(32 << 20);
        options.set_max_bytes_for_level_base(128 << 20);
        // Cheap enough for two cores, and keys with common beginnings shrink to a third.
        options.set_compression_type(DBCompressionType::Lz4);
        // Consumed rows leave tombstones that every later scan and get must step over. A file in which every
        // second of 8192 rows in a line is one is compacted soon, and not only when its level is full.
        options.add_compact_on_deletion_collector_factory(8192, 4096, 0.5);
        if family == Family::Messages {
            self.set_blob_options(&mut options);
        }
        options.set_block_based_table_factory(&self.block_options(family));
        options
    }

    fn set_blob_options(&self, options: &mut Options) {
        // Measured: without blob files a standing message of 1 KiB and more is written again by each level.
        options.set_enable_blob_files(true);
        options.set_min_blob_size(self.options.blob_bytes_min);
        options.set_blob_file_size(64 << 20);
        options.set_blob_compression_type(DBCompressionType::Lz4);
        // Messages die about in the order of their arrival, so the oldest blob files become garbage as a whole.
        // What lives on in the older half is moved once half of that is garbage.
        options.set_enable_blob_gc(true);
        options.set_blob_gc_age_cutoff(0.5);
        options.set_blob_gc_force_threshold(0.5);
        // A message is only read if it was stored, so the last level, nine tenths of the data, needs no filter.
        options.set_optimize_filters_for_hits(true);
    }

    fn block_options(&self, family: Family) -> BlockBasedOptions {
        let mut options = BlockBasedOptions::default();
        options.set_block_cache(&self.cache);
        // In the cache, so that they count; before data blocks, so that they stay.
        options.set_cache_index_and_filter_blocks(true);
        options.set_cache_index_and_filter_blocks_with_high_priority(true);
        options.set_pin_l0_filter_and_index_blocks_in_cache(true);
        // In parts of some KiB. Whole, those of one file take megabytes, which would be read for each row once they do not all fit.
        options.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        options.set_pin_top_level_index_and_filter(true);
        // `crate::verify` parses the files: it depends on these three settings, on the partitioning, and on LZ4.
        options.set_format_version(6);
        options.set_checksum_type(ChecksumType::XXH3);
        options.set_index_block_restart_interval(1);
        options.set_block_size(if family == Family::Messages { 16 << 10 } else { 8 << 10 });
        // Indexes are scanned; a filter would help none of their reads but the rare repeated publish.
        if family != Family::Index {
            options.set_bloom_filter(10.0, false);
            options.set_partition_filters(true);
            options.set_optimize_filters_for_memory(true);
        }
        options
    }
}

/// One level lower than RocksDB has it: it warns of every write that it slows down, and what fails is reported by who called.
fn log(level: LogLevel, message: &str) {
    match level {
        LogLevel::Error | LogLevel::Fatal => tracing::warn!("RocksDB: {message}"),
        LogLevel::Warn => tracing::info!("RocksDB: {message}"),
        // All options, at every start.
        LogLevel::Debug | LogLevel::Info | LogLevel::Header => {}
    }
}
