//! Publishes and transactions.

use std::collections::{BTreeSet, HashMap};

use dwell_proto::api::MessageStream;
use dwell_proto::v1::publish_stream_response::Outcome;
use dwell_proto::v1::{self, ErrorReason, Failure};
use futures::stream;
use tonic::Status;

use super::Coordinator;
use crate::error::{is_stored, is_uncertain, refusal, refuse_if};
use crate::key::{keyed_by, partition_of_key, partition_of_request, partition_of_sequence};
use crate::split::{by_partition, check_parts};

/// The maximum number of producers on a stream whose later requests are being refused.
const STOPPED_PRODUCERS_MAX: usize = 1000;

/// The request with which a producer on a stream has stopped.
#[derive(Clone, Copy)]
struct Stop {
    sequence: u64,
    /// Whether the request has used up its number and closed the producer. Otherwise, it has left a gap.
    has_ended: bool,
}

impl Coordinator {
    /// Sends each message to the partition of its key, and those without a key to one partition together.
    pub async fn publish(&self, mut request: v1::PublishRequest) -> Result<v1::PublishResponse, Status> {
        check_producer(request.producer.as_ref())?;
        // A producer that is closed in only some partitions could never complete a divided request.
        request.producer.iter_mut().for_each(|producer| producer.close_on_error = false);

        let keyless = partition_of_request(request.producer.as_ref(), self.count());
        let partitions: Vec<usize> = self.partitions_of(&request.messages)?.map(|it| it.unwrap_or(keyless)).collect();
        let first = partitions.first().copied().unwrap_or(keyless);
        if partitions.iter().all(|partition| *partition == first) {
            return self.call(first, request).await;
        }

        // A part that is invalid has no outcome, so no retry could complete the request.
        (self.check_publish)(&request)?;
        // Atomicity is lost, so a missing target must not take the other messages of its part with it.
        request.messages.iter_mut().for_each(|message| message.independent = true);

        let parts = by_partition(partitions.iter().copied().zip(request.messages));
        let sizes: Vec<_> = parts.iter().map(|(partition, messages)| (*partition, messages.len())).collect();
        let part_of =
            |(partition, messages)| (partition, v1::PublishRequest { messages, producer: request.producer.clone() });
        let answers = self.call_each(parts.into_iter().map(part_of)).await;
        check_parts(&answers)?;

        let mut results: HashMap<_, _> = HashMap::new();
        for ((partition, size), answer) in sizes.into_iter().zip(answers) {
            let of_part = answer.map_or_else(|refusal| vec![rejected(&refusal); size], |response| response.results);
            results.insert(partition, of_part.into_iter());
        }
        let results: Option<_> = partitions.iter().map(|partition| results.get_mut(partition)?.next()).collect();
        let results = results.ok_or_else(|| ErrorReason::Internal.status("a partition returned too few results"))?;
        Ok(v1::PublishResponse { results })
    }

    /// Publishes the requests of a stream one at a time.
    ///
    /// With several in flight, one that follows a refusal could be stored in a partition that has not seen the refusal.
    pub async fn publish_stream(
        &self,
        requests: MessageStream<v1::PublishStreamRequest>,
    ) -> Result<MessageStream<v1::PublishStreamResponse>, Status> {
        let state = (self.clone(), requests, HashMap::new());
        Ok(MessageStream::new(stream::try_unfold(state, async |(coordinator, mut requests, mut stops)| {
            let Some(request) = coordinator.next_request(&mut requests).await? else { return Ok(None) };
            let outcome = match coordinator.publish_in_order(request.publish.unwrap_or_default(), &mut stops).await {
                Ok(response) => Outcome::Confirmed(response),
                Err(status) if is_uncertain(&status) || stops.len() > STOPPED_PRODUCERS_MAX => {
                    return Err(ErrorReason::Unavailable.status(status.message()));
                }
                Err(status) => Outcome::Refused(Failure::from(&status)),
            };

            let response = v1::PublishStreamResponse { request_id: request.request_id, outcome: Some(outcome) };
            Ok(Some((response, (coordinator, requests, stops))))
        })))
    }

    /// Executes a transaction in the one partition of its leases and keys.
    pub async fn transact(&self, request: v1::TransactRequest) -> Result<v1::TransactResponse, Status> {
        check_producer(request.producer.as_ref())?;
        let leases = request.acks.iter().flat_map(|ack| &ack.leases);
        let mut partitions: BTreeSet<_> = leases.map(|it| partition_of_sequence(it.sequence, self.count())).collect();
        partitions.extend(self.partitions_of(&request.messages)?.flatten());
        if partitions.len() > 1 {
            let remedy = "acknowledge one message per transaction, and publish only with its key, as in `{key}id`";
            return Err(refusal("a transaction across partitions", remedy));
        }

        let keyless = || partition_of_request(request.producer.as_ref(), self.count());
        self.call(partitions.pop_first().unwrap_or_else(keyless), request).await
    }

    /// Returns the state of a producer in the partition that has seen its latest request.
    pub async fn get_producer(&self, request: v1::GetProducerRequest) -> Result<v1::GetProducerResponse, Status> {
        Ok(self.call_all(request).await?.into_iter().max_by_key(|known| known.next_sequence).unwrap_or_default())
    }

    /// Publishes a request unless an earlier one of its producer has stopped it. Partitions cannot do that, because they
    /// accept gaps.
    async fn publish_in_order(
        &self,
        request: v1::PublishRequest,
        stops: &mut HashMap<String, Stop>,
    ) -> Result<v1::PublishResponse, Status> {
        let Some(producer) = request.producer.clone() else { return self.publish(request).await };
        let v1::ProducerSequence { producer_id, sequence, close_on_error, .. } = producer;
        if let Some(stop) = stops.get(&producer_id).filter(|stop| sequence > stop.sequence) {
            // An earlier stream may have stored this request, and then it must get its outcome.
            let known = self.get_producer(v1::GetProducerRequest { producer_id: producer_id.clone() }).await?;
            if sequence >= known.next_sequence {
                return Err(stop.error(sequence));
            }
        }

        let result = self.publish(request).await;
        match &result {
            Err(status) if !is_stored(status) || close_on_error => {
                let stop = Stop { sequence, has_ended: is_stored(status) };
                stops.entry(producer_id).and_modify(|earlier| earlier.replace_if_filled(stop)).or_insert(stop);
            }
            _ if stops.get(&producer_id).is_some_and(|stop| stop.sequence == sequence) => {
                _ = stops.remove(&producer_id)
            }
            _ => {}
        }
        result
    }

    fn partitions_of(
        &self,
        messages: &[v1::PublishMessage],
    ) -> Result<impl Iterator<Item = Option<usize>> + use<>, Status> {
        let partition_of = |message| Ok(keyed_by(message, "")?.map(|text| partition_of_key(text, self.count())));
        Ok(messages.iter().map(partition_of).collect::<Result<Vec<_>, Status>>()?.into_iter())
    }
}

impl Stop {
    fn replace_if_filled(&mut self, later: Stop) {
        if later.sequence <= self.sequence {
            *self = later;
        }
    }

    fn error(self, got: u64) -> Status {
        let Stop { sequence, has_ended } = self;
        if has_ended {
            let message = format!("request {sequence} has closed the producer; continue with a new producer ID");
            return ErrorReason::ProducerEnded.status(message);
        }
        let message = format!("the producer sent request {got}, but request {sequence} is missing; send that first");
        Failure::new(ErrorReason::SequenceGap, message).with("expected", sequence).into()
    }
}

/// Refuses a durable producer, whose position would have to be stored atomically with messages in several partitions.
pub fn check_producer(producer: Option<&v1::ProducerSequence>) -> Result<(), Status> {
    refuse_if(producer.is_some_and(|it| !it.position.is_empty()), "durable producers, which the outbox and imports use")
}

fn rejected(refusal: &Status) -> v1::PublishResult {
    v1::PublishResult {
        outcome: v1::PublishOutcome::Rejected.into(),
        explanation: refusal.message().to_owned(),
        ..v1::PublishResult::default()
    }
}
