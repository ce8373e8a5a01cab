//! A producer that publishes at a constant rate, without waiting for each message to be confirmed.

use std::time::Duration;

use anyhow::Context as _;
use dwell_client::{Client, PublishMessage, Publisher, PublisherOptions};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

use super::message::body;
use crate::history::{Due, Recorder};
use dwell_test_support::environment::now_ms;

/// The configuration of one producer.
#[derive(Debug, Clone)]
pub struct ProducerSpec {
    /// The queue to publish to.
    pub queue: String,
    /// The ID of the first message. Later messages are numbered consecutively.
    pub first_id: u64,
    /// The number of messages to publish.
    pub messages: u64,
    /// The interval between messages.
    pub interval: Duration,
    /// The maximum message delay. Delays are uniformly distributed. Half of the messages specify an absolute due time
    /// instead of a relative delay.
    pub delay_ms_max: u64,
    /// The size of each message body, in bytes.
    pub body_bytes: usize,
}

impl ProducerSpec {
    /// Publishes the messages and waits until all of them are confirmed.
    ///
    /// # Errors
    /// Fails if a message is not confirmed by the client's retry deadline.
    pub async fn run(self, client: Client, recorder: Recorder) -> anyhow::Result<()> {
        let publisher = client.publisher(PublisherOptions::default());
        let mut ticks = tokio::time::interval_at(Instant::now(), self.interval);
        // Catch up after a stall, as a producer with a backlog would.
        ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
        let mut confirms = JoinSet::new();
        for id in self.first_id..self.first_id + self.messages {
            ticks.tick().await;
            self.send(&publisher, id, &recorder, &mut confirms).await?;
            while let Some(confirmed) = confirms.try_join_next() {
                confirmed??;
            }
        }
        while let Some(confirmed) = confirms.join_next().await {
            confirmed??;
        }
        Ok(())
    }

    async fn send(
        &self,
        publisher: &Publisher,
        id: u64,
        recorder: &Recorder,
        confirms: &mut JoinSet<anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let delay_ms = rand::random_range(0..=self.delay_ms_max);
        let message = PublishMessage::new(&self.queue, body(id, self.body_bytes));
        let (due, message) = if id.is_multiple_of(2) {
            (Due::AfterMs(delay_ms), message.delay(Duration::from_millis(delay_ms)))
        } else {
            let at_ms = now_ms() + delay_ms;
            (Due::AtMs(at_ms), message.deliver_at_ms(i64::try_from(at_ms)?))
        };
        recorder.sent(id, due);
        let confirm = publisher.publish(vec![message]).await.with_context(|| format!("message {id} was not sent"))?;
        let recorder = recorder.clone();
        confirms.spawn(async move {
            confirm.await.with_context(|| format!("message {id} was not confirmed"))?;
            recorder.confirmed(id);
            Ok(())
        });
        Ok(())
    }
}
