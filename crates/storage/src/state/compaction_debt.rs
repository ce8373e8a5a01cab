//! Compaction debt: the work that RocksDB must do to catch up with earlier writes.
//!
//! RocksDB stalls writes when the debt is too high, which stops a replica from applying any log entry. The server
//! avoids this by throttling publishes at lower thresholds, according to [`CompactionDebt::pressure`].

use std::ops::Range;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rocksdb::properties::{
    ACTUAL_DELAYED_WRITE_RATE, ESTIMATE_PENDING_COMPACTION_BYTES, IS_WRITE_STOPPED, PropName, num_files_at_level,
};
use rocksdb::{ColumnFamily, DB};

/// The number of level-0 files at which compaction starts. RocksDB runs compactions in parallel from twice this number.
pub(super) const LEVEL0_COMPACTION_FILES: i32 = 8;
/// The numbers of level-0 files between which the pressure rises from zero to its maximum.
const LEVEL0_THROTTLE_FILES: Range<u64> = 20..40;
/// The number of level-0 files at which RocksDB delays writes, as a last resort.
pub(super) const LEVEL0_SLOWDOWN_FILES: i32 = 64;
/// The number of level-0 files at which RocksDB stops writes.
pub(super) const LEVEL0_STOP_FILES: i32 = 96;
/// The pending compaction bytes between which the pressure rises from zero to its maximum. RocksDB delays writes at
/// 64 GiB. The range is wide because a single compaction can change the estimate by gigabytes.
const PENDING_THROTTLE_BYTES: Range<u64> = (16 << 30)..(40 << 30);
/// The lifetime of a sample from a database that has neither writes nor pressure.
const IDLE_SAMPLE_TTL: Duration = Duration::from_secs(15);

/// The compaction debt of one database. Each number is the maximum over the column families, because RocksDB applies
/// its limits to each column family separately.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CompactionDebt {
    /// The number of files in level 0.
    pub level0_files: u64,
    /// RocksDB's estimate of the bytes to rewrite until every level is within its target size.
    pub pending_bytes: u64,
    /// Whether RocksDB is delaying or stopping writes.
    pub is_stalled: bool,
}

impl CompactionDebt {
    /// Returns the strength with which publishes should be throttled, from 0 (not at all) to 100. The value can change
    /// abruptly, so callers should smooth it.
    pub fn pressure(&self) -> u32 {
        if self.is_stalled {
            return 100;
        }
        percent(self.level0_files, LEVEL0_THROTTLE_FILES).max(percent(self.pending_bytes, PENDING_THROTTLE_BYTES))
    }

    /// Reads the debt from RocksDB. Blocks on the database mutex.
    pub(super) fn read(db: &DB, families: &[&ColumnFamily]) -> CompactionDebt {
        let max = |name: &PropName| {
            families.iter().filter_map(|family| db.property_int_value_cf(family, name).ok()?).max().unwrap_or(0)
        };
        CompactionDebt {
            level0_files: max(&num_files_at_level(0)),
            pending_bytes: max(ESTIMATE_PENDING_COMPACTION_BYTES),
            is_stalled: max(IS_WRITE_STOPPED) > 0 || max(ACTUAL_DELAYED_WRITE_RATE) > 0,
        }
    }
}

fn percent(value: u64, Range { start, end }: Range<u64>) -> u32 {
    ((value.clamp(start, end) - start) * 100 / (end - start)) as u32
}

/// The latest sample of a database's debt. It makes polling cheap on a node with many idle databases.
#[derive(Default)]
pub(super) struct DebtCache(Mutex<Option<Sample>>);

struct Sample {
    debt: CompactionDebt,
    sequence: u64,
    expires: Instant,
}

impl DebtCache {
    /// Returns the cached debt if the database is idle, and calls `read` otherwise. `sequence` is the sequence number
    /// of the database's latest write.
    pub fn get(&self, sequence: u64, now: Instant, read: impl FnOnce() -> CompactionDebt) -> CompactionDebt {
        let mut latest = self.0.lock();
        match &*latest {
            Some(it) if it.sequence == sequence && it.debt.pressure() == 0 && now < it.expires => it.debt,
            _ => latest.insert(Sample { debt: read(), sequence, expires: now + IDLE_SAMPLE_TTL }).debt,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(level0_files: u64) -> CompactionDebt {
        CompactionDebt { level0_files, ..CompactionDebt::default() }
    }

    #[test]
    fn pressure_follows_the_worst_signal() {
        assert_eq!([0, 20, 21, 30, 40, 99].map(|count| files(count).pressure()), [0, 0, 5, 50, 100, 100]);
        let pending = |pending_bytes| CompactionDebt { pending_bytes, ..files(21) }.pressure();
        assert_eq!([16 << 30, 28 << 30, u64::MAX].map(pending), [5, 50, 100]);
        assert_eq!(CompactionDebt { is_stalled: true, ..files(0) }.pressure(), 100);
    }

    #[test]
    fn a_sample_is_reused_only_without_writes_and_pressure() {
        let cache = DebtCache::default();
        let now = Instant::now();
        assert_eq!(cache.get(1, now, || files(3)), files(3));
        assert_eq!(cache.get(1, now, || files(4)), files(3));
        assert_eq!(cache.get(2, now, || files(30)), files(30));
        assert_eq!(cache.get(2, now, || files(9)), files(9), "pressure must fall without a write");
        assert_eq!(cache.get(2, now + IDLE_SAMPLE_TTL, || files(0)), files(0));
    }

    #[test]
    fn level0_files_are_the_maximum_over_column_families() {
        let directory = tempfile::tempdir().unwrap();
        let mut options = rocksdb::Options::default();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        let db = DB::open_cf(&options, directory.path(), ["a", "b"]).unwrap();
        let [a, b] = ["a", "b"].map(|name| db.cf_handle(name).unwrap());
        for family in [a, b, b] {
            db.put_cf(family, b"key", b"value").unwrap();
            db.flush_cf(family).unwrap();
        }
        assert_eq!(CompactionDebt::read(&db, &[a, b]), files(2));
    }
}
