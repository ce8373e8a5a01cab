//! Recalling, rescheduling, retrying and moving all messages that match a filter.

use axum::response::{IntoResponse as _, Response};
use dwell_proto::api::{MessageStream, Operation};
use dwell_proto::v1;
use http::HeaderMap;
use serde::{Deserialize, Serialize};
use tonic::Status;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::calendar_timing::CalendarTiming;
use super::message::MessageState;
use super::mutations::new_time;
use super::ndjson::{self, Line};
use crate::caller::Caller;
use crate::extract::{Json, Path};
use crate::json::{Duration, Headers, ProtoEnum as _, Timestamp};
use crate::problem::{Problem, Result};
use crate::state::AppState;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default()
        .routes(routes!(bulk_recall))
        .routes(routes!(bulk_reschedule))
        .routes(routes!(bulk_retry))
        .routes(routes!(bulk_move))
        .routes(routes!(recall_across_queues))
        .routes(routes!(reschedule_across_queues))
        .routes(routes!(retry_across_queues))
        .routes(routes!(move_across_queues))
}

/// Conditions that a message must all meet.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Filter {
    /// By default, all states match, except that a reschedule and a move skip retained and failed messages.
    #[serde(default)]
    pub states: Vec<MessageState>,
    /// The exact message ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The text that the message ID must start with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id_prefix: Option<String>,
    #[serde(default)]
    pub headers: Headers,
    /// The names of the headers that a message must not have.
    #[serde(default, deserialize_with = "crate::json::list")]
    pub absent_headers: Vec<String>,
    /// The earliest due time, inclusive.
    pub due_from: Option<Timestamp>,
    /// The latest due time, exclusive.
    pub due_before: Option<Timestamp>,
    /// The ID of an error group. Without `states`, this selects the group's messages in every state.
    pub error_group: Option<String>,
    /// Selects only messages that wait for another attempt after a failed one.
    #[serde(default)]
    pub retrying: bool,
}

impl From<Filter> for v1::Filter {
    fn from(filter: Filter) -> v1::Filter {
        v1::Filter {
            states: filter.states.into_iter().map(MessageState::to_proto).collect(),
            message_id: filter.id.unwrap_or_default(),
            message_id_prefix: filter.id_prefix.unwrap_or_default(),
            headers: filter.headers.0,
            absent_headers: filter.absent_headers,
            due_from_ms: filter.due_from.map(Timestamp::ms),
            due_before_ms: filter.due_before.map(Timestamp::ms),
            error_group: filter.error_group,
            retrying: filter.retrying,
            ..Default::default()
        }
    }
}

/// The identity of a stored message.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Handle {
    queue: String,
    sequence: u64,
}

/// 1 to 1,000 messages in any queues and states. The path must not name a queue.
#[derive(Deserialize, ToSchema)]
struct Handles(#[serde(deserialize_with = "crate::json::list")] Vec<Handle>);

/// Messages, selected by `filter`, `handles` or `all`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Selection {
    filter: Option<Filter>,
    handles: Option<Handles>,
    /// Selects every message. An empty filter is rejected, so that it cannot do so by accident.
    #[serde(default)]
    all: bool,
    /// If true, leased messages are included and their leases are revoked.
    #[serde(default)]
    revoke: bool,
    /// If true, the messages are only counted.
    #[serde(default)]
    dry_run: bool,
    /// If true, the history of the jobs is also deleted, with their IDs and errors.
    #[serde(default)]
    forget_history: bool,
}

impl Selection {
    /// Converts the selection. `queue` is empty if the path names none.
    fn in_queue(self, queue: String) -> Result<v1::Selection> {
        let Selection { filter, handles, all, revoke, dry_run, forget_history } = self;
        // An empty list must not widen the operation to everything that the filter matches.
        if handles.as_ref().is_some_and(|it| it.0.is_empty()) {
            return Err(Problem::invalid_field("handles", "must not be empty"));
        }
        // Nor must an empty ID, which the broker would take for no condition.
        for (field, text) in filter.iter().flat_map(|it| [("filter.id", &it.id), ("filter.id_prefix", &it.id_prefix)]) {
            if text.as_ref().is_some_and(String::is_empty) {
                return Err(Problem::invalid_field(field, "must not be empty"));
            }
        }
        let all_queues = queue.is_empty() && handles.is_none();
        let handle = |Handle { queue, sequence }| v1::Handle { namespace: String::new(), queue, sequence };
        let handles = handles.into_iter().flat_map(|it| it.0).map(handle).collect();
        Ok(v1::Selection {
            queue,
            filter: filter.map(Into::into),
            revoke,
            all,
            all_queues,
            handles,
            dry_run,
            forget_history,
        })
    }
}

/// Recall matching messages
///
/// With `all`, this purges the queue. Messages are processed in batches, which are not rolled back after an error or a
/// disconnect. With `Accept: application/x-ndjson`, the response has one line of progress per batch.
///
/// Check `skipped` even if the request succeeds.
#[utoipa::path(
    post, path = "/queues/{queue}/bulk/recall", tag = "Bulk operations", request_body = Selection,
    responses((status = 200, content((Progress = "application/json"), (Progress = "application/x-ndjson"))))
)]
async fn bulk_recall(
    caller: Caller,
    Path(queue): Path<String>,
    headers: HeaderMap,
    Json(body): Json<Selection>,
) -> Result<Response> {
    let selection = Some(body.in_queue(queue)?);
    run(&caller, &headers, v1::RecallMatchingRequest { selection }).await
}

/// The fields of a `Selection` except `forget_history`, and the new time: `delay` or `due_at`, a `calendar`, or both.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct BulkReschedule {
    filter: Option<Filter>,
    handles: Option<Handles>,
    #[serde(default)]
    all: bool,
    #[serde(default)]
    revoke: bool,
    #[serde(default)]
    dry_run: bool,
    delay: Option<Duration>,
    due_at: Option<Timestamp>,
    calendar: Option<CalendarTiming>,
}

/// Reschedule matching messages
///
/// Batches and progress work as in a bulk recall.
#[utoipa::path(
    post, path = "/queues/{queue}/bulk/reschedule", tag = "Bulk operations", request_body = BulkReschedule,
    responses((status = 200, content((Progress = "application/json"), (Progress = "application/x-ndjson"))))
)]
async fn bulk_reschedule(
    caller: Caller,
    Path(queue): Path<String>,
    headers: HeaderMap,
    Json(body): Json<BulkReschedule>,
) -> Result<Response> {
    let BulkReschedule { filter, handles, all, revoke, dry_run, delay, due_at, calendar } = body;
    let selection = Some(Selection { filter, handles, all, revoke, dry_run, forget_history: false }.in_queue(queue)?);
    let time = Some(new_time(delay, due_at, calendar)?);
    run(&caller, &headers, v1::RescheduleMatchingRequest { selection, time }).await
}

/// The fields of a `Selection` except `revoke` and `forget_history`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct BulkRetry {
    filter: Option<Filter>,
    handles: Option<Handles>,
    #[serde(default)]
    all: bool,
    #[serde(default)]
    dry_run: bool,
}

/// Retry matching failed jobs
///
/// Runs failed messages and dead letters again, with all their attempts. Other messages do not match. Jobs that cannot
/// be retried stay where they are, and are counted in `skipped`. Batches and progress work as in a bulk recall.
#[utoipa::path(
    post, path = "/queues/{queue}/bulk/retry", tag = "Bulk operations", request_body = BulkRetry,
    responses((status = 200, content((Progress = "application/json"), (Progress = "application/x-ndjson"))))
)]
async fn bulk_retry(
    caller: Caller,
    Path(queue): Path<String>,
    headers: HeaderMap,
    Json(body): Json<BulkRetry>,
) -> Result<Response> {
    let BulkRetry { filter, handles, all, dry_run } = body;
    let selection =
        Some(Selection { filter, handles, all, revoke: false, dry_run, forget_history: false }.in_queue(queue)?);
    run(&caller, &headers, v1::RetryMatchingRequest { selection }).await
}

/// The fields of a `Selection` except `revoke` and `forget_history`, and a destination.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct BulkMove {
    filter: Option<Filter>,
    handles: Option<Handles>,
    #[serde(default)]
    all: bool,
    #[serde(default)]
    dry_run: bool,
    /// The destination queue, which must differ from the source.
    to_queue: String,
}

/// Move matching messages
///
/// Moves messages to another queue, where they keep their due time and get all their attempts. Messages that cannot be
/// moved stay where they are, and are counted in `skipped`. Batches and progress work as in a bulk recall.
#[utoipa::path(
    post, path = "/queues/{queue}/bulk/move", tag = "Bulk operations", request_body = BulkMove,
    responses((status = 200, content((Progress = "application/json"), (Progress = "application/x-ndjson"))))
)]
async fn bulk_move(
    caller: Caller,
    Path(queue): Path<String>,
    headers: HeaderMap,
    Json(body): Json<BulkMove>,
) -> Result<Response> {
    let BulkMove { filter, handles, all, dry_run, to_queue } = body;
    let selection =
        Some(Selection { filter, handles, all, revoke: false, dry_run, forget_history: false }.in_queue(queue)?);
    run(&caller, &headers, v1::MoveMatchingRequest { selection, to_queue }).await
}

/// Recall messages across queues
///
/// Recalls the `handles`, or else the matches of `filter` in all queues. Check `not_found` and `queues_denied`.
#[utoipa::path(
    post, path = "/bulk/recall", tag = "Bulk operations", request_body = Selection,
    responses((status = 200, content((Progress = "application/json"), (Progress = "application/x-ndjson"))))
)]
async fn recall_across_queues(caller: Caller, headers: HeaderMap, body: Json<Selection>) -> Result<Response> {
    bulk_recall(caller, Path(String::new()), headers, body).await
}

/// Reschedule messages across queues
///
/// Messages are selected as in a recall across queues.
#[utoipa::path(
    post, path = "/bulk/reschedule", tag = "Bulk operations", request_body = BulkReschedule,
    responses((status = 200, content((Progress = "application/json"), (Progress = "application/x-ndjson"))))
)]
async fn reschedule_across_queues(caller: Caller, headers: HeaderMap, body: Json<BulkReschedule>) -> Result<Response> {
    bulk_reschedule(caller, Path(String::new()), headers, body).await
}

/// Retry failed jobs across queues
///
/// Jobs are selected as in a recall across queues.
#[utoipa::path(
    post, path = "/bulk/retry", tag = "Bulk operations", request_body = BulkRetry,
    responses((status = 200, content((Progress = "application/json"), (Progress = "application/x-ndjson"))))
)]
async fn retry_across_queues(caller: Caller, headers: HeaderMap, body: Json<BulkRetry>) -> Result<Response> {
    bulk_retry(caller, Path(String::new()), headers, body).await
}

/// Move messages from several queues
///
/// Moves the `handles`, which are required. Check `not_found`.
#[utoipa::path(
    post, path = "/bulk/move", tag = "Bulk operations", request_body = BulkMove,
    responses((status = 200, content((Progress = "application/json"), (Progress = "application/x-ndjson"))))
)]
async fn move_across_queues(caller: Caller, headers: HeaderMap, body: Json<BulkMove>) -> Result<Response> {
    if body.0.handles.is_none() {
        return Err(Problem::invalid_field("handles", "is required unless the path names a queue"));
    }
    bulk_move(caller, Path(String::new()), headers, body).await
}

/// The cumulative result of a bulk operation. Only the last line of a stream has the final counts.
#[derive(Default, Serialize, ToSchema)]
struct Progress {
    /// True once all messages have been examined. The operation has reached every match only if `skipped` is also 0 and
    /// `may_be_incomplete` is false.
    done: bool,
    examined: u64,
    /// The messages that were changed, or would be in a dry run, plus `skipped`.
    matched: u64,
    /// The messages that were changed. Always 0 in a dry run.
    mutated: u64,
    /// The changed messages that a consumer may have started to process.
    revoked: u64,
    /// The recalled messages that a handler had received, and that waited for another attempt.
    retries_cancelled: u64,
    /// The recalled messages that were failed jobs.
    failed_removed: u64,
    /// The messages that already had the new due time.
    unchanged: u64,
    /// The matching messages to which the operation was not applied. This is the sum of `leased`, `held`, `failed`,
    /// `expired`, `queue_missing`, `queue_full` and `superseded`.
    skipped: u64,
    /// The messages that were skipped because they are leased.
    leased: u64,
    /// The messages that were skipped because a delayed exchange holds them.
    held: u64,
    /// Up to 20 holding queues of those messages. Repeat the request there to affect all their destinations.
    holding_queues: Vec<String>,
    /// The failed or retained messages that a reschedule skipped. Only a retry revives them.
    failed: u64,
    /// The messages that were not retried or moved because their deadline has passed.
    expired: u64,
    /// The dead letters that were not retried because their original queue no longer exists.
    queue_missing: u64,
    /// The messages that were not retried or moved because the destination is full.
    queue_full: u64,
    /// The messages whose place a newer message with their ID takes. A retry or a move leaves them where they are, and a
    /// reschedule ends those that are not held.
    superseded: u64,
    /// The `handles` whose messages have left their queue or do not match the filter, or are not failed jobs in a retry.
    not_found: u64,
    /// The non-empty queues that were skipped because the user may not recall from them, or not browse them if
    /// the filter requires that.
    queues_denied: u64,
    /// True if matches may have been missed, because messages moved between queues or were replaced meanwhile.
    may_be_incomplete: bool,
    /// The due time that `calendar` resulted in.
    #[serde(skip_serializing_if = "Option::is_none")]
    due_at: Option<Timestamp>,
    /// The error that ended a streamed operation. One more batch may have been applied than the counts show.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Problem>,
}

impl Line<v1::MutationProgress> for Progress {
    fn is_final(&self) -> bool {
        self.done || self.error.is_some()
    }

    fn advance(self, update: Result<Option<v1::MutationProgress>, Status>) -> Progress {
        match update {
            Ok(Some(update)) => Progress {
                done: update.done,
                examined: update.examined,
                matched: update.matched,
                mutated: update.mutated,
                revoked: update.revoked,
                retries_cancelled: update.retries_cancelled,
                failed_removed: update.failed_removed,
                unchanged: update.unchanged,
                skipped: update.skipped,
                leased: update.leased,
                held: update.held,
                holding_queues: update.holding_queues,
                failed: update.failed,
                expired: update.expired,
                queue_missing: update.queue_missing,
                queue_full: update.queue_full,
                superseded: update.superseded,
                not_found: update.not_found,
                queues_denied: update.queues_denied,
                may_be_incomplete: update.may_be_incomplete,
                due_at: Timestamp::nonzero(update.due_at_ms),
                error: None,
            },
            Ok(None) => Progress { error: Some(Problem::outcome_unknown("the operation was interrupted")), ..self },
            Err(status) => Progress { error: Some(Problem::of_write(status)), ..self },
        }
    }
}

async fn run<O>(caller: &Caller, headers: &HeaderMap, request: O) -> Result<Response>
where
    O: Operation<Response = MessageStream<v1::MutationProgress>>,
{
    let mut updates = caller.write(request).await?;
    // The first batch decides the status code, so that a missing queue results in 404 even for a stream.
    let mut progress = Progress::default().advance(updates.message().await);
    if ndjson::is_requested(headers) && progress.error.is_none() {
        return Ok(ndjson::respond(progress, updates));
    }
    while !progress.is_final() {
        progress = progress.advance(updates.message().await);
    }
    let Some(mut problem) = progress.error else { return Ok(Json(progress).into_response()) };
    if progress.mutated > 0 {
        problem.detail += &format!("; at least {} messages were changed before this error", progress.mutated);
    }
    Err(problem)
}
