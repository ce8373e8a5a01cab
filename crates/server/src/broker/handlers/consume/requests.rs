//! Reads a stream's requests, and responds to them when they complete.

use dwell_proto::api::MessageStream;
use dwell_proto::v1::consume_request::Request as ConsumerRequest;
use dwell_proto::v1::consume_response::Response as ConsumerResponse;
use dwell_proto::{metadata, v1};
use futures::future::FutureExt;
use futures::stream::StreamExt;
use tonic::Status;

use super::attachment::DetachReason;
use super::{ConsumerStream, Done, StreamEnd, YIELD_AFTER, refused};
use crate::status::unavailable;

impl ConsumerStream {
    pub(super) async fn take_requests(
        &mut self,
        first: Result<Option<v1::ConsumeRequest>, Status>,
        requests: &mut MessageStream<v1::ConsumeRequest>,
    ) -> Result<(), StreamEnd> {
        let mut next = first;
        for taken in 1..=YIELD_AFTER {
            match next {
                Ok(Some(request)) => self.request(request).await?,
                Ok(None) => {
                    self.close_all();
                    break;
                }
                Err(status) if status.metadata().contains_key(metadata::STOPPING) => {
                    self.is_forwarder_stopping = true;
                    break;
                }
                Err(status) if status.code() == tonic::Code::InvalidArgument => return Err(StreamEnd::Refused(status)),
                Err(_) => return Err(StreamEnd::Gone),
            }
            if taken == YIELD_AFTER || !self.may_read() {
                break;
            }
            match requests.message().now_or_never() {
                Some(message) => next = message,
                None => break,
            }
        }
        Ok(())
    }

    async fn request(&mut self, request: v1::ConsumeRequest) -> Result<(), StreamEnd> {
        let number = request.consumer;
        if request.started.is_some()
            && let Some(consumer) = self.consumers.get_mut(&number)
        {
            consumer.started = consumer.started.max(request.started);
        }
        let settles = matches!(
            request.request,
            Some(ConsumerRequest::Ack(_) | ConsumerRequest::Nack(_) | ConsumerRequest::Extend(_))
        );
        // A consumer attached as the queue's exclusive owner must not ack, nack or extend leases, because it may lack
        // read permission on the queue.
        if settles && self.consumers.get(&number).is_some_and(|consumer| consumer.exclusive_owner) {
            return Err(refused("consumer", format!("{number} is an exclusive owner and cannot settle leases")));
        }
        match request.request {
            Some(ConsumerRequest::Attach(attach)) => return self.attach(number, attach, request.started),
            Some(ConsumerRequest::Ack(ack)) => self.ack(number, ack).await,
            Some(ConsumerRequest::Nack(nack)) => self.nack(number, nack).await,
            Some(ConsumerRequest::Extend(extend)) => self.extend(number, extend).await,
            Some(ConsumerRequest::Credit(credit)) => self.set_credit(number, credit).await,
            Some(ConsumerRequest::Demand(demand)) => self.demand(number, demand),
            Some(ConsumerRequest::Take(_) | ConsumerRequest::Unsent(_))
                if self.handler.namespace.partition().is_none() =>
            {
                return Err(refused("request", "is used only between nodes"));
            }
            Some(ConsumerRequest::Take(take)) => self.take(number, take).await,
            Some(ConsumerRequest::Unsent(unsent)) => Box::pin(self.on_unsent(number, unsent)).await,
            Some(ConsumerRequest::Close(_)) => self.leave(number, DetachReason::Closed),
            Some(ConsumerRequest::Detach(_)) => self.leave(number, DetachReason::Graceful),
            None => return Err(refused("request", "must not be empty")),
        }
        Ok(())
    }

    pub(super) async fn take_done(&mut self, first: Done) -> Result<(), StreamEnd> {
        self.done(first).await?;
        for _ in 1..YIELD_AFTER {
            let Some(Some(done)) = self.pending.next().now_or_never() else { break };
            self.done(done).await?;
        }
        Ok(())
    }

    async fn done(&mut self, done: Done) -> Result<(), StreamEnd> {
        match done {
            Done::Attached { number, attachment, outcome } => {
                Box::pin(self.attached(number, attachment, outcome)).await
            }
            Done::Settled { number, leases, outcome } => {
                self.settling_leases -= leases;
                let settled = outcome.map_err(StreamEnd::Failed)?;
                self.batch.push(number, ConsumerResponse::Settled(settled));
                Ok(())
            }
            Done::CreditSet { number, attachment, credit, outcome } => {
                self.credit_set(number, attachment, credit, outcome);
                Ok(())
            }
            Done::Demanded { number, attachment, outcome } => {
                self.demanded(number, attachment, outcome);
                Ok(())
            }
            Done::Extended => Ok(()),
            Done::Detached { is_applied: false, .. } => {
                Err(StreamEnd::Failed(unavailable("the leader changed before the consumer was closed")))
            }
            Done::Detached { number, is_applied: true } => {
                let ended = v1::ConsumerEnded { failure: None };
                self.batch.push(number, ConsumerResponse::Ended(ended));
                Ok(())
            }
        }
    }
}
