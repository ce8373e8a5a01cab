//! Mutations: recalling, rescheduling, expiring, retrying and moving stored messages.

use std::pin::Pin;
use std::task::{Context, Poll};

use dwell_proto::api::{MessageStream, Operation};
use dwell_proto::v1::batched_mutation::Request;
use dwell_proto::v1::{self, MutationOutcome};
use futures::{Stream, StreamExt};
use tokio::time::Instant;

use super::batcher::{Answer, is_batchable};
use super::selection::{NewTime, Selection, Target};
use crate::client::Client;
use crate::client::producers::{failed_retry, new_producer, rejects_sequence};
use crate::connection::fence::SequenceRange;
use crate::connection::retry::{Outcome, Policy};
use crate::types::error::Error;

/// The result of a recall, reschedule, expire or retry call.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Mutation {
    /// One result per targeted message, in order.
    ///
    /// If the target is a message ID, the list covers all queued messages with that ID, oldest first. If there are
    /// none, it covers recently removed messages with that ID. If the queue has no record of the ID at all, the list
    /// contains a single [`MutationOutcome::Unknown`] or [`MutationOutcome::Gone`] result.
    pub mutated: Vec<MutationResult>,
    /// Whether there are more messages with the requested ID. To continue, call again with [`Target::after`] set to the
    /// sequence number of the last result.
    pub has_more: bool,
    /// The due time that [`NewTime::calendar`] resulted in, in milliseconds since the Unix epoch.
    pub due_at_ms: Option<i64>,
}

impl Mutation {
    /// Summarizes the results. The summary is [`MutationOutcome::Done`] only if every result is.
    ///
    /// Otherwise, it is [`MutationOutcome::Leased`] or else [`MutationOutcome::Held`] if a message was skipped for that
    /// reason, or else the last outcome other than `Done`. For a message ID that was reused, that is the outcome of the
    /// newest message.
    pub fn outcome(&self) -> MutationOutcome {
        let precedence = |outcome: &MutationOutcome| match outcome {
            MutationOutcome::Leased => 3,
            MutationOutcome::Held => 2,
            MutationOutcome::Done => 0,
            _ => 1,
        };
        // Of several equal maxima, `max_by_key` returns the last.
        self.mutated.iter().map(|mutated| mutated.outcome).max_by_key(precedence).unwrap_or(MutationOutcome::Unknown)
    }

    /// Returns the holding queue of the first message with the outcome [`MutationOutcome::Held`].
    pub fn holding_queue(&self) -> Option<&str> {
        self.mutated.iter().find_map(|mutated| mutated.holding_queue.as_deref())
    }
}

/// The result of recalling, rescheduling, expiring or retrying one message.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct MutationResult {
    /// The message's handle. Empty if the message ID is unknown.
    pub handle: v1::Handle,
    /// The outcome for this message.
    pub outcome: MutationOutcome,
    /// With [`MutationOutcome::Held`], the queue in which to repeat the call. The message has the same sequence number
    /// there, and a change there affects all its destinations.
    pub holding_queue: Option<String>,
}

/// Methods for recalling, rescheduling, expiring, retrying and moving stored messages.
///
/// If a response is lost, the client retries the call. The server recognizes the retry by its sequence number and
/// returns the original result.
///
/// Concurrent recalls and reschedules by message ID share requests, so make many calls at once for throughput. Each call
/// still has its own result.
///
/// If a call by handle or ID is dropped or has an unknown outcome, it may still take effect. The client withdraws it
/// before its next publish or mutation, so that it cannot undo those.
impl Client {
    /// Recalls messages, so that they are not delivered afterward.
    ///
    /// Only [`MutationOutcome::Done`] means that no handler ever received the job. With [`MutationOutcome::Revoked`],
    /// [`MutationOutcome::RetryCancelled`] and [`MutationOutcome::Failed`], the message is also removed, but a handler
    /// has or may have received it. With [`MutationOutcome::Leased`] and [`MutationOutcome::Held`], it remains.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the queue does not exist.
    /// - [`Error::Timeout`] if the call timed out. It may have taken effect, or may still do so.
    /// - [`Error::Unknown`] if the response was lost and the retry was rejected, for example because the user has lost
    ///   a permission. The call may have taken effect, or may still do so.
    pub async fn recall(&self, target: Target) -> Result<Mutation, Error> {
        let message = v1::RecallRequest { target: Some(target.into_proto(&self.core.scope)?), producer: None };
        let alone = |producer| v1::RecallRequest { producer, ..message.clone() };
        self.mutate_or_batch(Request::Recall(message.clone()), alone).await
    }

    /// Changes the due time of messages. A failed job is left unchanged, with the outcome [`MutationOutcome::Failed`].
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Client::recall`]. Also fails with the reason
    /// [`InDelayQueue`](v1::ErrorReason::InDelayQueue) for a message that only waits to expire in a delay queue.
    pub async fn reschedule(&self, target: Target, time: NewTime) -> Result<Mutation, Error> {
        let message = v1::RescheduleRequest {
            target: Some(target.into_proto(&self.core.scope)?),
            time: Some(time.into_proto()),
            producer: None,
        };
        let alone = |producer| v1::RescheduleRequest { producer, ..message.clone() };
        self.mutate_or_batch(Request::Reschedule(message.clone()), alone).await
    }

    /// Runs failed jobs again, with all their attempts. The target names the queue in which they are kept: a failed or
    /// retained message becomes ready there, and a dead letter returns to the queue that last dead-lettered it.
    ///
    /// The outcome is [`MutationOutcome::Unknown`] if the target is no failed job. A job stays where it is if its deadline
    /// has passed ([`MutationOutcome::Expired`]) or a newer message takes its place ([`MutationOutcome::Replaced`]).
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Client::recall`]. Also fails, without changing anything, if the queue to which a job
    /// would return is full or does not exist.
    pub async fn retry(&self, target: Target) -> Result<Mutation, Error> {
        let message = v1::RetryRequest { target: Some(target.into_proto(&self.core.scope)?), producer: None };
        self.mutate(|producer| v1::RetryRequest { producer, ..message.clone() }).await
    }

    /// Expires messages immediately.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Client::recall`].
    pub async fn expire_now(&self, target: Target) -> Result<Mutation, Error> {
        let message = v1::ExpireNowRequest { target: Some(target.into_proto(&self.core.scope)?), producer: None };
        self.mutate(|producer| v1::ExpireNowRequest { producer, ..message.clone() }).await
    }

    /// Sends `request` in a batch if other mutations are in flight. Otherwise, makes the call that `alone` returns.
    async fn mutate_or_batch<O>(
        &self,
        request: Request,
        alone: impl Fn(Option<v1::ProducerSequence>) -> O,
    ) -> Result<Mutation, Error>
    where
        O: Operation<Response = v1::MutationResponse> + Clone,
    {
        let slot = self.mutations.take_if_idle();
        if slot.is_none()
            && is_batchable(&request)
            && let Answer::Final(result) = self.mutations.submit(&self.core, &self.producers, request).await
        {
            return result.map(Mutation::from);
        }
        self.mutate(alone).await
    }

    /// Sends a request with a producer sequence number, so that the server can deduplicate retries.
    async fn mutate<O>(&self, request: impl Fn(Option<v1::ProducerSequence>) -> O) -> Result<Mutation, Error>
    where
        O: Operation<Response = v1::MutationResponse> + Clone,
    {
        let mut producer = self.producers.take(Instant::now());
        loop {
            producer.sequence += 1;
            let numbers = SequenceRange { producer_id: &*producer.producer_id, first: producer.sequence, count: 1 };
            let numbered = || request(Some(producer.clone()));
            let Outcome { result, repeated } = self.core.mutate(numbers, numbered, |_| true).await;

            match result {
                Ok(response) => {
                    self.producers.release(producer, Instant::now());
                    return Ok(response.into());
                }
                Err(error) if repeated => return Err(failed_retry(error)),
                // The server has lost track of a reused producer, for example because the cluster was restored from a
                // backup. The request had no effect.
                Err(error) if rejects_sequence(&error) && producer.sequence > 1 => producer = new_producer(),
                Err(error) => return Err(error),
            }
        }
    }

    /// Recalls all selected messages in batches, and returns a stream that reports progress after each batch.
    ///
    /// Dropping the stream stops the operation after the current batch. Use [`Selection::dry_run`] for a dry run.
    /// Check [`MutationProgress::skipped`](crate::MutationProgress::skipped) even if the call succeeds.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the queue does not exist.
    /// - [`Error::InvalidArgument`] if the filter is empty and the selection is not `Selection::all`.
    pub async fn recall_matching(&self, selection: Selection) -> Result<BulkMutation, Error> {
        let message = v1::RecallMatchingRequest { selection: Some(selection.into_proto()) };
        BulkMutation::new(self.core.call(Policy::WRITE, message).await)
    }

    /// Changes the due time of all selected messages. See [`Client::recall_matching`] for progress and errors.
    pub async fn reschedule_matching(&self, selection: Selection, time: NewTime) -> Result<BulkMutation, Error> {
        let time = Some(time.into_proto());
        let message = v1::RescheduleMatchingRequest { selection: Some(selection.into_proto()), time };
        BulkMutation::new(self.core.call(Policy::WRITE, message).await)
    }

    /// Expires all selected messages immediately. See [`Client::recall_matching`] for progress and errors.
    pub async fn expire_matching(&self, selection: Selection) -> Result<BulkMutation, Error> {
        let message = v1::ExpireMatchingRequest { selection: Some(selection.into_proto()) };
        BulkMutation::new(self.core.call(Policy::WRITE, message).await)
    }

    /// Retries all selected failed jobs, as [`Client::retry`] does. Other messages do not match. See
    /// [`Client::recall_matching`] for progress and errors.
    pub async fn retry_matching(&self, selection: Selection) -> Result<BulkMutation, Error> {
        let message = v1::RetryMatchingRequest { selection: Some(selection.into_proto()) };
        BulkMutation::new(self.core.call(Policy::WRITE, message).await)
    }

    /// Moves the selected messages to `to_queue`, in batches like [`Client::recall_matching`].
    ///
    /// Messages keep their content, priority, group, history, due time and deadline, and get all their attempts. Those
    /// that cannot be moved stay in place and are counted by reason in [`MutationProgress`](crate::MutationProgress).
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Client::recall_matching`], and [`Error::NotFound`] if `to_queue` does not exist.
    pub async fn move_matching(
        &self,
        selection: Selection,
        to_queue: impl Into<String>,
    ) -> Result<BulkMutation, Error> {
        let message = v1::MoveMatchingRequest { selection: Some(selection.into_proto()), to_queue: to_queue.into() };
        BulkMutation::new(self.core.call(Policy::WRITE, message).await)
    }
}

impl From<v1::MutationResponse> for Mutation {
    fn from(response: v1::MutationResponse) -> Mutation {
        let result = |it: v1::MutationResult| MutationResult {
            outcome: it.outcome(),
            handle: it.handle.unwrap_or_default(),
            holding_queue: Some(it.holding_queue).filter(|name| !name.is_empty()),
        };
        Mutation {
            mutated: response.mutated.into_iter().map(result).collect(),
            has_more: response.has_more,
            due_at_ms: Some(response.due_at_ms).filter(|at_ms| *at_ms != 0),
        }
    }
}

/// A bulk recall, reschedule, expiry, retry or move that is in progress.
///
/// This stream yields the cumulative progress after each batch, and ends after an item with `done` set or after an
/// error. Completed batches are not rolled back; repeat the call to process the remaining messages.
#[derive(Debug)]
#[must_use = "dropping a `BulkMutation` stops the operation"]
pub struct BulkMutation {
    /// The progress stream, or `None` once it has ended.
    steps: Option<MessageStream<v1::MutationProgress>>,
    was_retried: bool,
}

impl BulkMutation {
    /// Waits for the mutation to complete and returns the final totals.
    pub async fn finish(mut self) -> Result<v1::MutationProgress, Error> {
        let mut last = v1::MutationProgress::default();
        while let Some(progress) = self.next().await {
            last = progress?;
        }
        Ok(last)
    }

    /// Returns whether the call was retried after an attempt that may have changed messages. If so, the progress does
    /// not count those messages.
    pub fn was_retried(&self) -> bool {
        self.was_retried
    }

    fn new(call: Outcome<MessageStream<v1::MutationProgress>>) -> Result<BulkMutation, Error> {
        Ok(BulkMutation { steps: Some(call.result?), was_retried: call.repeated })
    }
}

impl Stream for BulkMutation {
    type Item = Result<v1::MutationProgress, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(steps) = &mut self.steps else { return Poll::Ready(None) };
        let step = std::task::ready!(steps.poll_next_unpin(context));
        let item = match step {
            Some(Ok(progress)) => {
                if progress.done {
                    self.steps = None;
                }
                return Poll::Ready(Some(Ok(progress)));
            }
            Some(Err(status)) => Error::from_unfinished_scan(Some(&status)),
            None => Error::from_unfinished_scan(None),
        };
        self.steps = None;
        Poll::Ready(Some(Err(item)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(outcomes: &[MutationOutcome]) -> MutationOutcome {
        let mutated =
            outcomes.iter().map(|&outcome| v1::MutationResult { outcome: outcome.into(), ..Default::default() });
        Mutation::from(v1::MutationResponse { mutated: mutated.collect(), ..Default::default() }).outcome()
    }

    #[test]
    fn the_summary_is_the_newest_ending_and_never_hides_a_skipped_message() {
        use MutationOutcome::{Acknowledged, Done, Failed, Held, Leased, Recalled, Replaced, RetryCancelled, Revoked};
        assert_eq!(summary(&[Recalled, Revoked, Replaced, Acknowledged]), MutationOutcome::Acknowledged);
        assert_eq!(summary(&[Revoked, Done]), MutationOutcome::Revoked);
        assert_eq!(summary(&[Leased, Done, Acknowledged]), MutationOutcome::Leased);
        assert_eq!(summary(&[Leased, Held]), MutationOutcome::Leased);
        assert_eq!(summary(&[Held, Revoked, Done]), MutationOutcome::Held);
        assert_eq!(summary(&[Failed, RetryCancelled, Done]), MutationOutcome::RetryCancelled);
        assert_eq!(summary(&[Done, Done]), MutationOutcome::Done);
        assert_eq!(summary(&[]), MutationOutcome::Unknown);
    }
}
