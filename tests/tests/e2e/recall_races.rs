//! Messages are recalled while they fall due and are consumed, and the leader dies in between: each message is either
//! recalled or delivered, whatever anybody was told.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use dwell_client::{Client, ConsumeOptions, PublishMessage, PublisherOptions, QueueSettings, RevisionOutcome, Target};
use dwell_tests::environment::{READY_TIMEOUT, TestCluster, now_ms};
use tokio::task::JoinSet;

const QUEUE: &str = "races";
const MESSAGES: u64 = 4_000;
/// The messages fall due one after the other over this time.
const SPREAD_MS: u64 = 8_000;
/// From the publish until the first message is due.
const LEAD_MS: u64 = 2_000;
/// So many that each has time for its share, on a slow machine too.
const RECALLERS: u64 = 40;
const CONSUMERS: usize = 4;
/// Of so many messages one is sure to be recalled, and one to be delivered, however the races of the others end.
const SURE_OF: u64 = 20;
const HOUR_MS: u64 = 3_600_000;

/// Sequences of the messages that consumers were given.
type Delivered = Arc<Mutex<BTreeSet<u64>>>;

/// When a message is recalled.
#[derive(Clone, Copy)]
enum Recall {
    /// In milliseconds since the epoch.
    At(u64),
    OnceDelivered,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_message_is_either_recalled_or_delivered_through_two_kills_of_the_leader() {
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
    let answers: BTreeMap<u64, RevisionOutcome> = recallers.join_all().await.into_iter().flatten().collect();
    wait_until_empty(&client).await;
    consumers.shutdown().await;

    let delivered = delivered.lock().unwrap().clone();
    check(&plans, &answers, &delivered);
    // Whoever was told *leased*, or got no answer, is counted here: what was not delivered was recalled.
    let totals = client.describe_queue(QUEUE).await.unwrap().totals.unwrap();
    assert_eq!(totals.recalled + delivered.len() as u64, MESSAGES, "recalled and delivered");
    assert_eq!(totals.acknowledged, delivered.len() as u64);
    // Who wins how often is up to the machine.
    let [recalls, deliveries] = [totals.recalled, totals.acknowledged].map(|all| all.checked_sub(MESSAGES / SURE_OF));
    println!("races won by the recall: {}, by the delivery: {}", recalls.unwrap(), deliveries.unwrap());
}

/// When each is to be recalled, by sequence: about when it falls due, some of them before, some after.
async fn publish(client: &Client, first_due_ms: u64) -> BTreeMap<u64, Recall> {
    let publisher = client.publisher(PublisherOptions::default());
    let mut plans = BTreeMap::new();
    for first in (0..MESSAGES).step_by(500) {
        let plan = |number: u64| {
            let race_ms = first_due_ms + number * SPREAD_MS / MESSAGES;
            let (due_ms, recall) = match number % SURE_OF {
                0 => (race_ms + HOUR_MS, Recall::At(race_ms)),
                1 => (race_ms, Recall::OnceDelivered),
                _ => (race_ms, Recall::At(race_ms + number % 41 - 20)),
            };
            (PublishMessage::new(QUEUE, "x").deliver_at_ms(i64::try_from(due_ms).unwrap()), recall)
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
        // One that is lost comes again.
        let _ = delivery.ack().await;
    }
}

async fn recall(client: Client, messages: Vec<(u64, Recall)>, delivered: Delivered) -> Vec<(u64, RevisionOutcome)> {
    let mut answers = Vec::new();
    for (sequence, recall) in messages {
        match recall {
            Recall::At(at_ms) => tokio::time::sleep(Duration::from_millis(at_ms.saturating_sub(now_ms()))).await,
            Recall::OnceDelivered => {
                let deadline = tokio::time::Instant::now() + READY_TIMEOUT;
                while !delivered.lock().unwrap().contains(&sequence) {
                    assert!(tokio::time::Instant::now() < deadline, "message {sequence} is not delivered");
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
        }
        let revision = client.recall(Target::sequences(QUEUE, [sequence])).await.unwrap();
        answers.extend(revision.revised.iter().map(|revised| (revised.handle.sequence, revised.outcome)));
    }
    answers
}

/// Waits until nothing is left in the queue: each message has met its fate.
async fn wait_until_empty(client: &Client) {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    loop {
        let counts = client.queue_counts(QUEUE).await.unwrap();
        if counts.scheduled + counts.ready + counts.leased == 0 {
            return;
        }
        assert!(tokio::time::Instant::now() < deadline, "left after a minute: {counts:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn check(plans: &BTreeMap<u64, Recall>, answers: &BTreeMap<u64, RevisionOutcome>, delivered: &BTreeSet<u64>) {
    for sequence in plans.keys() {
        let was_delivered = delivered.contains(sequence);
        match answers.get(sequence) {
            Some(RevisionOutcome::Done) => assert!(!was_delivered, "message {sequence} was recalled and delivered"),
            Some(RevisionOutcome::Leased | RevisionOutcome::Acknowledged | RevisionOutcome::Gone) => {
                assert!(was_delivered, "message {sequence} was gone or leased, and nobody got it");
            }
            // Nobody else recalls, and a recall that is sent again is answered as the first time: there is no doubt.
            other => panic!("message {sequence} was answered {other:?}"),
        }
    }
}
