//! The measurements of a column family's files, from which its compaction is planned.

use std::collections::BTreeMap;
use std::path::Path;

use rocksdb::LiveFile;

use super::options::StateOptions;
use crate::verify::{EntryCounts, read_entry_counts};

/// RocksDB's last level, which holds most of the data.
pub(super) const LAST_LEVEL: i32 = 6;

/// The sizes of a column family's files.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FileSizes {
    pub table_bytes: u64,
    /// The size of level 0 and of the base level, which one compaction can rewrite together.
    pub top_bytes: u64,
    pub entries: u64,
    /// The tombstones above the last level.
    pub tombstones: u64,
    pub blob_files: u64,
    pub blob_bytes: u64,
    pub blob_garbage_bytes: u64,
}

impl FileSizes {
    /// Adds a table file. `base_level` is the level into which level 0 is compacted.
    pub fn add(&mut self, file: &LiveFile, counts: EntryCounts, base_level: u64) {
        self.table_bytes += file.size as u64;
        self.entries += counts.entries;
        if file.level as u64 <= base_level {
            self.top_bytes += file.size as u64;
        }
        if file.level < LAST_LEVEL {
            self.tombstones += counts.tombstones;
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

    pub fn live_blob_bytes(&self) -> u64 {
        self.blob_bytes.saturating_sub(self.blob_garbage_bytes)
    }

    /// Returns whether at least `1 / divisor` of the entries are tombstones.
    pub fn has_tombstone_share(&self, divisor: u64) -> bool {
        self.tombstones > 0 && self.tombstones * divisor >= self.entries
    }

    /// Returns whether even a few tombstones could free more than it costs to rewrite the tables, because one tombstone
    /// can free a blob of any size.
    pub fn may_free_blobs(&self) -> bool {
        self.tombstones > 0 && self.live_blob_bytes() >= self.table_bytes
    }
}

/// The entry counts of a column family's table files, by file name.
///
/// RocksDB loads these counts for only some of its files, and its aggregated table properties block the database while
/// they are read. They are therefore read from the files, once for each.
#[derive(Debug, Default)]
pub(super) struct TableCounts(BTreeMap<String, EntryCounts>);

impl TableCounts {
    /// Replaces the files with `files`, which are in `directory`. Blocks on disk I/O.
    pub fn update(&mut self, directory: &Path, files: &[LiveFile]) {
        let previous = std::mem::take(&mut self.0);
        for file in files {
            // A compaction may have deleted the file by now. If it is corrupt, the scrubber reports that.
            let read = || read_entry_counts(&directory.join(file.name.trim_start_matches('/'))).ok();
            self.0.extend(previous.get(&file.name).copied().or_else(read).map(|counts| (file.name.clone(), counts)));
        }
    }

    /// Returns the counts of a file, or `None` if they could not be read.
    pub fn get(&self, file: &LiveFile) -> Option<EntryCounts> {
        self.0.get(&file.name).copied()
    }
}

/// Estimates the size that tables of `table_bytes` would have after a full compaction, from the text of RocksDB's
/// aggregated table properties. Assumes that deleted rows are as large as the others.
pub(super) fn live_bytes(table_bytes: u64, properties: &str) -> Option<u64> {
    let count = |name: &str| properties.split("; ").find_map(|it| it.strip_prefix(name)?.parse::<u128>().ok());
    let entries = count("# entries=")?;
    let tombstones = count("# deletions=")?;
    let rows = entries.checked_sub(tombstones)?;
    u64::try_from((u128::from(table_bytes) * rows.saturating_sub(tombstones)).checked_div(rows)?).ok()
}
