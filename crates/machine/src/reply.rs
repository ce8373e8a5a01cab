//! The result of applying a log entry, and the replies to its commands.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::command::{DeclareAction, Lease};
use crate::effect::{Delivery, Effect};
use crate::record::{
    ConflictResult, FiringRecord, HeldMessages, MessageRecord, MovedSchedule, MutationOutcome, NamespaceRecord,
};
use crate::refusal::Refusal;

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
        /// The write-only settings that got another value. That may have undone a rotation.
        replaced: Vec<&'static str>,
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
        /// The due time of each message that has a calendar and was stored, and 0 for the others. Empty if no message
        /// has a calendar.
        due_times_ms: Vec<u64>,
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
    /// The reply to recalling, rescheduling, expiring or retrying messages by handle or by message ID.
    Mutated {
        /// The sequence number and outcome of each selected message.
        ///
        /// If no stored message has the requested ID, this lists the recently removed messages with that ID. If there
        /// are none of those either, it has one entry with sequence number 0. Its outcome is
        /// [`MutationOutcome::Unknown`], or [`MutationOutcome::Gone`] if the queue may have forgotten the message.
        outcomes: Vec<(u64, MutationOutcome)>,
        /// The holding queues of the messages with the outcome [`MutationOutcome::Held`].
        held: Vec<HeldMessages>,
        /// The due time that the command's calendar resulted in, or 0 if it has none.
        due_at_ms: u64,
        /// Whether more messages with this ID follow the last one in `outcomes`.
        has_more: bool,
        /// Whether the command was a retry. If so, this reply is a copy of the original reply.
        duplicate: bool,
    },
    /// The reply to one batch of a bulk mutation or move.
    MutatedMatching {
        /// The counts of this batch.
        counts: Box<BulkCounts>,
        /// The cursor for the next batch, or `None` if the scan is complete.
        next: Option<Bytes>,
        /// Set once messages have changed their state or due time between two batches, so that the scan may miss them.
        /// The caller must then also apply the operation to the matches of a [search](crate::Search::limit_to).
        rescan: Option<ScanStart>,
    },
    /// The reply to a command that deletes events from a queue's history.
    HistoryForgotten {
        /// The moves of the selected messages from and to queues that still exist. Each has the message's sequence
        /// number, the other queue's name, and the sequence number in that queue.
        links: Vec<(u64, String, u64)>,
        /// The cursor for older events, or `None` if the whole history has been searched.
        next: Option<u64>,
    },
    /// The reply to a command that declares a schedule.
    ScheduleDeclared {
        /// `false` if the schedule already existed.
        created: bool,
    },
    /// The reply to a declaration that raised a schedule's version, or to an edit.
    ScheduleUpdated,
    /// The reply to a declaration that had no effect, because the schedule has a higher version.
    ScheduleSuperseded {
        /// The schedule's version.
        version: u32,
    },
    /// The reply to a repeated declaration that had no effect, because the schedule has been edited since.
    ScheduleEditKept,
    /// The reply to a command that declares a calendar.
    CalendarDeclared(CalendarOutcome),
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

/// The effect of a calendar's declaration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CalendarOutcome {
    /// The calendar was created.
    Created,
    /// The calendar had a lower version, and now has the declared one.
    Updated,
    /// The calendar already had this version and definition.
    Unchanged,
    /// The declaration had no effect, because the calendar has a higher version.
    Superseded {
        /// The calendar's version.
        version: u32,
    },
}

/// The counts of one batch of a bulk mutation or move.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct BulkCounts {
    /// The number of messages examined.
    pub examined: u64,
    /// The number of messages changed. In a dry run, this and the next three counts are predictions.
    pub mutated: u64,
    /// Those of `mutated` with the outcome [`MutationOutcome::Revoked`].
    pub revoked: u64,
    /// Those of `mutated` with the outcome [`MutationOutcome::RetryCancelled`].
    pub retries_cancelled: u64,
    /// Those of `mutated` with the outcome [`MutationOutcome::Failed`].
    pub failed_removed: u64,
    /// The number of matching messages that already had the requested due time.
    ///
    /// Only the sum over all batches is meaningful. Rescheduling can move a message ahead of the scan cursor, where
    /// a later batch counts it as unchanged. To compensate, the batch that moves the message subtracts 1.
    pub unchanged: i64,
    /// The matching messages to which the operation was not applied.
    pub skipped: Skipped,
    /// The names of the queues that hold the messages in [`Skipped::held`].
    pub holding_queues: BTreeSet<String>,
}

/// The number of messages that a bulk operation has skipped, by reason.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Skipped {
    /// Messages that are leased.
    pub leased: u64,
    /// Messages with the outcome [`MutationOutcome::Held`].
    pub held: u64,
    /// Failed jobs, which a reschedule or expiry does not change.
    pub failed: u64,
    /// Messages that cannot be retried or moved, because their deadline has passed.
    pub expired: u64,
    /// Dead letters whose original queue no longer exists.
    pub queue_missing: u64,
    /// Messages for which the target queue has no room.
    pub queue_full: u64,
    /// Messages whose place a newer message with their ID takes.
    pub superseded: u64,
}

impl Skipped {
    /// Returns the sum over all reasons.
    pub fn total(&self) -> u64 {
        let Skipped { leased, held, failed, expired, queue_missing, queue_full, superseded } = self;
        leased + held + failed + expired + queue_missing + queue_full + superseded
    }
}

/// The moment at which a bulk operation started. Later arrivals are not affected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScanStart {
    /// The cluster time.
    pub at_ms: u64,
    /// The highest sequence number.
    pub last_sequence: u64,
}

impl ScanStart {
    /// Returns whether the queue showed a message at this moment. Routing may since have given it a new sequence number.
    pub(crate) fn includes(&self, sequence: u64, record: &MessageRecord) -> bool {
        let has_changed_queue = record.moved_from.is_some() && record.published_at_ms >= self.at_ms;
        sequence <= self.last_sequence || record.version_or(sequence) <= self.last_sequence && !has_changed_queue
    }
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
