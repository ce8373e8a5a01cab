//! Records of the rows that await a sweep.

use prost::Message;

/// The extent of a queue's pages in [`crate::Table::Garbage`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct GarbageRecord {
    #[prost(uint64, tag = "1")]
    pub first_page: u64,
    #[prost(uint64, tag = "2")]
    pub next_page: u64,
    /// The time since which the queue has had pages, on the monotonic clock.
    #[prost(uint64, tag = "3")]
    pub since_ms: u64,
    /// The deadline of the sweep timer on the monotonic clock, or 0 if it is not set.
    #[prost(uint64, tag = "4")]
    pub timer_ms: u64,
}

/// A row of [`crate::Table::Garbage`].
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct GarbagePageRecord {
    #[prost(message, repeated, tag = "1")]
    pub dispatched: Vec<DispatchedRecord>,
    #[prost(message, repeated, tag = "2")]
    pub acknowledged: Vec<AcknowledgedRecord>,
}

impl GarbagePageRecord {
    pub fn entries(&self) -> usize {
        self.dispatched.len() + self.acknowledged.len()
    }
}

/// The key of a [`crate::Table::Due`] row that dispatch or delayed routing has passed.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct DispatchedRecord {
    #[prost(uint32, tag = "1")]
    pub priority: u32,
    #[prost(fixed64, tag = "2")]
    pub due_at_ms: u64,
    #[prost(fixed64, tag = "3")]
    pub sequence: u64,
}

/// The keys of an acknowledged or forwarded message's rows in `Messages`, `Places` and `MessageIds`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct AcknowledgedRecord {
    #[prost(fixed64, tag = "1")]
    pub key_due_ms: u64,
    #[prost(fixed64, tag = "2")]
    pub sequence: u64,
    /// The hash of the message ID, or 0 if the message has none.
    #[prost(fixed64, tag = "3")]
    pub message_id: u64,
}
