//! Commands that recall, reschedule, expire, retry or move stored messages.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::calendar::CalendarTiming;
use super::message::{Content, ProducerSequence};

/// An operation that recalls, reschedules, expires or retries a stored message.
#[derive(Clone, Copy, PartialEq, Eq, prost::Oneof)]
pub enum Mutation {
    /// Removes the message so that it is not delivered.
    #[prost(message, tag = "10")]
    Recall(Recall),
    /// Changes the message's due time.
    #[prost(message, tag = "11")]
    Reschedule(Reschedule),
    /// Expires the message immediately.
    #[prost(message, tag = "12")]
    ExpireNow(ExpireNow),
    /// Runs a failed job again.
    #[prost(message, tag = "13")]
    Retry(Retry),
}

/// The [`Mutation`] that removes a message so that it is not delivered.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Recall {}

/// The [`Mutation`] that changes a message's due time.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Reschedule {
    /// The delay from now until the message becomes ready. Ignored if `due_at_ms` is set.
    #[prost(uint64, tag = "1")]
    pub delay_ms: u64,
    /// The time at which the message becomes ready, or 0 if unset.
    #[prost(uint64, tag = "2")]
    pub due_at_ms: u64,
}

/// The [`Mutation`] that expires a message immediately.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ExpireNow {}

/// The [`Mutation`] that makes a failed or retained message ready again, or returns a dead letter to the queue that last
/// dead-lettered it.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Retry {}

/// A command that recalls, reschedules, expires or retries the messages with the given sequence numbers.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Mutate {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// The user whom the messages' history names. Empty without authentication.
    #[prost(string, tag = "22")]
    pub user: String,
    /// The sequence numbers of the messages to change.
    #[prost(uint64, repeated, tag = "2")]
    pub sequences: Vec<u64>,
    /// Whether to also affect messages that are leased to a consumer. If so, their leases are revoked.
    #[prost(bool, tag = "3")]
    pub revoke: bool,
    /// The mutation to apply.
    #[prost(oneof = "Mutation", tags = "10, 11, 12, 13")]
    pub mutation: Option<Mutation>,
    /// The producer sequence number, which makes the command idempotent.
    #[prost(message, optional, tag = "20")]
    pub producer: Option<ProducerSequence>,
    /// The calendar that computes the due time of a reschedule, starting from the one in `mutation`.
    #[prost(message, optional, boxed, tag = "23")]
    pub calendar: Option<Box<CalendarTiming>>,
    /// The other queues in which the user may recall, as a [recall pattern](crate::PublishMessage::recall_pattern).
    #[prost(string, optional, tag = "21")]
    pub recall_pattern: Option<String>,
}

/// A command that recalls, reschedules, expires or retries all messages in a queue that have a given message ID.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MutateById {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// The user whom the messages' history names. Empty without authentication.
    #[prost(string, tag = "22")]
    pub user: String,
    /// The message ID, as set by the producer.
    #[prost(string, tag = "2")]
    pub message_id: String,
    /// Whether to include messages that are leased to a consumer. Their leases are revoked.
    #[prost(bool, tag = "3")]
    pub revoke: bool,
    /// The sequence number to start after. Used to continue when the previous reply had `has_more` set.
    #[prost(uint64, tag = "4")]
    pub after: u64,
    /// The mutation to apply.
    #[prost(oneof = "Mutation", tags = "10, 11, 12, 13")]
    pub mutation: Option<Mutation>,
    /// The producer sequence number, which makes the command idempotent.
    #[prost(message, optional, tag = "20")]
    pub producer: Option<ProducerSequence>,
    /// The calendar that computes the due time of a reschedule, starting from the one in `mutation`.
    #[prost(message, optional, boxed, tag = "23")]
    pub calendar: Option<Box<CalendarTiming>>,
    /// The other queues in which the user may recall, as a [recall pattern](crate::PublishMessage::recall_pattern).
    #[prost(string, optional, tag = "21")]
    pub recall_pattern: Option<String>,
}

/// A command that recalls, reschedules, expires or retries one batch of messages that match a filter. The reply contains the
/// cursor for the next batch.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MutateMatching {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// The user whom the messages' history names. Empty without authentication.
    #[prost(string, tag = "22")]
    pub user: String,
    /// The filter that selects the messages.
    #[prost(message, required, tag = "2")]
    pub filter: Filter,
    /// Whether to include messages that are leased to a consumer. Their leases are revoked.
    #[prost(bool, tag = "3")]
    pub revoke: bool,
    /// The cursor returned for the previous batch, or empty to start from the beginning.
    #[prost(bytes = "bytes", tag = "4")]
    pub cursor: Bytes,
    /// The mutation to apply.
    #[prost(oneof = "Mutation", tags = "10, 11, 12, 13")]
    pub mutation: Option<Mutation>,
    /// The other queues in which the user may recall, as a [recall pattern](crate::PublishMessage::recall_pattern).
    #[prost(string, optional, tag = "21")]
    pub recall_pattern: Option<String>,
}

/// A command that moves one batch of matching messages to another queue. The reply contains the cursor for the next
/// batch.
///
/// The messages keep their dead-letter history, and their delivery counts are reset. Leased messages are not moved.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MoveMatching {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// The user whom the messages' history names. Empty without authentication.
    #[prost(string, tag = "22")]
    pub user: String,
    /// The filter that selects the messages.
    #[prost(message, required, tag = "2")]
    pub filter: Filter,
    /// The cursor returned for the previous batch, or empty to start from the beginning.
    #[prost(bytes = "bytes", tag = "3")]
    pub cursor: Bytes,
    /// The name of the target queue.
    #[prost(string, tag = "4")]
    pub to: String,
}

/// A command that deletes the events of some messages from one part of a queue's history. The reply contains the cursor
/// for the next part.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ForgetHistory {
    /// The queue's name. A missing queue has no history, so the command succeeds.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// The sequence numbers of the messages.
    #[prost(uint64, repeated, tag = "2")]
    pub sequences: Vec<u64>,
    /// If not empty, also selects all messages that had this ID.
    #[prost(string, tag = "3")]
    pub message_id: String,
    /// The cursor returned for the previous part, or `None` to start with the newest events.
    #[prost(uint64, optional, tag = "4")]
    pub before: Option<u64>,
}

/// A filter on the messages of a queue. A message must satisfy all conditions.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Filter {
    /// Whether to match scheduled messages. If no state is selected, scheduled, ready and leased messages match.
    #[prost(bool, tag = "1")]
    pub scheduled: bool,
    /// Whether to match ready messages.
    #[prost(bool, tag = "2")]
    pub ready: bool,
    /// Whether to match leased messages.
    #[prost(bool, tag = "3")]
    pub leased: bool,
    /// Whether to match retained dead letters. A recall or retry also matches them if no state is selected.
    #[prost(bool, tag = "9")]
    pub retained: bool,
    /// Whether to match failed messages. A recall or retry also matches them if no state is selected.
    #[prost(bool, tag = "11")]
    pub failed: bool,
    /// The text that the message ID must start with.
    #[prost(string, tag = "12")]
    pub message_id_prefix: String,
    /// The exact message ID, or empty for any.
    #[prost(string, tag = "13")]
    pub message_id: String,
    /// If not empty, a bulk operation looks up these sequence numbers instead of scanning its queue. They must be in
    /// ascending order.
    #[prost(uint64, repeated, tag = "14")]
    pub sequences: Vec<u64>,
    /// The headers that a message must have. Their values must match exactly.
    #[prost(btree_map = "string, string", tag = "4")]
    pub headers: BTreeMap<String, String>,
    /// The names of the headers that a message must not have.
    #[prost(string, repeated, tag = "10")]
    pub absent_headers: Vec<String>,
    /// The inclusive lower bound on a message's ready time, or 0 for no lower bound. For a scheduled message, the ready
    /// time is its due time.
    #[prost(uint64, tag = "5")]
    pub due_from_ms: u64,
    /// The exclusive upper bound on a message's due time, or on its ready time if it is already ready. 0 means no upper
    /// bound.
    #[prost(uint64, tag = "6")]
    pub due_before_ms: u64,
    /// The [error group](crate::LastFailure::error_group) that a message must belong to.
    #[prost(fixed64, optional, tag = "20")]
    pub error_group: Option<u64>,
    /// Whether to match only messages that wait for another attempt after a failed one.
    #[prost(bool, tag = "21")]
    pub retrying: bool,
    /// The lowest priority to match.
    #[prost(uint32, tag = "7")]
    pub priority_min: u32,
    /// The highest priority to match. Defaults to 255.
    #[prost(uint32, optional, tag = "8")]
    pub priority_max: Option<u32>,
}

impl Reschedule {
    /// Returns the new due time of a message that is rescheduled at `now_ms`.
    pub fn due_ms(&self, now_ms: u64) -> u64 {
        if self.due_at_ms == 0 { now_ms.saturating_add(self.delay_ms) } else { self.due_at_ms }
    }
}

impl Filter {
    /// Returns whether the filter has a condition on the ID or headers, so that matching must read the message.
    pub fn has_content_condition(&self) -> bool {
        !self.headers.is_empty()
            || !self.absent_headers.is_empty()
            || !self.message_id_prefix.is_empty()
            || !self.message_id.is_empty()
    }

    /// Returns whether a message meets the conditions on its ID and headers.
    pub(crate) fn matches_content(&self, Content { message_id, headers, .. }: &Content) -> bool {
        message_id.starts_with(&self.message_id_prefix)
            && (self.message_id.is_empty() || self.message_id == *message_id)
            && self.headers.iter().all(|(name, value)| headers.get(name) == Some(value))
            && !self.absent_headers.iter().any(|name| headers.contains_key(name))
    }

    /// Returns whether the filter has a condition on a message's last failure.
    pub fn has_failure_condition(&self) -> bool {
        self.retrying || self.error_group.is_some()
    }

    /// Returns whether any state is selected.
    pub fn names_a_state(&self) -> bool {
        self.scheduled || self.ready || self.leased || self.retained || self.failed
    }

    pub(crate) fn matches_priority(&self, priority: u32) -> bool {
        (self.priority_min..=self.priority_max.unwrap_or(u8::MAX.into())).contains(&priority)
    }

    /// Returns whether `due_at_ms` is within the filter's range of due times.
    pub fn matches_due_time(&self, due_at_ms: u64) -> bool {
        due_at_ms >= self.due_from_ms && (self.due_before_ms == 0 || due_at_ms < self.due_before_ms)
    }
}
