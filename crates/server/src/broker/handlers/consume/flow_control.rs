//! Handles a consumer's credit and demand.
//!
//! Credit limits the number of leases that a consumer holds. In on-demand mode, each delivery also uses one unit of
//! demand. Clients track their outstanding demand and never repeat it, so a lost unit would idle a worker indefinitely.

use dwell_consensus::proposer::Batching;
use dwell_machine::{Command, Demand, Reply, SetCredit, Take};
use dwell_proto::limits::STREAM_CREDIT_MAX;
use dwell_proto::v1;
use dwell_proto::v1::consume_response::Response;
use futures::future::FutureExt as _;
use tonic::Code;

use super::consumer::Phase;
use super::{ConsumerStream, Done, invalid_field, not_attached};
use crate::broker::error::{Invalid, RequestError};
use crate::broker::executor::accepted;
use crate::broker::validate;
use crate::status::failure_of;

type Outcome = Result<Reply, RequestError>;

impl ConsumerStream {
    /// Checks that the stream's total credit can grow by `more`.
    pub(super) fn admit_credit(&self, field: &str, more: u32) -> Result<(), Invalid> {
        let credit: usize = self.consumers.values().map(|consumer| consumer.holding.credit as usize).sum();
        if credit + more as usize > STREAM_CREDIT_MAX {
            let total = credit + more as usize;
            let problem = format!("would raise the stream's total credit to {total}; the limit is {STREAM_CREDIT_MAX}");
            return Err(invalid_field(field, problem));
        }
        Ok(())
    }

    pub(super) async fn set_credit(&mut self, number: u32, set: v1::SetCredit) {
        let old =
            self.consumers.get(&number).map(|consumer| consumer.holding.credit).ok_or_else(|| not_attached(number));
        let admit = |old| self.admit_credit("credit", validate::set_credit(set)?.saturating_sub(old));
        if let Err(error) = old.and_then(admit) {
            return self.end(number, failure_of(RequestError::from(error)));
        }
        let Some(target) = self.consumers.get_mut(&number) else { return };
        let consumer = match &mut target.phase {
            Phase::Attached { consumer } => *consumer,
            Phase::Attaching { credit, .. } => {
                // Keep only the latest credit (prefetch) update, but never overwrite a pending cancellation.
                *credit = credit.filter(|earlier| earlier.cancel).or(Some(set));
                return;
            }
        };
        let attachment = target.attachment_id;
        let credit = if set.pause { 0 } else { set.credit };
        target.attachment.record_credit(credit);
        let total = if set.pause { 0 } else { credit + set.extra_credit };
        target.requested_credit = set;
        target.is_credit_deferred = false;
        let command = Command::SetCredit(SetCredit { consumer, attachment, credit: total, cancel: set.cancel });
        // Submit the credit change before reading the next request, so that a later ack cannot trigger more deliveries
        // than the new credit allows.
        self.submit(command, move |outcome| Done::CreditSet { number, attachment, credit, outcome }).await;
    }

    pub(super) fn credit_set(&mut self, number: u32, attachment: u64, credit: u32, outcome: Outcome) {
        let Some(consumer) = self.consumer_of(number, attachment) else { return };
        match outcome.map_err(failure_of) {
            Ok(_) => consumer.holding.credit = credit,
            // The lease quota is used up. Keep the consumer, because its acks are what frees leases.
            Err(failure) if failure.code == Code::ResourceExhausted as i32 => consumer.is_credit_deferred = true,
            Err(failure) => self.end(number, failure),
        }
    }

    /// Repeats the credit changes that could not be granted in full.
    pub(super) async fn retry_deferred_credit(&mut self) {
        if !self.may_read() || self.stopping_node().is_some() {
            return;
        }
        let mut deferred: Vec<(u32, v1::SetCredit)> = self
            .consumers
            .iter_mut()
            .filter_map(|(number, consumer)| Some((*number, consumer.credit_to_retry()?)))
            .collect();
        deferred.sort_unstable_by_key(|(number, _)| *number);
        for (number, set) in deferred {
            self.set_credit(number, set).await;
        }
    }

    pub(super) fn demand(&mut self, number: u32, demand: v1::Demand) {
        if !self.consumers.contains_key(&number) {
            // The request may have raced with the consumer's failure, which must remain the status of the stream.
            let failure = Some(failure_of(RequestError::from(not_attached(number))));
            return self.batch.push(number, Response::Ended(v1::ConsumerEnded { failure }));
        }
        match validate::demand(demand) {
            Ok(count) => self.add_demand(number, count),
            Err(error) => self.end(number, failure_of(RequestError::from(error))),
        }
    }

    /// Restores the demand used by a delivery that the client will not see, because its message no longer exists.
    pub(super) fn refund_demand(&mut self, number: u32) {
        self.add_demand(number, 1);
    }

    fn add_demand(&mut self, number: u32, count: u32) {
        let demand = self.unsubmitted_demand.entry(number).or_default();
        *demand = demand.saturating_add(count);
    }

    /// Submits the collected demand, as one command per consumer.
    pub(super) async fn submit_demand(&mut self) {
        for (number, count) in std::mem::take(&mut self.unsubmitted_demand) {
            let Some(target) = self.consumers.get(&number) else { continue };
            let attachment = target.attachment_id;
            match target.phase {
                Phase::Attaching { .. } => self.add_demand(number, count),
                Phase::Attached { consumer } if target.on_demand => {
                    let command = Command::Demand(Demand { consumer, attachment, count });
                    self.submit(command, move |outcome| Done::Demanded { number, attachment, outcome }).await;
                }
                // The client resets its own count when it next enters on-demand mode.
                Phase::Attached { .. } => {}
            }
        }
    }

    /// Leases messages for a coordinator. The answer is an event, so that it follows their deliveries.
    pub(super) async fn take(&mut self, number: u32, v1::Take { count, is_idle }: v1::Take) {
        let Some(target) = self.consumers.get(&number) else { return };
        let Phase::Attached { consumer } = target.phase else { return };
        let attachment = target.attachment_id;

        let command = Command::Take(Take { consumer, attachment, count, is_idle });
        self.submit(command, move |outcome| Done::Demanded { number, attachment, outcome }).await;
    }

    /// Fails the consumer if its demand may not have been recorded. Reattaching resets the demand on both sides.
    pub(super) fn demanded(&mut self, number: u32, attachment: u64, outcome: Outcome) {
        if let Err(error) = outcome
            && self.consumer_of(number, attachment).is_some()
        {
            self.end(number, failure_of(error));
        }
    }

    /// Queues a command without waiting for it to commit.
    async fn submit(&mut self, command: Command, done: impl FnOnce(Outcome) -> Done + Send + 'static) {
        let executor = self.handler.executor.clone();
        let pending = executor.group().proposer.submit(command, Batching::Immediate).await;
        let outcome = async move { executor.in_tenure(pending.wait()).await.and_then(accepted) };
        self.pending.push(outcome.map(done).boxed());
    }
}
