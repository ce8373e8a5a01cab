//! Metrics for namespace placement and moves.

use dwell_metrics::RegistryExt as _;
use prometheus::{IntGauge, Registry};

/// Metrics for replica moves, missing leaders and the hibernation of idle Raft groups. Cheap to clone.
#[derive(Clone)]
pub struct HostingMetrics {
    pub(super) overdue: IntGauge,
    pub(super) leaderless: IntGauge,
    pub(super) hibernated: IntGauge,
}

impl HostingMetrics {
    /// Creates the metrics and adds them to `registry`.
    ///
    /// # Errors
    /// Fails if the metrics are already registered.
    pub fn register(registry: &Registry) -> Result<HostingMetrics, prometheus::Error> {
        let help = "Namespace moves that have been running for more than 5 minutes plus twice the expected copy \
                    time. Reported by the cluster leader.";
        let overdue = registry.gauge("dwell_moves_overdue", help)?;
        let help = "Namespaces without a leader, including those whose nodes are all down. Reported by the cluster \
                    leader.";
        let leaderless = registry.gauge("dwell_cluster_leaderless", help)?;
        let hibernated = registry.gauge(
            "dwell_replicas_hibernated",
            "Namespace replicas on this node that are hibernated because they are idle and up to date.",
        )?;
        Ok(HostingMetrics { overdue, leaderless, hibernated })
    }
}
