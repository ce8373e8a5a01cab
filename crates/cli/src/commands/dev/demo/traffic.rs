//! The demo's producers and consumers.
//!
//! They continue after any error, because users are expected to kill nodes and delete queues.

use std::time::Duration;

use dwell_client::{Client, ConsumeOptions, Error, FailureReport};
use futures::future::{join, join_all};
use tokio::time::sleep;

use super::due_times::{self, DAY, HOUR, MINUTE};
use super::messages::{self, CAMPAIGNS, JOBS, ORDER_TIMEOUTS, REMINDERS, RENEWALS, TRIALS, Template, WEBHOOKS};

const RECONNECT_DELAY: Duration = Duration::from_secs(5);

/// The template, mean interval in milliseconds and horizon of each producer.
const PRODUCERS: [(Template, u64, u64); 6] = [
    (messages::webhook, 500, 0),
    (messages::order_timeout, 3_000, 15 * MINUTE),
    (messages::reminder, 10_000, 12 * HOUR),
    (messages::invoice, 15_000, 0),
    (messages::trial_expiry, 120_000, 30 * DAY),
    (messages::renewal, 600_000, 365 * DAY),
];

/// Publishes and consumes until the future is dropped.
pub(super) async fn run(client: &Client) {
    let producers = PRODUCERS.map(|(template, interval_ms, horizon)| produce(client, template, interval_ms, horizon));
    let consumers = [ORDER_TIMEOUTS, REMINDERS, CAMPAIGNS, TRIALS, RENEWALS, WEBHOOKS, WEBHOOKS, JOBS];
    join(join_all(producers), join_all(consumers.map(|queue| consume(client, queue)))).await;
}

async fn produce(client: &Client, template: Template, interval_ms: u64, horizon: u64) {
    loop {
        sleep(Duration::from_millis(rand::random_range(0..2 * interval_ms))).await;
        let message = template(rand::random_range(1_000_000..100_000_000)).delay(due_times::within(horizon));
        if let Err(error) = client.publish_one(message).await {
            tracing::debug!(%error, "a demo producer failed");
        }
    }
}

async fn consume(client: &Client, queue: &str) {
    loop {
        if let Err(error) = process_deliveries(client, queue).await {
            tracing::debug!(%error, queue, "a demo consumer failed");
        }
        sleep(RECONNECT_DELAY).await;
    }
}

async fn process_deliveries(client: &Client, queue: &str) -> Result<(), Error> {
    let mut consumer = client.consume(queue, ConsumeOptions::default().credit(4)).await?;
    while let Some(delivery) = consumer.next().await {
        let delivery = delivery?;
        // Simulates work, so that some messages are leased at any time.
        sleep(Duration::from_millis(rand::random_range(50..600))).await;
        match failure(queue) {
            Some(error) => delivery.retry(error).await?,
            None => delivery.ack().await?,
        }
    }
    Ok(())
}

/// Decides at random whether an attempt fails, and returns the error if so.
fn failure(queue: &str) -> Option<FailureReport> {
    let (percent, error) = match queue {
        WEBHOOKS => (15, messages::webhook_failure()),
        REMINDERS | CAMPAIGNS => (3, "SMTP 451: temporary failure at mail.example.com".into()),
        RENEWALS => (5, "the payment provider is unavailable".into()),
        _ => return None,
    };
    rand::random_ratio(percent, 100).then_some(error)
}
