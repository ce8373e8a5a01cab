//! Publishing.

use axum::extract::{Request, State};
use dwell_proto::v1;
use http::StatusCode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::idempotency::IdempotencyKey;
use super::new_message::NewMessage;
use crate::caller::Caller;
use crate::extract::{Json, JsonBody, Path};
use crate::json::{ProtoEnum as _, Timestamp, proto_enum};
use crate::problem::{ErrorCode, Problem, Result};
use crate::state::AppState;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default()
        .routes(routes!(publish))
        .routes(routes!(publish_to_exchange))
        .routes(routes!(publish_batch))
}

proto_enum! {
    /// The outcome of a publish. `rejected` means that a queue is full, and `duplicate` that `dedupe_id` matched.
    PublishOutcome
}

proto_enum! {
    /// The effect of `on_conflict`. A successor waits for a leased message with the same ID.
    ConflictOutcome
}

/// The result of publishing one message.
#[derive(Serialize, ToSchema)]
struct Published {
    outcome: Option<PublishOutcome>,
    /// True if an earlier request with the same idempotency key or `dedupe_id` stored the message.
    duplicate: bool,
    /// The due time that `calendar` resulted in.
    #[serde(skip_serializing_if = "Option::is_none")]
    due_at: Option<Timestamp>,
    /// The message's location in each destination queue on which the user has a permission.
    copies: Vec<PublishedCopy>,
    /// For a rejected message, what fills the queue, its limit and the remedy. Omitted if the user may not see the queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    explanation: Option<String>,
}

/// A published message in one queue.
#[derive(Serialize, ToSchema)]
struct PublishedCopy {
    queue: String,
    sequence: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    conflict: Option<ConflictOutcome>,
}

impl Published {
    fn new(caller: &Caller, result: v1::PublishResult) -> Published {
        let additional = result.additional.into_iter().map(|copy| (copy.handle, copy.conflict));
        let copies =
            std::iter::once((result.handle, result.conflict)).chain(additional).filter_map(|(handle, conflict)| {
                let v1::Handle { queue, sequence, .. } = handle.filter(|handle| caller.may_list(&handle.queue))?;
                Some(PublishedCopy {
                    queue,
                    sequence,
                    conflict: conflict.and_then(|it| ConflictOutcome::from_proto(it.outcome)),
                })
            });
        let outcome = PublishOutcome::from_proto(result.outcome);
        let explanation = Some(result.explanation).filter(|text| !text.is_empty());
        let due_at = Timestamp::nonzero(result.due_at_ms);
        Published { outcome, duplicate: result.duplicate, due_at, copies: copies.collect(), explanation }
    }
}

/// Publish a message to a queue
///
/// Returns once a majority of the replicas has the message on disk. Fails with `queue_full` if the queue rejects it.
#[utoipa::path(
    post, path = "/queues/{queue}/messages", tag = "Messages", params(IdempotencyKey), request_body = NewMessage,
    responses(
        (status = 201, description = "Stored.", body = Published),
        (status = 200, description = "A duplicate.", body = Published),
    )
)]
async fn publish(
    State(app): State<AppState>,
    caller: Caller,
    Path(queue): Path<String>,
    key: IdempotencyKey,
    request: Request,
) -> Result<(StatusCode, Json<Published>)> {
    only(send(&app, &caller, key, request, |message| addressed(message, Some(queue), None)).await)
}

/// Publish a message to an exchange
///
/// Fails with `unroutable` if the message matches no queue, and with `queue_full` if a queue rejects it.
#[utoipa::path(
    post, path = "/exchanges/{exchange}/messages", tag = "Messages", params(IdempotencyKey), request_body = NewMessage,
    responses(
        (status = 201, description = "Stored.", body = Published),
        (status = 200, description = "A duplicate.", body = Published),
    )
)]
async fn publish_to_exchange(
    State(app): State<AppState>,
    caller: Caller,
    Path(exchange): Path<String>,
    key: IdempotencyKey,
    request: Request,
) -> Result<(StatusCode, Json<Published>)> {
    only(send(&app, &caller, key, request, |message| addressed(message, None, Some(exchange))).await)
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Batch {
    /// The messages, each with a `queue` or an `exchange`.
    #[serde(deserialize_with = "crate::json::list")]
    #[schema(min_items = 1, max_items = 1000)]
    messages: Vec<NewMessage>,
}

#[derive(Serialize, ToSchema)]
struct BatchPublished {
    /// One result per message, in request order.
    results: Vec<Published>,
}

/// Publish a batch of messages
///
/// The batch is committed atomically. Check each `outcome`, because a message can be unroutable or rejected.
#[utoipa::path(
    post, path = "/messages", tag = "Messages", params(IdempotencyKey), request_body = Batch,
    responses((status = 200, body = BatchPublished))
)]
async fn publish_batch(
    State(app): State<AppState>,
    caller: Caller,
    key: IdempotencyKey,
    request: Request,
) -> Result<Json<BatchPublished>> {
    let convert = |(index, message): (usize, NewMessage)| {
        message.try_into().map_err(|it: Problem| it.within(&format!("messages[{index}]")))
    };
    let convert_batch = move |batch: Batch| batch.messages.into_iter().enumerate().map(convert).collect();
    Ok(Json(BatchPublished { results: send(&app, &caller, key, request, convert_batch).await? }))
}

async fn send<T: DeserializeOwned>(
    app: &AppState,
    caller: &Caller,
    key: IdempotencyKey,
    request: Request,
    convert: impl FnOnce(T) -> Result<Vec<v1::PublishMessage>> + Send + 'static,
) -> Result<Vec<Published>> {
    let body = JsonBody::receive(request, app.options.publish_bytes_max).await?;
    let (messages, _memory) = body.convert(convert).await?;
    let request = |producer| v1::PublishRequest { messages, producer };
    let response = key.write(caller, request, stored_nothing).await?;
    Ok(response.results.into_iter().map(|result| Published::new(caller, result)).collect())
}

fn stored_nothing(response: &v1::PublishResponse) -> bool {
    response
        .results
        .iter()
        .all(|it| matches!(it.outcome(), v1::PublishOutcome::Unroutable | v1::PublishOutcome::Rejected))
}

/// Sets the destination that a request's path names.
fn addressed(
    mut message: NewMessage,
    queue: Option<String>,
    exchange: Option<String>,
) -> Result<Vec<v1::PublishMessage>> {
    if message.queue.is_some() || message.exchange.is_some() {
        return Err(Problem::invalid("the path names the destination, so `queue` and `exchange` must be omitted"));
    }
    message.queue = queue;
    message.exchange = exchange;
    Ok(vec![message.try_into()?])
}

/// Converts the result of a single message, so that a successful status always means that it is stored.
fn only(results: Result<Vec<Published>>) -> Result<(StatusCode, Json<Published>)> {
    let mut results = results.map_err(|problem| problem.relative_to("messages[0]."))?;
    let published = results.pop().ok_or_else(|| Problem::outcome_unknown("the broker returned no result"))?;
    match published.outcome {
        Some(PublishOutcome::Stored) if !published.duplicate => Ok((StatusCode::CREATED, Json(published))),
        Some(PublishOutcome::Stored | PublishOutcome::Duplicate) => Ok((StatusCode::OK, Json(published))),
        Some(PublishOutcome::Unroutable) => {
            Err(Problem::new(ErrorCode::Unroutable, "the message matches no queue; check the exchange's bindings"))
        }
        Some(PublishOutcome::Rejected) => {
            let text = published.explanation.as_deref().unwrap_or("a destination queue is full; retry later");
            Err(Problem::new(ErrorCode::QueueFull, text))
        }
        None => Err(Problem::outcome_unknown("the broker returned an outcome that this node does not know")),
    }
}
