//! Finds the queues that hold dead letters, and groups their messages by error.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use dwell_proto::v1;
use dwell_proto::v1::binding::Destination;
use futures::TryStreamExt as _;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::bulk::Filter;
use super::message::{DeathReason, MessageState};
use crate::caller::Caller;
use crate::extract::{Json, Path};
use crate::json::{Headers, ProtoEnum as _, Timestamp, present};
use crate::problem::{ErrorCode, Result};
use crate::state::AppState;

/// The maximum number of dead-letter queues in a response.
const QUEUES_MAX: usize = 1000;
/// The maximum number of pages of bindings that are read to follow dead-letter exchanges.
const BINDING_PAGES_MAX: usize = 100;
/// The maximum number of pages of messages that are grouped.
const MESSAGE_PAGES_MAX: usize = 10;
const PAGE_SIZE: u32 = 1000;
const GROUPS_MAX: usize = 100;
/// The headers that describe a message's latest dead-lettering, and therefore select its group.
const GROUP_HEADERS: [&str; 3] = ["x-last-death-queue", "x-last-death-reason", "x-last-death-error"];

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(list_dead_letter_queues)).routes(routes!(group_dead_letters))
}

#[derive(Serialize, ToSchema)]
struct DeadLetterQueues {
    queues: Vec<DeadLetterQueue>,
    /// True if there are too many queues or bindings for the list to be complete.
    truncated: bool,
}

#[derive(Serialize, ToSchema)]
struct DeadLetterQueue {
    name: String,
    /// The number of ready messages if the queue receives dead letters, and otherwise 0.
    ready: u64,
    /// The number of the queue's own dead letters that have no route to their destination.
    retained: u64,
}

/// List the queues that hold dead letters
///
/// Returns the non-empty queues that another queue dead-letters to, directly or through exchanges, and the queues with
/// retained dead letters. Routing keys are ignored. This reads all queues, so do not poll it frequently.
#[utoipa::path(get, path = "/dead-letters", tag = "Dead letters", responses((status = 200, body = DeadLetterQueues)))]
async fn list_dead_letter_queues(caller: Caller) -> Result<Json<DeadLetterQueues>> {
    let destinations = Destinations::find(&caller).await?;
    let (mut all, mut queues) = (caller.queues(), Vec::new());
    while queues.len() < QUEUES_MAX
        && let Some(queue) = all.try_next().await?
    {
        let v1::QueueCounts { ready, retained, .. } = queue.counts.unwrap_or_default();
        let ready = if destinations.queues.contains(&queue.name) { ready } else { 0 };
        if ready > 0 || retained > 0 {
            queues.push(DeadLetterQueue { name: queue.name, ready, retained });
        }
    }
    Ok(Json(DeadLetterQueues { truncated: destinations.truncated || queues.len() == QUEUES_MAX, queues }))
}

/// The queues and exchanges to which dead letters have been sent.
#[derive(Default)]
struct Destinations {
    queues: BTreeSet<String>,
    exchanges: BTreeSet<String>,
    /// The pages of bindings that remain to be read.
    pending: Vec<(String, u64)>,
    truncated: bool,
}

impl Destinations {
    async fn find(caller: &Caller) -> Result<Destinations> {
        let (mut found, mut sources) = (Destinations::default(), caller.queues());
        while let Some(source) = sources.try_next().await? {
            let has_dead_lettered = source.totals.is_some_and(|totals| totals.dead_lettered > 0);
            match source.settings.and_then(|settings| settings.dead_letter).filter(|_| has_dead_lettered) {
                Some(to) if to.exchange.is_empty() => found.add(Destination::Queue(to.routing_key.unwrap_or_default())),
                Some(to) => found.add(Destination::ToExchange(to.exchange)),
                None => {}
            }
        }
        for _ in 0..BINDING_PAGES_MAX {
            let Some((exchange, page_token)) = found.pending.pop() else { break };
            let request = v1::ListBindingsRequest {
                exchange: exchange.clone(),
                page_size: PAGE_SIZE,
                page_token,
                ..Default::default()
            };
            let page = match caller.read(request).await {
                Err(problem) if problem.code == ErrorCode::NotFound => continue,
                page => page?,
            };
            page.bindings.into_iter().filter_map(|binding| binding.destination).for_each(|to| found.add(to));
            found.pending.extend(present(page.next_page_token).map(|token| (exchange, token)));
        }
        found.truncated |= !found.pending.is_empty();
        Ok(found)
    }

    fn add(&mut self, destination: Destination) {
        match destination {
            _ if self.queues.len() + self.exchanges.len() >= QUEUES_MAX => self.truncated = true,
            Destination::Queue(name) => drop(self.queues.insert(name)),
            Destination::ToExchange(name) => {
                self.pending.extend(self.exchanges.insert(name.clone()).then_some((name, 0)))
            }
        }
    }
}

#[derive(Serialize, ToSchema)]
struct DeadLetterGroups {
    /// The 100 largest groups, in descending order.
    groups: Vec<DeadLetterGroup>,
    /// The number of ready messages that were read.
    examined: usize,
    /// True if the queue has more messages or more groups. A dry run with a group's filter gives its exact size.
    truncated: bool,
}

/// Dead letters with the same origin, reason and error.
#[derive(Serialize, ToSchema)]
struct DeadLetterGroup {
    /// The queue that dead-lettered the messages.
    origin: String,
    reason: Option<DeathReason>,
    /// The error that the consumer reported.
    error: Option<String>,
    messages: u64,
    first_at: Timestamp,
    last_at: Timestamp,
    /// The filter for a bulk operation on this group.
    filter: Filter,
}

/// Group a queue's dead letters by error
///
/// Reads at most the first 10,000 ready messages.
#[utoipa::path(
    get, path = "/queues/{queue}/dead-letters", tag = "Dead letters",
    responses((status = 200, body = DeadLetterGroups))
)]
async fn group_dead_letters(caller: Caller, Path(queue): Path<String>) -> Result<Json<DeadLetterGroups>> {
    let state = MessageState::Ready.to_proto();
    let mut request = v1::BrowseMessagesRequest { queue, state, page_size: PAGE_SIZE, ..Default::default() };
    let (mut groups, mut examined) = (BTreeMap::new(), 0);
    for _ in 0..MESSAGE_PAGES_MAX {
        let page = caller.read(request.clone()).await?;
        examined += page.messages.len();
        page.messages.into_iter().for_each(|message| add_to_group(&mut groups, message));
        request.page_token = page.next_page_token;
        // Errors that contain an ID form one group per message, so reading more would only use memory.
        if request.page_token.is_empty() || groups.len() >= PAGE_SIZE as usize {
            break;
        }
    }
    let truncated = !request.page_token.is_empty() || groups.len() > GROUPS_MAX;
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|group| Reverse(group.messages));
    groups.truncate(GROUPS_MAX);
    Ok(Json(DeadLetterGroups { groups, examined, truncated }))
}

fn add_to_group(groups: &mut BTreeMap<BTreeMap<String, String>, DeadLetterGroup>, stored: v1::StoredMessage) {
    let Some(death) = stored.deaths.into_iter().next().filter(|death| !death.redriven) else { return };
    let (mut headers, at) = (stored.message.unwrap_or_default().headers, Timestamp(death.last_at_ms));
    headers.retain(|name, _| GROUP_HEADERS.contains(&name.as_str()));
    let group = groups.entry(headers).or_insert_with_key(|headers| DeadLetterGroup {
        origin: death.queue,
        reason: DeathReason::from_proto(death.reason),
        error: present(death.error),
        messages: 0,
        first_at: at,
        last_at: at,
        filter: Filter {
            states: vec![MessageState::Ready],
            headers: Headers(headers.clone()),
            absent_headers: GROUP_HEADERS.into_iter().filter(|it| !headers.contains_key(*it)).map(Into::into).collect(),
            ..Filter::default()
        },
    });
    group.messages += 1;
    (group.first_at, group.last_at) = (group.first_at.min(at), group.last_at.max(at));
}
