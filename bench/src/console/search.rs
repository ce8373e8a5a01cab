//! Measures how searches of a large backlog affect the confirm latency of another queue.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use dwell_client::{Client, Filter, PublishMessage, QueueSettings};
use futures::TryStreamExt as _;
use futures::future::try_join_all;
use tokio::task::JoinSet;

use super::backlog::Backlog;
use crate::namespaces::fixture::{Fixture, Leaders, until};
use crate::namespaces::table::{Measurements, compare};

const QUEUE: &str = "bystander";
const PUBLISH_INTERVAL: Duration = Duration::from_millis(2);
const PUBLISHES: usize = 2500;
const EXAMINED: &str = "dwell_search_examined_total";

/// Times one complete search of `pending` messages, and returns a table for each kind of search load.
pub async fn by_searches(dwell: &Path, pending: u64, rounds: u32) -> anyhow::Result<String> {
    eprintln!("creating {pending} messages ...");
    let fixture = Fixture::start(dwell, 1, Leaders::Balanced).await?;
    Backlog { queues: 1, messages: pending }.create(&fixture.client).await?;
    fixture.client.declare_queue(QUEUE, QueueSettings::default()).await?;

    let selective = Filter::new().header("customer", "42");
    let everything = Filter::new();
    let started = Instant::now();
    let examined = search(&fixture.client, &selective).await?;
    ensure!(examined == pending, "the search examined {examined} of {pending} messages");
    let mut report = format!("One search of {pending} messages took {:.1?}.\n", started.elapsed());
    for loaded in
        [("1 search", (1, &selective)), ("8 searches", (8, &selective)), ("8 that match all", (8, &everything))]
    {
        let cases = [("no search", (0, &selective)), loaded];
        let table = compare("search", &cases, rounds, |(count, filter)| measure(&fixture, count, filter)).await?;
        report += &format!("\n{table}");
    }
    Ok(report)
}

/// Searches all queues to the end, and returns the number of messages examined.
async fn search(client: &Client, filter: &Filter) -> anyhow::Result<u64> {
    let updates = client.search(None, filter.clone(), 100).await?;
    Ok(updates.try_fold(0, |_, update| async move { Ok(update.examined) }).await?)
}

async fn keep_searching(client: &Client, filter: &Filter) -> anyhow::Result<()> {
    loop {
        search(client, filter).await?;
    }
}

/// Publishes while `count` searches run, and then cancels them.
async fn measure(fixture: &Fixture, count: usize, filter: &Filter) -> anyhow::Result<Measurements> {
    let before = fixture.total(EXAMINED).await?;
    let started = Instant::now();
    let latencies = tokio::select! {
        latencies = publish(&fixture.client) => latencies?,
        Err(error) = try_join_all((0..count).map(|_| keep_searching(&fixture.client, filter))) => return Err(error),
    };
    let cancelled = Instant::now();
    until("the searches to stop", async || Ok(fixture.total("dwell_searches_in_flight").await? == 0.0)).await?;
    let ms = |duration: Duration| duration.as_secs_f64() * 1000.0;
    let percentile = |share: usize| latencies.get(PUBLISHES * share / 100).copied().map(ms).context("no confirms");
    Ok(vec![
        ("confirm p50, ms", percentile(50)?),
        ("confirm p99, ms", percentile(99)?),
        ("time to cancel, ms", ms(cancelled.elapsed())),
        ("examined per second", (fixture.total(EXAMINED).await? - before) / started.elapsed().as_secs_f64()),
    ])
}

/// Publishes at a fixed rate, without waiting for confirms. Returns their latencies in ascending order.
async fn publish(client: &Client) -> anyhow::Result<Vec<Duration>> {
    let mut pace = tokio::time::interval(PUBLISH_INTERVAL);
    let mut confirms = JoinSet::new();
    for _ in 0..PUBLISHES {
        pace.tick().await;
        let client = client.clone();
        let sent = Instant::now();
        confirms
            .spawn(async move { client.publish(vec![PublishMessage::new(QUEUE, "x")]).await.map(|_| sent.elapsed()) });
    }
    let mut latencies = confirms.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?;
    latencies.sort_unstable();
    Ok(latencies)
}
