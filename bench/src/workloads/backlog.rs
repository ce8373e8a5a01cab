//! The backlog workload (group `c`), which fills a queue and then drains it.

use std::path::Path;
use std::time::{Duration, Instant};

use dwell_client::Client;
use dwell_load::{Consume, Due, LoadSpec, Produce, Until};

use super::contestant::Contestant;
use super::defaults::{BODY, TIMEOUT_SECONDS, WINDOW, consume, load};
use super::measure::{MIB, Measurement, latency, measure, measure_with};
use super::page_cache;
use super::units::short;
use crate::assignment::{Assignment, Kind};
use crate::results::Outcome;
use crate::systems::Cluster;

/// The shortest delay of a delayed message.
const DELAY_MS: u64 = 2000;
/// The number of shuffled messages per millisecond of random delay. It is close to the publish rate, so that messages
/// from most of the backlog become due together.
const SHUFFLED_PER_MS: u64 = 50;
/// The polling interval while messages are still scheduled.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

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
    /// Whether the servers' files are evicted from the page cache during the drain.
    cold_cache: bool,
}

impl Backlog {
    /// Returns a backlog of `depth` messages that have no delay.
    pub fn immediate(depth: u64) -> Backlog {
        Backlog { depth, delays: Delays::None, cold_cache: false }
    }

    /// Returns backlogs of `depth` messages with no delays, equal delays and random delays.
    pub fn variants(depth: u64, cold_cache: bool) -> [Backlog; 3] {
        [Delays::None, Delays::Equal, Delays::Random].map(|delays| Backlog { depth, delays, cold_cache })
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
        let cache = if self.cold_cache { ", cold cache" } else { "" };
        format!("c: backlog of {}{delays}, 1 KiB, 4x256{cache}", short(self.depth))
    }

    /// Runs the workload on a new cluster.
    pub async fn measure(&self, contestant: &Contestant, directory: &Path) -> anyhow::Result<Outcome> {
        let cluster = contestant.start(directory).await?;
        let fill = self.fill(&cluster);
        let filled = measure(&cluster, &fill).await?;
        anyhow::ensure!(filled.report.failed == 0, "{} publishes failed", filled.report.failed);
        // The drain rate must not be limited by the rate at which messages become due.
        if self.delays != Delays::None {
            wait_until_ready(&fill).await?;
        }
        let peak_bytes = cluster.take_peak_bytes()?;
        let drained = if self.cold_cache {
            page_cache::evict(cluster.directory()).await?;
            measure_with(&cluster, &drain(&fill), |ended| page_cache::evict_until(cluster.directory(), ended)).await?.0
        } else {
            measure(&cluster, &drain(&fill)).await?
        };
        cluster.stop().await?;
        // The wait counts as part of the fill.
        Ok(self.outcome(&Measurement { after: drained.before, peak_bytes, ..filled }, &drained))
    }

    fn outcome(&self, filled: &Measurement, drained: &Measurement) -> Outcome {
        let mut outcome = Outcome::default();
        outcome.set("fill_messages_per_second", filled.report.publish_rate);
        latency(&mut outcome, "fill_confirm", filled.report.confirm_latency);
        outcome.set("drain_messages_per_second", drained.report.receive_rate);
        drained.costs(&mut outcome, self.depth, BODY);
        outcome.set("drain_server_cpu_s_per_1000", outcome.metrics["server_cpu_s_per_1000"]);
        let read_bytes = drained.after.read_bytes.saturating_sub(drained.before.read_bytes);
        outcome.set("drain_read_bytes_per_message", read_bytes as f64 / self.depth as f64);
        // Include the cost of filling the queue, so that CPU time and bytes written cover a message's whole lifetime.
        let mut filling = Outcome::default();
        filled.costs(&mut filling, self.depth, BODY);
        for (name, cost) in filling.metrics {
            *outcome.metrics.entry(name).or_default() += cost;
        }
        filled.memory(&mut outcome);
        let mean_mib = |bytes: u64| bytes as f64 / drained.nodes as f64 / MIB;
        outcome.set("memory_full_mib", mean_mib(drained.before.resident_bytes));
        outcome.set("memory_after_mib", mean_mib(drained.after.resident_bytes));
        outcome.set("memory_peak_mib", filled.peak_bytes.max(drained.peak_bytes) as f64 / MIB);
        outcome.set("drain_memory_peak_mib", drained.peak_bytes as f64 / MIB);
        outcome.set("received_again", drained.report.duplicates as f64);
        outcome.curves.insert("fill rate (messages/s) by depth".to_owned(), filled.rate_by_depth(0));
        outcome.curves.insert("drain rate (messages/s) by depth".to_owned(), drained.rate_by_depth(self.depth));
        outcome.curves.insert("memory of a node (MiB) by depth, filling".to_owned(), filled.memory_by_depth(0));
        outcome
            .curves
            .insert("memory of a node (MiB) by depth, draining".to_owned(), drained.memory_by_depth(self.depth));
        outcome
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

/// Waits until the queue of `fill` has no scheduled messages. Fails if their number stops decreasing.
async fn wait_until_ready(fill: &Assignment) -> anyhow::Result<()> {
    let client = Client::connect(fill.addresses.clone())?;
    let mut fewest = u64::MAX;
    let mut since = Instant::now();
    loop {
        let scheduled = client.queue_counts(&fill.spec.queues[0]).await?.scheduled;
        if scheduled == 0 {
            return Ok(());
        }
        if scheduled < fewest {
            fewest = scheduled;
            since = Instant::now();
        }
        anyhow::ensure!(since.elapsed().as_secs_f64() < TIMEOUT_SECONDS, "{scheduled} messages did not become ready");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the load parameters for consuming the messages that `fill` published.
fn drain(fill: &Assignment) -> Assignment {
    let expect = fill.spec.produce.as_ref().map(Produce::shares).unwrap_or_default();
    let spec = LoadSpec { produce: None, consume: Some(Consume { expect, ..consume() }), ..fill.spec.clone() };
    Assignment { declare: false, spec, ..fill.clone() }
}
