//! Sends a channel's acks, nacks and rejects to the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use dwell_client::{Consumer, Delivery, Error};
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::oneshot;

use super::source_queue::SourceQueue;
use super::unacked::UnackedDelivery;
use crate::arguments::delayed_retry::RequeueCause;

#[allow(clippy::vec_box, reason = "unboxing the deliveries of a large multiple-ack would double their memory")]
type Deliveries = Vec<Box<Delivery>>;
/// Deliveries that can share a request, by settlement and retry delay.
type Batches = BTreeMap<(Settlement, Option<Duration>), Deliveries>;

/// The outcome of a delivery: acknowledged, requeued or rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Settlement {
    /// Acknowledges the message.
    Ack,
    /// Requeues a message that the client snoozed or never received, without counting a delivery attempt.
    Requeue,
    /// Like `Requeue`, for a message that the client received and may be processing.
    Interrupt,
    /// Requeues the message and counts a delivery attempt.
    Retry(RequeueCause),
    /// Like `Retry`, for one of `unsettled` deliveries that the client left behind and may still be processing.
    #[allow(missing_docs, reason = "the fields are described above")]
    Abandon { cause: RequeueCause, unsettled: usize },
    /// Rejects the message without requeuing it.
    Reject,
}

impl Settlement {
    /// Returns the settlement and retry delay that this outcome means for a delivery from `source`.
    fn resolve(self, source: &SourceQueue) -> (Settlement, Option<Duration>) {
        match self {
            Settlement::Retry(RequeueCause::Nack) if source.snooze.is_some() => (Settlement::Requeue, source.snooze),
            Settlement::Retry(cause) | Settlement::Abandon { cause, .. } if source.retry.restores_position(cause) => {
                (self, Some(Duration::ZERO))
            }
            _ => (self, None),
        }
    }

    /// Acks, requeues or rejects `deliveries` as a batch. If `retry_delay` is `None`, the queue decides when and where
    /// to requeue retried messages. Returns whether the cluster has committed the settlement of all of them.
    async fn send(self, deliveries: Deliveries, retry_delay: Option<Duration>) -> bool {
        let settled = match self {
            Settlement::Ack => Delivery::ack_all(&deliveries).await,
            Settlement::Requeue => Delivery::requeue_all(&deliveries, retry_delay).await,
            Settlement::Interrupt => Delivery::requeue_running_all(&deliveries, retry_delay).await,
            Settlement::Retry(_) => Delivery::nack_all(&deliveries, retry_delay).await,
            Settlement::Abandon { unsettled, .. } => Delivery::abandon_all(&deliveries, retry_delay, unsettled).await,
            Settlement::Reject => Delivery::reject_all(&deliveries).await,
        };
        match &settled {
            // The message of a lost lease is redelivered to another consumer.
            Ok(()) | Err(Error::LeaseLost | Error::NotFound(_)) => {}
            Err(error) => tracing::debug!(%error, settlement = ?self, "failed to settle AMQP deliveries"),
        }
        settled.is_ok()
    }
}

/// A channel's pending requests to ack, requeue or reject deliveries and to close consumers. Settlements of the
/// same kind keep their order within one consumer, and within one queue's `basic.get` deliveries.
#[derive(Debug, Default)]
pub struct Settlements {
    /// The deliveries whose acks are waiting to be sent to the cluster in one batch. Batching helps because most
    /// clients acknowledge one message at a time.
    acked: Deliveries,
    in_flight: FuturesUnordered<BoxFuture<'static, ()>>,
    /// The nacks and rejects of `basic.get` deliveries that wait for `received_in_flight` to finish. They have no stream,
    /// so concurrent requests could overtake each other and reorder the dead letters.
    received: Batches,
    received_in_flight: FuturesUnordered<BoxFuture<'static, ()>>,
    /// The consumers that are waiting to be closed after the current close operation (`closed`) finishes.
    closing: Vec<Consumer>,
    /// The pending operation that closes a batch of consumers. It first waits for their earlier acks, nacks and rejects
    /// to complete.
    closed: FuturesUnordered<BoxFuture<'static, ()>>,
}

impl Settlements {
    /// Queues an ack, nack or reject for `deliveries`. Acks are buffered until [`Settlements::send_acks`] is called.
    pub fn settle(&mut self, deliveries: impl IntoIterator<Item = UnackedDelivery>, settlement: Settlement) {
        if settlement == Settlement::Ack {
            return self.acked.extend(deliveries.into_iter().map(|held| held.delivery));
        }
        let mut consumed = Batches::new();
        for held in deliveries {
            let batches = if held.consumer.is_some() { &mut consumed } else { &mut self.received };
            batches.entry(settlement.resolve(&held.source)).or_default().push(held.delivery);
        }
        for ((settlement, retry_delay), deliveries) in consumed {
            self.submit(deliveries, settlement, retry_delay);
        }
    }

    /// Queues a request of its own for deliveries of one consumer. A `delay` overrides the queue's backoff.
    ///
    /// The receiver tells whether the cluster has committed the settlement of all of them. It may be dropped.
    pub fn settle_and_confirm(
        &mut self,
        deliveries: Vec<UnackedDelivery>,
        settlement: Settlement,
        delay: Option<Duration>,
    ) -> oneshot::Receiver<bool> {
        let (settlement, delay) = match deliveries.first() {
            Some(held) if delay.is_none() => settlement.resolve(&held.source),
            _ => (settlement, delay),
        };
        let sending = settlement.send(deliveries.into_iter().map(|held| held.delivery).collect(), delay);

        let (sender, receiver) = oneshot::channel();
        self.send_acks();
        self.in_flight.push(sending.map(|is_committed| _ = sender.send(is_committed)).boxed());
        receiver
    }

    /// Returns true if [`Self::next`] has nothing to drive.
    pub fn is_idle(&self) -> bool {
        let is_closing = !self.closing.is_empty() || !self.closed.is_empty();
        self.in_flight.is_empty() && self.received.is_empty() && self.received_in_flight.is_empty() && !is_closing
    }

    /// Requeues a delivery that was not sent to the client.
    pub fn requeue_unsent(&mut self, delivery: Delivery) {
        self.submit(vec![Box::new(delivery)], Settlement::Requeue, None);
    }

    fn submit(&mut self, deliveries: Deliveries, settlement: Settlement, retry_delay: Option<Duration>) {
        self.send_acks();
        self.in_flight.push(settlement.send(deliveries, retry_delay).map(drop).boxed());
    }

    /// Submits the buffered acks as one batch.
    pub fn send_acks(&mut self) {
        if !self.acked.is_empty() {
            self.in_flight.push(Settlement::Ack.send(std::mem::take(&mut self.acked), None).map(drop).boxed());
        }
    }

    /// Closes a consumer once its earlier acks, nacks and rejects have completed. The consumer's unacknowledged
    /// messages are requeued.
    pub fn close(&mut self, consumer: Consumer) {
        self.send_acks();
        self.closing.push(consumer);
    }

    /// Drives the pending operations until one completes. Returns `None` if there are none. Cancel safe.
    pub async fn next(&mut self) -> Option<()> {
        if !self.closing.is_empty() && self.closed.is_empty() {
            let before = std::mem::take(&mut self.in_flight);
            let closing = std::mem::take(&mut self.closing);
            self.closed.push(Box::pin(async move {
                before.collect::<()>().await;
                join_all(closing.into_iter().map(close)).await;
            }));
        }
        if self.received_in_flight.is_empty() {
            for ((settlement, retry_delay), deliveries) in std::mem::take(&mut self.received) {
                self.received_in_flight.push(settlement.send(deliveries, retry_delay).map(drop).boxed());
            }
        }
        tokio::select! {
            Some(()) = self.in_flight.next() => Some(()),
            Some(()) = self.received_in_flight.next() => Some(()),
            Some(()) = self.closed.next() => Some(()),
            else => None,
        }
    }

    /// Waits for all pending requests to complete, including acks, nacks, rejects and consumer close requests.
    pub async fn finish(&mut self) {
        self.send_acks();
        while let Some(()) = self.next().await {}
    }

    /// Awaits the future `other` while continuing to poll pending acks, nacks and rejects. This avoids a deadlock if
    /// `other` needs capacity that those requests hold.
    pub async fn drive_while<T>(&mut self, other: impl Future<Output = T>) -> T {
        let meanwhile = async {
            self.finish().await;
            std::future::pending().await
        };
        tokio::select! {
            biased;
            done = other => done,
            never = meanwhile => never,
        }
    }
}

async fn close(consumer: Consumer) {
    if let Err(error) = consumer.close().await
        && !matches!(error, Error::NotFound(_))
    {
        tracing::debug!(%error, "failed to close an AMQP consumer; cleanup is left to its session timeout");
    }
}
