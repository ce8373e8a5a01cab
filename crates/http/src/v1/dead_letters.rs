//! Finds the queues that hold dead letters or failed messages.

use std::collections::BTreeSet;

use dwell_proto::v1;
use dwell_proto::v1::binding::Destination;
use futures::TryStreamExt as _;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::caller::Caller;
use crate::extract::Json;
use crate::json::present;
use crate::problem::{ErrorCode, Result};
use crate::state::AppState;

/// The maximum number of dead-letter queues in a response.
const QUEUES_MAX: usize = 1000;
/// The maximum number of pages of bindings that are read to follow dead-letter exchanges.
const BINDING_PAGES_MAX: usize = 100;
const PAGE_SIZE: u32 = 1000;

pub fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::default().routes(routes!(list_dead_letter_queues))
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
    /// The number of messages that the queue keeps as failed.
    failed: u64,
}

/// List the queues that hold dead letters
///
/// Returns the non-empty queues that another queue dead-letters to, directly or through exchanges, and the queues with
/// retained or failed messages. Routing keys are ignored. This reads all queues, so do not poll it frequently.
#[utoipa::path(get, path = "/dead-letters", tag = "Dead letters", responses((status = 200, body = DeadLetterQueues)))]
async fn list_dead_letter_queues(caller: Caller) -> Result<Json<DeadLetterQueues>> {
    let destinations = Destinations::find(&caller).await?;
    let mut all = caller.queues();
    let mut queues = Vec::new();
    while queues.len() < QUEUES_MAX
        && let Some(queue) = all.try_next().await?
    {
        let v1::QueueCounts { ready, retained, failed, .. } = queue.counts.unwrap_or_default();
        let ready = if destinations.queues.contains(&queue.name) { ready } else { 0 };
        if ready > 0 || retained > 0 || failed > 0 {
            queues.push(DeadLetterQueue { name: queue.name, ready, retained, failed });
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
        let mut found = Destinations::default();
        let mut sources = caller.queues();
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
