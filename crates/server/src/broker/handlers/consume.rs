//! The consume stream, which can be shared by many consumers. It delivers the messages that the state machine leases to
//! those consumers, and receives their acks and nacks.

mod attachment;
mod batch;
mod consumer;
mod deliver;
mod flow_control;
mod in_transit;
mod requests;
mod roster;
mod settle;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::proposer::FairnessKey;
use dwell_consensus::raft::leadership::Tenure;
use dwell_consensus::types::NodeId;
use dwell_machine::{CloseReason, Reply};
use dwell_pools::transit::Transit;
use dwell_proto::api::MessageStream;
use dwell_proto::limits::STREAM_CONSUMERS_MAX;
use dwell_proto::v1;
use dwell_proto::v1::ErrorReason;
use dwell_proto::v1::consume_response::Response as ConsumerResponse;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use rustc_hash::FxHashMap;
use tokio::time::MissedTickBehavior;
use tonic::Status;

use self::attachment::Attached;
use self::batch::Batch;
use self::consumer::StreamConsumer;
use self::deliver::{Sent, Throttled, admitted, sent};
use self::in_transit::InTransit;
use crate::admission::per_user_limits::PerUserLimits;
use crate::broker::context::CallContext;
use crate::broker::dispatcher::{Dispatcher, Subscription};
use crate::broker::error::{Invalid, RequestError, redirected};
use crate::broker::executor::Executor;
use crate::broker::handlers::deliveries::DeliveryLoader;
use crate::broker::output::{HandlerOutput, MessageLimit, Output, not_leader};
use crate::broker::resources::Resources;
use crate::lifecycle::shutdown::Shutdown;
use crate::namespaces::namespace::Namespace;
use crate::status::unavailable;
use crate::telemetry::traces::Traces;

/// The maximum number of in-flight acks, nacks and lease extensions per stream. At this limit, the server stops reading
/// from the stream. Each lease counts separately, so a single large request can reach the limit.
const SETTLING_LEASES_MAX: usize = 10_000;
/// The maximum number of in-flight requests per stream. This is enough for an attach, a detach and several acks or
/// nacks per consumer.
const PENDING_MAX: usize = 10 * STREAM_CONSUMERS_MAX;
/// The maximum number of events, requests or completed operations that a stream handles before it flushes its
/// responses.
const YIELD_AFTER: usize = 1024;
/// The idle time after which a stream sends a heartbeat.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout after which an unreachable forwarding node is presumed to be paused or partitioned. The consumers on its
/// streams are then detached. By that time, the node has stopped forwarding (see [`crate::router::fence`]).
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The placeholder consumer number for responses that apply to the whole stream.
const NO_CONSUMER: u32 = 0;

/// Handles consume streams.
#[derive(Clone)]
pub struct ConsumeHandler {
    executor: Executor,
    loader: DeliveryLoader,
    dispatcher: Arc<Dispatcher>,
    in_flight: PerUserLimits,
    stopping: Shutdown,
    namespace: Namespace,
    traces: Traces,
}

impl ConsumeHandler {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            loader: DeliveryLoader::new(resources),
            dispatcher: resources.dispatcher.clone(),
            in_flight: resources.in_flight.clone(),
            stopping: resources.stopping.clone(),
            namespace: resources.namespace.clone(),
            traces: resources.traces.clone(),
        }
    }

    /// Starts the task that serves a consume stream.
    pub async fn consume(
        &self,
        call: &CallContext,
        requests: MessageStream<v1::ConsumeRequest>,
    ) -> Result<HandlerOutput<MessageStream<v1::ConsumeResponse>>, RequestError> {
        let message_limit = MessageLimit::new(&call.metadata)?;
        let (output, body) =
            Output::open(self.loader.flow(&call.principal), self.executor.group().leader_lease(), call.encoding);
        // Give consumers their own fairness key, so that their commands do not wait behind publishes from the same
        // user.
        let consumers = FairnessKey::named(("consumers", &call.principal));
        let stream = ConsumerStream {
            handler: self.clone(),
            call: call.clone(),
            subscription: self.dispatcher.subscribe(self.loader.flow(&call.principal)),
            consumers: HashMap::new(),
            numbers: FxHashMap::default(),
            pending: FuturesUnordered::new(),
            settling_leases: 0,
            unsubmitted_demand: BTreeMap::new(),
            is_forwarder_stopping: false,
            is_half_closed: false,
            last_failure: None,
            batch: Batch::default(),
            throttled: None,
            sending: None,
            transit: Transit::new(output.progress.clone()),
            message_limit,
            output,
            is_silent: false,
        };
        // Use a separate task, because a client disconnect cancels this call and the consumers must still be detached.
        self.executor.group().spawn_serving(self.in_flight.cpu_scheduler().schedule(consumers, stream.run(requests)));
        Ok(HandlerOutput::Metered(body))
    }
}

struct ConsumerStream {
    handler: ConsumeHandler,
    call: CallContext,
    subscription: Subscription,
    /// The stream's consumers, keyed by their client-assigned number.
    consumers: HashMap<u32, StreamConsumer>,
    /// A map from server-assigned attachment IDs to client-assigned consumer numbers.
    numbers: FxHashMap<u64, u32>,
    pending: FuturesUnordered<BoxFuture<'static, Done>>,
    settling_leases: usize,
    /// The demand that has not been proposed yet, by consumer number.
    unsubmitted_demand: BTreeMap<u32, u32>,
    /// Whether the node that forwards this stream is shutting down.
    is_forwarder_stopping: bool,
    /// Whether the client has closed its side of the stream. If so, any consumer that is still attaching is closed as
    /// soon as it has attached.
    is_half_closed: bool,
    /// The error with which the stream's last consumer failed. Cleared when another consumer attaches.
    last_failure: Option<v1::Failure>,
    batch: Batch,
    throttled: Option<Throttled>,
    /// The responses that wait for the client to read. Requests are still processed meanwhile, so that an ack does not
    /// wait for a large delivery.
    sending: Option<BoxFuture<'static, Sent>>,
    transit: Transit<InTransit>,
    message_limit: MessageLimit,
    output: Output<v1::ConsumeResponse>,
    /// True if nothing has been sent since the heartbeat timer last fired.
    is_silent: bool,
}

/// The result of a completed request on the stream.
enum Done {
    Attached { number: u32, attachment: u64, outcome: Result<Attached, RequestError> },
    Settled { number: u32, leases: usize, outcome: Result<v1::Settled, Status> },
    CreditSet { number: u32, attachment: u64, credit: u32, outcome: Result<Reply, RequestError> },
    Demanded { number: u32, attachment: u64, outcome: Result<Reply, RequestError> },
    Detached { number: u32, is_applied: bool },
    Extended,
}

/// The reason why a stream ended.
enum StreamEnd {
    /// The client disconnected.
    Gone,
    /// The client closed its side of the stream, and all responses have been sent.
    Done,
    /// The client sent an invalid request. Contains the status to return to the client.
    Refused(Status),
    /// This node can no longer serve the stream. Contains the status to return to the client.
    Failed(Status),
}

impl ConsumerStream {
    async fn run(mut self, requests: MessageStream<v1::ConsumeRequest>) {
        let tenure = Tenure::current(&self.handler.executor.group().leadership);
        let forwarder_timeout = forwarder_timeout(self.handler.clone(), self.call.forwarded_by());
        let end = tokio::select! {
            biased;
            // End the stream if the node that forwards it is unreachable, even if sending a response is blocked. This
            // branch is polled first so that no consumers can attach through that node. They would repeatedly lease
            // messages and then be dropped, starving other consumers.
            node_id = forwarder_timeout => {
                // Detach the consumers now, because sending the error may take a long time. Discard the unsent
                // deliveries, because their messages may now go to other consumers.
                self.detach_all();
                self.batch = Batch::default();
                self.sending = None;
                StreamEnd::Failed(unavailable(format!("node {node_id}, which forwards this stream, is unreachable")))
            }
            end = self.serve(requests) => end,
        };
        let is_graceful = matches!(end, StreamEnd::Failed(_));
        // Release memory first, because sending the final status can block if the client has stopped reading.
        self.sending = None;
        self.release_memory();
        let result = match end {
            StreamEnd::Failed(status) | StreamEnd::Refused(status) => {
                let is_stopping = self.stopping_node().is_some();
                Some(Err(redirected(status, &tenure, is_stopping).await))
            }
            StreamEnd::Done => Some(Ok(())),
            StreamEnd::Gone => None,
        };
        if let Some(result) = result {
            self.output.end(result).await;
        }
        if is_graceful {
            self.detach_all();
        }
        let unsent = self.first_unsent();
        for (_, consumer) in self.consumers.drain() {
            let token = unsent.get(&consumer.attachment_id).copied().unwrap_or_default();
            consumer.abort(token);
        }
    }

    async fn serve(&mut self, requests: MessageStream<v1::ConsumeRequest>) -> StreamEnd {
        let end = self.serve_requests(requests).await;
        if matches!(end, StreamEnd::Gone) {
            return end;
        }
        // Send the remaining responses even though the stream is closing.
        Box::pin(self.finish_sending()).await.err().unwrap_or(end)
    }

    async fn serve_requests(&mut self, mut requests: MessageStream<v1::ConsumeRequest>) -> StreamEnd {
        let stopping = self.handler.stopping.clone();
        let mut heartbeats = tokio::time::interval(HEARTBEAT_INTERVAL);
        heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            // Respond to all received requests before closing the stream.
            if self.pending.is_empty()
                && let Some(who) = self.stopping_node()
            {
                return StreamEnd::Failed(unavailable(format!("{who} is stopping")));
            }
            if let Some(end) = self.end_if_empty() {
                return end;
            }
            let events_max = if self.is_blocked() { 0 } else { YIELD_AFTER };
            let step = tokio::select! {
                Some(done) = self.pending.next() => self.take_done(done).await,
                () = stopping.draining(), if !stopping.is_draining() => Ok(()),
                request = requests.message(), if self.may_read() && self.stopping_node().is_none() && !self.is_half_closed => {
                    self.take_requests(request, &mut requests).await
                }
                is_leader = self.subscription.wait(events_max) => {
                    if is_leader { self.take_events() } else { Err(StreamEnd::Failed(not_leader())) }
                }
                admission = admitted(&mut self.throttled), if self.sending.is_none() => {
                    self.send_throttled(admission);
                    Ok(())
                }
                outcome = sent(&mut self.sending) => self.take_sent(outcome),
                _ = heartbeats.tick() => {
                    self.heartbeat();
                    Box::pin(self.retry_deferred_credit()).await;
                    Box::pin(self.extend_delayed()).await;
                    Ok(())
                }
                () = self.output.chunks.closed() => Err(StreamEnd::Gone),
            };
            if let Err(end) = step.and_then(|()| self.flush()) {
                return end;
            }
            if !self.unsubmitted_demand.is_empty() {
                Box::pin(self.submit_demand()).await;
            }
        }
    }

    /// Returns a reason to close the stream if it has no consumers left and no more are expected.
    ///
    /// If the last consumer failed, the stream is closed with that consumer's error. This prevents a client that reads
    /// only deliveries from waiting forever, for example when the queue does not exist.
    fn end_if_empty(&mut self) -> Option<StreamEnd> {
        if !self.consumers.is_empty() || !self.pending.is_empty() {
            return None;
        }
        match self.last_failure.take() {
            Some(failure) => Some(StreamEnd::Failed(failure.into())),
            None => self.is_half_closed.then_some(StreamEnd::Done),
        }
    }

    /// Returns a description of the node that is shutting down: either this node or the forwarding node. Returns `None`
    /// if neither is shutting down.
    fn stopping_node(&self) -> Option<&'static str> {
        let this = self.handler.stopping.is_draining().then_some("this node");
        this.or(self.is_forwarder_stopping.then_some("the node that forwards this stream"))
    }

    fn may_read(&self) -> bool {
        self.may_submit() && (self.sending.is_none() || self.batch.has_room_for_replies())
    }

    fn may_submit(&self) -> bool {
        self.settling_leases < SETTLING_LEASES_MAX && self.pending.len() < PENDING_MAX
    }

    /// Queues a heartbeat if nothing has been sent since the heartbeat timer last fired.
    fn heartbeat(&mut self) {
        if std::mem::replace(&mut self.is_silent, true) && self.sending.is_none() {
            self.batch.push(NO_CONSUMER, ConsumerResponse::Heartbeat(v1::Heartbeat::default()));
        }
    }
}

/// Resolves when the node that is forwarding this stream has been unreachable for too long.
async fn forwarder_timeout(handler: ConsumeHandler, forwarded_by: Option<NodeId>) -> NodeId {
    let Some(node_id) = forwarded_by else { return std::future::pending().await };
    while handler.executor.group().health().since_last_contact(node_id).is_none_or(|silence| silence < SILENCE_MAX) {
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
    }
    node_id
}

fn closed(queue: &str, reason: CloseReason) -> Status {
    match reason {
        CloseReason::Displaced => {
            ErrorReason::ConsumerDisplaced.status("another stream attached with the same consumer ID")
        }
        CloseReason::QueueDeleted => {
            v1::Failure::new(ErrorReason::QueueNotFound, format!("queue `{queue}` was deleted"))
                .with("queue", queue)
                .into()
        }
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
