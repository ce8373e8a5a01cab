//! Measures throughput and stalls while messages are scheduled without a pause.

use std::path::Path;

use super::apply_time;
use super::pending::{BODY_BYTES, Pending};
use crate::results::Outcome;
use crate::workloads::contestant::Contestant;
use crate::workloads::measure::{MIB, Measurement, latency, measure_with};
use crate::workloads::units::bytes;

/// A workload that schedules messages as fast as the cluster confirms them.
#[derive(Debug, Clone, PartialEq)]
pub struct Scheduling {
    /// The messages to schedule.
    pub pending: Pending,
}

impl Scheduling {
    /// Returns the workload's name in the results.
    pub fn name(&self) -> String {
        format!("d: scheduling {}, {}", self.pending.name(), bytes(BODY_BYTES))
    }

    /// Runs the workload on a new cluster.
    pub async fn measure(&self, contestant: &Contestant, directory: &Path) -> anyhow::Result<Outcome> {
        let cluster = contestant.start(directory).await?;
        let longest_apply = |ended| apply_time::longest_seconds(cluster.metrics_addresses(), ended);
        let (scheduled, seconds) = measure_with(&cluster, &self.pending.assignment(&cluster), longest_apply).await?;
        cluster.stop().await?;
        let mut outcome = outcome(&scheduled);
        outcome.set("apply_max_ms", seconds * 1000.0);
        outcome.set("confirm_gap_longest_ms", scheduled.report.confirm_gap_ms_max);
        outcome.set("publishes_failed", scheduled.report.failed as f64);
        Ok(outcome)
    }
}

/// Returns the rate, confirm latency and resource usage of a load test that scheduled messages.
pub(super) fn outcome(scheduled: &Measurement) -> Outcome {
    let report = &scheduled.report;
    let mut outcome = Outcome::default();
    outcome.set("schedule_messages_per_second", report.publish_rate);
    latency(&mut outcome, "schedule_confirm", report.confirm_latency);
    scheduled.costs(&mut outcome, report.confirmed, BODY_BYTES);
    scheduled.memory(&mut outcome);
    outcome.set("memory_full_mib", scheduled.after.resident_bytes as f64 / scheduled.nodes as f64 / MIB);
    outcome.curves.insert("schedule rate (messages/s) by depth".to_owned(), scheduled.rate_by_depth(0));
    outcome.curves.insert("memory of a node (MiB) by depth, scheduling".to_owned(), scheduled.memory_by_depth(0));
    outcome
}
