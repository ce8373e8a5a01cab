//! A link on which the gateway sends: its credit, drains, and the division of messages into frames.

use std::collections::VecDeque;
use std::task::{Context as TaskContext, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use dwell_amqp::common::{Settlement, Unacked, UnackedDelivery};
use dwell_client::{Delivery, Error as ClientError};
use dwell_pools::{TransferError, Transferred};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::loading::{ENVELOPE_BYTES, Loaded, Loading, Step};
use super::subscription::{Departure, Subscription, abandoned, consumer_error};
use crate::codec::performative::{Attach, Flow, SENDS_SETTLED};
use crate::context::Context;
use crate::error::Error;
use crate::message::outbound::{self, Envelope};
use crate::output::Output;
use crate::window::{LinkFlow, TransferFrame, Window};

/// The size of the frames that a link may write before the next link has its turn.
const TURN_BYTES: usize = 64 * 1024;
/// An upper bound on the memory of a waiting reply, beyond its bytes.
const REPLY_OVERHEAD_BYTES: usize = 128;
/// The time for which a link that the gateway has detached keeps its messages, unless the client answers sooner.
const DETACH_TIMEOUT: Duration = Duration::from_secs(5);

/// The parts of a session and its connection that a link writes to.
pub struct Wire<'a> {
    pub context: &'a Context,
    pub output: &'a mut Output,
    pub window: &'a mut Window,
    pub unacked: &'a mut Unacked,
}

/// A message that is sent frame by frame, as the session's window and the output allow.
struct Sending {
    /// The delivery's tag, once its first frame has been sent.
    tag: Option<u64>,
    /// The bytes that are ready to be sent.
    rest: Bytes,
    /// The source of further bytes. A reply has none.
    loading: Option<Loading>,
    /// The lease, until the first frame. From then on the session holds it, because the client may settle it.
    held: Option<UnackedDelivery>,
}

/// The origin of a link's messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// A queue that the client has named.
    Queue,
    /// The queue for direct replies with this name, which exists only for the link.
    Dynamic(String),
    /// The management node. It answers the requests on the incoming link with this name.
    Management(String),
}

/// A request to use up the credit. It takes rounds of two steps: the cluster applies the credit, and then a pause.
/// After the second step, all that the first has leased has arrived, and nothing more is on its way.
struct Drain {
    is_pausing: bool,
    applied: Option<BoxFuture<'static, Result<(), ClientError>>>,
    /// The number of deliveries in this round at which the consumer's own credit may have held back others.
    deliveries_left: u32,
}

pub struct Outgoing {
    handle: u32,
    pub source: Source,
    /// The consumer. A management link has none.
    pub subscription: Option<Subscription>,
    sends_settled: bool,
    message_bytes_max: usize,
    delivery_count: u32,
    credit: u32,
    drain: Option<Drain>,
    replies: VecDeque<Bytes>,
    sending: Option<Box<Sending>>,
    /// The time by which the client must answer, if the gateway has detached the link.
    detach_deadline: Option<Instant>,
}

impl Outgoing {
    pub fn new(attach: &Attach<'_>, source: Source, subscription: Option<Subscription>) -> Outgoing {
        let limit = usize::try_from(attach.max_message_size).ok().filter(|bytes| *bytes > 0);
        Outgoing {
            handle: attach.handle,
            source,
            subscription,
            sends_settled: attach.snd_settle_mode == SENDS_SETTLED,
            message_bytes_max: limit.unwrap_or(usize::MAX),
            delivery_count: 0,
            credit: 0,
            drain: None,
            replies: VecDeque::new(),
            sending: None,
            detach_deadline: None,
        }
    }

    pub fn state(&self) -> LinkFlow {
        let drain = self.drain.is_some();
        LinkFlow { handle: self.handle, delivery_count: self.delivery_count, credit: self.credit, drain }
    }

    /// Takes the credit from a `flow`.
    pub fn update(&mut self, flow: &Flow) {
        let Some(granted) = flow.link_credit else { return };
        let in_transit = self.delivery_count.wrapping_sub(flow.delivery_count.unwrap_or(0));
        self.credit = granted.saturating_sub(in_transit);
        self.drain = flow.drain.then(|| self.start_drain());

        if let Some(subscription) = &mut self.subscription {
            subscription.set_stopped(flow.drain || granted == 0, self.credit > 0);
        }
    }

    /// Stops sending, because the gateway detaches the link. It stays open for the outcomes that are on their way, since
    /// a message would return early if its retry delay were dropped.
    ///
    /// The `overdue` deliveries use an attempt. The connection has `unsettled` ones in all.
    pub fn start_detaching(&mut self, overdue: Vec<UnackedDelivery>, unsettled: usize) {
        self.credit = 0;
        self.drain = None;
        let unsent = self.sending.take().and_then(|sending| sending.held);
        self.settle(unsent, Settlement::Requeue);
        self.settle(overdue, abandoned(unsettled));

        self.detach_deadline = Some(Instant::now() + DETACH_TIMEOUT);
        if let Some(subscription) = &mut self.subscription {
            subscription.set_detached();
        }
    }

    /// Returns the time at which the link must be closed, after [`Self::start_detaching`].
    pub fn detach_deadline(&self) -> Option<Instant> {
        self.detach_deadline
    }

    /// Queues a message from the gateway itself.
    pub fn push_reply(&mut self, reply: Bytes) {
        self.replies.push_back(reply);
    }

    /// Returns the memory of the replies that have not been sent completely.
    pub fn reply_bytes(&self) -> usize {
        let started = self.sending.iter().filter(|sending| sending.loading.is_none()).map(|sending| &sending.rest);
        self.replies.iter().chain(started).map(|reply| reply.len() + REPLY_OVERHEAD_BYTES).sum()
    }

    /// Tells the cluster how many messages this link can send. `may_lease` is false if its session can send none.
    pub async fn update_credit(&mut self, may_lease: bool) {
        let is_pausing = self.drain.as_ref().is_some_and(|drain| drain.is_pausing);
        let unstarted = self.replies.len() + self.sending.iter().filter(|sending| sending.tag.is_none()).count();
        let sendable = if may_lease && !is_pausing { self.credit.saturating_sub(unstarted as u32) } else { 0 };

        if let Some(subscription) = &mut self.subscription {
            subscription.update_credit(sendable).await;
        }
    }

    /// Drives the settlements and, if `may_send`, writes frames. Returns whether anything changed, in which case
    /// [`Self::update_credit`] must be called before the next poll.
    ///
    /// # Errors
    ///
    /// Fails if the link must be detached.
    pub fn poll(&mut self, task: &mut TaskContext<'_>, wire: &mut Wire<'_>, may_send: bool) -> Result<bool, Error> {
        let mut is_changed = self.subscription.as_mut().is_some_and(|it| it.poll_settlements(task));
        is_changed |= self.write_confirmations(task, wire);
        if self.detach_deadline.is_some() {
            return Ok(is_changed);
        }

        let turn_end = wire.output.len() + TURN_BYTES;
        let mut is_idle = false;
        while may_send && !is_idle && wire.output.len() < turn_end && wire.window.frames_left() > 0 {
            is_idle = self.poll_send(task, wire)?.is_pending();
            is_changed |= !is_idle;
        }

        let has_sent_all = self.sending.is_none() && (is_idle || self.credit == 0);
        Ok(is_changed || has_sent_all && self.poll_drain(task, wire)?.is_ready())
    }

    /// Returns the link's messages to their queue, and closes its consumer.
    pub async fn close(self, unsettled: Vec<UnackedDelivery>, departure: Departure) {
        let Some(mut subscription) = self.subscription else { return };
        subscription.settle(self.sending.and_then(|sending| sending.held), Settlement::Requeue);
        subscription.close(unsettled, departure).await;
    }

    /// Settles the deliveries whose outcome the cluster has applied. Returns whether there were any.
    fn write_confirmations(&mut self, task: &mut TaskContext<'_>, wire: &mut Wire<'_>) -> bool {
        let Some(subscription) = &mut self.subscription else { return false };
        let mut has_written = false;
        while let Poll::Ready(Some(confirmation)) = subscription.poll_confirmation(task) {
            confirmation.write(wire.window, wire.output);
            has_written = true;
        }
        has_written
    }

    /// Takes one step toward sending a message. The session's window must be open.
    fn poll_send(&mut self, task: &mut TaskContext<'_>, wire: &mut Wire<'_>) -> Poll<Result<(), Error>> {
        if self.sending.is_some() {
            return self.poll_sending(task, wire);
        }
        if let Some(reply) = self.replies.pop_front_if(|_| self.credit > 0) {
            self.sending = Some(Box::new(Sending { tag: None, rest: reply, loading: None, held: None }));
            return Poll::Ready(Ok(()));
        }

        let Some(subscription) = &mut self.subscription else { return Poll::Pending };
        let delivery = ready!(subscription.poll_next(task))?;
        let source = subscription.source.clone();
        let consumer = Some(self.handle.into());
        let hold = |tag, delivery| UnackedDelivery::new(tag, delivery, source, consumer);

        // The client has withdrawn credit while this message was on its way.
        if self.credit == 0 {
            subscription.settle([hold(0, delivery)], Settlement::Requeue);
        } else if let Some(tag) = self.try_to_write(&delivery, wire) {
            wire.unacked.insert(hold(tag, delivery));
            self.finish(tag, wire);
        } else {
            let client = wire.context.account.client.clone();
            let loading = Some(Loading::start(client, wire.output.flow().clone(), &delivery, self.message_bytes_max));
            let held = Some(hold(0, delivery));
            self.sending = Some(Box::new(Sending { tag: None, rest: Bytes::new(), loading, held }));
        }
        Poll::Ready(Ok(()))
    }

    /// Writes a whole delivery and returns its tag, unless that would need to wait or the message is too large.
    fn try_to_write(&mut self, delivery: &Delivery, wire: &mut Wire<'_>) -> Option<u64> {
        let bytes = delivery.message_bytes() + ENVELOPE_BYTES;
        if delivery.omitted_bytes > 0 || !wire.output.try_reserve(bytes) {
            return None;
        }

        let mut encoded = BytesMut::with_capacity(bytes);
        outbound::write(&mut encoded, &delivery.message, &Envelope::of(delivery));
        let mut payloads = encoded.chunks(wire.output.payload_bytes_max());
        if payloads.len() > wire.window.frames_left() || encoded.len() > self.message_bytes_max {
            return None;
        }

        let tag = self.start(wire);
        while let Some(payload) = payloads.next() {
            wire.window.write_transfer(wire.output, self.frame(tag, payloads.len() > 0), payload);
        }
        Some(tag)
    }

    /// Writes the next frame of the message in progress, or waits for its next bytes.
    fn poll_sending(&mut self, task: &mut TaskContext<'_>, wire: &mut Wire<'_>) -> Poll<Result<(), Error>> {
        let Some(mut sending) = self.sending.take() else { return Poll::Pending };
        if sending.tag.is_none() && self.credit == 0 {
            match sending.held {
                Some(held) => self.settle([held], Settlement::Requeue),
                None => self.replies.push_front(sending.rest),
            }
            return Poll::Ready(Ok(()));
        }

        if sending.rest.is_empty()
            && let Some(loading) = &mut sending.loading
        {
            match loading.poll_next(task) {
                Poll::Ready(Step::Chunk(chunk)) => sending.rest = chunk,
                Poll::Ready(Step::Done(loaded)) => return Poll::Ready(self.end_sending(*sending, loaded, wire)),
                Poll::Pending => {
                    self.sending = Some(sending);
                    return Poll::Pending;
                }
            }
        }

        let tag = *sending.tag.get_or_insert_with(|| self.start(wire));
        if let Some(held) = sending.held.take() {
            wire.unacked.insert(UnackedDelivery { tag, ..held });
        }
        let length = sending.rest.len().min(wire.output.payload_bytes_max());
        let more = length < sending.rest.len() || sending.loading.is_some();
        wire.window.write_transfer(wire.output, self.frame(tag, more), &sending.rest[..length]);
        wire.output.retain(sending.rest.clone());

        sending.rest.advance(length);
        if sending.rest.is_empty() {
            // An empty slice would still hold the reservation, which the next chunk may be waiting for.
            sending.rest = Bytes::new();
        }
        self.sending = more.then_some(sending);
        Poll::Ready(Ok(()))
    }

    /// Writes the last frame of a message that was loaded, or aborts its delivery.
    fn end_sending(&mut self, sending: Sending, loaded: Loaded, wire: &mut Wire<'_>) -> Result<(), Error> {
        self.settle(sending.held, Settlement::Requeue);
        if let Some(tag) = sending.tag {
            let aborted = !matches!(loaded, Ok(Transferred::All));
            wire.window.write_transfer(wire.output, TransferFrame { aborted, ..self.frame(tag, false) }, &[]);
            if aborted {
                self.settle(wire.unacked.take_where(tag..=tag, |_| true), Settlement::Requeue);
            } else {
                self.finish(tag, wire);
            }
        }

        match loaded {
            Err(TransferError::Load(error)) => Err(error),
            _ => Ok(()),
        }
    }

    /// Uses one credit, and returns the tag of the new delivery.
    fn start(&mut self, wire: &mut Wire<'_>) -> u64 {
        debug_assert!(self.credit > 0);
        self.credit = self.credit.saturating_sub(1);
        self.delivery_count = self.delivery_count.wrapping_add(1);
        self.drain.iter_mut().for_each(|drain| drain.deliveries_left = drain.deliveries_left.saturating_sub(1));
        wire.unacked.next_tag()
    }

    fn frame(&self, tag: u64, more: bool) -> TransferFrame {
        TransferFrame { handle: self.handle, tag, settled: self.sends_settled, more, aborted: false }
    }

    /// Counts a delivery that has been written completely, and acknowledges it if it was sent settled.
    fn finish(&mut self, tag: u64, wire: &mut Wire<'_>) {
        wire.context.peer.shared.metrics.delivered.inc();
        if self.sends_settled {
            self.settle(wire.unacked.take_where(tag..=tag, |_| true), Settlement::Ack);
        }
    }

    fn settle(&mut self, deliveries: impl IntoIterator<Item = UnackedDelivery>, settlement: Settlement) {
        if let Some(subscription) = &mut self.subscription {
            subscription.settle(deliveries, settlement);
        }
    }

    fn start_drain(&self) -> Drain {
        let ahead = self.subscription.as_ref().map_or(0, Subscription::ahead);
        Drain { is_pausing: false, applied: None, deliveries_left: ahead / 2 }
    }

    /// Takes the next step of a drain. All messages that have arrived must have been sent.
    fn poll_drain(&mut self, task: &mut TaskContext<'_>, wire: &mut Wire<'_>) -> Poll<Result<(), Error>> {
        let Some(drain) = &mut self.drain else { return Poll::Pending };
        if let Some(subscription) = self.subscription.as_ref().filter(|_| self.credit > 0) {
            ready!(drain.applied.get_or_insert_with(|| subscription.flush()).poll_unpin(task))
                .map_err(consumer_error)?;
            drain.applied = None;
            if !drain.is_pausing {
                drain.is_pausing = true;
                return Poll::Ready(Ok(()));
            }
            if drain.deliveries_left == 0 {
                self.drain = Some(self.start_drain());
                return Poll::Ready(Ok(()));
            }
        }

        self.delivery_count = self.delivery_count.wrapping_add(std::mem::take(&mut self.credit));
        wire.window.write_flow(wire.output, Some(self.state()));
        self.drain = None;
        Poll::Ready(Ok(()))
    }
}
