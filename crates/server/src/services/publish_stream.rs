//! Publishing over one stream: requests go to the proposer as they come, confirms go back in their order.

use std::pin::pin;
use std::time::Duration;

use dwell_consensus::leadership::Tenure;
use dwell_consensus::proposer::{Hurry, ProposeError};
use dwell_machine::Reply;
use dwell_proto::v1;
use dwell_proto::v1::publish_stream_response::Outcome;
use futures::future::{Either, Fuse, FusedFuture as _};
use futures::stream::FuturesOrdered;
use futures::{FutureExt as _, StreamExt};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::Services;
use super::messages::publish_results;
use crate::access::Caller;
use crate::asker::{Asker, party};
use crate::status::{RequestError, unavailable};

/// Requests of a stream that may be unconfirmed. The server reads no further until then, and HTTP/2's flow
/// control stops the client. No more than the outcomes that the machine remembers for a producer.
const UNCONFIRMED_MAX: usize = dwell_machine::limits::PRODUCER_WINDOW as usize;
/// Confirms waiting for the client to read them.
const RESPONSES_MAX: usize = 16;
/// How long they may wait.
const UNREAD_MAX: Duration = Duration::from_secs(60);
/// After so many messages a stream lets others go on, though more of its requests are there already.
const STRIDE: usize = dwell_machine::limits::PUBLISH_MESSAGES_MAX;
/// What it takes to read and check a message, and each byte of it, in nanoseconds, about.
const MESSAGE_NS: usize = 1000;
const BYTE_NS: usize = 1;

type Responses = mpsc::Sender<Result<v1::PublishStreamResponse, Status>>;

impl Services {
    pub(super) fn open_publish_stream(
        &self,
        caller: Caller,
        asker: Asker,
        requests: Streaming<v1::PublishStreamRequest>,
    ) -> ReceiverStream<Result<v1::PublishStreamResponse, Status>> {
        let (responses, receiver) = mpsc::channel(RESPONSES_MAX);
        let services = self.clone();
        self.group.spawn_serving(self.under_way.work(party(), async move {
            let tenure = Tenure::current(&services.group.leadership);
            if let Err(status) =
                services.serve_publish_stream((&caller, &asker), requests, &responses, tenure.clone()).await
            {
                let status = services.redirected(status, &tenure).await;
                // A client that went away has no use for the reason.
                let _ = responses.send(Err(status)).await;
            }
        }));
        ReceiverStream::new(receiver)
    }

    async fn serve_publish_stream(
        &self,
        of: (&Caller, &Asker),
        mut requests: Streaming<v1::PublishStreamRequest>,
        responses: &Responses,
        mut tenure: Tenure,
    ) -> Result<(), Status> {
        let mut unconfirmed = FuturesOrdered::new();
        let mut open = true;
        let mut stopping = false;
        let mut strode = 0;
        // After a flood of refusals nothing is read for a while.
        let mut rest = pin!(Fuse::terminated());
        while open || !unconfirmed.is_empty() {
            tokio::select! {
                // Confirms first: they make room. Requests last: there may always be one.
                biased;
                Some(confirm) = unconfirmed.next() => {
                    if !send(responses, confirm?).await? {
                        return Ok(());
                    }
                }
                // What was read is answered before the stream ends.
                () = self.stopping.draining(), if !stopping => (open, stopping) = (false, true),
                // What is under way may never be answered here: the client repeats it at the new leader.
                () = tenure.ended() => {
                    return Err(unavailable("this node is not the leader any more"));
                }
                () = &mut rest => {}
                request = requests.message(), if open && rest.is_terminated() && unconfirmed.len() < UNCONFIRMED_MAX => {
                    let Some(request) = request? else {
                        open = false;
                        continue;
                    };
                    let request_id = request.request_id;
                    let messages = request.publish.as_ref().map_or(&[][..], |publish| &publish.messages);
                    let took = time_to_read(messages);
                    strode += messages.len().max(1);
                    unconfirmed.push_back(match self.begin_publish(of, request).await {
                        Ok(confirm) => Either::Left(confirm),
                        Err(status) => {
                            if let Some(wait) = self.under_way.processors().refused(party(), took) {
                                rest.set(tokio::time::sleep(wait).fuse());
                            }
                            Either::Right(std::future::ready(Ok(refused(request_id, status))))
                        }
                    });
                    if strode >= STRIDE {
                        strode = 0;
                        tokio::task::yield_now().await;
                    }
                }
            }
        }
        if stopping { Err(unavailable("this node is stopping")) } else { Ok(()) }
    }

    /// Hands one request to the proposer; what is returned resolves to its confirm. Fails if it is not let in.
    async fn begin_publish(
        &self,
        (caller, asker): (&Caller, &Asker),
        request: v1::PublishStreamRequest,
    ) -> Result<impl Future<Output = Result<v1::PublishStreamResponse, Status>> + use<>, Status> {
        let request_id = request.request_id;
        caller.may(&request)?;
        let publish = request.publish.unwrap_or_default();
        let publishing = self.traces.publishing(self.namespace.name(), &publish.messages);
        let (command, routing_keys, in_flight) = match self.publish_command(asker, publish).await {
            Ok(command) => command,
            Err(error) => {
                let status = error.into();
                if let Some(publishing) = publishing {
                    publishing.answered(Err(&status));
                }
                return Err(status);
            }
        };
        let pending = self.group.proposer.submit_for(party(), command, Hurry::Now).await;
        let (namespace, metrics) = (self.namespace.clone(), self.published.clone());
        Ok(async move {
            let reply: Result<Reply, ProposeError> = pending.wait().await;
            drop(in_flight);
            let results = publish_results(&namespace, &routing_keys, reply.map_err(RequestError::from)?, &metrics);
            let results = results.map_err(Status::from);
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
        })
    }
}

/// By an estimate: a stream's task does much else, in the same steps.
fn time_to_read(messages: &[v1::PublishMessage]) -> Duration {
    let bytes_of = |message: &v1::Message| {
        message.body.len() + message.headers.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
    };
    let bytes: usize = messages.iter().filter_map(|message| message.message.as_ref()).map(bytes_of).sum();
    Duration::from_nanos((messages.len() * MESSAGE_NS + bytes * BYTE_NS) as u64)
}

/// Sends a confirm; false if nobody is there any more.
async fn send(responses: &Responses, confirm: v1::PublishStreamResponse) -> Result<bool, Status> {
    let confirm = match responses.try_send(Ok(confirm)) {
        Ok(()) => return Ok(true),
        Err(TrySendError::Closed(_)) => return Ok(false),
        Err(TrySendError::Full(confirm)) => confirm,
    };
    match tokio::time::timeout(UNREAD_MAX, responses.send(confirm)).await {
        Ok(sent) => Ok(sent.is_ok()),
        // What it sends meanwhile waits on the way, and is in the way of others.
        Err(_) => Err(Status::resource_exhausted("the client does not read its confirms")),
    }
}

fn refused(request_id: u64, error: impl Into<Status>) -> v1::PublishStreamResponse {
    v1::PublishStreamResponse { request_id, outcome: Some(Outcome::Refused(failure_of(error))) }
}

/// A refusal inside a stream that goes on.
pub(super) fn failure_of(error: impl Into<Status>) -> v1::Failure {
    let status = error.into();
    v1::Failure { code: status.code() as i32, message: status.message().to_owned() }
}
