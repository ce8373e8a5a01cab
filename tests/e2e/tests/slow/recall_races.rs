//! Races recalls against deliveries while the leader crashes. Each message must be either recalled or delivered, but
//! never both.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use dwell_client::{Client, ConsumeOptions, MutationOutcome, PublishMessage, PublisherOptions, QueueSettings, Target};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, now_ms};
use tokio::task::JoinSet;

const QUEUE: &str = "races";
const MESSAGES: u64 = 2_000;
/// The period over which the due times are spread.
const SPREAD_MS: u64 = 8_000;
/// The time from the start of publishing until the first message is due.
const LEAD_MS: u64 = 2_000;
/// The number of concurrent recall tasks. It must be high enough for recalls to be sent on time, even on a slow
/// machine.
const RECALLERS: u64 = 40;
const CONSUMERS: usize = 4;
/// The spacing of the control messages. In each group of this many messages, one is always recalled and one is always
/// delivered, so the test is sure to see both outcomes.
const CONTROL_INTERVAL: u64 = 20;
const HOUR_MS: u64 = 3_600_000;

/// The sequence numbers of delivered messages.
type Delivered = Arc<Mutex<BTreeSet<u64>>>;

/// The moment at which to recall a message.
#[derive(Clone, Copy)]
enum Recall {
    /// A Unix time in milliseconds.
    At(u64),
    OnceDelivered,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_message_is_either_recalled_or_delivered_across_two_leader_crashes() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let client = cluster.client();
    client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let plans = publish(&client, now_ms() + LEAD_MS).await;
    assert_eq!(plans.len() as u64, MESSAGES);

    let delivered = Delivered::default();
    let mut consumers = JoinSet::new();
    for _ in 0..CONSUMERS {
        consumers.spawn(consume(client.clone(), delivered.clone()));
    }
    let mut recallers = JoinSet::new();
    for recaller in 0..RECALLERS {
        let share = plans.clone().into_iter().filter(|(sequence, _)| sequence % RECALLERS == recaller);
        recallers.spawn(recall(client.clone(), share.collect(), delivered.clone()));
    }
    for wait_ms in [LEAD_MS + SPREAD_MS / 4, SPREAD_MS / 2] {
        tokio::time::sleep(Duration::from_millis(wait_ms)).await;
        let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
        cluster.node(leader).unwrap().kill().await.unwrap();
        cluster.node(leader).unwrap().start().unwrap();
    }
    let outcomes: BTreeMap<u64, MutationOutcome> = recallers.join_all().await.into_iter().flatten().collect();
    wait_until_empty(&client).await;
    consumers.shutdown().await;

    let delivered = delivered.lock().unwrap().clone();
    check(&plans, &outcomes, &delivered);
    // Regardless of the recall responses, the queue's counters must show that every undelivered message was recalled.
    let totals = client.describe_queue(QUEUE).await.unwrap().totals.unwrap();
    assert_eq!(totals.recalled + delivered.len() as u64, MESSAGES, "every message should be recalled or delivered");
    assert_eq!(totals.acknowledged, delivered.len() as u64);
    // The ratio of recalled to delivered messages depends on timing.
    let [recalls, deliveries] =
        [totals.recalled, totals.acknowledged].map(|all| all.checked_sub(MESSAGES / CONTROL_INTERVAL));
    println!("races won by the recall: {}, by the delivery: {}", recalls.unwrap(), deliveries.unwrap());
}

/// Publishes the messages and returns the time at which to recall each one, keyed by sequence number. Most recalls are
/// planned for just before or after the message is due.
async fn publish(client: &Client, first_due_ms: u64) -> BTreeMap<u64, Recall> {
    let publisher = client.publisher(PublisherOptions::default());
    let mut plans = BTreeMap::new();
    for first in (0..MESSAGES).step_by(500) {
        let plan = |number: u64| {
            let race_ms = first_due_ms + number * SPREAD_MS / MESSAGES;
            let (due_ms, recall) = match number % CONTROL_INTERVAL {
                0 => (race_ms + HOUR_MS, Recall::At(race_ms)),
                1 => (race_ms, Recall::OnceDelivered),
                _ => (race_ms, Recall::At(race_ms + number % 41 - 20)),
            };
            (PublishMessage::new(QUEUE, "x").due_at_ms(i64::try_from(due_ms).unwrap()), recall)
        };
        let (messages, recalls): (Vec<_>, Vec<_>) = (first..first + 500).map(plan).unzip();
        let published = publisher.publish(messages).await.unwrap().await.unwrap();
        plans.extend(published.iter().map(|one| one.handle.sequence).zip(recalls));
    }
    plans
}

async fn consume(client: Client, delivered: Delivered) {
    let mut consumer = client.consume(QUEUE, ConsumeOptions::default().credit(20)).await.unwrap();
    while let Some(delivery) = consumer.next().await {
        let delivery = delivery.unwrap();
        delivered.lock().unwrap().insert(delivery.handle.sequence);
        // If the acknowledgement is lost, the message is redelivered.
        let _ = delivery.ack().await;
    }
}

async fn recall(client: Client, messages: Vec<(u64, Recall)>, delivered: Delivered) -> Vec<(u64, MutationOutcome)> {
    let mut outcomes = Vec::new();
    for (sequence, recall) in messages {
        match recall {
            Recall::At(at_ms) => tokio::time::sleep(Duration::from_millis(at_ms.saturating_sub(now_ms()))).await,
            Recall::OnceDelivered => {
                let deadline = tokio::time::Instant::now() + READY_TIMEOUT;
                while !delivered.lock().unwrap().contains(&sequence) {
                    assert!(tokio::time::Instant::now() < deadline, "message {sequence} was not delivered");
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
        }
        let mutation = client.recall(Target::sequences(QUEUE, [sequence])).await.unwrap();
        outcomes.extend(mutation.mutated.iter().map(|mutated| (mutated.handle.sequence, mutated.outcome)));
    }
    outcomes
}

/// Waits until every message has been recalled or acknowledged.
async fn wait_until_empty(client: &Client) {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    loop {
        let counts = client.queue_counts(QUEUE).await.unwrap();
        if counts.scheduled + counts.ready + counts.leased == 0 {
            return;
        }
        assert!(tokio::time::Instant::now() < deadline, "the queue is not empty after a minute: {counts:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn check(plans: &BTreeMap<u64, Recall>, outcomes: &BTreeMap<u64, MutationOutcome>, delivered: &BTreeSet<u64>) {
    for sequence in plans.keys() {
        let was_delivered = delivered.contains(sequence);
        match outcomes.get(sequence) {
            Some(MutationOutcome::Done) => assert!(!was_delivered, "message {sequence} was recalled and delivered"),
            Some(MutationOutcome::Leased | MutationOutcome::Acknowledged | MutationOutcome::Gone) => {
                assert!(was_delivered, "message {sequence} was reported as gone or leased but never delivered");
            }
            // A lease was lost in a failover, before or after the delivery reached the consumer.
            Some(MutationOutcome::Revoked) => {}
            // The client returned a delivery from its buffer when it reconnected.
            Some(MutationOutcome::RetryCancelled) => {}
            // No other outcome is possible, because only one task recalls each message and retries are idempotent.
            other => panic!("unexpected recall outcome for message {sequence}: {other:?}"),
        }
    }
}
