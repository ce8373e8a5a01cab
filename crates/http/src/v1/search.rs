//! Searching for messages across queues and states.

use axum::response::{IntoResponse as _, Response};
use dwell_proto::v1;
use http::HeaderMap;
use serde::{Deserialize, Serialize};
use tonic::Status;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::bulk::Filter;
use super::common::convert_all;
use super::message::Message;
use super::ndjson::{self, Line};
use super::queues::QueueCounts;
use crate::caller::Caller;
use crate::extract::Json;
use crate::problem::{ErrorCode, Problem, Result};
use crate::state::AppState;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(search_messages))
}

/// The scope and conditions of a search.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SearchRequest {
    /// By default, all queues that the user may browse are searched.
    queue: Option<String>,
    filter: Option<Filter>,
    /// The number of matches to return, up to 1,000 and 2 MiB. Defaults to 100. Further matches are only counted.
    limit: Option<u32>,
}

/// The cumulative result of a search.
#[derive(Serialize, ToSchema)]
pub struct SearchResult {
    /// True once all messages have been examined.
    done: bool,
    examined: u64,
    /// The number of messages to examine.
    total: u64,
    /// The number of matches, including those that are not in `messages`.
    matched: u64,
    counts: QueueCounts,
    queues_searched: u64,
    /// The non-empty queues that were skipped because the user may not browse them.
    queues_denied: u64,
    /// The names of the first 20 skipped queues.
    denied_names: Vec<String>,
    /// True if matches may have been missed, because messages moved between queues meanwhile.
    may_be_incomplete: bool,
    /// The first matches, without stack traces. In a stream, each line has only the new ones.
    messages: Vec<Message>,
    /// The error that ended a streamed search.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Problem>,
}

impl From<v1::SearchProgress> for SearchResult {
    fn from(progress: v1::SearchProgress) -> SearchResult {
        SearchResult {
            done: progress.done,
            examined: progress.examined,
            total: progress.total,
            matched: progress.matched,
            counts: progress.counts.into(),
            queues_searched: progress.queues_searched,
            queues_denied: progress.queues_denied,
            denied_names: progress.denied_names,
            may_be_incomplete: progress.may_be_incomplete,
            messages: convert_all(progress.messages),
            error: None,
        }
    }
}

impl Line<v1::SearchProgress> for SearchResult {
    fn advance(self, update: Result<Option<v1::SearchProgress>, Status>) -> SearchResult {
        let error = match update {
            Ok(Some(progress)) => return progress.into(),
            Ok(None) => Problem::new(ErrorCode::Unavailable, "the search was interrupted; repeat it"),
            Err(status) => status.into(),
        };
        SearchResult { error: Some(error), messages: Vec::new(), ..self }
    }

    fn is_final(&self) -> bool {
        self.done || self.error.is_some()
    }
}

/// Search messages
///
/// Examines all messages, in all states, and changes nothing. With `Accept: application/x-ndjson`, the response has about
/// ten lines of progress per second. Disconnect to cancel the search.
#[utoipa::path(
    post, path = "/search", tag = "Messages", request_body = SearchRequest,
    responses((status = 200, content((SearchResult = "application/json"), (SearchResult = "application/x-ndjson"))))
)]
async fn search_messages(caller: Caller, headers: HeaderMap, Json(body): Json<SearchRequest>) -> Result<Response> {
    let queue = body.queue.unwrap_or_default();
    let limit = body.limit.unwrap_or_default();
    let mut updates =
        caller.read(v1::SearchMessagesRequest { queue, filter: body.filter.map(Into::into), limit }).await?;
    let mut result = SearchResult::from(v1::SearchProgress::default()).advance(updates.message().await);
    if ndjson::is_requested(&headers) && result.error.is_none() {
        return Ok(ndjson::respond(result, updates));
    }
    let mut messages = std::mem::take(&mut result.messages);
    while !result.is_final() {
        result = result.advance(updates.message().await);
        messages.append(&mut result.messages);
    }
    match result.error {
        Some(problem) => Err(problem),
        None => Ok(Json(SearchResult { messages, ..result }).into_response()),
    }
}
