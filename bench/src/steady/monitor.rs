//! Accumulates a node's costs and background work, across restarts.

use std::collections::BTreeMap;
use std::time::Duration;

use dwell_local_cluster::{LocalNode, http_get};
use serde::Serialize;

use crate::files::{Files, STATE_DIRECTORY};
use crate::usage::Usage;

/// The time after which a node's metrics are left to the next sample. A node that is starting does not serve them.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(2);

/// The name in the samples, and the Prometheus series, of each counter that is read from a node.
const SERIES: [(&str, &str); 8] = [
    ("snapshots", "dwell_snapshot_seconds_count"),
    ("scrubs_clean", "dwell_scrubs_total{outcome=\"clean\"}"),
    ("scrubs_repaired", "dwell_scrubs_total{outcome=\"repaired\"}"),
    ("scrubs_corrupt", "dwell_scrubs_total{outcome=\"corrupt\"}"),
    ("scrubs_failed", "dwell_scrubs_total{outcome=\"failed\"}"),
    ("scrubbed_bytes", "dwell_scrub_bytes_total"),
    ("archived_bytes", "dwell_archive_uploaded_bytes_total"),
    ("archive_gaps", "dwell_archive_gaps_total"),
];

/// Counter values, by name.
pub type Counters = BTreeMap<&'static str, f64>;

/// The state of one node at one time.
#[derive(Debug, Serialize)]
pub struct NodeSample {
    /// The resident memory, or `None` while the node is down.
    resident_bytes: Option<u64>,
    /// The reason why the node is not ready for clients, or `None` if it is.
    not_ready: Option<String>,
    /// The size of the data directory.
    disk_bytes: u64,
    /// The part of `disk_bytes` that the state store and its snapshots take.
    state_bytes: u64,
    /// The growth of each counter since the first sample.
    totals: Counters,
}

/// The observer of one node.
#[derive(Debug, Default)]
pub struct Monitor {
    /// The process to which `latest` belongs.
    process: Option<u32>,
    latest: Counters,
    /// The growth of each counter since the monitor started.
    pub totals: Counters,
}

impl Monitor {
    /// Starts to observe a node. What the node has done so far is not counted.
    pub async fn start(node: &LocalNode) -> anyhow::Result<Monitor> {
        let mut monitor = Monitor::default();
        monitor.sample(node).await?;
        monitor.totals.values_mut().for_each(|total| *total = 0.0);
        Ok(monitor)
    }

    /// Samples the node.
    pub async fn sample(&mut self, node: &LocalNode) -> anyhow::Result<NodeSample> {
        let mut resident_bytes = None;
        if let Some(process) = node.process_id()
            // The node may be in the middle of being killed.
            && let Ok(usage) = Usage::for_process_tree(process)
        {
            resident_bytes = Some(usage.resident_bytes);
            let mut counters = scrape(node).await;
            counters.insert("cpu_seconds", usage.cpu_seconds);
            counters.insert("write_call_bytes", usage.write_call_bytes as f64);
            counters.insert("dirtied_bytes", usage.written_bytes as f64);
            self.add(process, counters);
        }

        let directory = node.data_directory();
        Ok(NodeSample {
            resident_bytes,
            not_ready: node.not_ready_reason().await,
            disk_bytes: Files::list(&directory)?.bytes(),
            state_bytes: Files::list(&directory.join(STATE_DIRECTORY))?.bytes(),
            totals: self.totals.clone(),
        })
    }

    fn add(&mut self, process: u32, counters: Counters) {
        // The counters of a new process start at zero.
        if self.process.replace(process) != Some(process) {
            self.latest.clear();
        }

        for (name, value) in counters {
            let previous = self.latest.insert(name, value).unwrap_or(0.0);
            *self.totals.entry(name).or_default() += value - previous;
        }
    }
}

/// Returns the counters of [`SERIES`] that the node reports.
async fn scrape(node: &LocalNode) -> Counters {
    let (_, text) = http_get(&node.http_address(), "/metrics", SCRAPE_TIMEOUT).await.unwrap_or_default();
    let values: BTreeMap<_, _> = text.lines().filter_map(|line| line.rsplit_once(' ')).collect();
    SERIES.iter().filter_map(|(name, series)| Some((*name, values.get(series)?.parse().ok()?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_survive_a_restart_and_a_missed_scrape() {
        let mut monitor = Monitor::default();
        monitor.add(1, Counters::from([("snapshots", 2.0)]));
        monitor.add(1, Counters::new());
        monitor.add(1, Counters::from([("snapshots", 5.0)]));
        monitor.add(2, Counters::from([("snapshots", 7.0)]));
        assert_eq!(monitor.totals["snapshots"], 12.0);
    }
}
