//! Node startup, serving and shutdown.

pub mod format;
pub mod environment;
pub mod stores;
pub mod error;
pub mod cluster_id_file;
mod tls;
mod known_hosts;
mod initial_users;
mod amqp_gateway;
mod http_api;
mod system_group;
pub mod http;
pub mod preflight;
pub mod run;
pub mod test_server;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::clock::ManualClock;
use dwell_consensus::cluster::catalog_sync::CatalogSync;
use dwell_consensus::group::Group;
use dwell_consensus::maintenance::reclaim::bound_log;
use dwell_consensus::peer;
use dwell_proto::v1::ClientProtocol;
use dwell_storage::data_directory::DataDirectory;
use dwell_transport::{Incoming, ServerLimits, Transport, serve_grpc};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use prometheus::Registry;
use tokio::task::JoinSet;
use tonic_health::ServingStatus;

use crate::admission::memory_budget::{self, MemoryBudget};
use crate::admission::per_user_limits::PerUserLimits;
use crate::admission::publish_throttle::PublishThrottle;
use crate::admission::resource_usage::ResourceMeter;
use crate::admission::watermarks::{WatermarkLimits, Watermarks};
use crate::auth::{Access, AccessMetrics, MEMBERSHIP_USER, NODE_USER, TokenSettings, Tokens};
use crate::broker::backup_limiter::BackupLimiter;
use crate::broker::namespace_deleter::NamespaceDeleter;
use crate::broker::producer_order::ProducerOrder;
use crate::broker::relay_monitor::RelayMonitor;
use crate::broker::replicas::Replicas;
use crate::broker::resources::Resources;
use crate::broker::sync::owner_enforcer::OwnerEnforcer;
use crate::broker::sync::storage_limits;
use crate::broker::validate::Limits;
use crate::cluster_health::HealthMonitor;
use crate::config::Config;
use crate::grpc::scaler::Scaler;
use crate::grpc::service::{GrpcService, Port};
use crate::grpc::standard_services::{self, report_health};
use crate::hosting::{self, HostingContext, HostingMetrics, ReplicaManager};
use crate::lifecycle::shutdown::Shutdown;
use crate::maintenance::archive::Archiver;
use crate::maintenance::eraser::{Eraser, NodeFiles};
use crate::maintenance::restore::Restorer;
use crate::maintenance::scrubber::Scrubber;
use crate::namespaces::cluster_view::ClusterView;
use crate::namespaces::namespace::Namespace;
use crate::namespaces::replica_health::ReplicaHealth;
use crate::node::amqp_gateway::AmqpGateway;
use crate::node::environment::Environment;
use crate::node::error::ServerError;
use crate::node::http_api::HttpApi;
use crate::node::initial_users::InitialUsers;
use crate::node::stores::Stores;
use crate::node::system_group::SystemGroup;
use crate::push::pusher::NoPusher;
use crate::push_supervisor;
use crate::queue_health::QueueMonitor;
use crate::router::admit::Router;
use crate::router::fence::Fences;
use crate::single_sign_on::mapping::GroupMapping;
use crate::single_sign_on::service::SignOnService;
use crate::telemetry::connections::OpenConnections;
use crate::telemetry::metrics::PublishMetrics;
use crate::telemetry::traces::Traces;
use crate::topology_relay;

/// The HTTP/2 receive window of a client connection, as a multiple of the per-stream window.
const WINDOWS_PER_CONNECTION: u32 = 4;
/// The maximum HTTP/2 frame size for clients. It is lower than [`dwell_transport::FRAME_BYTES_MAX`] because up to six
/// header frames are buffered for a client before it is authenticated.
const FRAME_BYTES_MAX: u32 = 64 * 1024;
/// The maximum number of concurrent calls and streams per connection.
const STREAMS_PER_CONNECTION_MAX: u32 = 4096;

/// A node that has started Raft and is ready to serve.
pub struct Node {
    config: Config,
    environment: Environment,
    stores: Stores,
    resources: Resources,
    scaler: Scaler,
    host: ReplicaManager,
    hosting_context: HostingContext,
    amqp: AmqpGateway,
    api: HttpApi,
    sign_on: Option<SignOnService>,
    fences: Arc<Fences>,
    client_incoming: Incoming,
    peer_incoming: Incoming,
}

impl Node {
    /// Opens the node's storage, starts Raft, and binds the listening sockets.
    pub fn start(config: Config, environment: Environment) -> BoxFuture<'static, Result<Node, ServerError>> {
        // Box the future (as `serve` does) so that it is compiled only once, in this crate.
        Box::pin(Node::start_inner(config, environment, Registry::new(), None))
    }

    async fn start_inner(
        config: Config,
        environment: Environment,
        registry: Registry,
        manual_clock: Option<ManualClock>,
    ) -> Result<Node, ServerError> {
        let client_incoming = listen(&environment.client_transport, config.client_address, "clients").await?;
        let peer_incoming = listen(&environment.peer_transport, config.peer_address, "peers").await?;
        let initial_users = InitialUsers::read(&config)?;
        let tokens = TokenSettings::new(&config).map(Tokens::open).transpose()?;
        let mapping = GroupMapping::new(&config.oidc_groups).map_err(ServerError::GroupMapping)?;
        let SystemGroup { group, groups, dispatcher, clock, announcer, stores, recovery, raft, owner_gate } =
            SystemGroup::start(&config, &environment, &registry, manual_clock).await?;
        let storage = stores.replicas.clone();
        let cluster_view =
            ClusterView::start(group.clone(), dispatcher.catalog_changed(), config.replace_node_after()).await;
        let replicas = Replicas::new(cluster_view.clone());
        dispatcher.follow(group.leadership.clone());
        let limits = Limits { body_bytes_max: config.body_bytes_max };
        let published = PublishMetrics::register(&registry)?;
        let access_metrics = AccessMetrics::register(&registry)?;
        let node_user = if config.node_authentication { NODE_USER } else { MEMBERSHIP_USER };
        let access = match config.authentication {
            true => {
                let lifetime_ms = config.oidc_schedule_lifetime_ms;
                Access::on(tokens, lifetime_ms, node_user, access_metrics, group.clone(), dispatcher.users_changed())
                    .await
            }
            false => Access::off(),
        };
        let catalog_sync = sync_catalog(cluster_view.clone(), access.clone());
        let catalogs = cluster_view.catalogs();
        let groups = groups.with_catalog(catalog_sync.clone(), move |group_id| catalogs.borrow().is_deleted(group_id));
        let replica_health = ReplicaHealth::new(groups.clone(), cluster_view.clone(), &registry)?;
        let monitored = replicas.clone();
        group.spawn(replica_health.clone().run(catalog_sync.clone(), move || monitored.groups()));
        let watermarks = Watermarks::new(WatermarkLimits::new(&config), &registry)?;
        let budget = MemoryBudget::new(&config);
        let in_flight = PerUserLimits::new(budget.request_bytes, budget.response_bytes, &registry)?;
        let delivery_memory = budget.delivery_memory();
        memory_budget::register_metrics(budget.limit_bytes, &delivery_memory, &registry)?;
        let stopping = Shutdown::default();
        let amqp_incoming = amqp_gateway::listen(&config, &*environment.amqp_transport).await?;
        let connections = OpenConnections::default();
        let client_incoming = connections.track(client_incoming, ClientProtocol::Grpc);
        let amqp_incoming = amqp_incoming.map(|incoming| connections.track(incoming, ClientProtocol::Amqp));
        let serve_amqp1 = environment.extensions.serve_amqp1;
        let amqp =
            AmqpGateway::new(&config, amqp_incoming, serve_amqp1, delivery_memory.clone(), &stopping, &registry)?;
        let api = HttpApi::bind(&config, environment.api_transport.as_deref(), &registry).await?;
        let archived = replicas.clone();
        let find_replica = Box::new(move |group_id| Some(archived.get(group_id)?.resources.group.clone()));
        let archiver = Archiver::start(&config, &cluster_view, &catalog_sync, find_replica, &registry)?;
        let health_monitor = HealthMonitor::new(cluster_view.clone(), announcer.clone(), &registry)?;
        let reported = replicas.clone();
        let catching_up = {
            let replicas = replicas.clone();
            let catalog_sync = catalog_sync.clone();
            move || replicas.catching_up(&catalog_sync)
        };
        group.spawn(health_monitor.clone().run(
            move || reported.groups(),
            catching_up,
            replica_health.clone(),
            archiver.clone(),
        ));
        let traces = Traces::start(&config, &registry)?;
        let restorer = Restorer::start(
            cluster_view.clone(),
            storage.directories.clone(),
            &storage.resources,
            watermarks.clone(),
            &registry,
        )?;
        let resources = Resources {
            certificate_users: config.certificate_users.iter().map(|user| user.name.clone()).collect(),
            namespace: Namespace::default(),
            group,
            dispatcher,
            clock,
            limits,
            may_bootstrap_again: !config.join && config.members.is_empty() && config.cluster_id_file.is_none(),
            published,
            stopping,
            announcer,
            watermarks,
            throttle: PublishThrottle::new(&registry)?,
            access,
            owner_gate,
            in_flight,
            delivery_memory,
            traces,
            connections,
            cluster_view,
            catalog_sync,
            replica_health,
            health_monitor,
            archiver,
            restorer,
            eraser: Eraser::new(Duration::from_millis(config.erasure_interval_ms), &storage.resources, &registry)?,
            queue_monitor: QueueMonitor::default(),
            producer_order: ProducerOrder::default(),
            relay_monitor: RelayMonitor::default(),
            pusher: environment.extensions.pusher.clone().unwrap_or_else(|| Arc::new(NoPusher)),
            backups: BackupLimiter::new(&registry)?,
            scrubber: Scrubber::new(config.scrub_bytes_per_second, &registry)?,
        };
        resources.queue_monitor.register(&registry)?;
        let scaler = Scaler::new(&resources, replicas.clone(), &registry)?;
        let sign_on = SignOnService::new(
            &config,
            environment.extensions.identity_provider.clone(),
            mapping,
            &resources,
            &registry,
        )?;
        if let Some(initial_users) = initial_users {
            tokio::spawn(initial_users.create(resources.group.clone()));
        }
        resources.group.spawn(OwnerEnforcer::new(&resources).run());
        resources.group.spawn(storage_limits::replicate(resources.clone()));
        resources.group.spawn(resources.relay_monitor.clone().run(resources.group.clone()));
        resources.group.spawn(NamespaceDeleter::new(&resources).finish_pending());
        let monitor = resources.queue_monitor.clone();
        let sampled = replicas.clone();
        resources.group.spawn(monitor.run(move || sampled.groups(), resources.replica_health.clone()));
        // Erasure relies on compaction, which a simulation disables.
        if environment.state_compacts {
            let erased = replicas.clone();
            resources.group.spawn(resources.eraser.clone().run(NodeFiles {
                directory: DataDirectory::new(&config.data_dir),
                logs: storage.logs.clone(),
                databases: storage.resources.clone(),
                cluster_view: resources.cluster_view.clone(),
                replica: Box::new(move |id| erased.get(id).map(|replica| replica.resources.group.clone())),
            }));
        }
        let fences = Arc::new(Fences::new(resources.group.clone(), &registry)?);
        let host = ReplicaManager { resources: resources.clone(), replicas, groups, storage, recovery, raft };
        let hosting_context = HostingContext {
            cluster_view: resources.cluster_view.clone(),
            catalog_sync: resources.catalog_sync.clone(),
            stopping: resources.stopping.clone(),
            replicas: host.replicas.clone(),
            replica_health: resources.replica_health.clone(),
            watermarks: resources.watermarks.clone(),
            metrics: HostingMetrics::register(&registry)?,
        };
        tracing::info!(
            node_id = config.node_id,
            client_address = %config.client_address,
            peer_address = %config.peer_address,
            http_address = %config.http_address,
            data_dir = %config.data_dir.display(),
            memory_limit_bytes = budget.limit_bytes,
            "node started"
        );
        Ok(Node {
            config,
            environment,
            stores,
            resources,
            scaler,
            host,
            hosting_context,
            amqp,
            api,
            sign_on,
            fences,
            client_incoming,
            peer_incoming,
        })
    }

    /// Returns the system Raft group, which stores the users, the namespace catalog and the `default` namespace.
    pub fn group(&self) -> &Group {
        &self.resources.group
    }

    /// Starts monitoring memory and disk usage. The monitor enforces the configured watermarks and reclaims space when
    /// the disk is nearly full. Also starts throttling publishes according to compaction debt.
    pub fn monitor_resources(&self, meter: ResourceMeter) {
        let Resources { watermarks, throttle, announcer, group, .. } = self.resources.clone();
        let replicas = self.host.replicas.clone();
        let groups = move || replicas.groups();
        tokio::spawn(throttle.watch(groups.clone(), group.node_id, announcer.clone(), group.announcements.clone()));
        let data_directory = self.config.data_dir.clone();
        let state = self.host.storage.resources.clone();
        tokio::spawn(watermarks.clone().watch(meter, state.clone(), group.clone(), announcer));
        tokio::spawn(watermarks.manage_disk(data_directory, state, group, groups));
    }

    /// Serves clients and peers until a fatal error occurs, or until the node shuts down and all client calls have
    /// finished.
    pub fn serve(self) -> BoxFuture<'static, Result<(), ServerError>> {
        Box::pin(self.serve_inner())
    }

    async fn serve_inner(self) -> Result<(), ServerError> {
        let Node {
            config,
            environment,
            stores,
            resources,
            scaler,
            host,
            hosting_context,
            amqp,
            api,
            sign_on,
            fences,
            client_incoming,
            peer_incoming,
        } = self;
        let group = resources.group.clone();
        let stopping = resources.stopping.clone();
        let (standard_services, reporter) =
            standard_services::routes(scaler).map_err(|error| ServerError::Reflection(error.to_string()))?;
        report_health(&reporter, ServingStatus::Serving).await;
        let replicas = host.replicas.clone();
        let groups = host.groups.clone();
        let log_bytes_max = host.raft.snapshot_log_bytes;
        let router = Router::new(&resources, replicas.clone(), fences, environment.peer_transport, &config);
        let grpc = GrpcService::new(router.clone(), standard_services, &resources, config.client_address.port());
        group.spawn(push_supervisor::supervise(resources.clone(), replicas.clone(), router.clone()));
        group.spawn(topology_relay::run(replicas.clone(), router.clone()));
        group.spawn(hosting::maintain(hosting_context, config.clone()));
        let system = group.clone();
        let backlog_bytes_max = config.archive_url.as_ref().map_or(u64::MAX, |_| config.archive_backlog_bytes_max);
        let watermarks = resources.watermarks.clone();
        let is_too_large = move |log_bytes| log_bytes > backlog_bytes_max || watermarks.needs_shorter_log();
        group.spawn(async move { bound_log(&system, || replicas.groups(), log_bytes_max, is_too_large).await });
        // The `JoinSet` aborts the replica manager's task when the node stops.
        let mut hosting = JoinSet::new();
        hosting.spawn(host.run());
        let window_bytes = MemoryBudget::new(&config).client_window_bytes;
        let limits = ServerLimits {
            stream_window_bytes: window_bytes,
            connection_window_bytes: WINDOWS_PER_CONNECTION * window_bytes,
            frame_bytes_max: FRAME_BYTES_MAX,
            streams_max: Some(STREAMS_PER_CONNECTION_MAX),
            cancelled_calls_max: peer::CANCELLED_CALLS_MAX,
        };
        let draining = stopping.drain_token().cancelled_owned();
        let client_server = serve_grpc(client_incoming, grpc.clone().routes(Port::Client), limits, draining);
        let api_server = api.serve(router.clone(), &resources, &config, sign_on);
        let amqp_server = amqp.serve(router, resources.catalog_sync.removal());
        // Wait for the AMQP gateway too, so that the unacknowledged messages of AMQP clients are requeued before the
        // node exits.
        let client_servers = futures::future::join3(client_server, api_server, amqp_server);
        let peer_server = peer::serve(peer_incoming, groups, grpc.routes(Port::Peer), std::future::pending());
        let unhealthy = async {
            stopping.started().await;
            report_health(&reporter, ServingStatus::NotServing).await;
            std::future::pending().await
        };
        tokio::select! {
            // Check for corruption first. Corruption also stops Raft, but Raft's error is less informative.
            biased;
            found = stores.log_corruption.reported() => Err(ServerError::Corrupt(found)),
            found = group.corruption().reported() => Err(ServerError::Corrupt(found)),
            () = unhealthy => Ok(()),
            fatal_error = group.identity.fatal_error() => Err(ServerError::Identity(fatal_error)),
            ((), (), ()) = client_servers => Ok(()),
            () = peer_server => Ok(()),
            failure = group.logs().failed() => Err(ServerError::Stopped(failure.to_string())),
            failure = group.stopped() => Err(ServerError::Stopped(failure)),
            Some(failure) = hosting.join_next() => Err(ServerError::Stopped(failure.unwrap_or_else(|panic| panic.to_string()))),
        }
    }
}

/// Starts tracking this node's copy of the namespaces and users.
fn sync_catalog(cluster_view: ClusterView, access: Access) -> CatalogSync {
    let system = cluster_view.system().clone();
    let reload = move || {
        let cluster_view = cluster_view.clone();
        let access = access.clone();
        async move {
            cluster_view.refresh().await;
            access.refresh().await;
        }
        .boxed()
    };
    system.sync_catalog(Box::new(reload))
}

async fn listen(
    transport: &Arc<dyn Transport>,
    address: SocketAddr,
    purpose: &'static str,
) -> Result<Incoming, ServerError> {
    let listened = transport.listen(address).await;
    listened.map_err(|source| ServerError::Listen { address, purpose, source })
}
