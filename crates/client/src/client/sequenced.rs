//! Requests that the caller numbers, so that they take effect once even if the caller restarts.

use std::collections::VecDeque;
use std::time::Duration;

use dwell_proto::v1::batched_mutation::Request;
use dwell_proto::v1::get_outcome_response::Outcome;
use dwell_proto::v1::{self, ErrorReason, ProducerSequence};
use futures::FutureExt as _;
use futures::future::RemoteHandle;
use tokio::sync::oneshot;

use crate::client::Client;
use crate::client::inventory::{Mutation, NewTime, Target};
use crate::connection::retry::Policy;
use crate::types::error::{Error, batch_results};
use crate::types::message::PublishMessage;
use crate::types::published::PublishOutcome;

/// The interval at which a request is resent while its predecessor is still being retried.
const GAP_RETRY: Duration = Duration::from_millis(100);

/// A request for [`Client::send_sequenced`] or a [`Pipeline`].
#[derive(Debug, Clone, PartialEq)]
pub enum SequencedRequest {
    /// Publishes 1 to 1000 messages. The request succeeds, and stores its position, even if a full queue rejects some.
    Publish(Vec<PublishMessage>),
    /// Publishes 1 to 1000 messages atomically. The request is refused if a queue is full, or if a
    /// [mandatory](PublishMessage::mandatory) message is unroutable.
    Transact(Vec<PublishMessage>),
    /// Recalls messages.
    Recall(Target),
    /// Changes the due time of messages.
    Reschedule(Target, NewTime),
    /// Only uses up the sequence number and stores the position, which is required. The outcome is an empty
    /// [`SequencedOutcome::Published`].
    ///
    /// Send this in place of a request that you abandon. If it succeeds, that request never has taken effect and never
    /// will. If it fails with [`ErrorReason::SequenceReused`], that request got there first, and
    /// [`Client::applied_outcome`] returns its result.
    Skip,
}

/// The final result of a request that has used up its sequence number. Resending the request returns it again.
#[derive(Debug, Clone)]
#[must_use = "the request might have been refused"]
pub enum SequencedOutcome {
    /// The outcome of each message, in order.
    Published(Vec<PublishOutcome>),
    /// The result of a recall or reschedule.
    Mutated(Mutation),
    /// The request changed no message and did not store its position, for example because its queue is missing or
    /// full. To try it again, use a new sequence number.
    Refused(Error),
}

impl Client {
    /// Sends a request with the caller's sequence number. It is retried during a failover or an overload, but never
    /// split or renumbered. [`Client::producer`] returns the next number and the stored position.
    ///
    /// # Errors
    ///
    /// An error means that the server returned no outcome, for example because the request is invalid, unauthorized,
    /// over a quota or out of order. Such an attempt does not use up the number, but an earlier or unanswered attempt
    /// may have. Either resend the request, or find out with [`SequencedRequest::Skip`].
    pub async fn send_sequenced(
        &self,
        producer: ProducerSequence,
        request: SequencedRequest,
    ) -> Result<SequencedOutcome, Error> {
        self.send_numbered(&producer, &request).await
    }

    /// Sends up to 256 recalls and reschedules in one call. They take effect in order, and each has the result that
    /// [`Client::send_sequenced`] describes. If one is invalid or unauthorized, the server may send
    /// [`SequencedRequest::Skip`] in its place, so that later ones can proceed.
    ///
    /// # Errors
    ///
    /// Fails if a request is of another kind, or if the call has no response. Any of the requests may have taken effect
    /// in the latter case.
    pub async fn send_sequenced_mutations(
        &self,
        requests: impl IntoIterator<Item = (ProducerSequence, SequencedRequest)>,
    ) -> Result<Vec<Result<SequencedOutcome, Error>>, Error> {
        let mutations = requests.into_iter().map(|(producer, request)| self.batched(producer, request));
        let mutations = mutations.collect::<Result<Vec<_>, Error>>()?;
        let count = mutations.len();

        let response = self.core.call(Policy::SEQUENCED, v1::MutateBatchRequest { mutations }).await.result?;
        Ok(batch_results(response, count)?.into_iter().map(|result| with_refusal(result.map(mutated))).collect())
    }

    fn batched(&self, producer: ProducerSequence, request: SequencedRequest) -> Result<v1::BatchedMutation, Error> {
        let producer = Some(producer);
        let request = match request {
            SequencedRequest::Recall(target) => {
                Request::Recall(v1::RecallRequest { target: Some(target.into_proto(&self.core.scope)?), producer })
            }
            SequencedRequest::Reschedule(target, time) => {
                let target = Some(target.into_proto(&self.core.scope)?);
                Request::Reschedule(v1::RescheduleRequest { target, time: Some(time.into_proto()), producer })
            }
            _ => return Err(Error::InvalidArgument("a batch can have only recalls and reschedules".into())),
        };
        Ok(v1::BatchedMutation { request: Some(request) })
    }

    /// Returns the outcome of one of the producer's last 256 requests, or `None` if it was refused or is unknown. Unlike
    /// a retry, this needs no permission. Handles may lack their queue.
    pub async fn applied_outcome(&self, producer: &ProducerSequence) -> Result<Option<SequencedOutcome>, Error> {
        let request = v1::GetOutcomeRequest { producer_id: producer.producer_id.clone(), sequence: producer.sequence };
        Ok(match self.read(request).await?.outcome {
            Some(Outcome::Published(response)) => Some(published(response.results)),
            Some(Outcome::Mutated(response)) => Some(mutated(response)),
            Some(Outcome::Refusal(_)) | None => None,
        })
    }

    /// Creates a pipeline for the requests of one durable producer.
    pub fn pipeline(&self) -> Pipeline {
        Pipeline { client: self.clone(), results: VecDeque::new(), last_used: None }
    }

    async fn send_numbered(
        &self,
        producer: &ProducerSequence,
        request: &SequencedRequest,
    ) -> Result<SequencedOutcome, Error> {
        let core = &self.core;
        let publishes = matches!(request, SequencedRequest::Publish(_) | SequencedRequest::Transact(_));
        let policy = Policy { publishes, ..Policy::SEQUENCED };
        let producer = || Some(producer.clone());
        let transact = |messages: &[PublishMessage]| {
            let messages = to_proto(messages);
            tonic::Request::new(v1::TransactRequest { acks: Vec::new(), messages, producer: producer() })
        };
        let result = match request {
            SequencedRequest::Publish(messages) => {
                let request = || v1::PublishRequest { messages: to_proto(messages), producer: producer() };
                core.call_with(policy, || tonic::Request::new(request())).await.result.map(|it| published(it.results))
            }
            SequencedRequest::Transact(messages) => {
                core.call_with(policy, || transact(messages)).await.result.map(|it| published(it.results))
            }
            SequencedRequest::Skip => {
                core.call_with(policy, || transact(&[])).await.result.map(|it| published(it.results))
            }
            SequencedRequest::Recall(target) => {
                let target = Some(target.clone().into_proto(&core.scope)?);
                core.call(policy, v1::RecallRequest { target, producer: producer() }).await.result.map(mutated)
            }
            SequencedRequest::Reschedule(target, time) => {
                let target = Some(target.clone().into_proto(&core.scope)?);
                let time = Some(time.clone().into_proto());
                let request = v1::RescheduleRequest { target, time, producer: producer() };
                core.call(policy, request).await.result.map(mutated)
            }
        };
        with_refusal(result)
    }
}

/// Turns an error that has used up its sequence number into an outcome.
fn with_refusal(result: Result<SequencedOutcome, Error>) -> Result<SequencedOutcome, Error> {
    match result {
        Err(error) if error.failure().is_some_and(|it| it.metadata.contains_key(dwell_proto::SEQUENCE_USED)) => {
            Ok(SequencedOutcome::Refused(error))
        }
        result => result,
    }
}

fn to_proto(messages: &[PublishMessage]) -> Vec<v1::PublishMessage> {
    messages.iter().cloned().map(PublishMessage::into_proto).collect()
}

fn published(results: Vec<v1::PublishResult>) -> SequencedOutcome {
    SequencedOutcome::Published(results.into_iter().map(PublishOutcome::from).collect())
}

fn mutated(response: v1::MutationResponse) -> SequencedOutcome {
    SequencedOutcome::Mutated(response.into())
}

/// Concurrent requests of one durable producer, of any kind, which take effect in the order of their sequence numbers.
///
/// The caller limits the requests in flight. Keep [`Pipeline::len`] at or below 256, the number of outcomes that the
/// server stores. If a request leaves its number unused, those after it fail with [`ErrorReason::SequenceGap`]. They
/// do proceed after [`SequencedOutcome::Refused`], unless they set [`ProducerSequence::previous_position`].
///
/// Dropping the pipeline stops its retries. Requests that were already sent may still take effect.
#[derive(Debug)]
pub struct Pipeline {
    client: Client,
    results: VecDeque<RemoteHandle<Result<SequencedOutcome, Error>>>,
    /// Reports whether the newest request has used up its sequence number.
    last_used: Option<oneshot::Receiver<bool>>,
}

impl Pipeline {
    /// Starts to send a request in the background. Give each request a position, and the next sequence number.
    ///
    /// # Panics
    ///
    /// Panics if called outside a Tokio runtime.
    pub fn push(&mut self, producer: ProducerSequence, request: SequencedRequest) {
        let (report_used, used) = oneshot::channel();
        let client = self.client.clone();
        let mut previous_used = self.last_used.replace(used);
        let send = async move {
            let mut result = client.send_numbered(&producer, &request).await;
            // The server waits only briefly for an absent request, so a later one can overtake its retry.
            while result.as_ref().is_err_and(|error| error.reason() == Some(ErrorReason::SequenceGap)) {
                let Some(mut previous) = previous_used.take() else { break };
                let reported = tokio::time::timeout(GAP_RETRY, &mut previous).await;
                match reported {
                    Ok(Ok(true)) => {}
                    Ok(_) => break,
                    // Waiting for each predecessor in turn would leave only one request in flight.
                    Err(_) => previous_used = Some(previous),
                }
                result = client.send_numbered(&producer, &request).await;
            }
            // The next request listens only if it has met a gap.
            let _ = report_used.send(result.is_ok());
            result
        };
        let (task, result) = send.remote_handle();
        tokio::spawn(task);
        self.results.push_back(result);
    }

    /// Waits for the result of the oldest request, as described in [`Client::send_sequenced`]. Returns `None` if the
    /// pipeline is empty. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Result<SequencedOutcome, Error>> {
        let result = self.results.front_mut()?.await;
        self.results.pop_front();
        Some(result)
    }

    /// Returns the number of requests whose results have not been taken.
    pub fn len(&self) -> usize {
        self.results.len()
    }

    /// Returns `true` if all results have been taken.
    pub fn is_empty(&self) -> bool {
        self.results.is_empty()
    }
}
