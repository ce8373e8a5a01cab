//! Measures the resource usage of idle namespaces.

use std::path::Path;
use std::time::{Duration, Instant};

use super::fixture::{Fixture, Leaders, process};
use super::table::{Measurements, most};
use crate::usage::Usage;

const READY_TIMEOUT: Duration = Duration::from_secs(300);

/// Creates namespaces on three nodes, measures resource usage once all the namespaces are hibernating, and then
/// restarts one node.
pub async fn measure(dwell: &Path, namespaces: u32, seconds: f64) -> anyhow::Result<Measurements> {
    let mut fixture = Fixture::start(dwell, 3, Leaders::Balanced).await?;
    let empty = fixture.usage()?;
    let began = Instant::now();
    fixture.create(namespaces).await?;
    let created = began.elapsed();
    // Drop the clients, so that keepalive pings on their connections are not counted. The cost of idle connections is
    // measured separately.
    fixture.namespaces.clear();
    fixture.rest(namespaces).await?;

    let before = fixture.usage()?;
    let began = Instant::now();
    tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
    let after = fixture.usage()?;
    let took = began.elapsed().as_secs_f64();
    let growth = |since: &[Usage], of: fn(&Usage) -> f64| most(after.iter().zip(since).map(|(a, b)| of(a) - of(b)));
    let kib_each = |bytes: f64| bytes / 1024.0 / f64::from(namespaces);
    let mut files = 0;
    for node in fixture.cluster.nodes() {
        files = files.max(std::fs::read_dir(format!("/proc/{}/fd", process(node)?))?.count());
    }

    let node = fixture.cluster.node(fixture.cluster.leader(READY_TIMEOUT).await? % 3 + 1)?;
    node.kill().await?;
    let began = Instant::now();
    node.start()?;
    fixture.cluster.wait_ready(READY_TIMEOUT).await?;
    let ready = began.elapsed();
    fixture.rest(namespaces).await?;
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
