//! The same queues, producers and consumers, in one namespace or in many.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use dwell_client::QueueSettings;
use dwell_load::{Produce, Until};
use futures::future::try_join_all;

use super::scene::{Leaders, Scene, make};
use super::table::{Figures, most};
use crate::workloads::{BODY, WINDOW};

/// Clients find their leaders, and groups wake.
const WARM_UP_SECONDS: f64 = 0.5;
/// Beside the quiet one,
pub const BUSY_QUEUES: u32 = 8;
/// which gets so many messages a second.
const QUIET_RATE: f64 = 100.0;
const QUIET_QUEUE: &str = "quiet";
const FSYNCS: &str = "dwell_log_fsync_seconds_count";

/// What came of the loads of all queues together.
struct Flow {
    messages_per_second: f64,
    /// How much of a core each node took.
    cores: Vec<f64>,
    /// Of a node, in the mean.
    fsyncs_per_second: f64,
}

/// Ten queues on small nodes.
pub async fn scale(dwell: &Path, namespaces: u32, nodes: usize, cores: f64, seconds: f64) -> anyhow::Result<Figures> {
    let mut scene = Scene::start(dwell, nodes, Leaders::Balanced).await?;
    scene.create(namespaces).await?;
    limited(scene, 10, cores, seconds).await
}

/// Nine namespaces on three small nodes, of which so many lead.
pub async fn spread(dwell: &Path, leading: usize, cores: f64, seconds: f64) -> anyhow::Result<Figures> {
    let mut scene = Scene::start(dwell, 3, Leaders::Chosen).await?;
    scene.create(9).await?;
    scene.lead(&[1, 2, 3][..leading]).await?;
    limited(scene, 9, cores, seconds).await
}

/// Sixteen queues on three nodes without a quota: at a rate, and as fast as it goes.
pub async fn fsync(dwell: &Path, namespaces: u32, rate: f64, seconds: f64) -> anyhow::Result<Figures> {
    const QUEUES: u32 = 16;
    let mut scene = Scene::start(dwell, 3, Leaders::Balanced).await?;
    scene.create(namespaces).await?;
    flow(&scene, QUEUES, Some(rate), WARM_UP_SECONDS).await?;
    let steady = flow(&scene, QUEUES, Some(rate), seconds).await?;
    let full = flow(&scene, QUEUES, None, seconds).await?;
    Ok(vec![
        ("steady: fsyncs/s of a node", steady.fsyncs_per_second),
        ("steady: messages/s", steady.messages_per_second),
        ("steady: cores of all nodes", steady.cores.iter().sum()),
        ("unthrottled: messages/s", full.messages_per_second),
        ("unthrottled: fsyncs/s of a node", full.fsyncs_per_second),
    ])
}

/// How long the confirms of a quiet queue take while others are given all that goes.
pub async fn neighbours(dwell: &Path, namespaces: u32, seconds: f64) -> anyhow::Result<Figures> {
    let mut scene = Scene::start(dwell, 3, Leaders::Balanced).await?;
    scene.create(namespaces).await?;
    flow(&scene, BUSY_QUEUES, None, WARM_UP_SECONDS).await?;
    let (until, rate) = (Until::Seconds(seconds), Some(QUIET_RATE));
    let produce = Produce { producers: 1, in_flight: WINDOW.1, body_bytes: BODY, until, rate, due: None };
    let namespace = scene.namespaces.last().context("no namespace")?;
    namespace.declare_queue(QUIET_QUEUE, QueueSettings::default()).await?;
    let quiet = scene.load(namespace, QUIET_QUEUE, produce, true).await?;
    let (busy, quiet) = tokio::try_join!(flow(&scene, BUSY_QUEUES, None, seconds), make(quiet))?;
    let confirms = quiet.confirm_latency.context("nothing was confirmed")?;
    Ok(vec![
        ("quiet: confirm p50, ms", confirms.p50_ms),
        ("quiet: confirm p99, ms", confirms.p99_ms),
        ("busy: messages/s", busy.messages_per_second),
    ])
}

async fn limited(mut scene: Scene, queues: u32, cores: f64, seconds: f64) -> anyhow::Result<Figures> {
    scene.limit(cores)?;
    flow(&scene, queues, None, WARM_UP_SECONDS).await?;
    let before = scene.leaders().await?;
    let Flow { messages_per_second, cores, .. } = flow(&scene, queues, None, seconds).await?;
    let changed = scene.leaders().await?.iter().zip(&before).filter(|(after, before)| after != before).count();
    let (mean, busiest) = (cores.iter().sum::<f64>() / cores.len() as f64, most(cores));
    Ok(vec![
        ("messages/s", messages_per_second),
        ("cores of the busiest node", busiest),
        ("busiest node by the mean", busiest / mean),
        ("leaders that changed meanwhile", changed as f64),
    ])
}

/// Deals the queues out to the namespaces, and gives each a producer and a consumer. `rate` is of all together.
async fn flow(scene: &Scene, queues: u32, rate: Option<f64>, seconds: f64) -> anyhow::Result<Flow> {
    let (until, own_rate) = (Until::Seconds(seconds), rate.map(|rate| rate / f64::from(queues)));
    let produce = Produce { producers: 1, in_flight: WINDOW.1, body_bytes: BODY, until, rate: own_rate, due: None };
    let mut loads = Vec::new();
    for (number, namespace) in (0..queues).zip(scene.namespaces.iter().cycle()) {
        let queue = format!("queue-{number}");
        namespace.declare_queue(&queue, QueueSettings::default()).await?;
        let load = scene.load(namespace, &queue, produce.clone(), true).await?;
        // Producers in step would share fsyncs that those of real users do not.
        let offset = Duration::from_secs_f64(rate.map_or(0.0, |rate| f64::from(number) / rate));
        loads.push(async move {
            tokio::time::sleep(offset).await;
            make(load).await
        });
    }
    let (fsyncs, before, began) = (scene.total(FSYNCS).await?, scene.usage()?, Instant::now());
    let reports = try_join_all(loads).await?;
    let (took, after) = (began.elapsed().as_secs_f64(), scene.usage()?);
    let received: u64 = reports.iter().map(|report| report.received).sum();
    Ok(Flow {
        messages_per_second: received as f64 / most(reports.iter().map(|report| report.total_seconds)),
        cores: after
            .iter()
            .zip(&before)
            .map(|(after, before)| (after.cpu_seconds - before.cpu_seconds) / took)
            .collect(),
        fsyncs_per_second: (scene.total(FSYNCS).await? - fsyncs) / took / after.len() as f64,
    })
}
