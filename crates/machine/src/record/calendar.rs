//! The stored record for calendars.

use prost::Message;

use crate::command::CalendarDefinition;

/// A row of [`crate::Table::Calendars`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CalendarRecord {
    /// The calendar's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The [normalized](CalendarDefinition::normalize) definition.
    #[prost(message, required, tag = "2")]
    pub definition: CalendarDefinition,
    /// The highest version that the calendar was declared with.
    #[prost(uint32, tag = "3")]
    pub version: u32,
    /// The user who declared that version, and against whose quota the calendar counts.
    #[prost(string, tag = "4")]
    pub owner: String,
    /// The cluster time at which the calendar was created.
    #[prost(uint64, tag = "5")]
    pub created_at_ms: u64,
    /// The cluster time at which its version was declared.
    #[prost(uint64, tag = "6")]
    pub updated_at_ms: u64,
}
