//! Consuming over a stream that many consumers share: deliveries out as the machine grants them, settlements in.

mod attachment;
mod batch;
mod consumer;
mod delivering;
mod settling;

use std::collections::HashMap;
use std::time::Duration;

use dwell_consensus::leadership::Tenure;
use dwell_consensus::proposer::{Hurry, Party};
use dwell_consensus::standing::Standing;
use dwell_consensus::types::NodeId;
use dwell_machine::{CloseReason, Command, Reply, SetCredit};
use dwell_proto::v1;
use dwell_proto::v1::consume_request::Request as ConsumerRequest;
use dwell_proto::v1::consume_response::Response as ConsumerResponse;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, FuturesUnordered, StreamExt};
use rustc_hash::FxHashMap;
use tokio::time::MissedTickBehavior;
use tonic::{Response, Status, Streaming};

use self::attachment::{Attached, Parting};
use self::batch::Batch;
use self::consumer::{Holding, Phase, StreamConsumer};
use self::delivering::{Throttled, admitted};
use super::deliveries::leases_of;
use super::output::{MessageLimit, Output, not_leader};
use super::publish_stream::failure_of;
use super::{Services, accepted};
use crate::access::Caller;
use crate::asker::Asker;
use crate::encoded;
use crate::hub::{STREAM_CONSUMERS_MAX, STREAM_CREDIT_MAX, Subscription};
use crate::requests_end::{EndedBy, RequestsEnd};
use crate::status::{Invalid, RequestError, unavailable};
use crate::validate;

/// Leases in settlements that may be under way; the server reads no further until then. One request may hold as many.
const SETTLING_LEASES_MAX: usize = 10_000;
/// Requests that may be under way: each consumer may be attached and taken off, and settle in a few ways.
const PENDING_MAX: usize = 10 * STREAM_CONSUMERS_MAX;
/// Events taken from the hub, requests read and answers gathered before what came of them is sent.
const STRIDE: usize = 1024;
/// When nothing is sent for so long, a heartbeat is.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// A member that passes a stream on and is not heard of for so long is given up, and its consumers are detached: it may stand
/// still, or be cut off. By then it passes nothing on any more: see [`crate::fence`].
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// Of a response that is for the stream as a whole.
const NO_CONSUMER: u32 = 0;

/// A placeholder: the stream [encodes its own responses](crate::encoded).
pub(super) type ConsumeResponses = stream::Empty<Result<v1::ConsumeResponse, Status>>;

impl Services {
    pub(super) fn open_consume_stream(
        &self,
        caller: Caller,
        requests: Streaming<v1::ConsumeRequest>,
        requests_end: RequestsEnd,
        passed_on_by: Option<NodeId>,
        asker: Asker,
        message_limit: MessageLimit,
    ) -> Response<ConsumeResponses> {
        let (output, body) = Output::open(self.flow(&asker), Standing::of(&self.group));
        // Who consumes does not wait in line behind his own publishes.
        let consumers = Party::named(("consumers", &asker));
        let stream = ConsumerStream {
            services: self.clone(),
            caller,
            passed_on_by,
            subscription: self.hub.subscribe(self.flow(&asker)),
            asker,
            consumers: HashMap::new(),
            numbers: FxHashMap::default(),
            pending: FuturesUnordered::new(),
            settling_leases: 0,
            requests_end,
            way_stops: false,
            said_all: false,
            last_failure: None,
            batch: Batch::default(),
            throttled: None,
            message_limit,
            output,
            is_silent: false,
        };
        // A task of its own: a client that goes away cancels this call, and its consumers must be detached all the same.
        self.group.spawn_serving(self.under_way.processors().in_turns(consumers, stream.run(requests)));
        encoded::response(stream::empty(), body)
    }
}

struct ConsumerStream {
    services: Services,
    caller: Caller,
    asker: Asker,
    /// None: the client speaks with this node.
    passed_on_by: Option<NodeId>,
    subscription: Subscription,
    /// By the number that the client gave each.
    consumers: HashMap<u32, StreamConsumer>,
    /// The numbers, by attachment.
    numbers: FxHashMap<u64, u32>,
    pending: FuturesUnordered<BoxFuture<'static, Done>>,
    settling_leases: usize,
    requests_end: RequestsEnd,
    /// The node that passes the stream on is told to stop.
    way_stops: bool,
    /// The client has ended its requests, and with them its consumers: each as soon as it is attached.
    said_all: bool,
    /// What the last consumer ended with, if that was a failure and none has come since.
    last_failure: Option<v1::Failure>,
    batch: Batch,
    throttled: Option<Throttled>,
    message_limit: MessageLimit,
    output: Output,
    /// Nothing was sent since the last look.
    is_silent: bool,
}

/// Something that was waited for.
enum Done {
    Attached { number: u32, attachment: u64, outcome: Result<Attached, RequestError> },
    Settled { number: u32, leases: usize, outcome: Result<v1::Settled, Status> },
    CreditSet { number: u32, attachment: u64, credit: u32, outcome: Result<Reply, RequestError> },
    Detached { number: u32 },
}

/// Why a stream ended.
enum StreamEnd {
    /// The client is gone.
    Gone,
    /// It has said all, and been told all.
    Done,
    /// The client has asked for what makes no sense, and is to be told so.
    Refused(Status),
    /// This node cannot go on, and the client is to be told so.
    Failed(Status),
}

impl ConsumerStream {
    async fn run(mut self, requests: Streaming<v1::ConsumeRequest>) {
        let tenure = Tenure::current(&self.services.group.leadership);
        let given_up = given_up(self.services.clone(), self.passed_on_by);
        let end = tokio::select! {
            biased;
            // Also while a response waits to be taken. First: a consumer that is attached only to be sent away, again and again,
            // would keep its messages from the others.
            node_id = given_up => {
                // Now: it may be long until anybody can be told. What was to be delivered is others' from here on.
                self.send_away();
                self.batch = Batch::default();
                StreamEnd::Failed(unavailable(format!("node {node_id}, which passes this stream on, does not answer")))
            }
            end = self.serve(requests) => end,
        };
        let is_sent_away = matches!(end, StreamEnd::Failed(_));
        // The client may never read the status, so the memory is released first.
        self.throttled = None;
        self.subscription.release_messages();
        let result = match end {
            StreamEnd::Failed(status) | StreamEnd::Refused(status) => {
                Some(Err(self.services.redirected(status, &tenure).await))
            }
            StreamEnd::Done => Some(Ok(())),
            StreamEnd::Gone => None,
        };
        if let Some(result) = result {
            self.output.end(result).await;
        }
        if is_sent_away {
            self.send_away();
        }
        for (_, consumer) in self.consumers.drain() {
            consumer.break_off();
        }
    }

    /// Detaches all consumers, through no fault of theirs.
    fn send_away(&mut self) {
        for (_, consumer) in self.consumers.drain() {
            drop(consumer.attachment.leave(Parting::InOrder));
        }
    }

    async fn serve(&mut self, mut requests: Streaming<v1::ConsumeRequest>) -> StreamEnd {
        let stopping = self.services.stopping.clone();
        let mut heartbeats = tokio::time::interval(HEARTBEAT_INTERVAL);
        heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            // What was read is answered before the stream ends.
            if self.pending.is_empty()
                && let Some(who) = self.who_stops()
            {
                return StreamEnd::Failed(unavailable(format!("{who} is stopping")));
            }
            if let Some(end) = self.end_of_all() {
                return end;
            }
            let events_max = if self.throttled.is_some() { 0 } else { STRIDE };
            let step = tokio::select! {
                Some(done) = self.pending.next() => self.take_done(done).await,
                () = stopping.draining(), if !stopping.is_draining() => Ok(()),
                request = requests.message(), if self.may_read() && self.who_stops().is_none() && !self.said_all => {
                    self.take_requests(request, &mut requests).await
                }
                is_leader = self.subscription.wait(events_max) => {
                    if is_leader { self.take_events() } else { Err(StreamEnd::Failed(not_leader())) }
                }
                admission = admitted(&mut self.throttled) => Box::pin(self.send_throttled(admission)).await,
                _ = heartbeats.tick() => {
                    self.beat();
                    Ok(())
                }
                () = self.output.chunks.closed() => Err(StreamEnd::Gone),
            };
            // What was put together before the end is sent all the same.
            let flushed = self.flush().await;
            if let Err(end) = step.and(flushed) {
                return end;
            }
        }
    }

    /// How the stream ends, if no consumer is left and none is to come. A client that looks at deliveries alone would wait
    /// for ever for those of a queue that is not there.
    fn end_of_all(&mut self) -> Option<StreamEnd> {
        if !self.consumers.is_empty() || !self.pending.is_empty() {
            return None;
        }
        match self.last_failure.take() {
            Some(failure) => Some(StreamEnd::Failed(Status::new(failure.code.into(), failure.message))),
            None => self.said_all.then_some(StreamEnd::Done),
        }
    }

    /// Of this node and the one between it and the client.
    fn who_stops(&self) -> Option<&'static str> {
        let this = self.services.stopping.is_draining().then_some("this node");
        this.or(self.way_stops.then_some("the node that passes the stream on"))
    }

    fn may_read(&self) -> bool {
        self.settling_leases < SETTLING_LEASES_MAX && self.pending.len() < PENDING_MAX
    }

    /// Says that this node is still there, if nothing else was said for a while.
    fn beat(&mut self) {
        if std::mem::replace(&mut self.is_silent, true) {
            self.batch.push(NO_CONSUMER, ConsumerResponse::Heartbeat(v1::Heartbeat {}));
        }
    }

    async fn take_done(&mut self, first: Done) -> Result<(), StreamEnd> {
        self.done(first).await?;
        for _ in 1..STRIDE {
            let Some(Some(done)) = self.pending.next().now_or_never() else { break };
            self.done(done).await?;
        }
        Ok(())
    }

    async fn done(&mut self, done: Done) -> Result<(), StreamEnd> {
        match done {
            Done::Attached { number, attachment, outcome } => {
                Box::pin(self.attached(number, attachment, outcome)).await
            }
            Done::Settled { number, leases, outcome } => {
                self.settling_leases -= leases;
                let settled = outcome.map_err(StreamEnd::Failed)?;
                self.batch.push(number, ConsumerResponse::Settled(settled));
                Ok(())
            }
            Done::CreditSet { number, attachment, credit, outcome } => {
                let Some(consumer) = self.consumer_of(number, attachment) else { return Ok(()) };
                match outcome {
                    Ok(_) => consumer.holding.credit = credit,
                    Err(error) => self.end(number, failure_of(error)),
                }
                Ok(())
            }
            Done::Detached { number } => {
                let ended = v1::ConsumerEnded { failure: None };
                self.batch.push(number, ConsumerResponse::Ended(ended));
                Ok(())
            }
        }
    }

    fn consumer_of(&mut self, number: u32, attachment: u64) -> Option<&mut StreamConsumer> {
        self.consumers.get_mut(&number).filter(|consumer| consumer.attachment_id == attachment)
    }

    async fn take_requests(
        &mut self,
        first: Result<Option<v1::ConsumeRequest>, Status>,
        requests: &mut Streaming<v1::ConsumeRequest>,
    ) -> Result<(), StreamEnd> {
        let mut next = first;
        for _ in 0..STRIDE {
            match next {
                Ok(Some(request)) => self.request(request).await?,
                Ok(None) => match self.requests_end.by() {
                    Some(EndedBy::Client) => {
                        self.close_all();
                        break;
                    }
                    Some(EndedBy::Node) => {
                        self.way_stops = true;
                        break;
                    }
                    None => return Err(StreamEnd::Gone),
                },
                Err(_) => return Err(StreamEnd::Gone),
            }
            if !self.may_read() {
                break;
            }
            match requests.message().now_or_never() {
                Some(message) => next = message,
                None => break,
            }
        }
        Ok(())
    }

    async fn request(&mut self, request: v1::ConsumeRequest) -> Result<(), StreamEnd> {
        let number = request.consumer;
        if request.begun.is_some()
            && let Some(consumer) = self.consumers.get_mut(&number)
        {
            consumer.begun = consumer.begun.max(request.begun);
        }
        let settles = matches!(
            request.request,
            Some(ConsumerRequest::Ack(_) | ConsumerRequest::Nack(_) | ConsumerRequest::Extend(_))
        );
        // It may have no right to read.
        if settles && self.consumers.get(&number).is_some_and(|consumer| consumer.keeper) {
            return Err(refused("consumer", format!("{number} is a keeper, and has no leases")));
        }
        match request.request {
            Some(ConsumerRequest::Attach(attach)) => return self.attach(number, attach, request.begun),
            Some(ConsumerRequest::Ack(ack)) => self.ack(number, ack).await,
            Some(ConsumerRequest::Nack(nack)) => self.nack(number, nack).await,
            Some(ConsumerRequest::Extend(extend)) => self.extend(number, extend).await,
            Some(ConsumerRequest::Credit(credit)) => self.set_credit(number, credit).await,
            Some(ConsumerRequest::Close(_)) => self.leave(number, Parting::Closed),
            Some(ConsumerRequest::Detach(_)) => self.leave(number, Parting::InOrder),
            None => return Err(refused("request", "must not be empty")),
        }
        Ok(())
    }

    fn attach(&mut self, number: u32, attach: v1::Attach, begun: Option<u64>) -> Result<(), StreamEnd> {
        if self.consumers.contains_key(&number) {
            let problem = format!("{number} is attached already, and must not `attach` again");
            return Err(refused("consumer", problem));
        }
        // What a consumer asks for later is of its queue alone. A user whose rights change loses the stream.
        if let Err(status) = self.caller.may(&attach) {
            self.end(number, failure_of(status));
            return Ok(());
        }
        let kept_by = attach.kept_by.clone();
        let mut attach = match self.admit(attach) {
            Ok(attach) => attach,
            Err(error) => {
                self.end(number, failure_of(RequestError::from(error)));
                return Ok(());
            }
        };
        attach.attachment = rand::random();
        attach.is_new_client = attach.holding.is_empty() && begun.unwrap_or(0) == 0;
        attach.rules = self.services.attach_rules();
        attach.cancelled &= self.services.group.proposer.understands(dwell_machine::FORMAT_OF_KEEPERS);
        attach.priority = self.services.known_priority(attach.priority);
        if attach.consumer_id.is_empty() {
            attach.consumer_id = format!("{:032x}", rand::random::<u128>());
        }
        let attachment_id = attach.attachment;
        self.subscription.add(attachment_id);
        self.numbers.insert(attachment_id, number);
        let (queue, consumer_id, exclusive) = (attach.queue.clone(), attach.consumer_id.clone(), attach.exclusive);
        let (holding, phase, keeper) =
            (Holding::of(&attach), Phase::Attaching { early: Vec::new(), credit: None }, attach.keeper);
        let (attachment, outcome) = self.services.attach(self.asker.clone(), attach, kept_by);
        let consumer =
            StreamConsumer { queue, consumer_id, attachment_id, attachment, exclusive, keeper, holding, begun, phase };
        self.consumers.insert(number, consumer);
        self.last_failure = None;
        let attaching = outcome.map(move |outcome| {
            let outcome = outcome.unwrap_or(Err(RequestError::UnexpectedReply));
            Done::Attached { number, attachment: attachment_id, outcome }
        });
        self.pending.push(attaching.boxed());
        Ok(())
    }

    /// Looks whether the stream takes one more consumer.
    fn admit(&self, attach: v1::Attach) -> Result<dwell_machine::Attach, Invalid> {
        let attach = validate::attach(attach)?;
        if self.consumers.len() >= STREAM_CONSUMERS_MAX {
            return Err(invalid_field("consumer", format!("is one too many: a stream takes {STREAM_CONSUMERS_MAX}")));
        }
        self.admit_credit("attach.credit", attach.credit)?;
        Ok(attach)
    }

    fn admit_credit(&self, field: &str, more: u32) -> Result<(), Invalid> {
        let credit: usize = self.consumers.values().map(|consumer| consumer.holding.credit as usize).sum();
        if credit + more as usize > STREAM_CREDIT_MAX {
            let problem = format!("is too much: a stream's consumers have {STREAM_CREDIT_MAX} together, at most");
            return Err(invalid_field(field, problem));
        }
        Ok(())
    }

    async fn attached(
        &mut self,
        number: u32,
        attachment: u64,
        outcome: Result<Attached, RequestError>,
    ) -> Result<(), StreamEnd> {
        // The client may have let go of it meanwhile.
        let Some(consumer) = self.consumer_of(number, attachment) else { return Ok(()) };
        let Attached { consumer: machine_consumer, resumed, lost } = match outcome {
            Ok(attached) => attached,
            Err(error) => {
                self.end(number, failure_of(error));
                return Ok(());
            }
        };
        let consumer_id = consumer.consumer_id.clone();
        let queue = consumer.queue.clone();
        let (early, credit) = consumer.attached(machine_consumer);
        let exclusive = consumer.exclusive;
        tracing::debug!(namespace = self.services.namespace.name(), queue, consumer_id, resumed, "consumer attached");
        let response = v1::Attached { consumer_id, resumed, lost: leases_of(lost), exclusive };
        self.batch.push(number, ConsumerResponse::Attached(response));
        if self.said_all {
            // Nobody could settle what came to it.
            self.leave(number, Parting::Closed);
            return Ok(());
        }
        early.into_iter().rev().for_each(|event| self.subscription.push_front(attachment, event));
        if let Some(credit) = credit {
            self.set_credit(number, credit).await;
        }
        self.take_events()
    }

    async fn set_credit(&mut self, number: u32, set: v1::SetCredit) {
        let old =
            self.consumers.get(&number).map(|consumer| consumer.holding.credit).ok_or_else(|| not_attached(number));
        let admit = |old| self.admit_credit("credit", validate::credit("credit", set.credit)?.saturating_sub(old));
        if let Err(error) = old.and_then(admit) {
            return self.end(number, failure_of(RequestError::from(error)));
        }
        let Some(target) = self.consumers.get_mut(&number) else { return };
        let consumer = match &mut target.phase {
            Phase::Attached { consumer } => *consumer,
            Phase::Attaching { credit, .. } => {
                // The last request wins, but a cancellation is permanent.
                *credit = credit.filter(|earlier| earlier.cancel).or(Some(set));
                return;
            }
        };
        let (attachment, credit) = (target.attachment_id, if set.no_more { 0 } else { set.credit });
        target.attachment.note_credit(credit);
        let command = self.services.understood(Command::SetCredit(SetCredit {
            consumer,
            attachment,
            credit,
            cancel: set.cancel,
        }));
        // Handed over here: an ack that the client sends afterwards brings no more than the new credit allows.
        let pending = self.services.group.proposer.submit(command, Hurry::Now).await;
        let services = self.services.clone();
        let setting = async move { services.in_tenure(pending.wait()).await.and_then(accepted) };
        let done = setting.map(move |outcome| Done::CreditSet { number, attachment, credit, outcome });
        self.pending.push(done.boxed());
    }

    /// The client ends a consumer, and is told when that is done.
    fn leave(&mut self, number: u32, parting: Parting) {
        match self.remove(number) {
            Some(consumer) => {
                let leaving = consumer.attachment.leave(parting);
                self.pending.push(leaving.map(move |()| Done::Detached { number }).boxed());
            }
            None => self.end(number, failure_of(RequestError::from(not_attached(number)))),
        }
    }

    /// The client has said all: its consumers end in order. Of those that are attaching it is to hear first whether they
    /// could.
    fn close_all(&mut self) {
        self.said_all = true;
        let is_attached = |consumer: &StreamConsumer| matches!(consumer.phase, Phase::Attached { .. });
        let attached = self.consumers.iter().filter(|(_, consumer)| is_attached(consumer)).map(|(number, _)| *number);
        let mut attached: Vec<u32> = attached.collect();
        attached.sort_unstable();
        attached.into_iter().for_each(|number| self.leave(number, Parting::Closed));
    }

    /// A consumer has ended, and the client is to hear of it.
    fn end(&mut self, number: u32, failure: v1::Failure) {
        if let Some(consumer) = self.remove(number) {
            consumer.break_off();
        }
        if self.consumers.is_empty() {
            self.last_failure = Some(failure.clone());
        }
        self.batch.push(number, ConsumerResponse::Ended(v1::ConsumerEnded { failure: Some(failure) }));
    }

    fn remove(&mut self, number: u32) -> Option<StreamConsumer> {
        let consumer = self.consumers.remove(&number)?;
        self.numbers.remove(&consumer.attachment_id);
        self.subscription.remove(consumer.attachment_id);
        Some(consumer)
    }
}

/// Resolves when the member that passes a stream on has not been heard of for too long.
async fn given_up(services: Services, passed_on_by: Option<NodeId>) -> NodeId {
    let Some(node_id) = passed_on_by else { return std::future::pending().await };
    while services.group.silence_of(node_id).is_none_or(|silence| silence < SILENCE_MAX) {
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
    }
    node_id
}

fn closed(queue: &str, reason: CloseReason) -> Status {
    match reason {
        CloseReason::Displaced => Status::aborted("another stream attached with the same consumer id"),
        CloseReason::QueueDeleted => Status::not_found(format!("queue `{queue}` was deleted")),
    }
}

fn not_attached(number: u32) -> Invalid {
    invalid_field("consumer", format!("{number} is not attached to this stream: `attach` it first"))
}

fn invalid_field(field: &str, problem: impl Into<String>) -> Invalid {
    Invalid { field: field.to_owned(), problem: problem.into() }
}

fn refused(field: &str, problem: impl Into<String>) -> StreamEnd {
    StreamEnd::Refused(RequestError::from(invalid_field(field, problem)).into())
}
