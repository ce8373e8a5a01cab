//! The client connections of all nodes.

use std::cmp::Ordering;

use dwell_proto::{metadata, v1};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tonic::Code;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::common::{Paging, convert_all, invalid_page_token};
use crate::caller::Caller;
use crate::extract::{Json, Query};
use crate::json::{ProtoEnum as _, Timestamp, present, proto_enum};
use crate::node_status::NODE_TIMEOUT;
use crate::problem::Result;
use crate::state::AppState;

const PAGE_SIZE_DEFAULT: u32 = 100;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(list_connections))
}

proto_enum! {
    /// The protocol of a client connection.
    ClientProtocol
}

/// An open connection from a client to a node.
#[derive(Serialize, ToSchema)]
pub struct ClientConnection {
    node_id: u64,
    /// The connection's number on its node.
    id: u64,
    protocol: Option<ClientProtocol>,
    /// The IP address and port of the client, or of its proxy.
    address: String,
    /// The name that the client gave itself: its AMQP connection name or product, or its gRPC user agent.
    client_name: Option<String>,
    /// The user who last authenticated on the connection.
    user: Option<String>,
    /// The namespace that the connection last used.
    namespace: Option<String>,
    connected_at: Timestamp,
}

impl From<v1::ClientConnection> for ClientConnection {
    fn from(connection: v1::ClientConnection) -> ClientConnection {
        ClientConnection {
            node_id: connection.node_id,
            id: connection.id,
            protocol: ClientProtocol::from_proto(connection.protocol),
            address: connection.address,
            client_name: present(connection.client_name),
            user: present(connection.user),
            namespace: present(connection.namespace),
            connected_at: Timestamp(connection.connected_at_ms),
        }
    }
}

#[derive(Serialize, ToSchema)]
struct ConnectionPage {
    connections: Vec<ClientConnection>,
    /// The nodes that did not respond, whose connections are missing.
    unreachable_node_ids: Vec<u64>,
    next_page_token: Option<String>,
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
struct ConnectionFilter {
    /// Text that the address, client name, user or namespace must contain.
    contains: String,
}

/// List connections
///
/// Returns the gRPC and AMQP connections of all nodes, ordered by node and then oldest first. Requires the
/// administrator role.
#[utoipa::path(
    get, path = "/connections", tag = "Cluster", params(Paging, ConnectionFilter),
    responses((status = 200, body = ConnectionPage))
)]
async fn list_connections(
    caller: Caller,
    Query(paging): Query<Paging>,
    Query(filter): Query<ConnectionFilter>,
) -> Result<Json<ConnectionPage>> {
    let page_size = present(paging.page_size).unwrap_or(PAGE_SIZE_DEFAULT);
    let (first_node_id, after_id) = parse_token(&paging.page_token).ok_or_else(|| invalid_page_token(()))?;
    let mut members = caller.call(v1::GetClusterStatusRequest {}).await?.members;
    members.sort_by_key(|member| member.node_id);
    // Nodes before the token are asked too, so that every page is authorized and names all unreachable nodes.
    let pages = join_all(members.iter().map(|member| {
        let page_token = match member.node_id.cmp(&first_node_id) {
            Ordering::Less => u64::MAX,
            Ordering::Equal => after_id,
            Ordering::Greater => 0,
        };
        page_of(
            &caller,
            member,
            v1::ListConnectionsRequest { page_size, page_token, contains: filter.contains.clone() },
        )
    }))
    .await;
    let mut found = Vec::<v1::ClientConnection>::new();
    let mut unreachable_node_ids = Vec::new();
    let mut has_more = false;
    for (member, page) in members.iter().zip(pages) {
        match page? {
            Some(page) => {
                found.extend(page.connections);
                has_more |= page.next_page_token != 0 || found.len() > page_size as usize;
                found.truncate(page_size as usize);
            }
            None => unreachable_node_ids.push(member.node_id),
        }
    }
    let next_page_token = found.last().filter(|_| has_more).map(|last| format!("{}-{}", last.node_id, last.id));
    Ok(Json(ConnectionPage { connections: convert_all(found), unreachable_node_ids, next_page_token }))
}

/// Returns the node and the ID of the previous page's last connection.
fn parse_token(token: &str) -> Option<(u64, u64)> {
    if token.is_empty() {
        return Some((0, 0));
    }
    let (node_id, id) = token.split_once('-')?;
    Some((node_id.parse().ok()?, id.parse().ok()?))
}

/// Returns a page of a member's connections, or `None` if the member is unreachable.
async fn page_of(
    caller: &Caller,
    member: &v1::Member,
    request: v1::ListConnectionsRequest,
) -> Result<Option<v1::ListConnectionsResponse>> {
    let Some(relay) = caller.with(metadata::NODE, &member.client_address) else { return Ok(None) };
    match tokio::time::timeout(NODE_TIMEOUT, relay.call(request)).await {
        Ok(Ok(page)) => Ok(Some(page)),
        Ok(Err(status)) if status.code() != Code::Unavailable => Err(status.into()),
        _ => Ok(None),
    }
}
