//! Reads every message of one queue or of all queues, to count the matches.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use dwell_client::{Client, Filter, SearchProgress};
use dwell_http::resources;
use futures::TryStreamExt as _;
use serde_json::json;

use super::render::Printer;
use crate::errors::incomplete::Incomplete;
use crate::output::{self, OutputFormat, plural};

const NOTICE_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the final counts with the first `limit` matches, and reports the progress meanwhile.
pub async fn run(
    format: OutputFormat,
    client: &Client,
    queue: Option<&str>,
    filter: Filter,
    limit: u32,
) -> anyhow::Result<SearchProgress> {
    let mut updates = client.search(queue, filter, limit).await?;
    let mut result = SearchProgress::default();
    let mut noticed = Instant::now();
    while let Some(mut update) = updates.try_next().await.context("the search did not finish")? {
        result.messages.append(&mut update.messages);
        result = SearchProgress { messages: result.messages, ..update };
        if !result.done && noticed.elapsed() >= NOTICE_INTERVAL {
            let SearchProgress { examined, total, matched, .. } = result;
            output::notice(format, &format!("{examined} of {total} messages checked, {matched} found ..."));
            noticed = Instant::now();
        }
    }
    Ok(result)
}

/// Prints the matches, and then the counts as a notice.
pub fn print(mut printer: Printer, result: &SearchProgress) -> anyhow::Result<()> {
    for stored in &result.messages {
        printer.add(stored.clone())?;
    }
    printer.finish()?;

    let listed = result.messages.len() as u64;
    let cut = if listed < result.matched { format!("; {listed} listed") } else { String::new() };
    let found = plural(result.matched, "message");
    let text = format!("{found} found, {} searched{cut}", plural(result.queues_searched, "queue"));

    let mut counts = json!(resources::SearchResult::from(result.clone()));
    if let Some(fields) = counts.as_object_mut() {
        fields.remove("messages");
    }
    output::notice_with(printer.format, &text, counts);
    Ok(())
}

/// Fails if the search may have missed matches.
pub fn check_complete(result: &SearchProgress) -> anyhow::Result<()> {
    if result.queues_denied > 0 {
        let queues = plural(result.queues_denied, "queue");
        let names = result.denied_names.join(", ");
        return Err(Incomplete(format!("you may not browse {queues} ({names})")).into());
    }
    if result.may_be_incomplete {
        return Err(Incomplete("messages moved between queues during the search".to_owned()).into());
    }
    Ok(())
}
