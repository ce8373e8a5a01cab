//! The records of groups and their turns.

use prost::Message;

use super::token_bucket::TokenBucket;

/// A row of [`crate::Table::Groups`]: a group that has ready or delivered messages, or has used tokens.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct GroupRecord {
    /// The sequence number of the message that occupies the group through its retries, or 0 if there is none.
    #[prost(uint64, tag = "1")]
    pub current: u64,
    /// The number of leased messages other than `current`.
    #[prost(uint32, tag = "4")]
    pub leased: u32,
    /// The state of the group's rate limit, unless the bucket is full.
    #[prost(message, optional, tag = "7")]
    pub bucket: Option<TokenBucket>,
    /// The deadline of the group's timer on the monotonic clock, or 0 if it is not set.
    #[prost(uint64, tag = "8")]
    pub timer_ms: u64,
    /// One element for each priority that has ready messages.
    #[prost(message, repeated, tag = "9")]
    pub lanes: Vec<GroupLaneRecord>,
    /// The current message, while it is ready.
    #[prost(message, optional, tag = "10")]
    pub retry: Option<MemberRecord>,
    /// The group's turn, while it may run.
    #[prost(message, optional, tag = "11")]
    pub turn: Option<TurnRecord>,
    /// The number of ready messages that the group's limits allow to start together.
    #[prost(uint64, tag = "12")]
    pub deliverable: u64,
}

/// A group's ready messages at one priority.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct GroupLaneRecord {
    #[prost(message, required, tag = "1")]
    pub first: MemberRecord,
    #[prost(uint64, tag = "2")]
    pub count: u64,
    /// The round-robin number, or 0 if none has been drawn since the last delivery.
    #[prost(uint64, tag = "3")]
    pub number: u64,
}

/// A row of [`crate::Table::GroupMembers`], which refers to a row of [`crate::Table::Waiting`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct MemberRecord {
    #[prost(uint32, tag = "1")]
    pub priority: u32,
    #[prost(uint64, tag = "2")]
    pub due_at_ms: u64,
    #[prost(uint64, tag = "3")]
    pub rank: u64,
    #[prost(bool, tag = "4")]
    pub is_suspect: bool,
}

/// A row of [`crate::Table::Turns`] or [`crate::Table::SuspectTurns`]: a group that may run, and its next message.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct TurnRecord {
    #[prost(fixed64, tag = "1")]
    pub group: u64,
    #[prost(message, required, tag = "2")]
    pub next: MemberRecord,
    /// The round-robin number, or 0 if groups are served in the order of their next messages.
    #[prost(uint64, tag = "3")]
    pub number: u64,
}
