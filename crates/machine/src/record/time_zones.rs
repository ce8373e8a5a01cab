//! The stored record for the time zone database.

use prost::Message;

use crate::command::TimeZoneRules;

/// The single row of [`crate::Table::Zones`]. Absent until the time zone database is first updated.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct TimeZonesRecord {
    #[prost(string, tag = "1")]
    pub tzdb_version: String,
    /// The source of the time zone database, as a [`crate::TimeZoneSource`].
    #[prost(enumeration = "crate::command::TimeZoneSource", tag = "2")]
    pub source: i32,
    #[prost(message, repeated, tag = "3")]
    pub zones: Vec<TimeZoneRules>,
    /// The newest tzdb version known to be bundled with any node. A node installs its bundled database only if that
    /// database is newer than this version.
    #[prost(string, tag = "4")]
    pub build_tzdb_version: String,
    /// The cluster time of the update.
    #[prost(uint64, tag = "5")]
    pub renewed_at_ms: u64,
    /// The tzdb version that was active before the update.
    #[prost(string, tag = "6")]
    pub previous_tzdb_version: String,
    /// The number of schedules whose next due time changed.
    #[prost(uint64, tag = "7")]
    pub moved_count: u64,
    /// The first few schedules whose next due time changed, sorted by name.
    #[prost(message, repeated, tag = "8")]
    pub moved: Vec<MovedSchedule>,
}

/// A schedule whose next due time was changed by an update of the time zone database.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MovedSchedule {
    /// The schedule's name.
    #[prost(string, tag = "1")]
    pub schedule: String,
    /// The next due time before the update, or 0 if there was none.
    #[prost(uint64, tag = "2")]
    pub before_ms: u64,
    /// The next due time after the update, or 0 if there is none. It may be in the past.
    #[prost(uint64, tag = "3")]
    pub after_ms: u64,
}
