//! The HTTP server for metrics and health checks.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_TYPE, HOST};
use axum::middleware::map_request_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use dwell_consensus::clock::{ClockMode, ClockStatus};
use dwell_consensus::cluster::catalog_sync::{CatalogSync, NotServing};
use dwell_consensus::group::Group;
use dwell_consensus::types::NodeId;
use dwell_http::{authority, is_own_host};
use dwell_transport::{ConnectionLimiter, Tcp};
use futures::{FutureExt, StreamExt};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use prometheus::Registry;
use tokio::net::TcpListener;
use tokio_io_timeout::TimeoutWriter;

use crate::broker::replicas::{self, Replicas};
use crate::broker::resources::Resources;
use crate::cluster_health::HealthMonitor;
use crate::config::Config;
use crate::lifecycle::shutdown::Shutdown;
use crate::namespaces::cluster_view::ClusterView;
use crate::namespaces::namespace::Namespace;
use crate::namespaces::replica_health::{LAG_MAX, ReplicaHealth};
use crate::queue_health::QueueMonitor;
use crate::telemetry::metrics::{QueueLatency, Replica, Scraper};

/// The clock offset above which `/readyz` includes a warning. The offset measures how far cluster time is from the
/// nodes' agreed wall-clock time.
const CLOCK_WARNING_US: i64 = 500_000;

/// The response at `/`, for people who are looking for the console.
const INDEX: &str = "This port serves /metrics, /healthz and /readyz.\n\
    The web console and the HTTP API listen on `api_address`, port 7604 by default.\n";

/// The HTTP path that is like `/readyz`, but also fails if the node can serve only namespaces other than `default`.
pub const READY_FOR_DEFAULT_PATH: &str = "/readyz/default";

/// The HTTP path at which a node reports its progress in bootstrapping or joining a cluster. Used by `dwell pod run`.
pub const ENROLMENT_PATH: &str = "/enrolment";
/// The response at [`ENROLMENT_PATH`] once the node has started.
pub const ENROLMENT_STARTED: &str = "started\n";

/// The timeout for receiving a request's headers, measured from the start of the connection or from the previous
/// response.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that a client may go without reading any of a response.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Serves `routes` on `listener`. Never completes.
pub async fn serve(listener: TcpListener, limiter: ConnectionLimiter, routes: Router) {
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    let service = TowerToHyperService::new(routes);
    let connections = Tcp::with_limiter(limiter).connections(listener);
    connections
        .for_each(|connection| {
            let mut connection = TimeoutWriter::new(connection);
            connection.set_timeout(Some(WRITE_TIMEOUT));
            // Errors are ignored, because a client that disconnects or times out needs no response.
            let serving = server.serve_connection(TokioIo::new(Box::pin(connection)), service.clone()).map(drop);
            tokio::spawn(serving);
            std::future::ready(())
        })
        .await;
}

/// The node state that the HTTP handlers report on.
#[derive(Clone)]
pub struct Node {
    /// The system Raft group.
    pub group: Group,
    /// The node's view of the other members.
    pub cluster_view: ClusterView,
    /// The node's metrics.
    pub registry: Registry,
    /// The per-queue latency histograms of the `default` namespace.
    pub queue_latency: QueueLatency,
    /// The recent samples of this node's queues.
    pub queue_monitor: QueueMonitor,
    /// The state of this node's copy of the namespaces and users.
    pub catalog_sync: CatalogSync,
    /// The monitor that detects diverged and stalled replicas.
    pub replica_health: ReplicaHealth,
    /// The source of the metric for the cluster's health.
    pub health_monitor: HealthMonitor,
    /// This node's replicas of namespaces other than `default`.
    pub replicas: Replicas,
    /// The node's shutdown state.
    pub stopping: Shutdown,
}

/// Returns a router for `/metrics`, `/healthz`, `/readyz` and `/enrolment`.
pub fn router(node: Node, config: &Config) -> Router {
    // On a network, Prometheus may use any name for this node. A development container is published on loopback.
    let is_local = config.http_address.ip().is_loopback() || config.api_allow_insecure;
    let allowed_hosts = is_local.then(|| config.api_allowed_hosts.clone());
    let scraper = Arc::new(Scraper::default());
    Router::new()
        .route("/", get(async || INDEX))
        .route("/metrics", get(move |node| metrics(node, scraper.clone())))
        .route("/healthz", get(healthz))
        .route("/readyz", get(|node| readyz(node, false)))
        .route(READY_FOR_DEFAULT_PATH, get(|node| readyz(node, true)))
        .route_layer(map_request_with_state(allowed_hosts, check_host))
        // Other nodes query this path while they bootstrap or join the cluster. It always reports that this node has
        // started, because these routes are not served until then.
        .route(ENROLMENT_PATH, get(async || ENROLMENT_STARTED))
        .with_state(node)
}

/// Prevents DNS rebinding, by which a web page could read this port through a browser on the same machine.
async fn check_host(
    State(allowed): State<Option<Vec<String>>>,
    request: Request,
) -> Result<Request, (StatusCode, &'static str)> {
    let Some(names) = allowed.filter(|_| request.headers().contains_key(HOST)) else { return Ok(request) };
    if authority(request.headers()).is_some_and(|it| is_own_host(it.host(), &names)) {
        return Ok(request);
    }
    Err((StatusCode::FORBIDDEN, "the host name is not allowed; use `localhost`, or add it to `api_allowed_hosts`\n"))
}

async fn metrics(State(node): State<Node>, scraper: Arc<Scraper>) -> Response {
    node.health_monitor.update_metric().await;

    let Node { group, registry, queue_latency, queue_monitor, replicas, .. } = node;
    let system = Replica { namespace: Namespace::default(), group, registry, queue_latency, queue_monitor };
    let counted = |replica: &Arc<replicas::Replica>| {
        let Resources { namespace, group, dispatcher, queue_monitor, .. } = &replica.resources;
        let namespace = namespace.clone();
        let group = group.clone();
        let registry = replica.registry.clone();
        Replica {
            namespace,
            group,
            registry,
            queue_latency: dispatcher.queue_latency(),
            queue_monitor: queue_monitor.clone(),
        }
    };
    match scraper.render(&system, || replicas.watch().borrow().values().map(counted).collect()).await {
        Ok(text) => ([(CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Handles the liveness probe, which succeeds while Raft is running. A node without a leader is still live, because
/// restarting it would not help.
async fn healthz(State(node): State<Node>) -> (StatusCode, String) {
    match node.group.status().failure {
        None => (StatusCode::OK, "ok\n".into()),
        Some(failure) => (StatusCode::SERVICE_UNAVAILABLE, format!("raft has stopped: {failure}\n")),
    }
}

async fn readyz(State(node): State<Node>, needs_default: bool) -> Result<String, (StatusCode, String)> {
    readiness(&node, needs_default).await.map_err(|reason| (StatusCode::SERVICE_UNAVAILABLE, reason))
}

/// Checks whether the node is ready for clients. It must be a voter, have applied nearly all committed entries, and be in
/// contact with the leader of `default` or, unless `needs_default` is set, of another of its replicas.
///
/// A node that is recovering or shutting down is not ready. A learner is not ready either, because it does not count
/// toward the quorum. If it reported ready, a rolling restart would stop the next node too early.
async fn readiness(node: &Node, needs_default: bool) -> Result<String, String> {
    let status = node.group.status();
    if let Some(failure) = status.failure {
        return Err(format!("raft has stopped: {failure}\n"));
    }
    if node.stopping.has_begun() {
        return Err("stopping\n".into());
    }
    if node.group.recovery().gate().is_recovering() {
        return Err("recovering from corruption of this node's files\n".into());
    }
    let faults: Vec<_> =
        node.replicas.groups().iter().filter_map(|group| node.replica_health.describe(group)).collect();
    if !faults.is_empty() {
        return Err(faults.join("\n") + "\n");
    }
    if node.catalog_sync.check() == Err(NotServing::Removed) {
        return Err(format!("{}\n", NotServing::Removed));
    }
    let without_default = match check_default(node).await {
        Ok(()) => String::new(),
        Err(reason) if !needs_default && is_useful_without_default(node) => {
            format!("namespace `default` is unavailable on this node: {reason}")
        }
        Err(reason) => return Err(reason),
    };
    if !status.members.iter().any(|(node_id, _, votes)| *node_id == node.group.node_id && *votes) {
        return Err("this node is not a voter: it is still catching up or is being removed\n".into());
    }
    let leader_commit = node.catalog_sync.leader_commit().unwrap_or(0);
    let lag = status.committed_index.max(leader_commit).saturating_sub(status.applied_index);
    if lag > LAG_MAX {
        return Err(format!("{lag} log entries are not yet applied\n"));
    }
    let offline = node.replicas.describe_offline();
    let awaited = node.replicas.awaited();
    if !awaited.is_empty() {
        return Err(format!("these namespaces are catching up: {}\n{offline}", awaited.join(", ")));
    }
    Ok(format!("ready\n{without_default}{offline}{}", clock_detail(&node.group.clock.status(), node.group.node_id)))
}

/// Checks that this node is in contact with the leader of `default`, in both directions.
async fn check_default(node: &Node) -> Result<(), String> {
    let status = node.group.status();
    let Some(leader_id) = status.leader_id else {
        let detail = node.group.bootstrap().blocker().map(|obstacle| format!(": {obstacle}")).unwrap_or_default();
        return Err(format!("there is no leader{detail}\n"));
    };
    if !node.group.health().has_leader_contact().await {
        let detail = match leader_id == node.group.node_id {
            true => "this node was elected, but a majority is not responding\n".to_owned(),
            false => format!("there is no leader: lost contact with the previous leader, node {leader_id}\n"),
        };
        return Err(detail);
    }
    if !node.catalog_sync.has_caught_up() || node.group.identity.awaits_record(node.group.node_id) {
        return Err("catching up with the leader\n".into());
    }
    if leader_id != node.group.node_id && !node.group.reports.own().reachable.contains(&leader_id) {
        return Err(format!("cannot connect to the leader, node {leader_id}\n"));
    }
    Ok(())
}

/// Returns whether the node should receive clients although it cannot serve `default`.
fn is_useful_without_default(node: &Node) -> bool {
    if node.catalog_sync.has_caught_up() {
        return node.replicas.serves_any(1);
    }
    // A rolling restart must wait for `default` to catch up, and must stop at a node that cannot talk to its peers.
    let startup_time = Duration::from_millis(node.group.raft().config().election_timeout_max) * 10;
    // After a forced scale-down, there may be no peer left. The only isolated pod that looks the same is pod 0, which a
    // rollout replaces last.
    let is_scaled_down = node.cluster_view.forced_scale_down().is_some_and(|it| it.explains_all_missing());
    node.replicas.uptime() >= startup_time && node.replicas.serves_any(if is_scaled_down { 1 } else { 2 })
}

/// Describes any clock problems, one per line. Clock problems do not affect readiness, because sending clients to
/// another node would not help.
fn clock_detail(clock: &ClockStatus, own_id: NodeId) -> String {
    let mut detail = String::new();
    if clock.mode == ClockMode::Holdover {
        detail += "no majority of the clocks agrees: cluster time is following the leader's monotonic clock\n";
    }
    if clock.mode == ClockMode::Agreed
        && let Some(own) = clock.nodes.iter().find(|node| node.node_id == own_id && !node.agrees)
    {
        let offset = describe_offset(own.offset_us);
        detail += &format!("this node's clock is {offset} cluster time and is being ignored\n");
    }
    if let Some(error_us) = clock.error_us.filter(|error_us| error_us.abs() > CLOCK_WARNING_US) {
        detail += &format!("cluster time is {} the time that the clocks agree on\n", describe_offset(-error_us));
    }
    detail
}

/// Formats a clock offset.
fn describe_offset(ahead_us: i64) -> String {
    let direction = if ahead_us < 0 { "behind" } else { "ahead of" };
    format!("{} ms {direction}", ahead_us.abs() / 1000)
}

#[cfg(test)]
mod tests {
    use dwell_consensus::clock::NodeClock;

    use super::*;

    #[test]
    fn readiness_reports_clock_problems() {
        let own = NodeClock { node_id: 2, offset_us: 0, uncertainty_us: 0, agrees: true };
        let right = ClockStatus {
            cluster_us: Some(1),
            mode: ClockMode::Agreed,
            error_us: Some(400),
            slew_ppm: 400,
            settings: 0,
            jumped_us: 0,
            nodes: vec![own],
        };
        assert_eq!(clock_detail(&right, 2), "");
        let wrong = NodeClock { offset_us: 34_560_000_000_000, agrees: false, ..own };
        let own_is_wrong = ClockStatus { nodes: vec![wrong], ..right.clone() };
        assert_eq!(
            clock_detail(&own_is_wrong, 2),
            "this node's clock is 34560000000 ms ahead of cluster time and is being ignored\n"
        );
        assert_eq!(clock_detail(&own_is_wrong, 1), "", "each node reports only its own clock");
        let late = NodeClock { offset_us: -5_000_000, agrees: false, ..own };
        assert_eq!(
            clock_detail(&ClockStatus { nodes: vec![late], ..right.clone() }, 2),
            "this node's clock is 5000 ms behind cluster time and is being ignored\n"
        );
        let held = ClockStatus { mode: ClockMode::Holdover, error_us: None, ..right.clone() };
        assert!(clock_detail(&held, 2).starts_with("no majority of the clocks agrees"));
        let off = ClockStatus { error_us: Some(-86_400_000_000), ..right };
        assert_eq!(clock_detail(&off, 2), "cluster time is 86400000 ms ahead of the time that the clocks agree on\n");
    }
}
