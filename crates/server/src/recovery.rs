//! Completes the recovery of replicas that lost data, and reports on it.

use dwell_consensus::group::Group;
use dwell_consensus::lifecycle::ReplicaStorage;
use dwell_storage::damage::{Damage, DamagedPart};
use prometheus::{IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};

/// The metrics of corruption and recovery. Cheap to clone.
#[derive(Clone)]
pub struct RecoveryMetrics {
    corruption: IntCounterVec,
    system_recovering: IntGauge,
    recovering: IntGauge,
    offline: IntGauge,
}

/// Adds one to a gauge for as long as it lives.
pub struct GaugeGuard(IntGauge);

impl GaugeGuard {
    fn new(gauge: &IntGauge) -> GaugeGuard {
        gauge.inc();
        GaugeGuard(gauge.clone())
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl RecoveryMetrics {
    /// Registers the metrics. Fails if they are registered already.
    pub fn register(registry: &Registry) -> Result<RecoveryMetrics, prometheus::Error> {
        let help = "Corrupt, missing, outdated or foreign files found on this node, by part.";
        let corruption = IntCounterVec::new(Opts::new("dwell_corruption_total", help), &["where"])?;
        for part in DamagedPart::ALL {
            corruption.with_label_values(&[part.name()]);
        }
        let help = "1 while this node's replica of `default` recovers from its peers and does not vote.";
        let system_recovering = IntGauge::new("dwell_recovering", help)?;
        let help = "Replicas of other namespaces on this node that are recovering from their peers, or offline.";
        let degraded = IntGaugeVec::new(Opts::new("dwell_replicas_degraded", help), &["state"])?;
        let [recovering, offline] = ["recovering", "offline"].map(|state| degraded.with_label_values(&[state]));
        registry.register(Box::new(corruption.clone()))?;
        registry.register(Box::new(system_recovering.clone()))?;
        registry.register(Box::new(degraded))?;
        Ok(RecoveryMetrics { corruption, system_recovering, recovering, offline })
    }

    /// Logs and counts a fault that was found when a replica was opened.
    pub fn record(&self, fault: &Damage) {
        tracing::error!("{fault}");
        self.corruption.with_label_values(&[fault.part.name()]).inc();
    }

    /// Counts a replica as offline.
    pub fn offline(&self) -> GaugeGuard {
        GaugeGuard::new(&self.offline)
    }
}

/// Lets a newly started replica vote once it has caught up, and then deletes its quarantined files.
pub async fn complete(group: Group, storage: ReplicaStorage, metrics: RecoveryMetrics) {
    let group_id = group.group_id;
    if group.gate.is_recovering() {
        let _counted =
            GaugeGuard::new(if group.is_system() { &metrics.system_recovering } else { &metrics.recovering });
        tracing::warn!(group_id, "the replica is recovering from its peers and does not vote until it has caught up");
        if let Err(error) = group.finish_recovery().await {
            // A log that has failed stops the node.
            return tracing::error!(group_id, %error, "failed to record the end of the recovery");
        }
        tracing::info!(group_id, "the replica has caught up and votes again");
    }
    // The closure owns the group, so that closing the replica waits for the deletion.
    let remove = move |storage: &ReplicaStorage| {
        let _open = group;
        storage.directories.remove_leftovers(group_id)
    };
    if let Err(error) = storage.on_disk(remove).await {
        tracing::warn!(group_id, %error, "failed to delete quarantined files");
    }
}
