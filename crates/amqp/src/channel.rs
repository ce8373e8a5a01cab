//! A channel at work: does what its client asks, in order, and brings what its consumers get.

mod exchanges;
mod messages;
mod queues;
mod sending;
mod settling;

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use dwell_client::{Binding, Delivery, Error, PublishMessage};
use dwell_flow::{DeliveryMemory, Flow};
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use self::sending::Sending;
use self::settling::{Settling, Verdict};
use crate::account::Account;
use crate::arguments::{ExchangeFlags, QueueFlags, consumer_priority, with_arguments};
use crate::codec::{Method, Reply};
use crate::confirms::{About, Confirms, Publication};
use crate::connection::{Command, Terms};
use crate::consumers::{Arrival, CREDIT_MAX, Consumers};
use crate::delayed_retry::DelayedRetry;
use crate::exclusive::ExclusiveQueues;
use crate::failure::{Code, Failure};
use crate::grace::within_grace;
use crate::metrics::{Counted, Metrics};
use crate::outbox::{Gone, Outbox};
use crate::transfer::Announcement;
use crate::unsettled::{Held, Unsettled, keep_received};

/// How often the leases are extended of what clients asked for: queues give 30 s for it unless told otherwise.
const KEEP_INTERVAL: Duration = Duration::from_secs(10);
/// Arrivals, or commands, that are taken before what comes of them is sent.
const STRIDE: usize = 256;

/// What a channel is told by its connection.
#[derive(Debug)]
pub enum Work {
    /// To do something. What it brings takes its room until it is handed on.
    Do(Command, Option<OwnedSemaphorePermit>),
    /// To end, because of this.
    Stop(Failure),
    /// To end in order, and say so.
    End,
}

/// What a channel has of its connection.
#[derive(Debug, Clone)]
pub struct Surroundings {
    /// Whose it is.
    pub account: Arc<Account>,
    /// What was agreed.
    pub terms: Terms,
    /// The connection's own queues.
    pub exclusive: ExclusiveQueues,
    /// The memory for messages on their way to clients.
    pub memory: DeliveryMemory,
    /// What is counted.
    pub metrics: Metrics,
    /// Cancelled when the process is to stop.
    pub stopping: CancellationToken,
}

impl Surroundings {
    /// Creates a flow that counts against this user's share of the memory.
    fn flow(&self) -> Flow {
        self.memory.flow((self.account.client.namespace(), &self.account.user))
    }
}

/// A channel.
#[derive(Debug)]
pub struct Channel {
    around: Surroundings,
    outbox: Outbox,
    flow: Flow,
    /// The delivery that the outbox is transferring.
    sending: Option<Box<Sending>>,
    /// The queue that was declared last: an empty name means it.
    last_queue: String,
    /// Exchanges that were there a moment ago.
    exchanges: HashMap<String, Instant>,
    consumers: Consumers,
    unsettled: Unsettled,
    /// For consumers that are still to come; 0: without limit.
    prefetch: u16,
    /// What the client may hold of all consumers together.
    limit: u32,
    publications: FuturesOrdered<Publication>,
    /// Of their bodies; and as the metrics have that.
    unconfirmed_bytes: usize,
    counted_bytes: Counted,
    confirms: Option<Confirms>,
    transaction: Option<Transaction>,
    /// The consumer of direct replies, and its queue.
    replies: Option<(String, String)>,
    settling: Settling,
    /// By the names of the queues that it has had messages of, and that have one.
    retries: HashMap<String, DelayedRetry>,
    /// The client has asked for single messages, whose leases are to be extended.
    has_got: bool,
}

/// What is to be done when the client commits.
#[derive(Debug, Default)]
struct Transaction {
    publications: Vec<(About, PublishMessage)>,
    /// Of the publications' bodies.
    bytes: usize,
    settled: Vec<(Held, Verdict)>,
}

/// Why a channel ends.
enum End {
    /// The connection closes it.
    Failed(Failure),
    /// The client has closed it.
    InOrder,
    /// The connection is gone.
    Lost,
}

impl From<Gone> for End {
    fn from(_: Gone) -> End {
        End::Lost
    }
}

impl Channel {
    /// A channel that has just been opened.
    pub fn new(around: Surroundings, mut outbox: Outbox) -> Channel {
        outbox.write(&Reply::ChannelOpened);
        Channel {
            counted_bytes: Counted::nothing(&around.metrics.unconfirmed_bytes),
            unconfirmed_bytes: 0,
            flow: around.flow(),
            sending: None,
            around,
            outbox,
            last_queue: String::new(),
            exchanges: HashMap::new(),
            consumers: Consumers::default(),
            unsettled: Unsettled::default(),
            prefetch: 0,
            limit: CREDIT_MAX,
            publications: FuturesOrdered::new(),
            confirms: None,
            transaction: None,
            replies: None,
            settling: Settling::default(),
            retries: HashMap::new(),
            has_got: false,
        }
    }

    /// Works until it is told to end, or its connection is gone. Answers why it is to be closed, if that is not so by then.
    ///
    /// What is seldom done is boxed, here and below: each channel has room for all that is not.
    pub async fn run(mut self: Box<Self>, mut work: mpsc::Receiver<Work>) -> Option<Failure> {
        let stopping = self.around.stopping.clone();
        // It may wait for a publish that is refused for ever, and has messages to give back all the same.
        let end = within_grace(&stopping, pin!(self.work_off(&mut work))).await.unwrap_or(End::Lost);
        // Whoever sends something meanwhile is not to wait for it.
        drop(work);
        // A transfer is left only if the connection is closing, so its failure changes nothing.
        self.outbox.abort_transfer();
        let _ = Box::pin(self.finish_transfer()).await;
        let mut outbox = Box::pin(self.leave()).await;
        let failure = match end {
            End::Failed(failure) => Some(failure),
            End::InOrder => {
                outbox.write(&Reply::ChannelClosed);
                None
            }
            End::Lost => return None,
        };
        let _ = outbox.flush().await;
        failure
    }

    async fn work_off(&mut self, work: &mut mpsc::Receiver<Work>) -> End {
        let Err(end) = self.serve(work).await;
        match &end {
            End::Lost => Box::pin(self.do_the_rest(work)).await,
            End::Failed(failure) if failure.code.closes_connection() => {
                if self.sending.is_some() {
                    self.outbox.discard();
                }
            }
            // The method that closes the channel must not interrupt the frames of a message.
            End::Failed(_) | End::InOrder => {
                work.close();
                return Box::pin(self.finish_transfer()).await.map_or_else(End::Failed, |()| end);
            }
        }
        end
    }

    /// What the client said before its connection broke holds: that it is done with messages, and what it published.
    async fn do_the_rest(&mut self, work: &mut mpsc::Receiver<Work>) {
        while let Some(Work::Do(command, _room)) = work.recv().await {
            if self.obey(command).await.is_err() {
                return;
            }
        }
    }

    async fn serve(&mut self, work: &mut mpsc::Receiver<Work>) -> Result<std::convert::Infallible, End> {
        let mut keep = tokio::time::interval(KEEP_INTERVAL);
        keep.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.settling.send_acks();
            self.counted_bytes.set(self.unconfirmed_bytes);
            let consumers = &mut self.consumers;
            // A client that does not read may write: it is heard all the same, and brought no more messages.
            let (has_output, is_full) = (!self.outbox.is_empty(), self.outbox.is_full());
            tokio::select! {
                advanced = self.outbox.advance(), if has_output => {
                    if let Some(result) = advanced? {
                        self.transfer_ended(result).map_err(End::Failed)?;
                        self.adjust().await;
                    }
                }
                first = work.recv() => self.take_work(first.ok_or(End::Lost)?, work).await?,
                arrival = poll_fn(|context| consumers.poll_next(context)), if !is_full => {
                    self.take_arrivals(arrival).await.map_err(End::Failed)?;
                }
                Some((about, outcome)) = self.publications.next() => self.take_outcomes(about, outcome).await?,
                Some(()) = self.settling.next() => {}
                _ = keep.tick(), if self.has_got => {
                    let settled = self.transaction.iter().flat_map(|transaction| &transaction.settled);
                    let others = settled.map(|(held, _)| held).chain(self.sending.iter().map(|sending| &sending.held));
                    Box::pin(keep_received(self.unsettled.iter().chain(others))).await;
                }
            }
        }
    }

    /// Does what has come, and the publishes and acks that are there behind it by now.
    async fn take_work(&mut self, first: Work, more: &mut mpsc::Receiver<Work>) -> Result<(), End> {
        let mut work = first;
        for taken in 1.. {
            let (command, _room) = match work {
                Work::Do(command, room) => (command, room),
                Work::Stop(failure) => return Err(End::Failed(failure)),
                Work::End => return Box::pin(self.catch_up()).await.and(Err(End::InOrder)),
            };
            let is_quick = matches!(command.method, Method::Publish { .. } | Method::Ack { .. });
            self.obey(command).await?;
            let Some(next) = (is_quick && taken < STRIDE).then(|| more.try_recv().ok()).flatten() else { break };
            work = next;
        }
        Ok(())
    }

    async fn obey(&mut self, command: Command) -> Result<(), End> {
        let id = command.id;
        if command.method.comes_after_all() {
            Box::pin(self.catch_up()).await?;
        }
        let done = match command.method {
            Method::Publish { immediate: true, .. } => Err(Failure::new(Code::NotImplemented, "immediate=true")),
            Method::Publish { exchange, routing_key, mandatory, .. } => {
                let Some(content) = command.content else { return Ok(()) };
                self.publish(exchange, routing_key, mandatory, *content).await
            }
            Method::Ack { tag, multiple } => self.settle(tag, multiple, Verdict::Ack).await,
            method => {
                Box::pin(self.answer(method)).await.map(|reply| reply.iter().for_each(|reply| self.outbox.write(reply)))
            }
        };
        done.map_err(|failure| End::Failed(failure.caused_by(id)))
    }

    /// Waits until the cluster has done what was asked on this channel: what comes next is to see it.
    async fn catch_up(&mut self) -> Result<(), End> {
        while let Some((about, outcome)) = self.settling.beside(self.publications.next()).await {
            self.take_outcomes(about, outcome).await?;
        }
        self.settling.finish().await;
        Ok(())
    }

    /// Does what is asked, and says what the client is told.
    async fn answer(&mut self, method: Method) -> Result<Option<Reply>, Failure> {
        let answered = |no_wait: bool, reply: Reply| (!no_wait).then_some(reply);
        Ok(match method {
            Method::Flow { active: true } => Some(Reply::FlowSet { active: true }),
            Method::Flow { active: false } => return Err(Failure::new(Code::NotImplemented, "active=false")),
            Method::RequestAccess => Some(Reply::AccessGranted),
            Method::DeclareExchange { exchange, passive: true, no_wait, .. } => {
                self.look_for_exchange(exchange).await?;
                answered(no_wait, Reply::ExchangeDeclared)
            }
            Method::DeclareExchange { exchange, kind, durable, auto_delete, internal, no_wait, arguments, .. } => {
                let flags = ExchangeFlags { durable, auto_delete, internal };
                self.declare_exchange(exchange, &kind, flags, &arguments).await?;
                answered(no_wait, Reply::ExchangeDeclared)
            }
            Method::DeleteExchange { exchange, if_unused, no_wait } => {
                self.delete_exchange(&exchange, if_unused).await?;
                answered(no_wait, Reply::ExchangeDeleted)
            }
            Method::BindExchange { destination, source, routing_key, no_wait, arguments } => {
                self.look_for_exchange(destination.clone()).await?;
                self.bind(with_arguments(Binding::to_exchange(source, destination), routing_key, &arguments)?).await?;
                answered(no_wait, Reply::ExchangeBound)
            }
            Method::UnbindExchange { destination, source, routing_key, no_wait, arguments } => {
                self.unbind(with_arguments(Binding::to_exchange(source, destination), routing_key, &arguments)?)
                    .await?;
                answered(no_wait, Reply::ExchangeUnbound)
            }
            Method::DeclareQueue { queue, passive: true, no_wait, .. } => {
                answered(no_wait, self.look_for_queue(queue).await?)
            }
            Method::DeclareQueue { queue, durable, exclusive, auto_delete, no_wait, arguments, .. } => {
                let flags = QueueFlags { durable, exclusive, auto_delete };
                answered(no_wait, self.declare_queue(queue, flags, &arguments).await?)
            }
            Method::BindQueue { queue, exchange, routing_key, no_wait, arguments } => {
                let binding = self.queue_binding(queue, exchange, routing_key, &arguments).await?;
                self.bind(binding).await?;
                answered(no_wait, Reply::QueueBound)
            }
            Method::UnbindQueue { queue, exchange, routing_key, arguments } => {
                let binding = self.queue_binding(queue, exchange, routing_key, &arguments).await?;
                self.unbind(binding).await?;
                Some(Reply::QueueUnbound)
            }
            Method::PurgeQueue { queue, no_wait } => answered(no_wait, self.purge(queue).await?),
            Method::DeleteQueue { queue, if_unused, if_empty, no_wait } => {
                answered(no_wait, self.delete_queue(queue, if_unused, if_empty).await?)
            }
            Method::Qos { prefetch_bytes, prefetch_count, global } => {
                self.set_prefetch(prefetch_bytes, prefetch_count, global).await?;
                Some(Reply::QosSet)
            }
            Method::Consume { queue, tag, no_ack, exclusive, no_wait, arguments } => {
                let priority = consumer_priority(&arguments)?;
                answered(no_wait, self.consume(queue, tag, no_ack, exclusive, priority).await?)
            }
            Method::Cancel { tag, no_wait } => {
                self.cancel(&tag).await?;
                self.replies.take_if(|(consumer, _)| *consumer == tag);
                answered(no_wait, Reply::Cancelled { tag })
            }
            Method::Get { queue, no_ack } => {
                self.get(queue, no_ack).await?;
                None
            }
            Method::Reject { tag, requeue } => {
                let verdict = if requeue { Verdict::Retry(None) } else { Verdict::Reject };
                self.settle(tag, false, verdict).await.map(|()| None)?
            }
            Method::Nack { tag, multiple, requeue } => {
                let verdict = if requeue { Verdict::GiveBack(None) } else { Verdict::Reject };
                self.settle(tag, multiple, verdict).await.map(|()| None)?
            }
            Method::Recover { requeue: false, .. } => return Err(Failure::new(Code::NotImplemented, "requeue=false")),
            Method::Recover { answered, .. } => {
                self.settle(0, true, Verdict::GiveBack(None)).await?;
                answered.then_some(Reply::Recovered)
            }
            Method::SelectConfirms { no_wait } => {
                if self.transaction.is_some() {
                    return Err(Failure::new(Code::PreconditionFailed, "cannot switch from tx to confirm mode"));
                }
                self.confirms.get_or_insert_default();
                answered(no_wait, Reply::ConfirmsSelected)
            }
            Method::SelectTransactions => {
                if self.confirms.is_some() {
                    return Err(Failure::new(Code::PreconditionFailed, "cannot switch from confirm to tx mode"));
                }
                self.transaction.get_or_insert_default();
                Some(Reply::TransactionsSelected)
            }
            Method::Commit => {
                self.commit().await?;
                Some(Reply::Committed)
            }
            Method::RollBack => {
                self.roll_back()?;
                Some(Reply::RolledBack)
            }
            Method::FlowOk | Method::CancelOk => None,
            _ => return Err(Failure::new(Code::CommandInvalid, "the method is of no channel")),
        })
    }

    /// Takes what has arrived, and what else is there by now. Errors: the login has ended, or the cluster has been away for too long.
    async fn take_arrivals(&mut self, first: Arrival) -> Result<(), Failure> {
        let (mut next, mut taken) = (Some(first), 0);
        while let Some(arrival) = next {
            match arrival {
                Arrival::Delivery(number, delivery) => {
                    let is_full = self.unsettled.of_consumers() >= self.limit as usize;
                    if is_full && !self.consumers.is_without_acks(number) {
                        // Before it is given back, or it would come again.
                        self.adjust().await;
                        self.settling.settle([delivery], Verdict::GiveBack(None));
                    } else {
                        self.deliver(number, delivery);
                    }
                }
                Arrival::TooLate(delivery) => self.settling.settle([delivery], Verdict::GiveBack(None)),
                Arrival::Ended(None) => {}
                Arrival::Ended(Some((_, error @ Error::Unauthenticated(_)))) => return Err(error.into()),
                Arrival::Ended(Some((_, error))) if error.is_no_namespace() => return Err(error.into()),
                // Clients come back by themselves when they lose their connection, and seldom when they lose a consumer.
                Arrival::Ended(Some((_, error @ (Error::Unavailable { .. } | Error::Timeout { .. })))) => {
                    return Err(Failure::new(Code::ConnectionForced, error.to_string()));
                }
                Arrival::Ended(Some((tag, error))) => {
                    self.replies.take_if(|(consumer, _)| *consumer == tag);
                    tracing::debug!(%error, tag, "a consumer of AMQP has ended");
                    if self.around.terms.knows_cancel {
                        self.outbox.write(&Reply::Cancel { tag });
                    }
                }
            }
            taken += 1;
            next = match taken < STRIDE && !self.outbox.is_full() {
                true => poll_fn(|context| Poll::Ready(ready(self.consumers.poll_next(context)))).await,
                false => None,
            };
        }
        self.adjust().await;
        Ok(())
    }

    /// Ends a consumer for the client, who gets all that was on its way to it, as from RabbitMQ.
    async fn cancel(&mut self, tag: &str) -> Result<(), Failure> {
        let Some(number) = self.consumers.stop(tag).await else { return Ok(()) };
        self.take_arrived(number).await?;
        let held = self.unsettled.iter().find(|held| held.consumer == Some(number)).map(|held| &held.delivery);
        if let Some(delivery) = held {
            // It changes nothing. The answer comes when nothing more is leased.
            let _ = delivery.extend(Duration::ZERO).await;
        }
        self.take_arrived(number).await?;
        if let Some(consumer) = self.consumers.leave(number) {
            self.settling.close(consumer);
        }
        self.settling.finish().await;
        Ok(())
    }

    /// Sends the deliveries that have arrived for one consumer.
    async fn take_arrived(&mut self, number: u64) -> Result<(), Failure> {
        loop {
            self.finish_transfer().await?;
            let arrived = poll_fn(|context| Poll::Ready(ready(self.consumers.poll_one(number, context)))).await;
            let Some(arrival) = arrived else { return Ok(()) };
            self.take_arrivals(arrival).await?;
        }
    }

    async fn adjust(&mut self) {
        self.consumers.adjust(self.limit, self.prefetched()).await;
    }

    fn deliver(&mut self, number: u64, delivery: Delivery) {
        let bytes = delivery.message.body.len() + delivery.omitted_bytes as usize;
        let Some(consumer) = self.consumers.send(number, bytes) else { return };
        self.send(delivery, Announcement::Deliver(consumer), Some(number), self.consumers.is_without_acks(number));
    }

    /// Notes what the client says of its deliveries; in a transaction, until it commits.
    async fn settle(&mut self, tag: u64, multiple: bool, verdict: Verdict) -> Result<(), Failure> {
        // The client can answer before this task has seen the end of the transfer. Tag 0 covers all deliveries.
        if self.sending.as_ref().is_some_and(|sending| tag == sending.held.tag || tag == 0) {
            Box::pin(self.finish_transfer()).await?;
        }
        let was_full = self.prefetched() >= self.limit as usize;
        let settled = self.unsettled.take(tag, multiple)?;
        match &mut self.transaction {
            Some(transaction) => transaction.settled.extend(settled.into_iter().map(|held| (held, verdict))),
            None => self.settle_held(settled, verdict),
        }
        if was_full {
            self.adjust().await;
        }
        Ok(())
    }

    fn settle_held(&mut self, settled: Vec<Held>, verdict: Verdict) {
        let done_with: Vec<_> = settled.iter().filter_map(|held| self.consumers.settled(held.consumer?)).collect();
        self.settling.settle_by_queue(settled.into_iter().map(|held| held.delivery), verdict, &self.retries);
        done_with.into_iter().for_each(|consumer| self.settling.close(consumer));
    }

    /// Gives back what the client has, which was a try of each, and what it was not sent, which was none.
    async fn leave(self: Box<Self>) -> Outbox {
        let Channel { mut unsettled, transaction, consumers, mut settling, retries, outbox, .. } = *self;
        let undone = transaction.unwrap_or_default().settled.into_iter().map(|(held, _)| held);
        let held = undone.chain(unsettled.take_all()).map(|held| held.delivery);
        // Before those that are closed return what the client was not sent.
        settling.finish().await;
        settling.settle_by_queue(held, Verdict::Retry(None), &retries);
        settling.finish().await;
        consumers.into_all().for_each(|consumer| settling.close(consumer));
        settling.finish().await;
        outbox
    }
}

/// What is there without waiting.
fn ready<T>(polled: Poll<T>) -> Option<T> {
    match polled {
        Poll::Ready(ready) => Some(ready),
        Poll::Pending => None,
    }
}
