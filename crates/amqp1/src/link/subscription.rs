//! The consumer behind an outgoing link, and the meaning of the client's outcomes.
//!
//! Link credit counts messages, whereas a consumer's credit limits those that are unsettled. The consumer's credit is
//! therefore the unsettled messages plus the link's, and it is lowered *before* a settlement reaches the cluster.
//! Otherwise, the cluster would replace each settled message with one that the client has no credit for.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use dwell_amqp::Code;
use dwell_amqp::common::{
    ConsumerArguments, CreditWindow, RequeueCause, Settlement, Settlements, SourceQueue, UNLIMITED, UnackedDelivery,
    consumer_options, queue_error,
};
use dwell_client::{Client, Consumer, Delivery, Error as ClientError, Queue};
use futures::future::{BoxFuture, ready};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::oneshot;
use tokio::time::{Sleep, sleep};

use crate::codec::descriptor;
use crate::codec::performative::State;
use crate::context::Context;
use crate::error::Error;
use crate::message::inbound::{RETRY_DELAY_MAX, retry_delay};
use crate::output::Output;
use crate::window::{Window, delivery_id};

/// The time for which a release waits for a `detach`. A client sends the two together.
const GRACE_PERIOD: Duration = Duration::from_millis(100);
const RELEASED: Settlement = Settlement::Retry(RequeueCause::Nack);
const FAILED: Settlement = Settlement::Retry(RequeueCause::Reject);

/// The way in which a link ends.
#[derive(Debug, Clone, Copy)]
pub enum Departure {
    /// The client or the node chose to end it. Its unsettled messages use no attempt.
    Orderly,
    /// Its connection was lost or failed, with this many unsettled messages. Any of them may be the cause.
    Abrupt { unsettled: usize },
}

/// The evidence for a consumer that is closing. JMS stops its link and releases what it has prefetched, but does not
/// detach until the application has acknowledged the rest. A consumer that polls with drains starts in the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Closing {
    Possible,
    /// Releases have been excused from using an attempt.
    Assumed,
    /// The link has asked for messages again after that, so its releases are failures.
    Disproved,
    /// The gateway has detached the link, so nothing that is left on it is to blame.
    Certain,
}

/// The outcome with which the gateway settles a delivery for a receiver that settles second.
#[derive(Debug)]
pub struct Confirmation {
    pub tag: u64,
    /// The descriptor of the outcome.
    pub outcome: u64,
}

#[derive(Debug)]
pub struct Subscription {
    consumer: Consumer,
    pub source: Arc<SourceQueue>,
    window: CreditWindow,
    settlements: Settlements,
    /// Whether the client has withdrawn the link's credit, as it does before it detaches.
    is_stopped: bool,
    closing: Closing,
    /// The released messages that may never have reached a handler. Clients release their prefetched messages when they
    /// close a consumer, and only the `detach` that follows tells those from failures.
    released: Vec<UnackedDelivery>,
    grace_period: Option<Pin<Box<Sleep>>>,
    confirmations: FuturesUnordered<BoxFuture<'static, Confirmation>>,
}

impl Confirmation {
    pub fn write(self, window: &Window, output: &mut Output) {
        let id = delivery_id(self.tag);
        window.write_disposition(output, false, (id, id), |state| _ = state.descriptor(self.outcome).list(|_| {}));
    }
}

impl Subscription {
    /// Attaches a consumer without credit to a queue that `client` reaches.
    pub async fn open(
        context: &Context,
        (queue, client): (Queue, Client),
        name: &str,
        priority: i32,
    ) -> Result<Subscription, Error> {
        let source = Arc::new(SourceQueue::new(&queue, ConsumerArguments::default()));
        let (namespace, user) = context.owner();
        let budget = &context.peer.shared.consumer_budget;
        let burst = source.drops_backlog.then(|| budget.burst_credit(namespace, user, UNLIMITED)).flatten();

        let window = CreditWindow::new(UNLIMITED, 0, burst);
        let options = consumer_options(name, &window, false, context.flow()).priority(priority);
        let consumer = client.consume(&queue.name, options).await.map_err(|error| queue_error(&queue.name, error))?;
        Ok(Subscription {
            consumer,
            source,
            window,
            settlements: Settlements::default(),
            is_stopped: false,
            closing: Closing::Possible,
            released: Vec::new(),
            grace_period: None,
            confirmations: FuturesUnordered::new(),
        })
    }

    /// Returns the number of messages that the consumer leases ahead of the link.
    pub fn ahead(&self) -> u32 {
        self.window.ahead()
    }

    /// Lets the cluster lease `sendable` more messages at most. Must be called between any settlement and the next
    /// [`Self::poll_settlements`].
    pub async fn update_credit(&mut self, sendable: u32) {
        // The unsettled messages may include leases that the cluster has revoked, so they must not count as credit.
        let limit = if sendable == 0 { 0 } else { self.window.unacked().saturating_add(sendable) };
        if let Some(credit) = self.window.change(limit) {
            // The command waits in a FIFO queue, behind earlier settlements and ahead of new ones. Ignore the error. If
            // the consumer has closed, its stream reports the cause.
            let _ = self.settlements.drive_while(self.consumer.set_credit(credit)).await;
        }
        self.settlements.send_acks();
    }

    /// Returns a future that completes once the cluster has applied the latest credit.
    pub fn flush(&self) -> BoxFuture<'static, Result<(), ClientError>> {
        Box::pin(self.consumer.flush())
    }

    /// Returns the next leased message, which must be passed to [`Self::settle`] in the end.
    pub fn poll_next(&mut self, task: &mut TaskContext<'_>) -> Poll<Result<Delivery, Error>> {
        let next = std::task::ready!(self.consumer.poll_next_unpin(task));
        let delivery = next.unwrap_or(Err(ClientError::Closed)).map_err(consumer_error)?;
        self.window.sent(delivery.message_bytes(), false);
        Poll::Ready(Ok(delivery))
    }

    /// Sends the settlements to the cluster. Returns whether the credit must be updated.
    pub fn poll_settlements(&mut self, task: &mut TaskContext<'_>) -> bool {
        while !self.settlements.is_idle() && pin!(self.settlements.next()).poll(task).is_ready() {}

        let has_expired = self.grace_period.as_mut().is_some_and(|period| period.as_mut().poll(task).is_ready());
        if has_expired {
            let holds_others = self.window.unacked() as usize > self.released.len();
            if self.is_stopped && holds_others && self.closing != Closing::Disproved {
                self.closing = Closing::Assumed;
                self.settle_released(Settlement::Interrupt);
            } else {
                self.settle_released(RELEASED);
            }
        }
        has_expired
    }

    /// Returns the next answer to a receiver that settles second. It follows [`Self::poll_settlements`].
    pub fn poll_confirmation(&mut self, task: &mut TaskContext<'_>) -> Poll<Option<Confirmation>> {
        self.confirmations.poll_next_unpin(task)
    }

    /// Stops the deliveries, and waits for all answers that a receiver that settles second is owed.
    pub async fn last_confirmations(&mut self) -> Vec<Confirmation> {
        if !self.confirmations.is_empty() {
            self.update_credit(0).await;
            self.settlements.finish().await;
        }
        self.confirmations.by_ref().collect().await
    }

    /// Records that the gateway has detached the link. From now on, only an explicit failure uses an attempt.
    pub fn set_detached(&mut self) {
        self.closing = Closing::Certain;
        self.settle_released(Settlement::Interrupt);
    }

    /// Records that the client has withdrawn its credit or has asked for a drain, or else has granted some.
    pub fn set_stopped(&mut self, is_stopped: bool, has_credit: bool) {
        if self.is_stopped && has_credit {
            self.settle_released(RELEASED);
            if self.closing == Closing::Assumed {
                self.closing = Closing::Disproved;
            }
        }
        self.is_stopped = is_stopped;
    }

    /// Applies the client's outcome to deliveries. One that is settled without an outcome is released. Unless
    /// `is_settled`, a [`Confirmation`] follows for each.
    ///
    /// # Errors
    ///
    /// Fails if the outcome has a delay that cannot be used. An outcome cannot be refused, a retry would be early, and a
    /// rejection could discard the messages, so they get the longest delay.
    pub fn conclude(
        &mut self,
        deliveries: Vec<UnackedDelivery>,
        state: State<'_>,
        is_settled: bool,
    ) -> Result<(), Error> {
        let (settlement, delay) = match state {
            State::Accepted => (Settlement::Ack, None),
            State::Rejected | State::Modified { undeliverable_here: true, .. } => (Settlement::Reject, None),
            State::Released | State::Undecided | State::Transactional => (RELEASED, None),
            State::Modified { delivery_failed, message_annotations, .. } => match retry_delay(message_annotations) {
                Ok(delay) if delivery_failed => (FAILED, delay),
                Ok(Some(delay)) => (Settlement::Requeue, Some(delay)),
                Ok(None) => (RELEASED, None),
                Err(error) => return Err(self.park(deliveries, error)),
            },
        };

        if settlement == RELEASED {
            let unsettled = deliveries.iter().filter(|_| !is_settled);
            let released = unsettled.map(|held| Confirmation { tag: held.tag, outcome: descriptor::RELEASED });
            self.confirmations.extend(released.map(|confirmation| ready(confirmation).boxed()));
            self.release(deliveries);
        } else if !is_settled {
            // Each has its own request, because one lost lease fails a request as a whole.
            for held in deliveries {
                let tag = held.tag;
                let is_committed = self.settle_and_confirm(vec![held], settlement, delay);
                self.confirmations.push(confirm(tag, settlement, is_committed).boxed());
            }
        } else if delay.is_some() {
            drop(self.settle_and_confirm(deliveries, settlement, delay));
        } else {
            self.settle(deliveries, settlement);
        }
        Ok(())
    }

    pub fn settle(&mut self, deliveries: impl IntoIterator<Item = UnackedDelivery>, settlement: Settlement) {
        self.settlements.settle(deliveries.into_iter().inspect(|_| self.window.settled()), settlement);
    }

    /// Returns `unsettled` and all other leased messages to the queue, and closes the consumer.
    pub async fn close(mut self, unsettled: Vec<UnackedDelivery>, departure: Departure) {
        // Prevent the cluster from delivering the requeued messages to this consumer again.
        self.update_credit(0).await;
        let (settlement, of_released) = match departure {
            Departure::Abrupt { unsettled } if self.closing != Closing::Certain => (abandoned(unsettled), RELEASED),
            _ => (Settlement::Interrupt, Settlement::Interrupt),
        };
        self.settle_released(of_released);
        self.settle(unsettled, settlement);

        self.settlements.close(self.consumer);
        self.settlements.finish().await;
    }

    fn settle_and_confirm(
        &mut self,
        deliveries: Vec<UnackedDelivery>,
        settlement: Settlement,
        delay: Option<Duration>,
    ) -> oneshot::Receiver<bool> {
        deliveries.iter().for_each(|_| self.window.settled());
        self.settlements.settle_and_confirm(deliveries, settlement, delay)
    }

    /// Makes messages wait for an operator, and returns the error that tells the client so.
    fn park(&mut self, deliveries: Vec<UnackedDelivery>, mut error: Error) -> Error {
        drop(self.settle_and_confirm(deliveries, Settlement::Requeue, Some(RETRY_DELAY_MAX)));
        error
            .failure
            .reason
            .insert_str(0, "unless its lease has ended, the message waits ten years, so reschedule it: ");
        error
    }

    fn release(&mut self, deliveries: Vec<UnackedDelivery>) {
        if self.closing == Closing::Certain {
            return self.settle(deliveries, Settlement::Interrupt);
        }

        let is_doubtful = |held: &UnackedDelivery| self.is_stopped || held.source.is_last_attempt(&held.delivery);
        let (doubtful, failed): (Vec<_>, Vec<_>) = deliveries.into_iter().partition(is_doubtful);
        self.settle(failed, RELEASED);

        if !doubtful.is_empty() {
            self.released.extend(doubtful);
            self.grace_period.get_or_insert_with(|| Box::pin(sleep(GRACE_PERIOD)));
        }
    }

    fn settle_released(&mut self, settlement: Settlement) {
        self.grace_period = None;
        let released = std::mem::take(&mut self.released);
        self.settle(released, settlement);
    }
}

/// Returns the settlement of a delivery that the client has left behind, as one of `unsettled` on its connection.
pub fn abandoned(unsettled: usize) -> Settlement {
    Settlement::Abandon { cause: RequeueCause::ChannelClose, unsettled }
}

/// Waits for a settlement. A message whose settlement has failed may be delivered again, as if it had been released.
async fn confirm(tag: u64, settlement: Settlement, is_committed: oneshot::Receiver<bool>) -> Confirmation {
    let is_committed = is_committed.await == Ok(true);
    let outcome = match settlement {
        _ if !is_committed => descriptor::RELEASED,
        Settlement::Ack => descriptor::ACCEPTED,
        Settlement::Reject => descriptor::REJECTED,
        _ => descriptor::MODIFIED,
    };
    Confirmation { tag, outcome }
}

/// Converts the error that has ended a consumer.
pub fn consumer_error(error: ClientError) -> Error {
    match error {
        // Clients reconnect by themselves, and may reach another node, but they rarely attach a link again.
        ClientError::Unavailable { .. } | ClientError::Timeout { .. } => {
            Error::new(Code::ConnectionForced, error.to_string())
        }
        ClientError::NotFound(_) if !error.is_namespace_not_found() => {
            Error::from(error).with_condition("amqp:resource-deleted")
        }
        error => error.into(),
    }
}
