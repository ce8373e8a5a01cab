//! Records for messages and their state.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

use super::encoding::encoded_len;
use super::failure::MovedFrom;
use crate::command::{ConflictAction, Content, OnConflict};

/// A row of [`crate::Table::Messages`]: the part of a message that does not depend on its state.
#[derive(Clone, PartialEq, Message)]
pub struct MessageRecord {
    /// The body, headers and properties set by the application.
    #[prost(message, required, tag = "1")]
    pub content: Content,
    /// The priority, from 0 to 255.
    #[prost(uint32, tag = "2")]
    pub priority: u32,
    /// The cluster time at which the message was published.
    #[prost(uint64, tag = "3")]
    pub published_at_ms: u64,
    /// The original due time.
    #[prost(uint64, tag = "4")]
    pub due_at_ms: u64,
    /// The original expiry time, or 0 if the message never expires.
    #[prost(uint64, tag = "5")]
    pub expires_at_ms: u64,
    /// The exchange that the message was published to, or empty for the default exchange.
    #[prost(string, tag = "6")]
    pub exchange: String,
    /// The routing key that the message was published with. For the default exchange, an empty key stands for the
    /// queue's name.
    #[prost(string, tag = "7")]
    pub routing_key: String,
    /// The ordering group, or empty for none.
    #[prost(string, tag = "8")]
    pub group: String,
    /// The message's TTL, measured from the time that it becomes ready, or 0 for no limit. It is capped by the queue's
    /// message TTL.
    #[prost(uint64, tag = "9")]
    pub ttl_ms: u64,
    /// The absolute expiry time requested by the publisher, or 0 if unset.
    #[prost(uint64, tag = "10")]
    pub published_expiry_ms: u64,
    /// The body's ID in [`crate::Table::Bodies`] if several queues share the body, or 0 if the body is stored inline.
    #[prost(uint64, tag = "11")]
    pub shared_body: u64,
    /// The dead-letter history, newest first.
    #[prost(message, repeated, tag = "12")]
    pub deaths: Vec<Death>,
    /// The deduplication ID. Empty if the message has none or was stored before this field was added.
    #[prost(string, tag = "20")]
    pub dedupe_id: String,
    /// Extra routing keys, used together with `routing_key` if the message is routed again. They are not exposed to
    /// clients.
    #[prost(string, repeated, tag = "21")]
    pub additional_keys: Vec<String>,
    /// Whether the message has a [TTL of 0](crate::PublishMessage::zero_ttl).
    #[prost(bool, tag = "22")]
    pub zero_ttl: bool,
    /// The published priority if an AMQP queue has lowered it, and otherwise 0. It is restored when the message moves
    /// to another queue.
    #[prost(uint32, tag = "23")]
    pub published_priority: u32,
    /// Whether this is an at-least-once dead letter that waits in a delayed exchange. A full queue cannot
    /// reject it.
    #[prost(bool, tag = "24")]
    pub at_least_once: bool,
    /// The product of the numbers of target queues of the message's consecutive expiries and overflows, or 0 if it has
    /// had none. See [`crate::limits::CASCADE_COPIES_MAX`].
    #[prost(uint32, tag = "25")]
    pub cascade_copies: u32,
    /// The publish time of the first message in the chain that this message replaced, or 0 if there is none.
    #[prost(uint64, tag = "26")]
    pub first_published_at_ms: u64,
    /// The conflict action that the message was published with.
    #[prost(enumeration = "ConflictAction", optional, tag = "27")]
    pub conflict_action: Option<i32>,
    /// The sequence number that the message received when it was published. It is 0 until the message moves to
    /// another queue.
    #[prost(uint64, tag = "28")]
    pub version: u64,
    /// The ID of the only queue in which `conflict_action` applies, or 0 until the message is dead-lettered or moved.
    #[prost(uint64, tag = "29")]
    pub conflict_queue: u64,
    /// The [recall pattern](crate::PublishMessage::recall_pattern) that the publisher had when it published the message.
    #[prost(string, optional, tag = "30")]
    pub recall_pattern: Option<String>,
    /// The sequence number minus the message's *rank*, which orders messages with the same ready time. It is 0 unless
    /// a member of a group has kept its rank from a delayed exchange, or taken that of a message that it replaced.
    #[prost(uint64, tag = "31")]
    pub rank_offset: u64,
    /// Whether the message has an ID and may yet arrive in a queue that has finished a newer version: it is held by a
    /// delayed exchange, or has been dead-lettered or moved.
    #[prost(bool, tag = "32")]
    pub is_tracked: bool,
    /// The TTL that the publisher requested, or 0 for none. A dead letter has none.
    #[prost(uint64, tag = "33")]
    pub published_ttl_ms: u64,
    /// The message from which this one was dead-lettered or moved.
    #[prost(message, optional, boxed, tag = "34")]
    pub moved_from: Option<Box<MovedFrom>>,
    /// The user who published the message, if it has a conflict action. The history of the messages that it displaces
    /// names this user.
    #[prost(string, tag = "35")]
    pub publisher: String,
}

/// An entry in a message's dead-letter history. There is one entry for each combination of queue and reason.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Death {
    /// The queue that dead-lettered the message.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// The reason that the message was dead-lettered.
    #[prost(enumeration = "DeathReason", tag = "2")]
    pub reason: i32,
    /// The exchange through which the message reached the queue.
    #[prost(string, tag = "3")]
    pub exchange: String,
    /// The routing key with which the message reached the queue.
    #[prost(string, tag = "4")]
    pub routing_key: String,
    /// The number of times that the queue dead-lettered the message for this reason.
    #[prost(uint64, tag = "5")]
    pub count: u64,
    /// The cluster time at which the queue first dead-lettered the message for this reason.
    #[prost(uint64, tag = "6")]
    pub first_at_ms: u64,
    /// The cluster time at which the queue last dead-lettered the message for this reason.
    #[prost(uint64, tag = "7")]
    pub last_at_ms: u64,
    /// The error that the consumer gave with the most recent rejection. May be empty.
    #[prost(string, tag = "10")]
    pub error: String,
    /// The stack trace of the error. May be empty.
    #[prost(string, tag = "13")]
    pub stack_trace: String,
    /// The name of the worker that reported the failure. May be empty.
    #[prost(string, tag = "14")]
    pub worker: String,
    /// Whether the message was retried or moved after this dead-letter event, but before any later one. That resets
    /// dead-letter cycle detection.
    #[prost(bool, tag = "11")]
    pub moved: bool,
    /// Whether an AMQP message reached the queue with additional routing keys.
    #[prost(bool, tag = "12")]
    pub had_additional_keys: bool,
    /// Whether the message was already a dead letter in the queue, and only expired or overflowed there.
    #[prost(bool, tag = "20")]
    pub passed_on: bool,
}

/// The reason that a message was dead-lettered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum DeathReason {
    /// The message expired.
    Expired = 0,
    /// A consumer rejected the message.
    Rejected = 1,
    /// The message ran out of attempts.
    Exhausted = 2,
    /// The message was evicted from a full queue.
    Overflow = 3,
}

/// A compact summary of a message. It is stored in the message's timer, index entry or lease, so that the message can
/// change state without being read from the store.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Ticket {
    #[prost(uint32, tag = "1")]
    pub priority: u32,
    #[prost(uint32, tag = "2")]
    pub delivery_count: u32,
    /// The expiry time, or 0 if the message never expires.
    #[prost(uint64, tag = "3")]
    pub expires_at_ms: u64,
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
    /// Whether the due time has changed because the message was rescheduled or was requeued with a delay. If so, the
    /// new due time is in [`crate::Table::Places`].
    #[prost(bool, tag = "5")]
    pub moved: bool,
    /// The body's ID in [`crate::Table::Bodies`] if the body is shared, or 0 if it is stored inline.
    #[prost(uint64, tag = "6")]
    pub shared_body: u64,
    /// The hash of the message ID, as indexed in [`crate::Table::MessageIds`], or 0 if the message has no ID.
    #[prost(fixed64, tag = "7")]
    pub message_id: u64,
    /// The hash of the ordering group, or 0 for none.
    #[prost(fixed64, tag = "8")]
    pub group: u64,
    /// The deduplication mode, which determines whether the `dedupe_id` can be reused as soon as the message is
    /// removed.
    #[prost(enumeration = "DedupeKind", tag = "20")]
    pub dedupe: i32,
    /// The number of requeues that did not count as delivery attempts.
    #[prost(uint32, tag = "21")]
    pub requeued: u32,
    /// Whether this is a *suspect*, which may have crashed a consumer. Until the message is settled, it is delivered
    /// only to a consumer that holds no other messages.
    #[prost(bool, tag = "22")]
    pub alone: bool,
    /// The size of the message's metadata (everything except the body), in bytes. Sizes below [`METADATA_BYTES_MIN`]
    /// are recorded as 0.
    #[prost(uint64, tag = "23")]
    pub metadata_bytes: u64,
    /// See [`MessageRecord::extra_bytes`]. Both this value and [`Self::bytes`] count toward the queue's size.
    #[prost(uint64, tag = "24")]
    pub extra_bytes: u64,
    /// Whether routing is deferred until the message is due. If `true`, the message is routed through its exchange at
    /// that time, instead of becoming ready in this queue. See [`crate::apply::message::delayed_routing`].
    #[prost(bool, tag = "25")]
    pub routes_due: bool,
    /// Whether the message has a [TTL of 0](crate::PublishMessage::zero_ttl).
    #[prost(bool, tag = "26")]
    pub zero_ttl: bool,
    /// See [`MessageRecord::rank_offset`]. A bulk reschedule can change it.
    #[prost(uint64, tag = "29")]
    pub rank_offset: u64,
    /// The time of the first publish that has changed the due time since the last delivery, or 0 if there is none.
    #[prost(uint64, tag = "30")]
    pub debounced_since_ms: u64,
    /// Whether a handler received the job before its current series of attempts: in another queue, before a retry or
    /// an export, or as a message that this one replaced or succeeded.
    #[prost(bool, tag = "34")]
    pub received_earlier: bool,
    /// Whether the job was imported after a handler had received it. Its group was waiting for it then, and does so
    /// again if it is the first member to become ready.
    #[prost(bool, tag = "40")]
    pub resumes_group: bool,
    /// See [`MessageRecord::is_dead_letter_in`].
    #[prost(bool, tag = "35")]
    pub is_dead_letter: bool,
    /// See [`MessageRecord::is_tracked`].
    #[prost(bool, tag = "31")]
    pub is_tracked: bool,
    /// Whether a handler may still be running because a lease ended without an ack or nack. Later deliveries
    /// do not clear this flag.
    #[prost(bool, tag = "28")]
    pub lease_lost: bool,
    /// Whether an attempt has failed, here or in an earlier queue. Such a message has a history even without an ID, and
    /// may have a row in [`crate::Table::LastFailures`].
    #[prost(bool, tag = "33")]
    pub has_failed: bool,
    /// The due time in the key of the message's record, or 0 if the record is stored in publish order.
    #[prost(uint64, tag = "9")]
    pub key_due_ms: u64,
    /// The time from which [`crate::QueueSettings::stalled_after_ms`] is measured, or 0 if that is the current due
    /// time. A failed attempt keeps the first due time here. Under a rate limit, it is the time of the first delivery.
    #[prost(uint64, tag = "41")]
    pub pending_since_ms: u64,
    /// Whether the message was requeued for an attempt that is too late. It then counts toward the queue's
    /// `stalled_retries`.
    #[prost(bool, tag = "42")]
    pub is_stalled_retry: bool,
    /// Whether a restore may have lost a delivery of the job. This affects only what a recall or an export reports.
    #[prost(bool, tag = "43")]
    pub delivery_lost: bool,
}

impl Ticket {
    /// Returns whether the message has a row in [`crate::Table::Places`].
    #[inline]
    pub fn has_place(&self) -> bool {
        self.moved || self.key_due_ms != 0
    }

    /// Returns whether the message is delivered through a group. Suspects without a group of their own form group 0.
    #[inline]
    pub fn is_group_member(&self) -> bool {
        self.group != 0 || self.alone
    }

    /// Returns the ticket of a message that starts again with its first attempt.
    pub fn with_all_attempts(self) -> Ticket {
        let received_earlier = self.was_received();
        Ticket {
            delivery_count: 0,
            requeued: 0,
            alone: false,
            debounced_since_ms: 0,
            received_earlier,
            resumes_group: false,
            ..self
        }
    }

    /// Returns whether a message that is due at `due_ms` may be unable to start then, because of its group or expiry.
    #[inline]
    pub fn is_conditional(&self, due_ms: u64) -> bool {
        self.group != 0 || self.is_expired(due_ms)
    }

    /// Returns whether the message has been leased before.
    pub fn was_delivered(&self) -> bool {
        self.delivery_count > 0 || self.requeued > 0
    }

    /// Returns whether any handler may ever have received the job, according to the log entries that have survived.
    pub fn was_received(&self) -> bool {
        self.was_delivered() || self.received_earlier || self.lease_lost
    }

    /// Returns whether a recall must not claim that no handler has received the job.
    pub fn may_be_received(&self) -> bool {
        self.was_received() || self.delivery_lost
    }

    /// Returns whether the message has been leased before, or a handler may still be running one that it replaced.
    pub fn has_run(&self) -> bool {
        self.was_delivered() || self.lease_lost
    }

    /// Returns whether the message has expired at `now_ms`.
    #[inline]
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms != 0 && self.expires_at_ms <= now_ms
    }

    /// Returns the number of the current or next delivery attempt, starting at 1.
    pub fn attempt(&self) -> u32 {
        self.delivery_count.saturating_add(1)
    }

    /// Returns the approximate size of the message in a delivery.
    #[inline]
    pub fn delivered_bytes(&self) -> u64 {
        self.bytes.saturating_add(self.metadata_bytes)
    }

    /// Returns the approximate number of bytes that reading the message costs, including its dead-letter history.
    #[inline]
    pub fn read_bytes(&self) -> u64 {
        self.size().max(self.delivered_bytes())
    }

    /// Returns the number of bytes that the message adds to its queue's size.
    #[inline]
    pub fn size(&self) -> u64 {
        self.bytes.saturating_add(self.extra_bytes)
    }
}

/// The size below which message metadata (headers and dead-letter history) is counted as 0 bytes. Most messages fall
/// below this threshold, and their metadata is negligible even in a batch of 1,000 messages.
pub(crate) const METADATA_BYTES_MIN: u64 = 1024;

/// The deduplication mode, which determines how long a message's `dedupe_id` suppresses duplicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum DedupeKind {
    /// The message has no `dedupe_id`, or the deduplication mode was not recorded.
    None = 0,
    /// Duplicates are suppressed until the queue's deduplication window ends or the message is recalled.
    Window = 1,
    /// Duplicates are suppressed for as long as the message is in the queue.
    Unique = 2,
}

/// The final outcome of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum EndingKind {
    Acknowledged = 0,
    Recalled = 1,
    Expired = 2,
    /// The message was rejected, ran out of attempts, or was evicted from a full queue.
    Discarded = 3,
    Revoked = 4,
    Replaced = 5,
    Routed = 6,
    /// The message was recalled while it waited for another attempt.
    RetryCancelled = 7,
    /// The message lives on in another queue. Without this record, an earlier message would answer for its ID.
    Moved = 8,
}

/// A record of why a message was removed from its queue.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct EndingRecord {
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    #[prost(enumeration = "EndingKind", tag = "2")]
    pub kind: i32,
    /// The hash of the message ID, or 0 if the message had no ID.
    #[prost(fixed64, tag = "3")]
    pub message_id: u64,
    /// Whether a handler may still have been running the message. See [`Ticket::lease_lost`].
    #[prost(bool, tag = "5")]
    pub lease_lost: bool,
}

/// A row of [`crate::Table::Endings`]. It lists the outcomes of messages recently removed from a queue, oldest first.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct EndingsRecord {
    #[prost(message, repeated, tag = "1")]
    pub endings: Vec<EndingRecord>,
}

/// A row of [`crate::Table::Places`], which holds a message's current due time and expiry time. It is used for messages
/// whose due time has changed since they were published, and for messages that are keyed by due time.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct PlaceRecord {
    #[prost(uint64, tag = "1")]
    pub due_at_ms: u64,
    /// The updated expiry time, or `None` if the message's original expiry time still applies.
    #[prost(uint64, optional, tag = "2")]
    pub expires_at_ms: Option<u64>,
    /// See [`Ticket::key_due_ms`].
    #[prost(uint64, tag = "3")]
    pub key_due_ms: u64,
    #[prost(uint32, tag = "4")]
    pub priority: u32,
    /// See [`Ticket::rank_offset`].
    #[prost(uint64, tag = "5")]
    pub rank_offset: u64,
}

/// The value stored for an expiry timer in [`crate::Table::Timers`]. It holds the message's summary and queue position.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct ExpiryRecord {
    #[prost(message, required, tag = "1")]
    pub ticket: Ticket,
    /// The time at which the message becomes or became ready.
    #[prost(uint64, tag = "2")]
    pub due_at_ms: u64,
}

/// A removed message that has yet to be dead-lettered or routed, or has failed: a row of [`crate::Table::Timers`],
/// [`crate::Table::Retained`] or [`crate::Table::Failed`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct DeathRecord {
    #[prost(message, required, tag = "1")]
    pub ticket: Ticket,
    #[prost(enumeration = "DeathReason", tag = "2")]
    pub reason: i32,
    /// `true` for a delayed message that is now due and must be routed by its exchange, or `false` for a dead letter.
    /// `reason` applies only to dead letters.
    #[prost(bool, tag = "5")]
    pub is_routed: bool,
    /// The error given by the consumer that rejected the message.
    #[prost(string, tag = "3")]
    pub error: String,
    /// The stack trace of the error. May be empty.
    #[prost(string, tag = "13")]
    pub stack_trace: String,
    /// The name of the worker that reported the failure. May be empty.
    #[prost(string, tag = "14")]
    pub worker: String,
    /// The highest ID of any target queue processed so far, or 0 if none has been processed. Copying resumes with the
    /// next target queue.
    #[prost(uint64, tag = "4")]
    pub reached: u64,
    /// The cluster time at which the message was retained or failed, and otherwise 0.
    #[prost(uint64, tag = "6")]
    pub retained_at_ms: u64,
    /// The time at which the message failed, on the monotonic clock, or `None` if it is to be routed.
    #[prost(uint64, optional, tag = "7")]
    pub failed_at_ms: Option<u64>,
}

impl DeathRecord {
    /// Returns the size of the error, stack trace and worker name, in bytes.
    pub fn failure_bytes(&self) -> u64 {
        (self.error.len() + self.stack_trace.len() + self.worker.len()) as u64
    }

    /// Returns the number of bytes that the message adds to its queue's size while it is retained or failed.
    pub fn size(&self) -> u64 {
        self.ticket.size().saturating_add(self.failure_bytes())
    }

    /// Returns whether a dead letter leaves its dead-letter queue without failing again.
    pub fn passes_on(&self) -> bool {
        self.ticket.is_dead_letter && !self.reason().is_verdict()
    }

    /// Builds the history entry for a message that leaves `queue`. A retained message left it when it was retained.
    pub fn history_entry(&self, queue: &str, message: &MessageRecord, now_ms: u64) -> Death {
        let at_ms = if self.retained_at_ms == 0 { now_ms } else { self.retained_at_ms };
        Death {
            queue: queue.to_owned(),
            reason: self.reason().into(),
            exchange: message.exchange.clone(),
            routing_key: message.routing_key_in(queue).to_owned(),
            count: 1,
            first_at_ms: at_ms,
            last_at_ms: at_ms,
            error: self.error.clone(),
            stack_trace: self.stack_trace.clone(),
            worker: self.worker.clone(),
            ..Death::default()
        }
    }
}

/// A row of [`crate::Table::Versions`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct VersionsRecord {
    /// The number of reasons to keep this row.
    #[prost(uint64, tag = "1")]
    pub references: u64,
    /// For each queue ID, the version below which a message must not arrive there.
    #[prost(btree_map = "uint64, uint64", tag = "2")]
    pub finished: BTreeMap<u64, u64>,
    /// For each queue ID in `finished`, the user who published that version, if known.
    #[prost(btree_map = "uint64, string", tag = "3")]
    pub users: BTreeMap<u64, String>,
    /// Like `finished`, but without the versions that were recalled before any handler received them.
    #[prost(btree_map = "uint64, uint64", tag = "4")]
    pub received: BTreeMap<u64, u64>,
}

/// A message body that is shared by several queues, stored in [`crate::Table::Bodies`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct BodyRecord {
    #[prost(bytes = "bytes", tag = "1")]
    pub body: Bytes,
}

/// A counter stored in [`crate::Table::BodyShares`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct CountRecord {
    #[prost(uint64, tag = "1")]
    pub count: u64,
}

impl DeathReason {
    pub(crate) fn name(self) -> &'static str {
        match self {
            DeathReason::Expired => "expired",
            DeathReason::Rejected => "rejected",
            DeathReason::Exhausted => "exhausted",
            DeathReason::Overflow => "overflow",
        }
    }

    /// Returns whether a consumer caused the message to be dead-lettered. If such a message returns to the same queue,
    /// it is treated as a retry rather than a dead-letter cycle.
    pub(crate) fn is_verdict(self) -> bool {
        matches!(self, DeathReason::Rejected | DeathReason::Exhausted)
    }
}

impl MessageRecord {
    /// Returns the message's version, given its current sequence number.
    pub(crate) fn version_or(&self, sequence: u64) -> u64 {
        if self.version == 0 { sequence } else { self.version }
    }

    /// Records the version of a message that is about to get a new sequence number.
    pub(crate) fn preserve_version(&mut self, sequence: u64) {
        self.version = self.version_or(sequence);
    }

    /// Returns the number of failed attempts in earlier queues.
    #[inline]
    pub(crate) fn earlier_attempts(&self) -> u32 {
        self.moved_from.as_ref().map_or(0, |from| from.attempts)
    }

    /// Records the queue and sequence number that a dead-lettered or moved message leaves.
    pub(crate) fn leave(&mut self, queue: u64, sequence: u64, ticket: &Ticket, was_only_delayed: bool) {
        let attempts = self.earlier_attempts().saturating_add(ticket.delivery_count);
        let ttl_ms = match &self.moved_from {
            Some(from) if ticket.is_dead_letter => from.ttl_ms,
            _ if ticket.zero_ttl => 0,
            _ => self.published_ttl_ms,
        };
        // A dead letter does not expire, but its job still has a deadline.
        let earlier_ms =
            self.moved_from.as_ref().filter(|from| !from.was_only_delayed).map_or(0, |from| from.expires_at_ms);
        let expires_at_ms = min_nonzero(self.published_expiry_ms, earlier_ms);
        let from = MovedFrom { queue, sequence, attempts, was_only_delayed, ttl_ms, expires_at_ms };
        self.moved_from = Some(Box::new(from));
    }

    /// Returns the death with which the job last failed, however many dead-letter queues have passed it on since.
    pub(crate) fn failure(&self) -> Option<&Death> {
        self.deaths.iter().find(|death| !death.passed_on).or(self.deaths.last())
    }

    /// Gives a dead letter the TTL and expiry time back that it had when it failed.
    pub(crate) fn restore_deadline(&mut self) {
        if let Some(from) = &self.moved_from {
            self.published_ttl_ms = from.ttl_ms;
            self.published_expiry_ms = from.expires_at_ms;
        }
    }

    /// Returns whether the message is a dead letter in `queue`, which holds it. It is work instead if it was moved,
    /// has only passed through delay queues, or has come back for a retry.
    pub(crate) fn is_dead_letter_in(&self, queue: &str) -> bool {
        let mut recent = self.deaths.iter().take_while(|death| !death.moved);
        let Some(latest) = recent.next() else { return false };
        let has_returned = latest.queue == queue
            || self.failure().is_some_and(|death| death.queue == queue)
            || latest.reason() == DeathReason::Expired && recent.any(|death| death.queue == queue);
        !has_returned && self.moved_from.as_ref().is_none_or(|from| !from.was_only_delayed)
    }

    /// Returns the conflict handling that applies to the stored message in a queue.
    pub(crate) fn on_conflict_in(&self, queue_id: u64) -> Option<OnConflict> {
        let action = self.conflict_action.filter(|_| self.conflict_queue == 0 || self.conflict_queue == queue_id)?;
        Some(OnConflict { action, max_wait_ms: 0 })
    }

    /// Returns whether the message's conflict action discards older bodies in a queue.
    pub(crate) fn replaces_in(&self, queue_id: u64) -> bool {
        let action = self.on_conflict_in(queue_id).map(|options| options.action());
        matches!(action, Some(ConflictAction::Replace | ConflictAction::ReplaceBody))
    }

    /// Returns a record with only the fields that are needed to locate the message and resolve a conflict with it.
    pub(crate) fn conflict_fields(&self) -> MessageRecord {
        MessageRecord {
            content: Content { message_id: self.content.message_id.clone(), ..Content::default() },
            routing_key: self.routing_key.clone(),
            recall_pattern: self.recall_pattern.clone(),
            version: self.version,
            priority: self.priority,
            rank_offset: self.rank_offset,
            due_at_ms: self.due_at_ms,
            published_at_ms: self.published_at_ms,
            first_published_at_ms: self.first_published_at_ms,
            published_expiry_ms: self.published_expiry_ms,
            conflict_action: self.conflict_action,
            conflict_queue: self.conflict_queue,
            ..MessageRecord::default()
        }
    }

    /// Limits the conflict action to the first queue that the message leaves. A dead-letter queue must keep every
    /// failure.
    pub(crate) fn confine_action(&mut self, queue_id: u64) {
        if self.on_conflict_in(queue_id).is_some() {
            self.conflict_queue = queue_id;
        }
    }

    /// Returns the approximate size of the content and the dead-letter history, in bytes.
    #[inline]
    pub fn size(&self) -> usize {
        self.content.size() + self.deaths.iter().map(encoded_len).sum::<usize>()
    }

    /// Returns the bytes that count toward a queue's size besides the body: the headers, and the errors, stack trace
    /// and worker names in the dead-letter history.
    #[inline]
    pub(crate) fn extra_bytes(&self) -> u64 {
        let failures = self.deaths.iter().map(|death| death.error.len() + death.stack_trace.len() + death.worker.len());
        (self.content.headers_bytes() + failures.sum::<usize>()) as u64
    }

    /// Adds the newest death. A message keeps one stack trace, so that repeated failures add little to its size.
    pub(crate) fn push_death(&mut self, death: Death) {
        if !death.stack_trace.is_empty() {
            self.deaths.iter_mut().for_each(|older| older.stack_trace = String::new());
        }
        self.deaths.insert(0, death);
    }

    /// Returns the routing key with which the message reached `queue`.
    pub fn routing_key_in<'a>(&'a self, queue: &'a str) -> &'a str {
        if self.exchange.is_empty() && self.routing_key.is_empty() && self.additional_keys.is_empty() {
            queue
        } else {
            &self.routing_key
        }
    }

    /// Returns the message's current due time and expiry time. `place` is the message's record in
    /// [`crate::Table::Places`], if any, and overrides the original times.
    pub(crate) fn current_times(&self, place: Option<PlaceRecord>) -> (u64, u64) {
        let Some(place) = place else { return (self.due_at_ms, self.expires_at_ms) };
        (place.due_at_ms, place.expires_at_ms.unwrap_or(self.expires_at_ms))
    }

    /// Returns the expiry time if the message becomes ready at `due_at_ms`, or 0 if it never expires.
    pub(crate) fn expiry_if_ready_at(&self, due_at_ms: u64) -> u64 {
        let by_age = if self.ttl_ms == 0 { 0 } else { due_at_ms.saturating_add(self.ttl_ms) };
        min_nonzero(by_age, self.published_expiry_ms)
    }

    /// Returns the size of the record excluding the message body, or 0 if that size is below [`METADATA_BYTES_MIN`].
    pub(crate) fn metadata_bytes(&self) -> u64 {
        let texts = [&self.exchange, &self.routing_key, &self.group, &self.dedupe_id, &self.publisher].map(String::len);
        let pattern_bytes = self.recall_pattern.as_ref().map_or(0, String::len);
        let texts_bytes = texts.into_iter().sum::<usize>() + pattern_bytes + self.content.texts_bytes();
        // Fast path: almost all messages have far less metadata than `METADATA_BYTES_MIN`. Do not compute their exact
        // size, because that would take longer than storing them.
        if self.content.headers.is_empty()
            && self.deaths.is_empty()
            && self.additional_keys.is_empty()
            && texts_bytes < SMALL_TEXT_BYTES
        {
            return 0;
        }
        let bytes = encoded_len(self) - self.content.body.len();
        Some(bytes as u64).filter(|bytes| *bytes >= METADATA_BYTES_MIN).unwrap_or_default()
    }
}

/// The threshold for skipping the metadata size calculation. If a message has no headers and its text fields total
/// fewer bytes than this, its metadata is guaranteed to be smaller than [`METADATA_BYTES_MIN`].
const SMALL_TEXT_BYTES: usize = 512;

/// Returns the smaller of two times or durations, ignoring a value of 0 (unset).
pub(crate) fn min_nonzero(one: u64, other: u64) -> u64 {
    match (one, other) {
        (0, set) | (set, 0) => set,
        (one, other) => one.min(other),
    }
}
