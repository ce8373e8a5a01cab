//! Converts a stream's events to responses without exceeding the delivery memory limit.

use dwell_machine::{Delivery, Lease, RevokeReason};
use dwell_pools::{Admission, STALL_TIMEOUT};
use dwell_proto::v1;
use dwell_proto::v1::consume_response::Response;
use futures::future::{BoxFuture, FutureExt as _};

use super::consumer::Phase;
use super::{ConsumerStream, StreamEnd, closed};
use crate::broker::dispatcher::StreamEvent;
use crate::broker::error::failure_of;

/// The maximum number of messages to read at once.
const PREFETCH_MAX: usize = 256;

/// A delivery that is waiting for memory. Later events on the stream wait behind it, but acks, nacks and heartbeats are
/// still processed.
pub(super) struct Throttled {
    attachment: u64,
    delivery: Delivery,
    admission: BoxFuture<'static, Admission>,
}

/// Waits until memory is available for the throttled delivery. Never completes if `throttled` is `None`. Cancel safe.
pub(super) async fn admitted(throttled: &mut Option<Throttled>) -> Admission {
    match throttled {
        Some(throttled) => (&mut throttled.admission).await,
        None => std::future::pending().await,
    }
}

impl ConsumerStream {
    /// Handles events until the batch is full or a delivery has to wait for memory.
    pub(super) fn take_events(&mut self) -> Result<(), StreamEnd> {
        let mut prefetched = 0;
        while self.throttled.is_none() && !self.batch.is_full() {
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
        let (limit, mut bytes) = (self.message_limit, 0);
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
                let delivery = self.handler.loader.delivery(&consumer.queue, delivery, self.message_limit);
                let Some(delivery) = delivery.map_err(|error| StreamEnd::Failed(error.into()))? else {
                    self.refund_demand(number);
                    return Ok(());
                };
                consumer.holding.take(&delivery);
                self.batch.deliver(number, delivery);
            }
            StreamEvent::Revoked(Lease { sequence, token }, reason) => {
                self.batch.revoke(number, v1::Lease { sequence, token }, reason_to_proto(reason));
            }
            StreamEvent::FlowChanged { on_demand } => {
                consumer.on_demand = on_demand;
                self.unsubmitted_demand.remove(&number);
                self.batch.push(number, Response::FlowChanged(v1::FlowChanged { on_demand }));
            }
            StreamEvent::Close(reason) => {
                let failure = failure_of(closed(&consumer.queue, reason));
                self.end(number, failure);
            }
        }
        Ok(())
    }

    /// Sends the delivery that was waiting for memory, unless its consumer has been closed.
    pub(super) async fn send_throttled(&mut self, admission: Admission) -> Result<(), StreamEnd> {
        let Some(Throttled { attachment, delivery, .. }) = self.throttled.take() else { return Ok(()) };
        let Some(&number) = self.numbers.get(&attachment) else { return Ok(()) };
        let Some(consumer) = self.consumers.get_mut(&number) else { return Ok(()) };
        self.subscription.release_messages();
        let mut uncounted = Some(&mut consumer.holding);
        let mut is_removed = false;
        let load = || {
            let loaded = self.handler.loader.delivery(&consumer.queue, delivery.clone(), self.message_limit)?;
            is_removed = loaded.is_none();
            Ok(loaded.map(|delivery| {
                if let Some(holding) = uncounted.take() {
                    holding.take(&delivery);
                }
                let response = Some(Response::Deliveries(v1::Deliveries { deliveries: vec![delivery] }));
                v1::ConsumeResponse { consumer: number, response }
            }))
        };
        let sent = self.output.transfer(admission, load).await;
        if is_removed {
            self.refund_demand(number);
        }
        sent.map_err(|status| if self.output.chunks.is_closed() { StreamEnd::Gone } else { StreamEnd::Failed(status) })
    }

    /// Sends the batched responses. If the client stops reading, this drops the stream's cached messages and cancels
    /// any pending memory reservation.
    pub(super) async fn flush(&mut self) -> Result<(), StreamEnd> {
        let Some(chunk) = self.batch.take(self.output.encoding) else { return Ok(()) };
        self.is_silent = false;
        let Err(unsent) = self.output.chunks.send_timeout(chunk, STALL_TIMEOUT).await else { return Ok(()) };
        if let Some(Throttled { attachment, delivery, .. }) = self.throttled.take() {
            self.subscription.push_front(attachment, StreamEvent::Deliver(delivery));
        }
        self.subscription.release_messages();
        self.output.chunks.send(unsent.into_inner()).await.map_err(|_| StreamEnd::Gone)
    }
}

fn reason_to_proto(reason: RevokeReason) -> v1::RevokeReason {
    match reason {
        RevokeReason::Recalled => v1::RevokeReason::Recalled,
        RevokeReason::Rescheduled => v1::RevokeReason::Rescheduled,
        RevokeReason::Expired => v1::RevokeReason::Expired,
        RevokeReason::TimedOut => v1::RevokeReason::TimedOut,
    }
}
