//! The command that sets cluster time.

/// A command that moves cluster time backward or forward. Administrators use it to correct an error caused by a faulty
/// clock.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct SetClusterTime {
    /// The new cluster time, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "1")]
    pub at_ms: u64,
    /// The cluster time that the administrator observed. The command is refused if this value differs from the current
    /// cluster time by more than [`crate::limits::SET_TIME_TOLERANCE_MS`].
    #[prost(uint64, tag = "2")]
    pub expected_now_ms: u64,
    /// The number of times that cluster time is expected to have been set so far. The command is rejected if the actual
    /// number differs, so a retry cannot set the time twice.
    #[prost(uint64, tag = "3")]
    pub expected_epoch: u64,
}
