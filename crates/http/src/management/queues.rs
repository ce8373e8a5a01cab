//! The routes below `/api/queues`.

use std::io;

use axum::body::Body;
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

pub async fn get(caller: Caller, Path((vhost, name)): Path<(String, String)>) -> Result<Json<Queue>> {
    let caller = in_vhost(&caller, &vhost)?;
    Ok(Json(Queue::new(find(&caller, &name).await?)))
}

/// Looks up a queue by name. Unlike with `DescribeQueue`, a queue that the user may not see is not found.
async fn find(caller: &Caller, name: &str) -> Result<Entry> {
    let request = v1::ListQueuesRequest { prefix: name.to_owned(), page_size: 1, ..Default::default() };
    let queue = caller.read(request).await?.queues.pop().filter(|queue| queue.name == name).ok_or_else(not_found)?;
    Ok(Entry { namespace: caller.namespace().to_owned(), queue })
}

pub async fn list_all(caller: Caller, Query(query): Query<ListQuery>) -> Result<Response> {
    list(&caller, Scope::All(in_each_vhost(&caller).await?), query).await
}

pub async fn list_in_vhost(
    caller: Caller,
    Path(vhost): Path<String>,
    Query(query): Query<ListQuery>,
) -> Result<Response> {
    list(&caller, Scope::One(in_vhost(&caller, &vhost)?), query).await
}

async fn list(caller: &Caller, scope: Scope, query: ListQuery) -> Result<Response> {
    let Some(number) = query.page else { return list_unpaged(caller, &scope).await };
    let size = query.page_size.unwrap_or(PAGE_SIZE_DEFAULT);
    let user = caller.account.user().unwrap_or_default();
    let mut filter = NameFilter::new(user, &query.name, query.use_regex.eq_ignore_ascii_case("true")).await?;
    Ok(Json(Page::read(&scope, &mut filter, number, size).await?).into_response())
}

async fn list_unpaged(caller: &Caller, scope: &Scope) -> Result<Response> {
    let mut head = Vec::new();
    let mut tail = scope.queues();
    while head.len() < PAGE_SIZE_MAX
        && let Some(entry) = tail.try_next().await?
    {
        head.push(Queue::new(entry));
    }
    if head.len() < PAGE_SIZE_MAX { Ok(Json(head).into_response()) } else { stream_array(caller, &head, tail) }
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
        serde_json::to_writer(&mut text, &Queue::new(entry))?;
        Ok(text)
    });
    let chunks = stream::iter([Ok(start)]).chain(rest).chain(stream::iter([Ok(closing_bracket)]));
    Ok(([(CONTENT_TYPE, "application/json")], Body::from_stream(chunks)).into_response())
}
