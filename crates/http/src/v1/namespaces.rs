//! Namespaces.

use dwell_proto::v1;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::common::{Declared, Paging, convert_all};
use crate::caller::Caller;
use crate::extract::{Json, Path, Query};
use crate::json::present;
use crate::problem::{Problem, Result};
use crate::state::AppState;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(list_namespaces)).routes(routes!(
        get_namespace,
        create_namespace,
        delete_namespace
    ))
}

/// A namespace with its placement, quotas and usage.
#[derive(Serialize, ToSchema)]
pub struct Namespace {
    name: String,
    /// The ID of the namespace's Raft group, which logs and corruption reports use.
    group_id: u64,
    /// The desired number of replicas.
    replicas: u32,
    /// The number of partitions. Absent if the namespace has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    partitions: Option<u32>,
    /// The nodes that host the replicas.
    node_ids: Vec<u64>,
    leader_id: Option<u64>,
    /// Whether a replica is moving to another node.
    moving: bool,
    /// Whether a deletion is waiting for unreachable nodes.
    deleting: bool,
    /// Whether the namespace has been restored and not yet resumed. False if there is no leader.
    paused: bool,
    /// Whether the relay of an outbox is absent or has a problem. False if there is no leader.
    has_unhealthy_outbox: bool,
    zones: Vec<String>,
    quotas: Quotas,
    /// Null if there is no leader, or if the user may not see all queues of the namespace.
    usage: Option<Usage>,
}

/// The limits of a namespace. Null means no limit.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Quotas {
    queues: Option<u64>,
    messages: Option<u64>,
    bytes: Option<u64>,
    /// The number of AMQP connections per node.
    connections: Option<u64>,
}

#[derive(Serialize, ToSchema)]
struct Usage {
    queues: u64,
    messages: u64,
    bytes: u64,
}

impl From<v1::Namespace> for Namespace {
    fn from(namespace: v1::Namespace) -> Namespace {
        let v1::Namespace { name, replicas, node_ids, leader_id, zones, queues, messages, bytes, .. } = namespace;
        let usage = (leader_id.is_some() && !namespace.usage_hidden).then_some(Usage { queues, messages, bytes });
        let limits = namespace.quotas.unwrap_or_default();
        let quotas = Quotas {
            queues: present(limits.queues),
            messages: present(limits.messages),
            bytes: present(limits.bytes),
            connections: present(limits.connections),
        };
        Namespace {
            name,
            group_id: namespace.group_id,
            replicas,
            partitions: present(namespace.partitions),
            node_ids,
            leader_id,
            deleting: namespace.deleting,
            paused: namespace.paused,
            has_unhealthy_outbox: namespace.has_unhealthy_outbox,
            moving: namespace.r#move.is_some(),
            zones,
            quotas,
            usage,
        }
    }
}

#[derive(Serialize, ToSchema)]
struct NamespacePage {
    namespaces: Vec<Namespace>,
    next_page_token: Option<String>,
}

/// List namespaces
///
/// Returns `default` and the namespaces in which the user has a permission, ordered by name.
#[utoipa::path(
    get, path = "/namespaces", tag = "Cluster", params(Paging),
    responses((status = 200, body = NamespacePage))
)]
async fn list_namespaces(
    caller: Caller,
    Query(Paging { page_size, page_token }): Query<Paging>,
) -> Result<Json<NamespacePage>> {
    let page = caller.read(v1::ListNamespacesRequest { page_size, page_token, by_group: false }).await?;
    Ok(Json(NamespacePage { namespaces: convert_all(page.namespaces), next_page_token: present(page.next_page_token) }))
}

/// Get a namespace
#[utoipa::path(get, path = "/namespaces/{namespace}", tag = "Cluster", responses((status = 200, body = Namespace)))]
async fn get_namespace(caller: Caller, Path(name): Path<String>) -> Result<Json<Namespace>> {
    Ok(Json(caller.read(v1::DescribeNamespaceRequest { name }).await?.namespace.unwrap_or_default().into()))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewNamespace {
    /// 1, 3 or 5. Defaults to 3, or to 1 if the cluster has fewer than three nodes.
    #[serde(default)]
    replicas: u32,
    /// The zones in which replicas can be placed. Defaults to all.
    #[serde(default, deserialize_with = "crate::json::list")]
    zones: Vec<String>,
    quotas: Option<Quotas>,
}

/// Create a namespace
///
/// Requires the administrator role. Succeeds without changes if it exists with the same `replicas` and `zones`.
#[utoipa::path(
    put, path = "/namespaces/{namespace}", tag = "Cluster", request_body = NewNamespace,
    responses((status = 201, body = Declared), (status = 200, body = Declared))
)]
async fn create_namespace(
    caller: Caller,
    Path(name): Path<String>,
    Json(body): Json<NewNamespace>,
) -> Result<Declared> {
    let quotas = body.quotas.map(|quotas| v1::Quotas {
        queues: quotas.queues.unwrap_or_default(),
        messages: quotas.messages.unwrap_or_default(),
        bytes: quotas.bytes.unwrap_or_default(),
        connections: quotas.connections.unwrap_or_default(),
    });
    let request =
        v1::CreateNamespaceRequest { name, replicas: body.replicas, zones: body.zones, quotas, partitions: 0 };
    Ok(Declared { created: caller.write_idempotent(request).await?.created, warnings: Vec::new() })
}

/// Delete a namespace and its contents
///
/// Requires the administrator role.
#[utoipa::path(delete, path = "/namespaces/{namespace}", tag = "Cluster", responses((status = 204)))]
async fn delete_namespace(caller: Caller, Path(name): Path<String>) -> Result<StatusCode> {
    match caller.write(v1::DeleteNamespaceRequest { name: name.clone() }).await?.deleted {
        true => Ok(StatusCode::NO_CONTENT),
        false => Err(Problem::not_found(v1::ErrorReason::NamespaceNotFound, "namespace", &name)),
    }
}
