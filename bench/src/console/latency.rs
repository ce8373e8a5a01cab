//! Measures the latency of the timeline on a single node.

use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context as _;
use serde::Deserialize;

use super::api_client::ApiClient;
use super::backlog::Backlog;
use crate::namespaces::fixture::{Fixture, Leaders};
use crate::namespaces::table::{Measurements, compare};
use crate::report::Summary;

/// The spans to request. `3h` covers the most counts of the finest index level.
const SPANS: [&str; 7] = ["15m", "1h", "3h", "1d", "7d", "30d", "365d"];
/// The offset of a range that evicts the cached counts for `3h`, because it reads the same level elsewhere.
const EVICTION_OFFSET: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// The number of requests for each span in a round.
const SAMPLES: usize = 5;
const BASELINE_MESSAGES: u64 = 10_000;
const MESSAGES_PER_QUEUE: u64 = 5;

#[derive(Deserialize)]
struct Timeline {
    buckets: Vec<Bucket>,
    truncated: bool,
}

#[derive(Deserialize)]
struct Bucket {
    messages: u64,
}

/// Compares a small backlog with one of `pending` messages.
pub async fn by_messages(dwell: &Path, pending: u64, rounds: u32) -> anyhow::Result<String> {
    let case = |messages: u64| (format!("{messages} messages"), Backlog { queues: 1, messages });
    compare_backlogs(dwell, [BASELINE_MESSAGES, pending].map(case), rounds).await
}

/// Compares one queue with `queues` queues that hold the same messages.
pub async fn by_queues(dwell: &Path, queues: u64, rounds: u32) -> anyhow::Result<String> {
    let messages = queues * MESSAGES_PER_QUEUE;
    let one = ("1 queue".to_owned(), Backlog { queues: 1, messages });
    let many = (format!("{queues} queues"), Backlog { queues, messages });
    compare_backlogs(dwell, [one, many], rounds).await
}

async fn compare_backlogs(dwell: &Path, backlogs: [(String, Backlog); 2], rounds: u32) -> anyhow::Result<String> {
    let mut servers = Vec::new();
    for (label, backlog) in backlogs {
        eprintln!("creating {label} ...");
        let fixture = Fixture::start(dwell, 1, Leaders::Balanced).await?;
        backlog.create(&fixture.client).await?;
        servers.push((label, ApiClient::new(fixture.cluster.node(1)?), fixture));
    }
    let cases: Vec<_> = servers.iter().map(|(label, api, _)| (label.as_str(), api)).collect();
    compare("timeline: latency by span, ms", &cases, rounds, measure).await
}

/// Returns the median latency for each span, and figures that show whether the responses were complete.
async fn measure(api: &ApiClient) -> anyhow::Result<Measurements> {
    let mut measurements = Measurements::new();
    let mut counted = 0_u64;
    let mut truncated = 0_u32;
    let elsewhere = humantime::format_rfc3339_seconds(SystemTime::now() + EVICTION_OFFSET);
    let eviction = format!("/timeline?from={elsewhere}&span=1m");
    let repeated = SPANS.into_iter().map(|span| (span, span, None));
    for (label, span, before) in repeated.chain([("3h, not cached", "3h", Some(&eviction))]) {
        let mut latencies = Vec::new();
        for _ in 0..SAMPLES {
            if let Some(path) = before {
                api.get(path).await?;
            }
            let started = Instant::now();
            let body = api.timeline(span).await?;
            latencies.push(started.elapsed().as_secs_f64() * 1000.0);
            let timeline: Timeline = serde_json::from_slice(&body)?;
            counted = counted.max(timeline.buckets.iter().map(|bucket| bucket.messages).sum());
            truncated += u32::from(timeline.truncated);
        }
        measurements.push((label, Summary::of(latencies.into_iter()).context("no requests were sent")?.median));
    }
    measurements.extend([("messages counted", counted as f64), ("truncated responses", f64::from(truncated))]);
    Ok(measurements)
}
