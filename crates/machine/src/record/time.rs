//! The stored record that tracks manual changes to cluster time.

use bytes::Bytes;
use prost::Message;

/// Bookkeeping for manual changes to cluster time. It is added to [`crate::Table::Meta`] when an administrator first
/// sets the time.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct TimeRecord {
    /// The number of times cluster time has been set.
    #[prost(uint64, tag = "1")]
    pub settings: u64,
    /// The offset of cluster time from the monotonic (elapsed time) clock. This is the sum of all manual adjustments,
    /// where backward adjustments are negative.
    #[prost(sint64, tag = "2")]
    pub shift_ms: i64,
    /// A lower bound on the keys in [`crate::Table::Windows`].
    #[prost(bytes = "bytes", tag = "3")]
    pub window_floor: Bytes,
    /// The position that the scan of [`crate::Table::Timers`] had reached before the clock was set back. A timer with a
    /// lower key may have fired already, even if its due time is now in the future. Empty if there are no such timers.
    #[prost(bytes = "bytes", tag = "4")]
    pub fired_below: Bytes,
    /// The key at which the migration from [`crate::Table::Timers`] to [`crate::Table::Windows`] resumes. Empty once
    /// the migration is complete.
    #[prost(bytes = "bytes", tag = "5")]
    pub migrate_from: Bytes,
    /// The due time at which the timer migration stops scanning.
    #[prost(uint64, tag = "6")]
    pub migrate_until_ms: u64,
    /// The ID of the next schedule whose due time must be recomputed, or 0 if there is none. Due times are recomputed
    /// after the clock is set back.
    #[prost(uint64, tag = "7")]
    pub replan_from: u64,
    /// The cluster time just before the clock was last set back.
    #[prost(uint64, tag = "8")]
    pub before_ms: u64,
    /// The cluster time just after the clock was last set back.
    #[prost(uint64, tag = "9")]
    pub after_ms: u64,
    /// The number of cluster time changes that were made in another cluster before its data was restored here. Subtract
    /// this from `settings` to get the number of changes made in this cluster.
    #[prost(uint64, tag = "10")]
    pub foreign_changes: u64,
}
