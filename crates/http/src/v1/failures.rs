//! A job's attempts across queues, and groups of similar errors.

use dwell_proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::browse::{HistoryEvent, HistoryQuery};
use super::common::convert_all;
use super::message::{LastFailure, MessageState};
use crate::caller::Caller;
use crate::extract::{Json, Path, Query};
use crate::json::{ProtoEnum as _, Timestamp, present, proto_enum};
use crate::problem::{ErrorCode, Problem, Result};
use crate::state::AppState;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(get_job_history)).routes(routes!(list_error_groups))
}

proto_enum! {
    /// The reason that attempts may be missing from a job's history.
    HistoryGap
}

/// The history of a job in all queues that it has been in.
#[derive(Serialize, ToSchema)]
pub struct JobHistory {
    /// The job's stays in queues, oldest first.
    stages: Vec<JobStage>,
    /// True if the job has more than 100 stages, 1,000 events or 1 MiB of stack traces.
    truncated: bool,
}

/// A job's stay in one queue.
#[derive(Serialize, ToSchema)]
struct JobStage {
    /// Null if the queue was deleted, or if the user has no permission on it.
    queue: Option<String>,
    sequence: Option<u64>,
    /// Null if the message is not in the queue.
    state: Option<MessageState>,
    /// The recorded events, oldest first.
    events: Vec<HistoryEvent>,
    gap: Option<HistoryGap>,
    last_failure: Option<LastFailure>,
}

impl From<v1::GetJobHistoryResponse> for JobHistory {
    fn from(history: v1::GetJobHistoryResponse) -> JobHistory {
        let stages = history.stages.into_iter().map(|stage| JobStage {
            sequence: stage.handle.as_ref().map(|handle| handle.sequence),
            queue: stage.handle.map(|handle| handle.queue),
            state: MessageState::from_proto(stage.state),
            events: convert_all(stage.events),
            gap: HistoryGap::from_proto(stage.gap),
            last_failure: stage.last_failure.map(Into::into),
        });
        JobHistory { stages: stages.collect(), truncated: history.truncated }
    }
}

/// Get a job's attempts in all queues
///
/// Follows the message through dead-letter queues, retries and moves, in both directions. An ID selects the newest message
/// that has it.
#[utoipa::path(
    get, path = "/queues/{queue}/job-history", tag = "Messages", params(HistoryQuery),
    responses((status = 200, body = JobHistory))
)]
async fn get_job_history(
    caller: Caller,
    Path(queue): Path<String>,
    Query(query): Query<HistoryQuery>,
) -> Result<Json<JobHistory>> {
    let request = v1::GetJobHistoryRequest { queue, message_id: query.id, sequence: query.sequence };
    Ok(Json(caller.read(request).await?.into()))
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
struct ErrorQuery {
    /// The queue. Defaults to all queues that the user may browse.
    queue: String,
    /// The state of the messages. Can be repeated, and defaults to all states.
    state: Vec<MessageState>,
    /// Groups only messages that wait for another attempt after a failed one.
    retrying: bool,
}

#[derive(Serialize, ToSchema)]
struct ErrorGroups {
    /// At most 1,000 groups, largest first.
    groups: Vec<ErrorGroup>,
    /// The number of failed messages that are in none of `groups`, because there are too many groups.
    ungrouped: u64,
    /// The number of queues that the user may list but not browse.
    queues_skipped: u64,
    /// True if the counts may be too low, because messages changed their state or queue meanwhile.
    may_be_incomplete: bool,
}

/// The messages in one queue that failed in the same queue, for the same reason and with similar errors.
#[derive(Serialize, ToSchema)]
pub struct ErrorGroup {
    /// The value for `error_group` in a filter.
    id: String,
    /// The queue that holds the messages.
    queue: String,
    /// The start of the error, with `*` in place of numbers and IDs.
    pattern: Option<String>,
    messages: u64,
    /// The time of the oldest failure.
    first_at: Timestamp,
    latest: LastFailure,
    /// The message with the newest failure.
    latest_sequence: u64,
}

impl From<v1::ErrorGroup> for ErrorGroup {
    fn from(group: v1::ErrorGroup) -> ErrorGroup {
        let latest = group.latest.unwrap_or_default();
        ErrorGroup {
            id: latest.error_group.clone(),
            queue: group.queue,
            pattern: present(group.pattern),
            messages: group.messages,
            first_at: Timestamp(group.first_at_ms),
            latest: latest.into(),
            latest_sequence: group.latest_sequence,
        }
    }
}

/// Group messages by their last error
///
/// Errors that differ only in numbers or IDs form one group. This reads every selected message, so name the queue and
/// the states if there are many.
#[utoipa::path(
    get, path = "/errors", tag = "Dead letters", params(ErrorQuery),
    responses((status = 200, body = ErrorGroups))
)]
async fn list_error_groups(caller: Caller, Query(query): Query<ErrorQuery>) -> Result<Json<ErrorGroups>> {
    let states = query.state.into_iter().map(MessageState::to_proto).collect();
    let request = v1::ListErrorGroupsRequest { queue: query.queue, states, retrying: query.retrying };
    let mut responses = caller.read(request).await?;
    while let Some(response) = responses.message().await? {
        if let v1::ListErrorGroupsResponse {
            done: true, groups, ungrouped, queues_skipped, may_be_incomplete, ..
        } = response
        {
            return Ok(Json(ErrorGroups { groups: convert_all(groups), ungrouped, queues_skipped, may_be_incomplete }));
        }
    }
    Err(Problem::new(ErrorCode::Unavailable, "the scan was interrupted and can be retried"))
}
