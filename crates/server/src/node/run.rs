//! Runs a node as a standalone process. Sets up signal handling, TLS, connection limits and the HTTP server.

use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::group::Group;
use dwell_metrics::RegistryExt as _;
use dwell_transport::{Checksummed, Tls};
use futures::future::{BoxFuture, join_all};
use tokio::net::TcpListener;

use super::environment::{Environment, Extensions};
use super::error::ServerError;
use super::format::newest_format;
use super::{Node, http};
use crate::admission::connection_limits::ConnectionLimits;
use crate::admission::memory_budget;
use crate::admission::resource_usage::ResourceMeter;
use crate::config::Config;
use crate::lifecycle::shutdown::Signals;
use crate::node::known_hosts::ClusterHosts;
use crate::node::tls::TlsPorts;
use crate::telemetry::metrics;
use crate::telemetry::process;

/// The time allowed for exporting the remaining spans at shutdown.
const TRACE_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs a node until the process receives SIGTERM or SIGINT, or until storage fails.
pub fn run(config: Config, extensions: Extensions) -> BoxFuture<'static, Result<(), ServerError>> {
    // Box the future so that the server is compiled only once, as part of this crate. Otherwise, every binary that
    // awaits the future would compile its own copy, at its own optimization level.
    Box::pin(run_inner(config, extensions))
}

async fn run_inner(config: Config, extensions: Extensions) -> Result<(), ServerError> {
    memory_budget::check(&config).map_err(ServerError::Memory)?;
    let newest_format = newest_format()?;
    let signals = Signals::listen()?;
    let http_listener = TcpListener::bind(config.http_address).await.map_err(|source| ServerError::Listen {
        address: config.http_address,
        purpose: "HTTP",
        source,
    })?;
    let data_directory = config.data_dir.clone();
    let stop_timeout = Duration::from_millis(config.shutdown_timeout_ms);
    for warning in config.warnings() {
        tracing::warn!("{warning}");
    }
    let registry = extensions.registry.clone();
    process::register_metrics(&registry)?;
    metrics::register_build(&registry, newest_format)?;
    let limits = ConnectionLimits::open(&config, &registry)?;
    let tls = TlsPorts::open(&config, &registry)?;
    let hosts = ClusterHosts::new(&config);
    let mut peer_transport = tls.peers.transport(limits.peers, |tls| tls.with_known_hosts(hosts.for_peer_port()));
    let help = "Peer connections without TLS that were closed because data was corrupted in transit.";
    let checksum_failures = registry.counter("dwell_peer_checksum_failures_total", help)?;
    // Add checksums only to plaintext connections, because TLS has its own integrity protection.
    if !peer_transport.is_secure() {
        peer_transport = Arc::new(Checksummed::new(peer_transport, move || checksum_failures.inc()));
    }
    let environment = Environment {
        client_transport: tls.clients.transport(limits.clients, |tls| tls.with_node_hosts(hosts.for_client_port())),
        amqp_transport: tls.clients.transport(limits.amqp, |tls| tls),
        api_transport: Some(tls.clients.transport(limits.api, Tls::with_http1)),
        peer_transport,
        extensions,
        newest_format,
        ..Environment::default()
    };
    let node = Box::pin(Node::start_inner(config, environment, registry.clone(), None)).await?;
    let group = node.group().clone();
    hosts.follow(&group, &node.resources.catalog_sync);
    let stopping = node.resources.stopping.clone();
    let traces = node.resources.traces.clone();
    let replicas = node.host.replicas.clone();
    let access = node.resources.access.clone();
    let archiver = node.resources.archiver.clone();
    group.spawn(tls.watch());
    let interval = Duration::from_millis(node.config.scrub_interval_ms);
    let scrubbed = replicas.clone();
    group.spawn(node.resources.scrubber.clone().run_periodically(interval, move || scrubbed.groups()));
    node.monitor_resources(ResourceMeter::system(data_directory));
    let monitored = http::Node {
        group: group.clone(),
        cluster_view: node.resources.cluster_view.clone(),
        registry,
        queue_latency: node.resources.dispatcher.queue_latency(),
        queue_monitor: node.resources.queue_monitor.clone(),
        catalog_sync: node.resources.catalog_sync.clone(),
        replica_health: node.resources.replica_health.clone(),
        health_monitor: node.resources.health_monitor.clone(),
        replicas: replicas.clone(),
        stopping: stopping.clone(),
    };
    let routes = http::router(monitored, &node.config);
    let outcome = tokio::select! {
        served = node.serve() => served,
        () = http::serve(http_listener, limits.http, routes) => Ok(()),
        () = stopping.on_signal(signals, || replicas.groups(), stop_timeout) => Ok(()),
    };
    tracing::info!("node is stopping");
    if outcome.is_ok() {
        archiver.flush(&replicas.groups()).await;
    }
    traces.flush(TRACE_FLUSH_TIMEOUT).await;
    join_all(replicas.groups().iter().map(Group::stop)).await;
    access.flush_audit();
    outcome
}
