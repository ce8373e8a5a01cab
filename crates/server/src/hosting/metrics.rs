//! Metrics of placing and moving.

use dwell_placement::Reason;
use prometheus::{IntCounter, IntCounterVec, IntGauge, Opts, Registry};

/// Cheap to clone.
#[derive(Clone)]
pub struct HostingMetrics {
    pub(super) moves: IntCounterVec,
    pub(super) overdue: IntGauge,
    pub(super) leaderless: IntGauge,
    pub(super) handovers: IntCounter,
    pub(super) resting: IntGauge,
}

impl HostingMetrics {
    /// Errors: they are registered already.
    pub fn register(registry: &Registry) -> Result<HostingMetrics, prometheus::Error> {
        let help = "Moves of namespaces that this node has begun as the cluster's leader, by their reason.";
        let moves = IntCounterVec::new(Opts::new("dwell_moves_total", help), &["reason"])?;
        for reason in Reason::ALL {
            // So that the first of them is seen to be one more.
            moves.with_label_values(&[reason.name()]);
        }
        let help = "Moves of namespaces that have taken far longer than they should, as the cluster's leader sees it.";
        let overdue = IntGauge::new("dwell_moves_overdue", help)?;
        let help = "Namespaces that no node leads, as the cluster's leader sees it.";
        let leaderless = IntGauge::new("dwell_cluster_leaderless", help)?;
        let help = "Leaderships of namespaces that this node has handed to one that had fewer.";
        let handovers = IntCounter::new("dwell_handovers_total", help)?;
        let resting = IntGauge::new(
            "dwell_replicas_resting",
            "Replicas of namespaces that have a leader, all that it has, and nothing to do.",
        )?;
        registry.register(Box::new(moves.clone()))?;
        registry.register(Box::new(overdue.clone()))?;
        registry.register(Box::new(leaderless.clone()))?;
        registry.register(Box::new(handovers.clone()))?;
        registry.register(Box::new(resting.clone()))?;
        Ok(HostingMetrics { moves, overdue, leaderless, handovers, resting })
    }
}
