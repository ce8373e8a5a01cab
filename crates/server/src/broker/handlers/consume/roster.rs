//! Adds consumers to a stream, and removes them when they leave or fail.

use dwell_proto::limits::STREAM_CONSUMERS_MAX;
use dwell_proto::v1::consume_response::Response as ConsumerResponse;
use dwell_proto::{metadata, v1};
use futures::future::FutureExt;

use super::attachment::{Attached, DetachReason};
use super::consumer::{HeldLeases, Phase, StreamConsumer};
use super::{ConsumerStream, Done, StreamEnd, invalid_field, not_attached, refused};
use crate::broker::error::{Invalid, RequestError};
use crate::broker::handlers::deliveries::leases_of;
use crate::broker::validate;
use crate::status::failure_of;

impl ConsumerStream {
    pub(super) fn consumer_of(&mut self, number: u32, attachment: u64) -> Option<&mut StreamConsumer> {
        self.consumers.get_mut(&number).filter(|consumer| consumer.attachment_id == attachment)
    }

    pub(super) fn attach(&mut self, number: u32, attach: v1::Attach, started: Option<u64>) -> Result<(), StreamEnd> {
        if self.consumers.contains_key(&number) {
            let problem = format!("{number} is already attached to this stream");
            return Err(refused("consumer", problem));
        }
        let audit = self.call.caller.audit().for_clients([attach.client_address.as_str()]);
        // Only the attach request needs authorization. A consumer's later requests can affect only the queue that it
        // attached to, and the stream is closed if the user's permissions change.
        if let Err(status) = self.call.caller.authorize(&attach) {
            audit.fail(&status);
            self.end(number, failure_of(status));
            return Ok(());
        }
        let queue_id = attach.queue_id;
        let reconnecting = attach.reconnecting;
        let mut attach = match self.admit(attach) {
            Ok(attach) => attach,
            Err(error) => {
                self.end(number, failure_of(RequestError::from(error)));
                return Ok(());
            }
        };
        // Any client can claim to be a gateway, so always show the connection's address. A node's own gateway has none.
        if let Some(peer) = self.call.metadata.get(metadata::CALLER_ADDRESS).and_then(|it| it.to_str().ok()) {
            attach.address =
                if attach.address.is_empty() { peer.to_owned() } else { format!("{} via {peer}", attach.address) };
        }
        if attach.exclusive_owner {
            audit.own_queue(&attach.queue);
        }
        attach.attachment = rand::random();
        attach.is_new_client = !reconnecting && attach.holding.is_empty() && started.unwrap_or(0) == 0;
        if attach.consumer_id.is_empty() {
            attach.consumer_id = format!("{:032x}", rand::random::<u128>());
        }
        let attachment_id = attach.attachment;
        self.subscription.add(attachment_id);
        self.numbers.insert(attachment_id, number);
        let queue = attach.queue.clone();
        let consumer_id = attach.consumer_id.clone();
        let holding = HeldLeases::new(&attach);
        let phase = Phase::Attaching { early: Vec::new(), credit: None };
        let exclusive_owner = attach.exclusive_owner;
        let (attachment, outcome) = self.handler.attach(self.call.principal.clone(), attach, queue_id);
        let consumer = StreamConsumer {
            queue,
            consumer_id,
            attachment_id,
            attachment,
            exclusive_owner,
            holding,
            requested_credit: v1::SetCredit::default(),
            is_credit_deferred: false,
            deferred_ticks: 0,
            on_demand: false,
            started,
            phase,
        };
        self.consumers.insert(number, consumer);
        self.last_failure = None;
        let attaching = outcome.map(move |outcome| {
            let outcome = outcome.unwrap_or(Err(RequestError::UnexpectedReply));
            Done::Attached { number, attachment: attachment_id, outcome }
        });
        self.pending.push(attaching.boxed());
        Ok(())
    }

    /// Validates an attach request and checks the stream's limits on consumers and credit.
    fn admit(&self, attach: v1::Attach) -> Result<dwell_machine::Attach, Invalid> {
        let attach = validate::attach(attach)?;
        if attach.is_pulled && self.handler.namespace.partition().is_none() {
            return Err(invalid_field("attach.is_pulled", "is used only between nodes"));
        }
        if self.consumers.len() >= STREAM_CONSUMERS_MAX {
            return Err(invalid_field(
                "consumer",
                format!("exceeds the limit of {STREAM_CONSUMERS_MAX} consumers per stream; open another stream"),
            ));
        }
        self.admit_credit("attach.credit", attach.credit)?;
        Ok(attach)
    }

    pub(super) async fn attached(
        &mut self,
        number: u32,
        attachment: u64,
        outcome: Result<Attached, RequestError>,
    ) -> Result<(), StreamEnd> {
        // The client may have detached the consumer in the meantime.
        let Some(consumer) = self.consumer_of(number, attachment) else { return Ok(()) };
        let Attached { consumer: machine_consumer, resumed, lost, on_demand } = match outcome {
            Ok(attached) => attached,
            Err(error) => {
                self.end(number, failure_of(error));
                return Ok(());
            }
        };
        let consumer_id = consumer.consumer_id.clone();
        let queue = consumer.queue.clone();
        let (early, credit) = consumer.attached(machine_consumer);
        consumer.on_demand = on_demand;
        tracing::debug!(namespace = self.handler.namespace.name(), queue, consumer_id, resumed, "consumer attached");
        let response = v1::Attached { consumer_id, resumed, lost: leases_of(lost), on_demand };
        self.batch.push(number, ConsumerResponse::Attached(response));
        if self.is_half_closed {
            // Close the consumer, because the client has closed its side of the stream and can no longer send acks.
            self.leave(number, DetachReason::Closed);
            return Ok(());
        }
        early.into_iter().rev().for_each(|event| self.subscription.push_front(attachment, event));
        if let Some(credit) = credit {
            self.set_credit(number, credit).await;
        }
        self.take_events()
    }

    /// Detaches a consumer at the client's request, and notifies the client once the consumer is detached.
    pub(super) fn leave(&mut self, number: u32, reason: DetachReason) {
        match self.remove(number) {
            Some(consumer) => {
                let leaving = consumer.attachment.leave(reason);
                self.pending
                    .push(leaving.map(move |result| Done::Detached { number, is_applied: result.is_ok() }).boxed());
            }
            None => self.end(number, failure_of(RequestError::from(not_attached(number)))),
        }
    }

    /// Closes all attached consumers gracefully after the client has closed its side of the stream. Consumers that are
    /// still attaching are closed after their attach result is reported.
    pub(super) fn close_all(&mut self) {
        self.is_half_closed = true;
        let is_attached = |consumer: &StreamConsumer| matches!(consumer.phase, Phase::Attached { .. });
        let attached = self.consumers.iter().filter(|(_, consumer)| is_attached(consumer)).map(|(number, _)| *number);
        let mut attached: Vec<u32> = attached.collect();
        attached.sort_unstable();
        attached.into_iter().for_each(|number| self.leave(number, DetachReason::Closed));
    }

    /// Detaches all consumers gracefully, so that they are not counted as having failed.
    pub(super) fn detach_all(&mut self) {
        for (_, consumer) in self.consumers.drain() {
            drop(consumer.attachment.leave(DetachReason::Graceful));
        }
    }

    /// Removes a failed consumer and reports the failure to the client.
    pub(super) fn end(&mut self, number: u32, failure: v1::Failure) {
        if let Some(consumer) = self.remove(number) {
            consumer.abort(0);
        }
        if self.consumers.is_empty() {
            self.last_failure = Some(failure.clone());
        }
        self.batch.push(number, ConsumerResponse::Ended(v1::ConsumerEnded { failure: Some(failure) }));
    }

    fn remove(&mut self, number: u32) -> Option<StreamConsumer> {
        let consumer = self.consumers.remove(&number)?;
        self.unsubmitted_demand.remove(&number);
        self.numbers.remove(&consumer.attachment_id);
        self.subscription.remove(consumer.attachment_id);
        Some(consumer)
    }
}
