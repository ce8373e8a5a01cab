//! Fixed limits that apply to every namespace, regardless of configuration.
//!
//! The server rejects a request that exceeds a limit, with an error that names the field. The state machine relies on
//! the limits to bound its memory use and the amount of work that it does at a time.

/// Maximum length of a queue, consumer or producer name, in bytes.
pub const NAME_BYTES_MAX: usize = 255;
/// Maximum delay (ten years). This also limits how far in the past or future an absolute time can be.
pub const HORIZON_MS: u64 = 10 * 365 * 24 * 60 * 60 * 1000;
/// Maximum number of messages in one publish command.
pub const PUBLISH_MESSAGES_MAX: usize = 1000;
/// Maximum number of additional routing keys per message.
pub const ADDITIONAL_KEYS_MAX: usize = 64;
/// Maximum number of headers per message.
pub const HEADERS_MAX: usize = 256;
/// Maximum total size of a message's header names and values, in bytes.
pub const HEADERS_BYTES_MAX: usize = 64 * 1024;
/// Maximum size of a message's raw protocol properties, in bytes. The properties must fit in a 128 KiB AMQP frame, with
/// room left for the headers that are added when the message is dead-lettered.
pub const PROPERTIES_BYTES_MAX: usize = 120 * 1024;
/// Maximum credit (prefetch count) of a consumer, excluding extra credit.
pub const CREDIT_MAX: u32 = 10_000;
/// Maximum number of unacknowledged messages per consumer, including extra credit. A consumer that reconnects lists all
/// its leases in one request.
pub const CONSUMER_LEASES_MAX: u32 = 250_000;
/// Time added to the work timeout of an AMQP queue, so that the gateway closes the consumer's channel before the
/// message is redelivered.
pub const AMQP_WORK_TIMEOUT_GRACE_MS: u64 = 5000;
/// Maximum number of leases in one ack, nack or extend command.
pub const SETTLE_LEASES_MAX: usize = 10_000;
/// Maximum number of messages that one receive command can lease.
pub const RECEIVE_MESSAGES_MAX: u32 = 1000;
/// Maximum time that a receive request can wait for messages.
pub const RECEIVE_WAIT_MS_MAX: u64 = 60_000;
/// Minimum value of a lease timeout or session timeout.
pub const TIMEOUT_MS_MIN: u64 = 100;
/// Maximum value of a lease timeout or session timeout.
pub const TIMEOUT_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// Default lease timeout for a queue.
pub const LEASE_TIMEOUT_MS_DEFAULT: u64 = 30_000;
/// Default time within which a due message must succeed, or its queue is stalled.
pub const STALLED_AFTER_MS_DEFAULT: u64 = 15 * 60 * 1000;
/// Default consumer session timeout.
pub const SESSION_TIMEOUT_MS_DEFAULT: u64 = 30_000;
/// Largest value allowed for a queue's limit on delivery attempts.
pub const DELIVERY_LIMIT_MAX: u32 = 2_147_483_647;
/// Maximum number of queues per namespace. Queue metadata is held in memory.
pub const QUEUES_MAX: usize = 100_000;
/// Maximum number of push queues per namespace. The leader runs a consumer for each.
pub const PUSH_QUEUES_MAX: usize = 1000;
/// Maximum number of consumers per namespace. Consumers are held in memory.
pub const CONSUMERS_MAX: usize = 100_000;
/// Maximum number of consumer sessions to revoke when a user is removed. Any remaining sessions stay open until they
/// time out.
pub const CONSUMERS_ENDED_MAX: usize = 5000;
/// Maximum number of leases per namespace. This counts both the credit (prefetch) of consumers and the leases granted
/// by receive requests. Each lease uses about 150 bytes of memory.
pub const LEASES_MAX: usize = 1_000_000;
/// Number of replies stored per producer, so that a retried request can receive its original reply. This also limits
/// the number of requests that a producer can have in flight.
pub const PRODUCER_WINDOW: u64 = 256;
/// Maximum number of durable producers per namespace. Each uses up to 1 KiB of memory.
pub const DURABLE_PRODUCERS_MAX: usize = 1000;
/// Maximum number of files of `dwell apply` per namespace.
pub const FILES_MAX: usize = 200;
/// Maximum memory for the objects that one file has declared. This is enough for about 15,000 objects.
pub const FILE_BYTES_MAX: usize = 1024 * 1024;
/// Maximum size of the identity of one such object, which is part of a key. Only a binding with headers can reach it.
pub const FILE_OBJECT_BYTES_MAX: usize = 2048;
/// Maximum number of outboxes per namespace. The last report of each is held in memory.
pub const OUTBOXES_MAX: usize = 100;
/// Maximum length of the problem in an outbox's report, in bytes.
pub const OUTBOX_PROBLEM_BYTES_MAX: usize = 1024;
/// Time without a report after which an outbox's relay counts as absent. It allows for a standby to take over.
pub const OUTBOX_SILENCE_MS_MAX: u64 = 30_000;
/// Maximum size of a durable producer's position, in bytes.
pub const POSITION_BYTES_MAX: usize = 256;
/// Maximum number of due timers to process in one timer tick. Any remaining timers wait for the next tick, so that
/// other commands can run in between.
pub const RELEASE_STEP_MAX: usize = 1000;
/// The lowest [`crate::Release::limit`] that the leader chooses to keep confirms fast during a burst.
pub const RELEASE_STEP_MIN: u32 = 250;
/// Maximum number of delayed messages that one timer tick releases in place, by advancing a watermark. They do not count
/// toward [`RELEASE_STEP_MAX`]. Nor does a held message that is forwarded to its only target. It counts here as three
/// releases, or as more if it is large or costly to route.
pub const RELEASE_IN_PLACE_MAX: usize = 6000;
/// Number of entries that may await a sweep in one namespace. A delivered and acknowledged message has two. Further rows
/// are deleted immediately.
pub const GARBAGE_MAX: u64 = 3_000_000;
/// Maximum time for which a backlog postpones a sweep.
pub const SWEEP_DELAY_MS_MAX: u64 = 60_000;
/// Maximum number of exchanges per namespace. Exchanges are held in memory.
pub const EXCHANGES_MAX: usize = 10_000;
/// Maximum number of bindings per namespace. Each binding uses about 500 bytes of memory, or more if its pattern is
/// long.
pub const BINDINGS_MAX: usize = 200_000;
/// Maximum number of queues that one message can be routed to.
pub const TARGETS_MAX: usize = 1000;
/// Maximum number of message copies (one per message and target queue) that a publish command can store. Storing a copy
/// takes about 2 µs, during which no other command runs.
pub const COPIES_MAX: usize = 10_000;
/// Maximum number of message copies for a publish command that is routed to more than [`NARROW_QUEUES_MAX`] queues.
/// This is lower than `COPIES_MAX`, because storing a copy takes up to twice as long once the queues' state no longer
/// fits in the CPU cache.
pub const WIDE_COPIES_MAX: usize = 5000;
/// Number of target queues above which [`WIDE_COPIES_MAX`] applies.
pub const NARROW_QUEUES_MAX: usize = 100;
/// Maximum amount of metadata (mainly headers) that one publish command can duplicate, in bytes. When a message is
/// routed to several queues, the body is stored once but the metadata is copied for each additional queue.
pub const COPIED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Maximum amount of metadata to copy per batch when a dead letter is routed to many queues, in bytes. A full batch
/// takes about 4 ms to store. The remaining batches are stored on later timer ticks.
///
/// Each batch also stores the message body once, so the limit is raised to the body size if the body is larger.
pub const FAN_OUT_BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Memory overhead of one header, excluding its name and value, in bytes.
pub const HEADER_BYTES: usize = 128;
/// Number of bytes that count as one unit of work (about 100 ns) when data is read and rewritten.
pub const BYTES_PER_COST_UNIT: usize = 32;
/// Maximum number of backlogged messages to deliver to consumers while applying one log entry. Each delivery takes
/// about 2 µs. The remaining messages are delivered on later timer ticks.
pub const DISPATCHED_MAX: usize = 4000;
/// The approximate limit on the total memory used by definitions, in bytes. It covers the keys and headers of bindings,
/// the messages and dates of schedules, and the periods and dates of calendars.
pub const DEFINITION_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Work budget for routing the messages of one command, in *cost units*. It limits how long routing can block other
/// commands. One unit is about 100 ns, the time needed to examine one pattern word, binding header or destination.
pub const ROUTING_COST_MAX: usize = 50_000;
/// Estimated work to store or remove one copy of a message, in cost units (about 100 ns each).
pub const COST_PER_COPY: usize = 100;
/// Work budget per log entry for dead-lettering messages and firing schedules, in cost units (about 100 ns each). Any
/// remaining work is deferred to later timer ticks.
pub const BACKGROUND_COST_MAX: usize = 200_000;
/// Maximum size of the dead letters and delayed messages that are copied to their target queues while disk space is
/// critically low, until the leader renews this allowance.
pub const CRITICAL_COPY_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Maximum amount of work that one command can spend on firing schedules. This is enough for about 50 simple firings,
/// which take about half a millisecond in total.
pub const FIRINGS_COST_MAX: usize = 10_000;
/// The idle timeout for the queue that holds a deleted exchange's delayed messages. The queue is deleted once it has
/// been empty for this long.
pub const HOLDING_QUEUE_IDLE_MS: u64 = 10_000;
/// Maximum number of entries in a message's dead-letter history. The newest entries are kept.
pub const DEATHS_MAX: usize = 32;
/// Maximum number of messages that one new message can evict from a full queue. If the queue was already over its limit
/// and still is, eviction continues when the next message arrives.
pub const OVERFLOW_STEP_MAX: usize = 64;
/// Number of evictions for one message that does not count toward [`LONG_PREVIEWS_MAX`].
pub const FEW_EVICTIONS: usize = 4;
/// Maximum number of messages in one request, counted per queue, that may need more than [`FEW_EVICTIONS`] to fit
/// within a byte limit. Further ones are rejected.
pub const LONG_PREVIEWS_MAX: usize = 128;
/// Maximum number of messages that one log entry can evict and dead-letter to make room for other dead letters. This
/// limit bounds cascading evictions. Once it is reached, dead letters are stored even if their target queue is full.
pub const DEAD_LETTER_EVICTIONS_MAX: usize = 1000;
/// Maximum number of copies that one message can multiply into through successive expiries and overflows. Queues that
/// dead-letter to each other could otherwise create a factorial number. A dead letter beyond the limit is retained.
pub const CASCADE_COPIES_MAX: u32 = 10_000;
/// Default deduplication window of a queue.
pub const DEDUPE_WINDOW_MS_DEFAULT: u64 = 5 * 60 * 1000;
/// Maximum deduplication window of a queue.
pub const DEDUPE_WINDOW_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1000;
/// Maximum number of deduplication IDs retained per queue. At the limit, messages with new IDs are rejected until older
/// IDs expire.
pub const DEDUPE_ENTRIES_MAX: u64 = 1_000_000;
/// How long a producer may be idle before its state and stored replies are deleted.
pub const PRODUCER_IDLE_MS: u64 = 24 * 60 * 60 * 1000;
/// Maximum number of messages that a bulk recall, reschedule or expiry examines per batch.
pub const MUTATE_STEP_MAX: usize = 2000;
/// Maximum number of message bytes to read in one batch of a bulk mutation or move. These operations must read
/// entire messages in order to filter them by header or rewrite them.
pub const MUTATE_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Maximum number of messages that one recall, reschedule or expire command can select by handle or by message ID.
pub const MUTATE_HANDLES_MAX: usize = 1000;
/// Minimum number of recent message outcomes (such as acknowledged or expired) that a queue retains. Each outcome takes
/// about 20 bytes.
pub const ENDINGS_KEPT_MIN: u64 = 1024;
/// Number of message outcomes that are stored together in one database row. A queue may retain up to this many outcomes
/// in addition to [`ENDINGS_KEPT_MIN`].
pub const ENDINGS_PER_ROW: u64 = 256;
/// Maximum number of ack commands in one transaction.
pub const TRANSACT_ACKS_MAX: usize = 100;
/// Maximum number of schedules per namespace. Schedules are held in memory.
pub const SCHEDULES_MAX: usize = 100_000;
/// Maximum size of a schedule's message (body plus headers), in bytes. The message is held in memory and rewritten each
/// time the schedule fires.
pub const SCHEDULE_MESSAGE_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of dates per schedule.
pub const DATES_MAX: usize = 1000;
/// Minimum interval between a schedule's firings.
pub const INTERVAL_MS_MIN: u64 = 100;
/// Maximum number of missed firings that a schedule can catch up on.
pub const MISFIRES_MAX: u32 = 1000;
/// Maximum jitter of a schedule.
pub const SCHEDULE_JITTER_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// Default misfire threshold of a schedule. A firing that is late by more than this counts as missed.
pub const MISFIRE_AFTER_MS_DEFAULT: u64 = 60_000;
/// Maximum number of firings in a schedule's history.
pub const FIRINGS_MAX: usize = 20;
/// Maximum number of due firings that a schedule keeps when its due times are replaced. They are held in memory. Any
/// others are reported as skipped.
pub const FIRINGS_HELD_MAX: usize = 20;
/// Delay before the first retry of a failed firing. It is below the shortest interval, so that a schedule can catch up
/// through a queue that holds only one message.
pub const FIRING_RETRY_MS_MIN: u64 = 50;
/// Maximum delay between the retries of a failed firing, unless [`FIRING_RETRY_MS_PER_SCHEDULE`] allows more.
pub const FIRING_RETRY_MS_MAX: u64 = 30_000;
/// Maximum delay between the retries of a failed firing, per schedule in the namespace. Each retry rewrites a record,
/// so this limits a lasting failure to 200 retries per second, besides those at regular due times.
pub const FIRING_RETRY_MS_PER_SCHEDULE: u64 = 5;
/// Maximum number of schedules that a forecast examines. Schedules beyond this limit are left out of the forecast.
pub const SCHEDULES_FORECAST_MAX: usize = 1000;
/// Maximum number of schedule firings that a forecast counts individually. Beyond this limit, the count is
/// extrapolated.
pub const FIRINGS_FORECAST_MAX: usize = 2000;
/// Retention period for finished schedules and for each schedule's firing history.
pub const SCHEDULE_KEPT_MS: u64 = 7 * 24 * 60 * 60 * 1000;
/// Maximum number of due times to process for each schedule in one timer tick.
pub const FIRINGS_STEP_MAX: usize = 100;
/// Maximum number of closed periods that the search for a schedule's next due time passes.
pub const CLOSED_PERIODS_MAX: usize = 1000;
/// Maximum number of days by which a calendar moves a due time. One that would move further is skipped.
pub const MOVE_DAYS_MAX: i64 = 100;
/// Maximum length of a calendar interval in days.
pub const INTERVAL_DAYS_MAX: u32 = 3650;
/// Maximum length of a calendar interval in months.
pub const INTERVAL_MONTHS_MAX: u32 = 120;
/// Maximum number of calendars per namespace. Calendars are held in memory.
pub const CALENDARS_MAX: usize = 1000;
/// Maximum number of queues that name one calendar. A change of the calendar adjusts all of them in one log entry.
pub const CALENDAR_QUEUES_MAX: usize = 4000;
/// Maximum number of schedules that name one calendar. A change of the calendar adjusts all of them in one log entry,
/// and the search for each one's next due time can pass [`CLOSED_PERIODS_MAX`] closed periods.
pub const CALENDAR_SCHEDULES_MAX: usize = 500;
/// Maximum number of weekly periods per calendar.
pub const WEEKLY_PERIODS_MAX: usize = 50;
/// Maximum number of date entries per calendar.
pub const DATE_ENTRIES_MAX: usize = 2000;
/// Maximum number of periods in one date entry of a calendar.
pub const DATE_PERIODS_MAX: usize = 8;
/// Maximum number of working days in a delay. The result must also be within [`HORIZON_MS`].
pub const WORKING_DAYS_MAX: u32 = 3650;
/// Time before the end of a calendar's last covered year at which it starts to show a warning.
pub const COVERAGE_WARNING_MS: u64 = 90 * 24 * 60 * 60 * 1000;
/// Minimum priority aging interval. A waiting message gains one priority level per interval.
pub const AGING_MS_MIN: u64 = 100;
/// Maximum number of names in a time zone database.
pub const ZONES_MAX: usize = 2000;
/// Maximum total size of the rules and names in a time zone database, in bytes. The database is held in memory and
/// replicated as a single log entry.
pub const ZONES_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Maximum length of a time zone name, in bytes.
pub const ZONE_NAME_BYTES_MAX: usize = 100;
/// Maximum length of a tzdb version, in bytes.
pub const TZDB_VERSION_BYTES_MAX: usize = 32;
/// Maximum number of affected schedules to list by name after a time zone database update. The reported total still
/// counts all affected schedules.
pub const MOVED_SCHEDULES_MAX: usize = 100;
/// Maximum number of messages in one page of browse results.
pub const BROWSE_PAGE_MAX: usize = 1000;
/// Maximum number of messages examined for one page of filtered browse results.
pub const BROWSE_STEP_MAX: usize = 2000;
/// Maximum total size of the messages read for one page of browse results or one batch of a dry run, in bytes.
/// Filtering by header requires reading whole messages, and no commands can be applied while the query runs.
pub const QUERY_READ_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Maximum number of users. Each is held in memory with its compiled permission patterns.
pub const USERS_MAX: usize = 1000;
/// Maximum number of console sessions. It exceeds [`USERS_MAX`], so a user's only session is never evicted.
pub const CONSOLE_SESSIONS_MAX: usize = 2000;
/// Maximum number of policies per namespace, including operator policies. Each is held in memory with its compiled
/// pattern.
pub const POLICIES_MAX: usize = 1000;
/// Work budget for applying a policy change to one batch of queues and exchanges, in cost units (about 100 ns each).
pub const POLICY_BATCH_COST_MAX: usize = 50_000;
/// Maximum length of a permission or policy pattern, in bytes.
pub const PATTERN_BYTES_MAX: usize = 1000;
/// Maximum number of buckets in a timeline.
pub const TIMELINE_BUCKETS_MAX: usize = 500;
/// Maximum number of horizons (look-ahead periods) in one forecast request.
pub const HORIZONS_MAX: usize = 100;

/// The tolerance for requests that set cluster time. As a safety check, such a request includes the cluster time that
/// the administrator last read. It is rejected if that time is off by more than this amount.
pub const SET_TIME_TOLERANCE_MS: u64 = 10 * 60 * 1000;
/// Latest time that cluster time may be set to: the end of the year 9999.
pub const SET_TIME_MS_MAX: u64 = 253_402_300_799_999;
/// Batch size for the timer migration that runs after an administrator sets cluster time.
pub const MOVE_STEP_MAX: usize = 500;
/// Batch size for recomputing the due times of schedules after an administrator sets cluster time. Each schedule takes
/// about 100 µs.
pub const REPLAN_STEP_MAX: usize = 100;

/// Maximum length of the list of nodes that have ever stored cluster data.
pub const HOLDERS_MAX: usize = 1000;

/// The maximum number of namespaces, excluding `default`. The number is limited because the namespace catalog is held
/// in memory.
pub const NAMESPACES_MAX: usize = 1000;
/// The maximum number of partitions in a namespace. Each counts toward [`NAMESPACES_MAX`].
pub const PARTITIONS_MAX: usize = 64;
/// The maximum number of topology changes that wait for an unavailable partition, and the number that each partition keeps.
pub const TOPOLOGY_CHANGES_MAX: u64 = 1000;
/// The maximum number of messages that one [`crate::Take`] leases.
pub const TAKE_MAX: u32 = 1000;
/// Maximum length of a namespace name, in bytes.
pub const NAMESPACE_NAME_BYTES_MAX: usize = 63;
/// Maximum number of zones that a namespace can be restricted to.
pub const NAMESPACE_ZONES_MAX: usize = 16;
/// Maximum number of nodes in a namespace's placement.
pub const NAMESPACE_NODES_MAX: usize = 16;
/// Maximum length of a bootstrap node's address, in bytes.
pub const ADDRESS_BYTES_MAX: usize = 1024;
/// Maximum number of nodes marked as draining, including those that have finished draining.
pub const DRAINING_MAX: usize = 1000;
/// Maximum number of user permissions across all namespaces except `default`. This limit bounds the memory used by
/// permissions and their compiled patterns.
pub const NAMESPACE_PERMISSIONS_MAX: usize = 10_000;

/// Maximum number of messages with one ID that a publish with `on_conflict` examines, oldest first.
pub const CONFLICTS_MAX: usize = 32;

/// Default retention period of a queue's failed messages: 7 days.
pub const FAILED_RETENTION_MS_DEFAULT: u64 = 7 * 24 * 3_600_000;
/// Default size limit of a queue's failed messages.
pub const FAILED_BYTES_DEFAULT: u64 = 256 * 1024 * 1024;
/// The bytes that a failed message counts toward that limit in addition to its body, headers and failure details.
pub const FAILED_OVERHEAD_BYTES: u64 = 256;

/// Default retention period of a queue's message history: 7 days.
pub const HISTORY_RETENTION_MS_DEFAULT: u64 = 7 * 24 * 3_600_000;
/// Default size limit of a queue's message history.
pub const HISTORY_BYTES_DEFAULT: u64 = 16 * 1024 * 1024;
/// Maximum number of history events in one response.
pub const HISTORY_EVENTS_MAX: usize = 1000;

/// The maximum number of held messages that a count or a lookup by ID routes. A count estimates the rest.
pub const HELD_SCAN_MAX: usize = 5000;
/// The maximum number of delayed exchanges whose messages are counted for one queue.
pub const HOLDING_QUEUES_MAX: usize = 100;
