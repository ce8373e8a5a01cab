//! Delivered messages and the methods that acknowledge, nack or reject them.

use std::borrow::Borrow;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dwell_proto::v1;
use futures::future::join_all;
use opentelemetry::trace::SpanContext;

use super::leases::delivery_lease;
use super::state::{ConsumerState, size_of};
use crate::consumer::settlement::{Settlement, UnarySettler};
use crate::types::error::Error;
use crate::types::failure_report::FailureReport;
use crate::types::message::milliseconds;
use crate::types::trace;

/// A message leased to this client.
///
/// The lease lasts until it times out or the delivery is *settled*: acknowledged, nacked, requeued or rejected.
///
/// # Dropping
///
/// If an unsettled delivery from a [`Consumer`](crate::Consumer) is dropped, for example during a panic, the effect is
/// the same as calling [`Delivery::nack`] with `None`. This counts as a delivery attempt, and a later recall reports
/// `revoked`, because a cancelled task can leave its work running. If the consumer has already terminated, no nack is
/// sent, and the message is requeued along with the consumer's other leased messages.
///
/// A dropped delivery from [`Client::receive`](crate::Client::receive) stays leased until the lease times out.
#[derive(Debug)]
#[non_exhaustive]
pub struct Delivery {
    /// The handle that identifies the message.
    pub handle: v1::Handle,
    /// The lease token.
    pub token: u64,
    /// The message as it was published.
    pub message: v1::Message,
    /// The approximate size of the message in bytes, if its content was omitted from this delivery. Otherwise, 0.
    ///
    /// Content is omitted only if [`message_bytes_max`](crate::ClientOptions::message_bytes_max) or
    /// [`memory`](crate::ConsumeOptions::memory) is set. Use [`Client::get_message`](crate::Client::get_message) to
    /// fetch the content, routing information and dead-letter history.
    pub omitted_bytes: u64,
    /// The number of this delivery attempt, starting at 1.
    pub attempt: u32,
    /// The number of times that the message was requeued because its consumer closed or detached cleanly. These
    /// requeues do not count as delivery attempts.
    pub requeued_count: u32,
    /// The time at which the publish was committed, in milliseconds since the Unix epoch. It is taken from the leader's
    /// clock.
    pub published_at_ms: i64,
    /// The time when the message became ready, in milliseconds since the Unix epoch. For a delayed message, this is its
    /// due time.
    pub due_at_ms: i64,
    /// The time at which the lease expires unless it is extended, in milliseconds since the Unix epoch. Zero means that
    /// the lease lasts as long as the consumer's stream.
    pub lease_deadline_ms: i64,
    /// The exchange that the message was published to. Empty for the default exchange.
    pub exchange: String,
    /// The routing key that the message was published with. For the default exchange, this is the queue name.
    pub routing_key: String,
    /// The message's ordering group, or empty if it has none.
    pub group: String,
    /// The message's dead-letter history, newest first.
    pub deaths: Vec<v1::Death>,
    /// The time at which this client received the message, according to the local clock.
    pub received_at: SystemTime,
    lease: HeldLease,
}

#[derive(Debug)]
enum HeldLease {
    /// A lease held by a streaming consumer. Acks and nacks use the consumer's stream, and fall back to unary RPCs
    /// after the consumer terminates.
    Consumed { link: Arc<ConsumerState>, lease: v1::Lease },
    /// A lease obtained with `Client::receive`. Acks and nacks use unary RPCs.
    Received { settler: UnarySettler, lease: v1::Lease },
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
        let lease = delivery_lease(&delivery);
        Delivery::new(delivery, SystemTime::now(), HeldLease::Received { settler, lease })
    }

    pub(crate) fn consumed(delivery: v1::Delivery, received_at: SystemTime, link: Arc<ConsumerState>) -> Delivery {
        let lease = delivery_lease(&delivery);
        Delivery::new(delivery, received_at, HeldLease::Consumed { link, lease })
    }

    fn new(delivery: v1::Delivery, received_at: SystemTime, lease: HeldLease) -> Delivery {
        Delivery {
            handle: delivery.handle.unwrap_or_default(),
            token: delivery.token,
            message: delivery.message.unwrap_or_default(),
            omitted_bytes: delivery.omitted_bytes,
            attempt: delivery.attempt,
            requeued_count: delivery.requeued_count,
            published_at_ms: delivery.published_at_ms,
            due_at_ms: delivery.due_at_ms,
            lease_deadline_ms: delivery.lease_deadline_ms,
            exchange: delivery.exchange,
            routing_key: delivery.routing_key,
            group: delivery.group,
            deaths: delivery.deaths,
            received_at,
            lease,
        }
    }

    /// Returns the approximate size of the message in bytes, including its headers and dead-letter history. The size is
    /// available even if the server omitted the message's contents from this delivery.
    pub fn message_bytes(&self) -> usize {
        self.omitted_bytes as usize + size_of(&self.message, &self.deaths)
    }

    /// Returns the context of the span in which the message was published.
    ///
    /// Use it as a link or as the parent of the consumer's span. Returns `None` if the W3C trace context headers are
    /// missing or malformed.
    ///
    /// # Examples
    ///
    /// ```
    /// # fn process(delivery: &dwell_client::Delivery, tracer: &impl opentelemetry::trace::Tracer) {
    /// use opentelemetry::trace::{Link, SpanKind};
    ///
    /// let origin = delivery.span_context().into_iter().map(Link::with_context).collect();
    /// let span = tracer.span_builder("process").with_kind(SpanKind::Consumer).with_links(origin).start(tracer);
    /// # }
    /// ```
    pub fn span_context(&self) -> Option<SpanContext> {
        trace::span_context(&self.message.headers)
    }

    /// Returns `true` if the consumer has lost the lease, so that the handler should stop.
    ///
    /// This happens if the lease is [revoked](crate::Target::revoke), the work timeout or the session expires, the
    /// queue is deleted, or the consumer is closed or displaced. The notice arrives on the consumer's stream, so a
    /// delivery from [`Client::receive`](crate::Client::receive) or from a dropped consumer is never cancelled.
    pub fn is_cancelled(&self) -> bool {
        matches!(&self.lease, HeldLease::Consumed { link, lease } if link.is_cancelled(lease))
    }

    /// Waits until [`Delivery::is_cancelled`] is `true`. This method is cancel safe.
    ///
    /// # Examples
    ///
    /// ```
    /// # async fn transcode(_: &[u8]) {}
    /// # async fn handle(delivery: dwell_client::Delivery) -> Result<(), dwell_client::Error> {
    /// tokio::select! {
    ///     () = transcode(&delivery.message.body) => delivery.ack().await?,
    ///     () = delivery.cancelled() => println!("cancelled"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn cancelled(&self) {
        match &self.lease {
            HeldLease::Consumed { link, lease } => link.cancelled(lease).await,
            HeldLease::Received { .. } => std::future::pending().await,
        }
    }

    /// Acknowledges the message, permanently removing it from the queue.
    ///
    /// # Errors
    ///
    /// - [`Error::LeaseLost`] if the lease is no longer held.
    /// - [`Error::Unknown`] if the response was lost and the retry found no lease. Either the acknowledgement
    ///   succeeded, or the lease timed out and the message may be redelivered.
    /// - [`Error::Timeout`] if no response arrived within the retry deadline.
    pub async fn ack(&self) -> Result<(), Error> {
        self.settle(Settlement::Ack).await
    }

    /// Returns the message to the queue for redelivery after `delay`.
    ///
    /// With a zero delay, the message immediately returns to its original position in the queue. `None` applies the
    /// queue's backoff, if any. A message that has no attempts left is dead-lettered instead.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Delivery::ack`].
    pub async fn nack(&self, delay: Option<Duration>) -> Result<(), Error> {
        self.settle(Settlement::Nack { delay_ms: delay.map(milliseconds), report: None }).await
    }

    /// Reports a failed attempt, and retries the message after a backoff.
    ///
    /// Unlike [`Delivery::nack`], this never retries in a tight loop. If the queue has no backoff, the delay starts at
    /// one second and doubles with each attempt, up to a minute.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Delivery::ack`].
    pub async fn retry(&self, error: impl Into<FailureReport>) -> Result<(), Error> {
        self.retry_after(Duration::ZERO, error).await
    }

    /// Reports a failed attempt like [`Delivery::retry`], but waits for `delay_min` (at most ten years) if that is
    /// longer than the backoff.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Delivery::ack`].
    pub async fn retry_after(&self, delay_min: Duration, error: impl Into<FailureReport>) -> Result<(), Error> {
        self.settle(Settlement::Retry { delay_min_ms: milliseconds(delay_min), report: Arc::new(error.into()) }).await
    }

    /// Nacks the message with an error, which appears in its [history](crate::Client::history). If this was the last
    /// allowed delivery attempt, the error is also recorded on the dead-lettered message.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Delivery::ack`].
    pub async fn nack_with_error(&self, delay: Option<Duration>, error: impl Into<FailureReport>) -> Result<(), Error> {
        self.settle(Settlement::Nack { delay_ms: delay.map(milliseconds), report: Some(Arc::new(error.into())) }).await
    }

    /// Immediately requeues the message at its original position, without incrementing its
    /// [`attempt`](Delivery::attempt).
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Delivery::ack`].
    pub async fn requeue(&self) -> Result<(), Error> {
        self.settle(Settlement::Requeue { delay_ms: None }).await
    }

    /// Postpones the message by `delay` (at most ten years) without counting a delivery attempt.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Delivery::ack`].
    pub async fn snooze(&self, delay: Duration) -> Result<(), Error> {
        self.settle(Settlement::Requeue { delay_ms: Some(milliseconds(delay)) }).await
    }

    /// Like [`Delivery::requeue`], or [`Delivery::snooze`] if `delay` is given, but for work that may still be running.
    /// A later recall of the message reports [`Revoked`](crate::MutationOutcome::Revoked).
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Delivery::ack`].
    pub async fn requeue_running(&self, delay: Option<Duration>) -> Result<(), Error> {
        self.settle(Settlement::Interrupt { delay_ms: delay.map(milliseconds) }).await
    }

    /// Rejects the message. It is dead-lettered, or else handled as [`crate::QueueSettings::failed`] specifies.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Delivery::ack`].
    pub async fn reject(&self) -> Result<(), Error> {
        self.settle(Settlement::Reject { report: None }).await
    }

    /// Rejects the message with an error.
    ///
    /// The error appears in the dead letter's [`deaths`](Delivery::deaths) and its `x-last-death-error` header.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Delivery::ack`].
    pub async fn reject_with_error(&self, error: impl Into<FailureReport>) -> Result<(), Error> {
        self.settle(Settlement::Reject { report: Some(Arc::new(error.into())) }).await
    }

    /// Sets the lease to expire `lease_timeout` from now. The timeout can be at most 24 hours. If it is zero, the
    /// queue's lease timeout is used.
    ///
    /// # Errors
    ///
    /// - [`Error::LeaseLost`] if the lease is no longer held.
    /// - [`Error::Timeout`] if no response arrived within the retry deadline.
    pub async fn extend(&self, lease_timeout: Duration) -> Result<(), Error> {
        self.settle(Settlement::Extend { lease_timeout_ms: milliseconds(lease_timeout) }).await
    }

    /// Acknowledges several deliveries, using one request per consumer.
    ///
    /// # Errors
    ///
    /// Returns the first error; see [`Delivery::ack`]. The other deliveries are still acknowledged.
    pub async fn ack_all(deliveries: &[impl Borrow<Delivery>]) -> Result<(), Error> {
        Delivery::settle_all(deliveries, Settlement::Ack).await
    }

    /// Like [`Delivery::nack`], but nacks several deliveries with one request per consumer.
    ///
    /// The messages keep their relative order, even if other consumers are waiting.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Delivery::ack_all`].
    pub async fn nack_all(deliveries: &[impl Borrow<Delivery>], delay: Option<Duration>) -> Result<(), Error> {
        Delivery::settle_all(deliveries, Settlement::Nack { delay_ms: delay.map(milliseconds), report: None }).await
    }

    /// Like [`Delivery::nack_all`], but on behalf of handlers that may still be running, so that a later recall reports
    /// `revoked`. `unsettled` is the number of deliveries that were lost together, including these. If there are
    /// several, each message makes its last attempt in isolation.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Delivery::ack_all`].
    pub async fn abandon_all(
        deliveries: &[impl Borrow<Delivery>],
        delay: Option<Duration>,
        unsettled: usize,
    ) -> Result<(), Error> {
        let count = u32::try_from(unsettled.max(deliveries.len())).unwrap_or(u32::MAX);
        Delivery::settle_all(deliveries, Settlement::Abandon { delay_ms: delay.map(milliseconds), count }).await
    }

    /// Like [`Delivery::requeue`], but for multiple deliveries. If `delay` is given, the messages become ready after
    /// that delay.
    pub async fn requeue_all(deliveries: &[impl Borrow<Delivery>], delay: Option<Duration>) -> Result<(), Error> {
        Delivery::settle_all(deliveries, Settlement::Requeue { delay_ms: delay.map(milliseconds) }).await
    }

    /// Like [`Delivery::requeue_running`], but for multiple deliveries.
    pub async fn requeue_running_all(
        deliveries: &[impl Borrow<Delivery>],
        delay: Option<Duration>,
    ) -> Result<(), Error> {
        Delivery::settle_all(deliveries, Settlement::Interrupt { delay_ms: delay.map(milliseconds) }).await
    }

    /// Like [`Delivery::reject`], but rejects several deliveries at once. The messages are dead-lettered in order.
    pub async fn reject_all(deliveries: &[impl Borrow<Delivery>]) -> Result<(), Error> {
        Delivery::settle_all(deliveries, Settlement::Reject { report: None }).await
    }

    /// Like [`Delivery::extend`], but extends several leases at once.
    pub async fn extend_all(deliveries: &[&Delivery], lease_timeout: Duration) -> Result<(), Error> {
        Delivery::settle_all(deliveries, Settlement::Extend { lease_timeout_ms: milliseconds(lease_timeout) }).await
    }

    async fn settle_all(deliveries: &[impl Borrow<Delivery>], settlement: Settlement) -> Result<(), Error> {
        let mut by_consumer: Vec<(&Arc<ConsumerState>, Vec<v1::Lease>)> = Vec::new();
        let mut received: Vec<(&UnarySettler, Vec<v1::Lease>)> = Vec::new();
        for delivery in deliveries {
            let delivery: &Delivery = delivery.borrow();
            match &delivery.lease {
                HeldLease::Received { settler, lease } => {
                    match received.iter_mut().find(|(of, _)| of.can_batch_with(settler)) {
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

    /// Returns the lease that identifies this delivery in ack, nack and reject requests.
    pub(crate) fn lease(&self) -> v1::Lease {
        v1::Lease { sequence: self.handle.sequence, token: self.token }
    }

    /// Returns the consumer that received this delivery. A transaction that acknowledges the delivery must notify that
    /// consumer.
    pub(crate) fn link(&self) -> Option<Arc<ConsumerState>> {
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
