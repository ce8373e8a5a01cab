//! The jobs that have left a queue.

use dwell_proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::browse::{HistoryEvent, HistoryEventKind};
use super::common::convert_all;
use crate::caller::Caller;
use crate::extract::{Json, Path, Query};
use crate::json::{ProtoEnum as _, Timestamp, present};
use crate::problem::Result;
use crate::state::AppState;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(list_finished_jobs))
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
struct FinishedQuery {
    /// The kind of the final event, such as `acknowledged`. Can be repeated, and defaults to all.
    outcome: Vec<HistoryEventKind>,
    /// The maximum number of jobs, at most 1,000. Defaults to 100.
    page_size: u32,
    /// The `next_page_token` of the previous page.
    page_token: String,
}

/// A job that has left its queue. Details are null if the history no longer has the job's earlier events.
#[derive(Serialize, ToSchema)]
pub struct FinishedJob {
    ending: HistoryEvent,
    /// The message ID, if it is known.
    id: Option<String>,
    /// True if the job had an ID that the history no longer has. A lookup by that ID still finds the job.
    id_trimmed: bool,
    /// The number of the last recorded delivery attempt.
    attempts: Option<u32>,
    /// The last error that a consumer reported, even if a later attempt succeeded.
    last_error: Option<String>,
}

impl From<v1::FinishedJob> for FinishedJob {
    fn from(job: v1::FinishedJob) -> FinishedJob {
        FinishedJob {
            ending: job.ending.unwrap_or_default().into(),
            id: present(job.message_id),
            id_trimmed: job.message_id_trimmed,
            attempts: present(job.attempts),
            last_error: present(job.last_error),
        }
    }
}

#[derive(Serialize, ToSchema)]
struct FinishedJobPage {
    /// The jobs, most recently finished first. A page can be short or empty even if more follow.
    jobs: Vec<FinishedJob>,
    next_page_token: Option<String>,
    /// Whether the queue records history.
    enabled: bool,
    /// Whether the queue now records every job. While it does not, most jobs without an ID are left out.
    all_messages: bool,
    /// True if the history reaches back to the creation of the queue.
    complete: bool,
    /// The start of the period that the history covers.
    since: Option<Timestamp>,
}

/// List a queue's finished jobs
///
/// Returns the jobs that have left the queue, as far as its history covers them.
#[utoipa::path(
    get, path = "/queues/{queue}/finished", tag = "Messages", params(FinishedQuery),
    responses((status = 200, body = FinishedJobPage))
)]
async fn list_finished_jobs(
    caller: Caller,
    Path(queue): Path<String>,
    Query(FinishedQuery { outcome, page_size, page_token }): Query<FinishedQuery>,
) -> Result<Json<FinishedJobPage>> {
    let outcomes = outcome.into_iter().map(HistoryEventKind::to_proto).collect();
    let page = caller.read(v1::ListFinishedJobsRequest { queue, outcomes, page_size, page_token }).await?;
    Ok(Json(FinishedJobPage {
        jobs: convert_all(page.jobs),
        next_page_token: present(page.next_page_token),
        enabled: page.enabled,
        all_messages: page.all_messages,
        complete: page.complete,
        since: Timestamp::nonzero(page.since_ms),
    }))
}
