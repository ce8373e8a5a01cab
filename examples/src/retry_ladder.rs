//! Retries a failing message with increasing backoff, then dead-letters it.
//!
//! The retry policy is configured entirely on the queue. A nack and a consumer crash both count as a failed attempt.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use dwell_client::{Backoff, Client, ConsumeOptions, DeathReason, Delivery, PublishMessage, QueueSettings};

const QUEUE: &str = "example-webhooks";
const FAILED: &str = "example-failed-webhooks";
const FIRST_WAIT: Duration = Duration::from_millis(200);
/// The maximum number of redeliveries.
const LIMIT: u32 = 3;

/// The outcome for the poison message, which can never be processed successfully.
#[derive(Debug)]
pub struct Poison {
    /// The delay before each retry.
    pub waits: Vec<Duration>,
    /// The message as received from the dead-letter queue, with its history.
    pub dead: Delivery,
}

/// Delivers two webhooks, one of which always fails.
pub async fn run(server: &str) -> anyhow::Result<Poison> {
    let client = Client::connect([server])?;
    for queue in [QUEUE, FAILED] {
        // Clean up after any previous run.
        let _ = client.delete_queue(queue, false, false).await;
    }
    client.declare_queue(FAILED, QueueSettings::default()).await?;
    let backoff = Backoff::exponential(FIRST_WAIT).cap(Duration::from_secs(60));
    let settings = QueueSettings::default().attempts_max(LIMIT + 1).backoff(backoff).dead_letter_queue(FAILED);
    client.declare_queue(QUEUE, settings).await?;

    client.publish(vec![PublishMessage::new(QUEUE, "good"), PublishMessage::new(QUEUE, "poison")]).await?;
    let waits = consume(&client).await?;
    ensure!(waits.len() == LIMIT as usize, "expected {LIMIT} retries, got {waits:?}");
    for (number, wait) in waits.iter().enumerate() {
        // Allow some tolerance, because the delay is measured on the client.
        let least = FIRST_WAIT * 2_u32.pow(number as u32) * 3 / 4;
        ensure!(*wait >= least, "retry {number} was delayed by {wait:?}; expected at least {least:?}");
    }

    let dead = client.receive(FAILED, 10, Duration::from_secs(60)).await?;
    ensure!(dead.len() == 1, "expected exactly one dead letter");
    let dead = dead.into_iter().next().context("the poison message was not dead-lettered")?;
    let death = dead.deaths.first().context("the dead letter has no history")?;
    println!("dead-lettered: {}: {:?} in {}", text(&dead), death.reason(), death.queue);
    ensure!(death.reason() == DeathReason::Exhausted && death.queue == QUEUE, "unexpected history: {death:?}");
    ensure!(dead.message.headers["x-first-death-queue"] == QUEUE, "unexpected `x-first-death-queue` header");
    dead.ack().await?;
    for queue in [QUEUE, FAILED] {
        client.delete_queue(queue, true, false).await?;
    }
    Ok(Poison { waits, dead })
}

/// Consumes messages until the poison message has exhausted its delivery attempts. Returns the delays between the
/// attempts.
async fn consume(client: &Client) -> anyhow::Result<Vec<Duration>> {
    let mut consumer = client.consume(QUEUE, ConsumeOptions::default()).await?;
    let mut waits = Vec::new();
    let mut failed_at = None;
    let mut delivered = false;
    loop {
        let next = tokio::time::timeout(Duration::from_secs(60), consumer.next()).await.context("no delivery")?;
        let delivery = next.context("the consumer ended")??;
        if delivery.message.body == "good" {
            println!("{}: delivered", text(&delivery));
            delivery.ack().await?;
            delivered = true;
            continue;
        }
        waits.extend(failed_at.map(|at: Instant| at.elapsed()));
        println!("{}: attempt {} failed", text(&delivery), delivery.attempt);
        failed_at = Some(Instant::now());
        // The queue redelivers the message after its backoff, or dead-letters it after the last attempt.
        delivery.nack(None).await?;
        if delivery.attempt > LIMIT {
            ensure!(delivered, "the poison message blocked the good message");
            consumer.close().await?;
            return Ok(waits);
        }
    }
}

fn text(delivery: &Delivery) -> String {
    String::from_utf8_lossy(&delivery.message.body).into_owned()
}
