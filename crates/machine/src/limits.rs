//! The limits that hold for every namespace, whatever the configuration says.
//!
//! The front end refuses what breaks them with a message that names the field; the machine relies on them for
//! its bounds on memory and on the work of one step.

/// Longest name of a queue, consumer or producer, in bytes.
pub const NAME_BYTES_MAX: usize = 255;
/// Longest delay, and furthest absolute time from now in either direction: ten years.
pub const HORIZON_MS: u64 = 10 * 365 * 24 * 60 * 60 * 1000;
/// Most messages in one publish command.
pub const PUBLISH_MESSAGES_MAX: usize = 1000;
/// Most keys that a message goes by beside its own.
pub const FURTHER_KEYS_MAX: usize = 64;
/// Most headers of a message.
pub const HEADERS_MAX: usize = 256;
/// Most bytes in the keys and values of a message's headers together.
pub const HEADERS_BYTES_MAX: usize = 64 * 1024;
/// Most bytes of a message's properties in another protocol's own form. With what dead letters add they go into a frame of AMQP, which has
/// 128 KiB.
pub const PROPERTIES_BYTES_MAX: usize = 120 * 1024;
/// Most messages one consumer may hold unacknowledged.
pub const CREDIT_MAX: u32 = 10_000;
/// Most leases that one settling command may name.
pub const SETTLE_LEASES_MAX: usize = 10_000;
/// Most messages that one receive command may lease.
pub const RECEIVE_MESSAGES_MAX: u32 = 1000;
/// Longest wait of a receive call.
pub const RECEIVE_WAIT_MS_MAX: u64 = 60_000;
/// Shortest lease timeout and session timeout.
pub const TIMEOUT_MS_MIN: u64 = 100;
/// Longest lease timeout and session timeout.
pub const TIMEOUT_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// Used where a queue does not say.
pub const LEASE_TIMEOUT_MS_DEFAULT: u64 = 30_000;
/// Used where a consumer does not say.
pub const SESSION_TIMEOUT_MS_DEFAULT: u64 = 30_000;
/// Highest delivery limit a queue may set.
pub const DELIVERY_LIMIT_MAX: u32 = 1_000_000;
/// Most queues in a namespace: they are held in memory.
pub const QUEUES_MAX: usize = 100_000;
/// Most consumers in a namespace: they are held in memory.
pub const CONSUMERS_MAX: usize = 100_000;
/// Consumers of a removed user whose sessions end with it; those of more end by their timeouts.
pub const CONSUMERS_ENDED_MAX: usize = 5000;
/// Most leases in a namespace, promised as credit or granted to receive calls: they are held in memory, some
/// 150 bytes each.
pub const LEASES_MAX: usize = 1_000_000;
/// How many outcomes a namespace remembers for each producer, and so how many requests a producer may have in
/// flight.
pub const PRODUCER_WINDOW: u64 = 256;
/// Most due rows that one release step works through. More are left to the next step, so that other commands
/// come in between.
pub const RELEASE_STEP_MAX: usize = 1000;
/// Most exchanges in a namespace: they are held in memory.
pub const EXCHANGES_MAX: usize = 10_000;
/// Most bindings in a namespace: they are held in memory, some 500 bytes each and more with long patterns.
pub const BINDINGS_MAX: usize = 200_000;
/// Most queues that one message may be routed to.
pub const TARGETS_MAX: usize = 1000;
/// Most copies that the messages of one publish command may be stored as: storing them takes some 2 us each, for which
/// the commands of others wait.
pub const COPIES_MAX: usize = 10_000;
/// The same for a command that reaches more than [`NARROW_QUEUES_MAX`] queues: these are not in the processor's cache, and a copy
/// takes up to twice as long.
pub const WIDE_COPIES_MAX: usize = 5000;
/// See [`WIDE_COPIES_MAX`].
pub const NARROW_QUEUES_MAX: usize = 100;
/// Most bytes beside their bodies, headers above all, that the further copies of one publish command's messages may have together: each
/// copy has its own.
pub const COPIED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Most bytes beside its body that the copies of a dead letter have which are stored at a time, in some 4 ms; or as many as the body
/// has, which is stored once for each such part. It reaches further queues by the next release steps.
pub const LETTER_PART_BYTES_MAX: usize = 4 * 1024 * 1024;
/// What a header takes in memory beside its name and value, in bytes.
pub const HEADER_BYTES: usize = 128;
/// So many bytes are read and written anew in the time of a look.
pub const BYTES_PER_LOOK: usize = 32;
/// Most messages that waited which an entry leases to consumers: some 2 us each. The others are left to the next release steps.
pub const DISPATCHED_MAX: usize = 4000;
/// Most bytes that the keys and headers of bindings, and the messages and dates of schedules, take in memory together, about.
pub const DEFINITION_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Most looks that it may take to find the queues of one command's messages: at a word of a pattern, a header of a binding, a
/// destination. Some 100 ns each, for which the commands of others wait.
pub const LOOKS_MAX: usize = 50_000;
/// What it costs to store a copy of a message, or to end a message's life, in looks.
pub const LOOKS_PER_COPY: usize = 100;
/// What an entry may spend, in looks, on dead letters and on the firings of schedules, which nobody waits for: what is left is done
/// by the next release steps.
pub const ERRANDS_MAX: usize = 200_000;
/// A release step, or a turn of the schedules that stand in line, begins no further schedule when firings have cost it so many looks: some fifty
/// plain ones, which take half a millisecond.
pub const FIRINGS_LOOKS_MAX: usize = 10_000;
/// Most exchanges that a message goes through on its way to the queues.
pub const HOPS_MAX: usize = 100;
/// For how long a holding queue is empty before it goes, once its exchange has gone.
pub const HOLDING_QUEUE_IDLE_MS: u64 = 10_000;
/// Most deaths that a dead letter remembers, the newest.
pub const DEATHS_MAX: usize = 32;
/// How many messages one newcomer to a full queue may push out. More are pushed out by the newcomers after it.
pub const OVERFLOW_STEP_MAX: usize = 64;
/// How many messages the dead letters of one entry may push out that become dead letters themselves. Each may push out further
/// ones; beyond this, those that come stand above their queue's limit.
pub const LETTERS_DISPLACED_MAX: usize = 1000;
/// Used where a queue does not say.
pub const DEDUPE_WINDOW_MS_DEFAULT: u64 = 5 * 60 * 1000;
/// Longest dedupe window.
pub const DEDUPE_WINDOW_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1000;
/// Most `dedupe_id`s that a queue remembers: a newcomer with another one is rejected until some are over.
pub const DEDUPE_ENTRIES_MAX: u64 = 1_000_000;
/// A producer that was not heard of for this long is forgotten, with its outcomes.
pub const PRODUCER_IDLE_MS: u64 = 24 * 60 * 60 * 1000;
/// Most messages that one step of a revision looks at.
pub const REVISE_STEP_MAX: usize = 2000;
/// A step of a revision or a redrive ends when it has read this many bytes of bodies, for the headers beside them or to be written anew.
pub const REVISE_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Most handles that one revision may name, and most messages of one id that one step revises.
pub const REVISE_HANDLES_MAX: usize = 1000;
/// Endings of messages that a queue remembers at least, the last ones, to say what became of a message: some 20 bytes each.
pub const ENDINGS_KEPT_MIN: u64 = 1024;
/// Endings that share a row; so many more than [`ENDINGS_KEPT_MIN`] may be remembered.
pub const ENDINGS_PER_ROW: u64 = 64;
/// Most settling commands in a transaction.
pub const TRANSACT_ACKS_MAX: usize = 100;
/// Most schedules in a namespace: they are held in memory.
pub const SCHEDULES_MAX: usize = 100_000;
/// Largest body and headers of a schedule's message: they are held in memory, and written anew at each firing.
pub const SCHEDULE_MESSAGE_BYTES_MAX: usize = 64 * 1024;
/// Most dates of a schedule.
pub const DATES_MAX: usize = 1000;
/// Shortest interval of a schedule.
pub const INTERVAL_MS_MIN: u64 = 100;
/// Most misfires that a schedule catches up with.
pub const MISFIRES_MAX: u32 = 1000;
/// Longest jitter of a schedule.
pub const SCHEDULE_JITTER_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// Used where a schedule does not say when a due time counts as missed.
pub const MISFIRE_AFTER_MS_DEFAULT: u64 = 60_000;
/// Firings that a schedule remembers.
pub const FIRINGS_MAX: usize = 20;
/// Due times of replaced definitions whose firings a schedule keeps; of more, the oldest fires at once.
pub const FIRINGS_HELD_MAX: usize = 20;
/// Schedules of which a forecast counts the firings; of more, it counts as many.
pub const SCHEDULES_FORECAST_MAX: usize = 1000;
/// Due times that a forecast looks at one by one; what lies beyond is estimated.
pub const FIRINGS_FORECAST_MAX: usize = 2000;
/// How long a firing is remembered, and a schedule that has no due time any more.
pub const SCHEDULE_KEPT_MS: u64 = 7 * 24 * 60 * 60 * 1000;
/// Most due times of schedules that one release step works through for one schedule.
pub const FIRINGS_STEP_MAX: usize = 100;
/// Shortest time of becoming one priority higher by waiting.
pub const AGING_MS_MIN: u64 = 100;
/// Most names of time zones.
pub const ZONES_MAX: usize = 2000;
/// Most bytes of all time zones' rules and names together: they are held in memory, and go through the log as one entry.
pub const ZONES_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Longest name of a time zone, in bytes.
pub const ZONE_NAME_BYTES_MAX: usize = 100;
/// Longest name of an edition of the time-zone database, in bytes.
pub const ZONE_EDITION_BYTES_MAX: usize = 32;
/// Most schedules that a renewal of the time zones names as moved; all are counted.
pub const MOVED_SCHEDULES_MAX: usize = 100;
/// Most messages in one page of a browse.
pub const BROWSE_PAGE_MAX: usize = 1000;
/// Most messages that one page of a browse looks at, if not all of them match.
pub const BROWSE_STEP_MAX: usize = 2000;
/// A page of a browse, or a step of a dry run, ends when it has read this many bytes of bodies to see the headers beside
/// them: messages are not applied meanwhile.
pub const LOOK_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Most users: they are held in memory, each with three compiled patterns.
pub const USERS_MAX: usize = 1000;
/// Longest pattern of a permission, in bytes.
pub const PATTERN_BYTES_MAX: usize = 1000;
/// Most horizons of a forecast.
pub const HORIZONS_MAX: usize = 100;

/// Machine time is not set if it is further than this from what the administrator saw.
pub const SET_TIME_TOLERANCE_MS: u64 = 10 * 60 * 1000;
/// Latest time that machine time may be set to: the end of the year 9999.
pub const SET_TIME_MS_MAX: u64 = 253_402_300_799_999;
/// Most timers that one release step moves after machine time was set.
pub const MOVE_STEP_MAX: usize = 500;
/// Most schedules that one release step plans anew after machine time was set: some 100 us each.
pub const REPLAN_STEP_MAX: usize = 100;

/// Most nodes that are remembered to hold, or to have held, data of the cluster.
pub const HOLDERS_MAX: usize = 1000;

/// Most namespaces besides `default`: their catalog is held in memory.
pub const NAMESPACES_MAX: usize = 1000;
/// Longest name of a namespace, in bytes.
pub const NAMESPACE_NAME_BYTES_MAX: usize = 63;
/// Most zones that a namespace may be confined to.
pub const NAMESPACE_ZONES_MAX: usize = 16;
/// Most nodes that a namespace is placed on at a time.
pub const NAMESPACE_NODES_MAX: usize = 16;
/// Longest address of a namespace's founder, in bytes.
pub const ADDRESS_BYTES_MAX: usize = 1024;
/// Most nodes that are being drained, or were and are still noted so.
pub const DRAINING_MAX: usize = 1000;
/// Most permissions for namespaces besides `default`, of all users together: they are held in memory, with compiled patterns.
pub const NAMESPACE_PERMISSIONS_MAX: usize = 10_000;
