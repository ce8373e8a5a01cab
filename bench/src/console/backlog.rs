//! Fills queues with scheduled messages.

use std::time::{Duration, SystemTime};

use dwell_client::{Client, PublishMessage, QueueSettings};
use futures::{StreamExt as _, TryStreamExt as _, stream};

/// The period over which the messages become due.
const PERIOD: Duration = Duration::from_secs(30 * 24 * 60 * 60);
const BATCH_SIZE: usize = 1000;
const CONCURRENT_BATCHES: usize = 8;
const CONCURRENT_DECLARATIONS: usize = 32;

/// A number of scheduled messages, spread evenly over time and over queues.
#[derive(Clone, Copy)]
pub struct Backlog {
    /// The number of queues.
    pub queues: u64,
    /// The total number of messages.
    pub messages: u64,
}

impl Backlog {
    /// Declares the queues and publishes the messages in due order.
    pub async fn create(self, client: &Client) -> anyhow::Result<()> {
        let declare = |number| client.declare_queue(queue_name(number), QueueSettings::default());
        let mut declarations = stream::iter(0..self.queues).map(declare).buffered(CONCURRENT_DECLARATIONS);
        while declarations.try_next().await?.is_some() {}

        let now = SystemTime::now();
        let message = |number: u64| {
            let due = now + PERIOD.mul_f64((number + 1) as f64 / self.messages as f64);
            PublishMessage::new(queue_name(number % self.queues), "x").due_at(due)
        };
        let batches = stream::iter(0..self.messages).map(message).chunks(BATCH_SIZE);
        let mut confirms = batches.map(|batch| client.publish(batch)).buffered(CONCURRENT_BATCHES);
        while confirms.try_next().await?.is_some() {}
        Ok(())
    }
}

/// Returns the name of one of a backlog's queues.
pub fn queue_name(number: u64) -> String {
    format!("backlog-{number}")
}
