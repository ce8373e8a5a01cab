//! The records of a queue's message history.

use bytes::Bytes;
use prost::Message;

/// An event in the life of a message.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HistoryEvent {
    /// The type of the event.
    #[prost(enumeration = "HistoryEventKind", tag = "1")]
    pub kind: i32,
    /// The cluster time of the event. It is stored once per page, and filled in when the event is read.
    #[prost(uint64, tag = "2")]
    pub at_ms: u64,
    /// The message's sequence number.
    #[prost(fixed64, tag = "3")]
    pub sequence: u64,
    /// The hash of the message ID, or 0 if the message has none.
    #[prost(fixed64, tag = "4")]
    pub message_id_hash: u64,
    /// The number of the delivery attempt, starting at 1. It is 0 if the event is not about a delivery.
    #[prost(uint32, tag = "5")]
    pub attempt: u32,
    /// The due time after a publish, a reschedule or a delayed retry, and otherwise 0.
    #[prost(fixed64, tag = "6")]
    pub due_at_ms: u64,
    /// The error that the consumer reported. May be empty.
    #[prost(string, tag = "7")]
    pub error: String,
    /// The result for a message that expired, was rejected, ran out of attempts, was evicted or was routed.
    #[prost(enumeration = "Disposition", tag = "8")]
    pub disposition: i32,
    /// The ID of a queue that the message moved from or to. If this is set, the record is only a
    /// [link](crate::HistoryLink), and is not reported as an event.
    #[prost(uint64, tag = "20")]
    pub linked_queue: u64,
    /// The message's sequence number in `linked_queue`.
    #[prost(uint64, tag = "21")]
    pub linked_sequence: u64,
    /// The stack trace of the error. May be empty.
    #[prost(string, tag = "13")]
    pub stack_trace: String,
    /// The name of the worker that reported the failure. May be empty.
    #[prost(string, tag = "14")]
    pub worker: String,
    /// The user who recalled, replaced, rescheduled, expired, retried or moved the message. May be empty.
    #[prost(string, tag = "15")]
    pub user: String,
    /// The message ID. To save space, only the publish has it, and the ending of a message that may have outlived that
    /// event.
    #[prost(string, tag = "16")]
    pub message_id: String,
}

impl HistoryEvent {
    /// Returns whether the event removed the message from its queue.
    pub fn is_final(&self) -> bool {
        let only_ends_lease = self.kind() == HistoryEventKind::Revoked && self.attempt != 0;
        let is_kept = matches!(self.disposition(), Disposition::Retained | Disposition::Failed);
        self.kind() >= HistoryEventKind::Acknowledged && !only_ends_lease && !is_kept
    }

    /// Returns the total size of the error, the stack trace and the worker's name.
    pub fn failure_bytes(&self) -> usize {
        self.error.len() + self.stack_trace.len() + self.worker.len()
    }
}

/// The state of a message after a [`HistoryEvent`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Disposition {
    /// The event has no further result.
    None = 0,
    /// The message was passed to the queue's dead-letter target.
    DeadLettered = 1,
    /// The message could not be routed, and stays in the queue. Another event follows when it leaves.
    Retained = 2,
    /// The message was dropped, because no target queue existed or accepted it.
    Lost = 3,
    /// The message stays in the queue as failed. Another event follows when it leaves.
    Failed = 4,
}

impl From<HistoryEventKind> for HistoryEvent {
    fn from(kind: HistoryEventKind) -> HistoryEvent {
        HistoryEvent { kind: kind.into(), ..HistoryEvent::default() }
    }
}

/// The type of a [`HistoryEvent`]. From `Acknowledged` on, the event removes the message from its queue, unless
/// its [`Disposition`] says otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum HistoryEventKind {
    /// The message was stored in the queue.
    Published = 0,
    /// The due time was changed.
    Rescheduled = 1,
    /// The message was leased to a consumer.
    Delivered = 2,
    /// The consumer reported a failure.
    Failed = 3,
    /// The lease expired.
    TimedOut = 4,
    /// The consumer disappeared while it was processing the message.
    ConsumerLost = 5,
    /// The consumer postponed the message without using an attempt.
    Snoozed = 6,
    /// The message was requeued immediately without using an attempt.
    Returned = 7,
    /// The message was acknowledged.
    Acknowledged = 8,
    /// The message was recalled while it was waiting.
    Recalled = 9,
    /// The message was recalled while a handler may have been running. If `attempt` is set, the event is not final: a
    /// reschedule or expiry revoked that lease.
    Revoked = 10,
    /// A newer message with the same ID took the message's place.
    Replaced = 11,
    /// The message expired.
    Expired = 12,
    /// The consumer rejected the message.
    Rejected = 13,
    /// The message used its last attempt.
    Exhausted = 14,
    /// The message was removed from a full queue.
    Evicted = 15,
    /// The message was moved to another queue.
    Moved = 16,
    /// The message became due in a delayed exchange and was routed.
    Routed = 17,
    /// The message became due in a delayed exchange and matched no queue.
    Unroutable = 18,
    /// The failed message exceeded the queue's age or size limit for failed messages.
    Dropped = 19,
}

/// The extent of a queue's history, stored in the queue's record.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct HistoryRecord {
    /// The number of the oldest stored page.
    #[prost(uint64, tag = "1")]
    pub first_page: u64,
    #[prost(uint64, tag = "2")]
    pub next_page: u64,
    /// The size of the stored pages, including their share of the index.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// The cluster time after which no events are missing.
    #[prost(uint64, tag = "4")]
    pub since_ms: u64,
    /// Whether no events are missing since the queue was created.
    #[prost(bool, tag = "5")]
    pub is_complete: bool,
    /// The deadline of the retention timer on the monotonic clock, or 0 if it is not set.
    #[prost(uint64, tag = "6")]
    pub timer_ms: u64,
}

/// A row of [`crate::Table::History`]: consecutive events of one queue from one log entry.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct HistoryPageRecord {
    #[prost(uint64, tag = "1")]
    pub at_ms: u64,
    /// The monotonic timestamp from which the retention period is measured.
    #[prost(uint64, tag = "2")]
    pub elapsed_ms: u64,
    /// The low four bytes of the sequence numbers and message ID hashes in `events`.
    #[prost(bytes = "bytes", tag = "3")]
    pub fingerprints: Bytes,
    /// Length-delimited [`HistoryEvent`]s. They stay encoded, because only a lookup that matches needs them.
    #[prost(bytes = "bytes", tag = "4")]
    pub events: Bytes,
}

/// A row of [`crate::Table::HistoryIndex`]: the fingerprints of a segment of pages.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct HistoryIndexRecord {
    /// One element per page, ending with the last page of the segment.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub pages: Vec<Bytes>,
}
