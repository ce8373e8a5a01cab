//! The calls with which an actor consumes and browses messages.

use std::time::Duration;

use dwell_client::{BrowseOptions, Client, ConsumeOptions, Consumer, Delivery, Error, MessageState};
use futures::TryStreamExt as _;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Actor, id_of};
use crate::history::{Answer, Call, Delivered, Found, State};

impl Actor {
    /// Opens a consumer. Returns `None` on an error or timeout.
    pub async fn open(
        &self,
        queue: &str,
        consumer_id: &str,
        session_timeout_ms: u64,
        options: ConsumeOptions,
        max_wait: Duration,
    ) -> Option<Consumer> {
        // The default name has the process ID, which would make a simulation differ between runs.
        let options = options.worker("test");
        let options = options.consumer_id(consumer_id).session_timeout(Duration::from_millis(session_timeout_ms));
        // An on-demand consumer requeues unclaimed deliveries by itself, which the history would not record.
        let options = options.always_prefetch(true);
        let call = Call::OpenConsumer { queue: queue.into(), consumer: consumer_id.into(), session_timeout_ms };
        let opened = self.perform(call, max_wait, self.client.consume(queue, options), |_| Answer::Done).await;
        if opened.is_none() {
            // Avoid a busy loop while the cluster is unavailable.
            sleep(Duration::from_millis(50)).await;
        }
        opened
    }

    /// Waits for the next delivery. Returns `Some(None)` if none arrives by `until`, and `None` if the stream ended.
    pub async fn take(&self, queue: &str, stream: &mut Consumer, until: Instant) -> Option<Option<Delivery>> {
        let call = Call::Receive { queue: queue.into(), consumer: Some(stream.consumer_id().into()) };
        let next = async {
            match timeout_at(until, stream.next()).await {
                Ok(Some(Ok(delivery))) => Ok(Some(delivery)),
                Ok(Some(Err(error))) => Err(error),
                Ok(None) => Err(Error::Closed),
                Err(_) => Ok(None),
            }
        };
        let answer = |delivery: &Option<Delivery>| Answer::Received(delivery.iter().map(delivered).collect());
        self.perform(call, Duration::from_secs(60), next, answer).await
    }

    /// Closes a consumer. Returns true if the broker confirmed the request.
    pub async fn close(&self, queue: &str, stream: Consumer, max_wait: Duration) -> bool {
        let call = Call::CloseConsumer { queue: queue.into(), consumer: stream.consumer_id().into() };
        self.perform(call, max_wait, stream.close(), |()| Answer::Done).await.is_some()
    }

    /// Receives messages with a unary call, which waits for up to `wait`. Returns none on an error or timeout.
    pub async fn receive(&self, queue: &str, messages_max: u32, wait: Duration, max_wait: Duration) -> Vec<Delivery> {
        let call = Call::Receive { queue: queue.into(), consumer: None };
        let answer = |deliveries: &Vec<Delivery>| Answer::Received(deliveries.iter().map(delivered).collect());
        self.perform(call, max_wait, self.client.receive(queue, messages_max, wait), answer).await.unwrap_or_default()
    }

    /// Records all messages that are in a queue. Returns false on an error or timeout.
    pub async fn browse(&self, queue: &str, max_wait: Duration) -> bool {
        let call = Call::Browse { queue: queue.into() };
        let browsing = read_all(&self.client, queue);
        self.perform(call, max_wait, browsing, |found| Answer::Found(found.clone())).await.is_some()
    }
}

async fn read_all(client: &Client, queue: &str) -> Result<Vec<Found>, Error> {
    let states = [
        (MessageState::Scheduled, State::Scheduled),
        (MessageState::Ready, State::Ready),
        (MessageState::Leased, State::Leased),
    ];
    let mut found = Vec::new();
    for (browsed, state) in states {
        let mut messages = client.browse(queue, browsed, BrowseOptions::default().with_bodies(false).page_size(1000));
        while let Some(stored) = messages.try_next().await? {
            let message = stored.message.unwrap_or_default();
            found.push(Found {
                message: message.message_id.rsplit('}').next().and_then(|number| number.parse().ok()).unwrap_or(0),
                schedule_due_ms: schedule_due_ms(&message),
                sequence: stored.handle.map_or(0, |handle| handle.sequence),
                state,
                due_at_ms: stored.due_at_ms,
                died: stored.deaths.first().map(|death| (death.queue.clone(), death.last_at_ms)),
            });
        }
    }
    Ok(found)
}

/// Converts a delivery to its history record.
fn delivered(delivery: &Delivery) -> Delivered {
    Delivered {
        // The workload never publishes a body shorter than 8 bytes. Record a truncated body as message number 0, which
        // no published message uses.
        message: id_of(&delivery.message.body).unwrap_or(0),
        sequence: delivery.handle.sequence,
        token: delivery.token,
        // Count every requeue, because the checkers order leases by this value.
        delivery_count: delivery.attempt - 1 + delivery.requeued_count,
        published_at_ms: delivery.published_at_ms,
        due_at_ms: delivery.due_at_ms,
        deadline_ms: delivery.lease_deadline_ms,
        schedule_due_ms: schedule_due_ms(&delivery.message),
        died: delivery.deaths.first().map(|death| (death.queue.clone(), death.last_at_ms)),
    }
}

/// Returns the due time of a message that was published by a schedule, or `None` for any other message.
fn schedule_due_ms(message: &dwell_client::Message) -> Option<i64> {
    message.headers.get("dwell-schedule-due-ms")?.parse().ok()
}
