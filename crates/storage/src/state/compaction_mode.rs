//! The compaction settings of a column family that change at run time, and the measurements that determine them.

use std::time::Instant;

use rocksdb::LiveFile;

use super::compaction_debt::LEVEL0_COMPACTION_FILES;
use super::options::StateOptions;

/// RocksDB's last level, which holds most of the data.
pub(super) const LAST_LEVEL: i32 = 6;
/// RocksDB's default for the age at which a file is compacted into the next level.
const TTL_SECONDS_DEFAULT: u64 = 30 * 24 * 60 * 60;
/// While space is being reclaimed, garbage is removed once it is `1 / RECLAIM_DIVISOR` of the data.
const RECLAIM_DIVISOR: u64 = 32;
/// At other times, blob files are rewritten once garbage is `1 / BLOB_GARBAGE_DIVISOR` of their size.
const BLOB_GARBAGE_DIVISOR: u64 = 4;

/// The background compaction settings of a column family.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct CompactionMode {
    /// Whether no compaction may start.
    pub is_paused: bool,
    /// Whether all files are compacted down to the last level, where tombstones meet the rows that they delete.
    pub drains_levels: bool,
    /// The number of blob files if they are being garbage-collected, and otherwise 0.
    pub collected_blob_files: u64,
}

impl CompactionMode {
    /// Returns the RocksDB options that select this mode.
    ///
    /// Unlike a manual compaction, these options work through a series of ordinary background compactions. Each has a
    /// bounded size, and the series can be paused between any two.
    pub fn options(self) -> [(&'static str, String); 6] {
        // Select only the oldest blob file. Its live blobs move to a new file, so every file has its turn.
        let age_cutoff = (1.5 / self.collected_blob_files.max(1) as f64).min(1.0);
        // The age limit does not apply to the last level that has files, which can be level 0.
        let level0_files = if self.drains_levels { 1 } else { LEVEL0_COMPACTION_FILES };
        [
            ("disable_auto_compactions", self.is_paused.to_string()),
            ("ttl", if self.drains_levels { 1 } else { TTL_SECONDS_DEFAULT }.to_string()),
            ("level0_file_num_compaction_trigger", level0_files.to_string()),
            ("enable_blob_garbage_collection", (self.collected_blob_files > 0).to_string()),
            ("blob_garbage_collection_age_cutoff", age_cutoff.to_string()),
            ("blob_garbage_collection_force_threshold", "0".to_owned()),
        ]
    }
}

/// The sizes of a column family's files.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FileSizes {
    pub table_bytes: u64,
    /// The size of level 0 and of the base level, which one compaction can rewrite together.
    pub top_bytes: u64,
    pub entries: u64,
    /// The tombstones above the last level.
    pub tombstones: u64,
    /// Whether a file above the last level has unknown statistics. RocksDB loads them for only some files.
    pub may_hide_tombstones: bool,
    pub blob_files: u64,
    pub blob_bytes: u64,
    pub blob_garbage_bytes: u64,
}

impl FileSizes {
    /// Adds a table file. `base_level` is the level into which level 0 is compacted.
    pub fn add(&mut self, file: &LiveFile, base_level: u64) {
        self.table_bytes += file.size as u64;
        self.entries += file.num_entries;
        if file.level as u64 <= base_level {
            self.top_bytes += file.size as u64;
        }
        if file.level < LAST_LEVEL {
            self.tombstones += file.num_deletions;
            self.may_hide_tombstones |= file.num_entries == 0;
        }
    }

    /// Returns an upper bound on the table files that the running compactions write before they free their inputs.
    pub fn table_output_bytes(&self, options: &StateOptions) -> u64 {
        self.table_bytes.min(self.top_bytes + options.compaction_bytes_max())
    }

    /// Returns an upper bound on the blobs that garbage collection copies before it frees a file. A file can exceed its
    /// target size by a whole message.
    pub fn blob_output_bytes(&self, options: &StateOptions) -> u64 {
        self.live_blob_bytes().min(2 * options.blob_file_bytes())
    }

    /// Returns the mode to use if there is enough disk space for it.
    pub fn wanted_mode(&self, is_reclaiming: bool, options: &StateOptions) -> CompactionMode {
        // One tombstone can free a blob of any size, so few suffice if the tables are cheap to rewrite in comparison.
        let is_worth_draining = self.tombstones > 0
            && (self.tombstones * RECLAIM_DIVISOR >= self.entries || self.live_blob_bytes() >= self.table_bytes);
        let garbage_bytes_max = match is_reclaiming {
            true => self.blob_bytes / RECLAIM_DIVISOR,
            false => (self.blob_bytes / BLOB_GARBAGE_DIVISOR).max(options.blob_file_bytes()),
        };
        CompactionMode {
            is_paused: false,
            drains_levels: is_reclaiming && (is_worth_draining || self.may_hide_tombstones),
            collected_blob_files: if self.blob_garbage_bytes > garbage_bytes_max { self.blob_files } else { 0 },
        }
    }

    fn live_blob_bytes(&self) -> u64 {
        self.blob_bytes.saturating_sub(self.blob_garbage_bytes)
    }
}

/// A column family's current mode, and its cached measurements.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct CompactionState {
    pub mode: CompactionMode,
    pub mode_set_at: Option<Instant>,
    /// Whether an erasure needs blob files to be collected in every mode.
    pub forces_blob_collection: bool,
    /// Whether an erasure is compacting a range. It continues despite a pause, and RocksDB does not count it as running
    /// between two levels.
    pub is_compacting_manually: bool,
    /// RocksDB's number for the set of files that the measurements describe.
    pub version: Option<u64>,
    pub sizes: FileSizes,
    /// See [`live_bytes`]. `None` until it is needed.
    pub live_bytes: Option<u64>,
    /// Whether these files were already searched for ones that can be dropped.
    pub is_searched: bool,
    /// The size of the dropped files whose tombstones may remain. [`live_bytes`] would subtract their rows again.
    pub dropped_bytes: u64,
}

/// Estimates the size that tables of `table_bytes` would have after a full compaction, from the text of RocksDB's
/// aggregated table properties. Assumes that deleted rows are as large as the others.
pub(super) fn live_bytes(table_bytes: u64, properties: &str) -> Option<u64> {
    let count = |name: &str| properties.split("; ").find_map(|it| it.strip_prefix(name)?.parse::<u128>().ok());
    let (entries, tombstones) = (count("# entries=")?, count("# deletions=")?);
    let rows = entries.checked_sub(tombstones)?;
    u64::try_from((u128::from(table_bytes) * rows.saturating_sub(tombstones)).checked_div(rows)?).ok()
}
