//! Mutations: recalling, rescheduling and expiring stored messages.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use dwell_api::{MessageStream, Operation};
use dwell_proto::v1::{self, ErrorReason, MutationOutcome};
use futures::{Stream, StreamExt};
use tokio::time::Instant;

use super::selection::{NewTime, Selection, Target};
use crate::client::Client;
use crate::client::producers::new_producer;
use crate::connection::retry::{Outcome, Policy};
use crate::types::error::{Error, is_transient};

/// The result of a recall, reschedule or expire call.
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
}

impl Mutation {
    /// Summarizes the results. The summary is [`MutationOutcome::Done`] only if every result is.
    ///
    /// Otherwise, it is [`MutationOutcome::Leased`] if a message was skipped, or else the last outcome other than
    /// `Done`. For a message ID that was reused, that is the outcome of the newest message.
    pub fn outcome(&self) -> MutationOutcome {
        // Of several equal maxima, `max_by_key` returns the last.
        let outcomes = self.mutated.iter().map(|mutated| mutated.outcome);
        outcomes
            .max_by_key(|outcome| (*outcome == MutationOutcome::Leased, *outcome != MutationOutcome::Done))
            .unwrap_or(MutationOutcome::Unknown)
    }
}

/// The result of recalling, rescheduling or expiring one message.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct MutationResult {
    /// The message's handle. Empty if the message ID is unknown.
    pub handle: v1::Handle,
    /// The outcome for this message.
    pub outcome: MutationOutcome,
}

/// Methods for recalling, rescheduling and expiring unleased messages.
///
/// If a response is lost, the client retries the call. The server recognizes the retry by its sequence number and
/// returns the original result.
impl Client {
    /// Recalls messages. Those with the outcome [`MutationOutcome::Done`] will not be delivered.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the queue does not exist.
    /// - [`Error::Timeout`] if the call timed out. It may still have taken effect.
    /// - [`Error::Unknown`] if the response was lost and the retry could not be deduplicated. This happens only after
    ///   the server has rejected the call's producer sequence number.
    pub async fn recall(&self, target: Target) -> Result<Mutation, Error> {
        let message = v1::RecallRequest { target: Some(target.into_proto(&self.core.scope)?), producer: None };
        self.mutate(|producer| v1::RecallRequest { producer, ..message.clone() }).await
    }

    /// Changes the due time of messages.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Client::recall`].
    pub async fn reschedule(&self, target: Target, time: NewTime) -> Result<Mutation, Error> {
        let message = v1::RescheduleRequest {
            target: Some(target.into_proto(&self.core.scope)?),
            time: Some(time.into_proto()),
            producer: None,
        };
        self.mutate(|producer| v1::RescheduleRequest { producer, ..message.clone() }).await
    }

    /// Makes the failed messages with this ID ready again, with all their attempts.
    ///
    /// The outcome is [`MutationOutcome::Unknown`] if no failed message has the ID, and [`MutationOutcome::Replaced`]
    /// for a message that was dropped because a newer one replaces it.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Client::recall`].
    pub async fn retry(&self, queue: impl Into<String>, message_id: impl Into<String>) -> Result<Mutation, Error> {
        self.reschedule(Target::message_id(queue, message_id).only_failed(), NewTime::delay(Duration::ZERO)).await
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

    /// Sends a recall, reschedule or expire request. The request carries a producer sequence number, so that the server
    /// can deduplicate retries.
    async fn mutate<O>(&self, request: impl Fn(Option<v1::ProducerSequence>) -> O) -> Result<Mutation, Error>
    where
        O: Operation<Response = v1::MutationResponse> + Clone,
    {
        let mut producer = self.producers.take(Instant::now());
        loop {
            producer.sequence += 1;
            let Outcome { result, repeated } = self.core.call(Policy::WRITE, request(Some(producer.clone()))).await;
            match result {
                Ok(response) => {
                    self.producers.release(producer, Instant::now());
                    return Ok(response.into());
                }
                Err(error) if rejects_sequence(&error) && repeated => {
                    return Err(Error::Unknown(format!("the response was lost and the retry was rejected: {error}")));
                }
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
}

/// Methods that move dead-lettered messages back to a queue for another attempt.
impl Client {
    /// Moves each selected message back to the queue that last dead-lettered it, or to the queue `to` if given.
    ///
    /// Unless the filter specifies states, ready messages are selected. A selection by message ID, or in all queues,
    /// also includes failed and retained ones. Messages keep their content, priority,
    /// group and history, and their attempt count is reset. Messages that cannot be moved stay in place and are counted
    /// by reason in [`MutationProgress`](crate::MutationProgress).
    ///
    /// Runs in batches like [`Client::recall_matching`]. Use [`Selection::dry_run`] for a dry run.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Client::recall_matching`], and [`Error::NotFound`] if `to` does not exist.
    pub async fn redrive_matching(&self, selection: Selection, to: Option<&str>) -> Result<BulkMutation, Error> {
        let to_queue = to.unwrap_or_default().to_owned();
        let message = v1::RedriveMatchingRequest { selection: Some(selection.into_proto()), to_queue };
        BulkMutation::new(self.core.call(Policy::WRITE, message).await)
    }
}

fn rejects_sequence(error: &Error) -> bool {
    use ErrorReason::{ProducerEnded, SequenceGap, SequenceReused, SequenceTooOld};
    matches!(error.reason(), Some(SequenceGap | SequenceTooOld | SequenceReused | ProducerEnded))
}

impl From<v1::MutationResponse> for Mutation {
    fn from(response: v1::MutationResponse) -> Mutation {
        let result =
            |it: v1::MutationResult| MutationResult { outcome: it.outcome(), handle: it.handle.unwrap_or_default() };
        Mutation { mutated: response.mutated.into_iter().map(result).collect(), has_more: response.has_more }
    }
}

/// A bulk recall, reschedule, expiry or redrive that is in progress.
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
            Some(Err(status)) if is_transient(&status) => {
                Error::Unknown(format!("the operation was interrupted and can be retried: {}", status.message()))
            }
            Some(Err(status)) => Error::from_status(&status),
            None => Error::Unknown("the operation was interrupted and can be retried: the stream ended early".into()),
        };
        self.steps = None;
        Poll::Ready(Some(Err(item)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(outcomes: &[MutationOutcome]) -> MutationOutcome {
        let mutated = outcomes.iter().map(|&outcome| v1::MutationResult { handle: None, outcome: outcome.into() });
        Mutation::from(v1::MutationResponse { mutated: mutated.collect(), ..Default::default() }).outcome()
    }

    #[test]
    fn the_summary_is_the_newest_ending_and_never_hides_a_lease() {
        use MutationOutcome::{Acknowledged, Done, Leased, Recalled, Replaced, Revoked};
        assert_eq!(summary(&[Recalled, Revoked, Replaced, Acknowledged]), MutationOutcome::Acknowledged);
        assert_eq!(summary(&[Revoked, Done]), MutationOutcome::Revoked);
        assert_eq!(summary(&[Leased, Done, Acknowledged]), MutationOutcome::Leased);
        assert_eq!(summary(&[Done, Done]), MutationOutcome::Done);
        assert_eq!(summary(&[]), MutationOutcome::Unknown);
    }
}
