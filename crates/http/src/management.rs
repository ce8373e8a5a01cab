//! The read-only monitoring routes of RabbitMQ's management API.

use axum::Router;

use crate::state::AppState;

pub fn routes(_app: &AppState) -> Router<AppState> {
    Router::new()
}
