//! The publish stream. Requests are proposed to Raft as they arrive, and are confirmed in the same order.

use std::pin::pin;
use std::time::Duration;

use dwell_consensus::proposer::{Pipeline, ProposeError};
use dwell_consensus::raft::leadership::Tenure;
use dwell_machine::Reply;
use dwell_proto::api::MessageStream;
use dwell_proto::v1::publish_stream_response::Outcome;
use dwell_proto::v1::{self, ErrorReason};
use futures::future::{Either, Fuse, FusedFuture as _};
use futures::stream::FuturesOrdered;
use futures::{FutureExt as _, StreamExt};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::{PublishHandler, publish_results};
use crate::admission::principal::fairness_key;
use crate::audit::CallAudit;
use crate::broker::context::CallContext;
use crate::broker::error::{RequestError, redirected};
use crate::broker::executor::accepted_from_durable;
use crate::broker::full_queue;
use crate::status::{failure_of, unavailable};

/// The maximum number of unconfirmed requests per stream. At the limit, the server stops reading and HTTP/2 flow
/// control applies backpressure. Must not exceed the state machine's per-producer deduplication window.
const UNCONFIRMED_MAX: usize = dwell_machine::limits::PRODUCER_WINDOW as usize;
/// The maximum number of confirms buffered for the client.
const RESPONSES_MAX: usize = 16;
/// How long a client may leave its publish confirms unread before the stream fails.
const UNREAD_MAX: Duration = Duration::from_secs(60);
/// The number of messages after which a stream yields to other tasks, even if more requests are available.
const YIELD_AFTER: usize = dwell_machine::limits::PUBLISH_MESSAGES_MAX;
/// The approximate fixed CPU cost of decoding and validating a message, in nanoseconds. Each byte costs an additional
/// `BYTE_NS`.
const MESSAGE_NS: usize = 1000;
const BYTE_NS: usize = 1;

type Responses = mpsc::Sender<Result<v1::PublishStreamResponse, Status>>;

impl PublishHandler {
    /// Starts the task that serves a publish stream.
    pub async fn publish_stream(
        &self,
        call: &CallContext,
        requests: MessageStream<v1::PublishStreamRequest>,
    ) -> Result<MessageStream<v1::PublishStreamResponse>, RequestError> {
        let (responses, receiver) = mpsc::channel(RESPONSES_MAX);
        let handler = self.clone();
        let call = call.clone();
        self.executor.group().spawn_serving(self.in_flight.work(fairness_key(), async move {
            let tenure = Tenure::current(&handler.executor.group().leadership);
            if let Err(status) = handler.serve_publish_stream(&call, requests, &responses, tenure.clone()).await {
                let status = redirected(status, &tenure, handler.stopping.is_draining()).await;
                // Sending fails only if the client has disconnected.
                let _ = responses.send(Err(status)).await;
            }
        }));
        Ok(MessageStream::new(ReceiverStream::new(receiver)))
    }

    async fn serve_publish_stream(
        &self,
        call: &CallContext,
        mut requests: MessageStream<v1::PublishStreamRequest>,
        responses: &Responses,
        mut tenure: Tenure,
    ) -> Result<(), Status> {
        let mut unconfirmed = FuturesOrdered::new();
        let mut pipeline = self.executor.group().pipeline(fairness_key());
        let mut open = true;
        let mut stopping = false;
        let mut end = Ok(());
        let mut since_yield = 0;
        let mut is_pipelined = false;
        // This timer pauses reading after a flood of rejected requests, and while publishes are throttled. Confirms
        // are still sent during the pause.
        let mut rest = pin!(Fuse::terminated());
        while open || !unconfirmed.is_empty() {
            tokio::select! {
                // Poll confirms first, because they free capacity. Poll requests last, because they could starve the
                // other branches.
                biased;
                Some(confirm) = unconfirmed.next() => {
                    if !send(responses, self.explained(call, confirm?).await).await? {
                        return Ok(());
                    }
                }
                // Respond to all received requests before closing the stream.
                () = self.stopping.draining(), if !stopping => {
                    open = false;
                    stopping = true;
                }
                // In-flight requests may never complete on this node, so the client must retry them on the new leader.
                () = tenure.ended() => {
                    return Err(unavailable("this node is not the leader any more"));
                }
                () = &mut rest => {}
                request = requests.message(), if open && rest.is_terminated() && unconfirmed.len() < UNCONFIRMED_MAX => {
                    // Confirm the earlier requests first, or the client would take them to be invalid too.
                    if request.as_ref().is_err_and(|status| status.code() == Code::InvalidArgument) {
                        open = false;
                        end = request.map(drop);
                        continue;
                    }
                    // Keep waiting for pending requests even if the client cancels the stream. Once a request has been
                    // proposed to Raft, it occupies memory until it is applied.
                    let is_cancelled = request.as_ref().is_err_and(|status| status.code() == Code::Cancelled);
                    let Some(request) = (if is_cancelled { None } else { request? }) else {
                        open = false;
                        continue;
                    };
                    let request_id = request.request_id;
                    let messages = request.publish.as_ref().map_or(&[][..], |publish| &publish.messages);
                    let took = estimated_cost(messages);
                    let audit = call.caller.audit().for_clients(messages.iter().map(|it| it.client_address.as_str()));
                    since_yield += messages.len().max(1);
                    is_pipelined |= request.follows_refusal;
                    let begun = self.begin_publish(call, &audit, &mut pipeline, request, is_pipelined).await;
                    let (confirm, pause) = match begun {
                        Ok((confirm, bytes)) => (Either::Left(confirm), self.admission.throttle_delay(bytes)),
                        Err(status) => {
                            audit.fail(&status);
                            // A partition accepts gaps, so the later requests would overtake this one.
                            open = self.namespace.partition().is_none();
                            let pause = self.in_flight.cpu_scheduler().refused(fairness_key(), took);
                            (Either::Right(std::future::ready(Ok(refused(request_id, status)))), pause)
                        }
                    };
                    unconfirmed.push_back(confirm);
                    is_pipelined = true;
                    if let Some(pause) = pause {
                        rest.set(tokio::time::sleep(pause).fuse());
                    }
                    if since_yield >= YIELD_AFTER {
                        since_yield = 0;
                        tokio::task::yield_now().await;
                    }
                }
            }
        }
        if stopping { Err(unavailable("this node is stopping")) } else { end }
    }

    /// Adds the explanations of rejected messages to a confirm.
    async fn explained(&self, call: &CallContext, mut confirm: v1::PublishStreamResponse) -> v1::PublishStreamResponse {
        if let Some(Outcome::Confirmed(v1::PublishResponse { results })) = &mut confirm.outcome
            && full_queue::any_rejected(results)
        {
            Box::pin(full_queue::explain_results(&self.executor, &call.caller, results)).await;
        }
        confirm
    }

    /// Proposes one publish request to Raft. Returns a future for the response, and the size of the messages in bytes.
    ///
    /// # Errors
    /// Fails if the request is unauthorized, invalid or over a limit.
    async fn begin_publish(
        &self,
        call: &CallContext,
        audit: &CallAudit,
        pipeline: &mut Pipeline,
        request: v1::PublishStreamRequest,
        is_pipelined: bool,
    ) -> Result<(impl Future<Output = Result<v1::PublishStreamResponse, Status>> + use<>, usize), Status> {
        let request_id = request.request_id;
        call.caller.authorize(&request)?;
        let publish = request.publish.unwrap_or_default();
        let publishing = self.traces.start_publish(self.namespace.name(), &publish.messages);
        let (command, routing_keys, in_flight) = match self.publish_command(call, publish, is_pipelined).await {
            Ok(command) => command,
            Err(error) => {
                let status = error.into();
                if let Some(publishing) = publishing {
                    publishing.answered(Err(&status));
                }
                return Err(status);
            }
        };
        let pending = pipeline.submit(command).await;
        let namespace = self.namespace.clone();
        let metrics = self.published.clone();
        let bytes = in_flight.bytes;
        let audit = audit.clone();
        let confirm = async move {
            let reply: Result<Reply, ProposeError> = pending.wait().await;
            drop(in_flight);
            let reply = reply.map_err(RequestError::from)?;
            // A coordinator can complete a divided request only if it knows which refusals are final.
            let reply = if namespace.partition().is_some() { accepted_from_durable(reply) } else { Ok(reply) };
            let results = reply.and_then(|reply| publish_results(&namespace, &routing_keys, reply, &metrics, &audit));
            let results = results.map_err(Status::from).inspect_err(|status| audit.fail(status));
            if let Some(publishing) = publishing {
                publishing.answered(results.as_deref());
            }
            match results {
                Ok(results) => {
                    let confirmed = Outcome::Confirmed(v1::PublishResponse { results });
                    Ok(v1::PublishStreamResponse { request_id, outcome: Some(confirmed) })
                }
                Err(status) => Ok(refused(request_id, status)),
            }
        };
        Ok((confirm, bytes))
    }
}

/// Estimates the CPU time spent on a request. The time cannot be measured directly, because each poll of the stream's
/// task also does other work.
fn estimated_cost(messages: &[v1::PublishMessage]) -> Duration {
    let bytes_of = |message: &v1::Message| {
        message.body.len() + message.headers.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
    };
    let bytes: usize = messages.iter().filter_map(|message| message.message.as_ref()).map(bytes_of).sum();
    Duration::from_nanos((messages.len() * MESSAGE_NS + bytes * BYTE_NS) as u64)
}

/// Sends a publish confirmation. Returns false if the client has disconnected.
async fn send(responses: &Responses, confirm: v1::PublishStreamResponse) -> Result<bool, Status> {
    let confirm = match responses.try_send(Ok(confirm)) {
        Ok(()) => return Ok(true),
        Err(TrySendError::Closed(_)) => return Ok(false),
        Err(TrySendError::Full(confirm)) => confirm,
    };
    match tokio::time::timeout(UNREAD_MAX, responses.send(confirm)).await {
        Ok(sent) => Ok(sent.is_ok()),
        // Close the stream, because its unread requests would fill the transport buffers and block other streams.
        Err(_) => Err(ErrorReason::Overloaded.status("the client is not reading its publish confirms")),
    }
}

fn refused(request_id: u64, error: impl Into<Status>) -> v1::PublishStreamResponse {
    v1::PublishStreamResponse { request_id, outcome: Some(Outcome::Refused(failure_of(error))) }
}
