//! Checks that a cluster delivers a delayed message.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use dwell_admin::Report;
use dwell_client::{Client, PublishMessage, QueueSettings};
use serde_json::json;

const BODY: &str = "dwell pod test";
const DELAY: Duration = Duration::from_secs(1);
/// The allowed difference between the delay on the cluster's clock and on this machine's clock.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(100);
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends a delayed message through a temporary queue, and reports how long it took.
pub async fn smoke_test(client: &Client, report: &dyn Report) -> anyhow::Result<()> {
    let queue = format!("dwell-test-{:016x}", rand::random::<u64>());
    client.declare_queue(&queue, QueueSettings::default()).await.context("cannot declare the test queue")?;
    let outcome = round_trip(client, &queue).await;
    let deleted = client.delete_queue(&queue, false, false).await;
    let delay_ms = DELAY.as_millis();
    let elapsed_ms = outcome?.as_millis();
    deleted.with_context(|| format!("cannot delete the test queue `{queue}`"))?;
    let text = format!("a message with a delay of {delay_ms} ms was delivered after {elapsed_ms} ms");
    report.result(&text, json!({ "delay_ms": delay_ms, "elapsed_ms": elapsed_ms }))
}

/// Publishes, receives and acknowledges one message. Returns the time until its delivery.
async fn round_trip(client: &Client, queue: &str) -> anyhow::Result<Duration> {
    let started = Instant::now();
    client.publish_one(PublishMessage::new(queue, BODY).delay(DELAY)).await.context("cannot publish the message")?;
    let deliveries = client.receive(queue, 1, RECEIVE_TIMEOUT).await.context("cannot receive the message")?;
    let elapsed = started.elapsed();
    let delivery = deliveries.first().with_context(|| format!("the message was not delivered in {elapsed:?}"))?;
    ensure!(delivery.message.body == BODY.as_bytes(), "the delivered message differs from the published one");
    ensure!(elapsed + CLOCK_TOLERANCE >= DELAY, "a message with a delay of {DELAY:?} was delivered after {elapsed:?}");
    delivery.ack().await.context("cannot acknowledge the message")?;
    Ok(elapsed)
}
