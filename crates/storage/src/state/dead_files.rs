//! Finds the table files whose rows have all been deleted.
//!
//! Such a file can be dropped without a compaction, and therefore without free space. This is what lets a deletion help
//! a column family whose compactions do not fit on the disk.

use std::collections::BTreeSet;

use rocksdb::properties::SSTABLES;
use rocksdb::{ColumnFamily, DB, LiveFile, ReadOptions};

use super::column_family::Family;
use super::file_sizes::LAST_LEVEL;

/// A table file below level 0. RocksDB does not drop files from level 0.
pub(super) struct TableFile {
    pub first_key: Vec<u8>,
    pub last_key: Vec<u8>,
    pub bytes: u64,
    /// Whether the file may have tombstones, without which older rows would reappear, or references to blobs, which
    /// RocksDB counts as garbage only in a compaction.
    needs_compaction: bool,
}

impl TableFile {
    fn new(file: LiveFile, with_blobs: &BTreeSet<String>) -> Option<TableFile> {
        // A file without entries is one whose statistics are unknown.
        let may_hide_rows = file.level < LAST_LEVEL && (file.num_entries == 0 || file.num_deletions > 0);
        let needs_compaction = may_hide_rows || with_blobs.contains(file.name.trim_start_matches('/'));
        Some(TableFile {
            first_key: file.start_key?,
            last_key: file.end_key?,
            bytes: file.size as u64,
            needs_compaction,
        })
    }

    fn contains(&self, other: &TableFile) -> bool {
        self.first_key <= other.first_key && other.last_key <= self.last_key
    }
}

/// Returns the files whose key range has no rows, and contains only files that can be dropped. The deletions may still
/// be in a memtable. Reads from every file.
pub(super) fn find(db: &DB, family: Family, handle: &ColumnFamily) -> Result<Vec<TableFile>, rocksdb::Error> {
    let Some(listing) = db.property_value_cf(handle, SSTABLES)? else { return Ok(Vec::new()) };
    // A table's line has the form ` NUMBER:SIZE[SEQUENCES][KEYS] blob_file:NUMBER`.
    let lines = listing.lines().filter(|line| line.contains("] blob_file:"));
    let numbers = lines.filter_map(|line| line.trim_start().split(':').next());
    let with_blobs: BTreeSet<String> = numbers.map(|number| format!("{number:0>6}.sst")).collect();
    let files = db.live_files()?.into_iter().filter(|file| file.column_family_name == family.name() && file.level > 0);
    let (pinned, candidates): (Vec<TableFile>, Vec<TableFile>) =
        files.filter_map(|file| TableFile::new(file, &with_blobs)).partition(|file| file.needs_compaction);
    let mut dead = Vec::new();
    for file in candidates {
        if !pinned.iter().any(|other| file.contains(other)) && !has_rows(db, handle, &file)? {
            dead.push(file);
        }
    }
    Ok(dead)
}

/// Returns whether any row exists in the key range of `file`.
fn has_rows(db: &DB, handle: &ColumnFamily, file: &TableFile) -> Result<bool, rocksdb::Error> {
    let mut options = ReadOptions::default();
    let mut end = file.last_key.clone();
    end.push(0);
    options.set_iterate_upper_bound(end);
    options.fill_cache(false);
    let mut rows = db.raw_iterator_cf_opt(handle, options);
    rows.seek(&file.first_key);
    rows.status()?;
    Ok(rows.valid())
}
