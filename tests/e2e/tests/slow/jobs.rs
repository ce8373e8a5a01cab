//! Tests that replace by ID, rate limits and message history hold when the leader is killed.

use std::collections::BTreeMap;
use std::time::Duration;

use dwell_client::{
    Client, ConflictAction, ConflictOutcome, ConsumeOptions, Delivery, HistoryEventKind as Kind, PublishMessage,
    Published, QueueSettings, RateLimit,
};
use dwell_test_support::environment::{READY_TIMEOUT, STEADY, TestCluster, assert_equal_digests, now_ms, until};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

const QUEUE: &str = "jobs";
const HOUR: Duration = Duration::from_secs(3600);
const TASKS: usize = 8;
const IDS: usize = 50;
const UPDATES_PER_TASK: usize = 2 * IDS;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_updates_leave_one_message_per_id_across_a_leader_kill() {
    let (cluster, client) = cluster_with(QueueSettings::default()).await;
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    // The channel is bounded, so the tasks keep publishing during the kill but cannot finish before it.
    let (sender, mut receiver) = mpsc::channel(IDS);
    let tasks: JoinSet<()> = (0..TASKS).map(|task| update(cluster.client(), task, sender.clone())).collect();
    drop(sender);
    let mut updates = Vec::new();
    while let Some(update) = receiver.recv().await {
        updates.push(update);
        if updates.len() == TASKS * UPDATES_PER_TASK / 2 {
            cluster.node(leader).unwrap().kill().await.unwrap();
        }
    }
    tasks.join_all().await;

    let queue = client.describe_queue(QUEUE).await.unwrap();
    let counts = queue.counts.unwrap();
    assert_eq!((counts.scheduled, counts.ready, counts.leased), (IDS as u64, 0, 0));
    assert_eq!(queue.totals.unwrap().replaced, (updates.len() - IDS) as u64, "a resent update must apply only once");
    updates.sort_by_key(|update| update.published.handle.sequence);
    let mut newest = BTreeMap::new();
    for update in &updates {
        let is_first = newest.insert(update.id, update).is_none();
        let expected = if is_first { ConflictOutcome::Inserted } else { ConflictOutcome::Replaced };
        assert_eq!(update.published.conflict.unwrap().outcome(), expected);
    }
    for update in newest.values() {
        let stored = client.get_message(&update.published.handle).await.unwrap();
        assert_eq!(stored.message.unwrap().body, update.body);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_never_exceeds_the_rate_limit_across_a_leader_kill() {
    const BACKLOG: u64 = 10_000;
    const PER_SECOND: u32 = 100;
    let limit = RateLimit::new(PER_SECOND, Duration::from_secs(1));
    let (cluster, client) = cluster_with(QueueSettings::default().rate_limit(limit)).await;
    let due_ms = i64::try_from(now_ms()).unwrap() + 2000;
    for first in (0..BACKLOG).step_by(1000) {
        let message = |id: u64| PublishMessage::new(QUEUE, "job").message_id(id.to_string()).due_at_ms(due_ms);
        client.publish((first..first + 1000).map(message).collect()).await.unwrap();
    }
    until("the backlog is due", async || client.queue_counts(QUEUE).await.unwrap().ready == BACKLOG).await;

    // With prefetching and ample credit, only the limit holds deliveries back, even on a slow machine.
    let consume = || client.consume(QUEUE, ConsumeOptions::default().always_prefetch(true).credit(10_000));
    let _consumers = [consume().await.unwrap(), consume().await.unwrap()];
    wait_for_deliveries(&client, 2 * PER_SECOND).await;
    kill_leader(&cluster).await;
    wait_for_deliveries(&client, 2 * PER_SECOND).await;
    client.update_queue(QUEUE, QueueSettings::default().paused(true)).await.unwrap();

    let total = delivered(&client).await;
    let mut times = Vec::new();
    for id in 0..total {
        let events = client.history(QUEUE, id.to_string()).await.unwrap().events;
        times.extend(events.iter().filter(|event| event.kind() == Kind::Delivered).map(|event| event.at_ms));
    }
    assert_eq!(times.len() as u64, total, "the history must contain every delivery");
    times.sort_unstable();
    for window in times.windows(PER_SECOND as usize + 1) {
        assert!(window[window.len() - 1] - window[0] >= 1000, "too many deliveries in one second: {window:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_survives_a_leader_kill_and_a_full_outage() {
    let (cluster, client) = cluster_with(QueueSettings::default()).await;
    let message = PublishMessage::new(QUEUE, "job").message_id("report").on_conflict(ConflictAction::Replace);
    client.publish_one(message.clone().delay(HOUR)).await.unwrap();
    client.publish_one(message).await.unwrap();
    receive(&client).await.snooze(Duration::from_millis(1)).await.unwrap();
    receive(&client).await.nack_with_error(None, "database is down").await.unwrap();
    let before = client.history(QUEUE, "report").await.unwrap();

    kill_leader(&cluster).await;
    assert_eq!(client.history(QUEUE, "report").await.unwrap(), before);
    receive(&client).await.ack().await.unwrap();
    let history = client.history(QUEUE, "report").await.unwrap();
    let events: Vec<_> = history.events.iter().map(|it| (it.kind(), it.attempt, it.error.as_str())).collect();
    let expected = [
        (Kind::Published, 0, ""),
        (Kind::Replaced, 0, ""),
        (Kind::Published, 0, ""),
        (Kind::Delivered, 1, ""),
        (Kind::Snoozed, 1, ""),
        (Kind::Delivered, 1, ""),
        (Kind::Failed, 1, "database is down"),
        (Kind::Delivered, 2, ""),
        (Kind::Acknowledged, 0, ""),
    ];
    assert_eq!(events, expected);

    cluster.kill_all().await.unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    assert_eq!(client.history(QUEUE, "report").await.unwrap(), history);
    assert_equal_digests(&cluster.client(), 3).await;
}

/// A confirmed publish with [`ConflictAction::Replace`].
struct Update {
    id: usize,
    body: String,
    published: Published,
}

/// Updates the IDs in turn. All tasks use the same order, so they race for each ID.
async fn update(client: Client, task: usize, updates: mpsc::Sender<Update>) {
    for number in 0..UPDATES_PER_TASK {
        let id = number % IDS;
        let body = format!("update {number} of task {task}");
        let message = PublishMessage::new(QUEUE, body.clone()).message_id(id.to_string()).delay(HOUR);
        let published = client.publish_one(message.on_conflict(ConflictAction::Replace)).await.unwrap();
        updates.send(Update { id, body, published }).await.unwrap();
    }
}

async fn cluster_with(settings: QueueSettings) -> (TestCluster, Client) {
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let client = cluster.client();
    client.declare_queue(QUEUE, settings.lease_timeout(HOUR)).await.unwrap();
    (cluster, client)
}

async fn kill_leader(cluster: &TestCluster) {
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    cluster.node(leader).unwrap().kill().await.unwrap();
    cluster.leader(READY_TIMEOUT).await.unwrap();
}

async fn receive(client: &Client) -> Delivery {
    until("a message is ready", async || client.queue_counts(QUEUE).await.unwrap().ready > 0).await;
    client.receive(QUEUE, 1, Duration::ZERO).await.unwrap().pop().unwrap()
}

async fn delivered(client: &Client) -> u64 {
    client.describe_queue(QUEUE).await.unwrap().totals.unwrap().delivered
}

async fn wait_for_deliveries(client: &Client, more: u32) {
    let target = delivered(client).await + u64::from(more);
    until("more messages are delivered", async || delivered(client).await >= target).await;
}
