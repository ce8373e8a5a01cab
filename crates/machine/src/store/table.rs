//! The tables of the store.

/// A table in the state store. Each discriminant (tag) is used as the first byte of the table's keys on disk, so tags
/// must never be changed or reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Table {
    /// A single row with the cluster time, ID counters and scan positions.
    Meta = 1,
    /// The settings, message counts and per-priority state of each queue, keyed by queue ID.
    Queues = 2,
    /// Consumer sessions, indexed by consumer key.
    Consumers = 3,
    /// The last sequence number of each producer, keyed by producer ID.
    Producers = 4,
    /// Stored replies, keyed by producer ID and sequence number.
    Outcomes = 5,
    /// Messages, keyed by queue and sequence number. Small delayed messages are keyed by queue, original due time and
    /// sequence number instead.
    Messages = 6,
    /// The ready messages that wait for nothing but a consumer, keyed by queue, priority, ready time and sequence
    /// number. The values are message summaries.
    Ready = 7,
    /// Timers, ordered by due time.
    Timers = 8,
    /// Runs of leases, keyed by queue and run number.
    Leases = 9,
    /// The current due time and expiry time of messages that were rescheduled, requeued or keyed by due time. Keyed by
    /// queue and sequence number.
    Places = 10,
    /// Exchange declarations, keyed by exchange ID.
    Exchanges = 11,
    /// Binding definitions, keyed by binding ID.
    Bindings = 12,
    /// Shared message bodies, keyed by body ID. A body is shared when its message is copied to several queues.
    Bodies = 13,
    /// The reference counts of shared bodies, keyed by body ID.
    BodyShares = 14,
    /// Delayed messages, stored like those in `Ready`. The rows from a queue's watermark on are scheduled. The earlier
    /// ones are ready, or are garbage.
    Due = 15,
    /// Pages of the numbers of messages that are due in each time bucket, keyed by queue, level and page number.
    DueCounts = 16,
    /// An index of messages by queue, message ID hash and sequence number. A value holds a digest of the ID and the
    /// message's original place, or is empty once the message has been retained or has failed.
    MessageIds = 17,
    /// All other ready messages, stored like those in `Ready`: members of groups, successors and suspects.
    Waiting = 18,
    /// The state of each group, keyed by queue and group.
    Groups = 19,
    /// The original message for each `dedupe_id`, keyed by queue and `dedupe_id`.
    Dedupe = 20,
    /// The definition and state of each schedule, keyed by schedule ID.
    Schedules = 21,
    /// The password hash and permissions of each user, keyed by user name.
    Users = 22,
    /// A single row with the tzdb version and time zone rules. The table is empty until the first tzdb update.
    Zones = 23,
    /// Cleanup timers with deadlines on the monotonic clock. The table is empty until an administrator sets cluster
    /// time for the first time.
    Windows = 24,
    /// The outcomes of recently removed messages, stored in chunks and keyed by queue and chunk number.
    Endings = 25,
    /// Namespaces, keyed by Raft group ID. Key 0 holds the last allocated group ID and the list of nodes being drained.
    /// Empty until a namespace is created or a node is drained.
    Catalog = 26,
    /// Dead letters that cannot be routed yet, keyed by source queue and sequence number.
    Retained = 27,
    /// Policies for queues and exchanges.
    Policies = 28,
    /// Each user's write permission in this namespace, keyed by user name.
    WriteGrants = 29,
    /// Pages of message history, keyed by queue and page number.
    History = 30,
    /// An index of the messages in each segment of history pages, keyed by queue and segment number.
    HistoryIndex = 31,
    /// An index of each group's ready messages by queue, group, priority, ready time and rank.
    GroupMembers = 32,
    /// The groups that may run, keyed by queue, priority and order of service.
    Turns = 33,
    /// Like `Turns`, for the groups whose next message is a suspect.
    SuspectTurns = 34,
    /// Failed messages, keyed by queue and sequence number.
    Failed = 35,
    /// An index of failed messages by queue, time of failure and sequence number. The values are empty.
    FailedOrder = 36,
    /// The versions that queues have finished, keyed by the hash of a message ID that may still arrive there.
    Versions = 37,
    // Tag 38 is retired.
    /// The scheduled messages whose position is behind their queue's watermark, stored like those in `Due`.
    Overdue = 39,
    /// Lists of rows that await a sweep, keyed by queue and page number.
    Garbage = 40,
    /// The sessions of the web console, keyed by session ID.
    ConsoleSessions = 41,
    /// The latest failed attempt of each message that is being retried, keyed by queue and sequence number.
    LastFailures = 42,
    /// The position of each durable producer, keyed by producer ID.
    Positions = 43,
    /// The status of each outbox, keyed by user and name.
    Outboxes = 44,
    /// The definition of each calendar, keyed by name.
    Calendars = 45,
    /// The version of each file of `dwell apply`, keyed by name.
    Files = 46,
    /// The objects that those files have declared, keyed by file name and object.
    FileObjects = 47,
    /// A partition's latest topology changes, keyed by number.
    TopologyChanges = 48,
}

impl Table {
    /// Every table.
    pub const ALL: [Table; 47] = [
        Table::Meta,
        Table::Queues,
        Table::Consumers,
        Table::Producers,
        Table::Outcomes,
        Table::Messages,
        Table::Ready,
        Table::Timers,
        Table::Leases,
        Table::Places,
        Table::Exchanges,
        Table::Bindings,
        Table::Bodies,
        Table::BodyShares,
        Table::Due,
        Table::DueCounts,
        Table::MessageIds,
        Table::Waiting,
        Table::Groups,
        Table::Dedupe,
        Table::Schedules,
        Table::Users,
        Table::Zones,
        Table::Windows,
        Table::Endings,
        Table::Catalog,
        Table::Retained,
        Table::Policies,
        Table::WriteGrants,
        Table::History,
        Table::HistoryIndex,
        Table::GroupMembers,
        Table::Turns,
        Table::SuspectTurns,
        Table::Failed,
        Table::FailedOrder,
        Table::Versions,
        Table::Overdue,
        Table::Garbage,
        Table::ConsoleSessions,
        Table::LastFailures,
        Table::Positions,
        Table::Outboxes,
        Table::Calendars,
        Table::Files,
        Table::FileObjects,
        Table::TopologyChanges,
    ];

    /// An exclusive upper bound on table tags.
    pub const TAGS_END: usize = 49;

    /// Returns `true` if a key in this table is always deleted before it is written again. This allows RocksDB's
    /// `SingleDelete`, which drops a write and its deletion together instead of propagating a tombstone.
    pub fn is_written_once(self) -> bool {
        matches!(
            self,
            Table::Outcomes
                | Table::Messages
                | Table::Ready
                | Table::Timers
                | Table::Windows
                | Table::Places
                | Table::Bodies
                | Table::Due
                | Table::MessageIds
                | Table::Waiting
                | Table::Retained
                | Table::History
                | Table::HistoryIndex
                | Table::GroupMembers
                | Table::Turns
                | Table::SuspectTurns
                | Table::Failed
                | Table::FailedOrder
                | Table::Overdue
                | Table::Garbage
        )
    }
}
