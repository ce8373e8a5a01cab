//! Authenticates and routes each request before its body is read.

use std::sync::Arc;

use dwell_consensus::clock::ClusterClock;
use dwell_consensus::cluster::catalog_sync::CatalogSync;
use dwell_consensus::raft::leadership::Tenure;
use dwell_consensus::types::NodeAddress;
use dwell_partitions::PublishCheck;
use dwell_pools::Share;
use dwell_proto::api::MessageStream;
use dwell_proto::metadata;
use dwell_transport::{Remote, Transport, TrustedProxies};
use futures::{Stream, StreamExt as _};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use super::target::Target;
use crate::admission::memory_budget::MemoryBudget;
use crate::admission::per_user_limits::{Hop, PerUserLimits};
use crate::admission::principal::{Principal, set_address_header};
use crate::auth::{Access, Caller, Login};
use crate::broker::context::CallContext;
use crate::broker::error::RequestError;
use crate::broker::local::LocalBroker;
use crate::broker::output::Encoding;
use crate::broker::replicas::Replicas;
use crate::broker::resources::Resources;
use crate::broker::validate::{self, Limits};
use crate::config::Config;
use crate::lifecycle::shutdown::Shutdown;
use crate::router::call::{Call, RequestLimit};
use crate::router::fence::Fences;
use crate::router::forward::Forwarder;
use crate::router::permit::Permit;
use crate::router::target::Targets;
use crate::status::unavailable;

/// A node's entry point for all client requests, from gRPC, AMQP and HTTP.
pub struct Router {
    access: Access,
    catalog_sync: CatalogSync,
    in_flight: PerUserLimits,
    fences: Arc<Fences>,
    targets: Targets,
    forwarder: Forwarder,
    request_bytes_max: usize,
    trusted_proxies: TrustedProxies,
    limits: Limits,
    clock: ClusterClock,
    pub(super) stopping: Shutdown,
}

/// The user for whom the node itself makes a call. It is a request extension, so no client can set it.
#[derive(Clone)]
pub(super) struct ActingUser(pub Arc<str>);

/// An RPC that has passed authentication and admission control.
pub struct Admitted {
    /// The RPC, with the credentials replaced by the authenticated user's name.
    pub call: Call,
    /// The Raft group that executes the call.
    pub target: Target,
    /// The permit under which the call runs. Revoking the permit aborts the call.
    pub permit: Permit,
    /// The size limit of each request.
    pub limit: RequestLimit,
    /// The concurrency slot for this RPC, which must be held until the last response is sent. A forwarded RPC only
    /// takes a slot on the node that first received it.
    pub slot: Option<Share<Principal>>,
}

impl Router {
    /// Creates the router. `system` holds the resources of the system Raft group, and `peers` is the transport for
    /// connecting to other nodes.
    pub fn new(
        system: &Resources,
        replicas: Replicas,
        fences: Arc<Fences>,
        peers: Arc<dyn Transport>,
        config: &Config,
    ) -> Arc<Router> {
        Arc::new(Router {
            access: system.access.clone(),
            catalog_sync: system.catalog_sync.clone(),
            in_flight: system.in_flight.clone(),
            fences,
            targets: Targets::new(system, replicas),
            forwarder: Forwarder::new(system, peers, &MemoryBudget::new(config)),
            request_bytes_max: config.request_bytes_max,
            trusted_proxies: config.proxies(),
            limits: system.limits,
            clock: system.clock.clone(),
            stopping: system.stopping.clone(),
        })
    }

    /// Authenticates and routes a client's RPC. If the RPC delivers messages, this also installs a write fence on the
    /// client's connection, which prevents the node from sending stale deliveries after its process has been paused.
    pub async fn admit(&self, mut call: Call) -> Result<Admitted, Status> {
        let peer = call.head.extensions().get::<Remote>();
        if let Some(client) = peer.and_then(|peer| self.trusted_proxies.client_behind(peer, call.metadata())) {
            call.head.extensions_mut().insert(client);
        }
        // Remove these headers from client calls, because only cluster nodes may set them.
        for key in [metadata::CALLER, metadata::CALLER_ADDRESS, metadata::CALLER_IN_SESSION, metadata::GROUP] {
            call.head.headers_mut().remove(key);
        }
        if call.returns_leases() {
            // Consumers are listed with their address, even without authentication.
            set_address_header(&mut call.head);
        }
        let (login, slot) = if let Some(ActingUser(user)) = call.head.extensions_mut().remove::<ActingUser>() {
            Login::assume(&self.access, &mut call.head, &user)?;
            // The node's calls must not use up the slots of that user's own clients.
            (None, None)
        } else {
            let login = if call.is_public() { None } else { self.authenticate(&mut call).await? };
            (login, Some(self.in_flight.open_call(call.principal(), call.is_public())?))
        };
        let (mut target, catalog) = self.targets.resolve(&mut call).await?;
        call.label_connection();
        if call.returns_leases()
            && let Some(remote) = call.head.extensions().get::<Remote>()
        {
            remote.write_gate.install(|| self.fences.fence());
            if call.target_namespace().is_some() {
                self.fences.mark_multi_group();
            }
        }
        if call.needs_leader() && !target.leadership.borrow().is_local {
            target.local = None;
        }
        let permit = Permit {
            login: login.map(Arc::new),
            catalog: catalog.map(Arc::new),
            changes_users: call.changes_users(),
            is_long_lived: call.is_stream() || call.returns_leases(),
        };
        Ok(Admitted { limit: call.request_limit(self.request_bytes_max), call, target, permit, slot })
    }

    /// Routes a coordinator's call to a partition. The client's own call holds the login, the slot and the fence.
    pub(super) async fn admit_part(&self, mut call: Call) -> Result<Admitted, Status> {
        let (mut target, catalog) = self.targets.resolve(&mut call).await?;
        if call.needs_leader() && !target.leadership.borrow().is_local {
            target.local = None;
        }
        let permit = Permit { login: None, catalog: catalog.map(Arc::new), changes_users: false, is_long_lived: false };
        Ok(Admitted { limit: call.request_limit(self.request_bytes_max), call, target, permit, slot: None })
    }

    /// Reserves memory for each of a partition's responses to `call` while it arrives.
    pub(super) fn meter_part(&self, call: &Call, responses: Body) -> Body {
        Body::new(self.in_flight.meter_requests(call.principal(), true, Hop::FromFollower, responses))
    }

    /// Returns the check that a partition would make of a publish by the user of `call`.
    pub(super) fn publish_check(&self, call: &Call) -> Result<PublishCheck, Status> {
        let access = self.access.within(&call.named_namespace().unwrap_or_default());
        let caller = Caller::new(call.metadata(), &access)?;
        let limits = self.limits;
        let clock = self.clock.clone();
        Ok(Arc::new(move |request| {
            caller.authorize(request)?;
            let now_ms = clock.now_ms();
            let publish = validate::publish(request.clone(), &limits, now_ms).map_err(RequestError::from)?;

            // Only its partition knows whether a message is a duplicate, whose expiry does not matter.
            for (position, message) in publish.messages.iter().enumerate().filter(|(_, it)| it.dedupe_id.is_empty()) {
                validate::expiry(message, now_ms).map_err(|mut invalid| {
                    invalid.field = format!("messages[{position}].{}", invalid.field);
                    RequestError::from(invalid)
                })?;
            }
            Ok(())
        }))
    }

    async fn authenticate(&self, call: &mut Call) -> Result<Option<Login>, Status> {
        if !self.access.is_on() || call.is_diagnostic() {
            return Login::verify(&self.access, &mut call.head).await;
        }
        self.catalog_sync.admit().await.map_err(RequestError::from)?;
        match Login::verify(&self.access, &mut call.head).await {
            // Clients do not retry UNAUTHENTICATED, but another node may know the user or its new password.
            Err(status) if status.code() == Code::Unauthenticated && !self.catalog_sync.is_current().await => Err(
                unavailable(format!("{}; this node's users may be out of date, so try another node", status.message())),
            ),
            login => login,
        }
    }

    /// Routes a call that another node has authenticated and forwarded.
    pub async fn admit_forwarded(&self, mut call: Call) -> Result<Admitted, Status> {
        let (target, catalog) = self.targets.resolve_forwarded(&mut call).await?;
        let permit = Permit { login: None, catalog: catalog.map(Arc::new), changes_users: false, is_long_lived: false };
        Ok(Admitted { limit: call.request_limit(self.request_bytes_max), call, target, permit, slot: None })
    }

    /// Returns the routing target for a namespace that exists but has no replica on this node.
    pub fn remote_namespace(&self, name: &str) -> Option<Target> {
        self.targets.remote_namespace(name)
    }

    /// Returns the number of partitions of a namespace, if it has any.
    pub fn partitions_of(&self, namespace: &str) -> Option<usize> {
        self.targets.partitions_of(namespace)
    }

    /// Returns the node that should coordinate a client's calls to partitioned namespaces.
    pub fn coordinator_for(&self, call: &Call) -> Option<NodeAddress> {
        self.targets.coordinator_for(call.head.extensions().get::<Remote>()?.address?.ip())
    }

    /// Forwards an RPC and its encoded request body to the leader, or to the member that the call names.
    pub async fn forward(&self, admitted: &Admitted, requests: Body) -> http::Response<Body> {
        if let Some(member) = &admitted.target.member {
            return self.forwarder.relay(&admitted.call, member, requests).await;
        }
        self.forwarder.forward(&admitted.call, Tenure::current(&admitted.target.leadership), requests).await
    }
}

impl Admitted {
    /// Returns the context in which `broker` executes the call.
    pub fn context(
        &self,
        broker: &LocalBroker,
        encoding: Encoding,
        deadline: Option<Instant>,
    ) -> Result<CallContext, Status> {
        Ok(CallContext {
            caller: Caller::new(self.call.metadata(), broker.access())?,
            principal: self.call.principal(),
            metadata: MetadataMap::from_headers(self.call.metadata().clone()),
            encoding,
            deadline,
            absent_replica: self.target.absent_replica.clone(),
        })
    }
}

/// Wraps a stream so that `guard` stays alive until the stream is dropped.
pub fn holding<T>(
    stream: impl Stream<Item = Result<T, Status>> + Send + 'static,
    guard: impl Send + 'static,
) -> MessageStream<T> {
    MessageStream::new(stream.map(move |item| {
        let _held = &guard;
        item
    }))
}
