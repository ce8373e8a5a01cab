//! The stored records for schedules and their firings.

use prost::{Enumeration, Message};

use crate::command::{Owner, ScheduleDefinition, Suspension};

/// A row of [`crate::Table::Schedules`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ScheduleRecord {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, required, tag = "2")]
    pub definition: ScheduleDefinition,
    #[prost(uint64, tag = "3")]
    pub created_at_ms: u64,
    #[prost(bool, tag = "4")]
    pub paused: bool,
    /// The next due time, or 0 if there is none or the schedule is paused.
    #[prost(uint64, tag = "5")]
    pub next_due_ms: u64,
    /// The deadline of the schedule's timer, or 0 if the timer is not set. Normally, this is the next due time plus
    /// jitter. For a finished schedule, it is the end of the retention period, measured in elapsed time rather than
    /// cluster time.
    #[prost(uint64, tag = "6")]
    pub timer_ms: u64,
    /// The number of consecutive missed firings that were run late instead of being skipped.
    #[prost(uint32, tag = "7")]
    pub misfires: u32,
    /// The number of times the schedule has fired, excluding attempts that are retried.
    #[prost(uint64, tag = "8")]
    pub fired: u64,
    /// The number of skipped firings. Consecutive missed firings that are skipped together count only once.
    #[prost(uint64, tag = "9")]
    pub skipped: u64,
    /// The most recent firings, oldest first.
    #[prost(message, repeated, tag = "10")]
    pub history: Vec<FiringRecord>,
    /// The pending firings that were carried over when the schedule was redefined.
    #[prost(message, repeated, tag = "11")]
    pub held: Vec<HeldFiringRecord>,
    /// The clock epoch when the next due time was computed. The epoch increases whenever an administrator sets cluster
    /// time.
    #[prost(uint64, tag = "20")]
    pub planned_in: u64,
    /// Whether the schedule's timer is stored in [`crate::Table::Windows`].
    #[prost(bool, tag = "21")]
    pub timer_in_windows: bool,
    /// The user who last declared the schedule. Empty if authentication was disabled.
    #[prost(string, tag = "22")]
    pub owner: String,
    /// The time at which the schedule started waiting to fire, or 0 if it is not waiting. When a schedule's timer
    /// expires, the timer is removed and the schedule waits for its turn in a fair queue.
    #[prost(uint64, tag = "23")]
    pub pending_since_ms: u64,
    /// The number of firings that have counted against `firings_max`. Always 0 if there is no limit.
    #[prost(uint32, tag = "24")]
    pub counted: u32,
    /// The messages of the last firing and of any manual triggers since. Empty unless the schedule skips overlapping
    /// runs.
    #[prost(message, repeated, tag = "25")]
    pub last_run: Vec<RunMessageRecord>,
    /// The cluster time at which the schedule last changed its owner, or 0 if it never has.
    #[prost(uint64, tag = "30")]
    pub transferred_at_ms: u64,
    /// The current delay between the retries of a failed firing, or 0 if no firing awaits a retry.
    #[prost(uint64, tag = "31")]
    pub backoff_ms: u64,
    /// Whether a suspension paused the schedule, and no user has paused it since. It then resumes when that is lifted.
    #[prost(bool, tag = "32")]
    pub forbidden: bool,
    /// The owner's [ID](crate::UserRecord::id).
    #[prost(uint64, tag = "33")]
    pub owner_id: u64,
    /// The reason why the schedule must not fire for its owner.
    #[prost(enumeration = "Suspension", optional, tag = "34")]
    pub suspension: Option<i32>,
    /// The highest version that the schedule was declared with.
    #[prost(uint32, tag = "35")]
    pub version: u32,
    /// The occurrences that fired before a change of the calendar moved them.
    #[prost(message, optional, tag = "36")]
    pub settled: Option<SettledRecord>,
    /// The [digest](ScheduleDefinition::declaration_digest) of the latest declaration, if the schedule was edited since.
    #[prost(fixed64, optional, tag = "37")]
    pub declared_digest: Option<u64>,
}

impl ScheduleRecord {
    pub fn owner(&self) -> Owner {
        Owner { name: self.owner.clone(), id: self.owner_id }
    }
}

/// A reference to one copy of a message that a schedule published.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct RunMessageRecord {
    #[prost(uint64, tag = "1")]
    pub queue: u64,
    /// The sequence number, or 0 if the message is known only by its ID.
    #[prost(uint64, tag = "2")]
    pub sequence: u64,
    /// The hash of the message ID, or 0 if the message has none.
    #[prost(fixed64, tag = "3")]
    pub message_id: u64,
}

/// A schedule firing that is already due but has not run yet.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct HeldFiringRecord {
    #[prost(uint64, tag = "1")]
    pub due_ms: u64,
    /// The time at which to fire, including jitter. Later changes to the schedule's jitter setting do not affect this
    /// time.
    #[prost(uint64, tag = "2")]
    pub at_ms: u64,
}

/// The occurrences of a schedule that had fired when its calendar changed, and that the new calendar must not repeat.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct SettledRecord {
    /// The time of the change. Due times until then are unaffected, which matters once the clock has been set back.
    #[prost(uint64, tag = "1")]
    pub at_ms: u64,
    /// The first occurrence that had not fired, in milliseconds since 1970-01-01 00:00 in the calendar's time zone.
    #[prost(int64, tag = "2")]
    pub pending_wall_ms: i64,
}

/// One firing of a schedule.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FiringRecord {
    /// The due time, or 0 for a manual trigger.
    #[prost(uint64, tag = "1")]
    pub due_ms: u64,
    /// Cluster time of the firing.
    #[prost(uint64, tag = "2")]
    pub fired_ms: u64,
    /// The message's sequence number in each queue that stored it.
    #[prost(uint64, repeated, tag = "3")]
    pub sequences: Vec<u64>,
    /// Whether this firing was skipped. Consecutive missed firings share a single record.
    #[prost(bool, tag = "5")]
    pub skipped: bool,
    /// The reason why the message was not stored.
    #[prost(enumeration = "FiringProblem", tag = "6")]
    pub problem: i32,
    /// The queue, exchange or user that `problem` refers to, if any.
    #[prost(string, tag = "7")]
    pub subject: String,
}

impl FiringRecord {
    /// Returns the outcome of the firing.
    pub fn outcome(&self) -> FiringOutcome {
        use FiringProblem as Problem;
        match self.problem() {
            Problem::Overlapped => FiringOutcome::Overlapped,
            Problem::None if self.skipped => FiringOutcome::Skipped,
            Problem::None if self.sequences.is_empty() => FiringOutcome::Duplicate,
            Problem::None => FiringOutcome::Stored,
            Problem::Unroutable | Problem::QueueNotFound | Problem::ExchangeNotFound => FiringOutcome::Unroutable,
            _ => FiringOutcome::Rejected,
        }
    }

    /// Describes the problem for people. Returns an empty string if there was none.
    pub fn explanation(&self) -> String {
        let name = &self.subject;
        match self.problem() {
            FiringProblem::None => String::new(),
            FiringProblem::Unroutable => "unroutable".to_owned(),
            FiringProblem::QueueNotFound => format!("queue `{name}` does not exist"),
            FiringProblem::ExchangeNotFound => format!("exchange `{name}` does not exist"),
            FiringProblem::ExchangeInternal => format!("exchange `{name}` is internal"),
            FiringProblem::QueueFull => format!("queue `{name}` is full"),
            FiringProblem::RecallDenied => format!("the schedule may not replace messages in queue `{name}`"),
            FiringProblem::RoutingLimit => "the message exceeds a routing limit; use fewer bindings".to_owned(),
            FiringProblem::OwnerRemoved => format!("user `{name}` does not exist"),
            FiringProblem::Overlapped => "the previous run is unfinished".to_owned(),
        }
    }
}

/// The reason why a firing stored no message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Enumeration)]
#[repr(i32)]
#[allow(missing_docs, reason = "`FiringRecord::explanation` documents the variants")]
pub enum FiringProblem {
    None = 0,
    Unroutable = 1,
    QueueNotFound = 2,
    ExchangeNotFound = 3,
    ExchangeInternal = 4,
    QueueFull = 5,
    RecallDenied = 6,
    RoutingLimit = 7,
    /// Only the history of a schedule from 0.3.0 has this problem.
    OwnerRemoved = 8,
    Overlapped = 9,
}

/// The outcome of a schedule's firing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FiringOutcome {
    /// At least one queue stored the message.
    Stored,
    /// The message was not stored because every target queue had already seen its `dedupe_id`.
    Duplicate,
    /// The message matched no queue, or the target queue or exchange does not exist.
    Unroutable,
    /// The message was rejected because a queue was full or a limit was reached.
    Rejected,
    /// The schedule missed its due time and skipped the firing.
    Skipped,
    /// The schedule skipped the firing because its previous run was unfinished.
    Overlapped,
}

impl FiringOutcome {
    /// All outcomes.
    pub const ALL: [FiringOutcome; 6] = [
        FiringOutcome::Stored,
        FiringOutcome::Duplicate,
        FiringOutcome::Unroutable,
        FiringOutcome::Rejected,
        FiringOutcome::Skipped,
        FiringOutcome::Overlapped,
    ];

    /// Returns the name used in metric labels.
    pub fn name(self) -> &'static str {
        match self {
            FiringOutcome::Stored => "stored",
            FiringOutcome::Duplicate => "duplicate",
            FiringOutcome::Unroutable => "unroutable",
            FiringOutcome::Rejected => "rejected",
            FiringOutcome::Skipped => "skipped",
            FiringOutcome::Overlapped => "overlapped",
        }
    }
}
