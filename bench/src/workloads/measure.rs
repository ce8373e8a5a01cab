//! Runs a load test against a cluster and measures the resource usage of servers and clients.

use std::time::{Duration, Instant};

use dwell_load::{LoadReport, Percentiles};
use tokio::sync::oneshot;

use crate::assignment::Assignment;
use crate::load::LoadTrace;
use crate::load::timeline::Sample;
use crate::load_process::LoadProcess;
use crate::results::{Curve, Outcome};
use crate::systems::Cluster;
use crate::usage::Usage;

/// The number of bytes in a MiB.
pub const MIB: f64 = 1024.0 * 1024.0;
/// How long to wait after the last delivery before measuring resource usage, so that in-flight acknowledgements can
/// complete.
const SETTLE: Duration = Duration::from_millis(200);
/// The memory sampling interval.
const MEMORY_INTERVAL: Duration = Duration::from_millis(500);

/// A future that resolves when all messages of a load test have been published and received.
pub type LoadEnded = oneshot::Receiver<()>;

/// The results and resource usage of one load test.
pub struct Measurement {
    /// The load generator's report.
    pub report: LoadReport,
    /// The load generator's CPU time and progress samples.
    pub trace: LoadTrace,
    /// The total resource usage of the servers just before the load starts, with queues and consumers already set up.
    pub before: Usage,
    /// The total resource usage of the servers immediately after the load ends.
    pub after: Usage,
    /// The highest peak resident memory of any server since it started, or since [`Cluster::take_peak_bytes`].
    pub peak_bytes: u64,
    /// The total resident memory of the servers over time, as `(seconds since the load started, MiB)` points.
    pub memory: Curve,
    /// The number of servers.
    pub nodes: usize,
}

/// Runs a load test and measures resource usage.
pub async fn measure(cluster: &Cluster, assignment: &Assignment) -> anyhow::Result<Measurement> {
    Ok(measure_with(cluster, assignment, |_| async { anyhow::Ok(()) }).await?.0)
}

/// Like [`measure`], but also runs `meanwhile`, which starts with the load and must return once the load has ended.
pub async fn measure_with<T, F: Future<Output = anyhow::Result<T>>>(
    cluster: &Cluster,
    assignment: &Assignment,
    meanwhile: impl FnOnce(LoadEnded) -> F,
) -> anyhow::Result<(Measurement, T)> {
    let mut load = LoadProcess::prepare(assignment).await?;
    tokio::time::sleep(SETTLE).await;
    let before = cluster.usage()?;
    load.begin().await?;
    let (end, ended) = oneshot::channel();
    let ((trace, memory), output) = futures::try_join!(sample_memory(cluster, &mut load, end), meanwhile(ended))?;
    tokio::time::sleep(SETTLE).await;
    let usages = cluster.usages()?;
    let mut after = Usage::default();
    usages.iter().for_each(|usage| after.add(usage));
    let peak_bytes = usages.iter().map(|usage| usage.peak_bytes).max().unwrap_or(0);
    let report = load.report().await?;
    report.check()?;
    Ok((Measurement { report, trace, before, after, peak_bytes, memory, nodes: cluster.nodes() }, output))
}

/// Samples the servers' memory until the load ends, and then signals `end`.
async fn sample_memory(
    cluster: &Cluster,
    load: &mut LoadProcess,
    end: oneshot::Sender<()>,
) -> anyhow::Result<(LoadTrace, Curve)> {
    let began = Instant::now();
    let mut memory = Curve::new();
    let mut tick = tokio::time::interval(MEMORY_INTERVAL);
    let trace = loop {
        tokio::select! {
            measured = load.measured() => break measured?,
            _ = tick.tick() => {
                let resident = cluster.usage()?.resident_bytes;
                memory.push((began.elapsed().as_secs_f64(), resident as f64 / MIB));
            }
        }
    };
    // Most measurements drop the receiver.
    let _ = end.send(());
    Ok((trace, memory))
}

impl Measurement {
    /// Records the CPU time per 1,000 messages, the thread wake-ups per message, and the bytes written to disk per byte
    /// of message body.
    pub fn costs(&self, outcome: &mut Outcome, messages: u64, body_bytes: usize) {
        let thousands = messages.max(1) as f64 / 1000.0;
        let nodes = self.nodes as f64;
        let written = self.after.written_bytes.saturating_sub(self.before.written_bytes) as f64;
        let cpu = self.after.cpu_seconds - self.before.cpu_seconds;
        let wake_ups = self.after.wake_ups.saturating_sub(self.before.wake_ups) as f64;
        outcome.set("server_cpu_s_per_1000", cpu / thousands);
        outcome.set("server_wake_ups_per_message", wake_ups / messages.max(1) as f64);
        outcome.set("client_cpu_s_per_1000", self.trace.client_cpu_seconds / thousands);
        outcome.set("written_bytes_per_node_and_byte", written / nodes / (messages.max(1) as f64 * body_bytes as f64));
    }

    /// Records the nodes' mean memory usage before and after the load test, and the highest peak usage of any node.
    pub fn memory(&self, outcome: &mut Outcome) {
        outcome.set("memory_idle_mib", self.before.resident_bytes as f64 / self.nodes as f64 / MIB);
        outcome.set("memory_idle_anonymous_mib", self.before.anonymous_bytes as f64 / self.nodes as f64 / MIB);
        outcome.set("memory_after_mib", self.after.resident_bytes as f64 / self.nodes as f64 / MIB);
        outcome.set("memory_peak_mib", self.peak_bytes as f64 / MIB);
    }

    /// Returns the mean resident memory per node as a function of queue depth. `initial_depth` is the depth at the
    /// start of the run.
    pub fn memory_by_depth(&self, initial_depth: u64) -> Curve {
        let depth = |seconds: f64| {
            let sample = self.trace.timeline.iter().rfind(|sample| sample.seconds <= seconds);
            sample.map_or(initial_depth, |sample| (initial_depth + sample.confirmed).saturating_sub(sample.received))
        };
        self.memory.iter().map(|(seconds, mib)| (depth(*seconds) as f64, mib / self.nodes as f64)).collect()
    }

    /// Returns messages per second as a function of queue depth, with points at least one second apart.
    pub fn rate_by_depth(&self, initial_depth: u64) -> Curve {
        let mut curve = Curve::new();
        let mut last = self.trace.timeline.first().copied();
        for sample in &self.trace.timeline {
            let Some(before) = last else { break };
            if sample.seconds - before.seconds < 1.0 {
                continue;
            }
            let done = |sample: &Sample| sample.confirmed + sample.received;
            let rate = (done(sample) - done(&before)) as f64 / (sample.seconds - before.seconds);
            let depth = (initial_depth + sample.confirmed).saturating_sub(sample.received);
            curve.push((depth as f64, rate));
            last = Some(*sample);
        }
        curve
    }
}

/// Adds latency percentiles to `outcome`, with `name` as the metric prefix.
pub fn latency(outcome: &mut Outcome, name: &str, percentiles: Option<Percentiles>) {
    let Some(Percentiles { p50_ms, p99_ms, p999_ms, max_ms, .. }) = percentiles else { return };
    for (quantile, value) in [("p50", p50_ms), ("p99", p99_ms), ("p99.9", p999_ms), ("max", max_ms)] {
        outcome.set(format!("{name}_{quantile}_ms"), value);
    }
}
