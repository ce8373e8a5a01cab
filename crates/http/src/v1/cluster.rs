//! The health of the cluster and its nodes.

use dwell_proto::v1;
use dwell_proto::v1::clock_status::Mode;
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
    let (mut nodes, mut warnings) = (Vec::new(), Vec::new());
    for (member, report) in own.members.iter().zip(&reports) {
        let is_administrator = caller.account.is_administrator();
        nodes.push(describe_node(&own, member, report.as_ref(), is_administrator));
        warnings.extend(warning(report.as_ref(), is_administrator).map(|it| format!("node {} {it}", member.node_id)));
    }
    let clock = own.clock.unwrap_or_default();
    if clock.mode() == Mode::Holdover {
        warnings.push("no majority of the nodes' clocks agrees on the time".to_owned());
    }
    let voters = || nodes.iter().filter(|node| node.voter);
    let has_majority = 2 * voters().filter(|node| node.reachable).count() > voters().count();
    let leader_id = own.leader_id.filter(|id| has_majority && voters().any(|node| node.id == *id && node.reachable));
    let health = match leader_id {
        Some(_) if warnings.is_empty() => Health::Healthy,
        Some(_) => Health::Degraded,
        None => {
            warnings.insert(0, "there is no leader".to_owned());
            Health::Unavailable
        }
    };
    Ok(Json(Cluster {
        health,
        warnings,
        cluster_id: present(own.cluster_id),
        node_id: own.node_id,
        leader_id,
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

/// Returns a node's most serious problem. The details contain totals, so only administrators see them.
fn warning(report: Option<&Report>, is_administrator: bool) -> Option<String> {
    let Some(report) = report else { return Some("is unreachable".to_owned()) };
    let archive_error = report.archive.as_ref().map(|archive| archive.error.clone()).unwrap_or_default();
    let problems = [
        ("cannot replicate", &report.replication_fault),
        ("has reached a resource limit", &report.exhausted),
        ("cannot update the archive", &archive_error),
    ];
    let (summary, detail) = problems.into_iter().find(|(_, detail)| !detail.is_empty())?;
    Some(if is_administrator { format!("{summary}: {detail}") } else { summary.to_owned() })
}
