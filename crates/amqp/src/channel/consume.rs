//! Handlers for `basic.consume`, `basic.get`, `basic.qos` and acknowledgements.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use dwell_client::{Delivery, Error, Queue};

use super::consumers::{ConsumerEvent, limit};
use super::state::{BATCH_MAX, Channel};
use crate::arguments::consumer::ConsumerArguments;
use crate::arguments::delayed_retry::RequeueCause;
use crate::codec::Reply;
use crate::delivery::consumer_options::consumer_options;
use crate::delivery::credit_window::{CreditWindow, UNLIMITED};
use crate::delivery::settlements::Settlement;
use crate::delivery::source_queue::SourceQueue;
use crate::delivery::unacked::UnackedDelivery;
use crate::error::{Code, Failure};
use crate::io::transfer::DeliveryMethod;
use crate::topology::queues::{self, DIRECT_REPLY_TO, queue_error, random_name};

const REJECTED: Settlement = Settlement::Retry(RequeueCause::Reject);
/// The outcome of a last attempt that may never have reached a handler. Like one of several abandoned deliveries, it is
/// repeated once, in isolation.
const REJECTED_ON_CANCEL: Settlement = Settlement::Abandon { cause: RequeueCause::Reject, unsettled: 2 };

impl Channel {
    pub(super) async fn set_prefetch(&mut self, bytes: u32, count: u16, global: bool) -> Result<(), Failure> {
        if bytes > 0 {
            return Err(Failure::new(Code::NotImplemented, format!("prefetch_size!=0 ({bytes})")));
        }
        if global {
            self.limit = limit(count);
        } else {
            // In RabbitMQ, setting the per-consumer limit also removes the channel's limit.
            self.prefetch = count;
            self.limit = UNLIMITED;
        }
        self.update_credit().await;
        Ok(())
    }

    pub(super) async fn consume(
        &mut self,
        queue: String,
        tag: String,
        no_ack: bool,
        exclusive: bool,
        arguments: ConsumerArguments,
    ) -> Result<Reply, Failure> {
        let tag = if tag.is_empty() { format!("amq.ctag-{}", random_name()) } else { tag };
        if self.consumers.has(&tag) {
            return Err(Failure::new(Code::NotAllowed, format!("attempt to reuse consumer tag '{tag}'")));
        }
        let (queue, client) = if queue == DIRECT_REPLY_TO {
            (Queue { name: self.open_replies(&tag, no_ack).await?, ..Queue::default() }, self.context.client())
        } else {
            let (queue, client) = self.context.topology.consumable_queue(self.resolve_queue_name(queue)?).await?;
            if exclusive && queue.settings.as_ref().is_some_and(|settings| settings.single_active_consumer) {
                return Err(in_exclusive_use(&queue.name));
            }
            (queue, client)
        };
        let source = Arc::new(SourceQueue::new(&queue, arguments));
        let queue = queue.name;
        let window = self.credit_window(&source, no_ack);
        let options = consumer_options(&tag, &window, no_ack, self.context.flow())
            .exclusive(exclusive)
            .priority(arguments.priority);
        let consumer = match client.consume(&queue, options).await {
            Ok(consumer) => consumer,
            Err(Error::FailedPrecondition(_)) => return Err(in_exclusive_use(&queue)),
            Err(error) => return Err(queue_error(&queue, error)),
        };
        self.consumers.add(tag.clone(), source, no_ack, window, consumer);
        Ok(Reply::Consuming { tag })
    }

    /// Creates the flow control state of a new consumer. A consumer with automatic acknowledgement does not count
    /// toward any prefetch limit, but it waits while other consumers have used up the channel's limit.
    fn credit_window(&self, source: &SourceQueue, no_ack: bool) -> CreditWindow {
        let (prefetch, channel_limit) =
            if no_ack { (UNLIMITED, UNLIMITED) } else { (limit(self.prefetch), self.limit) };
        let budget = &self.context.consumer_budget;
        let account = &self.context.account;
        let burst = source
            .drops_backlog
            .then(|| budget.burst_credit(account.client.namespace(), &account.user, prefetch))
            .flatten();
        let is_paused = self.is_prefetch_full() || !no_ack && self.unacked_memory.is_exhausted();
        CreditWindow::new(prefetch, if is_paused { 0 } else { channel_limit }, burst)
    }

    /// Creates this channel's direct reply-to queue. Any client on any node can publish to the queue.
    async fn open_replies(&mut self, tag: &str, no_ack: bool) -> Result<String, Failure> {
        if !no_ack {
            return Err(Failure::precondition("reply consumer cannot acknowledge"));
        }
        if self.replies.is_some() {
            return Err(Failure::precondition("reply consumer already set"));
        }
        let queue = self.context.topology.declare_replies().await?;
        self.replies = Some((tag.to_owned(), queue.clone()));
        Ok(queue)
    }

    pub(super) async fn get(&mut self, queue: String, no_ack: bool) -> Result<(), Failure> {
        self.finish_transfer().await?;
        self.update_credit().await;
        if !no_ack && self.unacked_memory.is_exhausted() {
            return Err(Failure::precondition(format!(
                "no memory for more than {} unacknowledged deliveries; acknowledge sooner, or raise the memory limit",
                self.unacked.count()
            )));
        }
        let (queue, client) = self.context.topology.consumable_queue(self.resolve_queue_name(queue)?).await?;
        let source = Arc::new(SourceQueue::new(&queue, ConsumerArguments::default()));
        let remaining = queues::ready(&queue).saturating_sub(1);
        let queue = queue.name;
        let received = match client.receive(&queue, 1, Duration::ZERO).await {
            Err(Error::FailedPrecondition(reason)) => return Err(Failure::new(Code::ResourceLocked, reason.message)),
            received => received.map_err(|error| queue_error(&queue, error))?,
        };
        let Some(delivery) = received.into_iter().next() else {
            self.outbox.write(&Reply::GotNothing);
            return Ok(());
        };
        let messages = u32::try_from(remaining).unwrap_or(u32::MAX);
        self.has_get_deliveries |= !no_ack;
        self.send(delivery, source, DeliveryMethod::Get(messages), None, no_ack);
        Ok(())
    }

    /// Handles `first`, and then any other consumer events that are ready. Fails if the login has expired or the
    /// cluster stays unavailable for too long.
    pub(super) async fn handle_consumer_events(&mut self, first: ConsumerEvent) -> Result<(), Failure> {
        let mut next = Some(first);
        let mut taken = 0;
        while let Some(event) = next {
            match event {
                ConsumerEvent::Delivery(number, delivery) => {
                    if self.is_prefetch_full() && !self.consumers.is_no_ack(number) {
                        // Pause deliveries before requeuing. Otherwise, the cluster would immediately
                        // redeliver the message to the same consumer.
                        self.consumers.pause().await;
                        self.settlements.requeue_unsent(delivery);
                    } else {
                        self.deliver(number, delivery);
                    }
                }
                ConsumerEvent::AfterCancel(delivery) => self.settlements.requeue_unsent(delivery),
                ConsumerEvent::Ended(None) => {}
                ConsumerEvent::Ended(Some((_, error @ Error::Unauthenticated(_)))) => return Err(error.into()),
                ConsumerEvent::Ended(Some((_, error))) if error.is_namespace_not_found() => return Err(error.into()),
                // Close the connection instead of cancelling the consumer. Clients reconnect automatically, but they
                // rarely restart a cancelled consumer.
                ConsumerEvent::Ended(Some((_, error @ (Error::Unavailable { .. } | Error::Timeout { .. })))) => {
                    return Err(Failure::new(Code::ConnectionForced, error.to_string()));
                }
                ConsumerEvent::Ended(Some((tag, error))) => {
                    self.replies.take_if(|(consumer, _)| *consumer == tag);
                    tracing::debug!(%error, tag, "AMQP consumer ended");
                    if self.context.terms.supports_cancel_notify {
                        self.outbox.write(&Reply::Cancel { tag });
                    }
                }
            }
            taken += 1;
            next = match taken < BATCH_MAX && !self.outbox.is_full() {
                true => poll_fn(|context| Poll::Ready(ready(self.consumers.poll_next(context)))).await,
                false => None,
            };
        }
        self.update_credit().await;
        Ok(())
    }

    /// Handles `basic.cancel`. As in RabbitMQ, deliveries that are already in flight reach the client before
    /// `basic.cancel-ok`.
    pub(super) async fn cancel(&mut self, tag: &str) -> Result<(), Failure> {
        let Some(number) = self.consumers.stop(tag).await else { return Ok(()) };
        let rejected = self.final_rejects.take_of(number);
        self.settle_deliveries(rejected, REJECTED_ON_CANCEL);
        self.flush_consumer(number).await?;
        let held = self.unacked.iter().find(|held| held.consumer == Some(number)).map(|held| &held.delivery);
        if let Some(delivery) = held {
            // This lease extension serves only as a barrier. Once it completes, the cluster has applied the
            // cancellation and will not lease any more messages to the consumer.
            let _ = delivery.extend(Duration::ZERO).await;
        }
        self.flush_consumer(number).await?;
        if let Some(consumer) = self.consumers.leave(number) {
            self.settlements.close(consumer);
        }
        self.settlements.finish().await;
        Ok(())
    }

    /// Sends one consumer's pending deliveries to the client.
    async fn flush_consumer(&mut self, number: u64) -> Result<(), Failure> {
        loop {
            self.finish_transfer().await?;
            let arrived = poll_fn(|context| Poll::Ready(ready(self.consumers.poll_one(number, context)))).await;
            let Some(event) = arrived else { return Ok(()) };
            self.handle_consumer_events(event).await?;
        }
    }

    pub(super) async fn update_credit(&mut self) {
        let uncommitted = self.transaction.as_ref().map_or(0, |transaction| transaction.settled.len());
        self.unsettled.set(self.unacked.count() + uncommitted);
        self.unacked_memory.resize(self.unacked.count() + uncommitted);
        self.consumers.update_credit(self.limit, self.is_prefetch_full(), self.unacked_memory.is_exhausted()).await;
    }

    fn deliver(&mut self, number: u64, delivery: Delivery) {
        let bytes = delivery.message.body.len() + delivery.omitted_bytes as usize;
        let Some((consumer, source)) = self.consumers.send(number, bytes) else { return };
        self.send(delivery, source, DeliveryMethod::Deliver(consumer), Some(number), self.consumers.is_no_ack(number));
    }

    /// Acks, requeues or rejects the deliveries selected by `tag` and `multiple`. In a transaction, the operation is
    /// deferred until the commit.
    pub(super) async fn settle(&mut self, tag: u64, multiple: bool, settlement: Settlement) -> Result<(), Failure> {
        // The client can ack or nack a message before this task notices that the transfer has completed. In that case,
        // finish the transfer first. Tag 0 refers to all deliveries.
        if self.sending.as_ref().is_some_and(|sending| tag == sending.held.tag || tag == 0) {
            Box::pin(self.finish_transfer()).await?;
        }
        let settled = self.unacked.take(tag, multiple)?;
        match &mut self.transaction {
            Some(transaction) => transaction.settle(settled, settlement),
            None if settlement == REJECTED => settled.into_iter().for_each(|held| self.requeue_rejected(held)),
            None => self.settle_deliveries(settled, settlement),
        }
        // Lower the credit before the cluster sees the acks, or it would replace all these deliveries at once.
        if multiple {
            self.update_credit().await;
        }
        Ok(())
    }

    /// Handles `basic.reject` with `requeue`. See [`super::final_rejects`].
    fn requeue_rejected(&mut self, held: UnackedDelivery) {
        // Otherwise, a consumer that fails every message would wait for a grace period each time.
        self.unacked.forget_settled();
        match held.consumer.filter(|_| held.source.is_last_attempt(&held.delivery)) {
            Some(number) if self.consumers.is_cancelled(number) => {
                self.settle_deliveries(vec![held], REJECTED_ON_CANCEL)
            }
            Some(_) if held.may_be_buffered => self.final_rejects.push(held),
            _ => self.settle_deliveries(vec![held], REJECTED),
        }
    }

    /// Reports the rejects that were held back as failures, because no `basic.cancel` has followed them.
    pub(super) fn report_final_rejects(&mut self) {
        if !self.final_rejects.is_empty() {
            let rejected = self.final_rejects.take_all();
            self.settle_deliveries(rejected, REJECTED);
        }
    }

    /// Handles `basic.recover`, which requeues all unacknowledged deliveries. It is not part of a transaction.
    pub(super) async fn recover(&mut self) -> Result<(), Failure> {
        self.finish_transfer().await?;
        let unacked = self.unacked.take_all();
        let settlement = Settlement::Abandon { cause: RequeueCause::Recover, unsettled: unacked.len() };
        self.settle_deliveries(unacked, settlement);
        self.update_credit().await;
        self.settlements.finish().await;
        Ok(())
    }

    pub(super) fn settle_deliveries(&mut self, settled: Vec<UnackedDelivery>, settlement: Settlement) {
        let done_with: Vec<_> = settled.iter().filter_map(|held| self.consumers.settled(held.consumer?)).collect();
        self.settlements.settle(settled, settlement);
        done_with.into_iter().for_each(|consumer| self.settlements.close(consumer));
    }
}

fn in_exclusive_use(queue: &str) -> Failure {
    Failure::about(Code::AccessRefused, &format!("queue '{queue}'"), " in exclusive use")
}

fn ready<T>(polled: Poll<T>) -> Option<T> {
    match polled {
        Poll::Ready(ready) => Some(ready),
        Poll::Pending => None,
    }
}
