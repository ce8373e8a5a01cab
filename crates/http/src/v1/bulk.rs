//! Recalling, rescheduling and redriving all messages that match a filter.

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use dwell_api::{MessageStream, Operation};
use dwell_proto::v1;
use futures::stream;
use http::HeaderMap;
use http::header::{ACCEPT, CONTENT_TYPE};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::message::MessageState;
use super::mutations::new_time;
use crate::caller::Caller;
use crate::extract::{Json, Path};
use crate::json::{Duration, Headers, ProtoEnum as _, Timestamp};
use crate::problem::{Problem, Result};
use crate::state::AppState;

const NDJSON: &str = "application/x-ndjson";

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(bulk_recall)).routes(routes!(bulk_reschedule)).routes(routes!(redrive))
}

/// Conditions that a message must all meet.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Filter {
    /// By default, a redrive selects ready messages, a reschedule all but retained and failed ones, and a recall all.
    #[serde(default)]
    pub states: Vec<MessageState>,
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

/// Messages, selected by either `filter` or `all`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Selection {
    filter: Option<Filter>,
    /// Selects every message. An empty filter is rejected, so that it cannot do so by accident.
    #[serde(default)]
    all: bool,
    /// If true, leased messages are included and their leases are revoked.
    #[serde(default)]
    revoke: bool,
    /// If true, the messages are only counted.
    #[serde(default)]
    dry_run: bool,
}

impl Selection {
    fn in_queue(self, queue: String) -> v1::Selection {
        let filter = self.filter.map(|filter| v1::Filter {
            states: filter.states.into_iter().map(MessageState::to_proto).collect(),
            headers: filter.headers.0,
            absent_headers: filter.absent_headers,
            due_from_ms: filter.due_from.map(Timestamp::ms),
            due_before_ms: filter.due_before.map(Timestamp::ms),
            error_group: filter.error_group,
            retrying: filter.retrying,
            ..Default::default()
        });
        v1::Selection { queue, filter, revoke: self.revoke, all: self.all, dry_run: self.dry_run }
    }
}

/// Recall matching messages
///
/// With `all`, this purges the queue. Messages are processed in batches, which are not rolled back after an error or a
/// disconnect. With `Accept: application/x-ndjson`, the response has one line of progress per batch.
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
    let selection = Some(body.in_queue(queue));
    run(&caller, &headers, v1::RecallMatchingRequest { selection }).await
}

/// The fields of a `Selection`, and either `delay` or `due_at`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct BulkReschedule {
    filter: Option<Filter>,
    #[serde(default)]
    all: bool,
    #[serde(default)]
    revoke: bool,
    #[serde(default)]
    dry_run: bool,
    delay: Option<Duration>,
    due_at: Option<Timestamp>,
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
    let BulkReschedule { filter, all, revoke, dry_run, delay, due_at } = body;
    let selection = Some(Selection { filter, all, revoke, dry_run }.in_queue(queue));
    let time = Some(new_time(delay, due_at)?);
    run(&caller, &headers, v1::RescheduleMatchingRequest { selection, time }).await
}

/// The fields of a `Selection` except `revoke`, and an optional destination.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Redrive {
    filter: Option<Filter>,
    #[serde(default)]
    all: bool,
    #[serde(default)]
    dry_run: bool,
    /// By default, each message returns to the queue that last dead-lettered it.
    #[serde(default)]
    to_queue: String,
}

/// Redrive dead letters
///
/// Moves messages out of a dead-letter queue and resets their attempts. Batches and progress work as in a bulk recall.
#[utoipa::path(
    post, path = "/queues/{queue}/bulk/redrive", tag = "Bulk operations", request_body = Redrive,
    responses((status = 200, content((Progress = "application/json"), (Progress = "application/x-ndjson"))))
)]
async fn redrive(
    caller: Caller,
    Path(queue): Path<String>,
    headers: HeaderMap,
    Json(body): Json<Redrive>,
) -> Result<Response> {
    let Redrive { filter, all, dry_run, to_queue } = body;
    let selection = Some(Selection { filter, all, revoke: false, dry_run }.in_queue(queue));
    run(&caller, &headers, v1::RedriveMatchingRequest { selection, to_queue }).await
}

/// The cumulative result of a bulk operation.
#[derive(Default, Serialize, ToSchema)]
struct Progress {
    /// True once all messages have been examined.
    done: bool,
    examined: u64,
    /// The messages that were changed, or would be in a dry run, plus `leased`.
    matched: u64,
    /// The messages that were changed. Always 0 in a dry run.
    mutated: u64,
    /// The changed messages that a consumer may have started to process.
    revoked: u64,
    /// The messages that were skipped because they are leased.
    leased: u64,
    /// The messages that already had the new due time.
    unchanged: u64,
    /// The messages that were not redriven because they are not dead letters.
    without_origin: u64,
    /// The messages that were not redriven because their original queue no longer exists.
    queue_missing: u64,
    /// The messages that were not redriven because the destination is full.
    queue_full: u64,
    /// The messages that are dropped in favor of a newer message with their ID.
    superseded: u64,
    /// The error that ended a streamed operation. One more batch may have been applied than the counts show.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Problem>,
}

impl Progress {
    fn is_final(&self) -> bool {
        self.done || self.error.is_some()
    }

    /// Waits for the result of the next batch.
    async fn advance(self, updates: &mut MessageStream<v1::MutationProgress>) -> Progress {
        match updates.message().await {
            Ok(Some(update)) => Progress {
                done: update.done,
                examined: update.examined,
                matched: update.matched,
                mutated: update.mutated,
                revoked: update.revoked,
                leased: update.leased,
                unchanged: update.unchanged,
                without_origin: update.without_origin,
                queue_missing: update.queue_missing,
                queue_full: update.queue_full,
                superseded: update.superseded,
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
    let mut progress = Progress::default().advance(&mut updates).await;
    let wants_stream = headers.get(ACCEPT).and_then(|it| it.to_str().ok()).is_some_and(|it| it.contains(NDJSON));
    if wants_stream && progress.error.is_none() {
        return Ok(([(CONTENT_TYPE, NDJSON)], lines(progress, updates)).into_response());
    }
    while !progress.is_final() {
        progress = progress.advance(&mut updates).await;
    }
    let Some(mut problem) = progress.error else { return Ok(Json(progress).into_response()) };
    if progress.mutated > 0 {
        problem.detail += &format!("; at least {} messages were changed before this error", progress.mutated);
    }
    Err(problem)
}

/// Returns `first` and all later updates, as one line of JSON each.
fn lines(first: Progress, updates: MessageStream<v1::MutationProgress>) -> Body {
    Body::from_stream(stream::unfold((first, updates, false), |(mut progress, mut updates, is_sent)| async move {
        if is_sent {
            progress = Some(progress).filter(|it| !it.is_final())?.advance(&mut updates).await;
        }
        Some((serde_json::to_string(&progress).map(|line| line + "\n"), (progress, updates, true)))
    }))
}
