//! Compares one queue in a partitioned namespace with one in an ordinary namespace.

use std::path::Path;

use anyhow::Context as _;
use dwell_client::{ClientOptions, NamespaceSettings, QueueSettings};
use dwell_load::{Consume, Due, DwellDriver, LoadReport, LoadSpec, Produce, Until};

use super::fixture::{Fixture, Leaders, QUEUE, make, until};
use super::table::{Measurements, most};
use crate::workloads::{BODY, CREDIT, TIMEOUT_SECONDS, WINDOW};

const NAMESPACE: &str = "shop";
/// The number of producers, and of consumers.
const CLIENTS: u32 = 9;
/// The number of messages that are due at one instant.
const BURST: u64 = 18_000;
/// The time for publishing them, which must suffice under the CPU quota.
const BURST_LEAD_MS: u64 = 20_000;
const YEAR_MS: u64 = 365 * 24 * 3_600_000;

/// Measures throughput, the lateness in a burst and the distribution of a backlog. 0 `partitions` means none.
pub async fn measure(
    dwell: &Path,
    partitions: u32,
    nodes: usize,
    cores: f64,
    seconds: f64,
) -> anyhow::Result<Measurements> {
    let mut fixture = Fixture::start(dwell, nodes, Leaders::Balanced).await?;
    let mut settings = NamespaceSettings::default().replicas(3);
    settings.partitions = partitions;
    fixture.client.create_namespace(NAMESPACE, settings).await?;
    fixture.client.with_namespace(NAMESPACE).declare_queue(QUEUE, QueueSettings::default()).await?;
    fixture.limit(cores)?;

    // All clients have one IP address here, so they would all be sent to one coordinator.
    let options = ClientOptions::default().namespace(NAMESPACE).follow_leader(partitions == 0);
    let run = async |until, due, is_consumed: bool| -> anyhow::Result<LoadReport> {
        let produce = Produce { producers: CLIENTS, in_flight: WINDOW.1, body_bytes: BODY, until, rate: None, due };
        let consume =
            Consume { consumers: CLIENTS, credit: CREDIT, expect: Vec::new(), drain_timeout_seconds: TIMEOUT_SECONDS };
        let consume = is_consumed.then_some(consume);
        let spec = LoadSpec { run: rand::random(), queues: vec![QUEUE.to_owned()], produce: Some(produce), consume };
        make(DwellDriver::new(fixture.cluster.client_addresses(), options.clone())?.prepare(spec).await?).await
    };

    run(Until::Seconds(1.0), None, true).await?;
    let steady = run(Until::Seconds(seconds), None, true).await?;

    let due = Due::Within { from_ms: BURST_LEAD_MS, span_ms: 0, shuffled: true };
    let burst = run(Until::Messages(BURST), Some(due), true).await?;
    anyhow::ensure!(burst.publish_seconds * 1000.0 < BURST_LEAD_MS as f64, "the burst was due before it was published");
    let lateness = burst.release_lateness.context("no delayed message was received")?;

    let backlog = run(Until::Messages(BURST), Some(Due::After { ms_min: YEAR_MS, ms_max: YEAR_MS }), false).await?;
    let describe = async || fixture.client.describe_namespace(NAMESPACE).await;
    until("the backlog is reported", async || Ok(describe().await?.messages == backlog.confirmed)).await?;
    let largest = most(fixture.client.placement().await?.nodes.iter().map(|node| node.bytes as f64));

    Ok(vec![
        ("messages/s", steady.received as f64 / steady.total_seconds),
        ("burst: lateness p99, ms", lateness.p99_ms),
        ("largest share of the backlog", largest / describe().await?.bytes as f64),
    ])
}
