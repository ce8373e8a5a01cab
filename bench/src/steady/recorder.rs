//! Writes the samples of a steady state as they come, so that an interrupted run leaves usable results.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use dwell_local_cluster::LocalCluster;
use serde::Serialize;
use tokio::time::{Instant, sleep_until};

use super::monitor::{Monitor, NodeSample};
use super::traffic::{Observed, Traffic};
use crate::files::Files;

/// A line of the samples file. Times count from the start of the load.
#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Line<'a> {
    Sample { seconds: f64, clients: &'a Observed, nodes: Vec<NodeSample>, archive_bytes: u64 },
    Event { seconds: f64, name: &'a str },
}

/// A writer for the samples file, in JSON Lines format.
pub struct Recorder {
    file: File,
    began: Instant,
}

impl Recorder {
    /// Replaces the file at `path`, and starts the clock.
    pub fn create(path: &Path) -> anyhow::Result<Recorder> {
        let file = File::create(path).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(Recorder { file, began: Instant::now() })
    }

    /// Takes a sample after every `interval` of `duration`. Returns the monitor of each node.
    pub async fn sample(
        &self,
        cluster: &LocalCluster,
        archive: &Path,
        traffic: &Traffic<'_>,
        interval: Duration,
        duration: Duration,
    ) -> anyhow::Result<Vec<Monitor>> {
        let mut monitors = futures::future::try_join_all(cluster.nodes().iter().map(Monitor::start)).await?;
        let mut offset = Duration::ZERO;
        while offset < duration {
            offset = duration.min(offset + interval);
            sleep_until(self.began + offset).await;
            let seconds = self.began.elapsed().as_secs_f64();
            let clients = traffic.take_observed()?;

            let mut nodes = Vec::new();
            for (monitor, node) in monitors.iter_mut().zip(cluster.nodes()) {
                nodes.push(monitor.sample(node).await?);
            }
            // The archive has thousands of files, and this task also measures latency.
            let archive = archive.to_owned();
            let archive_bytes = tokio::task::spawn_blocking(move || Files::list(&archive)).await??.bytes();
            self.write(&Line::Sample { seconds, clients: &clients, nodes, archive_bytes })?;

            let [lateness, confirm, recall] = [clients.lateness, clients.confirm, clients.recall]
                .map(|latencies| latencies.map_or(f64::NAN, |percentiles| percentiles.p99_ms));
            eprintln!("{seconds:.0} s: p99 in ms: lateness {lateness:.1}, confirm {confirm:.1}, recall {recall:.1}");
        }
        Ok(monitors)
    }

    /// Records that something has just happened.
    pub fn event(&self, name: &str) -> anyhow::Result<()> {
        let seconds = self.began.elapsed().as_secs_f64();
        eprintln!("{seconds:.0} s: {name}");
        self.write(&Line::Event { seconds, name })
    }

    fn write(&self, line: &Line<'_>) -> anyhow::Result<()> {
        Ok((&self.file).write_all(format!("{}\n", serde_json::to_string(line)?).as_bytes())?)
    }
}
