//! Searches, and the filter that they share with bulk operations.

use std::collections::HashMap;

use anyhow::Context as _;
use dwell_client::{Client, Filter, MessageState, SearchProgress};
use futures::TryStreamExt as _;
use serde_json::{Value, json};

use crate::arguments::Arguments;
use crate::responses;

/// Searches one queue, or all queues if `queue` is `None`.
pub async fn search(client: &Client, queue: Option<&str>, mut arguments: Arguments) -> anyhow::Result<Value> {
    let filter = filter(&mut arguments)?;
    let limit: u32 = arguments.find("limit")?.unwrap_or(0);
    arguments.end()?;

    let reports: Vec<SearchProgress> = client.search(queue, filter, limit).await?.try_collect().await?;
    let messages: Vec<Value> = reports.iter().flat_map(|report| &report.messages).map(responses::standing).collect();
    let last = reports.into_iter().next_back().context("the search reported nothing")?;
    let counts = last.counts.unwrap_or_default();
    Ok(json!({
        "messages": messages,
        "matched": last.matched,
        "counts": { "scheduled": counts.scheduled, "ready": counts.ready },
        "queues_denied": last.queues_denied,
    }))
}

/// Builds a filter from the arguments `headers` and `state`.
pub fn filter(arguments: &mut Arguments) -> anyhow::Result<Filter> {
    let headers: HashMap<String, String> = arguments.find("headers")?.unwrap_or_default();
    let mut filter = headers.into_iter().fold(Filter::new(), |filter, (key, value)| filter.header(key, value));
    if let Some(state) = arguments.find::<String>("state")? {
        let state = MessageState::from_str_name(&format!("MESSAGE_STATE_{}", state.to_uppercase()));
        filter = filter.state(state.context("unknown `state`")?);
    }
    Ok(filter)
}
