//! What a setting of machine time leaves behind.

use bytes::Bytes;
use prost::Message;

/// Part of the row of [`crate::Table::Meta`], absent until machine time was set for the first time.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct TimeRecord {
    /// How often machine time was set.
    #[prost(uint64, tag = "1")]
    pub settings: u64,
    /// Machine time less elapsed time: the sum of all steps by which it was set, negative if it was set back.
    #[prost(sint64, tag = "2")]
    pub shift_ms: i64,
    /// No row of [`crate::Table::Windows`] stands below this key.
    #[prost(bytes = "bytes", tag = "3")]
    pub window_floor: Bytes,
    /// Below this key a row of [`crate::Table::Timers`] may have fired already, though its time is still to come;
    /// empty: none has.
    #[prost(bytes = "bytes", tag = "4")]
    pub spent_floor: Bytes,
    /// Where the walk goes on that moves rows from [`crate::Table::Timers`] to [`crate::Table::Windows`]; empty: it is
    /// over.
    #[prost(bytes = "bytes", tag = "5")]
    pub moving_from: Bytes,
    /// Where that walk ends.
    #[prost(uint64, tag = "6")]
    pub moving_until_ms: u64,
    /// The next schedule that is to be planned anew; 0: all are.
    #[prost(uint64, tag = "7")]
    pub replan_from: u64,
    /// Machine time before the last setting that went back.
    #[prost(uint64, tag = "8")]
    pub before_ms: u64,
    /// Machine time after it.
    #[prost(uint64, tag = "9")]
    pub after_ms: u64,
    /// So many of `settings` were made in another cluster, and do not count in this one.
    #[prost(uint64, tag = "10")]
    pub foreign_settings: u64,
}
