//! The events that make up a history.

use std::io::{BufRead, Write};

use serde::{Deserialize, Serialize};

use super::amqp::AmqpCall;

/// The queue used to measure delivery lateness. It always has a consumer, so any lateness comes from the broker.
pub const PUNCTUAL: &str = "punctual";

/// An error from reading or writing a history.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// An I/O operation failed.
    #[error("cannot read or write the history: {0}")]
    Stream(#[from] std::io::Error),
    /// An event could not be encoded or parsed as JSON.
    #[error("cannot encode or parse a history event: {0}")]
    Event(#[from] serde_json::Error),
}

/// All events of one run.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct History {
    /// The events in order. Indexes start at 0, and times never decrease.
    pub events: Vec<Event>,
}

/// One entry in a history.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// Zero-based position in the history.
    pub index: u64,
    /// The process that recorded the event.
    pub process: Process,
    /// The event type: either the start of a call, or its outcome.
    #[serde(rename = "type")]
    pub kind: Kind,
    /// The operation name, which is the same for an invocation and its completion.
    #[serde(rename = "f")]
    pub function: Function,
    /// Actual time elapsed since the start of the run, in nanoseconds. Injected clock faults do not affect it.
    #[serde(rename = "time")]
    pub time_ns: u64,
    /// The request, response or cluster event.
    pub value: Value,
}

/// The source of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Process {
    /// A workload process, identified by its number.
    Client(u32),
    /// The process that injects faults and observes the nodes.
    Nemesis,
}

/// The type of an event. An event records either the start of a call or one of its three possible outcomes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// The call started.
    Invoke,
    /// The call took effect.
    Ok,
    /// The call had no effect.
    Fail,
    /// The outcome is unknown: the call may have taken effect, or may do so later. Also used for all nemesis events.
    Info,
}

/// The name of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs)] // The variants mirror those of `Call` and `ClusterEvent`.
pub enum Function {
    Publish,
    Receive,
    Settle,
    Mutate,
    MutateMatching,
    Transact,
    OpenConsumer,
    CloseConsumer,
    DeclareSchedule,
    StopSchedule,
    Browse,
    AmqpPublish,
    AmqpReceive,
    AmqpSettle,
    AmqpRecall,
    Topology,
    StartFault,
    StopFault,
    Clock,
    TimeOfDay,
    Members,
    Started,
    Digest,
    Healed,
    AmqpDrained,
    Watermark,
}

impl Function {
    /// Returns the serialized name, in kebab case.
    pub fn name(self) -> &'static str {
        match self {
            Function::Publish => "publish",
            Function::Receive => "receive",
            Function::Settle => "settle",
            Function::Mutate => "mutate",
            Function::MutateMatching => "mutate-matching",
            Function::Transact => "transact",
            Function::OpenConsumer => "open-consumer",
            Function::CloseConsumer => "close-consumer",
            Function::DeclareSchedule => "declare-schedule",
            Function::StopSchedule => "stop-schedule",
            Function::Browse => "browse",
            Function::AmqpPublish => "amqp-publish",
            Function::AmqpReceive => "amqp-receive",
            Function::AmqpSettle => "amqp-settle",
            Function::AmqpRecall => "amqp-recall",
            Function::Topology => "topology",
            Function::StartFault => "start-fault",
            Function::StopFault => "stop-fault",
            Function::Clock => "clock",
            Function::TimeOfDay => "time-of-day",
            Function::Members => "members",
            Function::Started => "started",
            Function::Digest => "digest",
            Function::Healed => "healed",
            Function::Watermark => "watermark",
            Function::AmqpDrained => "amqp-drained",
        }
    }
}

/// The payload of an event.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Value {
    /// The request that a client sent.
    Call(Call),
    /// The result of a completed call.
    Answer {
        /// Index of the event that started the call.
        call: u64,
        /// The response, present only if the outcome is `ok`.
        answer: Option<Answer>,
        /// The error message, if the outcome is not `ok`.
        error: Option<String>,
    },
    /// An event recorded by the fault injector, such as the start of a fault.
    ClusterEvent(ClusterEvent),
}

/// A client request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Call {
    /// Publishes a batch of messages in one request.
    Publish {
        /// The producer ID and sequence number. Present only if the workload assigned them so that it could resend the
        /// request.
        producer: Option<(String, u64)>,
        /// The messages, in publish order.
        messages: Vec<Publication>,
    },
    /// Waits for messages, either on a consumer's stream or with a unary call.
    Receive {
        /// The queue to receive from.
        queue: String,
        /// The consumer ID, or `None` for a unary call.
        consumer: Option<String>,
    },
    /// Acknowledges, requeues or rejects a leased message, or extends its lease.
    Settle {
        /// The lease to settle.
        lease: Lease,
        /// The action to apply to the lease.
        settlement: Settlement,
    },
    /// Recalls, reschedules or expires one message.
    Mutate {
        /// The queue that holds the message.
        queue: String,
        /// The sequence number that the broker assigned to the message.
        sequence: u64,
        /// The mutation to apply.
        mutation: Mutation,
        /// Whether to apply the mutation even if the message is leased.
        revoke: bool,
    },
    /// Recalls all messages in a queue that belong to one batch.
    MutateMatching {
        /// The queue to recall from.
        queue: String,
        /// See [`Publication::batch`].
        batch: u64,
    },
    /// Reschedules every message in a dedicated queue to the same delivery time. No other operation modifies that
    /// queue.
    RescheduleAll {
        /// Number of messages in the queue.
        messages: u64,
    },
    /// Acknowledges and publishes messages atomically.
    Transact {
        /// The leases to acknowledge.
        leases: Vec<Lease>,
        /// The messages to publish.
        messages: Vec<Publication>,
    },
    /// Opens or resumes a consumer.
    OpenConsumer {
        /// The queue to consume from.
        queue: String,
        /// The consumer ID.
        consumer: String,
        /// Grace period during which the consumer keeps its leases after its stream ends.
        session_timeout_ms: u64,
    },
    /// Closes a consumer, which requeues its leased messages.
    CloseConsumer {
        /// The consumer's queue.
        queue: String,
        /// The consumer ID.
        consumer: String,
    },
    /// Declares a schedule.
    DeclareSchedule(ScheduleFacts),
    /// Pauses a schedule and reads how many times it has fired.
    StopSchedule {
        /// The schedule name.
        schedule: String,
    },
    /// Lists the messages in a queue without consuming them.
    Browse {
        /// The queue to browse.
        queue: String,
    },
    /// An operation sent through an AMQP gateway.
    Amqp(AmqpCall),
}

impl Call {
    /// Returns the name of the operation.
    pub fn function(&self) -> Function {
        match self {
            Call::Publish { .. } => Function::Publish,
            Call::Receive { .. } => Function::Receive,
            Call::Settle { .. } => Function::Settle,
            Call::Mutate { .. } => Function::Mutate,
            Call::MutateMatching { .. } | Call::RescheduleAll { .. } => Function::MutateMatching,
            Call::Transact { .. } => Function::Transact,
            Call::OpenConsumer { .. } => Function::OpenConsumer,
            Call::CloseConsumer { .. } => Function::CloseConsumer,
            Call::DeclareSchedule(_) => Function::DeclareSchedule,
            Call::StopSchedule { .. } => Function::StopSchedule,
            Call::Browse { .. } => Function::Browse,
            Call::Amqp(AmqpCall::Publish { .. }) => Function::AmqpPublish,
            Call::Amqp(AmqpCall::Receive { .. }) => Function::AmqpReceive,
            Call::Amqp(AmqpCall::Settle { .. }) => Function::AmqpSettle,
            Call::Amqp(AmqpCall::Recall { .. }) => Function::AmqpRecall,
        }
    }
}

/// A message to publish.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Publication {
    /// A unique number that identifies the message. Routed copies and dead letters keep the same number.
    pub message: u64,
    /// The destination: a queue, or an exchange if [`Publication::through_exchange`] is set.
    pub to: String,
    /// Whether `to` is an exchange.
    #[serde(default)]
    pub through_exchange: bool,
    /// Delay before the message becomes ready, measured from when the publish is committed. `None` means no delay.
    pub delay_ms: Option<u64>,
    /// Absolute delivery time in Unix milliseconds, as an alternative to `delay_ms`.
    #[serde(default)]
    pub due_at_ms: Option<i64>,
    /// The message's time to live, in milliseconds.
    pub ttl_ms: Option<u64>,
    /// Absolute expiration time in Unix milliseconds, which applies regardless of the message's state.
    #[serde(default)]
    pub expires_at_ms: Option<i64>,
    /// The delivery priority.
    pub priority: u8,
    /// The ordering group.
    pub group: Option<String>,
    /// The deduplication ID.
    pub dedupe_id: Option<String>,
    /// A batch number, sent as a header so that a filter can recall the whole batch.
    pub batch: Option<u64>,
}

impl Publication {
    /// Returns the message ID, which has the key of the group or of the deduplication ID.
    pub fn message_id(&self) -> String {
        match self.group.as_ref().or(self.dedupe_id.as_ref()) {
            Some(key) => format!("{{{key}}}{}", self.message),
            None => self.message.to_string(),
        }
    }
}

/// The identity of a lease.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Lease {
    /// The queue that holds the message.
    pub queue: String,
    /// The sequence number that the broker assigned to the message.
    pub sequence: u64,
    /// The lease token of the delivery.
    pub token: u64,
}

/// An action on a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Settlement {
    /// Acknowledges the message.
    Ack,
    /// Requeues the message for redelivery.
    Nack {
        /// Redelivery delay in milliseconds, or `None` to use the queue's backoff.
        delay_ms: Option<u64>,
    },
    /// Dead-letters the message.
    Reject,
    /// Extends the lease.
    Extend {
        /// The new lease timeout, in milliseconds from now.
        timeout_ms: u64,
    },
}

/// A change to a published message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mutation {
    /// Removes the message so that it is not delivered.
    Recall,
    /// Changes the delivery time.
    Reschedule {
        /// The new delay in milliseconds, measured from when the change is committed.
        delay_ms: u64,
    },
    /// Expires the message immediately.
    Expire,
}

/// The definition of a recurring schedule.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ScheduleFacts {
    /// The schedule name.
    pub schedule: String,
    /// The queue that the schedule publishes to.
    pub queue: String,
    /// The number that identifies this schedule's messages in the history. All occurrences use the same number.
    pub message: u64,
    /// Interval between occurrences.
    pub every_ms: u64,
    /// An occurrence counts as missed if it is late by more than this many milliseconds.
    pub misfire_after_ms: u64,
    /// The maximum number of consecutive missed occurrences that the schedule publishes when it catches up.
    pub misfires_max: u32,
}

/// The response to a successful call.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    /// A response without data.
    Done,
    /// The result for each published message.
    Published(Vec<Stored>),
    /// The received messages, possibly none.
    Received(Vec<Delivered>),
    /// The outcome of recalling, rescheduling or expiring one message.
    Mutated(Mutated),
    /// The result of a bulk recall.
    Recalled {
        /// Number of messages recalled.
        messages: u64,
    },
    /// The result of a bulk reschedule.
    Rescheduled {
        /// Number of messages whose delivery time changed.
        mutated: u64,
        /// Number of messages that already had the requested delivery time.
        unchanged: u64,
    },
    /// The final state of a paused schedule.
    Schedule {
        /// Number of times that the schedule fired.
        fired: u64,
    },
    /// All messages in the browsed queue.
    Found(Vec<Found>),
    /// An AMQP delivery.
    Arrived {
        /// The message number, decoded from the body.
        message: u64,
        /// The delivery's `redelivered` flag.
        redelivered: bool,
    },
}

/// The result of publishing one message.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Stored {
    /// The stored copies of the message, one per destination queue. Empty if the message was not stored.
    pub copies: Vec<StoredCopy>,
    /// The reason why the message was not stored.
    pub refused: Option<String>,
}

/// A copy of a published message in one queue.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredCopy {
    /// The queue that holds the copy.
    pub queue: String,
    /// The message's sequence number in this queue.
    pub sequence: u64,
    /// Whether this message, or another with the same `dedupe_id`, was already stored.
    pub duplicate: bool,
}

/// A delivery as observed by a consumer.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Delivered {
    /// The message number, decoded from the body.
    pub message: u64,
    /// The sequence number that the broker assigned to the message.
    pub sequence: u64,
    /// The lease token.
    pub token: u64,
    /// Number of times that the message was requeued before this delivery.
    pub delivery_count: u32,
    /// Cluster time at which the publish was committed, in Unix milliseconds.
    pub published_at_ms: i64,
    /// Cluster time at which the message became ready, in Unix milliseconds.
    pub due_at_ms: i64,
    /// Cluster time at which the lease expires, in Unix milliseconds.
    pub deadline_ms: i64,
    /// The due time of the schedule that published the message, if any, in Unix milliseconds.
    pub schedule_due_ms: Option<i64>,
    /// The queue that last dead-lettered the message, and the cluster time at which it did so.
    pub died: Option<(String, i64)>,
}

/// The outcome of recalling, rescheduling or expiring one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mutated {
    /// The mutation was applied. For a recall, no consumer ever received the message.
    Done,
    /// The message is leased to a consumer.
    Leased,
    /// The message no longer exists.
    Gone,
    /// The message never existed.
    Unknown,
    /// The message no longer exists, possibly because an earlier attempt of the same call removed it.
    DoneOrGone,
    /// This call or an earlier one recalled the message, after a consumer had returned it.
    RetryCancelled,
    /// The message was not changed, because it has failed or a delayed exchange holds it.
    Skipped,
}

/// A message found by browsing a queue.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Found {
    /// The message number, parsed from the message ID.
    pub message: u64,
    /// The sequence number that the broker assigned to the message.
    pub sequence: u64,
    /// The state of the message.
    pub state: State,
    /// The message's ready time, which may be in the future. Expressed in cluster time, as Unix milliseconds.
    pub due_at_ms: i64,
    /// If a schedule published the message, the time at which the schedule was due to fire, in Unix milliseconds.
    #[serde(default)]
    pub schedule_due_ms: Option<i64>,
    /// The queue that last dead-lettered the message, and the cluster time at which it did so.
    pub died: Option<(String, i64)>,
}

/// The state of a stored message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// The message is waiting for its delivery time.
    Scheduled,
    /// The message is waiting for a consumer.
    Ready,
    /// The message is leased to a consumer.
    Leased,
}

/// An action on the cluster, or an observation of its nodes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClusterEvent {
    /// The queues and exchanges that the workload declared.
    Topology(Topology),
    /// The start of a fault.
    StartFault {
        /// The fault type, such as `partition`. At most one fault of each type is active at a time.
        fault: String,
        /// A human-readable description of the fault.
        description: String,
        /// The affected nodes.
        nodes: Vec<String>,
    },
    /// The end of a fault.
    StopFault {
        /// The fault type.
        fault: String,
        /// A human-readable description of the fault's effect.
        description: String,
    },
    /// A change in a node's clock offset. The new offset applies until the next `Clock` event for that node.
    Clock {
        /// The node name.
        node: String,
        /// The node's clock minus the actual time, in milliseconds. For a drifting clock, this is the worst-case error.
        error_ms: i64,
        /// The drift rate of the node's clocks, in parts per million. Positive if they run fast.
        #[serde(default)]
        drift_ppm: i64,
    },
    /// The true wall-clock time of this event, used as the reference for checking cluster time.
    TimeOfDay {
        /// Milliseconds since the epoch.
        unix_ms: i64,
    },
    /// The minimum cluster size during the run. The checkers use it to compute how many nodes form a majority.
    Members {
        /// Number of members.
        count: u64,
    },
    /// A node's process started. After a restart, the node no longer has its previous estimate of cluster time.
    Started {
        /// The node name.
        node: String,
    },
    /// A digest of a node's state machine.
    Digest {
        /// The node name.
        node: String,
        /// Index of the last log entry that the node applied.
        applied_index: u64,
        /// The digest of the entire state machine.
        digest: String,
    },
    /// The start or end of a period in which a watermark may block publishes and schedules.
    Watermark {
        /// Whether the period starts.
        is_reached: bool,
    },
    /// The end of fault injection. All faults are healed, and the workload enters its final phase.
    Healed,
    /// The end of the AMQP workload. Its queues are empty and its clients have disconnected.
    AmqpDrained,
}

impl ClusterEvent {
    /// Returns the name of the event.
    pub fn function(&self) -> Function {
        match self {
            ClusterEvent::Topology(_) => Function::Topology,
            ClusterEvent::StartFault { .. } => Function::StartFault,
            ClusterEvent::StopFault { .. } => Function::StopFault,
            ClusterEvent::Clock { .. } => Function::Clock,
            ClusterEvent::TimeOfDay { .. } => Function::TimeOfDay,
            ClusterEvent::Members { .. } => Function::Members,
            ClusterEvent::Started { .. } => Function::Started,
            ClusterEvent::Digest { .. } => Function::Digest,
            ClusterEvent::Watermark { .. } => Function::Watermark,
            ClusterEvent::Healed => Function::Healed,
            ClusterEvent::AmqpDrained => Function::AmqpDrained,
        }
    }
}

/// The queues and exchanges of a workload.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Topology {
    /// All queues.
    pub queues: Vec<QueueFacts>,
    /// All exchanges. Each exchange routes every message to all of its bound queues.
    pub exchanges: Vec<ExchangeFacts>,
    /// The number of partitions, or 0 in an ordinary namespace.
    #[serde(default)]
    pub partitions: u32,
}

/// The queue settings that the checkers need.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct QueueFacts {
    /// The queue name.
    pub name: String,
    /// Duration of a lease.
    pub lease_timeout_ms: u64,
    /// Maximum backoff before an automatic redelivery.
    pub backoff_ms: u64,
    /// Maximum number of times that a message can be requeued, or 0 for no limit.
    pub delivery_limit: u32,
    /// The maximum time that a message can stay ready before it expires, or 0 for no limit.
    pub message_ttl_ms: u64,
    /// The dead-letter queue.
    pub dead_letters: Option<String>,
    /// Whether the workload never consumes from this queue. If so, all of the queue's messages are still stored at the
    /// end of the run.
    pub kept: bool,
}

/// A fanout exchange and its bindings.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ExchangeFacts {
    /// The exchange name.
    pub name: String,
    /// The bound queues.
    pub queues: Vec<String>,
}

impl History {
    /// Writes the history as JSON, one event per line, for [`History::read_json`].
    pub fn write_json(&self, out: &mut impl Write) -> Result<(), HistoryError> {
        for event in &self.events {
            serde_json::to_writer(&mut *out, event)?;
            out.write_all(b"\n")?;
        }
        Ok(out.flush()?)
    }

    /// Reads a history written by [`History::write_json`].
    pub fn read_json(input: impl BufRead) -> Result<History, HistoryError> {
        let mut events = Vec::new();
        for line in input.lines() {
            let line = line?;
            if !line.trim().is_empty() {
                events.push(serde_json::from_str(&line)?);
            }
        }
        Ok(History { events })
    }
}
