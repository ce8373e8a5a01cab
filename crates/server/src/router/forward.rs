//! Forwarding of calls, including streams, to the leader of their namespace or to the member that they name.
//!
//! Calls are forwarded at the HTTP/2 level, so a follower never decodes the requests of gRPC clients. A forwarded call
//! goes to the leader's peer port and is never forwarded a second time.

mod connection_pool;
mod requests;

use std::collections::HashMap;
use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use dwell_consensus::identity::ClusterId;
use dwell_consensus::raft::leadership::{Leadership, Tenure};
use dwell_consensus::types::NodeAddress;
use dwell_pools::{DeliveryMemory, Flow, Share, Shares};
use dwell_proto::metadata;
use dwell_proto::v1::{ErrorReason, Failure};
use dwell_transport::{ForwardingChannel, ForwardingOptions, Transport, watched_strictly};
use futures::future::BoxFuture;
use futures::{Stream, TryStreamExt as _};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Response};
use http_body_util::{BodyStream, StreamBody};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;

use self::connection_pool::{Assignment, ConnectionPool};
use self::requests::ForwardedRequests;
use crate::admission::memory_budget::MemoryBudget;
use crate::admission::per_user_limits::{Hop, PerUserLimits};
use crate::admission::principal::{Principal, set_address_header};
use crate::broker::error::redirected;
use crate::broker::resources::Resources;
use crate::lifecycle::shutdown::Shutdown;
use crate::namespaces::cluster_view::ClusterView;
use crate::namespaces::majority::outage_suffix;
use crate::router::call::Call;
use crate::status::{retryable, unavailable};

/// The timeout for connecting to the leader.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the leader may send nothing before this node closes the connection and drops any in-flight deliveries.
///
/// The leader waits longer than that before it detaches this node's consumers (see
/// [`crate::broker::handlers::consume`]). As a result, no delivery arrives after its consumer has been detached.
/// Both sides must measure real time for this to hold.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(2);
const PING_INTERVAL: Duration = Duration::from_millis(500);
/// How long this node waits at shutdown for the leader to close a forwarded stream. After that, this node closes the
/// stream itself.
const DRAIN_GRACE: Duration = Duration::from_secs(1);

/// A proxy that forwards calls to leaders over pooled connections. It also limits how many calls are forwarded
/// concurrently.
pub struct Forwarder {
    cluster_view: ClusterView,
    stopping: Shutdown,
    in_flight: PerUserLimits,
    delivery_memory: DeliveryMemory,
    transport: Arc<dyn Transport>,
    /// A connection pool for each leader, keyed by peer address.
    connections: Mutex<HashMap<String, ConnectionPool<ForwardingChannel>>>,
    calls: Shares<Principal>,
    /// The flow control window of each forwarded RPC. It limits how many bytes the leader can send while the client is
    /// not reading.
    window_bytes: u32,
    /// A leadership that never changes, for calls that an election must not abort.
    unchanging: watch::Sender<Leadership>,
}

impl Forwarder {
    /// Creates a forwarder. Connections are opened on first use.
    pub fn new(resources: &Resources, transport: Arc<dyn Transport>, budget: &MemoryBudget) -> Forwarder {
        let calls = Shares::new(budget.forwarded_calls);
        let window_bytes = budget.forward_window_bytes as u32;
        let Resources { cluster_view, stopping, in_flight, delivery_memory, .. } = resources.clone();
        Forwarder {
            cluster_view,
            stopping,
            in_flight,
            delivery_memory,
            transport: watched_strictly(transport, KEEPALIVE_TIMEOUT),
            connections: Mutex::default(),
            calls,
            window_bytes,
            unchanging: watch::Sender::new(Leadership::default()),
        }
    }

    /// Selects the connection over which this client's calls are forwarded to the leader. The connection is opened on
    /// first use and reconnects automatically.
    fn assignment(
        &self,
        address: &NodeAddress,
        principal: &Principal,
    ) -> Result<Arc<Assignment<ForwardingChannel>>, Status> {
        let mut known = self.connections.lock();
        if let Some(connections) = known.get_mut(&address.peer) {
            return Ok(connections.assignment(principal));
        }
        let authority: Authority = address.peer.parse().map_err(|error| {
            ErrorReason::Internal.status(format!("invalid leader address `{}`: {error}", address.peer))
        })?;
        let options = ForwardingOptions {
            connect_timeout: CONNECT_TIMEOUT,
            ping_interval: PING_INTERVAL,
            stream_window_bytes: self.window_bytes,
            // Make the connection window large enough for every call's stream window. Otherwise, slow readers could
            // fill it and block all other calls.
            connection_window_bytes: self.calls.capacity() as u32 * self.window_bytes,
        };
        let connections =
            ConnectionPool::new(|| ForwardingChannel::new(authority.clone(), self.transport.clone(), options));
        let members = self.cluster_view.members();
        known.retain(|peer, _| members.values().any(|member| member.peer == *peer));
        Ok(known.entry(address.peer.clone()).or_insert(connections).assignment(principal))
    }

    /// Forwards an RPC to the leader. The RPC is aborted if the leader changes, because a frozen or partitioned leader
    /// would never respond.
    pub async fn forward(&self, call: &Call, tenure: Tenure, body: Body) -> Response<Body> {
        let Some((_, address)) = &tenure.leadership().leader.clone() else {
            let of = self.group_name(call).map(|name| format!(" of namespace `{name}`")).unwrap_or_default();
            let message = format!("there is no leader{of} at the moment{}", self.outage_suffix(call));
            let mut failure = Failure::new(ErrorReason::NoLeader, message);
            if let Some(name) = call.target_namespace() {
                failure = failure.with("namespace", name);
            }
            return retryable(failure.into()).into_http();
        };
        self.send(call, address, tenure, body).await
    }

    /// Forwards an RPC to `member`, regardless of which node is the leader.
    pub async fn relay(&self, call: &Call, member: &NodeAddress, body: Body) -> Response<Body> {
        self.send(call, member, Tenure::current(&self.unchanging.subscribe()), body).await
    }

    fn outage_suffix(&self, call: &Call) -> String {
        outage_suffix(&self.cluster_view, self.group_name(call).as_deref())
    }

    /// Returns the name of the call's namespace, or of its partition. Returns `None` for the system group.
    fn group_name(&self, call: &Call) -> Option<String> {
        let record = call.group_id().and_then(|group_id| self.cluster_view.catalog().by_group_id(group_id).cloned());
        record.map(|record| record.name.clone()).or_else(|| call.target_namespace())
    }

    async fn send(&self, call: &Call, address: &NodeAddress, mut tenure: Tenure, body: Body) -> Response<Body> {
        let Forwarder { cluster_view, stopping, in_flight, delivery_memory, .. } = self;
        let system = cluster_view.system();
        let principal = call.principal();
        let mut request = call.to_grpc(body);
        let Some(slot) = self.calls.take(principal.clone(), 1) else {
            in_flight.count_refusal("calls");
            let limit = self.calls.capacity();
            let reason = format!(
                "too many forwarded calls: this client has used its share of the node's limit of {limit}; retry \
                 later or connect to the leader"
            );
            return ErrorReason::Overloaded.status(reason).into_http();
        };
        let assignment = match self.assignment(address, &principal) {
            Ok(assignment) => assignment,
            Err(status) => return status.into_http(),
        };
        request.headers_mut().insert(metadata::FORWARDED_BY, system.node_id.into());
        // Forward the client's address. When authentication is disabled, the leader applies resource limits per
        // address. Without this header, the call would count against this node's address.
        set_address_header(&mut request);
        match cluster_header(system.identity.id()) {
            Some(cluster) => drop(request.headers_mut().insert(metadata::CLUSTER, cluster)),
            None => drop(request.headers_mut().remove(metadata::CLUSTER)),
        }
        let is_stream = call.is_stream();
        let returns_leases = call.returns_leases();
        // Requests and responses have separate memory allowances, so that neither direction can block the other.
        let [flow, request_flow] =
            [(); 2].map(|()| delivery_memory.flow((request.headers().get(metadata::NAMESPACE), &principal)));
        if is_stream && !returns_leases {
            request =
                request.map(|body| Body::new(in_flight.meter_requests(principal, is_stream, Hop::ToLeader, body)));
        }
        request = request.map(|body| match returns_leases {
            true => Body::new(StreamBody::new(nonempty_frames(body))),
            false => accounted(body, request_flow),
        });
        // Only streams and long polls are interrupted at shutdown. Other calls run to completion.
        let is_long =
            is_stream || returns_leases || call.is_about_own_replica() || call.path().ends_with("/StreamIsActive");
        // Give the leader time to send the messages that it has leased and to close a consume stream gracefully, so
        // that they do not count as failed delivery attempts.
        let time = if returns_leases { DRAIN_GRACE } else { Duration::ZERO };
        let drain = is_long.then(|| DrainPolicy { stopping: stopping.clone(), time });
        if is_stream && returns_leases {
            request = request.map(|body| Body::new(ForwardedRequests::new(body, stopping.clone())));
        }
        let response = tokio::select! {
            response = assignment.connection().call(request) => response,
            () = tenure.ended() => return unavailable("the leader changed during the call").into_http(),
            () = drained(drain.as_ref()), if returns_leases => return unavailable("this node is stopping").into_http(),
        };
        match response {
            Ok(response) => response.map(|body| {
                Body::new(ForwardedResponse {
                    returns_leases,
                    ..ForwardedResponse::new(accounted(body, flow), tenure, drain).at(slot, assignment)
                })
            }),
            Err(error) => {
                // Without a majority, no election replaces a leader that is gone.
                let suffix = if call.named_node().is_some() { String::new() } else { self.outage_suffix(call) };
                unavailable(format!("the node at {} did not respond: {error}{suffix}", address.peer)).into_http()
            }
        }
    }
}

/// Wraps a forwarded body so that its data counts against the memory limit until it is written to the socket. Reading
/// pauses while no memory is available.
fn accounted(body: Body, flow: Flow) -> Body {
    if http_body::Body::is_end_stream(&body) {
        return body;
    }
    Body::new(StreamBody::new(nonempty_frames(body).and_then(move |frame| {
        let flow = flow.clone();
        async move {
            let reservation = flow.reserve_chunk(frame.data_ref().map_or(0, bytes::Bytes::len)).await;
            Ok(frame.map_data(|data| reservation.attach(data)))
        }
    })))
}

/// Filters out empty data frames. Clients often end a body with an empty END_STREAM frame, but the flag is lost when
/// the frame is forwarded. h2 closes a connection that receives too many empty frames without that flag.
fn nonempty_frames(body: Body) -> impl Stream<Item = Result<http_body::Frame<bytes::Bytes>, Status>> {
    BodyStream::new(body).try_filter(|frame| ready(frame.data_ref().is_none_or(|data| !data.is_empty())))
}

/// Formats a cluster ID as a gRPC metadata value.
pub fn cluster_header(cluster_id: Option<u64>) -> Option<HeaderValue> {
    HeaderValue::from_str(&ClusterId(cluster_id?).to_string()).ok()
}

/// The policy for ending a forwarded stream or long poll when this node shuts down.
struct DrainPolicy {
    stopping: Shutdown,
    /// How long this node waits for the leader to close the stream before closing it locally.
    time: Duration,
}

/// The response body of a forwarded call.
///
/// If the connection to the leader fails or the leader changes, the client receives UNAVAILABLE instead of an
/// uninformative stream reset. This matches the behavior of locally served RPCs. Streaming RPCs also fail with
/// UNAVAILABLE when this node shuts down.
struct ForwardedResponse {
    /// The leader's response body, or `None` once it has ended.
    body: Option<Body>,
    end: BoxFuture<'static, Status>,
    /// Whether the response carries deliveries. If so, buffered frames are discarded once `end` resolves, because they
    /// may come from a deposed leader.
    returns_leases: bool,
    /// The call's concurrency slot and pooled connection, which are held until the response is dropped.
    _slot: Option<(Share<Principal>, Arc<Assignment<ForwardingChannel>>)>,
}

impl ForwardedResponse {
    /// Wraps the leader's response stream. If `drain` is set, the stream is also closed when this node shuts down.
    fn new(body: Body, tenure: Tenure, drain: Option<DrainPolicy>) -> ForwardedResponse {
        ForwardedResponse { body: Some(body), end: Box::pin(end_of(tenure, drain)), returns_leases: false, _slot: None }
    }

    /// Holds `slot` and `assignment` until the response is dropped.
    fn at(self, slot: Share<Principal>, assignment: Arc<Assignment<ForwardingChannel>>) -> ForwardedResponse {
        ForwardedResponse { _slot: Some((slot, assignment)), ..self }
    }

    fn end(&mut self, status: Status) -> Poll<Option<Result<http_body::Frame<bytes::Bytes>, Status>>> {
        self.body = None;
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers)?;
        Poll::Ready(Some(Ok(http_body::Frame::trailers(trailers))))
    }
}

/// Waits until `drain` requires the call to end, which is never if there is no policy.
async fn drained(drain: Option<&DrainPolicy>) {
    let Some(DrainPolicy { stopping, time }) = drain else { return std::future::pending().await };
    stopping.draining().await;
    tokio::time::sleep(*time).await;
}

/// Waits until the leader changes or this node shuts down, and returns a status that redirects the client.
async fn end_of(mut tenure: Tenure, drain: Option<DrainPolicy>) -> Status {
    let reason = tokio::select! {
        () = tenure.ended() => "the leader changed during the call",
        () = drained(drain.as_ref()) => "this node is stopping",
    };
    let stopping = drain.map(|drain| drain.stopping).unwrap_or_default();
    redirected(unavailable(reason), &tenure, stopping.is_draining()).await
}

impl http_body::Body for ForwardedResponse {
    type Data = bytes::Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Self::Data>, Status>>> {
        if self.returns_leases
            && self.body.is_some()
            && let Poll::Ready(status) = self.end.as_mut().poll(context)
        {
            return self.end(status);
        }
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        match Pin::new(body).poll_frame(context) {
            Poll::Ready(Some(Err(error))) => {
                self.end(unavailable(format!("the connection between nodes failed: {}", error.message())))
            }
            Poll::Pending => match self.end.as_mut().poll(context) {
                Poll::Ready(status) => self.end(status),
                Poll::Pending => Poll::Pending,
            },
            frame => frame,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(|body| body.is_end_stream())
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.body.as_ref().map(|body| body.size_hint()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test]
    async fn a_broken_forwarded_response_ends_with_unavailable() {
        let broken =
            futures::stream::iter([Err::<http_body::Frame<bytes::Bytes>, _>(ErrorReason::Internal.status("reset"))]);
        let (_sender, leadership) = watch::channel(Leadership::default());
        let body = Body::new(http_body_util::StreamBody::new(broken));
        let body = ForwardedResponse::new(body, Tenure::current(&leadership), None);
        let trailers = body.collect().await.unwrap().trailers().cloned().unwrap();
        assert_eq!(trailers["grpc-status"], "14");
    }

    #[tokio::test]
    async fn a_deposed_leaders_responses_are_forwarded_except_deliveries() {
        for (returns_leases, expected) in [(false, "it waited"), (true, "")] {
            let (sender, leadership) = watch::channel(Leadership::default());
            let body = ForwardedResponse::new(Body::new("it waited".to_owned()), Tenure::current(&leadership), None);
            let address = NodeAddress { peer: "b:1".into(), client: "b:2".into() };
            sender.send(Leadership { term: 2, leader: Some((2, address)), is_local: false }).unwrap();
            assert_eq!(ForwardedResponse { returns_leases, ..body }.collect().await.unwrap().to_bytes(), expected);
        }
    }

    #[tokio::test]
    async fn a_forwarded_response_that_stays_silent_ends_when_another_node_leads() {
        let (sender, leadership) = watch::channel(Leadership::default());
        let silent = futures::stream::pending::<Result<http_body::Frame<bytes::Bytes>, Status>>();
        let body = Body::new(http_body_util::StreamBody::new(silent));
        let body = ForwardedResponse::new(body, Tenure::current(&leadership), None);
        let ended = tokio::spawn(body.collect());
        sender.send(Leadership { term: 2, ..Leadership::default() }).unwrap();
        assert_eq!(ended.await.unwrap().unwrap().trailers().unwrap()["grpc-status"], "14");
    }

    #[tokio::test]
    async fn a_stream_reports_the_new_leader() {
        let (sender, leadership) = watch::channel(Leadership::default());
        let silent = futures::stream::pending::<Result<http_body::Frame<bytes::Bytes>, Status>>();
        let body = Body::new(http_body_util::StreamBody::new(silent));
        let ended = tokio::spawn(ForwardedResponse::new(body, Tenure::current(&leadership), None).collect());
        sender.send(Leadership { term: 2, ..Leadership::default() }).unwrap();
        tokio::task::yield_now().await;
        let address = NodeAddress { peer: "b:1".into(), client: "b:2".into() };
        sender.send(Leadership { term: 2, leader: Some((2, address)), is_local: false }).unwrap();
        let trailers = ended.await.unwrap().unwrap().trailers().cloned().unwrap();
        assert_eq!(
            (&trailers["grpc-status"], &trailers[metadata::LEADER]),
            (&"14".parse().unwrap(), &"b:2".parse().unwrap())
        );
    }
}
