//! Deliveries that are not buffered, because the message is large or memory is short.
//!
//! The gateway then holds only the lease. It fetches the message when there is memory for it and the client is reading.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use dwell_client::{Client, Consistency, Delivery, Error, Handle, StoredMessage};
use dwell_flow::{ALLOWANCE_BYTES, Payload};

use crate::codec::{Delivered, OVERHEAD_BYTES, Reply, write_content};
use crate::delivering;

/// The cluster omits larger messages from deliveries to the gateway. This bounds the decoding buffers of the gateway's streams.
pub const INLINE_BYTES_MAX: u64 = 128 * 1024;
/// The typical size of the method and header frames of a delivery.
const FRAMING_BYTES: usize = 256;
/// The time that the nearest replica has to return a message before the leader is asked.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(3);

/// The method that precedes a message.
#[derive(Debug, Clone)]
pub enum Announcement {
    /// `basic.deliver`, with the consumer tag.
    Deliver(String),
    /// `basic.get-ok`, with the number of messages left in the queue.
    Get(u32),
}

impl Announcement {
    /// Returns the method for a delivery.
    pub fn reply(self, delivered: Delivered) -> Reply {
        match self {
            Announcement::Deliver(consumer) => Reply::Deliver { consumer, delivered },
            Announcement::Get(messages) => Reply::Got { delivered, messages },
        }
    }
}

/// Estimates the size of the frames of a delivery.
pub fn size_of(delivery: &Delivery) -> usize {
    delivery.message_bytes() + FRAMING_BYTES
}

/// The frames of one delivery.
pub struct Frames {
    client: Client,
    handle: Handle,
    announcement: Announcement,
    delivered: Delivered,
    delivery_count: u32,
    ready_at_ms: i64,
    /// A message that is small enough to keep while it waits.
    kept: Option<StoredMessage>,
    channel: u16,
    frame_bytes_max: usize,
}

impl Frames {
    /// Describes the frames of `delivery` on `channel`.
    pub fn new(
        client: Client,
        delivery: &Delivery,
        announcement: Announcement,
        tag: u64,
        (channel, frame_bytes_max): (u16, usize),
    ) -> Frames {
        let kept = (delivery.omitted_bytes == 0 && size_of(delivery) <= ALLOWANCE_BYTES).then(|| StoredMessage {
            message: Some(delivery.message.clone()),
            exchange: delivery.exchange.clone(),
            routing_key: delivery.routing_key.clone(),
            deaths: delivery.deaths.clone(),
            published_at_ms: delivery.published_at_ms,
            ..StoredMessage::default()
        });
        Frames {
            client,
            handle: delivery.handle.clone(),
            announcement,
            delivered: delivering::delivered(delivery, tag),
            delivery_count: delivery.delivery_count,
            ready_at_ms: delivery.ready_at_ms,
            kept,
            channel,
            frame_bytes_max: frame_bytes_max.min(ALLOWANCE_BYTES),
        }
    }

    async fn fetch(&mut self) -> Result<StoredMessage, Error> {
        if let Some(kept) = self.kept.take() {
            return Ok(kept);
        }
        // The content of a message never changes, so any replica that has it can return it.
        let replica = self.client.with_consistency(Consistency::Stale);
        match tokio::time::timeout(REPLICA_TIMEOUT, replica.get_message(&self.handle)).await {
            Ok(Ok(stored)) => Ok(stored),
            _ => self.client.get_message(&self.handle).await,
        }
    }
}

impl Payload for Frames {
    type Error = Error;

    async fn load(&mut self) -> Result<Option<Bytes>, Error> {
        let stored = match self.fetch().await {
            Err(Error::NotFound(_)) => return Ok(None),
            stored => stored?,
        };
        let StoredMessage { message, exchange, routing_key, deaths, published_at_ms, .. } = stored;
        let message = message.unwrap_or_default();
        let history = delivering::History {
            deaths: &deaths,
            routing_key: &routing_key,
            came_back: self.delivery_count,
            was_delayed: self.ready_at_ms > published_at_ms,
        };
        let properties = delivering::properties_with(&message, history);
        let mut frames = BytesMut::new();
        let delivered = Delivered { exchange, routing_key, ..self.delivered };
        self.announcement.clone().reply(delivered).write(&mut frames, self.channel);
        write_content(&mut frames, self.channel, &properties, &message.body, self.frame_bytes_max);
        Ok(Some(frames.freeze()))
    }

    /// Ends chunks at frame boundaries, because heartbeats and other channels may write between them.
    fn chunk_len(rest: &[u8]) -> usize {
        let mut length = 0;
        while let Some(&[_kind, _, _, size @ ..]) = rest[length..].first_chunk::<7>() {
            let end = length + u32::from_be_bytes(size) as usize + OVERHEAD_BYTES;
            if length > 0 && end > ALLOWANCE_BYTES {
                break;
            }
            length = end;
        }
        length
    }
}
