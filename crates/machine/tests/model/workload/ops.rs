//! Weighted proptest strategies that generate workload operations.

use dwell_machine::{Permission, PutUser, PutUserWhen, RemoveUser, ScheduleControl};
use proptest::prelude::*;

use super::strategies::{
    bindings, declared_with, exchanges, fields, filters, lease_pick, lease_picks, message_picks, messages, mutations,
    producers, schedules, settings, times,
};
use super::{CONSUMERS, EXCHANGES, MESSAGE_IDS, NewMutation, Op, QUEUES, Rights, SCHEDULES};

fn rarely() -> impl Strategy<Value = bool> {
    prop::bool::weighted(0.15)
}

/// Generates a nack's `reject` flag and reason.
fn rejections() -> impl Strategy<Value = (bool, &'static str)> {
    (prop::bool::weighted(0.3), prop::sample::select(vec!["", "", "no order in it"]))
}

pub fn rights() -> impl Strategy<Value = Rights> {
    (any::<bool>(), prop::bool::weighted(0.85)).prop_map(|(revoke, may_recall_held)| Rights { revoke, may_recall_held })
}

fn queues() -> impl Strategy<Value = usize> {
    0..QUEUES.len()
}

pub fn ops() -> impl Strategy<Value = Op> {
    // Without boxing, the combined strategy overflows the test thread's stack.
    prop_oneof![
        7 => queue_ops().boxed(),
        20 => message_ops().boxed(),
        24 => consumer_ops().boxed(),
        7 => exchange_ops().boxed(),
        10 => mutation_ops().boxed(),
        5 => schedule_ops().boxed(),
        2 => user_ops().boxed(),
    ]
}

fn queue_ops() -> impl Strategy<Value = Op> {
    prop_oneof![
        3 => (queues(), settings(), declared_with())
            .prop_map(|(queue, settings, declared_with)| Op::Declare { queue, settings, declared_with }),
        3 => (queues(), settings(), fields())
            .prop_map(|(queue, settings, fields)| Op::Update { queue, settings, fields }),
        1 => (queues(), any::<bool>(), any::<bool>(), any::<bool>())
            .prop_map(|(queue, if_empty, if_unused, if_none_waits)| Op::Delete { queue, if_empty, if_unused, if_none_waits }),
    ]
}

fn message_ops() -> impl Strategy<Value = Op> {
    prop_oneof![
        14 => (prop::collection::vec(messages(), 1..4), producers())
            .prop_map(|(messages, producer)| Op::Publish { messages, producer }),
        5 => (prop::collection::vec(lease_picks(), 0..3), prop::collection::vec(messages(), 0..3), producers())
            .prop_map(|(acks, messages, producer)| Op::Transact { acks, messages, producer }),
        6 => Just(Op::Release),
    ]
}

pub fn consumer_ops() -> impl Strategy<Value = Op> {
    let consumers = || 0..CONSUMERS.len();
    let credit = prop_oneof![2 => Just(1_u32), 2 => Just(2), 2 => Just(5)];
    let company = (prop_oneof![3 => Just(0), 1 => -1..3], rarely(), prop::bool::weighted(0.08));
    let settling = prop_oneof![
        6 => lease_picks().prop_map(|leases| Op::Ack { leases }),
        6 => (lease_picks(), times(150), rejections(), any::<bool>(), rarely(), rarely())
            .prop_map(|(leases, delay_ms, (reject, reason), immediate, is_uncounted, may_be_running)| {
                let skip_attempt_count = is_uncounted && !reject;
                Op::Nack { leases, delay_ms, reject, immediate, reason, skip_attempt_count, may_be_running }
            }),
        2 => (lease_picks(), times(300)).prop_map(|(leases, lease_timeout_ms)| Op::Extend { leases, lease_timeout_ms }),
    ];
    prop_oneof![
        5 => (queues(), consumers(), credit.clone(), 100_u64..250, prop::collection::vec(lease_pick(), 0..4), company, rarely())
            .prop_map(|(queue, consumer, credit, session_timeout_ms, holding, (priority, exclusive, exclusive_owner), cancelled)| {
                Op::Attach { queue, consumer, credit, session_timeout_ms, holding, priority, exclusive, exclusive_owner, cancelled }
            }),
        3 => (consumers(), rarely(), any::<bool>(), any::<bool>(), prop::option::weighted(0.7, 0_usize..6))
            .prop_map(|(consumer, stale, close, in_order, started)| Op::Detach { consumer, stale, close, in_order, started }),
        2 => (consumers(), rarely(), prop_oneof![1 => Just(0), 5 => credit], prop::bool::weighted(0.2))
            .prop_map(|(consumer, stale, credit, cancel)| Op::SetCredit { consumer, stale, credit, cancel }),
        4 => (queues(), 1_u32..4, times(200)).prop_map(|(queue, messages_max, lease_timeout_ms)| {
            Op::Receive { queue, messages_max, lease_timeout_ms }
        }),
        12 => settling,
        1 => Just(Op::DetachAll),
    ]
}

fn exchange_ops() -> impl Strategy<Value = Op> {
    prop_oneof![
        2 => exchanges().prop_map(Op::DeclareExchange),
        1 => (0..EXCHANGES.len(), any::<bool>())
            .prop_map(|(exchange, if_unused)| Op::DeleteExchange { exchange, if_unused }),
        6 => bindings().prop_map(Op::Bind),
        1 => bindings().prop_map(Op::Unbind),
        1 => prop::sample::select(vec!["", QUEUES[0], ".*"]).prop_map(Op::Grant),
    ]
}

pub fn mutation_ops() -> impl Strategy<Value = Op> {
    prop_oneof![
        4 => (message_picks(), mutations(), rights(), producers())
            .prop_map(|(messages, mutation, rights, producer)| Op::Mutate { messages, mutation, rights, producer }),
        2 => (queues(), prop::sample::select(&MESSAGE_IDS[1..]), times(20), mutations(), rights(), producers())
            .prop_map(|(queue, message_id, after, mutation, rights, producer)| {
                Op::MutateById { queue, message_id, after, mutation, rights, producer }
            }),
        2 => (queues(), queues(), filters()).prop_map(|(queue, to, filter)| Op::Move { queue, to, filter }),
        2 => (queues(), filters(), rights())
            .prop_map(|(queue, filter, rights)| Op::MutateMatching { queue, filter, mutation: NewMutation::Retry, rights }),
        2 => (queues(), filters(), mutations(), rights())
            .prop_map(|(queue, filter, mutation, rights)| Op::MutateMatching { queue, filter, mutation, rights }),
    ]
}

fn schedule_ops() -> impl Strategy<Value = Op> {
    let names = || 0..SCHEDULES.len();
    let control = prop::sample::select(vec![ScheduleControl::Pause, ScheduleControl::Resume, ScheduleControl::Trigger]);
    prop_oneof![
        3 => (names(), schedules(), 0..8_u32)
            .prop_map(|(schedule, definition, version)| Op::DeclareSchedule { schedule, definition, version }),
        1 => names().prop_map(|schedule| Op::DeleteSchedule { schedule }),
        3 => (names(), control).prop_map(|(schedule, control)| Op::ControlSchedule { schedule, control }),
    ]
}

fn user_ops() -> impl Strategy<Value = Op> {
    let names = || prop::sample::select(vec!["ada", "ben", "cleo"]);
    let when = prop::sample::select(vec![PutUserWhen::New, PutUserWhen::Existing, PutUserWhen::First]);
    let hashes = prop::option::of(prop::sample::select(vec!["", "hash", "another hash"]));
    let patterns = || prop::sample::select(vec!["", ".*", "q-[0-9]+"]);
    let permissions = prop::option::of((patterns(), patterns(), patterns()));
    let put = (names(), when, hashes, prop::option::of(any::<bool>()), permissions);
    prop_oneof![
        3 => put.prop_map(|(user, when, hash, administrator, permission)| {
            let permission = permission.map(|(configure, write, read)| Permission {
                configure: configure.into(),
                write: write.into(),
                read: read.into(), ..Default::default() });
            let password_hash = hash.map(str::to_owned);
            Op::PutUser(PutUser { user: user.into(), when: when.into(), password_hash, administrator, permission, ..Default::default() })
        }),
        1 => names().prop_map(|user| Op::RemoveUser(RemoveUser { user: user.into() })),
    ]
}
