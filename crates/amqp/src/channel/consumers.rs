//! The consumers of a channel and their flow control.
//!
//! A client without a prefetch limit could stop reading, and deliveries would then pile up in the gateway. To prevent
//! this, a consumer's credit is limited to its unacknowledged deliveries plus a read-ahead window. The window shrinks
//! as messages get larger.
//!
//! A queue with a length limit or a short TTL drops the part of a burst that its consumers have no credit for. Such
//! consumers get *burst credit*, a large window that does not shrink. The delivery memory pool still limits how much
//! message content they buffer.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::task::{Context, Poll};

use dwell_client::{Consumer, Delivery, Error};
use futures::StreamExt;

use crate::delivery::consumer_budget::BurstCredit;
use crate::delivery::source_queue::SourceQueue;

/// The API's limit on unacknowledged deliveries per consumer.
const CREDIT_MAX: u32 = 250_000;
/// The value of a prefetch limit that is not set.
pub const UNLIMITED: u32 = u32::MAX;
/// The maximum read-ahead window, in messages.
const AHEAD_MAX: usize = 256;
/// The minimum number of messages to read ahead, regardless of their size.
const AHEAD_MIN: usize = 2;
/// The target size of the read-ahead window, in bytes. It is converted to a message count using the size of the largest
/// message body seen so far.
const AHEAD_BYTES: usize = 4 * 1024 * 1024;
/// The initial size of the read-ahead window, in messages. The window grows by one message with each delivery.
const AHEAD_FIRST: usize = 16;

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

/// The flow control state of a consumer.
#[derive(Debug)]
pub struct CreditWindow {
    /// The consumer's prefetch limit, or 0 once the consumer has been stopped.
    prefetch: u32,
    /// The burst credit, which is the minimum size of the read-ahead window.
    burst: Option<BurstCredit>,
    /// The credit (limit on unacknowledged deliveries) that was most recently sent to the cluster.
    credit: u32,
    /// The number of deliveries that the client has not yet acked, nacked or rejected.
    unacked: u32,
    /// The number of deliveries so far.
    seen: usize,
    /// The size of the largest body so far, in bytes.
    largest: usize,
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

impl CreditWindow {
    /// Creates the flow control state from the per-consumer and per-channel prefetch limits.
    pub fn new(prefetch: u32, channel_limit: u32, burst: Option<BurstCredit>) -> CreditWindow {
        let prefetch = prefetch.min(CREDIT_MAX);
        let mut window = CreditWindow { prefetch, burst, credit: 0, unacked: 0, seen: 0, largest: 0 };
        window.credit = window.wanted(channel_limit);
        window
    }

    /// Returns the consumer's initial credit.
    pub fn credit(&self) -> u32 {
        self.credit
    }

    /// Returns the highest credit that the consumer can need.
    pub fn credit_max(&self, no_ack: bool) -> u32 {
        if no_ack { AHEAD_MAX.max(self.burst_credit()) as u32 } else { self.prefetch }
    }

    fn burst_credit(&self) -> usize {
        self.burst.as_ref().map_or(0, |burst| burst.messages)
    }

    fn ahead(&self) -> u32 {
        let fitting = (AHEAD_BYTES / self.largest.max(1)).clamp(AHEAD_MIN, AHEAD_MAX);
        fitting.min(AHEAD_FIRST + self.seen).max(self.burst_credit()) as u32
    }

    fn wanted(&self, limit: u32) -> u32 {
        self.prefetch.min(limit).min(self.unacked + self.ahead())
    }

    /// Recomputes the consumer's credit and returns the new value. Returns `None` if the change is too small to be
    /// worth sending to the cluster.
    fn change(&mut self, limit: u32) -> Option<u32> {
        let wanted = self.wanted(limit);
        let left = self.credit.saturating_sub(self.unacked);
        let is_short = wanted > self.credit && left <= self.ahead() / 2;
        let is_too_much = self.credit > self.prefetch.min(limit) || left > 2 * self.ahead();
        (is_short || is_too_much).then(|| {
            self.credit = wanted;
            wanted
        })
    }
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
                    _ if entry.window.prefetch == 0 => ConsumerEvent::Ended(None),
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
        let window = &mut entry.window;
        window.seen += 1;
        window.largest = window.largest.max(bytes);
        window.unacked += u32::from(!entry.no_ack);
        Some((entry.tag.clone(), entry.source.clone()))
    }

    /// Records that the client acked, nacked or rejected a delivery. If the consumer is cancelled and has no more
    /// outstanding deliveries, returns the consumer so that the caller can close it.
    pub fn settled(&mut self, number: u64) -> Option<Consumer> {
        let entry = self.all.get_mut(&number)?;
        entry.window.unacked = entry.window.unacked.saturating_sub(1);
        if !entry.is_cancelled || entry.window.unacked > 0 {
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
                false if is_full => entry.window.unacked.min(channel_limit).min(entry.window.credit),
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
        entry.window.prefetch = 0;
        entry.window.credit = 0;
        // Ignore the error. If the consumer has closed, its delivery stream reports the cause.
        let _ = entry.consumer.cancel().await;
        Some(number)
    }

    /// Marks a consumer as cancelled. The client can still settle outstanding deliveries. If no deliveries are
    /// outstanding, returns the consumer so that the caller can close it.
    pub fn leave(&mut self, number: u64) -> Option<Consumer> {
        let entry = self.all.get_mut(&number)?;
        entry.is_cancelled = true;
        if entry.window.unacked > 0 {
            return None;
        }
        self.all.remove(&number).map(|entry| entry.consumer)
    }

    /// Returns all consumers for the caller to close.
    pub fn into_all(self) -> impl Iterator<Item = Consumer> {
        self.all.into_values().map(|entry| entry.consumer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credit_follows_a_large_backlog_in_both_directions() {
        let mut window = CreditWindow::new(limit(0), UNLIMITED, None);
        window.seen = 200_000;
        window.unacked = 200_000;
        assert_eq!(window.change(UNLIMITED), Some(200_256));
        window.unacked = 0;
        assert_eq!(window.change(UNLIMITED), Some(256));
    }

    #[test]
    fn unlimited_prefetch_grows_for_small_messages() {
        let mut window = CreditWindow::new(limit(0), UNLIMITED, None);
        assert_eq!(window.credit(), 16);
        window.seen = 16;
        window.largest = 1024;
        assert_eq!(window.change(UNLIMITED), Some(32), "credit should double after a full window");
        assert_eq!(window.change(UNLIMITED), None);
        window.seen = 1000;
        window.unacked = 600;
        assert_eq!(window.change(UNLIMITED), Some(856));
        window.unacked = 650;
        assert_eq!(window.change(UNLIMITED), None, "the remaining credit should be sufficient");
        assert_eq!(window.change(10), Some(10), "the channel limit should cap the credit");
        let mut window = CreditWindow {
            credit: 256,
            seen: 1000,
            largest: 16 * 1024 * 1024,
            ..CreditWindow::new(limit(0), UNLIMITED, None)
        };
        assert_eq!(window.change(UNLIMITED), Some(2), "a large message should shrink the window");
    }

    #[test]
    fn raising_the_channel_prefetch_grants_credit() {
        let mut window = CreditWindow::new(limit(0), 8, None);
        window.unacked = 8;
        window.seen = 8;
        assert_eq!((window.credit(), window.change(8), window.change(9)), (8, None, Some(9)));
    }

    #[test]
    fn credit_never_exceeds_the_prefetch_limit() {
        let mut window = CreditWindow::new(limit(5), UNLIMITED, None);
        assert_eq!(window.credit(), 5);
        window.seen = 5;
        window.unacked = 5;
        assert_eq!(window.change(UNLIMITED), None);
    }
}
