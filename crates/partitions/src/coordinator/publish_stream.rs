//! Publish streams.
//!
//! The parts of the requests travel on one lane per partition, which keeps their order. A partition ends its lane at a
//! refusal that leaves a gap.
//!
//! A client takes such a refusal, or one with `close_on_error`, to mean that its later requests have failed too. Other
//! partitions may have stored those. The coordinator therefore sends nothing behind a request that is likely to be
//! refused, and otherwise avoids giving the client that answer.

mod accepted;
mod stops;

use std::collections::VecDeque;
use std::time::Duration;

use dwell_proto::api::MessageStream;
use dwell_proto::v1::publish_stream_response::Outcome;
use dwell_proto::v1::{self, ErrorReason, Failure};
use futures::stream;
use prost::Message as _;
use tokio::time::sleep;
use tonic::{Code, Status};

use self::accepted::{Accepted, Load};
use self::stops::Stops;
use super::Coordinator;
use super::lanes::Lanes;
use super::publish::{Answer, Division, rejected};
use crate::error::{is_stored, is_uncertain};

/// The maximum number of requests in flight. A partition keeps the outcomes of the last 256 numbers.
const IN_FLIGHT_MAX: usize = 128;
/// The size of the requests in flight at which no more are read.
const IN_FLIGHT_BYTES_MAX: usize = 1 << 20;
/// The time without requests after which the lanes are closed. Each counts as a forwarded call.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

impl Coordinator {
    /// Serves a publish stream.
    pub async fn publish_stream(
        &self,
        requests: MessageStream<v1::PublishStreamRequest>,
    ) -> Result<MessageStream<v1::PublishStreamResponse>, Status> {
        let session = Session {
            coordinator: self.clone(),
            requests,
            end: None,
            lanes: Lanes::new(self.clone()),
            parts: (0..self.count()).map(|_| Parts::default()).collect(),
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            is_held: false,
            accepted: Accepted::default(),
            stops: Stops::default(),
        };
        Ok(MessageStream::new(stream::try_unfold(session, async |mut session| {
            Ok(session.next_response().await?.map(|response| (response, session)))
        })))
    }
}

struct Session {
    coordinator: Coordinator,
    requests: MessageStream<v1::PublishStreamRequest>,
    /// The status with which the requests have ended. The stream gets it once all of them are answered.
    end: Option<Result<(), Status>>,
    lanes: Lanes<v1::PublishStreamRequest, v1::PublishStreamResponse>,
    /// The parts of the requests in flight, by partition.
    parts: Vec<Parts>,
    in_flight: VecDeque<InFlight>,
    in_flight_bytes: usize,
    /// Whether no request is read until all are answered.
    is_held: bool,
    accepted: Accepted,
    stops: Stops,
}

#[derive(Default)]
struct Parts {
    /// The answers to the oldest parts.
    answers: VecDeque<Answer>,
    unanswered: usize,
}

struct InFlight {
    request_id: u64,
    producer: Option<v1::ProducerSequence>,
    /// An error means that nothing was sent.
    division: Result<Division, Status>,
    load: Load,
    messages: usize,
    bytes: usize,
}

impl Session {
    async fn next_response(&mut self) -> Result<Option<v1::PublishStreamResponse>, Status> {
        loop {
            let is_answered = |request: &mut InFlight| {
                let mut partitions = request.division.iter().flat_map(|division| &division.partitions);
                partitions.all(|partition| !self.parts[*partition].answers.is_empty())
            };
            if let Some(request) = self.in_flight.pop_front_if(is_answered) {
                return self.finish(request).await.map(Some);
            }

            let is_idle = self.in_flight.is_empty();
            if is_idle && let Some(end) = self.end.take() {
                return end.map(|()| None);
            }
            self.is_held &= !is_idle;
            let has_room = self.in_flight.len() < IN_FLIGHT_MAX && self.in_flight_bytes < IN_FLIGHT_BYTES_MAX;
            let may_read = has_room && !self.is_held && self.end.is_none();

            tokio::select! {
                biased;
                Some((partition, event)) = self.lanes.next() => self.on_event(partition, event),
                request = self.coordinator.next_request(&mut self.requests), if may_read => match request {
                    Ok(Some(request)) => self.begin(request).await,
                    end => self.end = Some(end.map(drop)),
                },
                () = sleep(IDLE_TIMEOUT), if is_idle && self.lanes.is_any_open() => {
                    (0..self.lanes.count()).for_each(|partition| self.lanes.close(partition));
                }
            }
        }
    }

    async fn begin(&mut self, request: v1::PublishStreamRequest) {
        let publish = request.publish.unwrap_or_default();
        let request_id = request.request_id;
        let producer = publish.producer.clone();
        let load = Load::of(&publish);
        let messages = publish.messages.len();
        let bytes = publish.encoded_len();

        let validity = (self.coordinator.check_publish)(&publish);
        // Without a producer, the requests that a refusal interrupts could not be sent again.
        let is_usual = producer.as_ref().is_some_and(|it| it.position.is_empty() && !self.stops.contains(it));
        let is_predictable = is_usual && !request.follows_refusal && validity.is_ok() && self.accepted.covers(&load);

        let division = self.divide(&publish, validity, request.follows_refusal).await;
        self.is_held = !is_predictable || division.is_err();
        if let Ok(division) = &division {
            for (partition, part) in division.parts(publish) {
                self.parts[partition].unanswered += 1;
                self.lanes.send(partition, v1::PublishStreamRequest { publish: Some(part), ..Default::default() });
            }
        }

        self.in_flight_bytes += bytes;
        self.in_flight.push_back(InFlight { request_id, producer, division, load, messages, bytes });
    }

    async fn divide(
        &mut self,
        request: &v1::PublishRequest,
        validity: Result<(), Status>,
        follows_refusal: bool,
    ) -> Result<Division, Status> {
        let division = self.coordinator.divide_publish(request)?;
        let refused_earlier = || {
            let message = "an earlier request of the producer was refused; continue with a new producer ID";
            follows_refusal.then(|| ErrorReason::ProducerEnded.status(message))
        };
        if let Some(producer) = &request.producer
            && let Some(error) = self.stops.error_for(producer).or_else(refused_earlier)
        {
            // If an earlier stream has stored this request, it must get its outcome.
            if !self.coordinator.may_be_stored(&division).await? {
                return Err(error);
            }
            if self.stops.follows_retry(producer) {
                return Err(ErrorReason::Unavailable.status(error.message()));
            }
        }

        if division.has_several_parts() {
            self.coordinator.check_divided(&division, validity).await?;
        }
        Ok(division)
    }

    fn on_event(&mut self, partition: usize, event: Result<v1::PublishStreamResponse, Status>) {
        let parts = &mut self.parts[partition];
        let answer = match event.map(|response| response.outcome) {
            Ok(Some(Outcome::Confirmed(response))) => Ok(response),
            Ok(Some(Outcome::Refused(failure))) => Err(failure.into()),
            Ok(None) => Err(ErrorReason::Internal.status("a partition returned no outcome")),
            Err(status) => Err(ErrorReason::Unavailable.status(status.message())),
        };
        let gap = answer.as_ref().err().filter(|status| !is_stored(status));
        let interruption = gap.map(|status| ErrorReason::Unavailable.status(status.message()));
        if parts.unanswered > 0 {
            parts.unanswered -= 1;
            parts.answers.push_back(answer);
        }

        if let Some(interruption) = interruption {
            let interrupted = std::mem::take(&mut parts.unanswered);
            parts.answers.extend(std::iter::repeat_n(Err(interruption), interrupted));
            self.lanes.close(partition);
            // A later part on a new lane would overtake the missing one.
            self.is_held = true;
        }
    }

    async fn finish(&mut self, request: InFlight) -> Result<v1::PublishStreamResponse, Status> {
        let InFlight { request_id, producer, division, load, messages, bytes } = request;
        self.in_flight_bytes -= bytes;
        let mut answer = match division {
            Ok(division) => self.merge(&division, load).await,
            Err(status) => Err(status),
        };

        if let Err(refusal) = &answer {
            // On the next stream, this request is the first, and the client knows that the others may be stored.
            let is_misleading = !is_stored(refusal) && !self.in_flight.is_empty();
            if is_uncertain(refusal) || is_misleading || self.stops.is_full() {
                return Err(ErrorReason::Unavailable.status(refusal.message()));
            }
            if let Some(producer) = &producer
                && self.would_lose_order(producer, refusal).await
            {
                answer = Ok(v1::PublishResponse { results: vec![rejected(refusal); messages] });
            }
        }

        if let Some(producer) = producer {
            self.stops.record(producer, answer.as_ref().err());
        }
        let outcome = answer.map_or_else(|status| Outcome::Refused(Failure::from(&status)), Outcome::Confirmed);
        Ok(v1::PublishStreamResponse { request_id, outcome: Some(outcome) })
    }

    async fn merge(&mut self, division: &Division, load: Load) -> Answer {
        let answers = division.partitions.iter().filter_map(|partition| self.parts[*partition].answers.pop_front());
        let answers: Vec<Answer> = answers.collect();
        if answers.iter().all(Result::is_ok) {
            self.accepted.add(load);
        } else {
            self.accepted = Accepted::default();
        }
        self.coordinator.merge_publish(division, answers).await
    }

    /// Returns whether the client would answer a refusal by sending the messages again, behind later ones that are stored
    /// or on their way.
    async fn would_lose_order(&mut self, producer: &v1::ProducerSequence, refusal: &Status) -> bool {
        let is_split = producer.close_on_error && (is_stored(refusal) || refusal.code() == Code::InvalidArgument);
        if !is_split || !self.in_flight.is_empty() {
            return is_split;
        }

        // An unavailable partition must not hide the refusal.
        let reached = self.coordinator.last_sequences(producer, 0..self.lanes.count()).await;
        reached.into_iter().flatten().any(|last| last > producer.sequence)
    }
}
