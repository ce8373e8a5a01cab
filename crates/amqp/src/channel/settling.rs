//! What a channel's client has said of its messages, on its way to the cluster.

use std::collections::HashMap;
use std::time::Duration;

use dwell_client::{Consumer, Delivery, Error};
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};

use crate::delayed_retry::DelayedRetry;

/// What becomes of a message that a client has had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It is done.
    Ack,
    /// Somebody else is to have it, after so long or at once, and it was no try.
    GiveBack(Option<Duration>),
    /// Somebody else is to try it, after so long or after the queue's backoff.
    Retry(Option<Duration>),
    /// Nobody is.
    Reject,
}

impl Verdict {
    /// Settles them together.
    async fn pass(self, deliveries: Vec<Delivery>) {
        let settled = match self {
            Verdict::Ack => Delivery::ack_all(&deliveries).await,
            Verdict::GiveBack(delay) => Delivery::give_back_all(&deliveries, delay).await,
            Verdict::Retry(delay) => Delivery::nack_all(&deliveries, delay).await,
            Verdict::Reject => Delivery::reject_all(&deliveries).await,
        };
        match settled {
            // Somebody else has a message whose lease is lost, which clients of AMQP are not told.
            Ok(()) | Err(Error::LeaseLost | Error::NotFound(_)) => {}
            Err(error) => tracing::debug!(%error, verdict = ?self, "deliveries of AMQP are not settled"),
        }
    }

    /// What it comes to in a queue where some of those wait that come back.
    fn under(self, retry: DelayedRetry, delivery: &Delivery) -> Verdict {
        match self {
            Verdict::GiveBack(_) => Verdict::GiveBack(Some(retry.wait(delivery.delivery_count))),
            Verdict::Retry(_) if !retry.delays_failures => Verdict::Retry(Some(Duration::ZERO)),
            other => other,
        }
    }
}

/// Settlements, and consumers that are closed, in the order in which they were asked for.
#[derive(Debug, Default)]
pub struct Settling {
    /// Most clients acknowledge each message by itself: what they say in one go is sent together.
    acked: Vec<Delivery>,
    under_way: FuturesUnordered<BoxFuture<'static, ()>>,
    /// Consumers that wait for the ones before them to be closed, and these, with the settlements that came before.
    closing: Vec<Consumer>,
    closed: FuturesUnordered<BoxFuture<'static, ()>>,
}

impl Settling {
    /// Passes a verdict. Acks wait for [`Settling::send_acks`].
    pub fn settle(&mut self, deliveries: impl IntoIterator<Item = Delivery>, verdict: Verdict) {
        if verdict == Verdict::Ack {
            return self.acked.extend(deliveries);
        }
        self.send_acks();
        self.under_way.push(verdict.pass(deliveries.into_iter().collect()).boxed());
    }

    /// The same, of what the client itself has sent back: as the queues of these names say.
    pub fn settle_by_queue(
        &mut self,
        deliveries: impl Iterator<Item = Delivery>,
        verdict: Verdict,
        retries: &HashMap<String, DelayedRetry>,
    ) {
        if retries.is_empty() {
            return self.settle(deliveries, verdict);
        }
        let mut alike: Vec<(Verdict, Vec<Delivery>)> = Vec::new();
        for delivery in deliveries {
            let verdict = retries.get(&delivery.handle.queue).map_or(verdict, |retry| verdict.under(*retry, &delivery));
            match alike.last_mut() {
                Some((last, run)) if *last == verdict => run.push(delivery),
                _ => alike.push((verdict, vec![delivery])),
            }
        }
        alike.into_iter().for_each(|(verdict, run)| self.settle(run, verdict));
    }

    /// Lets the acks so far go on their way.
    pub fn send_acks(&mut self) {
        if !self.acked.is_empty() {
            self.under_way.push(Verdict::Ack.pass(std::mem::take(&mut self.acked)).boxed());
        }
    }

    /// Closes a consumer, which returns all that it holds: after what was said of that before.
    pub fn close(&mut self, consumer: Consumer) {
        self.send_acks();
        self.closing.push(consumer);
    }

    /// Gets on with what is under way, until one is done. None: nothing is. Cancel safe.
    pub async fn next(&mut self) -> Option<()> {
        if !self.closing.is_empty() && self.closed.is_empty() {
            let (before, closing) = (std::mem::take(&mut self.under_way), std::mem::take(&mut self.closing));
            self.closed.push(Box::pin(async move {
                before.collect::<()>().await;
                join_all(closing.into_iter().map(close)).await;
            }));
        }
        tokio::select! {
            Some(()) = self.under_way.next() => Some(()),
            Some(()) = self.closed.next() => Some(()),
            else => None,
        }
    }

    /// Waits until all is done.
    pub async fn finish(&mut self) {
        self.send_acks();
        while let Some(()) = self.next().await {}
    }

    /// Waits for something else, and gets on with all meanwhile: it may wait for the room that acks make.
    pub async fn beside<T>(&mut self, other: impl Future<Output = T>) -> T {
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
    if let Err(error) = consumer.close().await {
        tracing::debug!(%error, "a consumer of AMQP is left to its session timeout");
    }
}
