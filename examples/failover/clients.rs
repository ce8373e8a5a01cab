//! The producers and consumers. None of them handles the failover, because the client library reconnects and retries.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use dwell_client::{Client, Consumer, MutationOutcome, PublishMessage, PublisherOptions, Target};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::ledger::{Ledger, now};

pub const QUEUE: &str = "delayed";
const BODY_BYTES: usize = 256;

/// A message that can be recalled.
pub struct Scheduled {
    /// The message's number in the ledger.
    number: usize,
    /// The number that the broker assigned.
    sequence: u64,
}

/// Enters a message in the ledger, and returns it with its number.
fn message(ledger: &Ledger, delay: Duration) -> anyhow::Result<(usize, PublishMessage)> {
    let due_ms = i64::try_from((now() + delay).as_millis())?;
    let number = ledger.sent(Duration::from_millis(due_ms.unsigned_abs()));
    let message = PublishMessage::new(QUEUE, vec![b'.'; BODY_BYTES]).message_id(number.to_string());
    Ok((number, message.due_at_ms(due_ms)))
}

/// Publishes one message with a random delay in each `interval`, without waiting for earlier confirms.
pub async fn produce(
    client: Client,
    ledger: Arc<Ledger>,
    messages: u32,
    interval: Duration,
    delay_max: Duration,
) -> anyhow::Result<()> {
    let publisher = client.publisher(PublisherOptions::default());
    let mut ticks = tokio::time::interval(interval);
    let mut confirms = JoinSet::new();
    for _ in 0..messages {
        ticks.tick().await;
        let (number, message) = message(&ledger, delay_max.mul_f64(rand::random()))?;
        let confirm = publisher.submit_one(message).await?;
        let ledger = ledger.clone();
        confirms.spawn(async move { confirm.await.map(|_| ledger.confirmed(number, now())) });
    }
    confirms.join_all().await.into_iter().collect::<Result<(), _>>().context("a publish was not confirmed")
}

/// Publishes `count` messages with the same delay in one request.
pub async fn schedule(
    client: &Client,
    ledger: &Ledger,
    count: usize,
    delay: Duration,
) -> anyhow::Result<Vec<Scheduled>> {
    let (numbers, messages): (Vec<_>, Vec<_>) = (0..count).map(|_| message(ledger, delay)).collect::<Result<_, _>>()?;
    let mut scheduled = Vec::new();
    for (number, published) in numbers.into_iter().zip(client.publish(messages).await?) {
        ledger.confirmed(number, now());
        scheduled.push(Scheduled { number, sequence: published.handle.sequence });
    }
    Ok(scheduled)
}

/// Recalls messages, and returns how many it removed before any consumer received them.
pub async fn recall(client: &Client, ledger: &Ledger, messages: &[Scheduled]) -> anyhow::Result<usize> {
    let results = client.recall(Target::sequences(QUEUE, messages.iter().map(|message| message.sequence))).await?;
    let mut recalled = 0;
    for (message, result) in messages.iter().zip(results.mutated) {
        if result.outcome == MutationOutcome::Done {
            ledger.recalled(message.number);
            recalled += 1;
        }
    }
    Ok(recalled)
}

/// Acknowledges every delivery, without waiting for earlier acknowledgements, until `stop` changes.
pub async fn consume(
    mut consumer: Consumer,
    ledger: Arc<Ledger>,
    mut stop: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let mut acknowledgements = JoinSet::new();
    loop {
        let delivery = tokio::select! {
            _ = stop.changed() => break,
            delivery = consumer.next() => delivery.context("the consumer ended")??,
        };
        let number = delivery.message.message_id.parse()?;
        ledger.delivered(number, delivery.token, now())?;
        let ledger = ledger.clone();
        acknowledgements.spawn(async move {
            // The kill can interrupt an acknowledgement. If it did not take effect, the message is delivered again.
            if delivery.ack().await.is_ok() {
                ledger.acknowledged(number, delivery.token);
            }
        });
    }
    acknowledgements.join_all().await;
    Ok(consumer.close().await?)
}
