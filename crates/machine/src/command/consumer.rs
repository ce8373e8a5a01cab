//! Commands for consumers and leases, and internal commands that the leader generates.

/// A lease, which identifies one delivery of a message. A consumer uses it to ack, nack or reject the message.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Lease {
    /// The message's sequence number within the namespace.
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    /// A token that changes with every delivery of the message.
    #[prost(uint64, tag = "2")]
    pub token: u64,
}

/// A command that opens or resumes a consumer session on a queue. When a session is resumed, the new stream replaces
/// the previous stream.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Attach {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// The consumer's ID within its queue, used to resume the session.
    #[prost(string, tag = "2")]
    pub consumer_id: String,
    /// The maximum number of unacknowledged messages that the consumer may hold.
    #[prost(uint32, tag = "3")]
    pub credit: u32,
    /// The grace period for a consumer to reconnect after its stream breaks. The consumer keeps its leases during this
    /// period.
    #[prost(uint64, tag = "4")]
    pub session_timeout_ms: u64,
    /// The leases that the client reports holding. Any other messages leased to this consumer are redelivered.
    #[prost(message, repeated, tag = "5")]
    pub holding: Vec<Lease>,
    /// The unique ID of the consumer's stream, used to route deliveries and notifications to that stream. The server
    /// assigns the ID in advance, so that it can forward deliveries as soon as the command commits.
    #[prost(uint64, tag = "6")]
    pub attachment: u64,
    /// The user that the consumer authenticated as, or empty if authentication is disabled. Deleting the user closes
    /// the session.
    #[prost(string, tag = "8")]
    pub user: String,
    /// The consumer's priority. A consumer receives messages only when no higher-priority consumer has spare credit.
    /// Ignored if the queue uses a single active consumer.
    #[prost(sint32, tag = "9")]
    pub priority: i32,
    /// Whether this must be the queue's only consumer.
    #[prost(bool, tag = "10")]
    pub exclusive: bool,
    /// Whether the client has just started and has no leases or work in progress. If `true`, any existing session with
    /// this consumer ID was created by another process.
    #[prost(bool, tag = "11")]
    pub is_new_client: bool,
    /// Whether this session exists only to own an exclusive queue. Such a session receives no messages, and the queue
    /// is deleted when the session closes. A queue has at most one such owner.
    #[prost(bool, tag = "12")]
    pub exclusive_owner: bool,
    /// Whether the consumer resumes in the [cancelled](SetCredit::cancel) state.
    #[prost(bool, tag = "13")]
    pub cancelled: bool,
    /// Whether the client can request messages with [`Demand`]. If so, it prefetches nothing while the queue has a work
    /// timeout or a delivery rate or concurrency limit.
    #[prost(bool, tag = "14")]
    pub supports_demand: bool,
    /// The position of this request among the attach requests of `instance_id`, or 0 if they are not ordered. A request
    /// that a later one has overtaken is refused.
    #[prost(uint64, tag = "15")]
    pub epoch: u64,
    /// The client instance that counts `epoch`. The epochs of different instances are not compared.
    #[prost(fixed64, tag = "16")]
    pub instance_id: u64,
    /// The name that the client gives itself, such as `host:pid`.
    #[prost(string, tag = "17")]
    pub worker: String,
    /// The client's network address, for display.
    #[prost(string, tag = "18")]
    pub address: String,
    /// Whether a coordinator leases messages for this consumer with [`Take`](super::Take). Its credit must stay 0.
    #[prost(bool, tag = "30")]
    pub is_pulled: bool,
}

/// A command that marks a consumer's stream as disconnected.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Detach {
    /// The consumer's internal ID, from the reply to `Attach`.
    #[prost(uint64, tag = "1")]
    pub consumer: u64,
    /// The ID of the stream that disconnected. The command is ignored unless this is still the consumer's current
    /// stream.
    #[prost(uint64, tag = "2")]
    pub attachment: u64,
    /// Whether the client closed the session. If so, its messages are requeued immediately instead of after the session
    /// timeout.
    #[prost(bool, tag = "3")]
    pub close: bool,
    /// Whether the client or the leader closed the stream gracefully. If so, unacknowledged deliveries do not count
    /// toward `attempts_max`.
    #[prost(bool, tag = "4")]
    pub in_order: bool,
    /// The lease token of the newest message that the client had started processing before it disconnected, or 0 if
    /// there is no such message. `None` means that the client does not report its progress, so all unacknowledged
    /// deliveries count toward `attempts_max`.
    #[prost(uint64, optional, tag = "5")]
    pub started: Option<u64>,
    /// The lease token of the first delivery that was never sent in full, or 0 if none is known. The client cannot have
    /// started it or any later one, so they do not count toward `attempts_max`.
    #[prost(uint64, tag = "6")]
    pub unsent: u64,
}

/// A command that changes an attached consumer's credit (its limit on unacknowledged messages).
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetCredit {
    /// The consumer's internal ID, from the reply to `Attach`.
    #[prost(uint64, tag = "1")]
    pub consumer: u64,
    /// The ID of the requesting stream. The command has no effect unless this is still the consumer's current stream.
    #[prost(uint64, tag = "2")]
    pub attachment: u64,
    /// The maximum number of unacknowledged messages that the consumer may hold. A value of 0 stops deliveries.
    #[prost(uint32, tag = "3")]
    pub credit: u32,
    /// Whether to cancel the consumer. A cancelled consumer can still ack, nack or reject the messages that it holds,
    /// but receives no new ones. It is excluded from the consumer count and loses its status as the exclusive or active
    /// consumer.
    #[prost(bool, tag = "4")]
    pub cancel: bool,
}

/// A command that requests messages for a consumer in on-demand mode. Unlike credit, demand is used up by a delivery and
/// is not restored when the lease ends. The count is ignored for a consumer that prefetches.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Demand {
    /// The consumer's internal ID, from the reply to `Attach`.
    #[prost(uint64, tag = "1")]
    pub consumer: u64,
    /// The ID of the requesting stream, which must still be the consumer's current stream.
    #[prost(uint64, tag = "2")]
    pub attachment: u64,
    /// The number of additional messages that the consumer can start processing immediately.
    #[prost(uint32, tag = "3")]
    pub count: u32,
}

/// A command that leases ready messages without a consumer session.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Receive {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// The maximum number of messages to lease.
    #[prost(uint32, tag = "2")]
    pub messages_max: u32,
    /// The lease timeout, or 0 to use the queue's lease timeout.
    #[prost(uint64, tag = "3")]
    pub lease_timeout_ms: u64,
    /// The maximum total size of the messages to lease, including bodies and metadata, or 0 for no limit. The first
    /// message is leased even if it exceeds the limit.
    #[prost(uint64, tag = "4")]
    pub bytes_max: u64,
}

/// A command that acknowledges leases and removes their messages.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Ack {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// The leases to acknowledge. Leases that are no longer held are skipped and reported as lost.
    #[prost(message, repeated, tag = "2")]
    pub leases: Vec<Lease>,
}

/// A command that requeues or rejects leased messages.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Nack {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// The leases of the messages to requeue or reject. Leases that are no longer valid are skipped and reported as
    /// lost.
    #[prost(message, repeated, tag = "2")]
    pub leases: Vec<Lease>,
    /// The delay before the messages become ready again. If it is 0, the queue's backoff applies unless `immediate` is
    /// set.
    #[prost(uint64, tag = "3")]
    pub delay_ms: u64,
    /// Whether to dead-letter the messages instead of retrying them.
    #[prost(bool, tag = "4")]
    pub reject: bool,
    /// Whether to bypass the queue's backoff and restore the messages to their previous positions. Applies only if
    /// `delay_ms` is 0.
    #[prost(bool, tag = "5")]
    pub immediate: bool,
    /// The error to record in the message history and in dead-lettered messages. May be empty.
    #[prost(string, tag = "10")]
    pub error: String,
    /// Whether to requeue the messages without counting a delivery attempt. If `delay_ms` is set, the messages become
    /// ready after that delay. Otherwise, they return to their previous positions immediately.
    #[prost(bool, tag = "11")]
    pub skip_attempt_count: bool,
    /// The number of deliveries that a client left unsettled when it went away, or 0 if the nack comes from a handler.
    /// The handlers of abandoned messages may still be running, and any one of the messages may be the cause.
    #[prost(uint32, tag = "12")]
    pub abandoned: u32,
    /// Whether the default backoff applies if the queue has none.
    #[prost(bool, tag = "13")]
    pub default_backoff: bool,
    /// The lower bound of the backoff. Applies only with `default_backoff`.
    #[prost(uint64, tag = "16")]
    pub delay_min_ms: u64,
    /// Whether the handler may still be running, although the attempt has failed.
    #[prost(bool, tag = "17")]
    pub may_be_running: bool,
    /// The stack trace of the error. May be empty.
    #[prost(string, tag = "14")]
    pub stack_trace: String,
    /// The name of the worker that reported the failure. May be empty.
    #[prost(string, tag = "15")]
    pub worker: String,
}

impl Nack {
    /// Returns the total size of the error, the stack trace and the worker's name.
    pub fn failure_bytes(&self) -> usize {
        self.error.len() + self.stack_trace.len() + self.worker.len()
    }
}

/// A command that extends the deadlines of leases.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Extend {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// The leases to extend. Leases that are no longer held are skipped and reported as lost.
    #[prost(message, repeated, tag = "2")]
    pub leases: Vec<Lease>,
    /// The new lease timeout, measured from now, or 0 to use the queue's lease timeout.
    #[prost(uint64, tag = "3")]
    pub lease_timeout_ms: u64,
}

/// A tick: a command proposed by the timer service to trigger time-based work, such as releasing delayed messages.
///
/// The command is only a hint. The state machine uses cluster time to determine which work is due, performs a limited
/// amount of that work, and reports when it needs the next tick.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Release {
    /// The maximum number of timers, expirations and cleanup steps to process. Both 0 and values above
    /// [`crate::limits::RELEASE_STEP_MAX`] select that maximum. Releases that fall under
    /// [`crate::limits::RELEASE_IN_PLACE_MAX`] are not counted.
    #[prost(uint32, tag = "1")]
    pub limit: u32,
}

/// A command that detaches all consumers after a leader change and starts their session timeouts. The consumers are not
/// at fault, so their unacknowledged deliveries do not count toward `attempts_max`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DetachAll {}
