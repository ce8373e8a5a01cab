//! Answers to commands, and effects for the leader to carry out.

use std::sync::Arc;

use bytes::Bytes;

use crate::command::Lease;
use crate::record::{FiringRecord, MessageRecord, MovedSchedule, NamespaceRecord};
use crate::schedule::FiringOutcome;

/// Everything that came of one log entry.
#[derive(Debug, Default)]
pub struct Applied {
    /// One for each command, in order.
    pub replies: Vec<Reply>,
    /// For each command, refused or not, what it took to find the queues of its messages and to store further copies of them, in
    /// [looks](crate::limits::LOOKS_MAX). No row depends on it.
    pub costs: Vec<usize>,
    /// For the leader to carry out, in order; followers drop them.
    pub effects: Vec<Effect>,
    /// The scheduled messages that this entry released, for metrics of lateness.
    pub released: Vec<Released>,
}

/// A scheduled message that has become ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Released {
    /// Id of its queue.
    pub queue: u64,
    /// When it was due.
    pub due_ms: u64,
}

/// The answer to one command.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    /// To a declaration.
    QueueDeclared {
        /// False if it was there already.
        created: bool,
    },
    /// To a deletion.
    QueueDeleted {
        /// How many went with it.
        messages: u64,
    },
    /// To a publish.
    Published {
        /// One for each message of the command.
        results: Vec<PublishResult>,
        /// The command was applied before, and this is its first outcome.
        duplicate: bool,
    },
    /// To an attach.
    Attached {
        /// Key of the consumer.
        consumer: u64,
        /// It existed, and kept its leases.
        resumed: bool,
        /// What the client said it holds and does not.
        lost: Vec<Lease>,
    },
    /// To a receive.
    Received {
        /// For matching [`Effect::Wake`] when nothing was ready.
        queue: u64,
        /// In order.
        deliveries: Vec<Delivery>,
    },
    /// To an ack, nack or extend.
    Settled {
        /// Leases that were no longer held; nothing was done to them.
        lost: Vec<Lease>,
    },
    /// To a declaration of an exchange.
    ExchangeDeclared {
        /// False if it was there already.
        created: bool,
    },
    /// To a bind.
    Bound {
        /// False if it was there already.
        created: bool,
    },
    /// To an unbind.
    Unbound {
        /// False if there was no such binding.
        existed: bool,
    },
    /// To a revision by handle or by id.
    Revised {
        /// Sequence and outcome of each message named or found. By id, if none is there: of those that the queue
        /// remembers, or 0 and [`RevisionOutcome::Unknown`].
        outcomes: Vec<(u64, RevisionOutcome)>,
        /// There are more with this id, after the last of the outcomes.
        has_more: bool,
        /// The command was applied before, and this is its first outcome.
        duplicate: bool,
    },
    /// To a step of a revision, or of a redrive, by filter.
    RevisedMatching {
        /// How many messages were looked at.
        examined: u64,
        /// How many were revised, or redriven.
        revised: u64,
        /// How many matched and were left alone because a consumer has them.
        leased: u64,
        /// Summed over all steps of a run: how many matched and are where they were to be moved, and were so before. A step may
        /// take away what a later one adds, since it moves messages to where the run comes by again.
        unchanged: i64,
        /// How many matched and could not be redriven.
        stayed: Stayed,
        /// Where to go on. `None`: that was all.
        next: Option<Bytes>,
    },
    /// To a declaration of a schedule.
    ScheduleDeclared {
        /// False if it was there already.
        created: bool,
    },
    /// To a trigger of a schedule: what became of the message.
    Triggered {
        /// As in the history.
        firing: FiringRecord,
    },
    /// To a removal of a user: how much it declared is still there.
    UserRemoved {
        /// With their messages.
        queues: usize,
        /// With their bindings.
        exchanges: usize,
        /// They do not fire any more.
        schedules: usize,
    },
    /// To a setting of machine time.
    MachineTimeSet(TimeSet),
    /// To a renewal of the time zones.
    ZonesRenewed {
        /// The edition that was in force before.
        previous_edition: String,
        /// How many schedules have another next due time now.
        moved_count: u64,
        /// The first of them, by name.
        moved: Vec<MovedSchedule>,
    },
    /// To the making or changing of a namespace.
    Namespace {
        /// As it is now.
        record: Box<NamespaceRecord>,
        /// False if it was there already.
        created: bool,
    },
    /// To a deletion of a namespace.
    NamespaceDeleted {
        /// False if it was not there.
        deleted: bool,
    },
    /// Of commands with nothing to tell but that they were done.
    Done,
    /// The command changed nothing.
    Refused(Refusal),
}

/// How many messages stayed that were to be redriven, by the reason.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Stayed {
    /// They came from no other queue: they are nobody's dead letters, or were to go where they are.
    pub without_origin: u64,
    /// The queue that they came from does not exist any more.
    pub queue_missing: u64,
    /// The queue that they were to go to is full, and rejects.
    pub queue_full: u64,
}

/// What a setting of machine time did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeSet {
    /// Machine time before.
    pub before_ms: u64,
    /// Machine time after.
    pub after_ms: u64,
    /// Leases that kept what was left of them.
    pub leases: u64,
    /// Sessions of detached consumers that kept what was left of them.
    pub sessions: u64,
    /// Dedupe ids whose windows kept what was left of them.
    pub dedupe_ids: u64,
    /// Schedules that find their next due times anew.
    pub schedules: u64,
}

/// What became of one published message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PublishResult {
    /// Stored in the queue that its routing key named.
    Stored {
        /// Its handle's.
        sequence: u64,
    },
    /// Routed by an exchange, or known by its `dedupe_id`: at least one.
    Routed(Vec<RoutedCopy>),
    /// No queue wanted it; it is not stored.
    Unroutable,
    /// This queue is full; it is stored in none.
    Rejected {
        /// The first such queue's name.
        queue: String,
    },
}

/// A message's copy in one queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoutedCopy {
    /// The queue's name.
    pub queue: String,
    /// Its handle's.
    pub sequence: u64,
    /// It was stored earlier, with the same `dedupe_id`: where it stands now.
    pub first: Option<FirstState>,
}

/// Where a message stands that others are duplicates of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FirstState {
    /// It waits for its due time.
    Scheduled,
    /// It waits for a consumer.
    Ready,
    /// A consumer has it.
    Leased,
    /// It was acknowledged, or ended in another way.
    Gone,
}

/// What became of one message that was to be revised. The numbers are those of the rows that remember it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum RevisionOutcome {
    /// It is recalled, rescheduled or expired.
    Done = 0,
    /// A consumer has it, and it was left alone.
    Leased = 1,
    /// It is gone, and the queue does not remember how; or it is in another queue.
    Gone = 2,
    /// There was no message with this sequence so far. By message id: the queue neither holds nor remembers one.
    Unknown = 3,
    /// It was recalled before.
    Recalled = 4,
    /// A consumer has acknowledged it.
    Acknowledged = 5,
    /// It has expired.
    Expired = 6,
    /// It was rejected, came back too often, or had to make room.
    Discarded = 7,
}

/// Why a command changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages say it")]
pub enum Refusal {
    #[error("queue `{queue}` does not exist")]
    QueueNotFound { queue: String },
    #[error("queue `{queue}` exists with another `{field}`")]
    QueueDiffers { queue: String, field: &'static str },
    #[error("queue `{queue}` holds {messages} messages and `if_empty` is set")]
    QueueNotEmpty { queue: String, messages: u64 },
    #[error("{messages} messages wait in queue `{queue}` and `if_empty` is set")]
    MessagesWait { queue: String, messages: u64 },
    #[error("queue `{queue}` has {consumers} consumers and `if_unused` is set")]
    QueueInUse { queue: String, consumers: u64 },
    #[error("setting `{field}` of a queue cannot be changed: delete and declare it anew")]
    SettingFixed { field: String },
    #[error("there is no setting `{field}`")]
    SettingUnknown { field: String },
    #[error("queue `{queue}` serves a single active consumer, and no receive calls")]
    SingleActiveConsumer { queue: String },
    #[error("exchange `{exchange}` does not exist")]
    ExchangeNotFound { exchange: String },
    #[error("exchange `{exchange}` exists with another `{field}`")]
    ExchangeDiffers { exchange: String, field: &'static str },
    #[error("exchange `{exchange}` is internal: other exchanges may lead to it, and nobody may publish to it")]
    ExchangeIsInternal { exchange: String },
    #[error("exchange `{exchange}` has {bindings} bindings and `if_unused` is set")]
    ExchangeInUse { exchange: String, bindings: u64 },
    #[error("the namespace has {limit} exchanges, its limit")]
    TooManyExchanges { limit: usize },
    #[error("the namespace has {limit} bindings, its limit")]
    TooManyBindings { limit: usize },
    #[error("no queue is bound to exchange `{exchange}` for the key `{routing_key}`, and the message is mandatory")]
    Unroutable { exchange: String, routing_key: String },
    #[error("a message would reach more than {limit} queues, the limit")]
    TooManyTargets { limit: usize },
    #[error(
        "the messages of the request would be stored {copies} times, over the limit of {limit} for so many queues: publish fewer at \
         a time"
    )]
    TooManyCopies { copies: usize, limit: usize },
    #[error(
        "the headers and properties of the request's messages would take {bytes} bytes of memory in further queues, over the limit of {limit}: \
         publish fewer at a time, or put what is large into the body, which is stored once"
    )]
    TooMuchCopying { bytes: usize, limit: usize },
    #[error("the bindings and schedules of the namespace would take more than {limit} bytes in memory, its limit")]
    DefinitionsTooLarge { limit: usize },
    #[error(
        "finding the queues of the request's messages takes more than {limit} looks at patterns and headers, the limit: \
         publish fewer at a time, or use exchanges with fewer bindings, or with simpler ones"
    )]
    TooMuchRouting { limit: usize },
    #[error("queue `{queue}` is full")]
    QueueFull { queue: String },
    #[error("the lease of message {sequence} in queue `{queue}` is lost")]
    LeaseLost { queue: String, sequence: u64 },
    #[error("the command says nothing of what to do, or was made by a newer version")]
    NothingToDo,
    #[error("the cursor is not one that this queue gave out")]
    BadCursor,
    #[error("schedule `{schedule}` does not exist")]
    ScheduleNotFound { schedule: String },
    #[error("schedule `{schedule}` exists with another definition")]
    ScheduleDiffers { schedule: String },
    #[error("the namespace has {limit} schedules, its limit")]
    TooManySchedules { limit: usize },
    #[error("{reason}")]
    BadRecurrence { reason: String },
    #[error("the namespace has {limit} queues, its limit")]
    TooManyQueues { limit: usize },
    #[error("the namespace has {limit} consumers, its limit")]
    TooManyConsumers { limit: usize },
    #[error("the namespace has {limit} leases granted or promised as credit, its limit")]
    TooManyLeases { limit: usize },
    #[error(
        "user `{user}` has {has} of the namespace's {good}, {left} are left, and nobody may have more than are left"
    )]
    ShareUsedUp { user: String, good: &'static str, has: usize, left: usize },
    #[error("producer `{producer_id}` is expected to send sequence {expected}, not {got}")]
    SequenceGap { producer_id: String, expected: u64, got: u64 },
    #[error("producer `{producer_id}` has ended with sequence {last}, which was refused: go on under another id")]
    ProducerEnded { producer_id: String, last: u64 },
    #[error("sequence {got} of producer `{producer_id}` is older than the remembered ones, from {oldest}")]
    SequenceTooOld { producer_id: String, oldest: u64, got: u64 },
    #[error(
        "sequence {sequence} of producer `{producer_id}` was used for another request: ask for the producer's next \
         sequence, or take a producer id that nobody else uses"
    )]
    SequenceReused { producer_id: String, sequence: u64 },
    #[error("queue `{queue}` is in exclusive use: it has another consumer, and one of the two is to be the only one")]
    QueueInExclusiveUse { queue: String },
    #[error("queue `{queue}` has another keeper")]
    QueueIsKept { queue: String },
    #[error("consumer `{consumer_id}` belongs to queue `{queue}`")]
    ConsumerOfAnotherQueue { consumer_id: String, queue: String },
    #[error("user `{user}` does not exist")]
    UserNotFound { user: String },
    #[error("user `{user}` exists")]
    UserExists { user: String },
    #[error("there are users already")]
    NotTheFirstUser,
    #[error("user `{user}` is the last administrator: make another one first")]
    LastAdministrator { user: String },
    #[error("there are {limit} users, the limit")]
    TooManyUsers { limit: usize },
    #[error("machine time was set since you looked ({settings} times by now, {expected} then): look at it again")]
    TimeWasSet { settings: u64, expected: u64 },
    #[error(
        "machine time is {now_ms}, further than {tolerance_ms} ms from the {expected_ms} that you saw: look at it again"
    )]
    TimeElsewhere { now_ms: u64, expected_ms: u64, tolerance_ms: u64 },
    #[error("the last setting of machine time is still being worked off: try again in a moment")]
    TimeBeingSet,
    #[error("machine time cannot be set to {at_ms}: write a time from 1 to {limit_ms} ms after the Unix epoch")]
    TimeOutOfRange { at_ms: u64, limit_ms: u64 },
    #[error("{reason}")]
    BadZones { reason: String },
    #[error("time zones of edition {edition} are not newer than those of {than}")]
    ZonesNotNewer { edition: String, than: String },
    #[error(
        "schedule `{schedule}` follows the time zone `{time_zone}`, which the edition does not have: change or delete the \
         schedule first"
    )]
    ZoneInUse { schedule: String, time_zone: String },
    #[error("there is no namespace `{namespace}`")]
    NamespaceNotFound { namespace: String },
    #[error("no namespace has the group {group_id}")]
    GroupNotFound { group_id: u64 },
    #[error("namespace `{namespace}` exists with other `{field}`")]
    NamespaceDiffers { namespace: String, field: &'static str },
    #[error("namespace `default` is on all members, and can be neither changed nor deleted")]
    DefaultNamespace,
    #[error("`{field}` {problem}")]
    BadNamespace { field: &'static str, problem: String },
    #[error("namespace `{namespace}` is in epoch {epoch} of its placement, not in {expected}: look at it again")]
    PlacedMeanwhile { namespace: String, epoch: u64, expected: u64 },
    #[error("there are {limit} namespaces besides `default`, the limit")]
    TooManyNamespaces { limit: usize },
    #[error("{limit} nodes are being drained, the limit")]
    TooManyDraining { limit: usize },
    #[error("the users have {limit} permissions for namespaces besides `default` together, the limit")]
    TooManyPermissions { limit: usize },
}

impl Refusal {
    /// True if the command was refused for what it would cost, after some of that was spent to find out.
    pub fn is_of_too_much_work(&self) -> bool {
        matches!(
            self,
            Refusal::TooManyTargets { .. }
                | Refusal::TooManyCopies { .. }
                | Refusal::TooMuchCopying { .. }
                | Refusal::TooMuchRouting { .. }
        )
    }
}

/// What the leader does about an applied entry.
#[derive(Debug, Clone, PartialEq)]
#[allow(missing_docs, reason = "ids, and what the variants say")]
pub enum Effect {
    /// Send this to the consumer's stream.
    Deliver { consumer: u64, attachment: u64, delivery: Delivery },
    /// End the consumer's stream.
    CloseConsumer { consumer: u64, attachment: u64, reason: CloseReason },
    /// A message of this queue waits and no attached consumer could take it: wake a waiting receive call.
    Wake { queue: u64 },
    /// The queue was deleted or its idle TTL changed: wake all waiting receive calls.
    QueueChanged { queue: u64 },
    /// A due time of a schedule has passed, or a schedule was triggered.
    Fired { outcome: FiringOutcome },
    /// Who there is, or what somebody may do, is another than before. For every node, not only the leader.
    UsersChanged,
    /// The catalog of namespaces is another than before. For every node, not only the leader.
    CatalogChanged,
}

/// Why a stream is ended from this side.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseReason {
    /// Another stream attached with the same consumer id.
    Displaced,
    /// Its queue is gone.
    QueueDeleted,
}

/// One message leased to somebody.
#[derive(Debug, Clone, PartialEq)]
pub struct Delivery {
    /// Id of the queue.
    pub queue: u64,
    /// Names the message.
    pub sequence: u64,
    /// Names this delivery of it.
    pub token: u64,
    /// How often it came back before, and that was a try.
    pub delivery_count: u32,
    /// How often a consumer gave it back in order, which was none.
    pub given_back: u32,
    /// When it became, or was to become, ready.
    pub ready_at_ms: u64,
    /// When the lease times out.
    pub deadline_ms: u64,
    /// The approximate size of the message, for reserving memory before it is read.
    pub bytes: u64,
    /// The message, if this entry stored it; otherwise it is to be read from the store, so that followers need
    /// not.
    pub message: Option<Arc<MessageRecord>>,
}
