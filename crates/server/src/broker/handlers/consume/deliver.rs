//! Converts a stream's events to responses without exceeding the delivery memory limit.

use dwell_machine::{Delivery, Lease, PullStatus};
use dwell_pools::{Admission, STALL_TIMEOUT, Transferred};
use dwell_proto::v1;
use dwell_proto::v1::consume_response::Response;
use futures::future::{BoxFuture, FutureExt as _};
use tokio::sync::mpsc::error::TrySendError;

use super::batch::{Batch, LARGE_BYTES, announcement};
use super::consumer::Phase;
use super::in_transit::InTransit;
use super::{ConsumerStream, StreamEnd, closed};
use crate::broker::convert::MachineEnum as _;
use crate::broker::dispatcher::StreamEvent;
use crate::broker::output::{Chunk, Content};
use crate::status::failure_of;

/// The maximum number of messages to read at once.
const PREFETCH_MAX: usize = 256;

/// A delivery that is waiting for memory. Later events on the stream wait behind it, but acks, nacks and heartbeats are
/// still processed.
pub(super) struct Throttled {
    pub(super) attachment: u64,
    pub(super) delivery: Delivery,
    admission: BoxFuture<'static, Admission>,
}

/// Waits until memory is available for the throttled delivery. Never completes if `throttled` is `None`. Cancel safe.
pub(super) async fn admitted(throttled: &mut Option<Throttled>) -> Admission {
    match throttled {
        Some(throttled) => (&mut throttled.admission).await,
        None => std::future::pending().await,
    }
}

/// The outcome of waiting for the client to make room for responses.
pub(super) enum Sent {
    Queued,
    /// The message no longer exists, so nothing was sent.
    Removed {
        attachment: u64,
    },
    /// The client has not made room for this chunk in time.
    Stalled(Chunk<v1::ConsumeResponse>),
    Failed(StreamEnd),
}

/// Waits for the outcome of `sending`. Never completes if it is `None`. Cancel safe.
pub(super) async fn sent(sending: &mut Option<BoxFuture<'static, Sent>>) -> Sent {
    match sending {
        Some(sending) => sending.await,
        None => std::future::pending().await,
    }
}

impl ConsumerStream {
    /// Returns whether further deliveries must wait, either for memory or for the client.
    pub(super) fn is_blocked(&self) -> bool {
        self.throttled.is_some() || self.sending.is_some()
    }

    /// Handles events until the batch is full or a delivery has to wait.
    pub(super) fn take_events(&mut self) -> Result<(), StreamEnd> {
        let mut prefetched = 0;
        while !self.is_blocked() && !self.batch.is_full() {
            if prefetched == 0 {
                prefetched = self.prefetch()?;
            }
            let Some((attachment, event)) = self.subscription.pop() else { break };
            prefetched = prefetched.saturating_sub(1);
            self.event(attachment, event)?;
        }
        // Prefetched messages must not outlive the batch's memory reservation.
        self.subscription.next_deliveries().take(prefetched).for_each(|delivery| delivery.message = None);
        Ok(())
    }

    /// Reads the messages of the next deliveries that fit into the batch, and returns the number of those deliveries.
    fn prefetch(&mut self) -> Result<usize, StreamEnd> {
        let limit = self.message_limit;
        let mut bytes = 0;
        let deliveries = self.subscription.next_deliveries().take(PREFETCH_MAX).take_while(|delivery| {
            bytes += limit.size_of(delivery);
            delivery.message.is_none() && self.batch.fits(bytes) && self.batch.try_reserve(&self.output.flow, bytes)
        });
        let deliveries: Vec<_> = deliveries.collect();
        let count = deliveries.len();
        self.handler.loader.prefetch(deliveries, limit).map_err(|error| StreamEnd::Failed(error.into()))?;
        Ok(count)
    }

    fn event(&mut self, attachment: u64, mut event: StreamEvent) -> Result<(), StreamEnd> {
        let Some(&number) = self.numbers.get(&attachment) else { return Ok(()) };
        let Some(consumer) = self.consumers.get_mut(&number) else { return Ok(()) };
        if let Phase::Attaching { early, .. } = &mut consumer.phase {
            event.release_message();
            early.push(event);
            return Ok(());
        }
        match event {
            StreamEvent::Deliver(delivery) => {
                let bytes = self.message_limit.size_of(&delivery);
                if !self.batch.try_reserve(&self.output.flow, bytes) {
                    let admission = self.output.flow.clone().admit(bytes).boxed();
                    self.throttled =
                        Some(Throttled { attachment, delivery: Delivery { message: None, ..delivery }, admission });
                    return Ok(());
                }
                let in_transit = InTransit::new(attachment, &delivery);
                let delivery = self.handler.loader.delivery(&consumer.queue, delivery, self.message_limit);
                let Some(delivery) = delivery.map_err(|error| StreamEnd::Failed(error.into()))? else {
                    self.refund_demand(number);
                    return Ok(());
                };
                // Leave out other deliveries, which are the most frequent and are sent too quickly to matter.
                if in_transit.has_deadline || bytes > LARGE_BYTES {
                    self.transit.push(in_transit);
                }
                consumer.holding.take(&delivery);
                self.batch.deliver(number, delivery);
            }
            StreamEvent::Revoked(Lease { sequence, token }, reason) => {
                self.batch.revoke(number, v1::Lease { sequence, token }, reason.to_api());
            }
            StreamEvent::FlowChanged { on_demand } => {
                consumer.on_demand = on_demand;
                self.unsubmitted_demand.remove(&number);
                self.batch.push(number, Response::FlowChanged(v1::FlowChanged { on_demand }));
            }
            StreamEvent::Pulled(PullStatus { held, is_isolated, answers_take, has_ready, has_suspect, .. }) => {
                let status = v1::PullStatus { held: Some(held), is_isolated, answers_take, has_ready, has_suspect };
                self.batch.push(number, Response::Pulled(status));
            }
            StreamEvent::Ready => {
                self.batch.push(number, Response::Pulled(v1::PullStatus { has_ready: true, ..Default::default() }));
            }
            StreamEvent::Close(reason) => {
                let failure = failure_of(closed(&consumer.queue, reason));
                self.end(number, failure);
            }
        }
        Ok(())
    }

    /// Starts sending the delivery that was waiting for memory, unless its consumer has been closed.
    pub(super) fn send_throttled(&mut self, admission: Admission) {
        let Some(Throttled { attachment, delivery, .. }) = self.throttled.take() else { return };
        let Some(&number) = self.numbers.get(&attachment) else { return };
        let Some(consumer) = self.consumers.get_mut(&number) else { return };
        self.subscription.release_messages();
        consumer.holding.take_unloaded();
        self.transit.push(InTransit::new(attachment, &delivery));
        let loader = self.handler.loader.clone();
        let queue = consumer.queue.clone();
        let limit = self.message_limit;
        let is_large = limit.size_of(&delivery) > LARGE_BYTES;
        let load = move || {
            Ok(loader.delivery(&queue, delivery.clone(), limit)?.map(|delivery| {
                let response = Some(Response::Deliveries(v1::Deliveries { deliveries: vec![delivery] }));
                let response = v1::ConsumeResponse { consumer: number, response };
                is_large.then(announcement).into_iter().chain([response]).collect()
            }))
        };
        let output = self.output.clone();
        self.sending = Some(Box::pin(async move {
            match output.transfer(admission, load).await {
                Ok(Transferred::All) => Sent::Queued,
                Ok(Transferred::Nothing) => Sent::Removed { attachment },
                Err(_) if output.chunks.is_closed() => Sent::Failed(StreamEnd::Gone),
                Err(status) => Sent::Failed(StreamEnd::Failed(status)),
            }
        }));
    }

    /// Starts sending the batched responses, unless earlier ones are still being sent.
    pub(super) fn flush(&mut self) -> Result<(), StreamEnd> {
        if self.sending.is_some() {
            return Ok(());
        }
        let Some(chunk) = self.batch.take(self.output.encoding) else { return Ok(()) };
        self.is_silent = false;
        if let Chunk::Deliveries(Content::Protobuf(data)) = &chunk {
            self.output.progress.queue(data.len());
        }
        self.transit.queued();
        let chunk = match self.output.chunks.try_send(chunk) {
            Ok(()) => return Ok(()),
            Err(TrySendError::Closed(_)) => return Err(StreamEnd::Gone),
            Err(TrySendError::Full(chunk)) => chunk,
        };
        let chunks = self.output.chunks.clone();
        self.sending = Some(Box::pin(async move {
            let sent = chunks.send_timeout(chunk, STALL_TIMEOUT).await;
            sent.map_or_else(|unsent| Sent::Stalled(unsent.into_inner()), |()| Sent::Queued)
        }));
        Ok(())
    }

    /// Handles the outcome of `sending`.
    pub(super) fn take_sent(&mut self, sent: Sent) -> Result<(), StreamEnd> {
        self.sending = None;
        match sent {
            Sent::Queued => self.transit.queued(),
            Sent::Removed { attachment } => {
                self.transit.queued();
                if let Some(&number) = self.numbers.get(&attachment) {
                    self.refund_demand(number);
                }
            }
            Sent::Stalled(chunk) => {
                self.release_memory();
                let chunks = self.output.chunks.clone();
                self.sending = Some(Box::pin(async move {
                    chunks.send(chunk).await.map_or(Sent::Failed(StreamEnd::Gone), |()| Sent::Queued)
                }));
            }
            Sent::Failed(end) => {
                // No response can follow an incomplete one.
                self.batch = Batch::default();
                return Err(end);
            }
        }
        Ok(())
    }

    /// Drops the stream's cached messages, and cancels any pending memory reservation.
    pub(super) fn release_memory(&mut self) {
        if let Some(Throttled { attachment, delivery, .. }) = self.throttled.take() {
            self.subscription.push_front(attachment, StreamEvent::Deliver(delivery));
        }
        self.subscription.release_messages();
    }

    /// Waits until all responses have been queued.
    pub(super) async fn finish_sending(&mut self) -> Result<(), StreamEnd> {
        loop {
            self.flush()?;
            let Some(sending) = &mut self.sending else { return Ok(()) };
            let sent = sending.await;
            self.take_sent(sent)?;
        }
    }
}
