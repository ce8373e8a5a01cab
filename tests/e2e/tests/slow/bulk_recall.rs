//! Tests for bulk recall. Most of the messages in a large queue are recalled by filter while another client keeps
//! publishing.

use std::time::{Duration, Instant};

use dwell_client::{Client, Filter, MessageState, PublishMessage, PublisherOptions, QueueSettings, Selection};
use dwell_machine::limits::MUTATE_STEP_MAX;
use dwell_test_support::environment::{STEADY, TestCluster};
use futures::StreamExt as _;
use tokio::sync::watch;

const QUEUE: &str = "reminders";
const OTHER: &str = "work";
/// Enough messages for 30 steps of a bulk recall.
const MESSAGES: u64 = 30 * MUTATE_STEP_MAX as u64;
/// The number of messages that do not match the filter.
const KEPT: u64 = MESSAGES / 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bulk_recall_reports_progress_and_does_not_stall_other_clients() {
    let cluster = TestCluster::start_nodes(1, &STEADY).await.unwrap();
    let client = cluster.client();
    for queue in [QUEUE, OTHER] {
        client.declare_queue(queue, QueueSettings::default()).await.unwrap();
    }
    fill(&client).await;

    let (stop, stopped) = watch::channel(false);
    let others = tokio::spawn(publish_until(client.clone(), stopped));
    let filter = Filter::new().state(MessageState::Scheduled).header("campaign", "spring");
    let selection = Selection::matching(QUEUE, filter);
    let counted = client.recall_matching(selection.clone().dry_run()).await.unwrap().finish().await.unwrap();
    assert!(counted.matched == MESSAGES - KEPT && counted.mutated == 0, "{counted:?}");
    assert_eq!(client.queue_counts(QUEUE).await.unwrap().scheduled, MESSAGES);
    let began = Instant::now();
    let mut mutation_call = client.recall_matching(selection).await.unwrap();
    let mut progress = Vec::new();
    while let Some(step) = mutation_call.next().await {
        progress.push(step.unwrap());
    }
    let took = began.elapsed();
    stop.send(true).unwrap();
    let others = others.await.unwrap();

    let last = progress.last().unwrap();
    assert!(last.done && last.mutated == MESSAGES - KEPT && last.leased == 0, "{last:?}");
    assert!(progress.len() > 20, "{} progress reports", progress.len());
    assert!(progress.is_sorted_by_key(|step| step.mutated), "progress should never decrease");
    assert_eq!(client.queue_counts(QUEUE).await.unwrap().scheduled, KEPT);
    println!("{} recalled in {took:?}, with {others} concurrent publishes confirmed", last.mutated);
    // The concurrent publisher sends one message at a time. If the recall blocked publishing, only one message would be
    // confirmed.
    assert!(others > 10, "only {others} concurrent publishes confirmed, {} progress reports", progress.len());
}

/// Publishes one batch at a time, so that none spends its deadline waiting behind the others.
async fn fill(client: &Client) {
    for first in (0..MESSAGES).step_by(1000) {
        let messages = (first..first + 1000).map(|number| {
            let campaign = if number % (MESSAGES / KEPT) == 0 { "autumn" } else { "spring" };
            let delay = Duration::from_secs(3600) + Duration::from_millis(number);
            PublishMessage::new(QUEUE, vec![7; 100]).delay(delay).header("campaign", campaign)
        });
        client.publish(messages.collect()).await.unwrap();
    }
}

/// Publishes one message at a time until stopped, and returns the number of confirmed messages.
async fn publish_until(client: Client, stopped: watch::Receiver<bool>) -> usize {
    let publisher = client.publisher(PublisherOptions::default());
    let mut confirmed = 0;
    while !*stopped.borrow() {
        publisher.publish(vec![PublishMessage::new(OTHER, "x")]).await.unwrap().await.unwrap();
        confirmed += 1;
    }
    confirmed
}
