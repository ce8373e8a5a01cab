//! Recalling, rescheduling, retrying and expiring messages by ID or sequence number.

use dwell_proto::v1;
use dwell_proto::v1::new_time::Visible;
use dwell_proto::v1::target::By;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::calendar_timing::CalendarTiming;
use super::idempotency::IdempotencyKey;
use crate::caller::Caller;
use crate::extract::{Json, Path};
use crate::json::{Duration, ProtoEnum as _, Timestamp, present, proto_enum};
use crate::problem::{Problem, Result};
use crate::state::AppState;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default()
        .routes(routes!(recall))
        .routes(routes!(reschedule))
        .routes(routes!(retry))
        .routes(routes!(expire))
}

/// Messages, selected by either `id` or `sequences`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Target {
    /// The message ID. One request affects at most 1,000 messages.
    id: Option<String>,
    #[schema(min_items = 1, max_items = 1000)]
    sequences: Option<Vec<u64>>,
    /// If true, leased messages are included and their leases are revoked.
    #[serde(default)]
    revoke: bool,
    /// The last sequence number in the previous response, if it had `has_more`.
    #[serde(default)]
    after: u64,
    /// If true, a recall also deletes the history of the jobs, with their IDs and errors, even if they have finished.
    #[serde(default)]
    forget_history: bool,
}

impl Target {
    fn in_queue(self, queue: String) -> Result<v1::Target> {
        let by = match (self.id, self.sequences) {
            (Some(id), None) => By::MessageId(id),
            (None, Some(sequences)) => By::Sequences(v1::Sequences { sequences }),
            _ => return Err(Problem::invalid("set either `id` or `sequences`")),
        };
        Ok(v1::Target {
            queue,
            by: Some(by),
            revoke: self.revoke,
            after: self.after,
            forget_history: self.forget_history,
        })
    }
}

/// The fields of a `Target` except `forget_history`, and the new time: `delay` or `due_at`, a `calendar`, or both.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Reschedule {
    id: Option<String>,
    #[schema(min_items = 1, max_items = 1000)]
    sequences: Option<Vec<u64>>,
    #[serde(default)]
    revoke: bool,
    #[serde(default)]
    after: u64,
    /// The time from now until the messages are due. `0s` makes them ready immediately.
    delay: Option<Duration>,
    due_at: Option<Timestamp>,
    calendar: Option<CalendarTiming>,
}

pub fn new_time(
    delay: Option<Duration>,
    due_at: Option<Timestamp>,
    calendar: Option<CalendarTiming>,
) -> Result<v1::NewTime> {
    let visible = match (delay, due_at) {
        (Some(delay), None) => Some(Visible::DelayMs(delay.ms())),
        (None, Some(due_at)) => Some(Visible::DueAtMs(due_at.ms())),
        (None, None) if calendar.is_some() => None,
        (None, None) => return Err(Problem::invalid("set `delay`, `due_at` or `calendar`")),
        (Some(_), Some(_)) => return Err(Problem::invalid("set either `delay` or `due_at`, not both")),
    };
    Ok(v1::NewTime { visible, calendar: calendar.map(Into::into) })
}

proto_enum! {
    /// The outcome for one message. `done` means success, and for a recall also that no handler ever received the job.
    /// `revoked` means success although a consumer may have started to process the message. A recall has also removed
    /// the message with `retry_cancelled` or `failed`, after a handler received it. Otherwise, the value tells why the
    /// message was not changed.
    MutationOutcome
}

#[derive(Serialize, ToSchema)]
struct Mutated {
    /// One result per message. If no message has the ID, there is one result without a sequence number.
    results: Vec<MutationResult>,
    /// Whether more messages have the ID. Continue with `after`.
    has_more: bool,
    /// True if this is the stored response to an earlier request with the same idempotency key.
    duplicate: bool,
    /// The due time that `calendar` resulted in.
    #[serde(skip_serializing_if = "Option::is_none")]
    due_at: Option<Timestamp>,
}

#[derive(Serialize, ToSchema)]
struct MutationResult {
    sequence: Option<u64>,
    outcome: Option<MutationOutcome>,
    /// With the outcome `held`, the queue in which to repeat the request. There, it affects all destinations.
    #[serde(skip_serializing_if = "Option::is_none")]
    holding_queue: Option<String>,
}

fn mutated(response: v1::MutationResponse) -> Json<Mutated> {
    let results = response.mutated.into_iter().map(|result| MutationResult {
        sequence: result.handle.map(|handle| handle.sequence),
        outcome: MutationOutcome::from_proto(result.outcome),
        holding_queue: present(result.holding_queue),
    });
    Json(Mutated {
        results: results.collect(),
        has_more: response.has_more,
        duplicate: response.duplicate,
        due_at: Timestamp::nonzero(response.due_at_ms),
    })
}

/// Recall messages
///
/// Removes messages so that they are never delivered. Check each `outcome` even if the request succeeds.
#[utoipa::path(
    post, path = "/queues/{queue}/recall", tag = "Messages", params(IdempotencyKey), request_body = Target,
    responses((status = 200, body = Mutated))
)]
async fn recall(
    caller: Caller,
    Path(queue): Path<String>,
    key: IdempotencyKey,
    Json(body): Json<Target>,
) -> Result<Json<Mutated>> {
    let target = Some(body.in_queue(queue)?);
    key.write(&caller, |producer| v1::RecallRequest { target, producer }, |_| false).await.map(mutated)
}

/// Reschedule messages
///
/// Changes the due time of scheduled or ready messages, but never revives a failed job. Check each `outcome` even if the
/// request succeeds.
#[utoipa::path(
    post, path = "/queues/{queue}/reschedule", tag = "Messages", params(IdempotencyKey), request_body = Reschedule,
    responses((status = 200, body = Mutated))
)]
async fn reschedule(
    caller: Caller,
    Path(queue): Path<String>,
    key: IdempotencyKey,
    Json(body): Json<Reschedule>,
) -> Result<Json<Mutated>> {
    let Reschedule { id, sequences, revoke, after, delay, due_at, calendar } = body;
    let target = Some(Target { id, sequences, revoke, after, forget_history: false }.in_queue(queue)?);
    let time = Some(new_time(delay, due_at, calendar)?);
    let request = |producer| v1::RescheduleRequest { target, time, producer };
    key.write(&caller, request, |_| false).await.map(mutated)
}

/// Failed jobs, selected by either `id` or `sequences`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Retry {
    /// The message ID. One request affects at most 1,000 messages.
    id: Option<String>,
    #[schema(min_items = 1, max_items = 1000)]
    sequences: Option<Vec<u64>>,
    /// The last sequence number in the previous response, if it had `has_more`.
    #[serde(default)]
    after: u64,
}

/// Retry failed jobs
///
/// Runs failed messages and dead letters again, with all their attempts. Name the queue in which they are kept. Check
/// each `outcome` even if the request succeeds: `unknown` means that no failed job matches, and a job with `expired` or
/// `replaced` stays where it is.
#[utoipa::path(
    post, path = "/queues/{queue}/retry", tag = "Messages", params(IdempotencyKey), request_body = Retry,
    responses((status = 200, body = Mutated))
)]
async fn retry(
    caller: Caller,
    Path(queue): Path<String>,
    key: IdempotencyKey,
    Json(body): Json<Retry>,
) -> Result<Json<Mutated>> {
    let Retry { id, sequences, after } = body;
    let target = Some(Target { id, sequences, revoke: false, after, forget_history: false }.in_queue(queue)?);
    key.write(&caller, |producer| v1::RetryRequest { target, producer }, |_| false).await.map(mutated)
}

/// Expire messages
///
/// Dead-letters the messages, or drops them if the queue has no dead-letter destination.
#[utoipa::path(
    post, path = "/queues/{queue}/expire", tag = "Messages", params(IdempotencyKey), request_body = Target,
    responses((status = 200, body = Mutated))
)]
async fn expire(
    caller: Caller,
    Path(queue): Path<String>,
    key: IdempotencyKey,
    Json(body): Json<Target>,
) -> Result<Json<Mutated>> {
    let target = Some(body.in_queue(queue)?);
    key.write(&caller, |producer| v1::ExpireNowRequest { target, producer }, |_| false).await.map(mutated)
}
