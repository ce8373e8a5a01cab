//! The backlog workload (group `c`), which fills a queue and then drains it.

use std::path::Path;
use std::time::Duration;

use dwell_load::{Consume, Due, LoadSpec, Produce, Until};

use super::contestant::Contestant;
use super::defaults::{BODY, WINDOW, consume, load};
use super::measure::{Measurement, latency, measure};
use super::units::short;
use crate::assignment::{Assignment, Kind};
use crate::results::Outcome;
use crate::systems::Cluster;

/// The shortest delay of a delayed message.
const DELAY_MS: u64 = 20_000;
/// The number of shuffled messages per millisecond of random delay. It is close to the publish rate, so that messages
/// from most of the backlog become due together.
const SHUFFLED_PER_MS: u64 = 25;

/// The delays of the messages in a backlog.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Delays {
    None,
    /// Messages become due in publish order.
    Equal,
    Random,
}

/// A workload that publishes all messages before it consumes any.
#[derive(Debug, Clone, PartialEq)]
pub struct Backlog {
    /// The number of messages in the full backlog.
    depth: u64,
    delays: Delays,
}

impl Backlog {
    /// Returns a backlog of `depth` messages that have no delay.
    pub fn immediate(depth: u64) -> Backlog {
        Backlog { depth, delays: Delays::None }
    }

    /// Returns backlogs of `depth` messages with no delays, equal delays and random delays.
    pub fn variants(depth: u64) -> [Backlog; 3] {
        [Delays::None, Delays::Equal, Delays::Random].map(|delays| Backlog { depth, delays })
    }

    /// Returns whether the workload can run on the given system.
    pub fn supports(&self, kind: Kind) -> bool {
        self.delays == Delays::None || kind == Kind::Dwell
    }

    /// Returns the workload's name in the results.
    pub fn name(&self) -> String {
        let delays = match self.delays {
            Delays::None => "",
            Delays::Equal => " delayed, in order",
            Delays::Random => " delayed, shuffled",
        };
        format!("c: backlog of {}{delays}, 1 KiB, 4x256", short(self.depth))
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
        // The drain rate must not be limited by the rate at which messages become due.
        tokio::time::sleep(Duration::from_millis(self.longest_delay_ms().unwrap_or(0))).await;
        let drained = measure(&cluster, &drain).await?;
        outcome.set("drain_messages_per_second", drained.report.receive_rate);
        drained.costs(&mut outcome, self.depth, BODY);
        outcome.set("drain_server_cpu_s_per_1000", outcome.metrics["server_cpu_s_per_1000"]);
        let read_bytes = drained.after.read_bytes.saturating_sub(drained.before.read_bytes);
        outcome.set("drain_read_bytes_per_message", read_bytes as f64 / self.depth as f64);
        // Include the cost of filling the queue and of the wait, so that CPU time and bytes written cover a message's
        // whole lifetime.
        let filled = Measurement { after: drained.before, ..filled };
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

    fn longest_delay_ms(&self) -> Option<u64> {
        match self.delays {
            Delays::None => None,
            Delays::Equal => Some(DELAY_MS),
            Delays::Random => Some(DELAY_MS + self.depth / SHUFFLED_PER_MS),
        }
    }

    fn fill(&self, cluster: &Cluster) -> Assignment {
        let (producers, in_flight) = WINDOW;
        let until = Until::Messages(self.depth);
        let due = self.longest_delay_ms().map(|ms_max| Due::After { ms_min: DELAY_MS, ms_max });
        let produce = Produce { producers, in_flight, body_bytes: BODY, until, rate: None, due };
        load(cluster, 1, produce, None)
    }
}

/// Returns the load parameters for consuming the messages that `fill` published.
fn drain(fill: &Assignment) -> Assignment {
    let expect = fill.spec.produce.as_ref().map(Produce::shares).unwrap_or_default();
    let spec = LoadSpec { produce: None, consume: Some(Consume { expect, ..consume() }), ..fill.spec.clone() };
    Assignment { declare: false, spec, ..fill.clone() }
}
