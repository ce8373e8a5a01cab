//! Commands that store messages.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::calendar::CalendarTiming;
use super::consumer::Ack;

/// A command that stores messages atomically.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Publish {
    /// The messages to store.
    #[prost(message, repeated, tag = "1")]
    pub messages: Vec<PublishMessage>,
    /// The producer sequence number, which makes the command idempotent.
    #[prost(message, optional, tag = "2")]
    pub producer: Option<ProducerSequence>,
}

impl Publish {
    /// Returns the field for the publisher's name, or `None` if the command cannot change stored messages.
    pub(super) fn user_mut(&mut self) -> Option<&mut String> {
        let first = self.messages.iter_mut().find(|it| it.on_conflict.is_some())?;
        Some(&mut first.user)
    }

    /// Attaches the publisher's recall pattern to each message that has an ID. Other messages cannot displace anything,
    /// so `pattern` is not called for a command that has only those.
    pub fn restrict_recall(&mut self, pattern: impl FnOnce() -> Option<String>) {
        let pattern = LazyCell::new(pattern);
        for message in self.messages.iter_mut().filter(|message| !message.content.message_id.is_empty()) {
            message.recall_pattern.clone_from(&pattern);
        }
    }
}

/// A message to publish.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PublishMessage {
    /// The routing key. For the default exchange, this is the queue's name.
    #[prost(string, tag = "1")]
    pub routing_key: String,
    /// The body, headers and properties set by the application.
    #[prost(message, required, tag = "2")]
    pub content: Content,
    /// The priority, from 0 to 255. Higher priorities are delivered first.
    #[prost(uint32, tag = "3")]
    pub priority: u32,
    /// The delay until the message becomes ready. Ignored if `due_at_ms` is set.
    #[prost(uint64, tag = "4")]
    pub delay_ms: u64,
    /// The time at which the message becomes ready, or 0 if unset.
    #[prost(uint64, tag = "5")]
    pub due_at_ms: u64,
    /// The time to live, measured from when the message becomes ready, or 0 if unset.
    #[prost(uint64, tag = "6")]
    pub ttl_ms: u64,
    /// The time at which the message expires, or 0 if unset.
    #[prost(uint64, tag = "7")]
    pub expires_at_ms: u64,
    /// The exchange name. An empty name selects the default exchange, which treats the routing key as a queue name.
    #[prost(string, tag = "8")]
    pub exchange: String,
    /// Whether to refuse the whole command if this message is unroutable.
    #[prost(bool, tag = "9")]
    pub mandatory: bool,
    /// The deduplication ID, or empty for none. A queue does not store another message with the same ID within its
    /// deduplication window. See also `unique`.
    #[prost(string, tag = "10")]
    pub dedupe_id: String,
    /// The ordering group, or empty for none. Messages in the same group are delivered one at a time.
    #[prost(string, tag = "11")]
    pub group: String,
    /// Whether to bypass the queue's default delay.
    #[prost(bool, tag = "12")]
    pub immediate: bool,
    /// Whether `dedupe_id` suppresses duplicates for as long as the message is in the queue, rather than for a fixed
    /// window.
    #[prost(bool, tag = "20")]
    pub unique: bool,
    /// Whether the command's other messages are still published if this message cannot be stored. If set:
    ///
    /// - A missing exchange or queue makes the message unroutable instead of failing the command.
    /// - A rejection by one queue does not affect other queues.
    /// - `mandatory` is ignored.
    #[prost(bool, tag = "21")]
    pub independent: bool,
    /// Optional routing instructions that add routing keys or name the destination queue directly.
    #[prost(message, optional, boxed, tag = "22")]
    pub routing_override: Option<Box<RoutingOverride>>,
    /// Whether `delay_ms` comes from the `x-delay` header. If so, the delay applies only at delayed exchanges.
    #[prost(bool, tag = "23")]
    pub from_x_delay: bool,
    /// Whether the message has an AMQP TTL of 0: it expires if the queue has no consumer or if it is requeued.
    /// `ttl_ms` is then the time that a consumer has to make room for it.
    #[prost(bool, tag = "24")]
    pub zero_ttl: bool,
    /// The action to take if a queue already has a message with this message ID. If `None`, both are kept.
    #[prost(message, optional, tag = "25")]
    pub on_conflict: Option<OnConflict>,
    /// The publisher's recall pattern, or `None` if the publisher is not restricted. The message can displace messages
    /// with its ID only in the queues that match. See [`Publish::restrict_recall`].
    #[prost(string, optional, tag = "26")]
    pub recall_pattern: Option<String>,
    /// The publisher, whom the history of replaced and rescheduled messages names. Only the first message of a command
    /// that can have this effect carries it, so that other publishes do not grow.
    #[prost(string, tag = "27")]
    pub user: String,
    /// The time from which the TTLs count until they start again, or 0 for the time at which the message becomes ready.
    /// A later time than that has no effect.
    #[prost(uint64, tag = "28")]
    pub ttl_from_ms: u64,
    /// Whether a delayed exchange retains the message if it is already due and has no route.
    #[prost(bool, tag = "29")]
    pub was_held: bool,
    /// Whether a handler received the job before it was exported.
    #[prost(bool, tag = "30")]
    pub was_received: bool,
    /// The calendar that computes the due time, starting from the one that `delay_ms` or `due_at_ms` gives.
    #[prost(message, optional, boxed, tag = "31")]
    pub calendar: Option<Box<CalendarTiming>>,
}

/// The handling of a publish whose message ID is already in the queue.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct OnConflict {
    /// The action to take if a message with this ID is scheduled or ready.
    #[prost(enumeration = "ConflictAction", tag = "1")]
    pub action: i32,
    /// The maximum time for which replacements can postpone delivery, measured from the first publish. 0 means no limit.
    #[prost(uint64, tag = "2")]
    pub max_wait_ms: u64,
}

impl OnConflict {
    /// Returns whether the action removes or reschedules a waiting message, which requires the recall permission.
    pub(crate) fn needs_recall(self) -> bool {
        self.action() != ConflictAction::Keep
    }
}

/// The effect of a publish on a waiting message that has the same message ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ConflictAction {
    /// Keeps the waiting message and discards the new one.
    Keep = 0,
    /// Replaces the waiting message with the new one.
    Replace = 1,
    /// Replaces the waiting message, but keeps its due time.
    ReplaceBody = 2,
    /// Keeps the waiting message, but gives it the new due time.
    ReplaceDueTime = 3,
}

/// An override that either gives a message additional routing keys or sends it directly to a queue, bypassing the
/// exchange.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RoutingOverride {
    /// Additional routing keys. A queue that matches several keys receives only one copy.
    #[prost(string, repeated, tag = "1")]
    pub additional_keys: Vec<String>,
    /// The destination queue. If set, the message bypasses routing, but its original exchange and routing key are still
    /// shown to consumers and used for dead-lettering. If empty, the message is routed normally.
    #[prost(string, tag = "2")]
    pub queue: String,
}

impl PublishMessage {
    /// Returns the routing keys that apply in addition to `routing_key`.
    pub(crate) fn additional_keys(&self) -> &[String] {
        self.routing_override.as_ref().map_or(&[], |routing_override| &routing_override.additional_keys)
    }

    /// Returns the additional routing keys to store with the message. For the default exchange, the keys are queue
    /// names, which only AMQP messages keep.
    pub(crate) fn stored_keys(&self) -> &[String] {
        if !self.exchange.is_empty() || self.content.is_amqp() { self.additional_keys() } else { &[] }
    }
}

/// The application-defined content of a message. The state machine treats it as opaque data.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Content {
    /// The payload.
    #[prost(bytes = "bytes", tag = "1")]
    pub body: Bytes,
    /// Application headers.
    #[prost(btree_map = "string, string", tag = "2")]
    pub headers: BTreeMap<String, String>,
    /// MIME type of the body.
    #[prost(string, tag = "3")]
    pub content_type: String,
    /// The ID that correlates a reply with its request.
    #[prost(string, tag = "4")]
    pub correlation_id: String,
    /// The address to send replies to.
    #[prost(string, tag = "5")]
    pub reply_to: String,
    /// The message ID assigned by the application.
    #[prost(string, tag = "6")]
    pub message_id: String,
    /// The raw properties of a message that was published over another protocol, such as AMQP. This is a `Vec` because
    /// a `Bytes` slice would keep the whole log entry in memory.
    #[prost(bytes = "vec", tag = "7")]
    pub properties: Vec<u8>,
    /// The type of each non-text header in `headers`.
    #[prost(btree_map = "string, enumeration(HeaderType)", tag = "8")]
    pub header_types: BTreeMap<String, i32>,
}

/// The original type of a header value. Values are always stored as text. The state machine compares types, but does
/// not check that a value is valid for its type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
#[allow(missing_docs, reason = "the API reference documents the text format of each type")]
pub enum HeaderType {
    /// No specific type. In a binding, matches any type.
    Unspecified = 0,
    Text = 1,
    Integer = 2,
    Float = 3,
    Decimal = 4,
    Boolean = 5,
    Timestamp = 6,
    Bytes = 7,
    List = 8,
    Table = 9,
    /// A header without a value. When used in a binding, it matches any value of any type.
    Void = 10,
}

impl Content {
    /// Returns whether the message was published over AMQP.
    pub(crate) fn is_amqp(&self) -> bool {
        !self.properties.is_empty()
    }

    /// Returns the combined size of the headers (names, values and types) and the raw properties, in bytes.
    #[inline]
    pub fn headers_bytes(&self) -> usize {
        let headers = self.headers.iter().map(|(name, value)| name.len() + value.len());
        let types = self.header_types.keys().map(|name| name.len() + 1);
        headers.chain(types).sum::<usize>() + self.properties.len()
    }

    /// Returns the combined size of the text fields and the raw properties, in bytes. Headers are not included.
    pub(crate) fn texts_bytes(&self) -> usize {
        let Content {
            body: _,
            headers: _,
            header_types: _,
            content_type,
            correlation_id,
            reply_to,
            message_id,
            properties,
        } = self;
        content_type.len() + correlation_id.len() + reply_to.len() + message_id.len() + properties.len()
    }

    /// Returns the size of the body and headers, in bytes.
    pub fn size(&self) -> usize {
        self.body.len() + self.headers_bytes()
    }

    /// Estimates the memory used by one copy of the message, in bytes. The body is excluded because copies share it.
    pub(crate) fn copy_bytes(&self) -> usize {
        self.headers_bytes() + (self.headers.len() + self.header_types.len()) * crate::limits::HEADER_BYTES
    }
}

/// The sequence number that a producer assigns to a command, so that a retried command takes effect only once.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ProducerSequence {
    /// The producer's unique ID.
    #[prost(string, tag = "1")]
    pub producer_id: String,
    /// The command's sequence number, starting at 1 for each producer.
    #[prost(uint64, tag = "2")]
    pub sequence: u64,
    /// A hash of the request, used to detect reuse of the sequence number for a different request. 0 disables the
    /// check. See [`super::Command::with_digest`].
    #[prost(fixed64, tag = "3")]
    pub digest: u64,
    /// The version of the digest algorithm. Only digests of the same version are compared.
    #[prost(uint32, tag = "4")]
    pub digest_rule: u32,
    /// Whether to close the producer if this command is rejected, so that its subsequent commands are rejected too.
    #[prost(bool, tag = "5")]
    pub close_on_error: bool,
    /// Whether the command follows another on the same stream, or a rejected one on an earlier stream. Such a command
    /// never skips sequence numbers after a restore, because the gap may be a command that the client will resend.
    #[prost(bool, tag = "6")]
    pub is_pipelined: bool,
    /// The position to store unless the command is rejected. If it is not empty, the producer becomes durable.
    #[prost(bytes = "bytes", tag = "7")]
    pub position: Bytes,
    /// The position that the producer must have, or empty for any. Requires `position`.
    #[prost(bytes = "bytes", tag = "8")]
    pub previous_position: Bytes,
}

/// A command that deletes a durable producer with its position and stored replies.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeleteProducer {
    /// The producer's ID, [scoped to its user](crate::scoped_to_user).
    #[prost(string, tag = "1")]
    pub producer_id: String,
}

/// A command that acknowledges leases and publishes messages atomically. It has no effect if a lease is no longer held
/// or a message cannot be stored.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Transact {
    /// The leases to acknowledge.
    #[prost(message, repeated, tag = "1")]
    pub acks: Vec<Ack>,
    /// The messages to publish.
    #[prost(message, required, tag = "2")]
    pub publish: Publish,
}

/// The requested due time of a message.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Due {
    /// No due time was requested, so the queue's default delay applies.
    Unset,
    After(u64),
    At(u64),
    /// A time that may be in the past, so that a replacement can keep its place in the queue.
    Inherited(u64),
}

impl Due {
    pub fn requested_by(message: &PublishMessage) -> Due {
        match (message.due_at_ms, message.delay_ms) {
            (0, 0) if message.immediate => Due::After(0),
            (0, 0) => Due::Unset,
            (0, _) if message.from_x_delay => Due::Unset,
            (0, delay_ms) => Due::After(delay_ms),
            (at_ms, _) => Due::At(at_ms),
        }
    }

    /// Returns the time at which a message becomes ready if it is stored at `now_ms`.
    #[inline]
    pub fn resolve(self, now_ms: u64, default_delay_ms: u64) -> u64 {
        match self {
            Due::Unset => now_ms.saturating_add(default_delay_ms),
            Due::After(delay_ms) => now_ms.saturating_add(delay_ms),
            Due::At(at_ms) => at_ms.max(now_ms),
            Due::Inherited(at_ms) => at_ms,
        }
    }
}

/// Estimates the memory used by additional routing keys, in bytes.
pub(crate) fn keys_bytes(keys: &[String]) -> usize {
    keys.iter().map(|key| key.len() + size_of::<String>()).sum()
}
