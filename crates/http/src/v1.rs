//! The routes of `/api/v1`. The doc comments on handlers and on their types become the OpenAPI document.

mod openapi;
mod common;
mod idempotency;
mod message;
mod calendar_timing;
mod new_message;
mod publish;
mod leases;
mod browse;
mod mutations;
mod ndjson;
mod bulk;
mod queue_settings;
mod queue_health;
mod queues;
mod search;
mod dead_letters;
mod failures;
mod finished_jobs;
mod timeline;
mod exchanges;
mod protocol_data;
mod schedule_definition;
mod schedules;
mod calendar_definition;
mod calendars;
mod permissions;
mod pause;
mod outboxes;
mod namespaces;
mod cluster;
mod connections;
mod sso;
mod session;
pub mod resources;

use std::sync::LazyLock;

use axum::Router;
use axum::extract::{FromRequest as _, MatchedPath, Request};
use axum::middleware::{from_extractor, from_fn_with_state, map_request};
use axum::routing::{any, get};
use http::header::CONTENT_TYPE;
use http::{Method, Uri};
use http_body::Body as _;
use utoipa_axum::router::OpenApiRouter;

use self::openapi::{BASE_PATH, Document};
use crate::authentication;
use crate::caller::Caller;
use crate::extract::{Json, Query, parse_query};
use crate::problem::{ErrorCode, Problem, Result};
use crate::state::AppState;

static DOCUMENT: LazyLock<Document> = LazyLock::new(|| {
    Document::new(namespaced().into_openapi(), cluster_wide().merge(session::login_route()).into_openapi())
});

/// Returns the routes that take the `namespace` query parameter.
fn namespaced() -> OpenApiRouter<AppState> {
    OpenApiRouter::default()
        .merge(publish::routes())
        .merge(leases::routes())
        .merge(browse::routes())
        .merge(mutations::routes())
        .merge(bulk::routes())
        .merge(search::routes())
        .merge(queues::routes())
        .merge(queue_health::routes())
        .merge(dead_letters::routes())
        .merge(failures::routes())
        .merge(finished_jobs::routes())
        .merge(timeline::routes())
        .merge(exchanges::routes())
        .merge(schedules::routes())
        .merge(calendars::routes())
        .merge(permissions::routes())
        .merge(pause::routes())
        .merge(outboxes::routes())
}

fn cluster_wide() -> OpenApiRouter<AppState> {
    namespaces::routes().merge(cluster::routes()).merge(connections::routes()).merge(session::routes())
}

pub fn routes(app: &AppState) -> Router<AppState> {
    let routes = Router::from(namespaced().merge(cluster_wide()))
        .route_layer(map_request(apply_query))
        .route_layer(map_request(reject_mistakes))
        .route_layer(from_fn_with_state(app.clone(), authentication::require))
        .merge(Router::from(session::login_route()).route_layer(from_extractor::<Query<NoFields>>()))
        .route("/openapi.json", get(async || ([(CONTENT_TYPE, "application/json")], DOCUMENT.text())))
        .route("/", any(not_found))
        .route("/{*path}", any(not_found))
        .method_not_allowed_fallback(method_not_allowed);
    // A nested router does not match its prefix with a trailing slash.
    Router::new().nest(BASE_PATH, routes).route(&format!("{BASE_PATH}/"), any(|| not_found(Uri::from_static("/"))))
}

/// Selects the namespace, and rejects unknown query parameters. Ignoring a misspelled `namespace` or `if_empty` could
/// delete the wrong messages.
async fn apply_query(route: MatchedPath, caller: Caller, mut request: Request) -> Result<Request> {
    let mut namespace = None;
    for (name, value) in parse_query::<Vec<(String, String)>>(request.uri())? {
        let known = DOCUMENT.query_parameters(request.method(), route.as_str());
        if !known.contains(&name) {
            return Err(Problem::unknown_field(&name, "query parameter", known));
        }
        if name == "namespace" && namespace.replace(value).is_some() {
            return Err(Problem::invalid_field("namespace", "must not be repeated"));
        }
    }
    if let Some(namespace) = namespace {
        request.extensions_mut().insert(caller.in_namespace(&namespace)?);
    }
    Ok(request)
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct NoFields {}

/// Rejects requests that would otherwise succeed with an unintended effect.
async fn reject_mistakes(route: MatchedPath, request: Request) -> Result<Request> {
    // To the broker, an empty name means the default exchange or all exchanges.
    if request.uri().path().contains("//") {
        return Err(Problem::invalid("a name in the path is empty"));
    }
    if request.method() == Method::DELETE && !request.body().is_end_stream() {
        return Err(Problem::invalid("a DELETE request must not have a body; put its options in the query string"));
    }
    if request.body().is_end_stream() || DOCUMENT.takes_body(request.method(), route.as_str()) {
        return Ok(request);
    }
    let (head, body) = request.into_parts();
    Json::<NoFields>::from_request(Request::from_parts(head.clone(), body), &()).await?;
    Ok(Request::from_parts(head, axum::body::Body::empty()))
}

async fn not_found(uri: Uri) -> Problem {
    let detail = format!("there is no route {BASE_PATH}{}; {BASE_PATH}/openapi.json lists all routes", uri.path());
    Problem::new(ErrorCode::NotFound, detail)
}

async fn method_not_allowed(method: Method) -> Problem {
    Problem::new(ErrorCode::MethodNotAllowed, format!("this route does not support {method}; see the `Allow` header"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_openapi_reference_is_up_to_date() {
        dwell_test_support::docs::assert_generated("reference/openapi.json", super::DOCUMENT.text());
    }
}
