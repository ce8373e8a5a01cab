//! Rows about the namespace and its queues.

use bytes::Bytes;
use prost::Message;

use super::TimeRecord;
use crate::command::QueueSettings;

/// The single row of [`crate::Table::Meta`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct MetaRecord {
    /// Machine time: the largest time of any batch since it was last set.
    #[prost(uint64, tag = "1")]
    pub now_ms: u64,
    /// Last id given to a queue.
    #[prost(uint64, tag = "2")]
    pub last_queue: u64,
    /// Last sequence given to a message.
    #[prost(uint64, tag = "3")]
    pub last_sequence: u64,
    /// Last token given to a lease.
    #[prost(uint64, tag = "4")]
    pub last_token: u64,
    /// Last key given to a consumer.
    #[prost(uint64, tag = "5")]
    pub last_consumer: u64,
    /// No row of [`crate::Table::Timers`] stands below this key.
    #[prost(bytes = "bytes", tag = "6")]
    pub timer_floor: Bytes,
    /// Which tables the rows fill: see [`crate::migrate`].
    #[prost(uint32, tag = "7")]
    pub layout: u32,
    /// Last id given to an exchange.
    #[prost(uint64, tag = "8")]
    pub last_exchange: u64,
    /// Last id given to a binding.
    #[prost(uint64, tag = "9")]
    pub last_binding: u64,
    /// Last id given to a schedule.
    #[prost(uint64, tag = "10")]
    pub last_schedule: u64,
    /// Last number given to a producer.
    #[prost(uint64, tag = "11")]
    pub last_producer: u64,
    /// The cluster's id; 0: it has none yet.
    #[prost(fixed64, tag = "12")]
    pub cluster_id: u64,
    /// Nodes that hold, or held, data of the cluster, in order.
    #[prost(uint64, repeated, tag = "13")]
    pub holders: Vec<u64>,
    /// The newest format of which a command was applied, from format 5 on: all members understand it.
    #[prost(uint32, tag = "20")]
    pub command_format: u32,
    /// Absent until machine time was set for the first time.
    #[prost(message, optional, tag = "30")]
    pub time: Option<TimeRecord>,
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
    /// The consumer that was served last: the next one in order is served next.
    #[prost(uint64, tag = "7")]
    pub last_served: u64,
    /// Deleted: out of sight, its messages still to be swept.
    #[prost(bool, tag = "8")]
    pub deleted: bool,
    /// While deleted: messages below this sequence are swept already.
    #[prost(uint64, tag = "9")]
    pub swept_below: u64,
    /// With a single active consumer: which; 0: none.
    #[prost(uint64, tag = "10")]
    pub active_consumer: u64,
    /// How many rows of [`crate::Table::Dedupe`] it has.
    #[prost(uint64, tag = "11")]
    pub dedupe_entries: u64,
    /// When its idle timer fires, in elapsed time; 0: it has none.
    #[prost(uint64, tag = "12")]
    pub idle_timer_ms: u64,
    /// That timer stands in [`crate::Table::Windows`].
    #[prost(bool, tag = "20")]
    pub idle_in_windows: bool,
    /// How many endings it has noted, the forgotten ones included.
    #[prost(uint64, tag = "25")]
    pub endings: u64,
    /// When a message last came or went, in elapsed time; noted only while it has an idle timer.
    #[prost(uint64, tag = "40")]
    pub last_moved_ms: u64,
    /// The user who declared it; empty: nobody was told apart.
    #[prost(string, tag = "41")]
    pub owner: String,
    /// What it was declared with, if it was updated since.
    #[prost(message, optional, tag = "42")]
    pub declared: Option<QueueSettings>,
    /// It has ready messages and consumers with credit, which an entry has left to the next release step.
    #[prost(bool, tag = "43")]
    pub is_behind: bool,
    /// Deaths of its messages that are left to later release steps. Once deleted, it is not swept before they are worked off.
    #[prost(uint64, tag = "44")]
    pub deaths_postponed: u64,
    /// See [`crate::DeclareQueue::declared_with`].
    #[prost(string, tag = "45")]
    pub declared_with: String,
    /// Of the bodies of its ready messages. Counted only while it has a limit on them.
    #[prost(uint64, tag = "46")]
    pub ready_bytes: u64,
}

/// Messages of a queue, by state.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Counts {
    /// Waiting for their due time.
    #[prost(uint64, tag = "1")]
    pub scheduled: u64,
    /// Waiting for a consumer.
    #[prost(uint64, tag = "2")]
    pub ready: u64,
    /// Held by consumers.
    #[prost(uint64, tag = "3")]
    pub leased: u64,
    /// Of the bodies of all of them, and since [`crate::FORMAT_OF_BUDGETS`] of their headers.
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
}

/// What happened in a queue since it was declared. Replicated, so that they go on over a failover.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Totals {
    /// Messages stored.
    #[prost(uint64, tag = "1")]
    pub published: u64,
    /// Leases granted.
    #[prost(uint64, tag = "2")]
    pub delivered: u64,
    /// Leases acknowledged.
    #[prost(uint64, tag = "3")]
    pub acknowledged: u64,
    /// Leases that ended without an acknowledgement.
    #[prost(uint64, tag = "4")]
    pub returned: u64,
    /// Messages that ended because their time was over.
    #[prost(uint64, tag = "5")]
    pub expired: u64,
    /// Messages that ended because they came back too often.
    #[prost(uint64, tag = "6")]
    pub exhausted: u64,
    /// Messages that ended because a consumer rejected them.
    #[prost(uint64, tag = "7")]
    pub rejected: u64,
    /// Messages that ended to make room.
    #[prost(uint64, tag = "8")]
    pub overflowed: u64,
    /// Messages that were recalled.
    #[prost(uint64, tag = "9")]
    pub recalled: u64,
    /// Of those that ended by expiry, delivery limit, rejection or overflow: how many went on as dead letters.
    #[prost(uint64, tag = "10")]
    pub dead_lettered: u64,
    /// Publishes that were refused because the queue was full.
    #[prost(uint64, tag = "11")]
    pub refused: u64,
    /// Publishes that were not stored because their `dedupe_id` was known.
    #[prost(uint64, tag = "12")]
    pub deduplicated: u64,
    /// Of those that ended by expiry, delivery limit, rejection or overflow, where the queue says where its dead letters go: how
    /// many found no queue there, and were dropped.
    #[prost(uint64, tag = "20")]
    pub dead_letters_lost: u64,
    /// Of the leases that ended without an acknowledgement: how many were given back in order, which is no try.
    #[prost(uint64, tag = "21")]
    pub given_back: u64,
    /// Messages that were redriven to other queues.
    #[prost(uint64, tag = "22")]
    pub redriven: u64,
    /// Messages that waited here for their exchange, and went on to some queue when they were due.
    #[prost(uint64, tag = "23")]
    pub passed_on: u64,
    /// Those for which it found none then.
    #[prost(uint64, tag = "24")]
    pub unroutable: u64,
}

/// The ready messages of one priority.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct LaneRecord {
    #[prost(uint32, tag = "1")]
    pub priority: u32,
    #[prost(uint64, tag = "2")]
    pub count: u64,
    /// No ready message of this priority stands before this position: where the next read begins, so that it
    /// does not wade through the tombstones of what was consumed.
    #[prost(uint64, tag = "3")]
    pub head_ready_at_ms: u64,
    #[prost(uint64, tag = "4")]
    pub head_sequence: u64,
}
