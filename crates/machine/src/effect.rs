//! The side effects that the Raft leader executes after applying a log entry.

use std::sync::Arc;

use crate::command::Lease;
use crate::record::{FiringOutcome, MessageRecord};

/// An action for the leader to take after applying an entry.
#[derive(Debug, Clone, PartialEq)]
#[allow(missing_docs, reason = "the fields are IDs or are documented by their variants")]
pub enum Effect {
    /// Send a delivery on the consumer's stream.
    Deliver { consumer: u64, attachment: u64, delivery: Delivery },
    /// Tell the consumer that it has lost a lease.
    Revoked { consumer: u64, attachment: u64, lease: Lease, reason: RevokeReason },
    /// Tell the consumer to start or stop requesting messages on [demand](crate::Demand).
    FlowChanged { consumer: u64, attachment: u64, on_demand: bool },
    /// Tell the coordinator of a pulled consumer what the consumer holds, and what it could take.
    Pulled { attachment: u64, status: PullStatus },
    /// Close the consumer's stream.
    CloseConsumer { consumer: u64, attachment: u64, reason: CloseReason },
    /// Wake one blocked receive request, because the queue has a ready message that no connected consumer can accept.
    Wake { queue: u64 },
    /// The queue was deleted or its idle TTL changed. All receive requests that are blocked on it must be woken.
    QueueChanged { queue: u64 },
    /// The queue's entry in [`Machine::push_queues`](crate::Machine::push_queues) has changed. This precedes the
    /// deliveries to which the change applies.
    PushChanged { queue: u64 },
    /// A user declared a schedule or set a push URL, so the leader must check that user's access again.
    WorkDeclared,
    /// Warn that an `x-delay` header had no effect. Emitted once per queue.
    DelayIgnored { queue: String },
    /// Warn that a due message could not be routed, and is retained in its exchange's holding queue.
    Unroutable { exchange: String, routing_key: String },
    /// Report that a schedule reached a due time or was triggered manually.
    Fired { outcome: FiringOutcome },
    /// The users or their console sessions changed. Every node handles this effect, not only the leader.
    UsersChanged,
    /// The namespace catalog changed. Every node handles this effect, not only the leader.
    CatalogChanged,
}

/// The state of a [pulled](crate::Attach::is_pulled) consumer in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PullStatus {
    /// The queue ID.
    pub queue: u64,
    /// The number of leases that the consumer holds.
    pub held: u32,
    /// Whether one of them needs isolation, so that the client must get no other message.
    pub is_isolated: bool,
    /// Whether this follows the deliveries of a [`crate::Take`].
    pub answers_take: bool,
    /// Whether more messages are ready. If not, an [`Effect::Wake`] announces the next.
    pub has_ready: bool,
    /// Whether a message waits for a client that holds nothing.
    pub has_suspect: bool,
}

/// The reason that a lease was taken from a connected consumer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RevokeReason {
    /// A client recalled the message.
    Recalled,
    /// A client rescheduled the message.
    Rescheduled,
    /// A client expired the message.
    Expired,
    /// The work timeout elapsed.
    TimedOut,
}

/// The server's reason for closing a consumer's stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseReason {
    /// Another stream connected with the same consumer ID and replaced this stream.
    Displaced,
    /// The consumer's queue was deleted.
    QueueDeleted,
}

/// A message that is leased to a client.
#[derive(Debug, Clone, PartialEq)]
pub struct Delivery {
    /// The queue ID.
    pub queue: u64,
    /// The message's sequence number.
    pub sequence: u64,
    /// The lease token, which identifies this delivery of the message.
    pub token: u64,
    /// The number of earlier delivery attempts.
    pub delivery_count: u32,
    /// The number of graceful requeues, which do not count as delivery attempts.
    pub requeued: u32,
    /// The time at which the message became ready, or was scheduled to become ready.
    pub due_at_ms: u64,
    /// The time at which the lease expires.
    pub deadline_ms: u64,
    /// The approximate size of the message. Used to reserve memory before the message is read from the store.
    pub bytes: u64,
    /// The due time in the key of the stored message, or 0 if there is none. See [`crate::read_delivered`].
    pub key_due_ms: u64,
    /// The message record, if the same log entry both stored and delivered the message. Otherwise, this is `None` and
    /// the leader loads the record from the store later, so that followers never have to read it.
    pub message: Option<Arc<MessageRecord>>,
}
