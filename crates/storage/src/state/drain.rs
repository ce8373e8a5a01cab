//! Decides when a column family is *drained*: compacted down to the last level, where tombstones meet their rows.
//!
//! RocksDB compacts a level only when more data arrives, so it would keep a deleted backlog indefinitely. A drain can
//! rewrite every file, however, because due times and message IDs scatter tombstones over all keys. It therefore starts
//! only when it frees a large part of what it rewrites.

use std::time::{Duration, Instant};

use super::file_sizes::FileSizes;

/// A drain starts once `1 / START_DIVISOR` of the entries are tombstones. It then keeps at most two rows for each one
/// that it frees.
const START_DIVISOR: u64 = 4;
/// A drain ends once `1 / END_DIVISOR` of its tombstones remain. If it ended as soon as they were below the share at
/// which it starts, every flush would start another.
const END_DIVISOR: u64 = 8;
/// The size below which a column family is not worth a drain.
const BYTES_MIN: u64 = 1 << 20;
/// The average rate at which tables may be rewritten in case their tombstones free blobs, which no count reveals.
const SPECULATIVE_BYTES_PER_SECOND: u64 = 256 << 10;

/// The progress of a column family's drains.
#[derive(Debug, Clone, Copy)]
pub(super) enum Drain {
    Idle { since: Instant },
    Running { until_tombstones: u64 },
}

impl Default for Drain {
    fn default() -> Drain {
        Drain::Idle { since: Instant::now() }
    }
}

impl Drain {
    /// Starts or ends a drain, and returns whether one is running.
    pub fn update(&mut self, sizes: &FileSizes, now: Instant) -> bool {
        if matches!(*self, Drain::Running { until_tombstones } if sizes.tombstones <= until_tombstones) {
            *self = Drain::Idle { since: now };
        }
        if self.would_start(sizes, now) {
            *self = Drain::Running { until_tombstones: sizes.tombstones / END_DIVISOR };
        }
        matches!(self, Drain::Running { .. })
    }

    /// Returns whether files of these sizes start a new drain.
    pub fn would_start(&self, sizes: &FileSizes, now: Instant) -> bool {
        let Drain::Idle { since } = *self else { return false };
        let has_waited = now - since >= Duration::from_secs(sizes.table_bytes / SPECULATIVE_BYTES_PER_SECOND);
        let is_worthwhile = sizes.has_tombstone_share(START_DIVISOR) || has_waited && sizes.may_free_blobs();
        is_worthwhile && sizes.table_bytes + sizes.blob_bytes >= BYTES_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sizes(tombstones: u64) -> FileSizes {
        FileSizes { table_bytes: 256 << 20, entries: 3_000_000 + tombstones, tombstones, ..FileSizes::default() }
    }

    #[test]
    fn a_drain_starts_at_a_quarter_and_continues_below_it() {
        let mut drain = Drain::default();
        let running = [999_999, 1_000_000, 500_000, 125_000, 500_000]
            .map(|tombstones| drain.update(&sizes(tombstones), Instant::now()));
        assert_eq!(running, [false, true, true, false, false]);
    }

    #[test]
    fn a_small_column_family_is_not_drained() {
        assert!(!Drain::default().would_start(&FileSizes { table_bytes: 1000, ..sizes(3_000_000) }, Instant::now()));
    }

    #[test]
    fn few_tombstones_beside_blobs_start_a_drain_at_a_limited_rate() {
        let since = Instant::now();
        let mut drain = Drain::Idle { since };
        let mut update = |seconds, tombstones, blob_bytes| {
            drain.update(&FileSizes { blob_bytes, ..sizes(tombstones) }, since + Duration::from_secs(seconds))
        };

        assert!(!update(1023, 5, 1 << 30));
        assert!(!update(1024, 5, 1 << 20));
        assert!(update(1024, 5, 1 << 30));
        assert!(!update(1030, 0, 1 << 30));
        assert!(!update(2050, 5, 1 << 30));
    }
}
