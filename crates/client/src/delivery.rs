//! A message that is leased to this client.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dwell_proto::v1;
use futures::future::join_all;
use opentelemetry::trace::SpanContext;

use crate::consumer::Link;
use crate::error::Error;
use crate::message::milliseconds;
use crate::settle::{Settlement, UnarySettler};
use crate::trace;

/// One message leased to this client, until it is acknowledged or returned, or its lease times out.
///
/// Dropping one of a [`Consumer`](crate::Consumer) unsettled, as a task does that panics, gives it back as [`Delivery::nack`]
/// without a delay does, and counts as a try; unless its consumer has ended, which gives back all that it held. One that
/// [`Client::receive`](crate::Client::receive) brought is left to the timeout of its lease.
#[derive(Debug)]
#[non_exhaustive]
pub struct Delivery {
    /// Names the message.
    pub handle: v1::Handle,
    /// The lease token.
    pub token: u64,
    /// The message as it was published.
    pub message: v1::Message,
    /// The approximate size of the message if it was omitted, otherwise 0. [`Client::get_message`](crate::Client::get_message)
    /// returns an omitted message with its routing and history. Messages are omitted only with
    /// [`message_bytes_max`](crate::ClientOptions::message_bytes_max) or [`memory`](crate::ConsumeOptions::memory).
    pub omitted_bytes: u64,
    /// How often it was delivered before and came back: 0 on the first delivery.
    pub delivery_count: u32,
    /// How often a consumer gave it back in order before, by closing or leaving its stream: that is no try.
    pub given_back_count: u32,
    /// When the publish was committed, in ms since the Unix epoch by the leader's clock.
    pub published_at_ms: i64,
    /// When it became, or should have become, ready: its due time if it was delayed.
    pub ready_at_ms: i64,
    /// When the lease times out, unless extended; 0: not while the consumer's stream lives.
    pub lease_deadline_ms: i64,
    /// The exchange that it was published to; empty: the default one.
    pub exchange: String,
    /// The key that it was published with; with the default exchange, the queue's name.
    pub routing_key: String,
    /// Its ordering group; empty: none.
    pub group: String,
    /// How it came to be a dead letter, the newest first.
    pub deaths: Vec<v1::Death>,
    /// When this client took it from the network, by this machine's clock.
    pub received_at: SystemTime,
    lease: HeldLease,
}

#[derive(Debug)]
enum HeldLease {
    /// Settled over the consumer's stream, or by single calls once that is gone.
    Consumed { link: Arc<Link>, lease: v1::Lease },
    /// Settled by single calls.
    Received { settler: UnarySettler, lease: v1::Lease },
}

/// Returns the encoded size of a message and its deaths.
pub(crate) fn size_of(message: &v1::Message, deaths: &[v1::Death]) -> usize {
    prost::Message::encoded_len(message) + deaths.iter().map(prost::Message::encoded_len).sum::<usize>()
}

impl Drop for HeldLease {
    fn drop(&mut self) {
        if let HeldLease::Consumed { link, lease } = self {
            link.drop_delivery(lease);
        }
    }
}

impl Delivery {
    pub(crate) fn received(delivery: v1::Delivery, settler: UnarySettler) -> Delivery {
        let lease = lease_of(&delivery);
        Delivery::new(delivery, SystemTime::now(), HeldLease::Received { settler, lease })
    }

    pub(crate) fn consumed(delivery: v1::Delivery, received_at: SystemTime, link: Arc<Link>) -> Delivery {
        let lease = lease_of(&delivery);
        Delivery::new(delivery, received_at, HeldLease::Consumed { link, lease })
    }

    fn new(delivery: v1::Delivery, received_at: SystemTime, lease: HeldLease) -> Delivery {
        Delivery {
            handle: delivery.handle.unwrap_or_default(),
            token: delivery.token,
            message: delivery.message.unwrap_or_default(),
            omitted_bytes: delivery.omitted_bytes,
            delivery_count: delivery.delivery_count,
            given_back_count: delivery.given_back_count,
            published_at_ms: delivery.published_at_ms,
            ready_at_ms: delivery.ready_at_ms,
            lease_deadline_ms: delivery.lease_deadline_ms,
            exchange: delivery.exchange,
            routing_key: delivery.routing_key,
            group: delivery.group,
            deaths: delivery.deaths,
            received_at,
            lease,
        }
    }

    /// Returns the approximate size of the message with its headers and deaths, even if it was omitted.
    pub fn message_bytes(&self) -> usize {
        self.omitted_bytes as usize + size_of(&self.message, &self.deaths)
    }

    /// The span that the message was published in, for the consumer's own span to be linked to, or to be a child of. None
    /// if the message carries no trace context (W3C, in its headers), or a malformed one.
    ///
    /// ```
    /// # fn process(delivery: &dwell_client::Delivery, tracer: &impl opentelemetry::trace::Tracer) {
    /// use opentelemetry::trace::{Link, SpanKind};
    ///
    /// let origin = delivery.span_context().into_iter().map(Link::with_context).collect();
    /// let span = tracer.span_builder("process reminders").with_kind(SpanKind::Consumer).with_links(origin).start(tracer);
    /// # }
    /// ```
    pub fn span_context(&self) -> Option<SpanContext> {
        trace::span_context(&self.message.headers)
    }

    /// Acknowledges the message: it is gone, and nobody sees it again.
    ///
    /// Errors: [`Error::LeaseLost`] if the lease was not held any more; [`Error::Unknown`] if the connection
    /// broke before the answer came, and the repetition found the lease gone: then either this
    /// acknowledgement took effect or the lease timed out, and the message may come again; [`Error::Timeout`].
    pub async fn ack(&self) -> Result<(), Error> {
        self.settle(Settlement::Ack).await
    }

    /// Returns the message to the queue, to be tried again: after `delay`; with a delay of zero at once, to its old
    /// position; without one after the queue's backoff, or at once if it has none. Past the queue's delivery limit
    /// it is a dead letter. Errors: as [`Delivery::ack`].
    pub async fn nack(&self, delay: Option<Duration>) -> Result<(), Error> {
        self.settle(Settlement::Nack { delay_ms: delay.map(milliseconds), reason: None }).await
    }

    /// The same, with a reason that the dead letter carries if this was the last try. Errors: as [`Delivery::reject_because`].
    pub async fn nack_because(&self, delay: Option<Duration>, reason: &str) -> Result<(), Error> {
        self.settle(Settlement::Nack { delay_ms: delay.map(milliseconds), reason: Some(reason.into()) }).await
    }

    /// Returns the message to where it stood, at once, as one that was not tried: its
    /// [`delivery_count`](Delivery::delivery_count) stays as it is. Errors: as [`Delivery::ack`]; [`Error::FailedPrecondition`]
    /// while a member of the cluster is too old for it, with the message still leased.
    pub async fn give_back(&self) -> Result<(), Error> {
        self.settle(Settlement::GiveBack { delay_ms: None }).await
    }

    /// Gives the message up: it becomes a dead letter, or is dropped if its queue has nowhere to send them.
    /// Errors: as [`Delivery::ack`].
    pub async fn reject(&self) -> Result<(), Error> {
        self.reject_because("").await
    }

    /// The same, with a reason of at most 255 bytes for whoever looks at the dead letter: it is in its
    /// [`deaths`](Delivery::deaths) and in its header `x-last-death-explanation`. Errors: as [`Delivery::ack`];
    /// [`Error::InvalidArgument`] if the reason is too long, with the message still leased.
    pub async fn reject_because(&self, reason: &str) -> Result<(), Error> {
        self.settle(Settlement::Reject { reason: reason.into() }).await
    }

    /// Moves the end of the lease to `lease_timeout` from now; zero means the queue's lease timeout. At most
    /// 24 h. Errors: [`Error::LeaseLost`]; [`Error::Timeout`].
    pub async fn extend(&self, lease_timeout: Duration) -> Result<(), Error> {
        self.settle(Settlement::Extend { lease_timeout_ms: milliseconds(lease_timeout) }).await
    }

    /// Acknowledges several, those of one consumer in one request. Errors: as [`Delivery::ack`], of the first one that fails; the others
    /// are acknowledged.
    pub async fn ack_all(deliveries: &[Delivery]) -> Result<(), Error> {
        Delivery::settle_all(deliveries, Settlement::Ack).await
    }

    /// Returns several as [`Delivery::nack`] does, those of one consumer in one request: they keep their order, also where others wait
    /// for them. Errors: as [`Delivery::ack_all`].
    pub async fn nack_all(deliveries: &[Delivery], delay: Option<Duration>) -> Result<(), Error> {
        Delivery::settle_all(deliveries, Settlement::Nack { delay_ms: delay.map(milliseconds), reason: None }).await
    }

    /// The same as [`Delivery::give_back`] does; with a delay, they are ready again after that.
    pub async fn give_back_all(deliveries: &[Delivery], delay: Option<Duration>) -> Result<(), Error> {
        Delivery::settle_all(deliveries, Settlement::GiveBack { delay_ms: delay.map(milliseconds) }).await
    }

    /// The same as [`Delivery::reject`] does: they become dead letters in their order.
    pub async fn reject_all(deliveries: &[Delivery]) -> Result<(), Error> {
        Delivery::settle_all(deliveries, Settlement::Reject { reason: "".into() }).await
    }

    async fn settle_all(deliveries: &[Delivery], settlement: Settlement) -> Result<(), Error> {
        let mut by_consumer: Vec<(&Arc<Link>, Vec<v1::Lease>)> = Vec::new();
        let mut received: Vec<(&UnarySettler, Vec<v1::Lease>)> = Vec::new();
        for delivery in deliveries {
            match &delivery.lease {
                HeldLease::Received { settler, lease } => {
                    match received.iter_mut().find(|(of, _)| of.is_like(settler)) {
                        Some((_, leases)) => leases.push(*lease),
                        None => received.push((settler, vec![*lease])),
                    }
                }
                HeldLease::Consumed { link, lease } => {
                    match by_consumer.iter_mut().find(|(of, _)| Arc::ptr_eq(of, link)) {
                        Some((_, leases)) => leases.push(*lease),
                        None => by_consumer.push((link, vec![*lease])),
                    }
                }
            }
        }
        let consumed = by_consumer.into_iter().map(|(link, leases)| link.settle_all(leases, settlement.clone()));
        let received = received.iter().map(|(settler, leases)| settler.settle_all(leases, &settlement));
        let (consumed, received) = futures::join!(join_all(consumed), join_all(received));
        consumed.into_iter().chain(received).collect()
    }

    /// What to settle it with.
    pub(crate) fn lease(&self) -> v1::Lease {
        v1::Lease { sequence: self.handle.sequence, token: self.token }
    }

    /// The consumer that is to forget the lease when it is settled by other means.
    pub(crate) fn link(&self) -> Option<Arc<Link>> {
        match &self.lease {
            HeldLease::Consumed { link, .. } => Some(link.clone()),
            HeldLease::Received { .. } => None,
        }
    }

    async fn settle(&self, settlement: Settlement) -> Result<(), Error> {
        match &self.lease {
            HeldLease::Consumed { link, lease } => link.settle(*lease, settlement).await,
            HeldLease::Received { settler, lease } => Box::pin(settler.settle(&[*lease], &settlement, false)).await,
        }
    }
}

/// The lease that a delivery brings.
pub(crate) fn lease_of(delivery: &v1::Delivery) -> v1::Lease {
    let sequence = delivery.handle.as_ref().map_or(0, |handle| handle.sequence);
    v1::Lease { sequence, token: delivery.token }
}
