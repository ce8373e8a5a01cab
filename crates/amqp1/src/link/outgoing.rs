//! A link on which the gateway sends: its credit, drains, and the division of messages into frames.

use std::collections::VecDeque;
use std::task::{Context as TaskContext, Poll, ready};

use bytes::{Buf as _, Bytes, BytesMut};
use dwell_amqp::common::{Settlement, Unacked, UnackedDelivery};
use dwell_client::{Delivery, Error as ClientError};
use dwell_pools::{TransferError, Transferred};
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::loading::{ENVELOPE_BYTES, Loaded, Loading, Step};
use super::subscription::{Departure, Subscription, consumer_error};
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
    /// The source of further bytes, and the lease. A reply has neither.
    leased: Option<(Loading, UnackedDelivery)>,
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
    /// The name of a management link, or of the queue behind a dynamic source.
    pub reply_name: Option<String>,
    /// The consumer. A management link has none.
    pub subscription: Option<Subscription>,
    sends_settled: bool,
    message_bytes_max: usize,
    delivery_count: u32,
    credit: u32,
    drain: Option<Drain>,
    replies: VecDeque<Bytes>,
    sending: Option<Box<Sending>>,
}

impl Outgoing {
    pub fn new(attach: &Attach<'_>, subscription: Option<Subscription>, reply_name: Option<String>) -> Outgoing {
        let limit = usize::try_from(attach.max_message_size).ok().filter(|bytes| *bytes > 0);
        Outgoing {
            handle: attach.handle,
            reply_name,
            subscription,
            sends_settled: attach.snd_settle_mode == SENDS_SETTLED,
            message_bytes_max: limit.unwrap_or(usize::MAX),
            delivery_count: 0,
            credit: 0,
            drain: None,
            replies: VecDeque::new(),
            sending: None,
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

    /// Queues a message from the gateway itself.
    pub fn push_reply(&mut self, reply: Bytes) {
        self.replies.push_back(reply);
    }

    /// Returns the memory of the replies that have not been sent completely.
    pub fn reply_bytes(&self) -> usize {
        let started = self.sending.iter().filter(|sending| sending.leased.is_none()).map(|sending| &sending.rest);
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
    pub async fn close(self, mut unsettled: Vec<UnackedDelivery>, departure: Departure) {
        let Some(mut subscription) = self.subscription else { return };
        match self.sending.and_then(|sending| Some((sending.tag, sending.leased?.1))) {
            // A message that is too large for its client can be the reason that the connection was lost.
            Some((Some(_), held)) => unsettled.push(held),
            Some((None, held)) => subscription.settle([held], Settlement::Requeue),
            None => {}
        }
        subscription.close(unsettled, departure).await;
    }

    /// Takes one step toward sending a message. The session's window must be open.
    fn poll_send(&mut self, task: &mut TaskContext<'_>, wire: &mut Wire<'_>) -> Poll<Result<(), Error>> {
        if self.sending.is_some() {
            return self.poll_sending(task, wire);
        }
        if let Some(reply) = self.replies.pop_front_if(|_| self.credit > 0) {
            self.sending = Some(Box::new(Sending { tag: None, rest: reply, leased: None }));
            return Poll::Ready(Ok(()));
        }

        let Some(subscription) = &mut self.subscription else { return Poll::Pending };
        let delivery = ready!(subscription.poll_next(task))?;
        let source = subscription.source.clone();
        let consumer = Some(self.handle.into());
        let hold = |tag, delivery| UnackedDelivery::new(tag, delivery, source, consumer);

        // The client has withdrawn credit while this message was on its way, or cannot take it.
        let bytes = delivery.message.body.len().max(delivery.omitted_bytes as usize);
        if self.credit == 0 || bytes > self.message_bytes_max {
            subscription.settle([hold(0, delivery)], Settlement::Requeue);
            return Poll::Ready(if self.credit == 0 { Ok(()) } else { Err(self.too_large(bytes)) });
        }

        match self.try_to_write(&delivery, wire) {
            Some(tag) => self.finish(hold(tag, delivery), wire),
            None => {
                let loading =
                    Loading::start(wire.context.account.client.clone(), wire.output.flow().clone(), &delivery);
                let leased = Some((loading, hold(0, delivery)));
                self.sending = Some(Box::new(Sending { tag: None, rest: Bytes::new(), leased }));
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Writes a whole delivery and returns its tag, unless that would need to wait.
    fn try_to_write(&mut self, delivery: &Delivery, wire: &mut Wire<'_>) -> Option<u64> {
        let bytes = delivery.message_bytes() + ENVELOPE_BYTES;
        if delivery.omitted_bytes > 0 || !wire.output.try_reserve(bytes) {
            return None;
        }

        let mut encoded = BytesMut::with_capacity(bytes);
        outbound::write(&mut encoded, &delivery.message, &Envelope::of(delivery));
        let mut payloads = encoded.chunks(wire.output.payload_bytes_max());
        if payloads.len() > wire.window.frames_left() {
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
            match sending.leased {
                Some((_, held)) => self.settle(held, Settlement::Requeue),
                None => self.replies.push_front(sending.rest),
            }
            return Poll::Ready(Ok(()));
        }

        if sending.rest.is_empty()
            && let Some((loading, _)) = &mut sending.leased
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
        let length = sending.rest.len().min(wire.output.payload_bytes_max());
        let more = length < sending.rest.len() || sending.leased.is_some();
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
        let Some((_, held)) = sending.leased else { return Ok(()) };
        let is_complete = matches!(loaded, Ok(Transferred::All));
        if let Some(tag) = sending.tag {
            let frame = TransferFrame { aborted: !is_complete, ..self.frame(tag, false) };
            wire.window.write_transfer(wire.output, frame, &[]);
        }

        match sending.tag.filter(|_| is_complete) {
            Some(tag) => self.finish(UnackedDelivery { tag, ..held }, wire),
            None => self.settle(held, Settlement::Requeue),
        }
        match loaded {
            Err(TransferError::Load(error)) => Err(consumer_error(error)),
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

    /// Waits for the client's outcome of a delivery that has been written, unless it was sent settled.
    fn finish(&mut self, held: UnackedDelivery, wire: &mut Wire<'_>) {
        wire.context.peer.shared.metrics.delivered.inc();
        if self.sends_settled { self.settle(held, Settlement::Ack) } else { wire.unacked.insert(held) }
    }

    fn settle(&mut self, held: UnackedDelivery, settlement: Settlement) {
        if let Some(subscription) = &mut self.subscription {
            subscription.settle([held], settlement);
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

    fn too_large(&self, bytes: usize) -> Error {
        Error::too_large(format!(
            "a message of {bytes} bytes exceeds the link's max-message-size of {}; raise it",
            self.message_bytes_max
        ))
    }
}
