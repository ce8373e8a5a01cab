//! Records of a message's earlier attempts.

use prost::Message;

/// The message from which another one was dead-lettered or moved.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct MovedFrom {
    /// The ID of its queue.
    #[prost(uint64, tag = "1")]
    pub queue: u64,
    /// Its sequence number.
    #[prost(uint64, tag = "2")]
    pub sequence: u64,
    /// The number of failed attempts in that queue and all earlier ones.
    #[prost(uint32, tag = "3")]
    pub attempts: u32,
    /// Whether the message has only expired from delay queues since it was published or moved.
    #[prost(bool, tag = "4")]
    pub was_only_delayed: bool,
    /// The TTL that its publisher had requested, or 0 for none.
    #[prost(uint64, tag = "5")]
    pub ttl_ms: u64,
    /// The expiry time that its publisher had requested, or 0 for none.
    #[prost(uint64, tag = "6")]
    pub expires_at_ms: u64,
}

/// A row of [`crate::Table::LastFailures`].
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct LastFailureRecord {
    #[prost(uint64, tag = "1")]
    pub at_ms: u64,
    /// The start of the error.
    #[prost(string, tag = "2")]
    pub error: String,
    /// The hash of the error's pattern.
    #[prost(fixed64, tag = "3")]
    pub pattern_hash: u64,
    /// The start of the worker's name.
    #[prost(string, tag = "4")]
    pub worker: String,
    /// Whether the error comes from the consumer.
    #[prost(bool, tag = "5")]
    pub is_reported: bool,
}
