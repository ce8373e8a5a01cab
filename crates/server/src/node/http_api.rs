//! Connects the HTTP API to the node's broker, users and memory limits.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use dwell_http::{
    Account, Backend, DEFAULT_PORT, Options, Permissions, Reservation, Server, SessionStore, SingleSignOn,
};
use dwell_proto::api::Broker;
use dwell_transport::{Incoming, Remote, Transport};
use futures::future::{BoxFuture, OptionFuture};
use http::header::AUTHORIZATION;
use http::{HeaderValue, Request};
use prometheus::Registry;
use tonic::Status;

use crate::admission::connection_limits::api_connections_max;
use crate::admission::per_user_limits::PerUserLimits;
use crate::admission::principal::Principal;
use crate::auth::requirements::shown;
use crate::auth::{Access, Caller, ConsoleSessions, Login, Requirement};
use crate::broker::resources::Resources;
use crate::config::Config;
use crate::node::error::ServerError;
use crate::router::admit::Router;
use crate::router::node_broker::NodeBroker;
use crate::single_sign_on::service::SignOnService;

/// The HTTP API server and, if it is listening, its incoming connections.
pub(crate) struct HttpApi {
    server: Server,
    incoming: Option<Incoming>,
}

impl HttpApi {
    /// Binds the port, unless the API is disabled.
    ///
    /// # Errors
    /// Fails if an explicitly configured address is unavailable.
    pub async fn bind(
        config: &Config,
        transport: Option<&dyn Transport>,
        registry: &Registry,
    ) -> Result<HttpApi, ServerError> {
        let uses_tls = config.client_tls().is_some();
        let accepts_any_host = uses_tls && config.authentication && config.api_allowed_hosts.is_empty();
        let options = Options {
            uses_tls,
            allowed_hosts: (!accepts_any_host).then(|| config.api_allowed_hosts.clone()),
            publish_bytes_max: config.request_bytes_max,
            trusted_proxies: config.proxies(),
            connections_max: api_connections_max(config),
        };
        let incoming = match transport.filter(|_| config.api_enabled) {
            Some(transport) => listen(config.api_address, transport).await?,
            None => None,
        };
        Ok(HttpApi { server: Server::new(options, registry)?, incoming })
    }

    /// Serves clients until the node drains and all responses have been sent.
    pub async fn serve(self, router: Arc<Router>, system: &Resources, config: &Config, sign_on: Option<SignOnService>) {
        let Some(incoming) = self.incoming else { return };
        let Resources { access, in_flight, .. } = system.clone();
        let sessions = ConsoleSessions::new(&access, &system.catalog_sync, config);
        let replication = OptionFuture::from(sessions.clone().map(ConsoleSessions::replicate));
        let backend = NodeBackend { router, access, limits: in_flight, sessions, sign_on };
        tokio::select! {
            () = self.server.serve(incoming, Arc::new(backend), system.stopping.drain_token()) => {}
            Some(()) = replication => {}
        }
    }
}

async fn listen(configured: Option<SocketAddr>, transport: &dyn Transport) -> Result<Option<Incoming>, ServerError> {
    let address = configured.unwrap_or((Ipv4Addr::LOCALHOST, DEFAULT_PORT).into());
    match transport.listen(address).await {
        Ok(incoming) => {
            let scheme = if transport.is_secure() { "https" } else { "http" };
            tracing::info!(url = format!("{scheme}://{address}"), "serving the web console and the HTTP API");
            Ok(Some(incoming))
        }
        Err(source) if configured.is_some() => Err(ServerError::Listen { address, purpose: "the HTTP API", source }),
        Err(error) => {
            tracing::warn!(
                %error,
                "cannot listen on {address}, so this node runs without the HTTP API; set `api_address` to use another \
                 port, or `api_enabled = false` to disable the API"
            );
            Ok(None)
        }
    }
}

struct NodeBackend {
    router: Arc<Router>,
    access: Access,
    limits: PerUserLimits,
    sessions: Option<ConsoleSessions>,
    sign_on: Option<SignOnService>,
}

impl Backend for NodeBackend {
    fn authenticate(
        &self,
        client: Remote,
        credentials: Option<HeaderValue>,
    ) -> BoxFuture<'_, Result<Arc<dyn Account>, Status>> {
        Box::pin(async move {
            let mut head = Request::new(());
            head.headers_mut().extend(credentials.map(|value| (AUTHORIZATION, value)));
            head.extensions_mut().insert(client.clone());
            // Any copy of the users will do, so that the status of a node that is catching up is available. The broker
            // authenticates each operation again.
            Login::verify(&self.access, &mut head).await?;
            // The request's operations must not wait for a login, even if other clients share the connection.
            let client = Remote { verified_password: client.verified_password.fork(), ..client };
            Ok(Arc::new(NodeAccount {
                broker: NodeBroker::new(self.router.clone(), client),
                caller: Caller::new(head.headers(), &self.access)?,
                principal: Principal::of(&head),
                limits: self.limits.clone(),
            }) as _)
        })
    }

    fn sessions(&self) -> Option<&dyn SessionStore> {
        self.sessions.as_ref().map(|sessions| sessions as _)
    }

    fn single_sign_on(&self) -> Option<&dyn SingleSignOn> {
        self.sign_on.as_ref().map(|service| service as _)
    }
}

struct NodeAccount {
    broker: NodeBroker,
    caller: Caller,
    principal: Principal,
    limits: PerUserLimits,
}

impl Account for NodeAccount {
    fn broker(&self) -> &dyn Broker {
        &self.broker
    }

    fn user(&self) -> Option<&str> {
        if let Principal::User(name) = &self.principal { Some(name) } else { None }
    }

    fn is_administrator(&self) -> bool {
        self.caller.meets(&Requirement::Administrator)
    }

    fn may_list(&self, namespace: &str, name: &str) -> bool {
        self.caller.clone().within(namespace).meets(&Requirement::List(name))
    }

    fn permissions(&self, namespace: &str, name: Option<&str>) -> Permissions {
        use Requirement::{Browse, Configure, Enqueue, Read, Recall, Write};
        let caller = self.caller.clone().within(namespace);
        let [configure, write, publish, read, recall, browse] =
            [Configure, Write, Enqueue, Read, Recall, Browse].map(|kind| match name {
                Some(name) => caller.meets(&kind(shown(name))),
                None => caller.meets_for_some_name(&kind("")),
            });
        Permissions { configure, write, publish, read, recall, browse }
    }

    fn reserve_request(&self, bytes: usize) -> Result<Reservation, Status> {
        Ok(Box::new(self.limits.reserve_request(self.principal.clone(), bytes)?))
    }

    fn reserve_response(&self, bytes: usize) -> Result<Reservation, Status> {
        Ok(Box::new(self.limits.reserve_response(self.principal.clone(), bytes)?))
    }
}
