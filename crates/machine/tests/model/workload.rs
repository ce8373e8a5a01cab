//! Random workloads. Names and values come from small sets, so that commands often interact.
//!
//! A generated [`Op`] refers to leases, messages and consumers by their positions in the replies that a [`Client`] has
//! seen. A test case therefore stays valid when operations are removed, so proptest can shrink failing cases.

mod client;
mod failures;
mod flood;
mod jobs;
mod message;
mod ops;
mod strategies;

use dwell_machine::{
    Binding, DeclareExchange, Filter, Lease, OnConflict, PutUser, QueueSettings, RemoveUser, ScheduleControl,
};
use proptest::prelude::*;

pub use client::Client;
pub use failures::failures;
pub use flood::floods;
pub use jobs::{Limits, jobs};
pub use strategies::discarding_defaults;

/// Queue names. The last queue is not declared initially, to test commands that refer to a nonexistent queue.
pub const QUEUES: [&str; 3] = ["alpha", "beta", "gamma"];
/// Exchange names. The last exchange is never declared.
pub const EXCHANGES: [&str; 3] = ["east", "west", "nowhere"];
/// Message IDs. The empty string means no ID.
pub const MESSAGE_IDS: [&str; 3] = ["", "order", "offer"];
pub const SCHEDULES: [&str; 2] = ["daily", "yearly"];
const CONSUMERS: [&str; 3] = ["ann", "bob", "cy"];
/// The index of the only consumer that supports on-demand delivery.
const ON_DEMAND_CONSUMER: usize = 2;
/// The user who declares every queue except the first, which is declared anonymously.
const DECLARER: &str = "dora";
const PRODUCERS: [&str; 2] = ["press", DURABLE_PRODUCER];
/// The producer whose requests have a position.
pub const DURABLE_PRODUCER: &str = "quill";
/// The initial clock value, large enough that setting time back never underflows.
pub const START_MS: u64 = 100 * DAY_MS + 10_000;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// One step of a workload.
#[derive(Debug, Clone)]
pub enum Step {
    /// One log entry.
    Entry { clock: Clock, ops: Vec<Op> },
    /// A restart, which reloads the state machine from its store.
    Restart,
    /// A clock change, after which all due timers are processed.
    Settle { clock: Clock },
    /// The wall clock changes, and an administrator sets cluster time to match it. If `is_stale` is set, the
    /// administrator's request is out of date and must be refused.
    SetTime { clock: Clock, is_stale: bool },
}

/// The change in the leader's clock since the previous log entry.
#[derive(Debug, Clone, Copy)]
pub enum Clock {
    Forward(u64),
    /// A failover to a leader whose clock is behind by this many milliseconds.
    Back(u64),
}

impl Clock {
    /// Returns `clock_ms` moved forward or back by this clock change.
    pub fn after(self, clock_ms: u64) -> u64 {
        match self {
            Clock::Forward(by_ms) => clock_ms + by_ms,
            Clock::Back(by_ms) => clock_ms.saturating_sub(by_ms).max(START_MS),
        }
    }
}

/// A command whose references to queues, messages and leases are not yet resolved.
#[derive(Debug, Clone)]
pub enum Op {
    Declare {
        queue: usize,
        declared_with: &'static str,
        settings: QueueSettings,
    },
    Update {
        queue: usize,
        settings: QueueSettings,
        fields: Vec<&'static str>,
    },
    Delete {
        queue: usize,
        if_empty: bool,
        if_unused: bool,
        if_none_waits: bool,
    },
    Publish {
        messages: Vec<NewMessage>,
        producer: Option<(usize, SequencePick)>,
    },
    Transact {
        acks: Vec<LeasePicks>,
        messages: Vec<NewMessage>,
        producer: Option<(usize, SequencePick)>,
    },
    /// A large publish with varying due times and priorities.
    Flood {
        queue: usize,
        messages: u64,
        spread_ms: u64,
        ttl_ms: u64,
    },
    Attach {
        queue: usize,
        consumer: usize,
        credit: u32,
        session_timeout_ms: u64,
        holding: Vec<LeasePick>,
        priority: i32,
        exclusive: bool,
        exclusive_owner: bool,
        cancelled: bool,
    },
    Detach {
        consumer: usize,
        stale: bool,
        close: bool,
        in_order: bool,
        /// The last delivery that the consumer started processing, as an index into the unsettled leases (0 is the
        /// newest). If the index is out of range, the consumer has not started processing any delivery.
        started: Option<usize>,
    },
    SetCredit {
        consumer: usize,
        stale: bool,
        credit: u32,
        cancel: bool,
    },
    /// A request for messages by [`ON_DEMAND_CONSUMER`].
    Demand {
        stale: bool,
        count: u32,
    },
    Receive {
        queue: usize,
        messages_max: u32,
        lease_timeout_ms: u64,
    },
    Ack {
        leases: LeasePicks,
    },
    Nack {
        reason: &'static str,
        leases: LeasePicks,
        delay_ms: u64,
        reject: bool,
        immediate: bool,
        skip_attempt_count: bool,
        may_be_running: bool,
    },
    Extend {
        leases: LeasePicks,
        lease_timeout_ms: u64,
    },
    Release,
    DetachAll,
    DeclareExchange(DeclareExchange),
    DeleteExchange {
        exchange: usize,
        if_unused: bool,
    },
    Bind(Binding),
    Unbind(Binding),
    Mutate {
        messages: Vec<MessagePick>,
        mutation: NewMutation,
        rights: Rights,
        producer: Option<(usize, SequencePick)>,
    },
    MutateById {
        queue: usize,
        message_id: &'static str,
        after: u64,
        mutation: NewMutation,
        rights: Rights,
        producer: Option<(usize, SequencePick)>,
    },
    MutateMatching {
        queue: usize,
        filter: NewFilter,
        mutation: NewMutation,
        rights: Rights,
    },
    Move {
        queue: usize,
        to: usize,
        filter: NewFilter,
    },
    DeclareSchedule {
        schedule: usize,
        definition: NewSchedule,
        version: u32,
    },
    DeleteSchedule {
        schedule: usize,
    },
    ControlSchedule {
        schedule: usize,
        control: ScheduleControl,
    },
    PutUser(PutUser),
    RemoveUser(RemoveUser),
    /// Sets the write pattern of [`DECLARER`].
    Grant(&'static str),
}

/// A message to publish, with times relative to the current time.
#[derive(Debug, Clone)]
pub struct NewMessage {
    pub exchange: &'static str,
    pub routing_key: &'static str,
    pub mandatory: bool,
    pub independent: bool,
    /// An additional routing key, or empty for none.
    pub additional_key: &'static str,
    /// A target queue that overrides routing, or empty for none.
    pub only: &'static str,
    pub bytes: usize,
    /// The value of the `kind` header, or 0 to omit the header.
    pub kind: usize,
    /// Whether the `kind` header is typed as an integer.
    pub is_typed: bool,
    pub priority: u32,
    pub delay_ms: u64,
    pub immediate: bool,
    pub deliver_in_ms: Option<i64>,
    pub ttl_ms: u64,
    pub expire_in_ms: Option<i64>,
    pub dedupe_id: &'static str,
    pub unique: bool,
    pub group: &'static str,
    pub message_id: &'static str,
    pub on_conflict: Option<OnConflict>,
}

/// A strategy for choosing the sequence number of a producer's next command.
#[derive(Debug, Clone, Copy)]
pub enum SequencePick {
    Next,
    Repeated(u64),
    Gap,
    Zero,
}

/// A choice of real or forged leases to use in a generated command.
#[derive(Debug, Clone, Copy)]
pub enum LeasePick {
    /// The unsettled lease at this index, where 0 is the newest.
    Open(usize),
    /// A lease that has already been settled. Index 0 selects the most recent one.
    Settled(usize),
    /// The newest unsettled leases, up to the given count.
    Newest(usize),
    Forged(Lease),
}

/// The leases for one ack, nack or extend command.
#[derive(Debug, Clone)]
pub struct LeasePicks {
    /// The queue named in the command, or `None` to use the queue of the first lease.
    pub queue: Option<usize>,
    pub picks: Vec<LeasePick>,
}

/// A selector for the message that a generated command refers to. It may select a message that does not exist.
#[derive(Debug, Clone, Copy)]
pub enum MessagePick {
    /// An index into the messages that the client has seen, where 0 is the newest.
    Stored(usize),
    Forged(u64),
}

/// The messages that a mutation may reach, besides those that wait in its queue.
#[derive(Debug, Clone, Copy)]
pub struct Rights {
    pub revoke: bool,
    pub may_recall_held: bool,
}

/// A recall, reschedule, expiry or retry, with times relative to the current time.
#[derive(Debug, Clone, Copy)]
pub enum NewMutation {
    Nothing,
    Recall,
    ExpireNow,
    Retry,
    Delay(u64),
    DeliverIn(i64),
}

/// A message filter, with times relative to the current time.
#[derive(Debug, Clone)]
pub struct NewFilter {
    pub filter: Filter,
    pub due_from_in_ms: Option<i64>,
    pub due_before_in_ms: Option<i64>,
}

/// A schedule definition, with times relative to the current time.
#[derive(Debug, Clone)]
pub struct NewSchedule {
    /// The interval, or 0 to use `dates_in_ms` instead.
    pub every_ms: u64,
    pub anchor_ms: u64,
    pub dates_in_ms: Vec<u64>,
    pub start_in_ms: Option<i64>,
    pub end_in_ms: Option<i64>,
    pub jitter_ms: u64,
    pub misfire_after_ms: u64,
    pub misfires_max: u32,
    pub firings_max: u32,
    pub skip_overlapping: bool,
    pub message: NewMessage,
}

fn clocks() -> impl Strategy<Value = Clock> {
    prop_oneof![
        40 => (0_u64..4).prop_map(Clock::Forward),
        40 => (0_u64..120).prop_map(Clock::Forward),
        10 => (100_u64..600).prop_map(Clock::Forward),
        10 => (1_u64..100).prop_map(Clock::Back),
        1 => prop_oneof![Just(DAY_MS), Just(DAY_MS - 50), Just(8 * DAY_MS)].prop_map(Clock::Forward),
    ]
}

/// Generates steps that set cluster time, usually backward.
fn time_corrections() -> impl Strategy<Value = Step> {
    let by = prop_oneof![
        4 => 1_u64..100,
        4 => 100_u64..1000,
        2 => prop_oneof![Just(DAY_MS), Just(8 * DAY_MS + 300)],
    ];
    (by, prop::bool::weighted(0.8), prop::bool::weighted(0.1)).prop_map(|(by_ms, is_back, is_stale)| {
        let clock = if is_back { Clock::Back(by_ms) } else { Clock::Forward(by_ms) };
        Step::SetTime { clock, is_stale }
    })
}

/// Generates a workload that starts by declaring two queues and two exchanges.
pub fn steps() -> impl Strategy<Value = Vec<Step>> {
    let bindings = prop::collection::vec(strategies::bindings(), 2..5);
    let declared =
        (strategies::settings(), strategies::settings(), strategies::exchanges(), strategies::exchanges(), bindings);
    let begin = declared.prop_map(|(first, second, mut east, mut west, bindings)| {
        east.exchange = EXCHANGES[0].into();
        west.exchange = EXCHANGES[1].into();
        let mut ops = vec![
            Op::Declare { declared_with: "", queue: 0, settings: first },
            Op::Declare { declared_with: "", queue: 1, settings: second },
            Op::DeclareExchange(east),
            Op::DeclareExchange(west),
        ];
        ops.extend(bindings.into_iter().map(Op::Bind));
        Step::Entry { clock: Clock::Forward(0), ops }
    });
    let step = prop_oneof![
        14 => (clocks(), prop::collection::vec(ops::ops(), 1..5)).prop_map(|(clock, ops)| Step::Entry { clock, ops }),
        1 => Just(Step::Restart),
        3 => clocks().prop_map(|clock| Step::Settle { clock }),
        1 => time_corrections(),
    ];
    (begin, prop::collection::vec(step, 1..60)).prop_map(|(begin, steps)| std::iter::once(begin).chain(steps).collect())
}
