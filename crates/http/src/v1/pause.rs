//! The pause of a restored namespace.

use dwell_proto::v1;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::caller::Caller;
use crate::extract::Json;
use crate::json::Timestamp;
use crate::problem::Result;
use crate::state::AppState;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(get_pause_status)).routes(routes!(resume_namespace))
}

/// The recovery point of a paused namespace, and what is overdue in the queues and schedules that the user may list.
#[derive(Serialize, ToSchema)]
pub struct PauseStatus {
    /// The time before which every confirmed change was restored.
    recovery_point: Timestamp,
    /// The number of messages whose due time has passed, except failed and retained ones.
    messages_due: u64,
    /// The number of messages whose expiry time has passed. They expire when the namespace resumes.
    messages_expiring: u64,
    /// The number of schedules that have missed at least one due time.
    schedules_due: u64,
    /// False if there were too many messages to count them all.
    exact: bool,
}

impl From<v1::PauseStatus> for PauseStatus {
    fn from(status: v1::PauseStatus) -> PauseStatus {
        let v1::PauseStatus { recovery_point_ms, messages_due, messages_expiring, schedules_due, exact } = status;
        let recovery_point = Timestamp(recovery_point_ms);
        PauseStatus { recovery_point, messages_due, messages_expiring, schedules_due, exact }
    }
}

#[derive(Serialize, ToSchema)]
struct NamespacePause {
    /// Null if the namespace is running.
    pause: Option<PauseStatus>,
}

/// Get the pause status of a namespace
///
/// A restored namespace delivers no messages and fires no schedules until it is resumed.
#[utoipa::path(get, path = "/pause", tag = "Cluster", responses((status = 200, body = NamespacePause)))]
async fn get_pause_status(caller: Caller) -> Result<Json<NamespacePause>> {
    Ok(Json(NamespacePause { pause: caller.read(v1::GetPauseStatusRequest {}).await?.pause.map(PauseStatus::from) }))
}

#[derive(Serialize, ToSchema)]
struct NamespaceResumed {
    /// False if the namespace was not paused.
    resumed: bool,
}

/// Resume a restored namespace
///
/// Requires the administrator role. Also succeeds if the namespace is not paused.
#[utoipa::path(post, path = "/resume", tag = "Cluster", responses((status = 200, body = NamespaceResumed)))]
async fn resume_namespace(caller: Caller) -> Result<Json<NamespaceResumed>> {
    Ok(Json(NamespaceResumed { resumed: caller.write_idempotent(v1::ResumeNamespaceRequest {}).await?.resumed }))
}
