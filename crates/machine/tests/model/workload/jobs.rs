//! Workloads that keep one queue busy with replacements, groups and changing limits.

use dwell_machine::{
    Binding, ConflictAction, DeclareExchange, DestinationKind, ExchangeKind, HistorySettings, OnConflict,
    QueueSettings, RateLimit,
};
use proptest::prelude::*;

use super::strategies::{self, lease_picks, producers, times};
use super::{Clock, EXCHANGES, NewMessage, Op, QUEUES, Step, clocks, ops, time_corrections};

const FIELDS: [&str; 7] = [
    "concurrency_max",
    "work_timeout_ms",
    "rate_limit",
    "group_rate_limit",
    "group_concurrency_max",
    "round_robin",
    "history",
];

/// The delivery limits that a workload uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limits {
    /// Only the queue's concurrency limit, which the reference model implements.
    Modeled,
    /// Also rate limits, group limits, round-robin delivery and history settings.
    All,
}

fn rate_limits() -> impl Strategy<Value = Option<RateLimit>> {
    let limit = (1_u32..4, 100_u64..500, 1_u32..4);
    prop::option::weighted(0.4, limit.prop_map(|(count, interval_ms, burst)| RateLimit { count, interval_ms, burst }))
}

pub fn settings(limits: Limits) -> BoxedStrategy<QueueSettings> {
    let modeled =
        (strategies::settings(), times(5), prop::bool::weighted(0.8)).prop_map(|(mut settings, slots, is_roomy)| {
            if is_roomy {
                settings.messages_max = 0;
                settings.bytes_max = 0;
                settings.ready_bytes_max = 0;
                settings.message_ttl_ms = 0;
                settings.idle_ttl_ms = 0;
            }
            QueueSettings { concurrency_max: slots as u32, bytes_max: settings.bytes_max * 10, ..settings }
        });
    if limits == Limits::Modeled {
        return modeled.boxed();
    }
    let history = prop::option::of(prop::sample::select(vec![
        HistorySettings { disabled: true, ..HistorySettings::default() },
        HistorySettings { retention_ms: 1000, ..HistorySettings::default() },
        HistorySettings { bytes_max: 4096, all_messages: true, ..HistorySettings::default() },
    ]));
    (modeled.boxed(), rate_limits(), rate_limits(), 0_u32..4, any::<bool>(), history)
        .prop_map(|(settings, rate_limit, group_rate_limit, group_concurrency_max, round_robin, history)| {
            QueueSettings { rate_limit, group_rate_limit, group_concurrency_max, round_robin, history, ..settings }
        })
        .boxed()
}

fn conflict_options() -> impl Strategy<Value = OnConflict> {
    let options = |action: ConflictAction, max_wait_ms| OnConflict { action: action.into(), max_wait_ms };
    prop::sample::select(vec![
        options(ConflictAction::Keep, 0),
        options(ConflictAction::ReplaceBody, 0),
        options(ConflictAction::Replace, 0),
        options(ConflictAction::Replace, 200),
        options(ConflictAction::ReplaceDueTime, 0),
        options(ConflictAction::ReplaceDueTime, 200),
    ])
}

pub fn batches() -> impl Strategy<Value = Vec<NewMessage>> {
    let destination =
        prop_oneof![6 => Just(("", QUEUES[0])), 2 => Just((EXCHANGES[0], "a")), 1 => Just((EXCHANGES[0], "b"))];
    let on_conflict = prop::option::weighted(0.8, conflict_options());
    let group = prop::sample::select(&["", "line", "line", "row"][..]);
    let parts = (strategies::messages(), destination, on_conflict, group, any::<bool>(), prop::bool::weighted(0.7));
    let message =
        parts.prop_map(|(mut message, (exchange, routing_key), on_conflict, group, is_due, never_expires)| {
            if is_due {
                message.delay_ms = 0;
                message.deliver_in_ms = None;
            }
            if never_expires {
                message.ttl_ms = 0;
                message.expire_in_ms = None;
            }
            let on_conflict = on_conflict.filter(|_| !message.message_id.is_empty());
            NewMessage { exchange, routing_key, on_conflict, group, dedupe_id: "", unique: false, only: "", ..message }
        });
    prop::collection::vec(message.boxed(), 1..4)
}

/// Redirects an operation to the first queue.
fn focus(mut op: Op) -> Op {
    if let Op::Attach { queue, .. }
    | Op::Receive { queue, .. }
    | Op::MutateById { queue, .. }
    | Op::MutateMatching { queue, .. } = &mut op
    {
        *queue = 0;
    }
    if let Op::Attach { exclusive_owner, .. } = &mut op {
        *exclusive_owner = false;
    }
    op
}

fn job_ops(limits: Limits) -> BoxedStrategy<Op> {
    let fields = if limits == Limits::Modeled { &FIELDS[..2] } else { &FIELDS[..] };
    let update = (settings(limits), prop::collection::vec(prop::sample::select(fields), 1..4));
    let transaction = (prop::collection::vec(lease_picks(), 0..2), batches());
    prop_oneof![
        12 => (batches(), producers()).prop_map(|(messages, producer)| Op::Publish { messages, producer }),
        2 => transaction.prop_map(|(acks, messages)| Op::Transact { acks, messages, producer: None }),
        16 => ops::consumer_ops().prop_map(focus).boxed(),
        3 => (prop::bool::weighted(0.1), 1_u32..4).prop_map(|(stale, count)| Op::Demand { stale, count }),
        4 => ops::mutation_ops().prop_map(focus).boxed(),
        3 => update.prop_map(|(settings, fields)| Op::Update { queue: 0, settings, fields }),
        1 => settings(limits).prop_map(|settings| Op::Declare { declared_with: "", queue: 0, settings }),
        4 => Just(Op::Release),
        6 => ops::ops().boxed(),
    ]
    .boxed()
}

/// Generates a workload that starts by declaring two queues, and binding one or both to a delayed exchange.
pub fn jobs(limits: Limits) -> impl Strategy<Value = Vec<Step>> {
    let entry = (clocks(), prop::collection::vec(job_ops(limits), 1..6));
    let step = prop_oneof![
        20 => entry.prop_map(|(clock, ops)| Step::Entry { clock, ops }),
        1 => Just(Step::Restart),
        6 => clocks().prop_map(|clock| Step::Settle { clock }),
        1 => time_corrections(),
    ];
    let queues = [settings(limits), settings(limits)];
    (queues, any::<bool>(), prop::collection::vec(step, 1..50)).prop_map(|(queues, binds_both, mut steps)| {
        let exchange = EXCHANGES[0];
        let kind = ExchangeKind::Fanout.into();
        let delayed = DeclareExchange { exchange: exchange.into(), kind, routes_when_due: true, ..Default::default() };
        let mut ops = vec![Op::DeclareExchange(delayed)];
        for (queue, settings) in queues.into_iter().enumerate() {
            let destination_kind = DestinationKind::Queue.into();
            let destination = QUEUES[queue].into();
            let binding = Binding { exchange: exchange.into(), destination_kind, destination, ..Binding::default() };
            ops.push(Op::Declare { declared_with: "", queue, settings });
            ops.extend((queue == 0 || binds_both).then_some(Op::Bind(binding)));
        }
        steps.insert(0, Step::Entry { clock: Clock::Forward(0), ops });
        steps
    })
}
