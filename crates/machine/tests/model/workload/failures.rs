//! Workloads in which many jobs fail, and are then retried, moved or recalled.

use dwell_machine::{DeadLetter, QueueSettings};
use proptest::prelude::*;

use super::jobs::{Limits, batches, settings};
use super::strategies::{filters, message_picks, mutations};
use super::{Clock, LeasePick, LeasePicks, MESSAGE_IDS, NewMutation, Op, QUEUES, Step, clocks, ops, time_corrections};

/// Generates the operations that receive some messages of a queue and reject them.
fn rejections() -> impl Strategy<Value = Vec<Op>> {
    let queue = prop_oneof![4 => Just(0_usize), 1 => Just(1)];
    (queue, 1_u32..4, prop::bool::weighted(0.1)).prop_map(|(queue, messages_max, may_be_running)| {
        let nack = Op::Nack {
            leases: LeasePicks { queue: Some(queue), picks: vec![LeasePick::Newest(3)] },
            reason: "no order in it",
            delay_ms: 0,
            reject: true,
            immediate: false,
            skip_attempt_count: false,
            may_be_running,
        };
        vec![Op::Receive { queue, messages_max, lease_timeout_ms: 0 }, nack]
    })
}

fn remedies() -> impl Strategy<Value = Op> {
    let queue = || 0_usize..2;
    let change = || (prop_oneof![Just(NewMutation::Retry), mutations()], ops::rights());
    let id = prop::sample::select(&MESSAGE_IDS[1..]);
    prop_oneof![
        1 => (message_picks(), change())
            .prop_map(|(messages, (mutation, rights))| Op::Mutate { messages, mutation, rights, producer: None }),
        3 => (queue(), id, change()).prop_map(|(queue, message_id, (mutation, rights))| {
            Op::MutateById { queue, message_id, after: 0, mutation, rights, producer: None }
        }),
        2 => (queue(), filters(), change())
            .prop_map(|(queue, filter, (mutation, rights))| Op::MutateMatching { queue, filter, mutation, rights }),
        2 => (queue(), filters()).prop_map(|(queue, filter)| Op::Move { queue, to: 1 - queue, filter }),
    ]
}

/// Generates a workload whose first queue either keeps its failed jobs or dead-letters them to the second.
pub fn failures() -> impl Strategy<Value = Vec<Step>> {
    let publish = batches().prop_map(|mut messages| {
        for message in &mut messages {
            message.exchange = "";
            message.routing_key = QUEUES[0];
        }
        vec![Op::Publish { messages, producer: None }]
    });
    let ops = prop_oneof![
        4 => publish.boxed(),
        4 => rejections().boxed(),
        5 => remedies().prop_map(|op| vec![op]).boxed(),
        3 => ops::ops().prop_map(|op| vec![op]).boxed(),
    ];
    // A nack can name only the leases of an earlier entry.
    let entries = (clocks(), ops).prop_map(|(clock, ops)| {
        let clocks = std::iter::once(clock).chain(std::iter::repeat(Clock::Forward(0)));
        clocks.zip(ops).map(|(clock, op)| Step::Entry { clock, ops: vec![op] }).collect()
    });
    let steps = prop_oneof![
        30 => entries,
        1 => Just(vec![Step::Restart]),
        4 => clocks().prop_map(|clock| vec![Step::Settle { clock }]),
        1 => time_corrections().prop_map(|step| vec![step]),
    ];
    let queues = (settings(Limits::Modeled), settings(Limits::Modeled), any::<bool>());
    (queues, prop::collection::vec(steps, 1..50)).prop_map(|((first, second, dead_letters), steps)| {
        let target = DeadLetter { exchange: String::new(), routing_key: Some(QUEUES[1].into()) };
        let first = QueueSettings { dead_letter: dead_letters.then_some(target), ..first };
        let declare = |(queue, settings)| Op::Declare { declared_with: "", queue, settings };
        let ops = [first, second].into_iter().enumerate().map(declare).collect();
        std::iter::once(Step::Entry { clock: Clock::Forward(0), ops }).chain(steps.into_iter().flatten()).collect()
    })
}
