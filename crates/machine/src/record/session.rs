//! Rows about producers, consumers and what they were told.

use prost::Message;

use super::Ticket;
use crate::reply::RevisionOutcome;

/// A row of [`crate::Table::Consumers`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ConsumerRecord {
    #[prost(string, tag = "1")]
    pub consumer_id: String,
    #[prost(uint64, tag = "2")]
    pub queue: u64,
    #[prost(uint64, tag = "3")]
    pub attachment: u64,
    #[prost(uint32, tag = "4")]
    pub credit: u32,
    #[prost(uint64, tag = "5")]
    pub session_timeout_ms: u64,
    /// When its leases return, in elapsed time; 0 while a stream is attached.
    #[prost(uint64, tag = "6")]
    pub session_deadline_ms: u64,
    /// As it attached with: see [`crate::Attach::rules`].
    #[prost(uint32, tag = "7")]
    pub rules: u32,
    /// Its client took it off its stream, or the stream ended with a leadership: what it leaves does not count as a try.
    #[prost(bool, tag = "8")]
    pub left_in_order: bool,
    /// Its stream broke: what it leaves counts as a try up to this token. Absent: all of it does.
    #[prost(uint64, optional, tag = "9")]
    pub tried_through: Option<u64>,
    /// Whose it is; empty: nobody was told apart.
    #[prost(string, tag = "10")]
    pub user: String,
    /// See [`crate::Attach::priority`].
    #[prost(sint32, tag = "11")]
    pub priority: i32,
    /// See [`crate::Attach::exclusive`].
    #[prost(bool, tag = "12")]
    pub exclusive: bool,
    /// See [`crate::Attach::keeper`].
    #[prost(bool, tag = "13")]
    pub keeper: bool,
    /// See [`crate::SetCredit::cancel`].
    #[prost(bool, tag = "14")]
    pub cancelled: bool,
}

/// A row of [`crate::Table::Producers`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct ProducerRecord {
    #[prost(uint64, tag = "1")]
    pub last_sequence: u64,
    /// In elapsed time.
    #[prost(uint64, tag = "2")]
    pub last_seen_ms: u64,
    /// Names its timer.
    #[prost(uint64, tag = "3")]
    pub number: u64,
    /// Its last command was refused, and it takes no later one.
    #[prost(bool, tag = "4")]
    pub has_ended: bool,
}

/// A row of [`crate::Table::Outcomes`]: what the producer's command was answered with.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct OutcomeRecord {
    /// If each message was simply stored in the queue that it named: their sequences.
    #[prost(uint64, repeated, tag = "1")]
    pub sequences: Vec<u64>,
    /// If the command was refused: the queue that was not there.
    #[prost(string, optional, tag = "2")]
    pub queue_not_found: Option<String>,
    /// If not each message was simply stored: what became of them.
    #[prost(message, repeated, tag = "3")]
    pub results: Vec<ResultRecord>,
    /// If the command was refused for another reason.
    #[prost(message, optional, tag = "4")]
    pub refusal: Option<RefusalRecord>,
    /// If messages were revised: what became of them.
    #[prost(message, optional, tag = "20")]
    pub revised: Option<RevisedRecord>,
    /// Of the request; 0: it is not known.
    #[prost(fixed64, tag = "21")]
    pub digest: u64,
    /// See [`crate::ProducerSequence::digest_rule`].
    #[prost(uint32, tag = "22")]
    pub digest_rule: u32,
}

/// What a revision was answered with.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RevisedRecord {
    #[prost(message, repeated, tag = "1")]
    pub messages: Vec<RevisedMessageRecord>,
    #[prost(bool, tag = "2")]
    pub has_more: bool,
}

/// What became of one message that was to be revised.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct RevisedMessageRecord {
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    #[prost(enumeration = "RevisionOutcome", tag = "2")]
    pub outcome: i32,
}

/// What became of one message.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ResultRecord {
    /// Stored in the queue that it named, with this sequence; 0: see the others.
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    /// Its copies. None, and no sequence: unroutable or rejected.
    #[prost(message, repeated, tag = "2")]
    pub copies: Vec<CopyRecord>,
    /// The queue that was full.
    #[prost(string, optional, tag = "3")]
    pub rejected_by: Option<String>,
}

/// One copy of a routed message.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CopyRecord {
    #[prost(string, tag = "1")]
    pub queue: String,
    #[prost(uint64, tag = "2")]
    pub sequence: u64,
    #[prost(bool, tag = "3")]
    pub duplicate: bool,
}

/// Why a producer's command was refused: what [`crate::Refusal`] needs to say it again.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RefusalRecord {
    #[prost(enumeration = "RefusalKind", tag = "1")]
    pub kind: i32,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(string, tag = "3")]
    pub routing_key: String,
    #[prost(uint64, tag = "4")]
    pub number: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum RefusalKind {
    ExchangeNotFound = 0,
    Unroutable = 1,
    TooManyTargets = 2,
    QueueFull = 3,
    LeaseLost = 4,
    TooManyCopies = 5,
    NothingToDo = 6,
    TooMuchRouting = 7,
    TooMuchCopying = 8,
    ExchangeIsInternal = 9,
}

/// A row of [`crate::Table::Leases`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct LeaseRecord {
    #[prost(message, required, tag = "1")]
    pub ticket: Ticket,
    #[prost(uint64, tag = "2")]
    pub ready_at_ms: u64,
    #[prost(uint64, tag = "3")]
    pub token: u64,
    /// 0: leased by a receive call.
    #[prost(uint64, tag = "4")]
    pub consumer: u64,
    /// In elapsed time; 0: none, it lasts while its consumer's session does.
    #[prost(uint64, tag = "5")]
    pub deadline_ms: u64,
}

/// A row of [`crate::Table::Dedupe`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct DedupeRecord {
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    /// In elapsed time; [`DedupeRecord::UNIQUE`]: until the message is gone.
    #[prost(uint64, tag = "2")]
    pub until_ms: u64,
}

impl DedupeRecord {
    pub const UNIQUE: u64 = u64::MAX;
}

/// The value of a [`crate::Table::Timers`] row that forgets a `dedupe_id` or a producer.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ForgetRecord {
    #[prost(string, tag = "1")]
    pub name: String,
}
