//! Unacknowledged deliveries.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::Duration;

use dwell_client::{Delivery, Message};
use tokio::time::Instant;

use super::source_queue::SourceQueue;
use crate::error::Failure;

/// A delivery that the client has not yet acked, nacked or rejected.
#[derive(Debug)]
pub struct UnackedDelivery {
    /// The delivery tag, which is unique within the channel.
    pub tag: u64,
    /// The underlying Dwell delivery, which holds the lease on the message. It is boxed because it is large, and moves
    /// through several collections.
    pub delivery: Box<Delivery>,
    /// The queue that the message came from.
    pub source: Arc<SourceQueue>,
    /// The time at which the consumer timeout expires, if there is one.
    pub deadline: Option<Instant>,
    /// The internal ID of the consumer that received the message, or `None` for `basic.get`.
    pub consumer: Option<u64>,
    /// Whether the client may have been busy with another message when this one arrived.
    pub may_be_buffered: bool,
}

impl UnackedDelivery {
    /// Starts the consumer timeout, and frees the message's contents. Only the lease is needed to settle it.
    pub fn new(tag: u64, mut delivery: Delivery, source: Arc<SourceQueue>, consumer: Option<u64>) -> UnackedDelivery {
        delivery.message = Message::default();
        delivery.deaths = Vec::new();
        delivery.exchange = String::new();
        delivery.routing_key = String::new();
        delivery.group = String::new();

        let deadline = source.timeout.map(|timeout| Instant::now() + timeout);
        UnackedDelivery { tag, delivery: Box::new(delivery), source, deadline, consumer, may_be_buffered: false }
    }
}

/// Extends the leases of `basic.get` deliveries, so that they do not expire while the channel is open.
pub async fn extend_get_leases(held: impl Iterator<Item = &UnackedDelivery>) {
    let received: Vec<&Delivery> = held.filter(|held| held.consumer.is_none()).map(|held| &*held.delivery).collect();
    // Ignore errors. A lost lease is detected later, when the client acks, nacks or rejects the delivery.
    let _ = Delivery::extend_all(&received, Duration::ZERO).await;
}

/// The unacknowledged deliveries of a channel, by delivery tag.
#[derive(Debug, Default)]
pub struct Unacked {
    last_tag: u64,
    /// The sequence number of the message that was inserted last.
    last_sequence: Option<u64>,
    held: BTreeMap<u64, UnackedDelivery>,
    /// The number of entries in `held`, excluding `basic.get` deliveries.
    by_consumers: usize,
    /// The deadline and tag of each entry in `held` that has a consumer timeout.
    deadlines: BTreeSet<(Instant, u64)>,
}

impl Unacked {
    /// Returns the tag that was allocated last, or 0.
    pub fn last_tag(&self) -> u64 {
        self.last_tag
    }

    /// Allocates the next delivery tag.
    pub fn next_tag(&mut self) -> u64 {
        self.last_tag += 1;
        self.last_tag
    }

    /// Tracks a delivery until the client acks, nacks or rejects it.
    pub fn insert(&mut self, held: UnackedDelivery) {
        self.by_consumers += usize::from(held.consumer.is_some());
        self.deadlines.extend(held.deadline.map(|deadline| (deadline, held.tag)));
        self.last_sequence = Some(held.delivery.handle.sequence);
        self.held.insert(held.tag, held);
    }

    /// Returns whether a delivery of the message `sequence` may have to wait for the handler of another message. A
    /// handler can go on running after it has acknowledged.
    pub fn follows_another(&self, sequence: u64) -> bool {
        !self.held.is_empty() || self.last_sequence.is_some_and(|last| last != sequence)
    }

    /// Makes [`Self::follows_another`] ignore the deliveries that have been settled.
    pub fn forget_settled(&mut self) {
        self.last_sequence = None;
    }

    /// Returns the number of unacknowledged deliveries.
    pub fn count(&self) -> usize {
        self.held.len()
    }

    /// Returns true if any delivery has a consumer timeout.
    pub fn has_deadlines(&self) -> bool {
        !self.deadlines.is_empty()
    }

    /// Returns a delivery that has exceeded its consumer timeout.
    pub fn overdue(&self) -> Option<&UnackedDelivery> {
        let (_, tag) = self.deadlines.first().filter(|(deadline, _)| *deadline <= Instant::now())?;
        self.held.get(tag)
    }

    /// Fails with `PRECONDITION_FAILED` if a delivery has exceeded its consumer timeout.
    pub fn check_deadlines(&self, channel: u16) -> Result<(), Failure> {
        let Some(timeout) = self.overdue().and_then(|held| held.source.timeout) else { return Ok(()) };
        Err(Failure::precondition(format!(
            "delivery acknowledgement on channel {channel} timed out. Timeout value used: {} ms. Acknowledge sooner, \
             or raise 'x-consumer-timeout'",
            timeout.as_millis()
        )))
    }

    /// Returns the number of unacknowledged deliveries, excluding those from `basic.get`.
    pub fn consumer_deliveries(&self) -> usize {
        self.by_consumers
    }

    /// Removes and returns the delivery with `tag`. If `multiple` is set, all earlier deliveries are included too, and
    /// a tag of 0 selects every delivery.
    ///
    /// # Errors
    ///
    /// Returns `PRECONDITION_FAILED` if the tag is unknown.
    pub fn take(&mut self, tag: u64, multiple: bool) -> Result<Vec<UnackedDelivery>, Failure> {
        if (tag, multiple) == (0, true) {
            return Ok(self.take_all());
        }
        let Some(last) = self.held.remove(&tag) else {
            return Err(Failure::precondition(format!("unknown delivery tag {tag}")));
        };
        let mut taken = Vec::new();
        if multiple {
            let rest = self.held.split_off(&tag);
            taken.extend(std::mem::replace(&mut self.held, rest).into_values());
        }
        taken.push(last);
        Ok(self.untrack(taken))
    }

    /// Removes and returns the deliveries with tags in a range that `selects` chooses.
    pub fn take_where(
        &mut self,
        tags: impl RangeBounds<u64>,
        selects: impl Fn(&UnackedDelivery) -> bool,
    ) -> Vec<UnackedDelivery> {
        let taken = self.held.extract_if(tags, |_, held| selects(held)).map(|(_, held)| held).collect();
        self.untrack(taken)
    }

    fn untrack(&mut self, taken: Vec<UnackedDelivery>) -> Vec<UnackedDelivery> {
        self.by_consumers -= taken.iter().filter(|held| held.consumer.is_some()).count();
        for entry in taken.iter().filter_map(|held| Some((held.deadline?, held.tag))) {
            self.deadlines.remove(&entry);
        }
        taken
    }

    /// Removes and returns all deliveries in tag order.
    pub fn take_all(&mut self) -> Vec<UnackedDelivery> {
        self.by_consumers = 0;
        self.deadlines.clear();
        std::mem::take(&mut self.held).into_values().collect()
    }

    /// Iterates over the unacknowledged deliveries in tag order.
    pub fn iter(&self) -> impl Iterator<Item = &UnackedDelivery> {
        self.held.values()
    }
}
