//! Transfers: deliveries that bypass the output buffer because the message is large or memory is low.
//!
//! While a transfer is pending, the gateway holds the message's lease but not its content. The content is fetched when
//! memory becomes available and the client is ready to receive it.

use bytes::{Bytes, BytesMut};
use dwell_client::{Client, Delivery, Error, StoredMessage};
use dwell_pools::{ALLOWANCE_BYTES, Payload};

use crate::codec::{Delivered, OVERHEAD_BYTES, Reply, write_content};
use crate::delivery::deferred::DeferredMessage;
use crate::message::outbound;

/// The typical size of the method and header frames of a delivery.
const FRAMING_BYTES: usize = 256;

/// The AMQP method that is sent before the content of a delivered message.
#[derive(Debug, Clone)]
pub enum DeliveryMethod {
    /// `basic.deliver`, with the consumer tag.
    Deliver(String),
    /// `basic.get-ok`, with the number of messages left in the queue.
    Get(u32),
}

impl DeliveryMethod {
    /// Builds the `basic.deliver` or `basic.get-ok` method for a delivery.
    pub fn reply(self, delivered: Delivered) -> Reply {
        match self {
            DeliveryMethod::Deliver(consumer) => Reply::Deliver { consumer, delivered },
            DeliveryMethod::Get(messages) => Reply::Got { delivered, messages },
        }
    }
}

/// Estimates the encoded size of a delivery, in bytes.
pub fn size_of(delivery: &Delivery) -> usize {
    delivery.message_bytes() + FRAMING_BYTES
}

/// The frames of one delivery.
pub struct Frames {
    message: DeferredMessage,
    announcement: DeliveryMethod,
    delivered: Delivered,
    /// The `x-delivery-count` header, if any.
    delivery_count: Option<u32>,
    due_at_ms: i64,
    channel: u16,
    frame_bytes_max: usize,
}

impl Frames {
    /// Prepares `delivery` to be sent on `channel`. The frames are encoded later.
    pub fn new(
        client: Client,
        delivery: &Delivery,
        delivery_count: Option<u32>,
        announcement: DeliveryMethod,
        tag: u64,
        (channel, frame_bytes_max): (u16, usize),
    ) -> Frames {
        Frames {
            message: DeferredMessage::new(client, delivery),
            announcement,
            delivered: outbound::delivered(delivery, tag),
            delivery_count,
            due_at_ms: delivery.due_at_ms,
            channel,
            frame_bytes_max: frame_bytes_max.min(ALLOWANCE_BYTES),
        }
    }
}

impl Payload for Frames {
    type Error = Error;

    async fn load(&mut self) -> Result<Option<Bytes>, Error> {
        let Some(stored) = self.message.load().await? else { return Ok(None) };
        let StoredMessage { message, exchange, routing_key, deaths, published_at_ms, .. } = stored;
        let message = message.unwrap_or_default();
        let history = outbound::History {
            deaths: &deaths,
            delivery_count: self.delivery_count,
            delayed_ms: self.due_at_ms - published_at_ms,
        };
        let properties = outbound::properties_with(&message, history);
        let mut frames = BytesMut::new();
        let delivered = Delivered { exchange, routing_key, ..self.delivered };
        self.announcement.clone().reply(delivered).write(&mut frames, self.channel);
        write_content(&mut frames, self.channel, &properties, &message.body, self.frame_bytes_max);
        Ok(Some(frames.freeze()))
    }

    /// Returns the length of the next chunk to write. A chunk must end at a frame boundary, because heartbeats and
    /// frames from other channels may be sent between chunks.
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
