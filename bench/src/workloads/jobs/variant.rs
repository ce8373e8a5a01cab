//! The publishers and consumers of one side of a comparison.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use dwell_client::{
    Client, Confirm, ConflictAction, ConsumeOptions, Consumer, HistorySettings, PublishMessage, PublisherOptions,
    QueueSettings,
};
use futures::TryStreamExt as _;
use tokio::task::JoinSet;

use crate::workloads::defaults::{BODIES, CONSUMERS, CREDIT, TIMEOUT_SECONDS, WINDOW};

/// The body size. Small bodies expose the cost per message.
pub const BODY_BYTES: usize = BODIES[0];
const FILL_BATCH: u64 = 1000;
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A kind of traffic. Each variant has its own queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Variant {
    /// Delayed messages without IDs.
    Plain,
    /// Delayed messages with new IDs and no conflict action.
    WithIds,
    /// Delayed messages that each replace one of `waiting` messages at random. If it is 0, every ID is new.
    Replace { waiting: u64 },
    /// Messages with IDs that are consumed and acknowledged.
    Consumed { history: bool },
}

impl Variant {
    /// Returns the name of the variant's queue, which is also the prefix of its metrics.
    pub fn name(self) -> &'static str {
        match self {
            Variant::Plain => "plain",
            Variant::WithIds => "with_ids",
            Variant::Replace { .. } => "replace",
            Variant::Consumed { history: false } => "history_off",
            Variant::Consumed { history: true } => "history_on",
        }
    }

    /// Declares and fills the queue, and adds any consumers to `consumers`.
    pub async fn prepare(self, client: &Client, consumers: &mut JoinSet<anyhow::Result<()>>) -> anyhow::Result<()> {
        let history = HistorySettings { disabled: self == Variant::Consumed { history: false }, ..Default::default() };
        client.declare_queue(self.name(), QueueSettings::default().history(history)).await?;
        match self {
            Variant::Plain | Variant::WithIds => {}
            Variant::Replace { waiting } => {
                for first in (0..waiting).step_by(FILL_BATCH as usize) {
                    let ids = first..waiting.min(first + FILL_BATCH);
                    client.publish(ids.map(|id| self.message(id)).collect()).await?;
                }
            }
            Variant::Consumed { .. } => {
                for _ in 0..CONSUMERS {
                    let consumer = client.consume(self.name(), ConsumeOptions::default().credit(CREDIT)).await?;
                    consumers.spawn(acknowledge(consumer));
                }
            }
        }
        Ok(())
    }

    /// Publishes at full speed for `duration`, then waits for any consumers to catch up. Returns the message count.
    pub async fn run(self, client: &Client, duration: Duration) -> anyhow::Result<u64> {
        let deadline = Instant::now() + duration;
        let producers: JoinSet<_> = (0..WINDOW.0).map(|_| self.produce(client.clone(), deadline)).collect();
        let messages = producers.join_all().await.into_iter().sum::<anyhow::Result<u64>>()?;
        loop {
            let counts = client.queue_counts(self.name()).await?;
            if let Variant::Replace { waiting: waiting @ 1.. } = self {
                anyhow::ensure!(counts.scheduled == waiting, "expected {waiting} scheduled messages: {counts:?}");
            }
            if counts.ready + counts.leased == 0 {
                return Ok(messages);
            }
            anyhow::ensure!(deadline.elapsed().as_secs_f64() < TIMEOUT_SECONDS, "the queue did not drain: {counts:?}");
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
    }

    async fn produce(self, client: Client, deadline: Instant) -> anyhow::Result<u64> {
        let ids = if let Variant::Replace { waiting: waiting @ 1.. } = self { waiting } else { u64::MAX };
        let publisher = client.publisher(PublisherOptions::default());
        let mut confirms = VecDeque::<Confirm>::new();
        let mut messages = 0;
        while Instant::now() < deadline {
            confirms.push_back(publisher.submit_one(self.message(rand::random_range(0..ids))).await?);
            messages += 1;
            if confirms.len() == WINDOW.1
                && let Some(oldest) = confirms.pop_front()
            {
                oldest.await?;
            }
        }
        for confirm in confirms {
            confirm.await?;
        }
        Ok(messages)
    }

    fn message(self, id: u64) -> PublishMessage {
        let message = PublishMessage::new(self.name(), Bytes::from_static(&[b'x'; BODY_BYTES]));
        let delay = Duration::from_secs(rand::random_range(6 * 3600..30 * 3600));
        let message_id = || format!("{id:016x}");
        match self {
            Variant::Plain => message.delay(delay),
            Variant::WithIds => message.delay(delay).message_id(message_id()),
            Variant::Replace { .. } => {
                message.delay(delay).message_id(message_id()).on_conflict(ConflictAction::Replace)
            }
            Variant::Consumed { .. } => message.message_id(message_id()),
        }
    }
}

async fn acknowledge(consumer: Consumer) -> anyhow::Result<()> {
    Ok(consumer.try_for_each_concurrent(None, |delivery| async move { delivery.ack().await }).await?)
}
