//! What namespaces cost that do nothing.

use std::path::Path;
use std::time::{Duration, Instant};

use super::scene::{Leaders, Scene, process};
use super::table::{Figures, most};
use crate::usage::Usage;

const READY_TIMEOUT: Duration = Duration::from_secs(300);

/// Makes them on three nodes, looks at the nodes when all rest, and starts one anew.
pub async fn measure(dwell: &Path, namespaces: u32, seconds: f64) -> anyhow::Result<Figures> {
    let mut scene = Scene::start(dwell, 3, Leaders::Balanced).await?;
    let (empty, began) = (scene.usage()?, Instant::now());
    scene.create(namespaces).await?;
    let created = began.elapsed();
    // Each has connections of its own, which nodes ping. What those cost is measured elsewhere.
    scene.namespaces.clear();
    scene.rest(namespaces).await?;

    let (before, began) = (scene.usage()?, Instant::now());
    tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
    let (after, took) = (scene.usage()?, began.elapsed().as_secs_f64());
    let growth = |since: &[Usage], of: fn(&Usage) -> f64| most(after.iter().zip(since).map(|(a, b)| of(a) - of(b)));
    let kib_each = |bytes: f64| bytes / 1024.0 / f64::from(namespaces);
    let mut files = 0;
    for node in scene.cluster.nodes() {
        files = files.max(std::fs::read_dir(format!("/proc/{}/fd", process(node)?))?.count());
    }

    let node = scene.cluster.node(scene.cluster.leader(READY_TIMEOUT).await? % 3 + 1)?;
    node.kill().await?;
    let began = Instant::now();
    node.start()?;
    scene.cluster.wait_ready(READY_TIMEOUT).await?;
    let ready = began.elapsed();
    scene.rest(namespaces).await?;
    Ok(vec![
        ("all are created, s", created.as_secs_f64()),
        ("CPU at rest, % of a core", growth(&before, |usage| usage.cpu_seconds) / took * 100.0),
        ("resident memory for each, KiB", kib_each(growth(&empty, |usage| usage.resident_bytes as f64))),
        ("of that not of files, KiB", kib_each(growth(&empty, |usage| usage.anonymous_bytes as f64))),
        ("open files", files as f64),
        ("start until ready, s", ready.as_secs_f64()),
        ("start until all rest again, s", began.elapsed().as_secs_f64()),
    ])
}
