//! Any node serves any call: one that does not lead the call's namespace passes it, streams included, to the one that does.
//!
//! The call is forwarded as it came, as an HTTP/2 exchange, so there is nothing here for each rpc. It goes to
//! the leader's peer port, where the same services stand without this layer: a call is forwarded at most once. There it is
//! told by its mark from that of a client who was given the wrong port, and refused if it is meant for another cluster.

mod lines;
mod permit;
mod requests;
mod target;

use std::collections::HashMap;
use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::middleware::Next;
use dwell_consensus::group::{Consistency, Group};
use dwell_consensus::identity::ClusterId;
use dwell_consensus::leadership::{Leadership, Tenure};
use dwell_consensus::types::NodeAddress;
use dwell_flow::Flow;
use dwell_machine::FORMAT_OF_OUTCOMES;
use dwell_proto::{metadata, v1};
use dwell_shares::{Share, Shares};
use dwell_transport::{Remote, Transport, connect_lazily};
use futures::future::{BoxFuture, Either};
use futures::{TryFutureExt as _, TryStreamExt as _};
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use parking_lot::Mutex;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::server::NamedService;
use tonic::service::Routes;
use tonic::transport::{Channel, Endpoint};
use tonic::{Status, TimeoutExpired};
use tower::{Layer, Service, ServiceExt};

use self::lines::{Lines, Seat};
use self::requests::PassedRequests;
pub use self::target::Targets;
use self::target::{Here, Target, no_leader};
use crate::asker::{Asker, name_address};
use crate::called::{has_flow_control, is_for_everybody, is_stream, service_of, shows_leases};
use crate::deadline::Deadline;
use crate::fence::Fences;
use crate::memory::MemoryBudget;
use crate::revocation;
use crate::services::{Services, consistency};
use crate::status::{redirected, unavailable};
use crate::stop::Stopping;

/// How long a connection to the leader may take.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// A leader that answers no ping is given up after the sum of both, sooner than it gives this node up
/// ([`crate::services`]): what was under way between them is lost with the connection, and not late.
const PING_INTERVAL: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the leader may take to end a stream whose requests say that this node stops.
const PARTING_TIME: Duration = Duration::from_secs(1);

/// Puts [`Forward`] around the services of the client port.
#[derive(Clone)]
pub struct ForwardLayer {
    targets: Targets,
    transport: Arc<dyn Transport>,
    fences: Arc<Fences>,
    /// By the leader's address.
    lines: Arc<Mutex<HashMap<String, Lines<Channel>>>>,
    calls: Shares<Asker>,
    /// The bytes that the leader may send for a call whose client does not read.
    window_bytes: u32,
}

/// Answers here what this node may answer, and passes the rest to the leader.
#[derive(Clone)]
pub struct Forward<S> {
    inner: S,
    layer: ForwardLayer,
}

impl ForwardLayer {
    /// Follows the leaders of all groups.
    pub fn new(
        targets: Targets,
        transport: Arc<dyn Transport>,
        fences: Arc<Fences>,
        budget: &MemoryBudget,
    ) -> ForwardLayer {
        let (calls, window_bytes) = (Shares::new(budget.forwarded_calls), budget.forward_window_bytes as u32);
        ForwardLayer { targets, transport, fences, lines: Arc::default(), calls, window_bytes }
    }

    /// A place on a connection to the leader, which is made when first used, and made again by itself after it broke.
    fn seat(&self, address: &NodeAddress, asker: &Asker) -> Result<Arc<Seat<Channel>>, Status> {
        let mut known = self.lines.lock();
        if let Some(lines) = known.get_mut(&address.peer) {
            return Ok(lines.seat(asker));
        }
        let endpoint = Endpoint::from_shared(format!("http://{}", address.peer))
            .map_err(|error| Status::internal(format!("the leader's address `{}`: {error}", address.peer)))?;
        let endpoint = endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            // What the leader still sends for calls that clients have cancelled is counted for ever, and 1024 ends the
            // connection, with the calls of all others. The leader is trusted.
            .http2_max_local_error_reset_streams(None)
            .initial_stream_window_size(self.window_bytes)
            // With a smaller connection window, clients that read slowly would block all other calls.
            .initial_connection_window_size(self.calls.whole() as u32 * self.window_bytes);
        let lines = Lines::new(|| connect_lazily(&endpoint, &self.transport));
        let members = self.targets.services.overview.members();
        known.retain(|peer, _| members.values().any(|member| member.peer == *peer));
        Ok(known.entry(address.peer.clone()).or_insert(lines).seat(asker))
    }
}

impl<S> Layer<S> for ForwardLayer {
    type Service = Forward<S>;

    fn layer(&self, inner: S) -> Forward<S> {
        Forward { inner, layer: self.clone() }
    }
}

impl<S> Service<Request<Body>> for Forward<S>
where
    S: Service<Request<Body>, Response = Response<Body>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Send,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        // The clone that was polled ready is the one to call.
        let ready = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, ready);
        let layer = self.layer.clone();
        if shows_leases(request.uri().path())
            && let Some(remote) = request.extensions().get::<Remote>()
        {
            remote.censorship.appoint(|| layer.fences.fence());
        }
        let deadline = Deadline::of(request.headers());
        let over_at = deadline.at();
        let answering = async move {
            let (asker, under_way) = (Asker::of(&request), &layer.targets.services.under_way);
            let open = match under_way.open_call(asker.clone(), is_for_everybody(&request)) {
                Ok(open) => open,
                Err(status) => return Ok(status.into_http()),
            };
            let Target { leadership: leaders, here, names_leader, permit } =
                match layer.targets.find(&mut request).await {
                    Ok(target) => target,
                    Err(status) => return Ok(status.into_http()),
                };
            if !matches!(here, Here::System) && shows_leases(request.uri().path()) {
                layer.fences.note_namespace();
            }
            let tenure = Tenure::current(&leaders);
            let leadership = tenure.leadership().clone();
            let is_here = !matches!(here, Here::Nothing) && (leadership.is_local || !needs_leader(&request));
            let layer = &layer;
            let call = move |request: Request<Body>| async move {
                Ok(if is_here {
                    let is_stream = is_stream(request.uri().path());
                    let has_flow_control = has_flow_control(request.uri().path());
                    let request = under_way.receive(asker.clone(), is_stream, request).map(Body::new);
                    let answering = match here {
                        Here::Namespace(routes) => {
                            Either::Left(routes.oneshot(request).map_err(|never| match never {}))
                        }
                        Here::System | Here::Nothing => Either::Right(inner.call(request)),
                    };
                    let response = under_way.call(&asker, over_at, answering).await?;
                    if has_flow_control { response } else { under_way.answer(asker, response) }
                } else {
                    match &leadership.leader {
                        Some((_, address)) => layer.forward(address, asker, request, tenure).await,
                        None => no_leader(&request, &layer.targets.services.group.unreachable_suffix()).into_http(),
                    }
                })
            };
            let mut response = revocation::run(permit, request, call).await?;
            // As of now: it may have changed meanwhile, and an error sends the client to the one that is named. A node of another
            // cluster, which has refused the call, is not it.
            if response.headers_mut().remove(metadata::CLUSTER).is_none() && names_leader {
                name_leader(&leaders.borrow(), response.headers_mut());
            }
            Ok(response.map(|body| keeping(open, body)))
        };
        Box::pin(async move { deadline.wait_for(answering).await.unwrap_or_else(|status| Ok(status.into_http())) })
    }
}

impl ForwardLayer {
    /// A leader that is deposed while it is frozen or cut off would keep its callers waiting: whatever was
    /// forwarded ends with the tenure.
    async fn forward(
        &self,
        address: &NodeAddress,
        asker: Asker,
        mut request: Request<Body>,
        mut tenure: Tenure,
    ) -> Response<Body> {
        let Services { group: system, stopping, under_way, delivery_memory, .. } = &*self.targets.services;
        let Some(place) = self.calls.take(asker.clone(), 1) else {
            under_way.count_refusal("calls");
            let limit = self.calls.whole();
            let told =
                format!("this node passes on {limit} calls at a time, and of nobody more than are left for others");
            return Status::resource_exhausted(told).into_http();
        };
        let seat = match self.seat(address, &asker) {
            Ok(seat) => seat,
            Err(status) => return status.into_http(),
        };
        request.headers_mut().insert(metadata::PASSED_ON_BY, system.node_id.into());
        // Without users, shares are those of the client's address at the leader too, and not of this node's.
        name_address(&mut request);
        match named(system.identity.id()) {
            Some(cluster) => drop(request.headers_mut().insert(metadata::CLUSTER, cluster)),
            None => drop(request.headers_mut().remove(metadata::CLUSTER)),
        }
        let (is_stream, shows_leases) = (is_stream(request.uri().path()), shows_leases(request.uri().path()));
        let flow = delivery_memory.flow((request.headers().get(metadata::NAMESPACE), &asker));
        // Other calls are let come to their end.
        let is_watch = request.uri().path().ends_with("/StreamIsActive");
        let mut parting = (is_stream || is_watch).then(|| Parting { stopping: stopping.clone(), time: Duration::ZERO });
        if let Some(parting) = parting.as_mut().filter(|_| shows_leases) {
            // That of consumers is ended by the leader, so that nothing of what they hold counts as tried.
            parting.time = PARTING_TIME;
            request = request.map(|body| Body::new(PassedRequests::new(body, stopping.clone())));
        }
        let response = tokio::select! {
            response = seat.line().clone().oneshot(request) => response,
            () = tenure.ended() => return unavailable("the leader changed meanwhile").into_http(),
        };
        match response {
            Ok(response) => response.map(|body| {
                Body::new(EndingBody {
                    shows_leases,
                    ..EndingBody::new(accounted(body, flow), tenure, parting).at(place, seat)
                })
            }),
            Err(error) => unanswered(&address.peer, &error).into_http(),
        }
    }
}

/// Has the peer port answer only calls that a node has passed on. A client that was given the wrong port would be served for as
/// long as its node leads, and past what stands before the client port. Until all members are known to mark what they pass on,
/// all is answered. Nor is a call answered that was passed on by a node of another cluster: its
/// client would store here what it means to store there.
pub fn only_passed_on(routes: Routes, client_port: u16, targets: Targets) -> Routes {
    let judge = move |request: axum::extract::Request, next: Next| {
        let Services { group: Group { identity, proposer, .. }, under_way, .. } = &*targets.services;
        let is_marked = || proposer.understands(FORMAT_OF_OUTCOMES);
        let of_namespace = targets.passed_on(&request);
        let is_answered = request.headers().contains_key(metadata::PASSED_ON_BY) || !is_marked();
        let own = named(Some(identity.id_as_leader()));
        let is_foreign = request.headers().get(metadata::CLUSTER).is_some_and(|meant| Some(meant) != own.as_ref());
        let deadline = Deadline::of(request.headers());
        let over_at = deadline.at();
        let (asker, is_stream, under_way) = (Asker::of(&request), is_stream(request.uri().path()), under_way.clone());
        let has_flow_control = has_flow_control(request.uri().path());
        let request = under_way.receive(asker.clone(), is_stream, request.map(Body::new)).map(Body::new);
        let targets = targets.clone();
        async move {
            if is_foreign {
                return meant_for_another(own);
            }
            if is_answered {
                let answering = async {
                    let (group_id, routes) = of_namespace?.unzip();
                    let permit = targets.forwarded_permit(group_id).await?;
                    let answering = revocation::run(permit, request, |request| match routes {
                        None => Either::Left(
                            next.oneshot(request.map(axum::body::Body::new)).map_ok(|it| it.map(Body::new)),
                        ),
                        Some(routes) => Either::Right(routes.oneshot(request)),
                    });
                    let Ok(response) = under_way.call(&asker, over_at, answering).await;
                    let response = if has_flow_control { response } else { under_way.answer(asker, response) };
                    Ok(response.map(axum::body::Body::new))
                };
                return deadline.wait_for(answering).await.and_then(|answer| answer).unwrap_or_else(Status::into_http);
            }
            let told = format!("{}: clients connect to port {client_port}", dwell_proto::PEER_PORT);
            Status::unimplemented(told).into_http()
        }
    };
    routes.into_axum_router().layer(axum::middleware::from_fn(judge)).into()
}

/// Why a call that was passed on has no answer. The connection heeds the client's deadline, too, and may be the first to.
fn unanswered(leader: &str, error: &(dyn Error + 'static)) -> Status {
    if std::iter::successors(Some(error), |error| (*error).source()).any(|cause| cause.is::<TimeoutExpired>()) {
        return Deadline::over();
    }
    unavailable(format!("the leader at {leader} did not answer: {error}"))
}

/// Accounts for a forwarded response until it is written to the client, and stops reading from the leader when memory is short.
fn accounted(body: Body, flow: Flow) -> Body {
    if http_body::Body::is_end_stream(&body) {
        return body;
    }
    Body::new(StreamBody::new(BodyStream::new(body).and_then(move |frame| {
        let flow = flow.clone();
        async move {
            let reservation = flow.reserve_chunk(frame.data_ref().map_or(0, bytes::Bytes::len)).await;
            Ok(frame.map_data(|data| reservation.attach(data)))
        }
    })))
}

/// An answer that holds a share until it is dropped.
fn keeping(share: Share<Asker>, body: Body) -> Body {
    Body::new(body.map_frame(move |frame| {
        let _kept = &share;
        frame
    }))
}

/// How a cluster is named in headers.
fn named(cluster_id: Option<u64>) -> Option<HeaderValue> {
    HeaderValue::from_str(&ClusterId(cluster_id?).to_string()).ok()
}

/// Nothing was done: the client may call again, and the node that it called may have found its own leader by then.
fn meant_for_another(own: Option<HeaderValue>) -> axum::response::Response {
    let mut response = unavailable("the call was passed on to a node of another cluster, which refused it").into_http();
    response.headers_mut().insert(metadata::CLUSTER, own.unwrap_or_else(|| HeaderValue::from_static("")));
    response
}

/// False for what each node answers itself: its status, health, reflection, scalers, and reads that may be stale.
fn needs_leader(request: &Request<Body>) -> bool {
    let led = [
        <v1::messages_server::MessagesServer<Services> as NamedService>::NAME,
        <v1::queues_server::QueuesServer<Services> as NamedService>::NAME,
        <v1::exchanges_server::ExchangesServer<Services> as NamedService>::NAME,
        <v1::inventory_server::InventoryServer<Services> as NamedService>::NAME,
        <v1::schedules_server::SchedulesServer<Services> as NamedService>::NAME,
        <v1::membership_server::MembershipServer<Services> as NamedService>::NAME,
        <v1::users_server::UsersServer<Services> as NamedService>::NAME,
        <v1::time_server::TimeServer<Services> as NamedService>::NAME,
        <v1::zones_server::ZonesServer<Services> as NamedService>::NAME,
        <v1::namespaces_server::NamespacesServer<Services> as NamedService>::NAME,
    ];
    let metadata = MetadataMap::from_headers(request.headers().clone());
    led.contains(&service_of(request)) && consistency(&metadata) == Consistency::Linearizable
}

fn name_leader(leadership: &Leadership, headers: &mut HeaderMap) {
    if let Some((_, address)) = &leadership.leader
        && let Ok(value) = HeaderValue::from_str(&address.client)
    {
        headers.insert(metadata::LEADER, value);
    }
}

/// How a stream ends when this node is told to stop.
struct Parting {
    stopping: Stopping,
    /// How long somebody else may take to end it.
    time: Duration,
}

/// A forwarded response. When the leader's connection breaks, or another node leads, it ends with UNAVAILABLE, as
/// a call does that was never forwarded, and not with a reset stream, which says nothing. So does a stream whose node is
/// told to stop.
struct EndingBody {
    /// `None` once it has ended.
    body: Option<Body>,
    end: BoxFuture<'static, Status>,
    /// What waits of it is not passed on after the end: a leader that was replaced may have sent it.
    shows_leases: bool,
    /// Among the calls that are passed on, and on their connections.
    _place: Option<(Share<Asker>, Arc<Seat<Channel>>)>,
}

impl EndingBody {
    /// With `parting`, it ends also when this node stops.
    fn new(body: Body, tenure: Tenure, parting: Option<Parting>) -> EndingBody {
        EndingBody { body: Some(body), end: Box::pin(end_of(tenure, parting)), shows_leases: false, _place: None }
    }

    /// Takes a place until it has been read.
    fn at(self, place: Share<Asker>, seat: Arc<Seat<Channel>>) -> EndingBody {
        EndingBody { _place: Some((place, seat)), ..self }
    }

    fn end(&mut self, status: Status) -> Poll<Option<Result<http_body::Frame<bytes::Bytes>, Status>>> {
        self.body = None;
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers)?;
        Poll::Ready(Some(Ok(http_body::Frame::trailers(trailers))))
    }
}

/// Resolves when another node leads, or this one is told to stop, and says where to go.
async fn end_of(mut tenure: Tenure, parting: Option<Parting>) -> Status {
    let told_to_stop = async {
        let Some(Parting { stopping, time }) = &parting else { return std::future::pending().await };
        stopping.draining().await;
        tokio::time::sleep(*time).await;
    };
    let reason = tokio::select! {
        () = tenure.ended() => "the leader changed meanwhile",
        () = told_to_stop => "this node is stopping",
    };
    let stopping = parting.map(|parting| parting.stopping).unwrap_or_default();
    redirected(unavailable(reason), &tenure, &stopping).await
}

impl http_body::Body for EndingBody {
    type Data = bytes::Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Self::Data>, Status>>> {
        if self.shows_leases
            && self.body.is_some()
            && let Poll::Ready(status) = self.end.as_mut().poll(context)
        {
            return self.end(status);
        }
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        match Pin::new(body).poll_frame(context) {
            Poll::Ready(Some(Err(error))) => {
                self.end(unavailable(format!("the connection to the leader broke: {}", error.message())))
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
    use tokio::sync::watch;

    use super::*;

    fn request(path: &str) -> Request<Body> {
        Request::builder().uri(path).body(Body::empty()).unwrap()
    }

    #[test]
    fn only_what_the_leader_knows_goes_to_the_leader() {
        assert!(needs_leader(&request("/dwell.v1.Messages/Publish")));
        assert!(needs_leader(&request("/dwell.v1.Queues/DescribeQueue")));
        assert!(needs_leader(&request("/dwell.v1.Exchanges/Bind")));
        assert!(needs_leader(&request("/dwell.v1.Inventory/RecallMatching")));
        assert!(needs_leader(&request("/dwell.v1.Schedules/TriggerSchedule")));
        assert!(needs_leader(&request("/dwell.v1.Membership/AddMember")));
        assert!(needs_leader(&request("/dwell.v1.Zones/LoadZones")));
        assert!(needs_leader(&request("/dwell.v1.Users/AddUser")));
        assert!(needs_leader(&request("/dwell.v1.Time/SetMachineTime")));
        assert!(!needs_leader(&request("/dwell.v1.Cluster/GetClusterStatus")));
        assert!(!needs_leader(&request("/dwell.v1.Cluster/GetStateDigest")));
        assert!(!needs_leader(&request("/dwell.v1.Backups/CreateBackup")));
        assert!(!needs_leader(&request("/grpc.health.v1.Health/Check")));
        assert!(!needs_leader(&request("/externalscaler.ExternalScaler/GetMetrics")));
        let mut stale = request("/dwell.v1.Queues/DescribeQueue");
        stale.headers_mut().insert(metadata::CONSISTENCY, HeaderValue::from_static(metadata::CONSISTENCY_STALE));
        assert!(!needs_leader(&stale));
    }

    #[tokio::test]
    async fn a_call_whose_time_is_over_on_its_way_to_the_leader_is_not_told_that_the_leader_is_away() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let leader = Endpoint::from_shared(format!("http://{}", silent.local_addr().unwrap())).unwrap();
        let code = async |time: &'static str| {
            let mut call = request("/dwell.v1.Messages/Receive");
            call.headers_mut().insert("grpc-timeout", HeaderValue::from_static(time));
            unanswered("leader", &leader.connect_lazy().oneshot(call).await.unwrap_err()).code()
        };
        assert_eq!(code("1m").await, tonic::Code::DeadlineExceeded);
        drop(silent);
        assert_eq!(code("1H").await, tonic::Code::Unavailable);
    }

    #[tokio::test]
    async fn a_broken_forwarded_response_ends_with_unavailable() {
        let broken = futures::stream::iter([Err::<http_body::Frame<bytes::Bytes>, _>(Status::internal("reset"))]);
        let (_sender, leadership) = watch::channel(Leadership::default());
        let body = Body::new(http_body_util::StreamBody::new(broken));
        let body = EndingBody::new(body, Tenure::current(&leadership), None);
        let trailers = body.collect().await.unwrap().trailers().cloned().unwrap();
        assert_eq!(trailers["grpc-status"], "14");
    }

    #[tokio::test]
    async fn of_a_leader_that_was_replaced_answers_are_passed_on_and_deliveries_are_not() {
        for (shows_leases, expected) in [(false, "it waited"), (true, "")] {
            let (sender, leadership) = watch::channel(Leadership::default());
            let body = EndingBody::new(Body::new("it waited".to_owned()), Tenure::current(&leadership), None);
            let address = NodeAddress { peer: "b:1".into(), client: "b:2".into() };
            sender.send(Leadership { term: 2, leader: Some((2, address)), ..Leadership::default() }).unwrap();
            assert_eq!(EndingBody { shows_leases, ..body }.collect().await.unwrap().to_bytes(), expected);
        }
    }

    #[tokio::test]
    async fn a_forwarded_response_that_stays_silent_ends_when_another_node_leads() {
        let (sender, leadership) = watch::channel(Leadership::default());
        let silent = futures::stream::pending::<Result<http_body::Frame<bytes::Bytes>, Status>>();
        let body = Body::new(http_body_util::StreamBody::new(silent));
        let body = EndingBody::new(body, Tenure::current(&leadership), None);
        let ended = tokio::spawn(body.collect());
        sender.send(Leadership { term: 2, ..Leadership::default() }).unwrap();
        assert_eq!(ended.await.unwrap().unwrap().trailers().unwrap()["grpc-status"], "14");
    }

    #[tokio::test]
    async fn a_stream_whose_leader_changes_is_told_who_leads_then() {
        let (sender, leadership) = watch::channel(Leadership::default());
        let silent = futures::stream::pending::<Result<http_body::Frame<bytes::Bytes>, Status>>();
        let body = Body::new(http_body_util::StreamBody::new(silent));
        let ended = tokio::spawn(EndingBody::new(body, Tenure::current(&leadership), None).collect());
        sender.send(Leadership { term: 2, ..Leadership::default() }).unwrap();
        tokio::task::yield_now().await;
        let address = NodeAddress { peer: "b:1".into(), client: "b:2".into() };
        sender.send(Leadership { term: 2, leader: Some((2, address)), ..Leadership::default() }).unwrap();
        let trailers = ended.await.unwrap().unwrap().trailers().cloned().unwrap();
        assert_eq!(
            (&trailers["grpc-status"], &trailers[metadata::LEADER]),
            (&"14".parse().unwrap(), &"b:2".parse().unwrap())
        );
    }
}
