//! Measures operation latency, resource usage and restart time while many messages are pending.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;

use super::super::measure::MIB;
use super::Timing;
use super::inventory::Inventory;
use super::pending::{BODY_BYTES, Pending};
use super::scheduling;
use crate::assignment::Kind;
use crate::results::Outcome;
use crate::systems::Cluster;
use crate::workloads::contestant::Contestant;
use crate::workloads::defaults::queue_names;
use crate::workloads::units::bytes;

/// The maximum number of messages to browse and then reschedule or recall. The workload uses a tenth of the backlog,
/// capped at this number.
const BROWSED_MAX: u64 = 100_000;
/// The publish rate and delays of the probe messages. These messages are used to measure how late deliveries are when
/// the queue has a large backlog.
const DUE_MEANWHILE: Timing =
    Timing::Delays { per_second: 1000, seconds: 10.0, seconds_min: 5, seconds_max: 5, by_header: false };
/// The maximum time to wait for a restarted node to become ready.
const RESTART_TIMEOUT: Duration = Duration::from_secs(600);

/// A workload that builds a backlog of scheduled messages. It measures delivery lateness and the performance of
/// browsing, forecasting, rescheduling and recalling. Finally, it kills and restarts one node, and then does the same
/// to the whole cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Operations {
    /// The backlog of pending messages.
    pub pending: Pending,
}

impl Operations {
    /// Returns the workload's name in the results.
    pub fn name(&self) -> String {
        format!("d: operations at {}, {}", self.pending.name(), bytes(BODY_BYTES))
    }

    /// Returns whether the workload can run on the given system.
    pub fn supports(&self, kind: Kind) -> bool {
        kind == Kind::Dwell
    }

    /// Runs the workload on a new cluster.
    pub async fn measure(&self, contestant: &Contestant, directory: &Path) -> anyhow::Result<Outcome> {
        let mut cluster = contestant.start(directory).await?;
        let mut outcome = scheduling::outcome(&self.pending.schedule(&cluster).await?);
        let mut inventory = Inventory::new(cluster.addresses(), &queue_names(1)[0], self.pending.messages)?;
        inventory.count().await.context("after scheduling")?;
        lateness(&cluster, &mut outcome).await?;
        self.mutate(&mut inventory, &mut outcome).await?;
        inventory.count().await.context("after mutating")?;
        memory(&cluster, &mut outcome)?;
        restart_node(&mut cluster, &mut outcome).await?;
        restart_all(&mut cluster, &mut inventory, &mut outcome).await?;
        inventory.count().await.context("after the restarts")?;
        cluster.stop().await?;
        Ok(outcome)
    }

    /// Measures the operations sequentially, so that they do not affect each other.
    async fn mutate(&self, inventory: &mut Inventory, outcome: &mut Outcome) -> anyhow::Result<()> {
        let seen = inventory.browse(outcome, (self.pending.messages / 10).min(BROWSED_MAX)).await?;
        let last = *seen.last().context("no messages are pending")?;
        let quarter = seen.len() / 4;
        inventory.forecast(outcome, seen[seen.len() / 2]).await?;
        inventory.reschedule(outcome, &seen[..quarter]).await?;
        inventory.recall(outcome, &seen[quarter..2 * quarter]).await?;
        inventory.recall_before(outcome, last, (seen.len() - 2 * quarter) as u64).await
    }
}

/// Measures delivery lateness. Reuses the existing backlog, because scheduling tens of millions of messages again would
/// be slow.
async fn lateness(cluster: &Cluster, outcome: &mut Outcome) -> anyhow::Result<()> {
    let measured = DUE_MEANWHILE.measure(cluster).await?;
    outcome.metrics.extend(measured.metrics.into_iter().filter(|(name, _)| name.starts_with("lateness")));
    Ok(())
}

/// Kills a follower, or the only node, and measures its restart time.
async fn restart_node(cluster: &mut Cluster, outcome: &mut Outcome) -> anyhow::Result<()> {
    let node = (cluster.leader(&queue_names(1)[0]).await? + 1) % cluster.nodes();
    cluster.kill(node);
    let began = Instant::now();
    cluster.start_missing()?;
    cluster.wait_node_serving(node, RESTART_TIMEOUT).await?;
    outcome.set("node_restart_ready_s", began.elapsed().as_secs_f64());
    Ok(())
}

/// Kills all nodes simultaneously and measures the cluster's restart time.
async fn restart_all(cluster: &mut Cluster, inventory: &mut Inventory, outcome: &mut Outcome) -> anyhow::Result<()> {
    cluster.kill_all();
    let began = Instant::now();
    cluster.start_missing()?;
    let ready = async {
        cluster.wait_serving(RESTART_TIMEOUT).await?;
        anyhow::Ok(began.elapsed().as_secs_f64())
    };
    let confirmed = async {
        inventory.schedule_within(RESTART_TIMEOUT).await?;
        anyhow::Ok(began.elapsed().as_secs_f64())
    };
    let (ready, confirmed) = futures::try_join!(ready, confirmed)?;
    outcome.set("cluster_restart_ready_s", ready);
    outcome.set("cluster_restart_confirm_s", confirmed);
    outcome.set("memory_restarted_mib", mean_mib(cluster)?);
    Ok(())
}

/// Records the mean memory usage per node and the peak usage across all nodes after the operations have run.
fn memory(cluster: &Cluster, outcome: &mut Outcome) -> anyhow::Result<()> {
    let peaks = cluster.usages()?.into_iter().map(|usage| usage.peak_bytes);
    outcome.set("memory_peak_mib", peaks.max().unwrap_or_default() as f64 / MIB);
    outcome.set("memory_after_mib", mean_mib(cluster)?);
    Ok(())
}

/// Returns the mean resident memory per node.
fn mean_mib(cluster: &Cluster) -> anyhow::Result<f64> {
    Ok(cluster.usage()?.resident_bytes as f64 / cluster.nodes() as f64 / MIB)
}

#[cfg(test)]
mod tests {
    use super::super::Spread;
    use super::*;

    #[test]
    fn only_dwell_has_operations_on_pending_messages() {
        let operations = Operations { pending: Pending { messages: 1_000_000, spread: Spread::Bunched } };
        assert_eq!(operations.name(), "d: operations at 1m pending, bunched, 100 B");
        let kinds = [Kind::Dwell, Kind::RabbitMq, Kind::Nats];
        assert_eq!(kinds.map(|kind| operations.supports(kind)), [true, false, false]);
    }
}
