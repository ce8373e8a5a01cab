//! Publisher confirms.

use std::collections::VecDeque;

use dwell_client::{Confirm, Error, PublishMessage};

use crate::codec::Reply;
use crate::connection::Content;
use crate::io::outbox::Outbox;

/// The capacity that an empty [`PendingPublishes`] keeps, so that idle channels use little memory.
const IDLE_CAPACITY: usize = 16;

/// The publishes that the cluster has not confirmed or rejected yet, oldest first.
#[derive(Debug, Default)]
pub struct PendingPublishes(VecDeque<(PublishInfo, Option<Confirm>)>);

/// The data needed to send a publisher confirm or `basic.return` for a message.
#[derive(Debug)]
pub struct PublishInfo {
    /// The exchange that the message was published to.
    pub exchange: String,
    /// The routing key that the message was published with.
    pub routing_key: String,
    /// Whether the exchange or one of the queues has a valid name. Otherwise, the message is unroutable.
    pub has_valid_destination: bool,
    /// The content to send in `basic.return` if the message is unroutable. Set only for mandatory publishes.
    pub mandatory: Option<Box<Content>>,
    /// The confirm sequence number, or 0 if the channel is not in confirm mode.
    pub number: u64,
    /// The body size in bytes.
    pub bytes: usize,
    /// An unmodified copy of a delayed Celery message. If native delayed delivery fails, this copy is published to
    /// Celery's own delay queues. See [`crate::message::celery_delay`].
    pub celery_fallback: Option<Box<PublishMessage>>,
}

impl PendingPublishes {
    /// Adds a publish. If `confirm` is `None`, the message was never submitted and counts as unroutable.
    pub fn push(&mut self, info: PublishInfo, confirm: Option<Confirm>) {
        self.0.push_back((info, confirm));
    }

    /// Waits for the outcome of the oldest publish. Returns `None` if none is pending. Cancel safe.
    pub async fn next(&mut self) -> Option<(PublishInfo, Result<(), Error>)> {
        let outcome = match &mut self.0.front_mut()?.1 {
            Some(confirm) => confirm.await.map(drop),
            None => Err(Error::Unroutable(Default::default())),
        };
        let (info, _) = self.0.pop_front()?;
        if self.0.is_empty() {
            self.0.shrink_to(IDLE_CAPACITY);
        }
        Some((info, outcome))
    }
}

/// A tracker for a channel's publisher confirms. Consecutive acks are combined into one `basic.ack` with `multiple`
/// set.
#[derive(Debug, Default)]
pub struct Confirms {
    last_number: u64,
    /// The tag and `multiple` flag of the `basic.ack` that has not been written yet.
    waiting: Option<(u64, bool)>,
}

impl Confirms {
    /// Allocates the sequence number for the next publish.
    pub fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Records an ack or nack for a publish. Must be called in sequence number order.
    pub fn add(&mut self, number: u64, is_ack: bool, outbox: &mut Outbox) {
        if is_ack {
            self.waiting = Some((number, self.waiting.is_some()));
        } else {
            self.flush(outbox);
            outbox.write(&Reply::Nack { tag: number, multiple: false });
        }
    }

    /// Writes the pending `basic.ack`.
    pub fn flush(&mut self, outbox: &mut Outbox) {
        if let Some((tag, multiple)) = self.waiting.take() {
            outbox.write(&Reply::Ack { tag, multiple });
        }
    }
}
