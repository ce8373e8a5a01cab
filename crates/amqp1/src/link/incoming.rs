//! A link on which the client sends: its credit, and the reassembly of its messages.

use bytes::Bytes;
use dwell_amqp::Code;
use dwell_amqp::common::{BODY_TIMEOUT, Bodies, SMALL_BODY_BYTES};
use tokio::time::Instant;

use crate::address::Address;
use crate::codec::performative::{Flow, State, Transfer};
use crate::context::Context;
use crate::error::Error;
use crate::message::inbound::METADATA_BYTES_MAX;
use crate::requests::{LinkId, Origin};
use crate::window::LinkFlow;

/// The credit of a publisher. It is renewed when half of it is used, unless the connection's publishes are waiting.
const CREDIT: u32 = 512;

const BLOCKED: &str = "publishing is blocked, and this message would hold up the connection's settlements; send it \
                       again later, or publish on a connection of its own";

/// The destination of a link's messages.
#[derive(Debug, Clone)]
pub enum Destination {
    Fixed(Address),
    /// Each message names its destination.
    Anonymous,
    /// The management node. Replies go to the outgoing link with this name.
    Management(String),
}

/// A message whose last frame has arrived.
#[derive(Debug)]
pub struct Arrival {
    pub origin: Origin,
    /// The encoded message, which holds the reservation of its memory, or the reason that it was discarded.
    pub message: Result<Bytes, Error>,
}

/// A message whose frames are arriving.
#[derive(Debug)]
struct Partial {
    origin: Origin,
    received: Result<Vec<u8>, Error>,
    /// The time by which the next frame must arrive.
    deadline: Instant,
}

#[derive(Debug)]
pub struct Incoming {
    pub id: LinkId,
    pub destination: Destination,
    /// The queue that exists for as long as this link.
    pub temporary_queue: Option<String>,
    delivery_count: u32,
    credit: u32,
    /// The number of messages that have arrived and have no outcome yet.
    unanswered: usize,
    message_bytes_max: usize,
    partial: Option<Partial>,
}

impl Incoming {
    pub fn new(id: LinkId, destination: Destination, delivery_count: u32, context: &Context) -> Incoming {
        let message_bytes_max = match destination {
            Destination::Management(_) => METADATA_BYTES_MAX,
            _ => context.body_bytes_max() + METADATA_BYTES_MAX,
        };
        Incoming {
            id,
            destination,
            temporary_queue: None,
            delivery_count,
            credit: 0,
            unanswered: 0,
            message_bytes_max,
            partial: None,
        }
    }

    pub fn message_bytes_max(&self) -> usize {
        self.message_bytes_max
    }

    pub fn state(&self) -> LinkFlow {
        LinkFlow { handle: self.id.handle, delivery_count: self.delivery_count, credit: self.credit, drain: false }
    }

    /// Returns the size of the buffer for an incomplete message.
    pub fn partial_bytes(&self) -> usize {
        self.partial.as_ref().and_then(|partial| partial.received.as_ref().ok()).map_or(0, Vec::capacity)
    }

    /// Returns the time by which the next frame of an incomplete message must arrive.
    pub fn deadline(&self) -> Option<Instant> {
        self.partial.as_ref().map(|partial| partial.deadline)
    }

    /// Gives the client a full timeout for the next frame, after the gateway has not been reading.
    pub fn restart_timeout(&mut self) {
        self.partial.iter_mut().for_each(|partial| partial.deadline = Instant::now() + BODY_TIMEOUT);
    }

    /// Follows a sender that has skipped deliveries, and so used their credit.
    pub fn update(&mut self, flow: &Flow) {
        let skipped = flow.delivery_count.map_or(0, |count| count.wrapping_sub(self.delivery_count));
        if skipped <= self.credit {
            self.credit -= skipped;
            self.delivery_count = self.delivery_count.wrapping_add(skipped);
        }
    }

    /// Renews the credit if it is low. Returns whether it did.
    pub fn renew_credit(&mut self, is_blocked: bool) -> bool {
        let renewed = match self.destination {
            // One request at a time keeps them in order.
            Destination::Management(_) => (self.credit == 0 && self.unanswered == 0).then_some(1),
            _ => (self.credit <= CREDIT / 2 && !is_blocked).then_some(CREDIT),
        };
        renewed.inspect(|credit| self.credit = *credit).is_some()
    }

    pub fn count_answer(&mut self) {
        self.unanswered = self.unanswered.saturating_sub(1);
    }

    /// Returns the memory to reserve for the message before [`Self::receive`] takes `transfer`, unless it has enough.
    pub fn bytes_to_reserve(&self, transfer: &Transfer<'_>) -> Option<usize> {
        match self.partial.as_ref().map(|partial| &partial.received) {
            // The limits on waiting requests bound the memory for small messages.
            None if !transfer.more && transfer.payload.len() <= SMALL_BODY_BYTES => None,
            None => self.grown_capacity(&Vec::new(), transfer),
            Some(Ok(buffer)) => self.grown_capacity(buffer, transfer),
            Some(Err(_)) => None,
        }
    }

    /// Takes a transfer frame. Unless it `is_admitted`, its message is discarded.
    ///
    /// # Errors
    ///
    /// Fails if the frame starts a delivery without credit or without an ID.
    pub fn receive(
        &mut self,
        transfer: &Transfer<'_>,
        is_admitted: bool,
        bodies: &mut Bodies<LinkId>,
    ) -> Result<Option<Arrival>, Error> {
        let Partial { mut origin, mut received, .. } = match self.partial.take() {
            Some(partial) => partial,
            None => self.start(transfer)?,
        };
        origin.delivery_id.take_if(|_| transfer.settled);

        if let Ok(buffer) = &mut received {
            if buffer.len() + transfer.payload.len() > self.message_bytes_max {
                received = Err(self.too_large());
            } else if !is_admitted {
                received = Err(Error::new(Code::ResourceError, BLOCKED));
            } else {
                // Even a whole message is copied, because a slice would keep the read buffer allocated.
                buffer.reserve_exact(self.grown_capacity(buffer, transfer).map_or(0, |bytes| bytes - buffer.len()));
                buffer.extend_from_slice(transfer.payload);
            }
        }

        if transfer.aborted || received.is_err() {
            bodies.retain(|link| link != self.id);
        }
        if transfer.aborted {
            return Ok(None);
        }
        if transfer.more {
            self.partial = Some(Partial { origin, received, deadline: Instant::now() + BODY_TIMEOUT });
            return Ok(None);
        }
        Ok(Some(self.arrive(origin, received.map(Bytes::from), bodies)))
    }

    fn start(&mut self, transfer: &Transfer<'_>) -> Result<Partial, Error> {
        let delivery_id = transfer.delivery_id.ok_or_else(|| Error::invalid("a delivery has no delivery-id"))?;
        if self.credit == 0 {
            let error = Error::new(Code::ResourceError, "a message was sent without link credit");
            return Err(error.with_condition("amqp:link:transfer-limit-exceeded"));
        }
        self.credit -= 1;
        self.delivery_count = self.delivery_count.wrapping_add(1);

        let received = match (transfer.state, transfer.message_format) {
            (State::Transactional, _) => Err(Error::transaction()),
            (_, 0) => Ok(Vec::new()),
            _ => Err(Error::unsupported("batches and other message formats", "send each message by itself")),
        };
        let origin = Origin { link: self.id, delivery_id: Some(delivery_id) };
        Ok(Partial { origin, received, deadline: Instant::now() })
    }

    /// Returns the capacity that `buffer` must grow to for `transfer`. A message does not announce its size, so the
    /// capacity doubles.
    fn grown_capacity(&self, buffer: &Vec<u8>, transfer: &Transfer<'_>) -> Option<usize> {
        let bytes = buffer.len() + transfer.payload.len();
        let must_grow = bytes > buffer.capacity() && bytes <= self.message_bytes_max;
        must_grow.then(|| bytes.max(2 * buffer.capacity()).min(self.message_bytes_max))
    }

    fn arrive(&mut self, origin: Origin, mut message: Result<Bytes, Error>, bodies: &mut Bodies<LinkId>) -> Arrival {
        if let Ok(message) = &mut message
            && !bodies.is_empty()
        {
            bodies.complete(self.id, message);
        }
        self.unanswered += 1;
        Arrival { origin, message }
    }

    fn too_large(&self) -> Error {
        Error::too_large(format!("a message must be at most {} bytes, with its properties", self.message_bytes_max))
    }
}
