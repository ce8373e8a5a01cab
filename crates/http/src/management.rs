//! The read-only monitoring routes of RabbitMQ's management API.

mod error;
mod scope;
mod queue;
mod worker;
mod name_filter;
mod page;
mod queues;
mod overview;
mod health;

use axum::Router;
use axum::middleware::{from_fn_with_state, map_response};
use axum::routing::{any, get};

use self::error::not_supported;
use crate::authentication;
use crate::state::AppState;

pub fn routes(app: &AppState) -> Router<AppState> {
    Router::new()
        .route("/api/queues", get(queues::list_all))
        // Flower requests this path for the virtual host `/`.
        .route("/api/queues/", get(queues::list_all))
        .route("/api/queues/{vhost}", get(queues::list_in_vhost))
        .route("/api/queues/{vhost}/{name}", get(queues::get))
        .route("/api/overview", get(overview::get))
        .route("/api/feature-flags", get(overview::feature_flags))
        .route("/api/vhosts", get(overview::list_vhosts))
        .route("/api/vhosts/{vhost}", get(overview::get_vhost))
        .route("/api/whoami", get(overview::whoami))
        .route("/api/health/checks/alarms", get(health::alarms))
        .route("/api/health/checks/local-alarms", get(health::local_alarms))
        .route("/api/health/checks/virtual-hosts", get(health::virtual_hosts))
        .route("/api/aliveness-test/{vhost}", get(health::aliveness))
        .route_layer(from_fn_with_state(app.clone(), authentication::require))
        .route_layer(map_response(error::convert))
        .method_not_allowed_fallback(not_supported)
        // In RabbitMQ, this path is a separate route and not a virtual host.
        .route("/api/queues/detailed", any(not_supported))
        .route("/api", any(not_supported))
        .route("/api/", any(not_supported))
        .route("/api/{*path}", any(not_supported))
}
