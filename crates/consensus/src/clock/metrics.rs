//! Clock metrics.

use std::collections::BTreeSet;
use std::sync::Arc;

use dwell_metrics::RegistryExt;
use parking_lot::Mutex;
use prometheus::{Gauge, GaugeVec, Opts, Registry};

use super::status::{ClockMode, ClockStatus};
use crate::types::NodeId;

/// The gauges for clock synchronization. Times are in seconds.
#[derive(Clone)]
pub struct ClockMetrics {
    offset: GaugeVec,
    wrong: GaugeVec,
    error: Gauge,
    holdover: Gauge,
    slew: Gauge,
    jump: Gauge,
    /// The nodes whose clock metrics are currently exported.
    shown: Arc<Mutex<BTreeSet<NodeId>>>,
}

impl ClockMetrics {
    /// Registers the clock metrics.
    pub fn register(registry: &Registry) -> Result<ClockMetrics, prometheus::Error> {
        let by_node = |name: &str, help: &str| registry.add(GaugeVec::new(Opts::new(name, help), &["node"])?);
        let single = |name: &str, help: &str| registry.add(Gauge::new(name, help)?);
        Ok(ClockMetrics {
            offset: by_node(
                "dwell_clock_offset_seconds",
                "Offset of a node's wall clock from cluster time, in seconds, as measured by this node. Positive if \
                 the wall clock is ahead.",
            )?,
            wrong: by_node(
                "dwell_clock_outlier",
                "1 if a node's wall clock is not among the majority of clocks that agree, otherwise 0. Always 0 while \
                 no majority agrees.",
            )?,
            error: single(
                "dwell_clock_error_seconds",
                "Time agreed on by a majority of the voters' clocks minus cluster time, in seconds. 0 while no \
                 majority agrees.",
            )?,
            holdover: single(
                "dwell_clock_holdover",
                "1 while no majority of the voters' clocks agrees, otherwise 0. Cluster time then advances with the \
                 leader's monotonic clock, or is still unknown after startup.",
            )?,
            slew: single(
                "dwell_clock_slew_ratio",
                "Rate at which cluster time is slewing toward the time agreed on by a majority of the clocks, from \
                 -0.03 (3% slower) to 0.03 (3% faster).",
            )?,
            jump: single(
                "dwell_clock_jump_seconds",
                "Size of the last step in cluster time, in seconds, caused by a full cluster restart or by setting \
                 the time. 0 if there has been no step since this process started.",
            )?,
            shown: Arc::default(),
        })
    }

    pub(super) fn export(&self, status: &ClockStatus) {
        // Remove metrics only for nodes that have no recent clock sample. Clearing all metrics, even briefly, would
        // reset the timers of pending Prometheus alerts.
        let heard: BTreeSet<NodeId> = status.nodes.iter().map(|node| node.node_id).collect();
        let mut shown = self.shown.lock();
        for gone in shown.difference(&heard) {
            let label = [&*gone.to_string()];
            for gauges in [&self.offset, &self.wrong] {
                // Removal fails only if the series was never exported.
                let _ = gauges.remove_label_values(&label);
            }
        }
        *shown = heard;
        for node in &status.nodes {
            let label = [&*node.node_id.to_string()];
            self.offset.with_label_values(&label).set(seconds(node.offset_us));
            let is_wrong = status.mode == ClockMode::Agreed && !node.agrees;
            self.wrong.with_label_values(&label).set(f64::from(is_wrong));
        }
        self.error.set(seconds(status.error_us.unwrap_or_default()));
        self.holdover.set(f64::from(status.mode != ClockMode::Agreed));
        self.slew.set(status.slew_ppm as f64 / 1e6);
        self.jump.set(seconds(status.jumped_us));
    }
}

fn seconds(us: i64) -> f64 {
    us as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::super::status::NodeClock;
    use super::*;

    fn status(nodes: &[NodeId]) -> ClockStatus {
        let clock = |node_id: &NodeId| NodeClock { node_id: *node_id, offset_us: 0, uncertainty_us: 0, agrees: false };
        ClockStatus {
            cluster_us: Some(1),
            mode: ClockMode::Agreed,
            error_us: Some(0),
            slew_ppm: 0,
            settings: 0,
            jumped_us: 0,
            nodes: nodes.iter().map(clock).collect(),
        }
    }

    /// Returns the number of exported `dwell_clock_outlier` series.
    fn wrong(registry: &Registry) -> usize {
        let families = registry.gather();
        let family = families.iter().find(|family| family.name() == "dwell_clock_outlier");
        family.map_or(0, |family| family.get_metric().len())
    }

    #[test]
    fn a_clock_is_exported_until_its_samples_expire() {
        let registry = Registry::new();
        let metrics = ClockMetrics::register(&registry).unwrap();
        metrics.export(&status(&[1, 2]));
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for _ in 0..20_000 {
                    metrics.export(&status(&[1, 2]));
                }
                is_over.store(true, Ordering::Relaxed);
            });
            while !is_over.load(Ordering::Relaxed) {
                assert_eq!(wrong(&registry), 2);
            }
        });
        metrics.export(&status(&[2]));
        assert_eq!(wrong(&registry), 1);
    }
}
