//! The health of the cluster and its nodes.

use dwell_proto::v1;
use dwell_proto::v1::cluster_health::Verdict;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::caller::Caller;
use crate::extract::Json;
use crate::json::{Timestamp, present};
use crate::node_status::{Report, member_reports};
use crate::problem::Result;
use crate::state::AppState;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(get_cluster))
}

/// `degraded` means that there are warnings, and `unavailable` that no leader with a majority is reachable.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Health {
    Healthy,
    Degraded,
    Unavailable,
}

/// The cluster, as seen from the responding node.
#[derive(Serialize, ToSchema)]
struct Cluster {
    health: Health,
    /// The reasons that the cluster is not healthy.
    warnings: Vec<String>,
    cluster_id: Option<String>,
    /// The responding node.
    node_id: u64,
    leader_id: Option<u64>,
    /// The Raft term.
    term: u64,
    /// The current cluster time.
    now: Option<Timestamp>,
    /// The version of the time zone database that schedules use.
    tzdb_version: Option<String>,
    nodes: Vec<Node>,
}

#[derive(Serialize, ToSchema)]
struct Node {
    id: u64,
    /// The address for gRPC clients.
    address: String,
    voter: bool,
    reachable: bool,
    draining: bool,
    version: Option<String>,
    /// The offset of the node's clock from cluster time, in milliseconds.
    clock_offset_ms: Option<f64>,
    /// Null unless the user is an administrator, because it reflects the activity of all queues.
    storage: Option<NodeStorage>,
}

#[derive(Serialize, ToSchema)]
struct NodeStorage {
    /// The index of the last log entry that the node has applied in the `default` namespace.
    applied_index: u64,
    free_bytes: u64,
    log_bytes: u64,
    state_bytes: u64,
}

/// Get the cluster's status
///
/// Asks every node for its status. This works without a leader, and returns 200 whatever the health.
#[utoipa::path(get, path = "/cluster", tag = "Cluster", responses((status = 200, body = Cluster)))]
async fn get_cluster(caller: Caller) -> Result<Json<Cluster>> {
    let own = caller.call(v1::GetClusterStatusRequest {}).await?;
    let reports = member_reports(&caller, &own).await;
    let is_administrator = caller.account.is_administrator();
    let mut assessed = own.health.clone().unwrap_or_default();
    let mut nodes = Vec::new();
    for (member, report) in own.members.iter().zip(&reports) {
        nodes.push(describe_node(&own, member, report.as_ref(), is_administrator));
        if report.is_none() {
            assessed.warn_unreachable(member.node_id);
        }
    }

    let health = match assessed.verdict() {
        Verdict::Healthy => Health::Healthy,
        Verdict::Degraded => Health::Degraded,
        Verdict::Unavailable | Verdict::Unspecified => Health::Unavailable,
    };
    let clock = own.clock.unwrap_or_default();
    Ok(Json(Cluster {
        health,
        warnings: assessed.warnings,
        cluster_id: present(own.cluster_id),
        node_id: own.node_id,
        leader_id: assessed.leader_id,
        term: own.term,
        now: clock.cluster_time_us.map(|at_us| Timestamp(at_us / 1000)),
        tzdb_version: present(own.tzdb_version),
        nodes,
    }))
}

fn describe_node(own: &Report, member: &v1::Member, report: Option<&Report>, is_administrator: bool) -> Node {
    let clock = own.clock.iter().flat_map(|clock| &clock.nodes).find(|clock| clock.node_id == member.node_id);
    let storage = report.filter(|_| is_administrator).and_then(|report| {
        let v1::DiskSpace { free_bytes, log_bytes, state_bytes, .. } = report.disk?;
        Some(NodeStorage { applied_index: report.applied_index, free_bytes, log_bytes, state_bytes })
    });
    Node {
        id: member.node_id,
        address: member.client_address.clone(),
        voter: member.voter,
        reachable: report.is_some(),
        draining: own.draining_node_ids.contains(&member.node_id),
        version: report.map(|report| report.version.clone()),
        clock_offset_ms: clock.map(|clock| clock.offset_us as f64 / 1000.0),
        storage,
    }
}
