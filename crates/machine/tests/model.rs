//! Property tests that run random workloads. They check that the state machine is deterministic and matches a naive
//! reference model.
//!
//! `PROPTEST_CASES` sets the number of cases.

mod amqp;
mod bulk;
mod compare;
mod conflicts;
mod consumers;
mod dead_letters;
mod determinism;
mod failed;
mod golden;
mod held;
mod history;
mod job_invariants;
mod lifecycle;
mod moves;
mod mutations;
mod publish;
mod queues;
mod reference;
mod replicas;
mod retention;
mod routing;
mod schedules;
mod store;
mod time;
mod users;
mod views;
mod workload;

use compare::Pair;
use dwell_machine::{
    Ack, Attach, Binding, Command, ConflictAction, Content, DeclareExchange, DeclareQueue, Detach, Lease, Mutate,
    Mutation, OnConflict, ProducerSequence, Publish, PublishMessage, QueueSettings, Recall, Release, Reply,
    UpdateQueue, holding_queue,
};
use proptest::prelude::*;
use proptest::test_runner::{FileFailurePersistence, TestCaseError};
use workload::{Clock, EXCHANGES, Limits, QUEUES, Step};

/// Returns a proptest configuration that divides the default number of test cases by `share`.
fn config(share: u32) -> ProptestConfig {
    let usual = ProptestConfig::default();
    ProptestConfig {
        cases: usual.cases.div_ceil(share),
        failure_persistence: Some(Box::new(FileFailurePersistence::WithSource("regressions"))),
        ..usual
    }
}

fn compare(steps: &[Step]) -> Result<(), TestCaseError> {
    let mut pair = Pair::new()?;
    for step in steps {
        pair.step(step)?;
    }
    pair.drain()
}

proptest! {
    #![proptest_config(config(1))]

    #[test]
    fn the_machine_matches_the_model(steps in workload::steps()) {
        compare(&steps)?;
    }

    #[test]
    fn the_machine_matches_the_model_for_jobs(steps in workload::jobs(Limits::Modeled)) {
        compare(&steps)?;
    }

    #[test]
    fn the_machine_matches_the_model_for_failed_jobs(steps in workload::failures()) {
        compare(&steps)?;
    }
}

proptest! {
    #![proptest_config(config(16))]

    #[test]
    fn the_machine_matches_the_model_with_a_large_backlog(steps in workload::floods()) {
        compare(&steps)?;
    }
}

fn declare(queue: &str) -> Command {
    let settings = QueueSettings { lease_timeout_ms: 1000, ..QueueSettings::default() };
    Command::DeclareQueue(DeclareQueue { queue: queue.into(), settings, ..Default::default() })
}

fn publish(queue: &str, delay_ms: u64, producer: Option<(&str, u64)>) -> Command {
    let message = PublishMessage { routing_key: queue.into(), delay_ms, ..PublishMessage::default() };
    let producer =
        producer.map(|(id, sequence)| ProducerSequence { producer_id: id.into(), sequence, ..Default::default() });
    Command::Publish(Publish { messages: vec![message], producer })
}

#[test]
fn a_producer_retry_is_idempotent_within_its_window_and_refused_beyond_it() -> Result<(), TestCaseError> {
    let mut pair = Pair::new()?;
    pair.entry(vec![declare(QUEUES[0])])?;
    for sequence in 1..=300_u64 {
        // Every seventh request is refused, and its retries must be refused too.
        let queue = if sequence % 7 == 0 { "missing" } else { QUEUES[0] };
        let repeated = [sequence.saturating_sub(255), sequence.saturating_sub(256), sequence + 1];
        let again = repeated.into_iter().map(|sequence| publish(QUEUES[0], 0, Some(("press", sequence))));
        let first = publish(queue, 0, Some(("press", sequence)));
        // Do not send `sequence + 1`, so that publishing `sequence + 2` below creates a sequence gap.
        pair.entry(std::iter::once(first).chain(again.take(2)).collect())?;
        pair.entry(vec![publish(queue, 0, Some(("press", sequence + 2)))])?;
    }
    pair.drain()
}

#[test]
fn a_multi_step_release_matches_a_single_step_release() -> Result<(), TestCaseError> {
    let mut pair = Pair::new()?;
    pair.entry(vec![declare(QUEUES[0]), declare(QUEUES[1])])?;
    for delay_ms in [30, 10, 20] {
        pair.entry((0..500).map(|_| publish(QUEUES[0], delay_ms, None)).collect())?;
    }
    pair.step(&Step::Settle { clock: Clock::Forward(15) })?;
    pair.entry(vec![publish(QUEUES[1], 0, None)])?;
    pair.step(&Step::Settle { clock: Clock::Forward(15) })?;
    pair.drain()
}

#[test]
fn a_queue_retains_only_recent_final_outcomes() -> Result<(), TestCaseError> {
    let mut pair = Pair::new()?;
    pair.entry(vec![declare(QUEUES[0])])?;
    for round in 1..=30_u64 {
        pair.entry((0..50).map(|_| publish(QUEUES[0], 1000, None)).collect())?;
        // Recall every message published so far. The outcomes of the oldest messages may already have been evicted.
        let sequences = (1..=50 * round).rev().collect();
        let mutation = Some(Mutation::Recall(Recall {}));
        let recall = Mutate {
            queue: QUEUES[0].into(),
            sequences,
            revoke: false,
            mutation,
            producer: None,
            recall_pattern: None,
            ..Default::default()
        };
        pair.entry(vec![Command::Mutate(recall.clone()), Command::Mutate(recall)])?;
    }
    pair.drain()
}

#[test]
fn a_holding_queue_can_be_neither_declared_nor_paused() -> Result<(), TestCaseError> {
    let mut pair = Pair::new()?;
    let queue = holding_queue(EXCHANGES[0]);
    let delayed = DeclareExchange { exchange: EXCHANGES[0].into(), routes_when_due: true, ..Default::default() };
    let settings = QueueSettings { paused: true, ..QueueSettings::default() };
    let pause = UpdateQueue { queue: queue.clone(), settings, fields: vec!["paused".into()] };
    let commands =
        vec![declare(&queue), Command::DeclareExchange(delayed), declare(&queue), Command::UpdateQueue(pause)];
    let refused: Vec<bool> = pair.entry(commands)?.iter().map(|reply| matches!(reply, Reply::Refused(_))).collect();
    assert_eq!(refused, [true, false, true, true]);
    pair.drain()
}

#[test]
fn a_drain_that_starts_and_ends_within_one_log_entry_is_not_compared() -> Result<(), TestCaseError> {
    let queue = QUEUES[0];
    let attach = |consumer: u64, credit| {
        Command::Attach(Attach {
            queue: queue.into(),
            consumer_id: consumer.to_string(),
            attachment: consumer,
            credit,
            session_timeout_ms: 100,
            ..Attach::default()
        })
    };
    let detach = |consumer| Command::Detach(Detach { consumer, attachment: consumer, ..Detach::default() });
    let ack = |sequence| Command::Ack(Ack { queue: queue.into(), leases: vec![Lease { sequence, token: sequence }] });
    let job = || publish(queue, 0, None);
    let settings = QueueSettings { lease_timeout_ms: 1000, attempts_max: 5, ..QueueSettings::default() };
    let mut pair = Pair::new()?;
    pair.entry(vec![Command::DeclareQueue(DeclareQueue { queue: queue.into(), settings, ..Default::default() })])?;
    // Consumer 1 crashes, so message 1 becomes a suspect. It waits, because consumer 2 is never idle.
    pair.entry(vec![attach(1, 1), attach(2, 2), job(), job(), detach(1)])?;
    pair.settle(Clock::Forward(100))?;
    pair.entry(vec![job(), ack(2), detach(2)])?;
    pair.step(&Step::Entry { clock: Clock::Forward(60_000), ops: Vec::new() })?;
    // The tick drains consumer 2, so the new message does not overtake the suspect. The ack ends the drain.
    let result = pair.entry(vec![attach(2, 2), Command::Release(Release::default()), job(), ack(3)]);
    assert!(matches!(result, Err(TestCaseError::Reject(_))), "{result:?}");
    assert!(!pair.machine.queue(queue).unwrap().is_draining);
    Ok(())
}

/// Publishes replacements in one request, each given as `(exchange, delay, body)`, and lets one tick release them.
/// Returns the remaining bodies. Every exchange except the default one is delayed.
fn replace_all(messages: &[(&str, u64, &'static str)]) -> Result<Vec<bytes::Bytes>, TestCaseError> {
    let mut pair = Pair::new()?;
    let exchange = EXCHANGES[0];
    let queue = QUEUES[0];
    let delayed = DeclareExchange { exchange: exchange.into(), routes_when_due: true, ..DeclareExchange::default() };
    let binding = Binding {
        exchange: exchange.into(),
        destination: queue.into(),
        routing_key: queue.into(),
        ..Binding::default()
    };
    pair.entry(vec![declare(queue)])?;
    pair.entry(vec![Command::DeclareExchange(delayed), Command::Bind(binding)])?;
    let messages = messages.iter().map(|&(exchange, delay_ms, body)| PublishMessage {
        exchange: exchange.into(),
        routing_key: queue.into(),
        content: Content { body: body.into(), message_id: "order".into(), ..Content::default() },
        delay_ms,
        on_conflict: Some(OnConflict { action: ConflictAction::Replace.into(), max_wait_ms: 0 }),
        ..PublishMessage::default()
    });
    pair.entry(vec![Command::Publish(Publish { messages: messages.collect(), producer: None })])?;
    pair.settle(Clock::Forward(100))?;
    Ok(pair.reference.messages.into_values().map(|message| message.record.content.body).collect())
}

#[test]
fn the_last_replacement_in_a_request_wins_in_a_delayed_exchange() -> Result<(), TestCaseError> {
    let delayed = EXCHANGES[0];
    assert_eq!(replace_all(&[(delayed, 50, "first"), (delayed, 0, "second"), (delayed, 0, "third")])?, ["third"]);
    Ok(())
}

#[test]
fn a_tick_does_not_release_a_message_that_it_has_replaced() -> Result<(), TestCaseError> {
    assert_eq!(replace_all(&[("", 20, "old"), (EXCHANGES[0], 10, "new")])?, ["new"]);
    Ok(())
}
