//! The stored records for queues and for namespace-wide metadata.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

use super::garbage::GarbageRecord;
use super::history::HistoryRecord;
use super::policy::{AppliedPolicies, PolicyCursor};
use super::push::PushRecord;
use super::time::TimeRecord;
use super::token_bucket::TokenBucket;
use crate::command::{COMMAND_FORMAT, FailedSettings, QueueSettings, QueueType, StorageLimits};

/// Namespace-wide metadata, stored as the only row of [`crate::Table::Meta`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct MetaRecord {
    /// The current cluster time. This is the largest log entry timestamp seen since an administrator last set the time.
    #[prost(uint64, tag = "1")]
    pub now_ms: u64,
    /// The last allocated queue ID.
    #[prost(uint64, tag = "2")]
    pub last_queue: u64,
    /// The last allocated message sequence number.
    #[prost(uint64, tag = "3")]
    pub last_sequence: u64,
    /// The last allocated lease token.
    #[prost(uint64, tag = "4")]
    pub last_token: u64,
    /// The last allocated consumer key.
    #[prost(uint64, tag = "5")]
    pub last_consumer: u64,
    /// A lower bound on the keys in [`crate::Table::Timers`].
    #[prost(bytes = "bytes", tag = "6")]
    pub timer_floor: Bytes,
    /// The last allocated exchange ID.
    #[prost(uint64, tag = "8")]
    pub last_exchange: u64,
    /// The last allocated binding ID.
    #[prost(uint64, tag = "9")]
    pub last_binding: u64,
    /// The last allocated schedule ID.
    #[prost(uint64, tag = "10")]
    pub last_schedule: u64,
    /// The last allocated producer number.
    #[prost(uint64, tag = "11")]
    pub last_producer: u64,
    /// The cluster ID, or 0 if none has been assigned yet.
    #[prost(fixed64, tag = "12")]
    pub cluster_id: u64,
    /// The cluster's [incarnation](crate::Machine::incarnation), or 0 if none has been assigned yet.
    #[prost(fixed64, tag = "110")]
    pub incarnation: u64,
    /// The [archive whose history has forked](crate::Machine::forked_archive) from the cluster's, or 0 if there is none.
    #[prost(fixed64, tag = "120")]
    pub forked_archive: u64,
    /// The IDs of all nodes that have ever stored the cluster's data, in ascending order.
    #[prost(uint64, repeated, tag = "13")]
    pub holders: Vec<u64>,
    /// The number below the first message's sequence number.
    #[prost(uint64, tag = "14")]
    pub sequence_floor: u64,
    /// The most recent restore or salvage, if any.
    #[prost(message, optional, tag = "15")]
    pub restore: Option<RestoreRecord>,
    /// The pause that follows a restore, or `None` if the namespace is running.
    #[prost(message, optional, tag = "16")]
    pub pause: Option<PauseRecord>,
    /// The Raft term of the last leader whose [`crate::AdvanceIds`] was applied, or 0 if this group has had none.
    #[prost(uint64, tag = "17")]
    pub leader_term: u64,
    /// The newest format that has been adopted.
    #[prost(uint32, tag = "20")]
    pub command_format: u32,
    /// Bookkeeping for manual changes to cluster time. `None` until an administrator first sets the time.
    #[prost(message, optional, tag = "30")]
    pub time: Option<TimeRecord>,
    /// Bookkeeping for retained dead letters. `None` until the first one is retained.
    #[prost(message, optional, tag = "31")]
    pub retention: Option<RetentionRecord>,
    /// The progress of applying the latest policy change, or `None` if it has been applied everywhere.
    #[prost(message, optional, tag = "32")]
    pub policy_cursor: Option<PolicyCursor>,
    /// The type of durable AMQP queues that are declared without one.
    #[prost(enumeration = "QueueType", tag = "33")]
    pub default_queue_type: i32,
    /// The limits that a leader last replicated, or `None` if there have never been any.
    #[prost(message, optional, tag = "40")]
    pub storage_limits: Option<StorageLimits>,
    /// The bytes that routing has copied on a critically low disk since the limits were last set.
    #[prost(uint64, tag = "41")]
    pub critical_copy_bytes: u64,
    /// The number of rows in [`crate::Table::Versions`].
    #[prost(uint64, tag = "42")]
    pub tracked_ids: u64,
    /// The number of entries in all pages of [`crate::Table::Garbage`].
    #[prost(uint64, tag = "44")]
    pub garbage: u64,
    /// The ID of the latest request for erasure, or 0.
    #[prost(uint64, tag = "105")]
    pub erasure_request_id: u64,
    /// The ID of the most recently created user.
    #[prost(uint64, tag = "45")]
    pub last_user: u64,
    /// The partition that this Raft group is, if it is one.
    #[prost(message, optional, tag = "150")]
    pub partition: Option<crate::command::Partition>,
    /// The number of the last [`crate::TopologyChange`] that this partition has applied.
    #[prost(uint64, tag = "151")]
    pub topology_applied: u64,
    /// The number of the last change that all partitions are known to have applied.
    #[prost(uint64, tag = "152")]
    pub topology_confirmed: u64,
}

impl MetaRecord {
    /// Returns the metadata for a new, empty store.
    pub fn initial() -> MetaRecord {
        MetaRecord { command_format: COMMAND_FORMAT, ..MetaRecord::default() }
    }

    /// Returns the recovery point of this data, if it has every log entry that was confirmed before `complete_until_ms`.
    /// Data that was never resumed still lacks what its earlier restore lost.
    pub fn recovery_point_ms(&self, complete_until_ms: u64) -> u64 {
        self.pause.as_ref().map_or(complete_until_ms, |earlier| earlier.recovery_point_ms.min(complete_until_ms))
    }

    /// Records that entries confirmed since `complete_until_ms` may be lost, and pauses the namespace, because they may
    /// include recalls. `term` is [`RestoreRecord::term`].
    pub fn mark_restored(&mut self, complete_until_ms: u64, term: u64) {
        self.restore = Some(RestoreRecord { last_producer: self.last_producer, resumable_until_ms: 0, term });
        self.pause = Some(PauseRecord {
            recovery_point_ms: self.recovery_point_ms(complete_until_ms),
            since_ms: self.pause.as_ref().map_or(self.now_ms, |earlier| earlier.since_ms),
            routing_from: Bytes::new(),
        });
    }
}

/// The state of a restored namespace that has not been resumed.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PauseRecord {
    /// The cluster time before which every confirmed change was restored.
    #[prost(uint64, tag = "1")]
    pub recovery_point_ms: u64,
    /// The cluster time after which no expiry timer has fired.
    #[prost(uint64, tag = "2")]
    pub since_ms: u64,
    /// The timer key at which the search for deferred routing continues.
    #[prost(bytes = "bytes", tag = "3")]
    pub routing_from: Bytes,
}

/// The bookkeeping for a restore, a salvage or an accepted data loss.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct RestoreRecord {
    /// The last producer number in the restored data.
    #[prost(uint64, tag = "1")]
    pub last_producer: u64,
    /// The time until which producers may skip the sequence numbers that were lost, on the monotonic (elapsed time)
    /// clock. It is 0 until the first [`crate::AdvanceIds`] command after the restore.
    #[prost(uint64, tag = "2")]
    pub resumable_until_ms: u64,
    /// The Raft term of the leader that reported an accepted data loss, or 0 after a restore or salvage.
    #[prost(uint64, tag = "3")]
    pub term: u64,
}

/// The namespace-wide state of dead-letter retention.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RetentionRecord {
    /// The number of rows in [`crate::Table::Retained`].
    #[prost(uint64, tag = "1")]
    pub messages: u64,
    #[prost(message, optional, tag = "2")]
    pub scan: Option<RetryScanRecord>,
    /// The earliest time for the next batch of a scan, on the monotonic clock.
    #[prost(uint64, tag = "3")]
    pub paused_until_ms: u64,
    /// Whether some messages may be retained only because there was no disk space for their copies.
    #[prost(bool, tag = "4")]
    pub awaits_space: bool,
}

/// A pending scan that tries to route every retained dead letter.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RetryScanRecord {
    /// The key at which the scan resumes. Empty if it has not started.
    #[prost(bytes = "bytes", tag = "1")]
    pub from: Bytes,
    /// Whether another scan must follow, because routes changed after this one started.
    #[prost(bool, tag = "2")]
    pub repeats: bool,
}

/// A row of [`crate::Table::Queues`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct QueueRecord {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, required, tag = "2")]
    pub settings: QueueSettings,
    #[prost(uint64, tag = "3")]
    pub created_at_ms: u64,
    #[prost(message, required, tag = "4")]
    pub counts: Counts,
    #[prost(message, required, tag = "5")]
    pub totals: Totals,
    #[prost(message, repeated, tag = "6")]
    pub lanes: Vec<LaneRecord>,
    /// The key of the consumer that received the last delivery. Round-robin dispatch resumes with the next consumer.
    #[prost(uint64, tag = "7")]
    pub last_served: u64,
    /// Whether a consumer has ever attached to the queue.
    #[prost(bool, tag = "75")]
    pub has_had_consumer: bool,
    /// Whether the queue has been deleted. A deleted queue is hidden from clients, and its messages are removed in the
    /// background.
    #[prost(bool, tag = "8")]
    pub deleted: bool,
    /// The sequence number that the cleanup of a deleted queue has reached. All earlier messages have been removed.
    #[prost(uint64, tag = "9")]
    pub cleaned_below: u64,
    /// The due time that the cleanup has reached, or 0 while it removes the messages that are stored in publish order.
    #[prost(uint64, tag = "61")]
    pub cleaned_due_ms: u64,
    /// The key of the single active consumer, or 0 if there is none.
    #[prost(uint64, tag = "10")]
    pub active_consumer: u64,
    /// The number of rows that the queue has in [`crate::Table::Dedupe`].
    #[prost(uint64, tag = "11")]
    pub dedupe_entries: u64,
    /// The deadline of the queue's idle timer on the monotonic (elapsed time) clock, or 0 if the timer is not set.
    #[prost(uint64, tag = "12")]
    pub idle_timer_ms: u64,
    /// Whether the idle timer is stored in [`crate::Table::Windows`].
    #[prost(bool, tag = "20")]
    pub idle_in_windows: bool,
    /// The total number of outcomes recorded for messages removed from this queue, including outcomes that are no
    /// longer retained.
    #[prost(uint64, tag = "25")]
    pub endings: u64,
    /// The time at which a message last entered or left the queue, on the monotonic (elapsed time) clock. Tracked only
    /// if the queue has an idle TTL.
    #[prost(uint64, tag = "40")]
    pub last_activity_ms: u64,
    /// The user who declared the queue. Empty if authentication was disabled.
    #[prost(string, tag = "41")]
    pub owner: String,
    /// The latest declared settings, if the queue has since been updated. They are boxed because they are rare, and
    /// every log entry that touches the queue copies this record.
    #[prost(message, optional, boxed, tag = "42")]
    pub declared: Option<Box<QueueSettings>>,
    /// Whether deliveries were deferred to the next timer tick, even though the queue has ready messages and consumers
    /// that can accept them.
    #[prost(bool, tag = "43")]
    pub is_behind: bool,
    /// The number of messages that are waiting to be dead-lettered on a later timer tick. Cleanup of a deleted queue
    /// waits until these messages have been processed.
    #[prost(uint64, tag = "44")]
    pub deferred_departures: u64,
    /// Protocol-specific declaration arguments. See [`crate::DeclareQueue::declared_with`].
    #[prost(string, tag = "45")]
    pub declared_with: String,
    /// The version of the latest declaration.
    #[prost(uint32, tag = "65")]
    pub version: u32,
    /// The total body size of the ready messages. Tracked only for AMQP queues and with `ready_bytes_max`.
    #[prost(uint64, tag = "46")]
    pub ready_bytes: u64,
    /// The part of `counts.bytes` that belongs to retained dead letters.
    #[prost(uint64, tag = "47")]
    pub retained_bytes: u64,
    /// The highest version of any message that was stored with a conflict action, or 0 if there has been none.
    #[prost(uint64, tag = "60")]
    pub newest_version: u64,
    /// The policies that apply to the queue, if any. `settings` includes their effect.
    #[prost(message, optional, boxed, tag = "50")]
    pub policies: Option<Box<AppliedPolicies>>,
    #[prost(message, optional, tag = "51")]
    pub throttle: Option<ThrottleRecord>,
    #[prost(message, required, tag = "52")]
    pub history: HistoryRecord,
    #[prost(message, optional, boxed, tag = "53")]
    pub rotation: Option<Box<RotationRecord>>,
    #[prost(message, optional, tag = "54")]
    pub failed: Option<FailedRecord>,
    /// The value of `endings` after the last message with an ID that died after a lost lease, or 0.
    #[prost(uint64, tag = "55")]
    pub last_lost_ending: u64,
    /// The number of scheduled messages that have a group or expire before they are due.
    #[prost(uint64, tag = "62")]
    pub conditional: u64,
    #[prost(message, optional, boxed, tag = "63")]
    pub due: Option<Box<DueRecord>>,
    #[prost(message, optional, tag = "64")]
    pub garbage: Option<GarbageRecord>,
    /// The credentials for pushing. They are set exactly if `settings.push` is.
    #[prost(message, optional, boxed, tag = "66")]
    pub push: Option<Box<PushRecord>>,
    #[prost(enumeration = "QueueKind", tag = "67")]
    pub kind: i32,
    /// The number of times that a stored message was given a new due time.
    #[prost(uint64, tag = "68")]
    pub reschedules: u64,
    /// The number of messages, in any state, that are dead letters of other queues.
    #[prost(uint64, tag = "69")]
    pub dead_letters: u64,
    /// The number of scheduled, ready and leased messages whose ticket has `is_stalled_retry` set.
    #[prost(uint64, tag = "76")]
    pub stalled_retries: u64,
    #[prost(message, optional, tag = "77")]
    pub abandonment: Option<AbandonmentRecord>,
    #[prost(message, optional, tag = "78")]
    pub lost_deliveries: Option<LostDeliveriesRecord>,
}

/// The messages that may have been delivered in log entries that the latest restore has lost.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct LostDeliveriesRecord {
    /// The highest sequence number in the restored data.
    #[prost(uint64, tag = "1")]
    pub last_sequence: u64,
    /// The time at which the restored data got its first leader. The lost entries are older.
    #[prost(uint64, tag = "2")]
    pub until_ms: u64,
}

/// The last time that a queue dropped or dead-lettered a message that had not succeeded.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct AbandonmentRecord {
    /// The time on the monotonic clock.
    #[prost(uint64, tag = "1")]
    pub at_ms: u64,
    /// The number of messages that had succeeded until then.
    #[prost(uint64, tag = "2")]
    pub successes: u64,
}

/// The purpose of a queue, which never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum QueueKind {
    /// A queue that a client has declared.
    Ordinary = 0,
    /// The queue in which a delayed exchange holds messages until they are due.
    Holding = 1,
}

/// The extent of a queue's scheduled messages in [`crate::Table::Due`] and [`crate::Table::Overdue`].
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct DueRecord {
    /// The position behind the last message that was released in place.
    #[prost(uint64, tag = "1")]
    pub watermark_ms: u64,
    #[prost(uint64, tag = "2")]
    pub watermark_sequence: u64,
    /// The number of scheduled messages of each priority that has any.
    #[prost(btree_map = "uint32, uint64", tag = "3")]
    pub counts: BTreeMap<u32, u64>,
    /// The number of those that are in `Overdue`.
    #[prost(uint64, tag = "4")]
    pub overdue: u64,
}

/// The extent of a queue's failed messages.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct FailedRecord {
    #[prost(uint64, tag = "1")]
    pub count: u64,
    /// The size of their bodies, headers and failure details, which is part of the queue's size.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// The size that counts toward [`crate::FailedSettings::bytes_max`].
    #[prost(uint64, tag = "3")]
    pub stored_bytes: u64,
    /// A lower bound on the times in [`crate::Table::FailedOrder`]. Scans start here to skip tombstones.
    #[prost(uint64, tag = "4")]
    pub oldest_ms: u64,
    /// The deadline of the retention timer on the monotonic clock, or 0 if it is not set.
    #[prost(uint64, tag = "5")]
    pub timer_ms: u64,
    /// The limits that applied before the settings last changed. They take the place of lower defaults for the
    /// messages that failed until `changed_at_ms`.
    #[prost(message, optional, tag = "6")]
    pub former_limits: Option<FailedSettings>,
    /// The time of that change, on the monotonic clock.
    #[prost(uint64, tag = "7")]
    pub changed_at_ms: u64,
}

/// The state of what holds back a queue's deliveries.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct ThrottleRecord {
    #[prost(message, required, tag = "1")]
    pub bucket: TokenBucket,
    /// The deadline of the timer that resumes delivery, on the monotonic clock, or 0 if it is not set.
    #[prost(uint64, tag = "2")]
    pub timer_ms: u64,
    /// The next group to which changed settings must be applied.
    #[prost(fixed64, optional, tag = "4")]
    pub rescan_from: Option<u64>,
    #[prost(message, optional, tag = "5")]
    pub drain: Option<DrainRecord>,
    /// The gate, or `None` if the queue has no calendar and has never been paused.
    #[prost(message, optional, tag = "6")]
    pub gate: Option<GateRecord>,
}

/// The effect of a queue's pause and calendar on its deliveries. All times are in cluster time.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct GateRecord {
    /// The time from which nothing is delivered. It is 0 while the queue waits to open, and `None` if it stays open.
    #[prost(uint64, optional, tag = "1")]
    pub closes_at_ms: Option<u64>,
    /// The deadline of the timer that recomputes the gate, or 0 if it is not set.
    #[prost(uint64, tag = "2")]
    pub timer_ms: u64,
    /// The time at which the queue last opened or was resumed, or 0.
    #[prost(uint64, tag = "3")]
    pub opened_at_ms: u64,
    /// The start of the last open period that has ended. It is 0 if there is none, or if the queue was created in it.
    #[prost(uint64, tag = "4")]
    pub last_start_ms: u64,
    /// The end of that period, or 0.
    #[prost(uint64, tag = "5")]
    pub last_end_ms: u64,
}

impl GateRecord {
    #[inline]
    pub fn is_open(self, now_ms: u64) -> bool {
        self.closes_at_ms.is_none_or(|closes_at_ms| now_ms < closes_at_ms)
    }
}

/// The state of a queue in which a suspect waits for an idle consumer.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct DrainRecord {
    /// The deadline of the timer on the monotonic clock.
    #[prost(uint64, tag = "1")]
    pub timer_ms: u64,
    /// The time for which a consumer is drained.
    #[prost(uint64, tag = "2")]
    pub duration_ms: u64,
    /// The last lease token from before the wait or the last unsuccessful drain.
    #[prost(uint64, tag = "3")]
    pub last_token: u64,
    /// The key of the consumer that is being drained, or 0.
    #[prost(uint64, tag = "4")]
    pub consumer: u64,
}

/// The totals of a queue's groups, and the state of round-robin delivery.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct RotationRecord {
    /// The sum of the groups' deliverable messages.
    #[prost(uint64, tag = "1")]
    pub deliverable: u64,
    /// The last round-robin number that was drawn.
    #[prost(uint64, tag = "2")]
    pub last_number: u64,
    /// The round-robin number of the ungrouped messages, by priority.
    #[prost(btree_map = "uint32, uint64", tag = "3")]
    pub ungrouped: BTreeMap<u32, u64>,
}

/// The number of messages in a queue, by state.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Counts {
    /// Messages that are not due yet.
    #[prost(uint64, tag = "1")]
    pub scheduled: u64,
    /// Messages that are waiting for a consumer.
    #[prost(uint64, tag = "2")]
    pub ready: u64,
    /// Messages that are leased to consumers.
    #[prost(uint64, tag = "3")]
    pub leased: u64,
    /// Dead letters that cannot be routed yet.
    #[prost(uint64, tag = "5")]
    pub retained: u64,
    /// Messages that were rejected or ran out of attempts, and are kept.
    #[prost(uint64, tag = "6")]
    pub failed: u64,
    /// The total size of all message bodies, headers and failure details.
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
}

/// Cumulative counters that start at zero when a queue is declared. They are replicated, so they survive a failover.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Totals {
    /// The total number of messages added to the queue since it was declared.
    #[prost(uint64, tag = "1")]
    pub published: u64,
    /// The number of deliveries, including redeliveries.
    #[prost(uint64, tag = "2")]
    pub delivered: u64,
    /// The number of deliveries that were acknowledged.
    #[prost(uint64, tag = "3")]
    pub acknowledged: u64,
    /// The number of deliveries that ended without an acknowledgement.
    #[prost(uint64, tag = "4")]
    pub returned: u64,
    /// The number of messages that expired.
    #[prost(uint64, tag = "5")]
    pub expired: u64,
    /// The number of messages that ran out of attempts.
    #[prost(uint64, tag = "6")]
    pub exhausted: u64,
    /// Messages that a consumer rejected.
    #[prost(uint64, tag = "7")]
    pub rejected: u64,
    /// Messages that were evicted because the queue was full.
    #[prost(uint64, tag = "8")]
    pub overflowed: u64,
    /// Messages that were recalled.
    #[prost(uint64, tag = "9")]
    pub recalled: u64,
    /// Messages that were dead-lettered because of expiry, exhaustion, rejection or overflow.
    #[prost(uint64, tag = "10")]
    pub dead_lettered: u64,
    /// Publishes that were refused because the queue was full.
    #[prost(uint64, tag = "11")]
    pub refused: u64,
    /// The number of publishes that were dropped because of a duplicate `dedupe_id`.
    #[prost(uint64, tag = "12")]
    pub deduplicated: u64,
    /// The number of messages dropped because their dead-letter target did not resolve to any queue.
    #[prost(uint64, tag = "20")]
    pub dead_letters_lost: u64,
    /// The number of deliveries that were requeued without counting as a failed attempt. These are also counted in
    /// `returned`.
    #[prost(uint64, tag = "21")]
    pub requeued: u64,
    /// Messages that were moved to other queues, including dead letters that were retried.
    #[prost(uint64, tag = "22")]
    pub moved: u64,
    /// The number of delayed messages that were routed to at least one queue when they became due. Applies only to the
    /// queue that holds an exchange's delayed messages.
    #[prost(uint64, tag = "23")]
    pub routed: u64,
    /// The number of delayed messages that matched no queue when they became due. Applies only to the queue that holds
    /// an exchange's delayed messages.
    #[prost(uint64, tag = "24")]
    pub unroutable: u64,
    /// The number of messages whose `x-delay` header was ignored because they reached no delayed exchange.
    #[prost(uint64, tag = "25")]
    pub delays_ignored: u64,
    /// The number of messages that were replaced by a newer message with the same ID.
    #[prost(uint64, tag = "26")]
    pub replaced: u64,
    /// The number of leases that were revoked to recall, reschedule or expire their messages.
    #[prost(uint64, tag = "27")]
    pub revoked: u64,
    /// The number of deliveries that were postponed without using an attempt. These are also counted in `requeued`.
    #[prost(uint64, tag = "28")]
    pub snoozed: u64,
    /// The number of failed messages that were dropped because of the age or size limit for failed messages.
    #[prost(uint64, tag = "29")]
    pub failed_dropped: u64,
}

/// Bookkeeping for a queue's ready messages or turns at one priority level.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct LaneRecord {
    #[prost(uint32, tag = "1")]
    pub priority: u32,
    #[prost(uint64, tag = "2")]
    pub count: u64,
    /// A position at or before the first message of this priority in the ready index. Scans start here to skip the
    /// tombstones of consumed messages.
    #[prost(uint64, tag = "3")]
    pub head_due_at_ms: u64,
    #[prost(uint64, tag = "4")]
    pub head_sequence: u64,
    /// The tag of the table that holds the rows.
    #[prost(uint32, tag = "5")]
    pub table: u32,
}
