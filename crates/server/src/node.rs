//! A node from start to stop.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dwell_client::LocalServices;
use dwell_consensus::announcements::Announcer;
use dwell_consensus::catalog_lease::CatalogLease;
use dwell_consensus::clock::{Clock, ClockMetrics, ClusterClock, SystemClock};
use dwell_consensus::group::{Group, GroupError, GroupOptions};
use dwell_consensus::identity::{ClusterIdentity, IdentityError};
use dwell_consensus::peer::{self, Groups, PeerLinks, PeerMetrics, PeerNetwork};
use dwell_consensus::reclaim::bound_log;
use dwell_consensus::salvage::SalvageError;
use dwell_consensus::types::DEFAULT_GROUP;
use dwell_machine::COMMAND_FORMAT;
use dwell_storage::damage::Damage;
use dwell_storage::log::GroupLogs;
use dwell_storage::recovery::DataDirectory;
use dwell_transport::{Checksummed, Incoming, Tcp, Transport};
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use prometheus::{IntCounter, Registry};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tonic::transport::Server;
use tonic_health::ServingStatus;
use tower::Layer as _;

use crate::access::{Access, AccessMetrics, Authenticate, FirstUser, KeysError, Tokens};
use crate::amqp::AmqpDoor;
use crate::api::{self, report_health};
use crate::config::{Config, Problem};
use crate::doors::Doors;
use crate::fence::Fences;
use crate::following::Following;
use crate::forward::{ForwardLayer, Targets, only_passed_on};
use crate::hosting::{self, Host, HostingMetrics};
use crate::http;
use crate::hub::Hub;
use crate::known_hosts::ClusterHosts;
use crate::memory;
use crate::metrics::{self, HubMetrics, PublishMetrics};
use crate::namespace::Namespace;
use crate::overview::Overview;
use crate::process::ProcessCollector;
use crate::recovery::{self, RecoveryMetrics};
use crate::replicas::Replicas;
use crate::restoring::Restorations;
use crate::scrubber::Scrubber;
use crate::services::{Backups, Scaler, Services};
use crate::stop::{Signals, Stopping};
use crate::stores::{Stores, StoresError, StoresOptions};
use crate::tls::TlsPorts;
use crate::traces::{ExportError, Traces};
use crate::under_way::UnderWay;
use crate::validate::Limits;
use crate::watermarks::{Meter, Watermarks, disk_bytes};

/// Unread data of one call that a client may send, and of all calls of one connection.
const STREAM_WINDOW_BYTES: u32 = 2 * 1024 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
/// Less than [`dwell_transport::FRAME_BYTES_MAX`]: six frames of headers are held for whoever connects, before he has logged in.
const FRAME_BYTES_MAX: u32 = 64 * 1024;
/// Calls and streams of one connection at a time.
const STREAMS_PER_CONNECTION_MAX: u32 = 4096;
/// A client of which nothing is heard for so long is asked whether it is there, by its connection and not by its program:
/// one that is frozen does not answer.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// If it does not answer for so long it is gone: what its consumers hold returns after their session timeouts.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a node did not start, or stopped.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// An address is taken, or not of this machine.
    #[error("cannot listen on {address} for {purpose}: {source}")]
    Listen {
        /// What was configured.
        address: SocketAddr,
        /// Clients, peers or HTTP.
        purpose: &'static str,
        /// The operating system's reason.
        source: std::io::Error,
    },
    /// The memory settings do not fit the memory limit.
    #[error("{0}")]
    Memory(Problem),
    /// Certificates or keys are of no use.
    #[error("TLS: {0}")]
    Tls(#[from] dwell_transport::TlsError),
    /// The state did not open.
    #[error("opening the state in {directory}: {reason}")]
    State {
        /// Where it is.
        directory: String,
        /// Why.
        reason: String,
    },
    /// The log or the system group's replica is corrupt. The node repairs it when it is restarted.
    #[error("{0}; restart this node to recover")]
    Damaged(Damage),
    /// The data directory cannot be used.
    #[error(transparent)]
    Stores(#[from] StoresError),
    /// The node's disk is not that of its cluster's member.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A node's data cannot become a cluster of their own.
    #[error(transparent)]
    Salvage(#[from] SalvageError),
    /// The keys for tokens are of no use.
    #[error("keys for tokens: {0}")]
    Keys(#[from] KeysError),
    /// The first user's password is not there.
    #[error("reading the first user's password from {file}: {source}")]
    InitialPassword {
        /// The file.
        file: String,
        /// Why.
        source: std::io::Error,
    },
    /// The group did not start.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// A metric is registered twice.
    #[error("registering a metric failed: {0}")]
    Metrics(#[from] prometheus::Error),
    /// Traces cannot be exported.
    #[error("exporting traces: {0}")]
    Traces(#[from] ExportError),
    /// A gRPC server failed.
    #[error("serving gRPC failed: {0}")]
    Serve(#[from] tonic::transport::Error),
    /// No signal handler could be installed.
    #[error("serving failed: {0}")]
    Io(#[from] std::io::Error),
    /// The reflection service did not take the descriptors.
    #[error("the reflection service did not start: {0}")]
    Reflection(String),
    /// Storage failed, or Raft found itself in an impossible state. The node takes no more writes.
    #[error("Raft has stopped: {0}")]
    Stopped(String),
}

/// What a node has around it. A simulation brings its own.
pub struct Environment {
    /// The node's own clocks.
    pub clock: Arc<dyn Clock>,
    /// How clients reach this node.
    pub client_transport: Arc<dyn Transport>,
    /// How those do that speak AMQP.
    pub amqp_transport: Arc<dyn Transport>,
    /// How peers are reached, and reach this node.
    pub peer_transport: Arc<dyn Transport>,
    /// The Raft logs; `None`: on disk, in the data directory.
    pub logs: Option<Arc<dyn GroupLogs>>,
    /// See [`dwell_storage::state::StateOptions::compacts`].
    pub state_compacts: bool,
}

impl Default for Environment {
    /// The operating system's.
    fn default() -> Environment {
        Environment {
            clock: Arc::new(SystemClock),
            client_transport: Arc::new(Tcp::default()),
            amqp_transport: Arc::new(Tcp::default()),
            peer_transport: Arc::new(Tcp::default()),
            logs: None,
            state_compacts: true,
        }
    }
}

/// A node that takes part in its group, and is ready to serve.
pub struct Node {
    config: Config,
    environment: Environment,
    registry: Registry,
    stores: Stores,
    services: Services,
    scaler: Scaler,
    host: Host,
    hosting_metrics: HostingMetrics,
    amqp: AmqpDoor,
    fences: Arc<Fences>,
    client_incoming: Incoming,
    peer_incoming: Incoming,
}

/// Runs a node until SIGTERM or SIGINT, or until its storage fails.
pub fn run(config: Config) -> BoxFuture<'static, Result<(), ServerError>> {
    // Boxed, all that it awaits is compiled with this crate, and once. Otherwise each program that awaits it compiles a server of its own,
    // with the program's optimisation.
    Box::pin(run_here(config))
}

async fn run_here(config: Config) -> Result<(), ServerError> {
    config.check_memory().map_err(ServerError::Memory)?;
    let signals = Signals::listen()?;
    let http_listener = TcpListener::bind(config.http_address).await.map_err(|source| ServerError::Listen {
        address: config.http_address,
        purpose: "HTTP",
        source,
    })?;
    let data_directory = config.data_dir.clone();
    let stop_timeout = Duration::from_millis(config.stop_timeout_ms);
    for warning in config.warnings() {
        tracing::warn!("{warning}");
    }
    let doors = Doors::open(&config)?;
    let mut tls = TlsPorts::open(&config)?;
    let hosts = ClusterHosts::new(&config);
    let known = hosts.clone();
    let (peer_transport, checksum_failures) =
        with_checksums(tls.peers(doors.peers.clone(), Arc::new(move || known.all())))?;
    let environment = Environment {
        client_transport: tls.clients(doors.clients.clone()),
        amqp_transport: tls.clients(doors.amqp.clone()),
        peer_transport,
        ..Environment::default()
    };
    let node = Node::start(config, environment).await?;
    tls.keep_up(&node.registry)?;
    let group = node.group().clone();
    hosts.follow(&group);
    let stopping = node.services.stopping.clone();
    let (traces, replicas) = (node.services.traces.clone(), node.host.replicas.clone());
    node.registry.register(Box::new(ProcessCollector::new()?))?;
    node.registry.register(Box::new(doors.clone()))?;
    node.registry.register(Box::new(checksum_failures))?;
    node.scrub_periodically();
    metrics::register_build(&node.registry)?;
    node.keep_watermarks(Meter::of_system(data_directory));
    let routes = http::router(http::Node {
        group: group.clone(),
        registry: node.registry.clone(),
        queue_times: node.services.hub.queue_times(),
        lease: node.services.lease.clone(),
        following: node.services.following.clone(),
        replicas: replicas.clone(),
        gate: group.gate.clone(),
        stopping: stopping.clone(),
    });
    let outcome = tokio::select! {
        served = node.serve() => served,
        () = http::serve(http_listener, doors.http, routes) => Ok(()),
        () = stopping.on_signal(signals, || replicas.groups(), stop_timeout) => Ok(()),
    };
    tracing::info!("node is stopping");
    traces.flush().await;
    join_all(replicas.groups().iter().map(Group::stop)).await;
    outcome
}

impl Node {
    /// Opens the stores, starts Raft, and listens.
    pub fn start(config: Config, environment: Environment) -> BoxFuture<'static, Result<Node, ServerError>> {
        // Boxed for the same reason as `run`, and so is `serve`.
        Box::pin(Node::start_here(config, environment))
    }

    async fn start_here(config: Config, environment: Environment) -> Result<Node, ServerError> {
        let client_incoming = listen(&environment.client_transport, config.client_address, "clients").await?;
        let peer_incoming = listen(&environment.peer_transport, config.peer_address, "peers").await?;
        let first_user = FirstUser::read(&config)?;
        let tokens = config.token_settings().map(Tokens::open).transpose()?;
        let registry = Registry::new();
        let clock = clock_of(&config, environment.clock.clone(), &registry)?;
        let hub = Hub::new(clock.clone(), HubMetrics::register(&registry)?);
        let peer_metrics = PeerMetrics::new(&registry)?;
        let links = PeerLinks::over(environment.peer_transport.clone(), peer_metrics.clone());
        let options = StoresOptions {
            logs: environment.logs.clone(),
            state_compacts: environment.state_compacts,
            has_peers: config.join || config.members.len() > 1,
        };
        let stores = Stores::open(&config, options, &registry)?;
        let (storage, recovery) = (stores.replicas.clone(), RecoveryMetrics::register(&registry)?);
        let identity = identity_of(&config)?;
        let system = stores.open_system(identity.id(), |fault| recovery.record(fault)).await?;
        let snapshot_directory = system.state.snapshot_directory().to_owned();
        let state_damage = system.state.resources().damage().clone();
        let raft = config.raft_options().on_disk(disk_bytes(&config.data_dir));
        let announcer = Announcer::new(env!("CARGO_PKG_VERSION"), COMMAND_FORMAT);
        let announcer = announcer.with_clock(clock.clone()).in_zone(config.zone.clone());
        let options = GroupOptions {
            node_id: config.node_id,
            group_id: DEFAULT_GROUP,
            logs: storage.logs.clone(),
            stores: system,
            network: PeerNetwork::new(links, DEFAULT_GROUP, config.node_id),
            raft: raft.clone(),
            clock: clock.clone(),
            effects: hub.clone(),
            timer_gate: None,
            identity: identity.clone(),
        };
        let started = Group::start(options, config.first_members(), announcer.clone(), &registry).await;
        // Damage that is met on the way has been noted, and is the cause of whatever went wrong.
        if let (Err(_), Some(found)) = (&started, stores.log_damage.damage().or(state_damage.damage())) {
            return Err(ServerError::Damaged(found));
        }
        let group = started?;
        group.spawn(recovery::complete(group.clone(), storage.clone(), recovery.clone()));
        let groups = Groups::new(config.node_id, peer_metrics)
            .over(environment.peer_transport.clone())
            .reporting(group.reports.clone())
            .identified(identity, announcer.clone());
        groups.insert(DEFAULT_GROUP, group.raft.clone(), snapshot_directory, group.gate.clone(), group.rest.clone());
        let overview = Overview::start(group.clone(), hub.catalog_changed(), config.replace_node_after()).await;
        let replicas = Replicas::new(overview.clone());
        hub.follow(group.leadership.clone());
        let limits = Limits { body_bytes_max: config.body_bytes_max };
        let published = PublishMetrics::register(&registry)?;
        let access_metrics = AccessMetrics::register(&registry)?;
        let access = match config.authentication {
            true => Access::on(tokens, access_metrics, group.clone(), hub.users_changed()).await,
            false => Access::off(),
        };
        let lease = start_lease(overview.clone(), access.clone());
        let groups = groups.with_leases(lease.clone());
        let following = Following::new(groups.clone(), overview.clone(), &registry)?;
        let monitored = replicas.clone();
        group.spawn(following.clone().run(lease.clone(), move || monitored.groups()));
        let watermarks = Watermarks::new(config.watermark_limits(), &registry)?;
        let budget = config.memory_budget();
        let under_way = UnderWay::new(budget.request_bytes, budget.response_bytes, &registry)?;
        let delivery_memory = budget.delivery_memory();
        memory::register_metrics(budget.limit_bytes, &delivery_memory, &registry)?;
        let stopping = Stopping::default();
        let amqp_incoming = match config.amqp_address {
            Some(address) => Some(listen(&environment.amqp_transport, address, "AMQP").await?),
            None => None,
        };
        let amqp = AmqpDoor::new(&config, amqp_incoming, delivery_memory.clone(), &stopping, &registry)?;
        let traces = Traces::start(&config, &registry)?;
        let restorations =
            Restorations::start(overview.clone(), storage.directories.clone(), &storage.resources, &registry)?;
        let services = Services {
            namespace: Namespace::default(),
            group,
            hub,
            clock,
            limits,
            published,
            stopping,
            announcer,
            watermarks,
            access,
            under_way,
            delivery_memory,
            traces,
            overview,
            lease,
            following,
            restorations,
            scrubber: Scrubber::new(config.scrub_bytes_per_second, &registry)?,
        };
        let here = replicas.clone();
        let lookup = move |name: &str| here.named(name).map(|it| (it.services.clone(), it.services.group.gate.clone()));
        let scaler = Scaler::new(services.clone(), services.group.gate.clone(), lookup, &registry)?;
        if let Some(first_user) = first_user {
            tokio::spawn(first_user.make(services.clone()));
        }
        let fences = Arc::new(Fences::new(services.group.clone(), &registry)?);
        let host = Host {
            services: services.clone(),
            backups: Backups::new(services.clone(), &registry)?,
            replicas,
            groups,
            storage,
            recovery,
            raft,
            request_bytes_max: config.request_bytes_max,
        };
        let hosting_metrics = HostingMetrics::register(&registry)?;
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
            registry,
            stores,
            services,
            scaler,
            host,
            hosting_metrics,
            amqp,
            fences,
            client_incoming,
            peer_incoming,
        })
    }

    /// The system group.
    pub fn group(&self) -> &Group {
        &self.services.group
    }

    /// From now on refuses publishes while memory or disk is short by this meter, and gives back what it can of the disk.
    pub fn keep_watermarks(&self, meter: Meter) {
        let Services { watermarks, announcer, group, .. } = self.services.clone();
        let replicas = self.host.replicas.clone();
        let groups = move || replicas.groups();
        tokio::spawn(watermarks.clone().keep_room(meter.clone(), self.config.data_dir.clone(), groups));
        tokio::spawn(watermarks.watch(meter, group.node_id, announcer, group.announcements.clone()));
    }

    fn scrub_periodically(&self) {
        let (interval, replicas) = (Duration::from_millis(self.config.scrub_interval_ms), self.host.replicas.clone());
        self.group().spawn(self.services.scrubber.clone().run_periodically(interval, move || replicas.groups()));
    }

    /// Serves clients and peers, until something fails, or the node is told to stop and its clients' calls have ended.
    pub fn serve(self) -> BoxFuture<'static, Result<(), ServerError>> {
        Box::pin(self.serve_here())
    }

    async fn serve_here(self) -> Result<(), ServerError> {
        let Node {
            config,
            environment,
            stores,
            services,
            scaler,
            host,
            hosting_metrics,
            amqp,
            fences,
            client_incoming,
            peer_incoming,
            ..
        } = self;
        let group = services.group.clone();
        let stopping = services.stopping.clone();
        let for_clients = api::for_clients(&services, host.backups.clone(), scaler.clone(), config.request_bytes_max);
        let (for_clients, reporter) = for_clients.map_err(|error| ServerError::Reflection(error.to_string()))?;
        report_health(&reporter, ServingStatus::Serving).await;
        let (replicas, groups, log_bytes_max) =
            (host.replicas.clone(), host.groups.clone(), host.raft.snapshot_log_bytes);
        let targets = Targets { services: Arc::new(services.clone()), replicas: replicas.clone() };
        let forward = ForwardLayer::new(targets.clone(), environment.peer_transport, fences, &config.memory_budget());
        group.spawn(hosting::tend(services.clone(), replicas.clone(), hosting_metrics, config.clone()));
        let system = group.clone();
        group.spawn(async move { bound_log(&system, || replicas.groups(), log_bytes_max).await });
        // A task of its own, which ends with the node.
        let mut hosting = JoinSet::new();
        hosting.spawn(host.run());
        // In this order, so that the leader is told whose a call is that is passed on.
        let layers = (Authenticate::layer(&services.access, services.lease.holder()), forward);
        let local_services = LocalServices::new(layers.layer(for_clients.clone().prepare()));
        let client_server = Server::builder()
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_frame_size(FRAME_BYTES_MAX)
            .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
            .http2_max_pending_accept_reset_streams(Some(peer::CANCELLED_CALLS_MAX))
            .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
            .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
            .layer(layers)
            .add_routes(for_clients)
            .serve_with_incoming_shutdown(client_incoming, stopping.drain_token().cancelled_owned());
        // The clients of AMQP give back what they have before the node ends.
        let client_servers = futures::future::try_join(client_server, amqp.serve(local_services).map(Ok));
        // Peers pass their clients' calls on, to be answered here without another hop.
        let of_system = api::of_system(&services, scaler, config.request_bytes_max);
        let from_peers = only_passed_on(of_system, config.client_address.port(), targets);
        let peer_server = peer::serve(peer_incoming, groups, from_peers, std::future::pending());
        let unhealthy = async {
            stopping.begun().await;
            report_health(&reporter, ServingStatus::NotServing).await;
            std::future::pending().await
        };
        tokio::select! {
            // First: Raft stops for it too, and says less of it.
            biased;
            found = stores.log_damage.reported() => Err(ServerError::Damaged(found)),
            found = group.damage.reported() => Err(ServerError::Damaged(found)),
            () = unhealthy => Ok(()),
            trouble = group.identity.trouble() => Err(ServerError::Identity(trouble)),
            served = client_servers => served.map(drop).map_err(ServerError::from),
            served = peer_server => served.map_err(ServerError::from),
            failure = group.stopped() => Err(ServerError::Stopped(failure)),
            Some(failure) = hosting.join_next() => Err(ServerError::Stopped(failure.unwrap_or_else(|panic| panic.to_string()))),
        }
    }
}

/// Which cluster the node's data is of. The id that it would give to a new one is drawn here.
fn identity_of(config: &Config) -> Result<ClusterIdentity, ServerError> {
    let directory = DataDirectory::new(&config.data_dir);
    let noted = directory.cluster_id().map_err(StoresError::from)?;
    let keep = move |id| directory.note_cluster_id(id).map_err(std::io::Error::other);
    Ok(ClusterIdentity::new(noted, rand::random(), keep))
}

/// Starts the catalog lease, which covers the node's caches of the namespaces and of the users.
fn start_lease(overview: Overview, access: Access) -> CatalogLease {
    let system = overview.system().clone();
    let reload = move || {
        let (overview, access) = (overview.clone(), access.clone());
        async move {
            overview.refresh().await;
            access.refresh().await;
        }
        .boxed()
    };
    CatalogLease::start(system, Box::new(reload))
}

/// The clock of a node whose process before this one may have left a note.
fn clock_of(config: &Config, source: Arc<dyn Clock>, registry: &Registry) -> Result<ClusterClock, ServerError> {
    let directory = DataDirectory::new(&config.data_dir);
    let noted = directory.clock_note();
    let clock = ClusterClock::new(config.node_id, source, ClockMetrics::register(registry)?);
    Ok(clock.with_notes(noted.as_deref(), move |note| directory.note_clock(note)))
}

/// Adds checksums to a transport that lacks the integrity protection of TLS. Also returns the counter of mismatches.
fn with_checksums(transport: Arc<dyn Transport>) -> Result<(Arc<dyn Transport>, IntCounter), prometheus::Error> {
    let help = "Peer connections closed because data was corrupted in transit.";
    let failures = IntCounter::new("dwell_peer_checksum_failures_total", help)?;
    if transport.is_secure() {
        return Ok((transport, failures));
    }
    let counter = failures.clone();
    Ok((Arc::new(Checksummed::new(transport, move || counter.inc())), failures))
}

async fn listen(
    transport: &Arc<dyn Transport>,
    address: SocketAddr,
    purpose: &'static str,
) -> Result<Incoming, ServerError> {
    let listened = transport.listen(address).await;
    listened.map_err(|source| ServerError::Listen { address, purpose, source })
}
