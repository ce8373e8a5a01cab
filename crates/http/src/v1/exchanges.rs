//! Exchanges and bindings.

use dwell_proto::enums::ApiEnum as _;
use dwell_proto::v1;
use dwell_proto::v1::binding::Destination;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::common::{Declared, Paging, convert_all, invalid_page_token};
use crate::caller::Caller;
use crate::extract::{Json, Path, Query};
use crate::json::{Headers, ProtoEnum as _, Timestamp, present, proto_enum};
use crate::problem::{Problem, Result};
use crate::state::AppState;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default()
        .routes(routes!(list_exchanges))
        .routes(routes!(get_exchange, declare_exchange, delete_exchange))
        .routes(routes!(list_bindings, bind))
        .routes(routes!(unbind))
        .routes(routes!(list_queue_bindings))
}

proto_enum! {
    /// The routing algorithm of an exchange.
    ExchangeKind
}

#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ExchangeSettings {
    /// Defaults to `direct`.
    kind: Option<ExchangeKind>,
    /// The exchange that receives the messages that this one cannot route.
    alternate: Option<String>,
    /// If true, the exchange is deleted with its last binding.
    #[serde(default)]
    auto_delete: bool,
    /// If true, clients cannot publish to the exchange directly.
    #[serde(default)]
    internal: bool,
    /// If true, delayed messages are routed when they are due, as by RabbitMQ's delayed exchange.
    #[serde(default)]
    routes_when_due: bool,
    /// The header that a consistent-hash exchange hashes instead of the routing key.
    hash_header: Option<String>,
}

/// An exchange with its settings.
#[derive(Serialize, ToSchema)]
pub struct Exchange {
    name: String,
    settings: ExchangeSettings,
    /// The policy that applies to the exchange.
    policy: Option<String>,
    /// Configuration problems that can cause messages to be lost.
    warnings: Vec<String>,
    owner: Option<String>,
    created_at: Timestamp,
}

impl From<v1::Exchange> for Exchange {
    fn from(exchange: v1::Exchange) -> Exchange {
        let settings = ExchangeSettings {
            kind: ExchangeKind::from_proto(exchange.kind),
            alternate: present(exchange.alternate),
            auto_delete: exchange.auto_delete,
            internal: exchange.internal,
            routes_when_due: exchange.routes_when_due,
            hash_header: present(exchange.hash_header),
        };
        let owner = present(exchange.owner);
        let created_at = Timestamp(exchange.created_at_ms);
        Exchange {
            name: exchange.name,
            settings,
            policy: present(exchange.policy),
            warnings: exchange.warnings,
            owner,
            created_at,
        }
    }
}

#[derive(Serialize, ToSchema)]
struct ExchangePage {
    exchanges: Vec<Exchange>,
    next_page_token: Option<String>,
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
struct ExchangeSearch {
    /// The text with which the name must start.
    prefix: String,
}

/// List exchanges
///
/// Returns the exchanges on which the user has a permission, ordered by name.
#[utoipa::path(
    get, path = "/exchanges", tag = "Exchanges", params(ExchangeSearch, Paging),
    responses((status = 200, body = ExchangePage))
)]
async fn list_exchanges(
    caller: Caller,
    Query(ExchangeSearch { prefix }): Query<ExchangeSearch>,
    Query(Paging { page_size, page_token }): Query<Paging>,
) -> Result<Json<ExchangePage>> {
    let page = caller.read(v1::ListExchangesRequest { prefix, page_size, page_token, exact: false }).await?;
    Ok(Json(ExchangePage { exchanges: convert_all(page.exchanges), next_page_token: present(page.next_page_token) }))
}

/// Get an exchange
#[utoipa::path(get, path = "/exchanges/{exchange}", tag = "Exchanges", responses((status = 200, body = Exchange)))]
async fn get_exchange(caller: Caller, Path(name): Path<String>) -> Result<Json<Exchange>> {
    let request = v1::ListExchangesRequest { prefix: name.clone(), exact: true, ..Default::default() };
    let found = caller.read(request).await?.exchanges.pop().map(|exchange| Json(exchange.into()));
    found.ok_or_else(|| Problem::not_found(v1::ErrorReason::ExchangeNotFound, "exchange", &name))
}

/// Create an exchange
///
/// Succeeds without changes if the exchange exists with the same `kind` and `alternate`.
#[utoipa::path(
    put, path = "/exchanges/{exchange}", tag = "Exchanges", request_body = ExchangeSettings,
    responses((status = 201, body = Declared), (status = 200, body = Declared))
)]
async fn declare_exchange(
    caller: Caller,
    Path(exchange): Path<String>,
    Json(body): Json<ExchangeSettings>,
) -> Result<Declared> {
    let request = v1::DeclareExchangeRequest {
        exchange,
        kind: body.kind.unwrap_or(ExchangeKind::Direct).to_proto(),
        alternate: body.alternate.unwrap_or_default(),
        auto_delete: body.auto_delete,
        internal: body.internal,
        routes_when_due: body.routes_when_due,
        hash_header: body.hash_header.unwrap_or_default(),
        ..Default::default()
    };
    let v1::DeclareExchangeResponse { created, warnings } = caller.write_idempotent(request).await?;
    Ok(Declared { created, warnings })
}

/// Delete an exchange and its bindings
#[utoipa::path(delete, path = "/exchanges/{exchange}", tag = "Exchanges", responses((status = 204)))]
async fn delete_exchange(caller: Caller, Path(exchange): Path<String>) -> Result<StatusCode> {
    caller.write(v1::DeleteExchangeRequest { exchange, ..Default::default() }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// A rule that routes messages to either `queue` or `to_exchange`.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Binding {
    queue: Option<String>,
    to_exchange: Option<String>,
    /// The key to match, the pattern for a topic exchange, or the weight for a consistent-hash exchange.
    #[serde(default)]
    routing_key: String,
    /// The headers to match, for a headers exchange.
    #[serde(default)]
    headers: Headers,
    /// The type that each of `headers` must have, such as `integer`. Other headers are compared as text. AMQP clients
    /// set types, and removing their bindings requires the same ones.
    #[serde(default)]
    header_types: Headers,
    /// If true, one matching header is enough.
    #[serde(default)]
    match_any: bool,
}

impl Binding {
    fn with_source(self, exchange: String) -> Result<v1::Binding> {
        let Binding { queue, to_exchange, routing_key, headers: Headers(headers), header_types, match_any } = self;
        let destination = queue.map(Destination::Queue).xor(to_exchange.map(Destination::ToExchange));
        if destination.is_none() {
            return Err(Problem::invalid("set either `queue` or `to_exchange`"));
        }
        let header_types = header_types.0.into_iter().map(parse_header_type).collect::<Result<_>>()?;
        Ok(v1::Binding { exchange, destination, routing_key, headers, header_types, match_any, ..Default::default() })
    }
}

fn parse_header_type((header, name): (String, String)) -> Result<(String, i32)> {
    let Some(kind) = v1::HeaderType::from_public_name(&name) else {
        let problem = format!("must contain only {}", v1::HeaderType::public_names());
        return Err(Problem::invalid_field("header_types", problem));
    };
    Ok((header, kind.into()))
}

fn format_header_type((header, number): (String, i32)) -> Option<(String, String)> {
    Some((header, v1::HeaderType::try_from(number).ok()?.public_name()?.to_owned()))
}

impl From<v1::Binding> for Binding {
    fn from(v1::Binding { destination, routing_key, headers, header_types, match_any, .. }: v1::Binding) -> Binding {
        let (queue, to_exchange) = match destination {
            Some(Destination::Queue(name)) => (Some(name), None),
            Some(Destination::ToExchange(name)) => (None, Some(name)),
            None => (None, None),
        };
        let header_types = Headers(header_types.into_iter().filter_map(format_header_type).collect());
        Binding { queue, to_exchange, routing_key, headers: Headers(headers), header_types, match_any }
    }
}

#[derive(Serialize, ToSchema)]
struct BindingPage {
    bindings: Vec<Binding>,
    next_page_token: Option<String>,
}

/// List an exchange's bindings
#[utoipa::path(
    get, path = "/exchanges/{exchange}/bindings", tag = "Exchanges", params(Paging),
    responses((status = 200, body = BindingPage))
)]
async fn list_bindings(
    caller: Caller,
    Path(exchange): Path<String>,
    Query(paging): Query<Paging>,
) -> Result<Json<BindingPage>> {
    let page = caller.read(v1::ListBindingsRequest { exchange, ..page_request(paging)? }).await?;
    Ok(Json(BindingPage { next_page_token: next_token(&page), bindings: convert_all(page.bindings) }))
}

fn page_request(Paging { page_size, page_token }: Paging) -> Result<v1::ListBindingsRequest> {
    let page_token = present(page_token).map_or(Ok(0), |token| token.parse()).map_err(invalid_page_token)?;
    Ok(v1::ListBindingsRequest { page_size, page_token, ..Default::default() })
}

fn next_token(page: &v1::ListBindingsResponse) -> Option<String> {
    present(page.next_page_token).map(|token| token.to_string())
}

/// A rule that routes messages from `exchange` to a queue. The other fields are those of `Binding`.
#[derive(Serialize, ToSchema)]
struct QueueBinding {
    exchange: String,
    routing_key: String,
    headers: Headers,
    match_any: bool,
}

impl From<v1::Binding> for QueueBinding {
    fn from(v1::Binding { exchange, routing_key, headers, match_any, .. }: v1::Binding) -> QueueBinding {
        QueueBinding { exchange, routing_key, headers: Headers(headers), match_any }
    }
}

#[derive(Serialize, ToSchema)]
struct QueueBindingPage {
    bindings: Vec<QueueBinding>,
    next_page_token: Option<String>,
}

/// List the bindings to a queue
///
/// Returns the bindings from the exchanges on which the user has a permission, in creation order.
#[utoipa::path(
    get, path = "/queues/{queue}/bindings", tag = "Exchanges", params(Paging),
    responses((status = 200, body = QueueBindingPage))
)]
async fn list_queue_bindings(
    caller: Caller,
    Path(queue): Path<String>,
    Query(paging): Query<Paging>,
) -> Result<Json<QueueBindingPage>> {
    let page = caller.read(v1::ListBindingsRequest { queue, ..page_request(paging)? }).await?;
    Ok(Json(QueueBindingPage { next_page_token: next_token(&page), bindings: convert_all(page.bindings) }))
}

/// Add a binding
#[utoipa::path(
    post, path = "/exchanges/{exchange}/bindings", tag = "Exchanges", request_body = Binding,
    responses((status = 201, body = Declared), (status = 200, body = Declared))
)]
async fn bind(caller: Caller, Path(exchange): Path<String>, Json(body): Json<Binding>) -> Result<Declared> {
    let request = v1::BindRequest { binding: Some(body.with_source(exchange)?) };
    let v1::BindResponse { created, warnings } = caller.write_idempotent(request).await?;
    Ok(Declared { created, warnings })
}

#[derive(Serialize, ToSchema)]
struct Unbound {
    existed: bool,
}

/// Remove a binding
#[utoipa::path(
    post, path = "/exchanges/{exchange}/unbind", tag = "Exchanges", request_body = Binding,
    responses((status = 200, body = Unbound))
)]
async fn unbind(caller: Caller, Path(exchange): Path<String>, Json(body): Json<Binding>) -> Result<Json<Unbound>> {
    let request = v1::UnbindRequest { binding: Some(body.with_source(exchange)?) };
    Ok(Json(Unbound { existed: caller.write(request).await?.existed }))
}
