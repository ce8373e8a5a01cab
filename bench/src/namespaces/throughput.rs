//! Compares how a workload performs when it runs in a single namespace and when it is spread across many namespaces.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use dwell_client::QueueSettings;
use dwell_load::{Produce, Until};
use futures::future::try_join_all;

use super::fixture::{Fixture, Leaders, make};
use super::table::{Measurements, most};
use crate::workloads::{BODY, WINDOW};

/// The warm-up period, during which clients find the leaders and hibernating namespaces wake up.
const WARM_UP_SECONDS: f64 = 0.5;
/// The number of heavily loaded queues in the noisy-neighbor benchmark.
pub const BUSY_QUEUES: u32 = 8;
/// The publish rate of the lightly loaded queue in the noisy-neighbor benchmark, in messages per second.
const QUIET_RATE: f64 = 100.0;
const QUIET_QUEUE: &str = "quiet";
const FSYNCS: &str = "dwell_log_fsync_seconds_count";

/// The benchmark results, aggregated over all queues.
struct Flow {
    messages_per_second: f64,
    /// The CPU usage of each node, in cores.
    cores: Vec<f64>,
    /// The mean fsync rate per node.
    fsyncs_per_second: f64,
}

/// Measures the throughput of nine queues on CPU-limited nodes.
pub async fn scale(
    dwell: &Path,
    namespaces: u32,
    nodes: usize,
    cores: f64,
    seconds: f64,
) -> anyhow::Result<Measurements> {
    let mut fixture = Fixture::start(dwell, nodes, Leaders::Balanced).await?;
    fixture.create(namespaces).await?;
    limited(fixture, 9, cores, seconds).await
}

/// Measures the throughput of nine namespaces on three CPU-limited nodes. `leading` is the number of nodes that host
/// namespace leaders.
pub async fn spread(dwell: &Path, leading: usize, cores: f64, seconds: f64) -> anyhow::Result<Measurements> {
    let mut fixture = Fixture::start(dwell, 3, Leaders::Chosen).await?;
    fixture.create(9).await?;
    fixture.lead(&[1, 2, 3][..leading]).await?;
    limited(fixture, 9, cores, seconds).await
}

/// Measures throughput and fsyncs per second, first while publishing at the given `rate` and then at full load. Uses 16
/// queues on three nodes, with no CPU quota.
pub async fn fsync(dwell: &Path, namespaces: u32, rate: f64, seconds: f64) -> anyhow::Result<Measurements> {
    const QUEUES: u32 = 16;
    let mut fixture = Fixture::start(dwell, 3, Leaders::Balanced).await?;
    fixture.create(namespaces).await?;
    flow(&fixture, QUEUES, Some(rate), WARM_UP_SECONDS).await?;
    let steady = flow(&fixture, QUEUES, Some(rate), seconds).await?;
    let full = flow(&fixture, QUEUES, None, seconds).await?;
    Ok(vec![
        ("steady: fsyncs/s of a node", steady.fsyncs_per_second),
        ("steady: messages/s", steady.messages_per_second),
        ("steady: cores of all nodes", steady.cores.iter().sum()),
        ("unthrottled: messages/s", full.messages_per_second),
        ("unthrottled: fsyncs/s of a node", full.fsyncs_per_second),
    ])
}

/// Measures the confirm latency of a lightly loaded queue while other queues run at maximum throughput.
pub async fn neighbours(dwell: &Path, namespaces: u32, seconds: f64) -> anyhow::Result<Measurements> {
    let mut fixture = Fixture::start(dwell, 3, Leaders::Balanced).await?;
    fixture.create(namespaces).await?;
    flow(&fixture, BUSY_QUEUES, None, WARM_UP_SECONDS).await?;
    let until = Until::Seconds(seconds);
    let rate = Some(QUIET_RATE);
    let produce = Produce { producers: 1, in_flight: WINDOW.1, body_bytes: BODY, until, rate, due: None };
    let namespace = fixture.namespaces.last().context("no namespaces were created")?;
    namespace.declare_queue(QUIET_QUEUE, QueueSettings::default()).await?;
    let quiet = fixture.load(namespace, QUIET_QUEUE, produce, true).await?;
    let (busy, quiet) = tokio::try_join!(flow(&fixture, BUSY_QUEUES, None, seconds), make(quiet))?;
    let confirms = quiet.confirm_latency.context("no publishes were confirmed")?;
    Ok(vec![
        ("quiet: confirm p50, ms", confirms.p50_ms),
        ("quiet: confirm p99, ms", confirms.p99_ms),
        ("busy: messages/s", busy.messages_per_second),
    ])
}

async fn limited(mut fixture: Fixture, queues: u32, cores: f64, seconds: f64) -> anyhow::Result<Measurements> {
    fixture.limit(cores)?;
    flow(&fixture, queues, None, WARM_UP_SECONDS).await?;
    let before = fixture.leaders().await?;
    let Flow { messages_per_second, cores, .. } = flow(&fixture, queues, None, seconds).await?;
    let changed = fixture.leaders().await?.iter().zip(&before).filter(|(after, before)| after != before).count();
    let mean = cores.iter().sum::<f64>() / cores.len() as f64;
    let busiest = most(cores);
    Ok(vec![
        ("messages/s", messages_per_second),
        ("cores of the busiest node", busiest),
        ("busiest node by the mean", busiest / mean),
        ("leaders that changed meanwhile", changed as f64),
    ])
}

/// Distributes the queues across the namespaces, and runs a producer and a consumer on each queue. `rate` is the
/// combined publish rate.
async fn flow(fixture: &Fixture, queues: u32, rate: Option<f64>, seconds: f64) -> anyhow::Result<Flow> {
    let until = Until::Seconds(seconds);
    let own_rate = rate.map(|rate| rate / f64::from(queues));
    let produce = Produce { producers: 1, in_flight: WINDOW.1, body_bytes: BODY, until, rate: own_rate, due: None };
    let mut loads = Vec::new();
    for (number, namespace) in (0..queues).zip(fixture.namespaces.iter().cycle()) {
        let queue = format!("queue-{number}");
        namespace.declare_queue(&queue, QueueSettings::default()).await?;
        let load = fixture.load(namespace, &queue, produce.clone(), true).await?;
        // Stagger the producers. If they all published at the same instant, fsync batching would be unrealistically
        // effective.
        let offset = Duration::from_secs_f64(rate.map_or(0.0, |rate| f64::from(number) / rate));
        loads.push(async move {
            tokio::time::sleep(offset).await;
            make(load).await
        });
    }
    let fsyncs = fixture.total(FSYNCS).await?;
    let before = fixture.usage()?;
    let began = Instant::now();
    let reports = try_join_all(loads).await?;
    let took = began.elapsed().as_secs_f64();
    let after = fixture.usage()?;
    let received: u64 = reports.iter().map(|report| report.received).sum();
    Ok(Flow {
        messages_per_second: received as f64 / most(reports.iter().map(|report| report.total_seconds)),
        cores: after
            .iter()
            .zip(&before)
            .map(|(after, before)| (after.cpu_seconds - before.cpu_seconds) / took)
            .collect(),
        fsyncs_per_second: (fixture.total(FSYNCS).await? - fsyncs) / took / after.len() as f64,
    })
}
