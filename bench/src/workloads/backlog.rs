//! The backlog workload (group `c`), which fills a queue and then drains it.

use std::path::Path;

use dwell_load::{Consume, LoadSpec, Produce, Until};

use super::contestant::Contestant;
use super::defaults::{BODY, WINDOW, consume, load};
use super::measure::{latency, measure};
use super::units::short;
use crate::assignment::Assignment;
use crate::results::Outcome;
use crate::systems::Cluster;

/// A workload that publishes all messages before it consumes any.
#[derive(Debug, Clone, PartialEq)]
pub struct Backlog {
    /// The number of messages in the full backlog.
    pub depth: u64,
}

impl Backlog {
    /// Returns the workload's name in the results.
    pub fn name(&self) -> String {
        format!("c: backlog of {}, 1 KiB, 4x256", short(self.depth))
    }

    /// Runs the workload on a new cluster.
    pub async fn measure(&self, contestant: &Contestant, directory: &Path) -> anyhow::Result<Outcome> {
        let cluster = contestant.start(directory).await?;
        let fill = self.fill(&cluster);
        let drain = drain(&fill);
        let mut outcome = Outcome::default();
        let filled = measure(&cluster, &fill).await?;
        anyhow::ensure!(filled.report.failed == 0, "{} publishes failed", filled.report.failed);
        outcome.set("fill_messages_per_second", filled.report.publish_rate);
        latency(&mut outcome, "fill_confirm", filled.report.confirm_latency);
        outcome.curves.insert("fill rate (messages/s) by depth".to_owned(), filled.rate_by_depth(0));
        let drained = measure(&cluster, &drain).await?;
        outcome.set("drain_messages_per_second", drained.report.receive_rate);
        drained.costs(&mut outcome, self.depth, BODY);
        // Include the cost of filling the queue, so that CPU time and bytes written cover a message's whole lifetime.
        let mut filling = Outcome::default();
        filled.costs(&mut filling, self.depth, BODY);
        for (name, cost) in filling.metrics {
            *outcome.metrics.entry(name).or_default() += cost;
        }
        // Idle memory usage is measured before the queue is filled. Final and peak usage are measured after it is
        // drained.
        filled.memory(&mut outcome);
        for name in ["memory_after_mib", "memory_peak_mib"] {
            let mut draining = Outcome::default();
            drained.memory(&mut draining);
            outcome.set(name, draining.metrics[name]);
        }
        let full = drained.before;
        outcome.set("memory_full_mib", full.resident_bytes as f64 / crate::systems::NODES as f64 / (1024.0 * 1024.0));
        outcome.curves.insert("drain rate (messages/s) by depth".to_owned(), drained.rate_by_depth(self.depth));
        outcome.curves.insert("memory of a node (MiB) by depth, filling".to_owned(), filled.memory_by_depth(0));
        outcome
            .curves
            .insert("memory of a node (MiB) by depth, draining".to_owned(), drained.memory_by_depth(self.depth));
        cluster.stop().await?;
        Ok(outcome)
    }

    fn fill(&self, cluster: &Cluster) -> Assignment {
        let (producers, in_flight) = WINDOW;
        let until = Until::Messages(self.depth);
        let produce = Produce { producers, in_flight, body_bytes: BODY, until, rate: None, due: None };
        load(cluster, 1, produce, None)
    }
}

/// Returns the load parameters for consuming the messages that `fill` published.
fn drain(fill: &Assignment) -> Assignment {
    let expect = fill.spec.produce.as_ref().map(Produce::shares).unwrap_or_default();
    let spec = LoadSpec { produce: None, consume: Some(Consume { expect, ..consume() }), ..fill.spec.clone() };
    Assignment { declare: false, spec, ..fill.clone() }
}
