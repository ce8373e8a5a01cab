//! The reasons for which the state machine refuses a command.

use crate::calendar::CalendarError;
use crate::command::{InvalidCombination, Suspension, Unpushable, WorkKind};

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
    #[error("{limit} topology changes are waiting for an unavailable partition; `dwell status` names it")]
    TooManyTopologyChanges { limit: u64 },
    #[error("a partitioned namespace does not support {change}; declare another calendar, and use that instead")]
    CalendarPartitioned { change: &'static str },
    #[error("cannot delete queue `{queue}`: it holds {messages} message(s) and `if_empty` is set")]
    QueueNotEmpty { queue: String, messages: u64 },
    #[error("cannot delete queue `{queue}`: it has {messages} waiting message(s) and `if_empty` is set")]
    QueueHasBacklog { queue: String, messages: u64 },
    #[error(
        "cannot delete queue `{queue}`: `if_empty` is set, and `{holding_queue}` {} messages for it; recall them first",
        if *.is_certain { "holds" } else { "is too large to rule out that it holds" }
    )]
    QueueAwaitsHeld { queue: String, holding_queue: String, is_certain: bool },
    #[error(
        "cannot declare queue `{queue}`: names that end in `{}` belong to delayed exchanges; use another name",
        crate::command::HOLDING_QUEUE_SUFFIX
    )]
    QueueNameReserved { queue: String },
    #[error("cannot pause `{queue}`: a delayed exchange always routes on time; pause its destination queues instead")]
    HoldingQueuePaused { queue: String },
    #[error("cannot send messages straight to `{queue}`, which would never route them; use its exchange instead")]
    HoldingQueueTarget { queue: String },
    #[error("cannot delete queue `{queue}`: it has {consumers} consumer(s) and `if_unused` is set")]
    QueueInUse { queue: String, consumers: u64 },
    #[error("queue setting `{field}` cannot be changed; delete the queue and declare it again")]
    SettingFixed { field: String },
    #[error("unknown setting `{field}`")]
    SettingUnknown { field: String },
    #[error(transparent)]
    InvalidCombination(InvalidCombination),
    #[error("the push URL ends in `?...`, which keeps the query only of the queue's current URL; give the whole URL")]
    PushQueryMissing,
    #[error(
        "the push header `{name}` needs a value, because a queue keeps one only while its URL stays the same; give the \
         value, or remove the header"
    )]
    PushHeaderMissing { name: String },
    #[error("queue `{queue}` could never push the message: {problem}")]
    Unpushable { queue: String, problem: Unpushable },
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
    /// A mutation names too many large messages that it would have to read.
    #[error(
        "the handles refer to at least {bytes} bytes of held messages or failed jobs (limit {} MiB); pass fewer \
         handles, or use a filter",
        .limit / (1024 * 1024)
    )]
    HandlesTooLarge { bytes: u64, limit: usize },
    #[error(
        "delayed exchanges hold too many messages with this ID to search them for queue `{queue}` (limit {} messages); \
         use a handle or a filter",
        crate::limits::HELD_SCAN_MAX
    )]
    TooManyHeldWithId { queue: String },
    #[error(
        "the namespace's bindings, schedules and calendars would exceed their memory limit of {} MiB",
        .limit / (1024 * 1024)
    )]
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
    #[error(
        "the message only waits to expire in the delay queue `{queue}`, so a reschedule would start its delay again, and a \
         move would end it; \
         to pass it on now, expire it (`dwell expire`); for another time, recall it and publish it again"
    )]
    InDelayQueue { queue: String },
    #[error("the lease on message {sequence} in queue `{queue}` is no longer held")]
    LeaseLost { queue: String, sequence: u64 },
    #[error("empty or unsupported command; a newer version of Dwell may be required")]
    NothingToDo,
    #[error("the cursor is not valid for this queue")]
    BadCursor,
    #[error("schedule `{schedule}` does not exist")]
    ScheduleNotFound { schedule: String },
    #[error(
        "schedule `{schedule}` already exists with version {version} and a different definition; to update it, declare \
         it with a higher version"
    )]
    ScheduleDiffers { schedule: String, version: u32 },
    #[error(
        "the schedule would never fire, because calendar `{calendar}` is closed at all of its times; check both time \
         zones, or choose another `when_closed`"
    )]
    ScheduleNeverOpen { calendar: String },
    #[error(
        "a schedule that moves to a working day of calendar `{calendar}` must repeat in its time zone, or it could fire \
         twice after a change of the clocks; use a cron expression, or an interval of days or months, in `{time_zone}`"
    )]
    ScheduleInOtherZone { calendar: String, time_zone: String },
    #[error("schedule `{schedule}` has changed since it was read; read it again and repeat the change")]
    ScheduleChanged { schedule: String },
    #[error("schedule `{schedule}` is suspended, because {}", .suspension.explain(WorkKind::Schedule, .owner))]
    ScheduleSuspended { schedule: String, owner: String, suspension: Suspension },
    #[error("the namespace has reached its limit of {limit} schedules")]
    TooManySchedules { limit: usize },
    #[error("{reason}")]
    BadRecurrence { reason: String },
    #[error("calendar `{calendar}` does not exist")]
    CalendarNotFound { calendar: String },
    #[error("calendar `{calendar}` cannot compute the due time: {problem}")]
    NoDueTime { calendar: String, problem: CalendarError },
    #[error(
        "the message would expire before the due time that calendar `{calendar}` gives it (Unix time {due_at_ms} ms); \
         set a later expiry, or a TTL, which starts at the due time"
    )]
    ExpiresBeforeDue { calendar: String, due_at_ms: u64 },
    #[error(
        "calendar `{calendar}` already exists with version {version} and a different `{field}`; to update it, declare \
         it with a higher version"
    )]
    CalendarDiffers { calendar: String, field: &'static str, version: u32 },
    #[error("calendar `{calendar}` has received another import, with version {version}; read it and import again")]
    ImportSuperseded { calendar: String, version: u32 },
    #[error(
        "calendar `{calendar}` would have {entries} declared and imported dates, but the limit is {}; remove past \
         ones, for example with `dwell calendar import --replace`",
        crate::limits::DATE_ENTRIES_MAX
    )]
    TooManyCalendarDates { calendar: String, entries: usize },
    #[error(
        "cannot delete calendar `{calendar}`: {queues} queue(s) and {schedules} schedule(s) use it; change or delete \
         them first"
    )]
    CalendarInUse { calendar: String, queues: usize, schedules: usize },
    #[error(
        "cannot change the time zone of calendar `{calendar}`: {schedules} schedule(s) move to its working days in the \
         current one; declare another calendar, and change them to use it"
    )]
    CalendarZoneInUse { calendar: String, schedules: usize },
    #[error("`{field}` {problem}")]
    BadCalendar { field: String, problem: String },
    #[error("the namespace has reached its limit of {limit} calendars; delete a calendar first")]
    TooManyCalendars { limit: usize },
    #[error(
        "calendar `{calendar}` has no room for more {kind}: at most {limit} can use it, and one user's cannot outnumber \
         the free places; declare a copy of the calendar, and use that"
    )]
    TooManyCalendarUsers { calendar: String, kind: &'static str, limit: usize },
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
    #[error("outbox `{outbox}` does not exist")]
    OutboxNotFound { outbox: String },
    #[error("the namespace has reached its limit of {limit} outboxes; delete those that are no longer in use")]
    TooManyOutboxes { limit: usize },
    #[error("version {version} of file `{file}` is not the current one, because another run has applied the file")]
    FileChanged { file: String, version: u32 },
    #[error("the record of file `{file}` has reached its limit of {limit} bytes; prune it, or split the file")]
    FileTooLarge { file: String, limit: usize },
    #[error("the namespace has reached its limit of {limit} files; empty and prune those that are no longer in use")]
    TooManyFiles { limit: usize },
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
    #[error(
        "calendar `{calendar}` uses time zone `{time_zone}`, which is missing from the new time zone database; \
         change or delete the calendar first"
    )]
    TimeZoneInCalendar { calendar: String, time_zone: String },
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

fn conflict_remedy(field: &str, version: &u32) -> String {
    match version.checked_add(1) {
        Some(next) if !matches!(field, "declared_with" | "amqp") => {
            format!("to update the queue, declare it with version {next}")
        }
        _ => "use another name, or delete the queue".to_owned(),
    }
}
