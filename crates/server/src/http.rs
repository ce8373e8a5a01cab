//! The HTTP port: metrics and health.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use dwell_consensus::catalog_lease::CatalogLease;
use dwell_consensus::clock::{ClockMode, ClockStatus};
use dwell_consensus::group::Group;
use dwell_consensus::recovery::RecoveryGate;
use dwell_consensus::types::NodeId;
use dwell_transport::{Door, Tcp};
use futures::{FutureExt, StreamExt};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use prometheus::Registry;
use tokio::net::TcpListener;

use crate::following::Following;
use crate::metrics::{QueueTimes, Replica, Scraper};
use crate::namespace::Namespace;
use crate::replicas::{self, Replicas};
use crate::services::Services;
use crate::stop::Stopping;

/// How far behind the commit index a node may be and still be called ready, in log entries.
pub const LAG_MAX: u64 = 1000;

/// Machine time that is further than this from the agreed one is told of, in microseconds.
const CLOCK_ERROR_US_TOLD: i64 = 500_000;

/// Where a node says how far it has come in finding its place in a cluster: see `dwell pod run`.
pub const ENROLMENT_PATH: &str = "/enrolment";
/// What one says that takes part.
pub const ENROLMENT_STARTED: &str = "started\n";

/// How long a client may take to say what it wants, after it has connected or was answered.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Answers those who come through the door, for ever.
pub async fn serve(listener: TcpListener, door: Door, routes: Router) {
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    let service = TowerToHyperService::new(routes);
    let connections = Tcp::behind(door).connections(listener);
    connections
        .for_each(|connection| {
            // Whoever breaks off, or says nothing, has no use for a reason.
            let serving = server.serve_connection(TokioIo::new(connection), service.clone()).map(drop);
            tokio::spawn(serving);
            std::future::ready(())
        })
        .await;
}

/// What the routes tell of.
#[derive(Clone)]
pub struct Node {
    /// The system group.
    pub group: Group,
    /// The node's metrics.
    pub registry: Registry,
    /// Those of each queue's messages.
    pub queue_times: QueueTimes,
    /// The node's catalog lease.
    pub lease: CatalogLease,
    /// Whether the replicas follow their leaders.
    pub following: Following,
    /// The other namespaces that are on this node.
    pub replicas: Replicas,
    /// Closed while the node recovers.
    pub gate: RecoveryGate,
    /// Whether it stops.
    pub stopping: Stopping,
}

/// The routes `/metrics`, `/healthz`, `/readyz` and `/enrolment`.
pub fn router(node: Node) -> Router {
    let scraper = Arc::new(Scraper::default());
    Router::new()
        .route("/metrics", get(move |node| metrics(node, scraper.clone())))
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        // Asked by nodes that look for their place in a cluster: one that serves has found its own.
        .route(ENROLMENT_PATH, get(async || ENROLMENT_STARTED))
        .with_state(node)
}

async fn metrics(State(node): State<Node>, scraper: Arc<Scraper>) -> Response {
    let Node { group, registry, queue_times, replicas, .. } = node;
    let system = Replica { namespace: Namespace::default(), group, registry, queue_times };
    let counted = |replica: &Arc<replicas::Replica>| {
        let Services { namespace, group, hub, .. } = &replica.services;
        let (namespace, group, registry) = (namespace.clone(), group.clone(), replica.registry.clone());
        Replica { namespace, group, registry, queue_times: hub.queue_times() }
    };
    match scraper.render(&system, || replicas.watch().borrow().values().map(counted).collect()).await {
        Ok(text) => ([(CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Alive: Raft runs. A node without a leader is alive; restarting it would not help.
async fn healthz(State(node): State<Node>) -> (StatusCode, String) {
    match node.group.status().failure {
        None => (StatusCode::OK, "ok\n".into()),
        Some(failure) => (StatusCode::SERVICE_UNAVAILABLE, format!("raft has stopped: {failure}\n")),
    }
}

/// Ready for clients: there is a leader, and this node has a vote and has applied about all that it knows to be committed.
/// Not while it recovers, nor from the moment that it is told to stop. Who restarts one node after the other may go on when
/// a node is ready: so one that has no vote yet, which helps no majority, is not.
async fn readyz(State(node): State<Node>) -> (StatusCode, String) {
    let status = node.group.status();
    if let Some(failure) = status.failure {
        return (StatusCode::SERVICE_UNAVAILABLE, format!("raft has stopped: {failure}\n"));
    }
    if node.stopping.has_begun() {
        return (StatusCode::SERVICE_UNAVAILABLE, "stopping\n".into());
    }
    if node.gate.is_recovering() {
        return (StatusCode::SERVICE_UNAVAILABLE, "recovering from damage of this node's files\n".into());
    }
    let faults: Vec<_> = node.replicas.groups().iter().filter_map(|group| node.following.describe(group)).collect();
    if !faults.is_empty() {
        return (StatusCode::SERVICE_UNAVAILABLE, faults.join("\n") + "\n");
    }
    let Some(leader_id) = status.leader_id else {
        let detail = node.group.founding.obstacle().map(|obstacle| format!(": {obstacle}")).unwrap_or_default();
        return (StatusCode::SERVICE_UNAVAILABLE, format!("there is no leader{detail}\n"));
    };
    if !node.group.hears_leader().await {
        let detail = match leader_id == node.group.node_id {
            true => "this node led, and no majority answers it any more\n".to_owned(),
            false => format!("there is no leader: nothing is heard of node {leader_id}, which led\n"),
        };
        return (StatusCode::SERVICE_UNAVAILABLE, detail);
    }
    if !status.members.iter().any(|(node_id, _, votes)| *node_id == node.group.node_id && *votes) {
        return (
            StatusCode::SERVICE_UNAVAILABLE,
            "this node has no vote: it is copying what there is, or was removed\n".into(),
        );
    }
    if let Err(error) = node.lease.holder().try_acquire() {
        return (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"));
    }
    let lag = status.committed_index.max(node.lease.leader_commit()).saturating_sub(status.applied_index);
    if lag > LAG_MAX {
        return (StatusCode::SERVICE_UNAVAILABLE, format!("{lag} log entries are still to be applied\n"));
    }
    let offline = node.replicas.describe_offline();
    let awaited = node.replicas.awaited();
    if awaited > 0 {
        return (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("the replicas of {awaited} namespaces are still to catch up\n{offline}"),
        );
    }
    (StatusCode::OK, format!("ready\n{offline}{}", clock_detail(&node.group.clock.status(), node.group.node_id)))
}

/// What is wrong with the clocks, a line each. It stops no node from serving: machine time goes on.
fn clock_detail(clock: &ClockStatus, own_id: NodeId) -> String {
    let mut detail = String::new();
    if clock.mode == ClockMode::Holdover {
        detail += "no majority of the clocks agrees: machine time goes on by the leader's monotonic clock\n";
    }
    if clock.mode == ClockMode::Agreed
        && let Some(own) = clock.nodes.iter().find(|node| node.node_id == own_id && !node.agrees)
    {
        let offset = apart(own.offset_us);
        detail += &format!("this node's clock is {offset} machine time, and not followed\n");
    }
    if let Some(error_us) = clock.error_us.filter(|error_us| error_us.abs() > CLOCK_ERROR_US_TOLD) {
        detail += &format!("machine time is {} the time that the clocks agree on\n", apart(-error_us));
    }
    detail
}

/// How far one time is ahead of another one, in words.
fn apart(ahead_us: i64) -> String {
    let direction = if ahead_us < 0 { "behind" } else { "ahead of" };
    format!("{} ms {direction}", ahead_us.abs() / 1000)
}

#[cfg(test)]
mod tests {
    use dwell_consensus::clock::NodeClock;

    use super::*;

    #[test]
    fn a_node_says_with_its_readiness_what_is_wrong_with_the_clocks() {
        let own = NodeClock { node_id: 2, offset_us: 0, uncertainty_us: 0, agrees: true };
        let right = ClockStatus {
            machine_us: Some(1),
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
            "this node's clock is 34560000000 ms ahead of machine time, and not followed\n"
        );
        assert_eq!(clock_detail(&own_is_wrong, 1), "", "another's is told of by that one");
        let late = NodeClock { offset_us: -5_000_000, agrees: false, ..own };
        assert_eq!(
            clock_detail(&ClockStatus { nodes: vec![late], ..right.clone() }, 2),
            "this node's clock is 5000 ms behind machine time, and not followed\n"
        );
        let held = ClockStatus { mode: ClockMode::Holdover, error_us: None, ..right.clone() };
        assert!(clock_detail(&held, 2).starts_with("no majority of the clocks agrees"));
        let off = ClockStatus { error_us: Some(-86_400_000_000), ..right };
        assert_eq!(clock_detail(&off, 2), "machine time is 86400000 ms ahead of the time that the clocks agree on\n");
    }
}
