//! Serves gRPC calls on the client port and on the peer port.

use std::sync::Arc;

use dwell_consensus::identity::ClusterIdentity;
use dwell_consensus::types::NodeAddress;
use dwell_partitions::{Coordinator, Link};
use dwell_proto::api::Payload as _;
use dwell_proto::metadata;
use dwell_proto::v1::ErrorReason;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body::Body as _;
use http_body_util::StreamBody;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tower::ServiceExt as _;

use super::deadline::Deadline;
use super::scaler::peek_namespace;
use super::{codec, coordinated};
use crate::admission::per_user_limits::{Hop, PerUserLimits};
use crate::admission::principal::Principal;
use crate::broker::context::CallContext;
use crate::broker::local::{Handler, LocalBroker};
use crate::broker::operations::{Visitor, dispatch};
use crate::broker::output::Encoding;
use crate::broker::resources::Resources;
use crate::router::admit::{Admitted, Router, holding};
use crate::router::call::{Call, RequestLimit};
use crate::router::forward::cluster_header;
use crate::router::node_broker::NodeBroker;
use crate::status::{finalize, unavailable};

/// The adapter between gRPC and the [`Router`].
pub struct GrpcService {
    router: Arc<Router>,
    standard_services: Routes,
    in_flight: PerUserLimits,
    identity: ClusterIdentity,
    client_port: u16,
}

/// The port on which a request was received.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// The client port. Calls are authenticated here and may be forwarded to the leader.
    Client,
    /// The peer port. It receives calls that other nodes have forwarded. These calls are always executed locally.
    Peer,
}

impl GrpcService {
    /// Creates the gRPC adapter. `standard_services` handles health checks, reflection and KEDA scaler requests.
    pub fn new(
        router: Arc<Router>,
        standard_services: Routes,
        system: &Resources,
        client_port: u16,
    ) -> Arc<GrpcService> {
        let in_flight = system.in_flight.clone();
        let identity = system.group.identity.clone();
        Arc::new(GrpcService { router, standard_services, in_flight, identity, client_port })
    }

    /// Returns the gRPC routes to serve on `port`.
    pub fn routes(self: Arc<Self>, port: Port) -> Routes {
        let serve = move |request: axum::extract::Request| {
            let service = self.clone();
            let deadline = Deadline::new(request.headers());
            async move {
                let call = Box::pin(service.call(port, deadline.at(), request.map(Body::new)));
                let mut response = deadline.wait_for(call).await.and_then(|it| it).unwrap_or_else(Status::into_http);
                finalize(response.headers_mut());
                Ok(response)
            }
        };
        axum::Router::new().fallback_service(tower::service_fn(serve)).into()
    }

    async fn call(
        &self,
        port: Port,
        deadline: Option<Instant>,
        request: Request<Body>,
    ) -> Result<Response<Body>, Status> {
        let (head, body) = request.into_parts();
        let call = Call::new(Request::from_parts(head, ()));
        let frames =
            if call.is_stream() && call.returns_leases() { codec::strict_frames(body) } else { codec::frames(body) };
        let mut admitted = match port {
            // This check precedes authentication, because the credentials of another cluster would cause an error that
            // the client does not retry.
            Port::Client if self.is_for_another_cluster(&call) => {
                return Err(unavailable("this node is not in the cluster that the call names; try another node"));
            }
            Port::Client => self.router.admit(call).await?,
            Port::Peer => {
                self.check_forwarder(&call)?;
                self.router.admit_forwarded(call).await?
            }
        };
        let permit = admitted.permit.clone();
        let leadership = admitted.target.leadership.clone();
        let requests = Body::new(StreamBody::new(permit.guard_requests(frames)));
        let mut response =
            permit.guard(self.respond(port, deadline, &mut admitted, requests)).await.unwrap_or_else(Status::into_http);
        // Add the leader's address to the response only if the request was routed to the namespace that the client
        // specified. Omit the address if the presumed leader turned out to belong to another cluster.
        if port == Port::Client
            && response.headers_mut().remove(metadata::CLUSTER).is_none()
            && admitted.call.named_namespace() == admitted.call.target_namespace()
        {
            let destination = match admitted.target.partitions {
                // A client would abandon the stream that it has just opened, and send its requests again.
                Some(_) if admitted.call.is_stream() => None,
                Some(_) => self.router.coordinator_for(&admitted.call),
                None => leadership.borrow().leader.clone().map(|(_, address)| address),
            };
            set_leader_headers(destination, self.identity.id(), response.headers_mut());
        }
        // Do not wrap the body of a headers-only response, because its HEADERS frame must carry the END_STREAM flag.
        if response.body().is_end_stream() {
            return Ok(response);
        }
        Ok(response
            .map(|body| codec::response_body(holding(permit.guard_responses(codec::frames(body)), admitted.slot))))
    }

    /// Returns `true` if the call names a cluster that this node is not known to belong to. A new cluster serves calls
    /// before it has stored its ID, so a node without an ID must not accept every name.
    fn is_for_another_cluster(&self, call: &Call) -> bool {
        let Some(meant) = call.metadata().get(metadata::CLUSTER) else { return false };
        Some(meant) != cluster_header(Some(self.identity.id_as_leader())).as_ref()
    }

    /// Checks that a call on the peer port was forwarded by a node in this cluster. Without this check, a client could
    /// bypass authentication by calling the peer port directly.
    fn check_forwarder(&self, call: &Call) -> Result<(), Status> {
        if self.is_for_another_cluster(call) {
            let own = cluster_header(Some(self.identity.id_as_leader()));
            let mut status = unavailable("the call was forwarded to a node of another cluster, which rejected it");
            status
                .metadata_mut()
                .as_mut()
                .insert(metadata::CLUSTER, own.unwrap_or_else(|| HeaderValue::from_static("")));
            return Err(status);
        }
        if !call.metadata().contains_key(metadata::FORWARDED_BY) {
            let reason = format!("this is the peer port: clients connect to port {}", self.client_port);
            return Err(ErrorReason::PeerPort.status(reason));
        }
        Ok(())
    }

    async fn respond(
        &self,
        port: Port,
        deadline: Option<Instant>,
        admitted: &mut Admitted,
        mut requests: Body,
    ) -> Result<Response<Body>, Status> {
        let call = &admitted.call;
        let principal = admitted.call.principal();
        let hop = if port == Port::Client { Hop::Direct } else { Hop::FromFollower };
        if admitted.target.local.is_some() || admitted.target.partitions.is_some() {
            requests = Body::new(self.in_flight.meter_requests(principal.clone(), call.is_stream(), hop, requests));
        }
        let mut scaled = None;
        if port == Port::Client
            && call.is_scaler()
            && let Some(name) = peek_namespace(call, &mut requests).await?
        {
            if let Some(count) = self.router.partitions_of(&name) {
                scaled = Some(NodeBroker::coordinator(&self.router, &call.within(&name)?, count)?);
            } else if let Some(target) = self.router.remote_namespace(&name) {
                admitted.target = target;
            }
        }
        let executor = match (admitted.target.local.take(), admitted.target.partitions) {
            (Some(broker), _) => {
                Executor::Local { context: admitted.context(&broker, Encoding::Protobuf, deadline), broker }
            }
            (None, Some(count)) => {
                let link = call.returns_leases().then(|| self.link(principal.clone()));
                Executor::Coordinator(NodeBroker::coordinator(&self.router, call, count)?.with_link(link.clone()), link)
            }
            (None, None) => return Ok(self.router.forward(admitted, requests).await),
        };
        let response = if call.scope().is_some() {
            let execution = dispatch(call.path(), Execution { executor, requests, limit: admitted.limit });
            let mut response =
                Response::new(execution.ok_or_else(|| ErrorReason::Unsupported.status("unknown method"))?.await?);
            response.headers_mut().insert(header::CONTENT_TYPE, tonic::metadata::GRPC_CONTENT_TYPE);
            response
        } else {
            let mut request = call.to_grpc(requests);
            if call.is_scaler()
                && let Executor::Local { context, .. } = executor
            {
                request.extensions_mut().insert(context?);
                request.extensions_mut().insert(scaled);
            }
            self.in_flight.call(&principal, deadline, self.call_standard_service(request)).await?
        };
        // Streaming calls and calls that deliver messages enforce their own limits on response memory.
        Ok(if call.is_stream() || call.returns_leases() {
            response
        } else {
            self.in_flight.meter_response(principal, response)
        })
    }

    /// Returns a link whose unwritten deliveries count as unread responses of `principal`.
    fn link(&self, principal: Principal) -> Link {
        let in_flight = self.in_flight.clone();
        Link::new(move |bytes| in_flight.reserve_response(principal.clone(), bytes))
    }

    async fn call_standard_service(&self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let Ok(response) = self.standard_services.clone().oneshot(request).await;
        Status::from_header_map(response.headers()).map_or(Ok(response), Err)
    }
}

/// The component that executes an RPC on this node.
#[allow(clippy::large_enum_variant, reason = "the large variant is the usual one")]
enum Executor {
    /// The context is an error for a call without credentials, which only a public service accepts.
    Local { broker: Arc<LocalBroker>, context: Result<CallContext, Status> },
    /// A call that delivers messages has a link.
    Coordinator(Coordinator, Option<Link>),
}

/// An RPC to execute on this node. The request body is decoded once the operation type is known.
struct Execution {
    executor: Executor,
    requests: Body,
    limit: RequestLimit,
}

impl Visitor<BoxFuture<'static, Result<Body, Status>>> for Execution {
    fn visit<O: Handler>(self) -> BoxFuture<'static, Result<Body, Status>> {
        let requests = codec::decode(self.requests, self.limit);
        match self.executor {
            Executor::Local { broker, context: Ok(context) } => {
                let output = broker.execute::<O>(context, requests);
                Box::pin(async move { output.await.map(codec::encode) })
            }
            Executor::Local { context: Err(status), .. } => Box::pin(std::future::ready(Err(status))),
            Executor::Coordinator(coordinator, link) => Box::pin(async move {
                let response = O::from_messages(requests).await?.coordinate(coordinator).await?;
                Ok(match link {
                    Some(link) => coordinated::body(response.into_messages(), link),
                    None => codec::encode::<O::Response>(response.into()),
                })
            }),
        }
    }
}

fn set_leader_headers(destination: Option<NodeAddress>, cluster_id: Option<u64>, headers: &mut HeaderMap) {
    if let Some(address) = destination
        && let Ok(value) = HeaderValue::from_str(&address.client)
    {
        headers.insert(metadata::LEADER, value);
        if let Some(cluster) = cluster_header(cluster_id) {
            headers.insert(metadata::CLUSTER, cluster);
        }
    }
}
