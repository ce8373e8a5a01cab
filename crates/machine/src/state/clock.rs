//! Cluster time and elapsed time.
//!
//! *Cluster time* comes from the timestamps of log entries, and an administrator can set it. *Elapsed time* is a
//! monotonic clock: it advances with cluster time but does not jump when cluster time is set. The two clocks are equal
//! until cluster time is first set.
//!
//! Leases, sessions and deduplication windows last for a fixed duration. Their deadlines use elapsed time, so they do
//! not have to be rewritten when cluster time is set.

use crate::record::MetaRecord;

/// The replicated clock.
#[derive(Debug)]
pub(crate) struct Clock {
    now_ms: u64,
    /// The offset of cluster time from the monotonic (elapsed time) clock.
    shift_ms: i64,
    /// The number of times cluster time has been set.
    epoch: u64,
    /// The number of changes to cluster time that were inherited by restoring another cluster's backup. These changes
    /// are included in `epoch`.
    foreign_changes: u64,
    rewind: Rewind,
}

/// The most recent backward adjustment of cluster time, and the progress of recomputing schedule due times after it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rewind {
    pub before_ms: u64,
    pub after_ms: u64,
    /// The ID of the next schedule whose due time must be recomputed, or 0 if none remain.
    pub replan_from: u64,
}

impl Clock {
    pub fn restore(meta: &MetaRecord) -> Clock {
        let time = meta.time.clone().unwrap_or_default();
        Clock {
            now_ms: meta.now_ms,
            shift_ms: time.shift_ms,
            epoch: time.settings,
            foreign_changes: time.foreign_changes,
            rewind: Rewind { before_ms: time.before_ms, after_ms: time.after_ms, replan_from: time.replan_from },
        }
    }

    /// Copies the clock's state into `meta`. Must be called after `Timers::save`, which creates `meta.time`.
    pub(super) fn save(&self, meta: &mut MetaRecord) {
        meta.now_ms = self.now_ms;
        if let Some(time) = &mut meta.time {
            time.shift_ms = self.shift_ms;
            time.settings = self.epoch;
            Rewind { before_ms: time.before_ms, after_ms: time.after_ms, replan_from: time.replan_from } = self.rewind;
        }
    }

    /// Returns the current cluster time.
    #[inline]
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Returns the current time on the monotonic (elapsed time) clock, which does not jump when cluster time is set.
    #[inline]
    pub fn elapsed_ms(&self) -> u64 {
        self.now_ms.saturating_sub_signed(self.shift_ms)
    }

    /// Converts a timestamp from the monotonic clock to cluster time.
    #[inline]
    pub fn to_cluster_time(&self, elapsed_ms: u64) -> u64 {
        elapsed_ms.saturating_add_signed(self.shift_ms)
    }

    /// Returns the deadline that is `timeout_ms` from now on the monotonic (elapsed time) clock. Never returns 0,
    /// because 0 means "no deadline".
    #[inline]
    pub fn deadline_after(&self, timeout_ms: u64) -> u64 {
        self.elapsed_ms().saturating_add(timeout_ms).max(1)
    }

    /// Converts a deadline to cluster time, preserving 0 for "no deadline".
    #[inline]
    pub fn deadline_in_cluster_time(&self, deadline_ms: u64) -> u64 {
        if deadline_ms == 0 { 0 } else { self.to_cluster_time(deadline_ms) }
    }

    /// Returns how many times cluster time has been set. In a cluster restored from a backup, the count continues from
    /// that of the original cluster.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns the number of times cluster time has been set in this cluster.
    pub fn changes(&self) -> u64 {
        self.epoch.saturating_sub(self.foreign_changes)
    }

    /// Returns the most recent clock rollback if some schedules still need their due times recomputed because of it.
    pub fn pending_rewind(&self) -> Option<Rewind> {
        (self.rewind.replan_from != 0).then_some(self.rewind)
    }

    /// Sets the ID of the next schedule whose due time must be recomputed. `None` means that all schedules are done.
    pub fn replan_from(&mut self, id: Option<u64>) {
        self.rewind.replan_from = id.unwrap_or(0);
    }

    /// Advances the clock to a log entry's timestamp. Does nothing if the clock is already past that time.
    pub fn advance(&mut self, at_ms: u64) {
        self.now_ms = self.now_ms.max(at_ms);
    }

    /// Sets cluster time to `after_ms` without affecting the monotonic (elapsed time) clock. `changes` is the number of
    /// times that cluster time has been set, including this call.
    pub fn set(&mut self, after_ms: u64, changes: u64) {
        let before_ms = std::mem::replace(&mut self.now_ms, after_ms);
        self.epoch = changes.saturating_add(self.foreign_changes);
        let shift_ms = i128::from(self.shift_ms) + i128::from(after_ms) - i128::from(before_ms);
        self.shift_ms = i64::try_from(shift_ms).unwrap_or(if shift_ms < 0 { i64::MIN } else { i64::MAX });
        let rewind = &mut self.rewind;
        if rewind.replan_from != 0 {
            // Some schedules have not been updated for the previous time change yet. The new change comes from the
            // system Raft group and cannot be deferred, so merge the two changes.
            rewind.before_ms = rewind.before_ms.max(before_ms);
            rewind.after_ms = after_ms;
        } else if after_ms < before_ms {
            rewind.before_ms = before_ms;
            rewind.after_ms = after_ms;
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn setting_the_time_preserves_elapsed_time_and_conversions_saturate() {
        let mut clock = Clock::restore(&MetaRecord { now_ms: 100, ..MetaRecord::default() });
        clock.set(105, 1);
        assert_eq!((clock.elapsed_ms(), clock.to_cluster_time(10)), (100, 15));
        assert_eq!(clock.to_cluster_time(u64::MAX), u64::MAX);
        clock.set(50, 2);
        assert_eq!((clock.elapsed_ms(), clock.to_cluster_time(55), clock.to_cluster_time(10)), (100, 5, 0));
    }
}
