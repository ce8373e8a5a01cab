//! The consumers of a channel.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::task::{Context, Poll};

use dwell_client::{Consumer, Delivery, Error};
use futures::StreamExt;

use crate::delivery::credit_window::{CreditWindow, UNLIMITED};
use crate::delivery::source_queue::SourceQueue;

/// An event from a consumer: either a message arrived or the consumer closed.
#[derive(Debug)]
pub enum ConsumerEvent {
    /// A message arrived. The first field is the consumer's internal ID.
    Delivery(u64, Delivery),
    /// A delivery that arrived after the client cancelled the consumer.
    AfterCancel(Delivery),
    /// The consumer was closed. Contains the consumer tag and the error, or `None` if the client had already cancelled
    /// the consumer.
    Ended(Option<(String, Error)>),
}

/// A consumer registered on the channel.
#[derive(Debug)]
struct ChannelConsumer {
    /// The AMQP consumer tag.
    tag: String,
    consumer: Consumer,
    source: Arc<SourceQueue>,
    /// Whether deliveries are acknowledged automatically when they are sent.
    no_ack: bool,
    /// Whether the client has cancelled the consumer. A cancelled consumer stays open until it has no unacknowledged
    /// deliveries.
    is_cancelled: bool,
    window: CreditWindow,
}

/// The consumers of one channel, keyed by internal ID.
#[derive(Debug, Default)]
pub struct Consumers {
    all: BTreeMap<u64, ChannelConsumer>,
    last_number: u64,
    /// The ID of the consumer that produced the last event. Round-robin polling resumes with the next consumer.
    served: u64,
}

/// Converts an AMQP prefetch count, where 0 means unlimited, to a credit limit.
pub fn limit(prefetch: u16) -> u32 {
    if prefetch == 0 { UNLIMITED } else { prefetch.into() }
}

impl Consumers {
    /// Returns true if an active consumer has this tag.
    pub fn has(&self, tag: &str) -> bool {
        self.find(tag).is_some()
    }

    fn find(&self, tag: &str) -> Option<u64> {
        let mut found = self.all.iter().filter(|(_, entry)| !entry.is_cancelled && entry.tag == tag);
        found.next().map(|(number, _)| *number)
    }

    /// Registers a newly opened consumer.
    pub fn add(
        &mut self,
        tag: String,
        source: Arc<SourceQueue>,
        no_ack: bool,
        window: CreditWindow,
        consumer: Consumer,
    ) {
        self.last_number += 1;
        let entry = ChannelConsumer { tag, consumer, source, no_ack, is_cancelled: false, window };
        self.all.insert(self.last_number, entry);
    }

    /// Polls the consumers in round-robin order for the next event.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<ConsumerEvent> {
        let next_ones = (Bound::Excluded(self.served), Bound::Unbounded);
        let others = (Bound::Unbounded, Bound::Included(self.served));
        self.poll_ranges(&[next_ones, others], context)
    }

    /// Polls only the consumer with the internal ID `number`.
    pub fn poll_one(&mut self, number: u64, context: &mut Context<'_>) -> Poll<ConsumerEvent> {
        self.poll_ranges(&[(Bound::Included(number), Bound::Included(number))], context)
    }

    fn poll_ranges(&mut self, ranges: &[(Bound<u64>, Bound<u64>)], context: &mut Context<'_>) -> Poll<ConsumerEvent> {
        for &range in ranges {
            for (number, entry) in self.all.range_mut(range) {
                let Poll::Ready(arrived) = entry.consumer.poll_next_unpin(context) else { continue };
                let number = *number;
                let event = match arrived {
                    Some(Ok(delivery)) if entry.is_cancelled => ConsumerEvent::AfterCancel(delivery),
                    Some(Ok(delivery)) => ConsumerEvent::Delivery(number, delivery),
                    // There is no need to notify the client, because it cancelled this consumer itself.
                    _ if entry.window.is_stopped() => ConsumerEvent::Ended(None),
                    Some(Err(error)) => ConsumerEvent::Ended(Some((std::mem::take(&mut entry.tag), error))),
                    None => ConsumerEvent::Ended(Some((std::mem::take(&mut entry.tag), Error::Closed))),
                };
                self.served = number;
                if matches!(event, ConsumerEvent::Ended(_)) {
                    self.all.remove(&number);
                }
                return Poll::Ready(event);
            }
        }
        Poll::Pending
    }

    /// Returns true if the consumer uses automatic acknowledgement.
    pub fn is_no_ack(&self, number: u64) -> bool {
        self.all.get(&number).is_some_and(|entry| entry.no_ack)
    }

    /// Returns true if the client has cancelled the consumer, but still has deliveries from it.
    pub fn is_cancelled(&self, number: u64) -> bool {
        self.all.get(&number).is_some_and(|entry| entry.is_cancelled)
    }

    /// Records a delivery with the given body size, and returns the consumer's tag and queue.
    pub fn send(&mut self, number: u64, bytes: usize) -> Option<(String, Arc<SourceQueue>)> {
        let entry = self.all.get_mut(&number)?;
        entry.window.sent(bytes, entry.no_ack);
        Some((entry.tag.clone(), entry.source.clone()))
    }

    /// Records that the client acked, nacked or rejected a delivery. If the consumer is cancelled and has no more
    /// outstanding deliveries, returns the consumer so that the caller can close it.
    pub fn settled(&mut self, number: u64) -> Option<Consumer> {
        let entry = self.all.get_mut(&number)?;
        entry.window.settled();
        if !entry.is_cancelled || entry.window.unacked() > 0 {
            return None;
        }
        self.all.remove(&number).map(|entry| entry.consumer)
    }

    /// Recomputes each consumer's credit and sends any changes to the cluster. If the channel has reached its prefetch
    /// limit, consumers get no credit for new deliveries. If it is out of memory, only consumers with automatic
    /// acknowledgement do.
    pub async fn update_credit(&mut self, channel_limit: u32, is_full: bool, is_out_of_memory: bool) {
        for entry in self.all.values_mut().filter(|entry| !entry.is_cancelled) {
            let limit = match entry.no_ack {
                true if is_full => 0,
                true => UNLIMITED,
                // `unacked` may include leases that the cluster has revoked, so it must never raise the credit.
                false if is_out_of_memory => 0,
                false if is_full => entry.window.unacked().min(channel_limit).min(entry.window.credit()),
                false => channel_limit,
            };
            if let Some(credit) = entry.window.change(limit) {
                // Ignore the error. If the consumer has closed, its delivery stream reports the cause.
                let _ = entry.consumer.set_credit(credit).await;
            }
        }
    }

    /// Pauses deliveries to all consumers.
    pub async fn pause(&mut self) {
        self.update_credit(0, true, false).await;
    }

    /// Stops new deliveries to a consumer, so that other consumers can take over. Returns the consumer's internal ID.
    pub async fn stop(&mut self, tag: &str) -> Option<u64> {
        let number = self.find(tag)?;
        let entry = self.all.get_mut(&number)?;
        // Prevent `update_credit` from granting credit again.
        entry.window.stop();
        // Ignore the error. If the consumer has closed, its delivery stream reports the cause.
        let _ = entry.consumer.cancel().await;
        Some(number)
    }

    /// Marks a consumer as cancelled. The client can still settle outstanding deliveries. If no deliveries are
    /// outstanding, returns the consumer so that the caller can close it.
    pub fn leave(&mut self, number: u64) -> Option<Consumer> {
        let entry = self.all.get_mut(&number)?;
        entry.is_cancelled = true;
        if entry.window.unacked() > 0 {
            return None;
        }
        self.all.remove(&number).map(|entry| entry.consumer)
    }

    /// Returns all consumers for the caller to close.
    pub fn into_all(self) -> impl Iterator<Item = Consumer> {
        self.all.into_values().map(|entry| entry.consumer)
    }
}
