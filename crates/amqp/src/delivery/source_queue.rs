//! The properties of a queue that affect how its messages are delivered and requeued.

use std::time::Duration;

use dwell_client::{Client, Delivery, Error, Queue, QueueType};

use crate::arguments::consumer::ConsumerArguments;
use crate::arguments::delayed_retry::DelayedRetry;

/// The longest TTL with which a message is likely to expire while its consumer waits for credit.
const SHORT_TTL_MS: i64 = 1000;

/// The queue that a delivery came from, as of the `basic.consume` or `basic.get` that requested the delivery.
#[derive(Debug)]
pub struct SourceQueue {
    /// The queue's name.
    pub name: String,
    /// The ID, which distinguishes the queue from a later one with the same name.
    pub id: u64,
    /// The requeued messages that the queue delays.
    pub retry: DelayedRetry,
    /// The time after which an unacknowledged delivery closes the channel.
    pub timeout: Option<Duration>,
    /// The time for which a `basic.nack` with `requeue` snoozes a message.
    pub snooze: Option<Duration>,
    /// Whether the queue may drop or reject messages that it cannot deliver immediately.
    pub drops_backlog: bool,
    attempts_max: u32,
    is_classic: bool,
}

impl SourceQueue {
    /// Extracts the properties of `queue`. If both the queue and the consumer have a timeout, the shorter one applies.
    pub fn new(queue: &Queue, consumer: ConsumerArguments) -> SourceQueue {
        let settings = queue.settings.clone().unwrap_or_default();
        let queue_timeout = (settings.amqp.is_some() && settings.work_timeout_ms > 0)
            .then(|| Duration::from_millis(settings.work_timeout_ms.unsigned_abs()));
        SourceQueue {
            name: queue.name.clone(),
            id: queue.id,
            retry: DelayedRetry::of(queue),
            timeout: queue_timeout.into_iter().chain(consumer.timeout).min(),
            snooze: consumer.snooze,
            drops_backlog: settings.messages_max > 0
                || settings.ready_bytes_max > 0
                || (1..=SHORT_TTL_MS).contains(&settings.message_ttl_ms),
            attempts_max: settings.attempts_max,
            is_classic: settings.amqp.is_some_and(|amqp| amqp.queue_type() != QueueType::Quorum),
        }
    }

    /// Returns the `x-delivery-count` header of a delivery. Classic queues and first deliveries have none.
    pub fn delivery_count(&self, delivery: &Delivery) -> Option<u32> {
        (!self.is_classic && delivery.attempt > 1).then(|| delivery.attempt - 1)
    }

    /// Returns whether a failure of this delivery would exceed the queue's delivery limit.
    pub fn is_last_attempt(&self, delivery: &Delivery) -> bool {
        (1..=delivery.attempt).contains(&self.attempts_max)
    }

    /// Returns true if the queue has been deleted, even if its name has been reused.
    pub async fn is_deleted(&self, client: &Client) -> Result<bool, Error> {
        match client.describe_queue_partially(self.name.as_str()).await {
            Ok(queue) => Ok(queue.id != self.id),
            Err(error @ Error::NotFound(_)) if !error.is_namespace_not_found() => Ok(true),
            Err(error) => Err(error),
        }
    }
}
