//! Reading messages and their history without leasing them.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use dwell_proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::common::{Paging, convert_all, invalid_page_token};
use super::message::{Message, MessageState};
use crate::caller::Caller;
use crate::extract::{Json, Path, Query};
use crate::json::{ProtoEnum as _, Timestamp, present, proto_enum};
use crate::problem::{ErrorCode, Problem, Result};
use crate::state::AppState;

/// The length to which `with_previews` cuts bodies.
const PREVIEW_BYTES: usize = 256;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(list_messages)).routes(routes!(get_message)).routes(routes!(get_history))
}

#[derive(Default, PartialEq, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
struct Search {
    /// The state of the messages. Defaults to `scheduled`.
    state: Option<MessageState>,
    /// A header that the messages must have, as `NAME=VALUE`. Can be repeated.
    header: Vec<String>,
    /// The earliest due time, inclusive.
    due_from: Option<Timestamp>,
    /// The latest due time, exclusive.
    due_before: Option<Timestamp>,
    /// The ID of an error group.
    error_group: Option<String>,
    /// Lists only messages that wait for another attempt after a failed one.
    retrying: bool,
    /// Whether to include the bodies.
    with_bodies: bool,
    /// Whether to include the first 256 bytes of the bodies, as a search does.
    with_previews: bool,
    /// A message ID to look up in all states. Cannot be combined with other conditions.
    id: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct MessagePage {
    messages: Vec<Message>,
    next_page_token: Option<String>,
}

/// Browse messages
///
/// Scheduled messages are ordered by due time, and ready messages by priority and age. A page ends after 2 MiB, or
/// after 2,000 messages have been examined.
#[utoipa::path(
    get, path = "/queues/{queue}/messages", tag = "Messages", params(Search, Paging),
    responses((status = 200, body = MessagePage))
)]
async fn list_messages(
    caller: Caller,
    Path(queue): Path<String>,
    Query(mut search): Query<Search>,
    Query(paging): Query<Paging>,
) -> Result<Json<MessagePage>> {
    if let Some(id) = search.id.take() {
        if search != (Search { with_bodies: search.with_bodies, ..Search::default() }) {
            return Err(Problem::invalid_field("id", "cannot be combined with other conditions or `with_previews`"));
        }
        return find_by_id(&caller, queue, id, search.with_bodies, paging).await.map(Json);
    }
    let request = v1::BrowseMessagesRequest {
        queue,
        state: search.state.unwrap_or(MessageState::Scheduled).to_proto(),
        page_size: paging.page_size,
        page_token: BASE64_URL_SAFE_NO_PAD.decode(paging.page_token).map_err(invalid_page_token)?.into(),
        with_bodies: search.with_bodies || search.with_previews,
        filter: Some(v1::Filter {
            headers: parse_headers(&search.header)?,
            due_from_ms: search.due_from.map(Timestamp::ms),
            due_before_ms: search.due_before.map(Timestamp::ms),
            error_group: search.error_group,
            retrying: search.retrying,
            ..Default::default()
        }),
    };
    let mut page = caller.read(request).await?;
    if !search.with_bodies {
        page.messages.iter_mut().flat_map(|stored| &mut stored.message).for_each(|it| it.body.truncate(PREVIEW_BYTES));
    }
    let next_page_token = present(BASE64_URL_SAFE_NO_PAD.encode(page.next_page_token));
    Ok(Json(MessagePage { messages: convert_all(page.messages), next_page_token }))
}

pub(super) fn parse_headers(conditions: &[String]) -> Result<BTreeMap<String, String>> {
    let mut headers = BTreeMap::new();
    for text in conditions {
        let Some((name, value)) = text.split_once('=') else {
            return Err(Problem::invalid_field("header", format!("must have the form NAME=VALUE (got `{text}`)")));
        };
        if headers.insert(name.to_owned(), value.to_owned()).is_some_and(|other| other != value) {
            return Err(Problem::invalid_field("header", format!("must not require two values for `{name}`")));
        }
    }
    Ok(headers)
}

async fn find_by_id(
    caller: &Caller,
    queue: String,
    message_id: String,
    with_bodies: bool,
    paging: Paging,
) -> Result<MessagePage> {
    let after = present(paging.page_token).map_or(Ok(0), |token| token.parse()).map_err(invalid_page_token)?;
    let request = v1::GetMessageRequest { queue: queue.clone(), message_id, after, ..Default::default() };
    let found = match caller.read(request).await {
        // A search without matches succeeds, provided that the queue exists.
        Err(problem) if problem.code == ErrorCode::NotFound => {
            caller.read(v1::GetQueueCountsRequest { queue }).await?;
            v1::GetMessageResponse::default()
        }
        result => result?,
    };
    let mut all = found.message.into_iter().chain(found.additional);
    let mut messages: Vec<_> = all.by_ref().take(present(paging.page_size).unwrap_or(100) as usize).collect();
    if !with_bodies {
        messages.iter_mut().flat_map(|stored| &mut stored.message).for_each(|content| content.body.clear());
    }
    let last = messages.last().filter(|_| found.has_more || all.next().is_some());
    let next_page_token = last.and_then(|last| Some(last.handle.as_ref()?.sequence.to_string()));
    Ok(MessagePage { messages: convert_all(messages), next_page_token })
}

/// Get a message
#[utoipa::path(
    get, path = "/queues/{queue}/messages/{sequence}", tag = "Messages",
    params(("queue" = String, Path), ("sequence" = u64, Path)),
    responses((status = 200, body = Message))
)]
async fn get_message(caller: Caller, Path((queue, sequence)): Path<(String, String)>) -> Result<Json<Message>> {
    let sequence = sequence.parse().map_err(|_| {
        Problem::invalid_field("sequence", format!("must be a number (got `{sequence}`); for a message ID, use `?id=`"))
    })?;
    let found = caller.read(v1::GetMessageRequest { queue, sequence, ..Default::default() }).await?;
    Ok(Json(found.message.unwrap_or_default().into()))
}

proto_enum! {
    /// The kind of an event in a message's history.
    HistoryEventKind
}

proto_enum! {
    /// The disposition of a message. After `retained` or `failed`, it is still in the queue. `lost` means that it was
    /// dropped, because no destination queue existed or accepted it.
    Disposition
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
pub struct HistoryQuery {
    /// The message ID.
    pub id: String,
    /// The sequence number, instead of `id`.
    pub sequence: u64,
}

#[derive(Serialize, ToSchema)]
struct History {
    /// The newest 1,000 events, oldest first.
    events: Vec<HistoryEvent>,
    /// True if older events were omitted.
    truncated: bool,
    /// Whether the queue records history.
    enabled: bool,
    /// True if the history reaches back to the creation of the queue.
    complete: bool,
    /// The start of the period that the history covers.
    since: Option<Timestamp>,
}

#[derive(Serialize, ToSchema)]
pub struct HistoryEvent {
    kind: Option<HistoryEventKind>,
    at: Timestamp,
    sequence: u64,
    /// The number of the delivery attempt, starting at 1.
    attempt: Option<u32>,
    /// The due time after a publish, a reschedule or a delayed retry.
    due_at: Option<Timestamp>,
    /// The error that the consumer reported.
    error: Option<String>,
    /// The stack trace of the error.
    stack_trace: Option<String>,
    /// The worker that reported the failure.
    worker: Option<String>,
    /// The user who recalled, rescheduled, expired, retried or moved the message.
    user: Option<String>,
    disposition: Option<Disposition>,
}

impl From<v1::HistoryEvent> for HistoryEvent {
    fn from(event: v1::HistoryEvent) -> HistoryEvent {
        HistoryEvent {
            kind: HistoryEventKind::from_proto(event.kind),
            at: Timestamp(event.at_ms),
            sequence: event.sequence,
            attempt: present(event.attempt),
            due_at: Timestamp::nonzero(event.due_at_ms),
            error: present(event.error),
            stack_trace: present(event.stack_trace),
            worker: present(event.worker),
            user: present(event.user),
            disposition: Disposition::from_proto(event.disposition),
        }
    }
}

/// Get a message's history
///
/// Includes messages that have left the queue. By default, a message without an ID is recorded from its first failure.
#[utoipa::path(
    get, path = "/queues/{queue}/history", tag = "Messages", params(HistoryQuery),
    responses((status = 200, body = History))
)]
async fn get_history(
    caller: Caller,
    Path(queue): Path<String>,
    Query(query): Query<HistoryQuery>,
) -> Result<Json<History>> {
    let request = v1::GetHistoryRequest { queue, message_id: query.id, sequence: query.sequence };
    let v1::GetHistoryResponse { events, truncated, enabled, complete, since_ms } = caller.read(request).await?;
    Ok(Json(History { events: convert_all(events), truncated, enabled, complete, since: Timestamp::nonzero(since_ms) }))
}
