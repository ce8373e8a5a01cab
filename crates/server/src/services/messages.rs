//! `dwell.v1.Messages`: the calls; the streams stand in files of their own.

use dwell_consensus::group::Consistency;
use dwell_machine::{Command, FirstState, PublishMessage, PublishResult, Reply, RoutedCopy, of_user};
use dwell_proto::{metadata, v1};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::consume::ConsumeResponses;
use super::deliveries::{handle_of, leases_of};
use super::output::MessageLimit;
use super::queues::counts_of;
use super::{Services, accepted, consistency, signed};
use crate::access::Caller;
use crate::asker::Asker;
use crate::metrics::PublishMetrics;
use crate::namespace::Namespace;
use crate::requests_end::RequestsEnd;
use crate::status::RequestError;
use crate::validate;
use crate::watermarks::InFlight;

/// What a message that waits to be committed takes beside its body and its headers, in bytes, about. It may have come in ten.
const MESSAGE_BYTES: usize = 512;

#[tonic::async_trait]
impl v1::messages_server::Messages for Services {
    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), messages = request.get_ref().messages.len()))]
    async fn publish(&self, request: Request<v1::PublishRequest>) -> Result<Response<v1::PublishResponse>, Status> {
        let asker = asker_of(&request);
        let request = request.into_inner();
        let publishing = self.traces.publishing(self.namespace.name(), &request.messages);
        let results = self.publish_messages(&asker, request).await.map_err(Status::from);
        if let Some(publishing) = publishing {
            publishing.answered(results.as_deref());
        }
        Ok(Response::new(v1::PublishResponse { results: results? }))
    }

    type PublishStreamStream = ReceiverStream<Result<v1::PublishStreamResponse, Status>>;

    async fn publish_stream(
        &self,
        request: Request<Streaming<v1::PublishStreamRequest>>,
    ) -> Result<Response<Self::PublishStreamStream>, Status> {
        let caller = Caller::of(request.extensions())?;
        let asker = asker_of(&request);
        Ok(Response::new(self.open_publish_stream(caller, asker, request.into_inner())))
    }

    type ConsumeStream = ConsumeResponses;

    async fn consume(
        &self,
        request: Request<Streaming<v1::ConsumeRequest>>,
    ) -> Result<Response<Self::ConsumeStream>, Status> {
        let caller = Caller::of(request.extensions())?;
        let requests_end = request.extensions().get::<RequestsEnd>().cloned().unwrap_or_default();
        let asker = asker_of(&request);
        let passed_on_by = request.metadata().get(metadata::PASSED_ON_BY);
        let passed_on_by = passed_on_by.and_then(|node_id| node_id.to_str().ok()?.parse().ok());
        let limit = MessageLimit::of(request.metadata())?;
        Ok(self.open_consume_stream(caller, request.into_inner(), requests_end, passed_on_by, asker, limit))
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.get_ref().queue))]
    async fn receive(&self, request: Request<v1::ReceiveRequest>) -> Result<Response<v1::ReceiveResponse>, Status> {
        let (flow, limit) = (self.flow(&asker_of(&request)), MessageLimit::of(request.metadata())?);
        Ok(self.receive_messages(request.into_inner(), flow, limit).await?)
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.get_ref().queue))]
    async fn ack(&self, request: Request<v1::AckRequest>) -> Result<Response<v1::AckResponse>, Status> {
        let request = request.into_inner();
        let command = validate::ack(request.queue, request.leases).map_err(RequestError::from)?;
        let lost = self.settle(Command::Ack(command)).await?;
        Ok(Response::new(v1::AckResponse { lost }))
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.get_ref().queue))]
    async fn nack(&self, request: Request<v1::NackRequest>) -> Result<Response<v1::NackResponse>, Status> {
        let request = request.into_inner();
        let v1::NackRequest { namespace: _, queue, leases, delay_ms, reject, reason, untried } = request;
        let reason = self.known_reason(reason, reject);
        let nack = v1::SettleNack { request_id: 0, leases, delay_ms, reject, reason, untried };
        let command = validate::nack(queue, nack).map_err(RequestError::from)?;
        let lost = self.settle(Command::Nack(command)).await?;
        Ok(Response::new(v1::NackResponse { lost }))
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.get_ref().queue))]
    async fn extend(&self, request: Request<v1::ExtendRequest>) -> Result<Response<v1::ExtendResponse>, Status> {
        let request = request.into_inner();
        let command =
            validate::extend(request.queue, request.leases, request.lease_timeout_ms).map_err(RequestError::from)?;
        let lost = self.settle(Command::Extend(command)).await?;
        Ok(Response::new(v1::ExtendResponse { lost }))
    }

    #[tracing::instrument(skip_all, fields(
        namespace = self.namespace.name(),
        queues = request.get_ref().acks.len(),
        messages = request.get_ref().messages.len(),
    ))]
    async fn transact(&self, request: Request<v1::TransactRequest>) -> Result<Response<v1::TransactResponse>, Status> {
        let asker = asker_of(&request);
        let request = request.into_inner();
        let publishing = self.traces.publishing(self.namespace.name(), &request.messages);
        let results = self.transact_messages(&asker, request).await;
        if let Some(publishing) = publishing {
            publishing.answered(results.as_deref());
        }
        Ok(Response::new(v1::TransactResponse { results: results? }))
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), producer = %request.get_ref().producer_id))]
    async fn get_producer(
        &self,
        request: Request<v1::GetProducerRequest>,
    ) -> Result<Response<v1::GetProducerResponse>, Status> {
        let (consistency, asker) = (consistency(request.metadata()), asker_of(&request));
        Ok(Response::new(self.producer(consistency, &asker, request.into_inner()).await?))
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.get_ref().queue))]
    async fn get_queue_counts(
        &self,
        request: Request<v1::GetQueueCountsRequest>,
    ) -> Result<Response<v1::GetQueueCountsResponse>, Status> {
        let consistency = consistency(request.metadata());
        let request = request.into_inner();
        let queue = self.describe(consistency, request.queue).await?;
        Ok(Response::new(v1::GetQueueCountsResponse { counts: Some(counts_of(queue.counts)) }))
    }
}

/// As the node has noted that took the call in.
pub(super) fn asker_of<T>(request: &Request<T>) -> Asker {
    request.extensions().get::<Asker>().cloned().unwrap_or_else(|| Asker::at(None))
}

impl Services {
    async fn publish_messages(
        &self,
        asker: &Asker,
        request: v1::PublishRequest,
    ) -> Result<Vec<v1::PublishResult>, RequestError> {
        let (command, routing_keys, _in_flight) = self.publish_command(asker, request).await?;
        let reply = self.commit(command).await?;
        publish_results(&self.namespace, &routing_keys, reply, &self.published)
    }

    async fn transact_messages(
        &self,
        asker: &Asker,
        request: v1::TransactRequest,
    ) -> Result<Vec<v1::PublishResult>, Status> {
        let command = validate::transact(request, &self.limits, self.clock.now_ms()).map_err(RequestError::from)?;
        self.check_quotas_of(asker, &command.publish).await?;
        let admitted = self.admit_bytes(size_of(&command.publish.messages));
        let in_flight = admitted.map_err(RequestError::from)?;
        let routing_keys = routing_keys(&command.publish.messages);
        let command = self.of_asker(asker, self.with_digest(self.understood(Command::Transact(command))));
        let settling = self.traces.settling(self.group.group_id, &command);
        let reply = self.commit(command).await;
        drop(in_flight);
        let results = reply.and_then(|reply| publish_results(&self.namespace, &routing_keys, reply, &self.published));
        let results = results.map_err(Status::from);
        if let Some(settling) = settling {
            // All of it is done, or nothing: no lease is lost alone.
            settling.answered(results.as_ref().map(|_| &[][..]));
        }
        results
    }

    /// The command of a publish request, the routing key of each of its messages, for the handles, and what is to be kept
    /// until it is committed.
    pub(super) async fn publish_command(
        &self,
        asker: &Asker,
        request: v1::PublishRequest,
    ) -> Result<(Command, Vec<String>, InFlight), RequestError> {
        let command = validate::publish(request, &self.limits, self.clock.now_ms())?;
        self.check_quotas_of(asker, &command).await?;
        let in_flight = self.admit_bytes(size_of(&command.messages))?;
        let routing_keys = routing_keys(&command.messages);
        let command = self.of_asker(asker, self.with_digest(self.understood(Command::Publish(command))));
        Ok((command, routing_keys, in_flight))
    }

    async fn producer(
        &self,
        consistency: Consistency,
        asker: &Asker,
        request: v1::GetProducerRequest,
    ) -> Result<v1::GetProducerResponse, RequestError> {
        validate::name("producer_id", &request.producer_id)?;
        let producer_id = match asker {
            Asker::User(user) => of_user(user, &request.producer_id),
            _ => request.producer_id,
        };
        let known =
            self.group.read_rows(consistency, move |machine, store| machine.producer(store, &producer_id)).await??;
        Ok(known.map_or(
            v1::GetProducerResponse { next_sequence: 1, oldest_sequence: 1, ..Default::default() },
            |known| v1::GetProducerResponse {
                next_sequence: known.last_sequence.saturating_add(1),
                oldest_sequence: known.oldest_sequence,
                last_seen_at_ms: signed(known.last_seen_ms),
                has_ended: known.has_ended,
            },
        ))
    }

    pub(super) async fn settle(&self, command: Command) -> Result<Vec<v1::Lease>, Status> {
        let settling = self.traces.settling(self.group.group_id, &command);
        let lost = match self.propose(command).await {
            Ok(Reply::Settled { lost }) => Ok(leases_of(lost)),
            Ok(_) => Err(RequestError::UnexpectedReply.into()),
            Err(error) => Err(error.into()),
        };
        if let Some(settling) = settling {
            settling.answered(lost.as_deref());
        }
        lost
    }
}

fn size_of(messages: &[PublishMessage]) -> usize {
    messages.iter().map(|message| message.content.size() + MESSAGE_BYTES).sum()
}

fn routing_keys(messages: &[PublishMessage]) -> Vec<String> {
    messages.iter().map(|message| message.routing_key.clone()).collect()
}

/// What became of the messages of a publish command or a transaction.
pub(super) fn publish_results(
    namespace: &Namespace,
    routing_keys: &[String],
    reply: Reply,
    metrics: &PublishMetrics,
) -> Result<Vec<v1::PublishResult>, RequestError> {
    let Reply::Published { results, duplicate } = accepted(reply)? else {
        return Err(RequestError::UnexpectedReply);
    };
    let results = routing_keys.iter().zip(results).map(|(routing_key, result)| {
        let result = result_of(namespace, routing_key, result, duplicate);
        metrics.count(&result);
        result
    });
    Ok(results.collect())
}

/// `repeated`: the command was applied before, and this is its first outcome.
fn result_of(namespace: &Namespace, routing_key: &str, result: PublishResult, repeated: bool) -> v1::PublishResult {
    match result {
        PublishResult::Stored { sequence } => v1::PublishResult {
            handle: Some(handle_of(namespace, routing_key, sequence)),
            duplicate: repeated,
            outcome: v1::PublishOutcome::Stored.into(),
            ..Default::default()
        },
        PublishResult::Routed(copies) => {
            let is_stored = copies.iter().any(|copy| copy.first.is_none());
            let outcome = if is_stored { v1::PublishOutcome::Stored } else { v1::PublishOutcome::Duplicate };
            let mut copies = copies.into_iter().map(|copy| copy_of(namespace, copy));
            let first = copies.next();
            v1::PublishResult {
                duplicate: repeated || first.as_ref().is_some_and(|first| first.duplicate),
                first_state: first.as_ref().map_or(0, |first| first.first_state),
                handle: first.and_then(|first| first.handle),
                outcome: outcome.into(),
                further: copies.collect(),
                ..Default::default()
            }
        }
        PublishResult::Unroutable => {
            v1::PublishResult { outcome: v1::PublishOutcome::Unroutable.into(), ..Default::default() }
        }
        PublishResult::Rejected { queue } => {
            v1::PublishResult { outcome: v1::PublishOutcome::Rejected.into(), rejected_by: queue, ..Default::default() }
        }
    }
}

fn copy_of(namespace: &Namespace, copy: RoutedCopy) -> v1::PublishCopy {
    let first_state = match copy.first {
        None => v1::FirstState::Unspecified,
        Some(FirstState::Scheduled) => v1::FirstState::Scheduled,
        Some(FirstState::Ready) => v1::FirstState::Ready,
        Some(FirstState::Leased) => v1::FirstState::Leased,
        Some(FirstState::Gone) => v1::FirstState::Gone,
    };
    v1::PublishCopy {
        handle: Some(handle_of(namespace, &copy.queue, copy.sequence)),
        duplicate: copy.first.is_some(),
        first_state: first_state.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shop() -> Namespace {
        Namespace::new("shop", Default::default())
    }

    fn copy(queue: &str, sequence: u64, first: Option<FirstState>) -> RoutedCopy {
        RoutedCopy { queue: queue.into(), sequence, first }
    }

    #[test]
    fn what_waits_to_be_committed_counts_for_its_memory_with_or_without_a_body() {
        let mut message = PublishMessage::default();
        let empty = size_of(std::slice::from_ref(&message));
        assert!(empty >= size_of_val(&message));
        message.content.headers.insert("h".into(), "x".repeat(60_000));
        assert!(size_of(&[message]) > empty + 60_000);
    }

    #[test]
    fn a_stored_message_is_answered_with_its_handle() {
        let result = result_of(&shop(), "orders", PublishResult::Stored { sequence: 7 }, false);
        assert_eq!((result.outcome(), result.duplicate), (v1::PublishOutcome::Stored, false));
        assert_eq!(result.handle, Some(v1::Handle { namespace: "shop".into(), queue: "orders".into(), sequence: 7 }));
        assert!(result_of(&shop(), "orders", PublishResult::Stored { sequence: 7 }, true).duplicate);
    }

    #[test]
    fn a_routed_message_is_answered_with_all_its_copies_the_first_one_apart() {
        let copies = vec![copy("one", 7, None), copy("two", 3, Some(FirstState::Leased))];
        let result = result_of(&shop(), "a.b", PublishResult::Routed(copies), false);
        assert_eq!((&result.handle, result.duplicate), (&Some(handle_of(&shop(), "one", 7)), false));
        let first_state = v1::FirstState::Leased.into();
        assert_eq!(
            result.further,
            [v1::PublishCopy { handle: Some(handle_of(&shop(), "two", 3)), duplicate: true, first_state }]
        );
        assert_eq!((result.outcome(), result.first_state()), (v1::PublishOutcome::Stored, v1::FirstState::Unspecified));
    }

    #[test]
    fn a_message_that_every_queue_knows_by_its_dedupe_id_is_a_duplicate_and_the_first_ones_state_is_told() {
        let result =
            result_of(&shop(), "one", PublishResult::Routed(vec![copy("one", 3, Some(FirstState::Gone))]), false);
        assert_eq!((&result.handle, result.duplicate), (&Some(handle_of(&shop(), "one", 3)), true));
        assert_eq!((result.outcome(), result.first_state()), (v1::PublishOutcome::Duplicate, v1::FirstState::Gone));
        assert_eq!(result.further, []);
        let copies = vec![copy("one", 3, Some(FirstState::Ready)), copy("two", 4, Some(FirstState::Scheduled))];
        assert_eq!(
            result_of(&shop(), "a", PublishResult::Routed(copies), true).outcome(),
            v1::PublishOutcome::Duplicate
        );
        let copies = vec![copy("one", 3, Some(FirstState::Ready)), copy("two", 4, None)];
        let result = result_of(&shop(), "a", PublishResult::Routed(copies), false);
        assert_eq!((result.outcome(), result.duplicate), (v1::PublishOutcome::Stored, true));
    }

    #[test]
    fn what_was_not_stored_has_no_handle_and_says_why() {
        let result = result_of(&shop(), "a.b", PublishResult::Unroutable, true);
        assert_eq!((result.outcome(), result.handle), (v1::PublishOutcome::Unroutable, None));
        let result = result_of(&shop(), "a.b", PublishResult::Rejected { queue: "full".into() }, false);
        assert_eq!((result.outcome(), result.handle), (v1::PublishOutcome::Rejected, None));
        assert_eq!(result.rejected_by, "full");
    }
}
