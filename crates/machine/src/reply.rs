//! The state machine's output: replies to commands, and side effects for the Raft leader to execute.

use std::sync::Arc;

use bytes::Bytes;

use crate::command::{DeclareAction, InvalidCombination, Lease};
use crate::record::{
    ConflictResult, FiringOutcome, FiringRecord, MessageRecord, MovedSchedule, MutationOutcome, NamespaceRecord,
};

/// The result of applying one log entry.
#[derive(Debug, Default)]
pub struct Applied {
    /// The reply to each command, in order.
    pub replies: Vec<Reply>,
    /// The cost of each command, in [cost units](crate::limits::ROUTING_COST_MAX). It covers routing messages,
    /// copying them to additional queues, and mutating them by ID. Refused commands also have a cost. These values do
    /// not affect the stored state.
    pub costs: Vec<usize>,
    /// The effects for the leader to execute, in order. Followers discard them.
    pub effects: Vec<Effect>,
    /// The scheduled messages that became ready while this log entry was applied. Used to measure how late they were.
    pub released: Vec<Released>,
}

/// A scheduled message that has become ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Released {
    /// The ID of the message's queue.
    pub queue: u64,
    /// The message's due time.
    pub due_ms: u64,
}

/// A setting in which a queue differs from a declaration that succeeded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SettingDifference {
    /// The name of the setting's field.
    pub field: &'static str,
    /// The queue's value, in human-readable form.
    pub current: String,
    /// The declaration's value, in human-readable form.
    pub requested: String,
}

/// The reply to one command.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    /// The result of declaring a queue.
    QueueDeclared {
        /// Whether the queue was created. This is `false` if it already existed.
        created: bool,
    },
    /// A declaration raised the version of a queue.
    QueueUpdated {
        /// The settings that keep the value of an earlier update.
        kept: Vec<SettingDifference>,
    },
    /// A declaration had no effect, because the queue has a higher version.
    QueueSuperseded {
        /// The queue's version.
        version: u32,
        /// The settings that the queue's latest declaration sets differently.
        ignored: Vec<SettingDifference>,
    },
    /// A declaration had no effect, because it needs an action that it lists as forbidden.
    DeclarationForbidden(DeclareAction),
    /// The result of deleting a queue.
    QueueDeleted {
        /// The number of messages deleted with the queue.
        messages: u64,
    },
    /// The result of publishing messages.
    Published {
        /// The result for each message in the command.
        results: Vec<PublishResult>,
        /// Whether the command was a retry. If so, the reply to the original command is returned again.
        duplicate: bool,
    },
    /// The reply to an `Attach` command.
    Attached {
        /// The consumer's key.
        consumer: u64,
        /// Whether the consumer resumed an existing session and kept its leases.
        resumed: bool,
        /// Whether the consumer receives messages only on [demand](crate::Demand).
        on_demand: bool,
        /// The leases that the client asked to keep but has already lost.
        lost: Vec<Lease>,
    },
    /// The reply to a receive request.
    Received {
        /// The queue ID, used to wait for an [`Effect::Wake`] if no message was ready.
        queue: u64,
        /// The leased messages, in delivery order.
        deliveries: Vec<Delivery>,
    },
    /// The reply to an ack, a nack or a lease extension.
    Settled {
        /// The leases that were ignored because the client no longer held them.
        lost: Vec<Lease>,
    },
    /// The reply to a command that declares an exchange.
    ExchangeDeclared {
        /// `false` if the exchange already existed.
        created: bool,
    },
    /// The reply to a command that adds a binding.
    Bound {
        /// `false` if the binding already existed.
        created: bool,
    },
    /// The reply to removing a binding.
    Unbound {
        /// `false` if the binding did not exist.
        existed: bool,
    },
    /// The reply to recalling, rescheduling or expiring messages by handle or by message ID.
    Mutated {
        /// The sequence number and outcome of each selected message.
        ///
        /// If no stored message has the requested ID, this lists the recently removed messages with that ID. If there
        /// are none of those either, it has one entry with sequence number 0. Its outcome is
        /// [`MutationOutcome::Unknown`], or [`MutationOutcome::Gone`] if the queue may have forgotten the message.
        outcomes: Vec<(u64, MutationOutcome)>,
        /// Whether more messages with this ID follow the last one in `outcomes`.
        has_more: bool,
        /// Whether the command was a retry. If so, this reply is a copy of the original reply.
        duplicate: bool,
    },
    /// The reply to one batch of a bulk mutation or redrive.
    MutatedMatching {
        /// The number of messages examined.
        examined: u64,
        /// The number of messages mutated or redriven.
        mutated: u64,
        /// The number of mutated messages whose leases were revoked, or that were recalled after a lost lease.
        revoked: u64,
        /// The number of matching messages that were skipped because they are leased.
        leased: u64,
        /// The number of matching messages that already had the requested due time.
        ///
        /// Only the sum over all batches is meaningful. Rescheduling can move a message ahead of the scan cursor, where
        /// a later batch counts it as unchanged. To compensate, the batch that moves the message subtracts 1.
        unchanged: i64,
        /// The number of matching messages that could not be redriven.
        not_redriven: NotRedriven,
        /// The cursor for the next batch, or `None` if the scan is complete.
        next: Option<Bytes>,
    },
    /// The reply to a command that declares a schedule.
    ScheduleDeclared {
        /// `false` if the schedule already existed.
        created: bool,
    },
    /// The reply to a command that triggers a schedule manually.
    Triggered {
        /// The firing, as recorded in the schedule's history.
        firing: FiringRecord,
    },
    /// The reply to a command that removes a user. Resources declared by the user are not deleted.
    UserRemoved {
        /// The number of queues that the user owned. The queues and their messages are kept.
        queues: usize,
        /// The number of exchanges that the user owned. The exchanges and their bindings are kept.
        exchanges: usize,
        /// The number of schedules that the user owned. These schedules no longer fire.
        schedules: usize,
    },
    /// The reply to a command that ends console sessions.
    ConsoleSessionsEnded {
        /// The number of those sessions that had not expired.
        count: usize,
    },
    /// The reply to a `SetClusterTime` command.
    ClusterTimeSet(TimeSet),
    /// The reply to a command that updates the time zone database.
    TimeZonesRenewed {
        /// The tzdb version that was active before the update.
        previous_tzdb_version: String,
        /// The number of schedules whose next due time changed.
        moved_count: u64,
        /// The first few schedules whose next due time changed, sorted by name.
        moved: Vec<MovedSchedule>,
    },
    /// The reply to creating or updating a namespace.
    Namespace {
        /// The namespace after the change.
        record: Box<NamespaceRecord>,
        /// `false` if the namespace already existed.
        created: bool,
    },
    /// The reply to deleting a namespace.
    NamespaceDeleted {
        /// `false` if the namespace did not exist.
        deleted: bool,
    },
    /// The command succeeded and returns no data.
    Done,
    /// The command was refused and changed nothing.
    Refused(Refusal),
}

/// The number of messages that could not be redriven, by reason.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct NotRedriven {
    /// Messages that are not dead letters, or that are already in their target queue.
    pub without_origin: u64,
    /// The number of messages whose original queue no longer exists.
    pub queue_missing: u64,
    /// Messages that the target queue rejected because it is full.
    pub queue_full: u64,
    /// Messages that were dropped, because the target queue has seen a newer message with their ID.
    pub superseded: u64,
}

/// The result of setting cluster time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeSet {
    /// The cluster time before the change.
    pub before_ms: u64,
    /// The cluster time after the change.
    pub after_ms: u64,
    /// The number of active leases. Their remaining duration is preserved when cluster time is set.
    pub leases: u64,
    /// The number of disconnected consumer sessions. Setting cluster time does not change how long each session has
    /// left before it expires.
    pub sessions: u64,
    /// The number of active deduplication windows. Setting cluster time does not change how long they have left to run.
    pub dedupe_ids: u64,
    /// The number of schedules whose next due time is recomputed.
    pub schedules: u64,
}

/// The result of publishing one message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PublishResult {
    /// The message was stored in the queue named by its routing key.
    Stored {
        /// The sequence number assigned to the message.
        sequence: u64,
    },
    /// The message was routed by an exchange or recognized as a duplicate. The list has one entry per target queue and
    /// is never empty.
    Routed(Vec<RoutedCopy>),
    /// The message matched no queue and was not stored.
    Unroutable,
    /// A target queue is full. The message was not stored in any other queue either, unless it was published with the
    /// `independent` flag.
    Rejected {
        /// The name of the queue that rejected the message.
        queue: String,
    },
}

/// The result of routing a message to one of its target queues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoutedCopy {
    /// The queue's name.
    pub queue: String,
    /// The message's sequence number in this queue.
    pub sequence: u64,
    /// The current state of the original message with the same `dedupe_id`. Set only if this queue identified the new
    /// message as a duplicate.
    pub first: Option<OriginalState>,
    /// The effect of the publish, if it had `on_conflict`.
    pub conflict: Option<ConflictResult>,
}

/// The current state of a previously published message. It is reported to a client that publishes a duplicate of that
/// message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OriginalState {
    /// The message is not due yet.
    Scheduled,
    /// The message is waiting for a consumer.
    Ready,
    /// The message is leased to a consumer.
    Leased,
    /// The message was acknowledged or otherwise removed.
    Gone,
}

/// The reason that a command was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the error messages document the variants")]
pub enum Refusal {
    #[error("queue `{queue}` does not exist")]
    QueueNotFound { queue: String },
    #[error(
        "queue `{queue}` already exists with a different `{}` (current: {current}, requested: {requested}); {}",
        .field.trim_end_matches("_ms"),
        conflict_remedy(.field, .version)
    )]
    QueueDiffers { queue: String, field: &'static str, current: String, requested: String, version: u32 },
    #[error("cannot delete queue `{queue}`: it holds {messages} message(s) and `if_empty` is set")]
    QueueNotEmpty { queue: String, messages: u64 },
    #[error("cannot delete queue `{queue}`: it has {messages} waiting message(s) and `if_empty` is set")]
    QueueHasBacklog { queue: String, messages: u64 },
    #[error("cannot delete queue `{queue}`: it has {consumers} consumer(s) and `if_unused` is set")]
    QueueInUse { queue: String, consumers: u64 },
    #[error("queue setting `{field}` cannot be changed; delete the queue and declare it again")]
    SettingFixed { field: String },
    #[error("unknown setting `{field}`")]
    SettingUnknown { field: String },
    #[error(transparent)]
    InvalidCombination(InvalidCombination),
    #[error(
        "queue `{queue}` does not allow `Receive` calls because `single_active_consumer` is set; use a consumer instead"
    )]
    SingleActiveConsumer { queue: String },
    #[error("exchange `{exchange}` does not exist")]
    ExchangeNotFound { exchange: String },
    #[error("exchange `{exchange}` already exists with a different `{field}`")]
    ExchangeDiffers { exchange: String, field: &'static str },
    #[error("exchange `{exchange}` is internal and accepts messages only from other exchanges")]
    ExchangeIsInternal { exchange: String },
    #[error(
        "the publisher lacks the permission to recall from `{queue}`, and `on_conflict` requires it in at least one \
         queue that the message reaches; grant the permission, or use the action `keep`"
    )]
    RecallDenied { queue: String },
    #[error("cannot delete exchange `{exchange}`: it has {bindings} binding(s) and `if_unused` is set")]
    ExchangeInUse { exchange: String, bindings: u64 },
    #[error(
        "the binding key for consistent-hash exchange `{exchange}` must be an integer weight between 1 and {limit} \
         (got `{routing_key}`)"
    )]
    InvalidWeight { exchange: String, routing_key: String, limit: u32 },
    #[error("the namespace has reached its limit of {limit} exchanges")]
    TooManyExchanges { limit: usize },
    #[error("the namespace has reached its limit of {limit} bindings")]
    TooManyBindings { limit: usize },
    #[error("no queue is bound to exchange `{exchange}` for the key `{routing_key}`, and the message is mandatory")]
    Unroutable { exchange: String, routing_key: String },
    #[error("a message cannot be routed to more than {limit} queues")]
    TooManyTargets { limit: usize },
    #[error(
        "too many messages: the request would store {copies} message copies (limit {limit} for this number of target \
         queues); publish fewer at a time"
    )]
    TooManyCopies { copies: usize, limit: usize },
    #[error(
        "too many messages with large headers or properties: copying this metadata to the target queues requires \
         {bytes} bytes of memory (limit {} MiB); publish fewer at a time, or move large values to the body",
        .limit / (1024 * 1024)
    )]
    TooMuchCopying { bytes: usize, limit: usize },
    /// A mutation names too many large messages that delayed exchanges hold.
    #[error(
        "the handles refer to at least {bytes} bytes of messages in delayed exchanges (limit {} MiB); pass fewer \
         handles, or use a filter",
        .limit / (1024 * 1024)
    )]
    TooMuchHeld { bytes: u64, limit: usize },
    #[error(
        "delayed exchanges hold too many messages with this ID to search them for queue `{queue}` (limit {} messages); \
         use a handle or a filter",
        crate::limits::HELD_SCAN_MAX
    )]
    TooManyHeldWithId { queue: String },
    #[error("the namespace's bindings and schedules would exceed their memory limit of {} MiB", .limit / (1024 * 1024))]
    DefinitionsTooLarge { limit: usize },
    #[error(
        "routing limit exceeded: these messages require more than {limit} pattern and header comparisons; publish \
         fewer at a time, or use fewer or simpler bindings"
    )]
    TooMuchRouting { limit: usize },
    #[error("queue `{queue}` is full")]
    QueueFull { queue: String },
    #[error("queue `{queue}` is too full to retry failed messages; wait for its consumers, or raise its limits")]
    NoRoomToRetry { queue: String },
    #[error("the lease on message {sequence} in queue `{queue}` is no longer held")]
    LeaseLost { queue: String, sequence: u64 },
    #[error("empty or unsupported command; a newer version of Dwell may be required")]
    NothingToDo,
    #[error("the cursor is not valid for this queue")]
    BadCursor,
    #[error("schedule `{schedule}` does not exist")]
    ScheduleNotFound { schedule: String },
    #[error("schedule `{schedule}` already exists with a different definition")]
    ScheduleDiffers { schedule: String },
    #[error("schedule `{schedule}` has changed since it was read; read it again and repeat the change")]
    ScheduleChanged { schedule: String },
    #[error("the namespace has reached its limit of {limit} schedules")]
    TooManySchedules { limit: usize },
    #[error("{reason}")]
    BadRecurrence { reason: String },
    #[error("the namespace has reached its limit of {limit} queues")]
    TooManyQueues { limit: usize },
    #[error("the namespace has reached its limit of {limit} push queues; share a queue, or use another namespace")]
    TooManyPushQueues { limit: usize },
    #[error("the namespace has reached its limit of {limit} consumers")]
    TooManyConsumers { limit: usize },
    #[error("the namespace would exceed its limit of {limit} leases (including unused consumer credit)")]
    TooManyLeases { limit: usize },
    #[error(
        "quota exceeded: user `{user}` has {has} {good}; the per-user limit equals the namespace's remaining capacity \
         (currently {left})"
    )]
    UserQuotaExceeded { user: String, good: &'static str, has: usize, left: usize },
    #[error("out-of-order sequence number from producer `{producer_id}`: expected {expected}, got {got}")]
    SequenceGap { producer_id: String, expected: u64, got: u64 },
    #[error("producer `{producer_id}` is closed because request {last} was rejected; use a new producer ID")]
    ProducerEnded { producer_id: String, last: u64 },
    #[error(
        "producer `{producer_id}` cannot retry sequence number {got}: the oldest retained sequence number is {oldest}"
    )]
    SequenceTooOld { producer_id: String, oldest: u64, got: u64 },
    #[error(
        "producer `{producer_id}` already used sequence number {sequence} for another request; query the next sequence \
         number, or use a unique producer ID"
    )]
    SequenceReused { producer_id: String, sequence: u64 },
    #[error("producer `{producer_id}` is not at `previous_position`; query its position and continue from there")]
    PositionMismatch { producer_id: String },
    #[error("durable producer `{producer_id}` does not exist")]
    ProducerNotFound { producer_id: String },
    #[error("the namespace has reached its limit of {limit} durable producers; delete those that are no longer in use")]
    TooManyProducers { limit: usize },
    #[error("queue `{queue}` already has a consumer; exclusive consumers require sole access to the queue")]
    QueueInExclusiveUse { queue: String },
    #[error("queue `{queue}` is exclusively owned by another client")]
    QueueHasExclusiveOwner { queue: String },
    #[error("the attach request has epoch {epoch}, but the consumer has already attached with epoch {current}")]
    StaleAttach { epoch: u64, current: u64 },
    #[error("user `{user}` does not exist")]
    UserNotFound { user: String },
    #[error("user `{user}` already exists")]
    UserExists { user: String },
    #[error("cannot create the first user because the cluster already has users")]
    NotTheFirstUser,
    #[error("user `{user}` is the last administrator with a local account; add another administrator first")]
    LastAdministrator { user: String },
    #[error("user `{user}` is managed by single sign-on; change its groups at the identity provider, or `oidc_groups`")]
    UserIsExternal { user: String },
    #[error("the user name `{user}` belongs to another account; an administrator must remove that user first")]
    UserNameTaken { user: String },
    #[error("single sign-on needs a local administrator first; set `initial_password_file`")]
    NoInitialUser,
    #[error("the cluster has reached its limit of {limit} users")]
    TooManyUsers { limit: usize },
    #[error("policy `{policy}` does not exist")]
    PolicyNotFound { policy: String },
    #[error("the namespace has reached its limit of {limit} policies; delete a policy first")]
    TooManyPolicies { limit: usize },
    #[error(
        "cluster time was changed concurrently (change count is {settings}, expected {expected}); read the current \
         time and retry"
    )]
    TimeWasSet { settings: u64, expected: u64 },
    #[error(
        "cluster time ({now_ms}) differs from the expected time ({expected_ms}) by more than {tolerance_ms} ms; read \
         the current time and retry"
    )]
    TimeMismatch { now_ms: u64, expected_ms: u64, tolerance_ms: u64 },
    #[error("another change to cluster time is in progress; try again in a moment")]
    TimeBeingSet,
    #[error("cluster time must be a Unix timestamp between 1 and {limit_ms} ms (got {at_ms})")]
    TimeOutOfRange { at_ms: u64, limit_ms: u64 },
    #[error("{reason}")]
    BadTimeZones { reason: String },
    #[error("tzdb version {tzdb_version} is not newer than {than}")]
    TimeZonesNotNewer { tzdb_version: String, than: String },
    #[error(
        "schedule `{schedule}` uses time zone `{time_zone}`, which is missing from the new time zone database; \
         change or delete the schedule first"
    )]
    TimeZoneInUse { schedule: String, time_zone: String },
    #[error("there is no namespace `{namespace}`")]
    NamespaceNotFound { namespace: String },
    #[error("no namespace has group ID {group_id}")]
    GroupNotFound { group_id: u64 },
    #[error("namespace `{namespace}` already exists with a different value for `{field}`")]
    NamespaceDiffers { namespace: String, field: &'static str },
    #[error("namespace `{namespace}` is still being deleted; retry once a majority of its nodes is reachable")]
    NamespaceDeleting { namespace: String },
    #[error("namespace `default` is hosted on all members and cannot be changed or deleted")]
    DefaultNamespace,
    #[error("`{field}` {problem}")]
    BadNamespace { field: &'static str, problem: String },
    #[error(
        "the placement of namespace `{namespace}` changed concurrently (epoch is {epoch}, expected {expected}); read \
         the current placement and retry"
    )]
    PlacementConflict { namespace: String, epoch: u64, expected: u64 },
    #[error("the cluster has reached its limit of {limit} namespaces, not counting `default`")]
    TooManyNamespaces { limit: usize },
    #[error("cannot drain more than {limit} nodes at a time")]
    TooManyDraining { limit: usize },
    #[error("too many user permissions: the cluster-wide limit is {limit}, excluding those in namespace `default`")]
    TooManyPermissions { limit: usize },
}

impl Refusal {
    /// Returns `true` if a producer's command with this refusal has used up its sequence number.
    pub fn uses_sequence(&self) -> bool {
        !matches!(
            self,
            Refusal::SequenceGap { .. }
                | Refusal::SequenceTooOld { .. }
                | Refusal::SequenceReused { .. }
                | Refusal::ProducerEnded { .. }
                | Refusal::PositionMismatch { .. }
                | Refusal::TooManyProducers { .. }
                | Refusal::UserQuotaExceeded { .. }
        )
    }

    /// Returns `true` if the command was refused for exceeding a routing or fan-out limit. Such a refusal is expensive,
    /// because the work up to the limit has already been done.
    pub fn exceeds_cost_limit(&self) -> bool {
        matches!(
            self,
            Refusal::TooManyTargets { .. }
                | Refusal::TooManyCopies { .. }
                | Refusal::TooMuchCopying { .. }
                | Refusal::TooMuchRouting { .. }
        )
    }
}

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
    /// Close the consumer's stream.
    CloseConsumer { consumer: u64, attachment: u64, reason: CloseReason },
    /// Wake one blocked receive request, because the queue has a ready message that no connected consumer can accept.
    Wake { queue: u64 },
    /// The queue was deleted or its idle TTL changed. All receive requests that are blocked on it must be woken.
    QueueChanged { queue: u64 },
    /// The queue's entry in [`Machine::push_queues`](crate::Machine::push_queues) has changed. This precedes the
    /// deliveries to which the change applies.
    PushChanged { queue: u64 },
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

fn conflict_remedy(field: &str, version: &u32) -> String {
    match version.checked_add(1) {
        Some(next) if !matches!(field, "declared_with" | "amqp") => {
            format!("to update the queue, declare it with version {next}")
        }
        _ => "use another name, or delete the queue".to_owned(),
    }
}
