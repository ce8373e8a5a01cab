//! The routes below `/api/queues`.

use std::io;

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use dwell_proto::v1;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use http::header::CONTENT_TYPE;
use serde::Deserialize;

use super::error::not_found;
use super::name_filter::NameFilter;
use super::page::{PAGE_SIZE_DEFAULT, PAGE_SIZE_MAX, Page};
use super::queue::Queue;
use super::scope::{Entry, Scope, in_each_vhost, in_vhost};
use crate::caller::Caller;
use crate::extract::{Json, Path, Query};
use crate::problem::{ErrorCode, Problem, Result};
use crate::rates::{INTERVAL_MIN, RateTracker};
use crate::state::AppState;

/// The unread queues of a list.
type Tail = BoxStream<'static, Result<Entry>>;

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct ListQuery {
    /// Without a page number, the other parameters are ignored, as in RabbitMQ.
    page: Option<usize>,
    page_size: Option<usize>,
    name: String,
    /// A string, because Python clients send `True`.
    use_regex: String,
}

pub async fn get(
    State(app): State<AppState>,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<Json<Queue>> {
    let caller = in_vhost(&caller, &vhost)?;
    let mut queue = Queue::sampled(find(&caller, &name).await?, &app.rates);
    if wait_if_rates_missing(std::slice::from_ref(&queue)).await {
        queue = Queue::sampled(find(&caller, &name).await?, &app.rates);
    }
    Ok(Json(queue))
}

/// Looks up a queue by name. Unlike with `DescribeQueue`, a queue that the user may not see is not found.
async fn find(caller: &Caller, name: &str) -> Result<Entry> {
    let request = v1::ListQueuesRequest { prefix: name.to_owned(), page_size: 1, ..Default::default() };
    let queue = caller.read(request).await?.queues.pop().filter(|queue| queue.name == name).ok_or_else(not_found)?;
    Ok(Entry { namespace: caller.namespace().to_owned(), queue })
}

pub async fn list_all(State(app): State<AppState>, caller: Caller, Query(query): Query<ListQuery>) -> Result<Response> {
    list(&caller, Scope::All(in_each_vhost(&caller).await?), query, &app.rates).await
}

pub async fn list_in_vhost(
    State(app): State<AppState>,
    caller: Caller,
    Path(vhost): Path<String>,
    Query(query): Query<ListQuery>,
) -> Result<Response> {
    list(&caller, Scope::One(in_vhost(&caller, &vhost)?), query, &app.rates).await
}

async fn list(caller: &Caller, scope: Scope, query: ListQuery, tracker: &RateTracker) -> Result<Response> {
    let Some(number) = query.page else { return list_unpaged(caller, &scope, tracker).await };
    let size = query.page_size.unwrap_or(PAGE_SIZE_DEFAULT);
    let user = caller.account.user().unwrap_or_default();
    let mut filter = NameFilter::new(user, &query.name, query.use_regex.eq_ignore_ascii_case("true")).await?;
    let mut page = Page::read(&scope, &mut filter, tracker, number, size).await?;
    if wait_if_rates_missing(&page.items).await {
        page = Page::read(&scope, &mut filter, tracker, number, size).await?;
    }
    Ok(Json(page).into_response())
}

async fn list_unpaged(caller: &Caller, scope: &Scope, tracker: &RateTracker) -> Result<Response> {
    let (mut head, mut tail) = read_head(scope, tracker).await?;
    if wait_if_rates_missing(&head).await {
        (head, tail) = read_head(scope, tracker).await?;
    }
    if head.len() < PAGE_SIZE_MAX { Ok(Json(head).into_response()) } else { stream_array(caller, &head, tail) }
}

/// Reads the start of a list. Only these queues are sampled, so that a long list cannot evict an autoscaler's samples.
async fn read_head(scope: &Scope, tracker: &RateTracker) -> Result<(Vec<Queue>, Tail)> {
    let (mut head, mut tail) = (Vec::new(), scope.queues());
    while head.len() < PAGE_SIZE_MAX
        && let Some(entry) = tail.try_next().await?
    {
        head.push(Queue::sampled(entry, tracker));
    }
    Ok((head, tail))
}

/// Streams a JSON array whose head is not empty. An error aborts the response, so that it cannot appear complete.
fn stream_array(caller: &Caller, head: &[Queue], tail: Tail) -> Result<Response> {
    let mut start = serde_json::to_vec(head).map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))?;
    let closing_bracket = start.split_off(start.len() - 1);
    // The size of the head approximates that of the page that the tail buffers.
    let memory = caller.account.reserve_response(start.len())?;
    let rest = tail.map(move |entry| -> io::Result<Vec<u8>> {
        let _held_by_stream = &memory;
        let entry = entry.map_err(|problem| io::Error::other(problem.detail))?;
        let mut text = b",".to_vec();
        serde_json::to_writer(&mut text, &Queue::new(entry, None))?;
        Ok(text)
    });
    let chunks = stream::iter([Ok(start)]).chain(rest).chain(stream::iter([Ok(closing_bracket)]));
    Ok(([(CONTENT_TYPE, "application/json")], Body::from_stream(chunks)).into_response())
}

/// Returns whether a second sample is needed, after waiting until it can be taken. KEDA reads a missing rate as 0.
async fn wait_if_rates_missing(queues: &[Queue]) -> bool {
    let is_missing = !queues.iter().all(Queue::has_rates);
    if is_missing {
        tokio::time::sleep(INTERVAL_MIN).await;
    }
    is_missing
}
