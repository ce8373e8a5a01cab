//! The status of PostgreSQL outboxes.

use dwell_proto::v1;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::common::convert_all;
use crate::caller::Caller;
use crate::extract::Json;
use crate::json::{Timestamp, present};
use crate::problem::Result;
use crate::state::AppState;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(list_outboxes))
}

/// The status of an outbox, as its relay last reported it.
#[derive(Serialize, ToSchema)]
struct Outbox {
    name: String,
    /// The relay's user. Null without authentication.
    user: Option<String>,
    /// The age of the oldest waiting row. Null if the relay is absent, or has not reported since a failover.
    lag_ms: Option<u64>,
    /// The number of rows that the relay has set aside.
    failed_rows: u64,
    /// A time since which no relay has reported. Null unless that has lasted for 30 seconds.
    absent_since: Option<Timestamp>,
    /// A description of the absence or of the relay's problem. Null if the outbox is healthy.
    warning: Option<String>,
}

impl From<v1::Outbox> for Outbox {
    fn from(outbox: v1::Outbox) -> Outbox {
        Outbox {
            name: outbox.name,
            user: present(outbox.user),
            lag_ms: outbox.lag_ms,
            failed_rows: outbox.failed_rows,
            absent_since: outbox.absent_since_ms.map(Timestamp),
            warning: present(outbox.warning),
        }
    }
}

#[derive(Serialize, ToSchema)]
struct OutboxList {
    outboxes: Vec<Outbox>,
}

/// List outboxes
///
/// Returns the user's outboxes, or those of all users if the user may view all queues.
#[utoipa::path(get, path = "/outboxes", tag = "Cluster", responses((status = 200, body = OutboxList)))]
async fn list_outboxes(caller: Caller) -> Result<Json<OutboxList>> {
    Ok(Json(OutboxList { outboxes: convert_all(caller.read(v1::ListOutboxesRequest {}).await?.outboxes) }))
}
