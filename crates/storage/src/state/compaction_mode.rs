//! The compaction settings of a column family that change at run time.

use std::time::Instant;

use super::compaction_debt::LEVEL0_COMPACTION_FILES;
use super::drain::Drain;
use super::file_sizes::{FileSizes, TableCounts};
use super::options::StateOptions;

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

/// A column family's current mode, and its cached measurements.
#[derive(Debug, Default)]
pub(super) struct CompactionState {
    pub mode: CompactionMode,
    pub mode_set_at: Option<Instant>,
    pub drain: Drain,
    /// Whether an erasure needs blob files to be collected in every mode.
    pub forces_blob_collection: bool,
    /// Whether an erasure is compacting a range. It continues despite a pause, and RocksDB does not count it as running
    /// between two levels.
    pub is_compacting_manually: bool,
    /// RocksDB's number for the set of files that the measurements describe.
    pub version: Option<u64>,
    pub sizes: FileSizes,
    pub table_counts: TableCounts,
    /// See [`live_bytes`](super::file_sizes::live_bytes). `None` until it is needed.
    pub live_bytes: Option<u64>,
    /// Whether these files were already searched for ones that can be dropped.
    pub is_searched: bool,
    /// The size of the dropped files whose tombstones may remain. `live_bytes` would subtract their rows again.
    pub dropped_bytes: u64,
}

impl CompactionState {
    /// Returns the mode to use if there is enough disk space for it.
    pub fn wanted_mode(&mut self, is_reclaiming: bool, options: &StateOptions) -> CompactionMode {
        let sizes = &self.sizes;
        let is_draining = self.drain.update(sizes, Instant::now());
        let has_space_to_reclaim = sizes.has_tombstone_share(RECLAIM_DIVISOR) || sizes.may_free_blobs();
        let garbage_bytes_max = match is_reclaiming {
            true => sizes.blob_bytes / RECLAIM_DIVISOR,
            false => (sizes.blob_bytes / BLOB_GARBAGE_DIVISOR).max(options.blob_file_bytes()),
        };

        CompactionMode {
            is_paused: false,
            drains_levels: is_draining || is_reclaiming && has_space_to_reclaim,
            collected_blob_files: if sizes.blob_garbage_bytes > garbage_bytes_max { sizes.blob_files } else { 0 },
        }
    }
}
