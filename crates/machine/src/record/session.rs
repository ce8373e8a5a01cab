//! Stored records for producers, cached replies, consumers and deduplication IDs.

use prost::Message;

use crate::limits::PRODUCER_WINDOW;

/// A row of [`crate::Table::Consumers`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ConsumerRecord {
    #[prost(string, tag = "1")]
    pub consumer_id: String,
    #[prost(uint64, tag = "2")]
    pub queue: u64,
    #[prost(uint64, tag = "3")]
    pub attachment: u64,
    #[prost(uint32, tag = "4")]
    pub credit: u32,
    #[prost(uint64, tag = "5")]
    pub session_timeout_ms: u64,
    /// The session's deadline on the monotonic (elapsed time) clock, or 0 while the consumer is connected. At the
    /// deadline, the session expires and its messages are requeued.
    #[prost(uint64, tag = "6")]
    pub session_deadline_ms: u64,
    /// Whether the consumer's stream closed cleanly, meaning that the client disconnected gracefully or the leader
    /// changed. If so, the consumer's unacknowledged deliveries do not count as attempts.
    #[prost(bool, tag = "8")]
    pub detached_cleanly: bool,
    /// The lease token of the last message that the consumer may have started processing before its stream failed.
    /// No delivery attempt is counted for messages delivered after that one. If `None`, every delivery counts as an
    /// attempt.
    #[prost(uint64, optional, tag = "9")]
    pub attempted_through: Option<u64>,
    /// The user who attached the consumer. Empty if authentication was disabled.
    #[prost(string, tag = "10")]
    pub user: String,
    /// The consumer's priority. See [`crate::Attach::priority`].
    #[prost(sint32, tag = "11")]
    pub priority: i32,
    /// Whether this must be the queue's only consumer. See [`crate::Attach::exclusive`].
    #[prost(bool, tag = "12")]
    pub exclusive: bool,
    /// Whether this session is the queue's exclusive owner. See [`crate::Attach::exclusive_owner`].
    #[prost(bool, tag = "13")]
    pub exclusive_owner: bool,
    /// Whether the consumer was cancelled and receives no more messages. See [`crate::SetCredit::cancel`].
    #[prost(bool, tag = "14")]
    pub cancelled: bool,
    /// See [`crate::Attach::supports_demand`].
    #[prost(bool, tag = "15")]
    pub supports_demand: bool,
    /// The number of requested messages that have not been delivered, or `None` if the consumer prefetches.
    #[prost(uint32, optional, tag = "16")]
    pub demand: Option<u32>,
    /// Whether the consumer may have started more than one of the messages that it held when it was detached.
    #[prost(bool, tag = "17")]
    pub attempted_several: bool,
    /// Whether the consumer gets no message until it is idle, so that it can take a suspect.
    #[prost(bool, tag = "18")]
    pub is_draining: bool,
    /// See [`crate::Attach::epoch`].
    #[prost(uint64, tag = "19")]
    pub epoch: u64,
    /// See [`crate::Attach::instance_id`].
    #[prost(fixed64, tag = "20")]
    pub instance_id: u64,
    /// See [`crate::Attach::worker`].
    #[prost(string, tag = "21")]
    pub worker: String,
    /// See [`crate::Attach::address`].
    #[prost(string, tag = "22")]
    pub address: String,
    /// Whether the session comes from restored data, and its client has not attached since.
    #[prost(bool, tag = "23")]
    pub predates_restore: bool,
    /// See [`crate::Attach::is_pulled`].
    #[prost(bool, tag = "24")]
    pub is_pulled: bool,
}

/// A row of [`crate::Table::Producers`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct ProducerRecord {
    #[prost(uint64, tag = "1")]
    pub last_sequence: u64,
    /// The time of the producer's last command, according to the monotonic elapsed-time clock.
    #[prost(uint64, tag = "2")]
    pub last_seen_ms: u64,
    /// A number that tells whether the producer predates a restore. Its first command after a restore replaces it.
    #[prost(uint64, tag = "3")]
    pub number: u64,
    /// Whether the producer was closed because one of its commands was refused. All later commands from a closed
    /// producer are refused too.
    #[prost(bool, tag = "4")]
    pub has_ended: bool,
    /// The last sequence number that the producer skipped after a restore, or 0. Only later replies are stored.
    #[prost(uint64, tag = "5")]
    pub skipped_through: u64,
}

impl ProducerRecord {
    /// Returns the lowest sequence number for which a reply is still stored.
    pub fn oldest_retained(&self) -> u64 {
        self.last_sequence.saturating_sub(PRODUCER_WINDOW).max(self.skipped_through) + 1
    }
}

/// A row of [`crate::Table::Positions`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PositionRecord {
    #[prost(string, tag = "1")]
    pub producer_id: String,
    /// The position, or empty if none was stored. It is a copy, because a slice would keep its log entry in memory.
    #[prost(bytes = "vec", tag = "2")]
    pub position: Vec<u8>,
}

/// A row of [`crate::Table::Outcomes`] that stores the reply to a producer's command.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct OutcomeRecord {
    /// The sequence numbers of the published messages. This compact form is used only if every message was stored
    /// directly in a queue, without routing.
    #[prost(uint64, repeated, tag = "1")]
    pub sequences: Vec<u64>,
    /// The name of the missing queue, if the command was refused because a queue did not exist.
    #[prost(string, optional, tag = "2")]
    pub queue_not_found: Option<String>,
    /// The result for each published message. Used when the results cannot be represented by `sequences` alone.
    #[prost(message, repeated, tag = "3")]
    pub results: Vec<ResultRecord>,
    /// The error, if the command was rejected for a reason other than a missing queue.
    #[prost(message, optional, tag = "4")]
    pub refusal: Option<RefusalRecord>,
    /// The due times that calendars gave the published messages, or empty if none had a calendar.
    #[prost(uint64, repeated, tag = "5")]
    pub due_times_ms: Vec<u64>,
    /// The result of a recall, reschedule or expire command.
    #[prost(message, optional, tag = "20")]
    pub mutated: Option<MutatedRecord>,
    /// The hash of the request, or 0 if it is unknown.
    #[prost(fixed64, tag = "21")]
    pub digest: u64,
    /// The version of the algorithm that computed `digest`. See [`crate::ProducerSequence::digest_rule`].
    #[prost(uint32, tag = "22")]
    pub digest_rule: u32,
}

/// The stored reply to a recall, reschedule or expire command.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct MutatedRecord {
    #[prost(message, repeated, tag = "1")]
    pub messages: Vec<MutatedMessageRecord>,
    #[prost(bool, tag = "2")]
    pub has_more: bool,
    #[prost(message, repeated, tag = "3")]
    pub held: Vec<HeldMessages>,
    #[prost(uint64, tag = "4")]
    pub due_at_ms: u64,
}

/// The messages with the outcome [`MutationOutcome::Held`] that are in one holding queue.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HeldMessages {
    /// The name of the holding queue.
    #[prost(string, tag = "1")]
    pub holding_queue: String,
    /// The messages' sequence numbers.
    #[prost(uint64, repeated, tag = "2")]
    pub sequences: Vec<u64>,
}

/// The stored outcome of recalling, rescheduling or expiring one message.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct MutatedMessageRecord {
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    #[prost(enumeration = "MutationOutcome", tag = "2")]
    pub outcome: i32,
}

/// The stored result of publishing one message.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ResultRecord {
    /// The message's sequence number. This is 0 unless the message bypassed routing and was stored directly in a queue.
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    /// One entry for each queue that the message was routed to. If this is empty and `sequence` is 0, the message was
    /// unroutable or rejected.
    #[prost(message, repeated, tag = "2")]
    pub copies: Vec<CopyRecord>,
    /// The name of the full queue that rejected the message, if any.
    #[prost(string, optional, tag = "3")]
    pub rejected_by: Option<String>,
}

/// The stored result of routing a message to one of its target queues.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CopyRecord {
    #[prost(string, tag = "1")]
    pub queue: String,
    #[prost(uint64, tag = "2")]
    pub sequence: u64,
    #[prost(bool, tag = "3")]
    pub duplicate: bool,
    #[prost(message, optional, tag = "4")]
    pub conflict: Option<ConflictResult>,
}

/// The result of a publish with `on_conflict` in one queue.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ConflictResult {
    /// The effect of the publish.
    #[prost(enumeration = "ConflictOutcome", tag = "1")]
    pub outcome: i32,
    /// The due time of the message that now waits under this ID.
    #[prost(uint64, tag = "2")]
    pub due_at_ms: u64,
    /// Whether the maximum wait made the message due earlier than requested.
    #[prost(bool, tag = "3")]
    pub capped: bool,
}

/// The effect of a publish with `on_conflict`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ConflictOutcome {
    /// The queue had no message with this ID.
    Inserted = 0,
    /// The waiting message is unchanged, and the new one was discarded.
    Kept = 1,
    /// The new message replaced the waiting one.
    Replaced = 2,
    /// The waiting message has a new due time, and the new one was discarded.
    Rescheduled = 3,
    /// A message with this ID is leased. The new message is not delivered until that lease ends.
    Successor = 4,
}

/// The stored form of a [`crate::Refusal`], used to return the same error when the producer retries.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RefusalRecord {
    #[prost(enumeration = "RefusalKind", tag = "1")]
    pub kind: i32,
    #[prost(string, tag = "2")]
    pub name: String,
    /// The routing key, or the name of a push header or a time zone.
    #[prost(string, tag = "3")]
    pub routing_key: String,
    #[prost(uint64, tag = "4")]
    pub number: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum RefusalKind {
    ExchangeNotFound = 0,
    Unroutable = 1,
    TooManyTargets = 2,
    QueueFull = 3,
    LeaseLost = 4,
    TooManyCopies = 5,
    NothingToDo = 6,
    TooMuchRouting = 7,
    TooMuchCopying = 8,
    ExchangeIsInternal = 9,
    RecallDenied = 10,
    HandlesTooLarge = 11,
    TooManyHeldWithId = 12,
    NoRoomToRetry = 13,
    InDelayQueue = 14,
    HoldingQueueTarget = 20,
    PushPathTooLong = 21,
    PushPathMalformed = 22,
    PushPathEscapes = 23,
    PushSecondQuery = 24,
    PushHeaderNotListed = 25,
    PushHeaderReserved = 26,
    PushHeaderValue = 27,
    CalendarNotFound = 40,
    UnknownTimeZone = 41,
    OvernightDays = 42,
    DueTooFar = 43,
    ExpiresBeforeDue = 44,
}

/// A row of [`crate::Table::Dedupe`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct DedupeRecord {
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    /// The time at which the deduplication window ends, measured on the monotonic clock. This is
    /// [`DedupeRecord::UNIQUE`] if the window lasts until the message is removed.
    #[prost(uint64, tag = "2")]
    pub until_ms: u64,
    /// The due time that a calendar gave the message, or 0. A duplicate reports it.
    #[prost(uint64, tag = "3")]
    pub calendar_due_ms: u64,
}

impl DedupeRecord {
    pub const UNIQUE: u64 = u64::MAX;
}

/// The value stored in [`crate::Table::Timers`] for a timer that expires a deduplication ID or a producer.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ForgetRecord {
    #[prost(string, tag = "1")]
    pub name: String,
}

/// The outcome of recalling, rescheduling or expiring one message. The discriminants are persisted and must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum MutationOutcome {
    /// The message was changed as requested. After a recall, no handler has ever received the job.
    Done = 0,
    /// The message is leased to a consumer and was not changed.
    Leased = 1,
    /// The message is not in this queue. Either it belongs to another queue, or it was removed so long ago that the
    /// queue no longer has a record of it.
    Gone = 2,
    /// No message has been given this sequence number yet, or the queue has no record of this message ID.
    Unknown = 3,
    /// The message was already recalled.
    Recalled = 4,
    /// The message was already acknowledged.
    Acknowledged = 5,
    /// The message has already expired.
    Expired = 6,
    /// The message was rejected, ran out of attempts, or was evicted from a full queue.
    Discarded = 7,
    /// The message was changed as requested, or was already recalled, but its lease had to be revoked. The consumer may
    /// have processed it.
    Revoked = 8,
    /// The message was replaced by a newer message with the same ID.
    Replaced = 9,
    /// The message has left its delayed exchange. Its copies can be found by message ID in their queues.
    Routed = 10,
    /// The message was recalled, now or earlier, while it waited for another attempt.
    RetryCancelled = 11,
    /// The job has failed. A recall has removed it, and any other mutation has left it unchanged.
    Failed = 12,
    /// A delayed exchange holds the message, which was not changed.
    Held = 13,
}
