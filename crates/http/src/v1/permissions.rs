//! The caller's own permissions.

use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::backend::Permissions;
use crate::caller::Caller;
use crate::extract::{Json, Query};
use crate::state::AppState;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(get_permissions))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct Subject {
    /// The name of a queue, exchange, schedule or calendar, which need not exist. Without it, a permission on any name
    /// counts.
    name: Option<String>,
}

/// Get the user's permissions
///
/// Tells a user interface which actions to offer. Everything is permitted if authentication is disabled.
#[utoipa::path(
    get, path = "/permissions", tag = "Sessions", params(Subject),
    responses((status = 200, body = Permissions))
)]
async fn get_permissions(caller: Caller, Query(Subject { name }): Query<Subject>) -> Json<Permissions> {
    Json(caller.account.permissions(caller.namespace(), name.as_deref()))
}
