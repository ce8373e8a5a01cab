//! The command that updates the time zone database.

use bytes::Bytes;

/// A command that replaces the time zone database used by cron schedules.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RenewTimeZones {
    /// The tzdb version, such as `2026f`.
    #[prost(string, tag = "1")]
    pub tzdb_version: String,
    /// The source of the time zone database, as a [`TimeZoneSource`].
    #[prost(enumeration = "TimeZoneSource", tag = "2")]
    pub source: i32,
    /// The rules of all time zones. They are included in the log entry so that a later release can replay the entry
    /// even if that release bundles a different tzdb version.
    #[prost(message, repeated, tag = "3")]
    pub zones: Vec<TimeZoneRules>,
    /// The tzdb version bundled with the node that proposed this command. Recording this version prevents the bundled
    /// database from later replacing a database that an administrator has loaded.
    #[prost(string, tag = "4")]
    pub build_tzdb_version: String,
}

/// The rules and names of a time zone.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TimeZoneRules {
    /// One or more IANA names, such as `Europe/Vienna`.
    #[prost(string, repeated, tag = "1")]
    pub names: Vec<String>,
    /// The rules in TZif format (RFC 9636), version 2 or later.
    #[prost(bytes = "bytes", tag = "2")]
    pub tzif: Bytes,
}

/// The source of a time zone database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum TimeZoneSource {
    /// A time zone database that is bundled with a node's binary. It is installed only if it is newer than the active
    /// database.
    Build = 0,
    /// The database was loaded by an administrator.
    Loaded = 1,
}
