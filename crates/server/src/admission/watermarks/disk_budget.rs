//! The division of a disk's free space. As the free space shrinks, a node takes these steps in order:
//!
//! 1. It reclaims the space of deleted data. If the log is large, it also gives up entries that the archive lacks.
//! 2. It rejects publishes. It still has the configured watermark free, in addition to its reserve.
//! 3. Its disk is *critically low*. It refuses the entries that can commit without it, and slows routing.
//!    Halfway to the next step, it is *nearly full* and routing stops.
//! 4. It refuses all entries except small ones that a majority depends on. This keeps what it needs to flush its state
//!    and purge its log.

use dwell_consensus::peer::disk_gate::{COPIES_PER_ENTRY, DiskRoom};

/// The maximum disk space reserved for in-flight writes once the node refuses log entries.
const MARGIN_BYTES_MAX: u64 = 16 << 20;
/// The maximum space that remains for log entries when the disk becomes critically low.
const CRITICAL_BYTES_MAX: u64 = 128 << 20;

/// A disk's free space and the claims on it, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DiskBudget {
    pub free_bytes: u64,
    /// The configured watermark, or 0 if there is none.
    pub watermark_bytes: u64,
    /// The state that is only in memory.
    pub unflushed_bytes: u64,
    /// The output of the largest compactions that can run.
    pub compaction_bytes: u64,
    /// The growth of the log before any file is reused.
    pub log_bytes: u64,
    /// The entries that the cleanup of a long log may copy before it deletes their files.
    pub log_cleanup_bytes: u64,
    /// The publishes that were admitted but are not committed yet.
    pub in_flight_bytes: u64,
}

impl DiskBudget {
    /// Returns the space that the node needs for the data that it has already accepted.
    pub fn reserve_bytes(&self) -> u64 {
        let log_bytes = self.log_bytes + self.log_cleanup_bytes;
        self.unflushed_bytes + self.compaction_bytes + log_bytes + COPIES_PER_ENTRY * self.in_flight_bytes
    }

    /// Returns the free space above the level at which publishes are rejected.
    pub fn headroom_bytes(&self) -> u64 {
        self.free_bytes.saturating_sub(self.watermark_bytes + self.reserve_bytes())
    }

    /// Returns whether to reclaim space. This starts before publishes are rejected.
    pub fn needs_reclaim(&self) -> bool {
        self.headroom_bytes() < self.watermark_bytes / 4 + self.reserve_bytes() / 2
    }

    /// Returns whether the log must shrink even if the archive lacks its entries. Each byte that it grows takes two of
    /// the headroom, so it can still double before publishes are rejected.
    pub fn needs_shorter_log(&self) -> bool {
        self.log_cleanup_bytes > 0 && self.headroom_bytes() < 2 * self.log_cleanup_bytes + self.watermark_bytes / 4
    }

    /// Returns whether to reject publishes. `was_exhausted` adds hysteresis, to prevent flapping.
    pub fn is_exhausted(&self, was_exhausted: bool) -> bool {
        let hysteresis = if was_exhausted { self.watermark_bytes / 10 } else { 0 };
        self.watermark_bytes > 0 && self.free_bytes < self.watermark_bytes + self.reserve_bytes() + hysteresis
    }

    /// Returns the space that replication may use. `was_critical` adds hysteresis.
    pub fn replication_room(&self, was_critical: bool) -> DiskRoom {
        if self.watermark_bytes == 0 {
            return DiskRoom::UNLIMITED;
        }
        let hysteresis = if was_critical { self.critical_bytes() / 4 } else { 0 };
        DiskRoom {
            bytes: self.free_bytes.saturating_sub(self.unflushed_bytes + self.margin_bytes()),
            critical_bytes: self.critical_bytes() + hysteresis,
            // These entries hardly enlarge a flush, so they need space only in the log.
            small_bytes: self.free_bytes.saturating_sub(self.margin_bytes() / 4),
        }
    }

    /// Returns the space that compactions may use. They do not make the disk critically low unless it nearly is.
    pub fn compaction_room_bytes(&self) -> u64 {
        let room = self.free_bytes.saturating_sub(self.unflushed_bytes);
        room - (MARGIN_BYTES_MAX + self.critical_bytes()).min(room / 2)
    }

    fn margin_bytes(&self) -> u64 {
        (self.watermark_bytes / 4).min(MARGIN_BYTES_MAX)
    }

    fn critical_bytes(&self) -> u64 {
        (self.watermark_bytes / 4).min(CRITICAL_BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_free(free_mib: u64) -> DiskBudget {
        let [free_bytes, watermark_bytes, unflushed_bytes, compaction_bytes] =
            [free_mib, 500, 100, 1000].map(|mebibytes| mebibytes << 20);
        DiskBudget { free_bytes, watermark_bytes, unflushed_bytes, compaction_bytes, ..DiskBudget::default() }
    }

    #[test]
    fn the_steps_are_taken_in_order() {
        let steps = |free_mib| {
            let budget = with_free(free_mib);
            let room = with_free(free_mib).replication_room(false);
            [budget.needs_reclaim(), budget.is_exhausted(false), room.is_critical(), room.bytes == 0]
        };
        for (taken, free_mib) in [2275, 1600, 1599, 240, 116].into_iter().enumerate() {
            assert_eq!(steps(free_mib), [0, 1, 2, 3].map(|step| step < taken), "{free_mib} MiB");
        }
        assert_eq!([16, 4].map(|free_mib| with_free(free_mib).replication_room(true).small_bytes), [12 << 20, 0]);
        assert!(with_free(1649).is_exhausted(true) && !with_free(1650).is_exhausted(true));
        assert!(with_free(1599).compaction_room_bytes() > 1000 << 20, "compaction must fit at the watermark");
    }

    #[test]
    fn a_growing_log_is_shortened_well_before_publishes_are_rejected_and_can_always_be_copied() {
        let with_log = |mebibytes: u64| DiskBudget {
            free_bytes: (4000 - mebibytes) << 20,
            watermark_bytes: 400 << 20,
            log_cleanup_bytes: mebibytes << 20,
            ..DiskBudget::default()
        };
        let first = |is_reached: fn(DiskBudget) -> bool| (0..4000).find(|size| is_reached(with_log(*size))).unwrap();
        assert_eq!(first(|budget| budget.needs_reclaim()), 1401);
        assert_eq!(first(|budget| budget.needs_shorter_log()), 876);
        assert_eq!(first(|budget| budget.is_exhausted(false)), 1801);
        assert_eq!(first(|budget| budget.free_bytes < budget.log_cleanup_bytes), 2001);
        assert!(!with_free(100).needs_shorter_log(), "a short log frees nothing");
    }

    #[test]
    fn without_a_watermark_only_compaction_is_limited() {
        let budget = DiskBudget { watermark_bytes: 0, ..with_free(100) };
        assert!(!budget.is_exhausted(true));
        assert_eq!((budget.replication_room(true), budget.compaction_room_bytes()), (DiskRoom::UNLIMITED, 0));
    }
}
