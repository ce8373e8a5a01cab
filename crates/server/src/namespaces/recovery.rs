//! Completes the recovery of replicas that lost data, and records recovery metrics.

use std::time::Duration;

use dwell_consensus::group::{Consistency, Group};
use dwell_consensus::replica::lifecycle::ReplicaStorage;
use dwell_machine::{Command, Identify, Machine};
use dwell_metrics::RegistryExt as _;
use dwell_storage::corruption::{CorruptPart, Corruption};
use prometheus::{IntCounterVec, IntGauge, Registry};

/// The interval at which a replica checks whether its group has dealt with a data loss.
const LOSS_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Metrics for replica corruption and recovery. Cheap to clone.
#[derive(Clone)]
pub struct RecoveryMetrics {
    corruption: IntCounterVec,
    system_recovering: IntGauge,
    recovering: IntGauge,
    offline: IntGauge,
}

/// A guard that increments a gauge when created and decrements it when dropped.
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
    /// Registers the recovery metrics.
    ///
    /// # Errors
    /// Fails if the metrics are already registered.
    pub fn register(registry: &Registry) -> Result<RecoveryMetrics, prometheus::Error> {
        let help = "Corrupt, missing, outdated or foreign files found on this node, by location: `log`, `state` or \
                    `snapshot`.";
        let corruption =
            registry.counter_by("dwell_corruption_total", help, "where", &CorruptPart::ALL.map(CorruptPart::name))?;
        let help = "1 while this node's replica of `default` is recovering from its peers and does not vote.";
        let system_recovering = registry.gauge("dwell_recovering", help)?;
        let help = "Degraded replicas on this node, excluding the `default` namespace, by state: `recovering` (from \
                    their peers) or `offline`.";
        let degraded = registry.gauge_vec("dwell_replicas_degraded", help, &["state"])?;
        let [recovering, offline] = ["recovering", "offline"].map(|state| degraded.with_label_values(&[state]));
        Ok(RecoveryMetrics { corruption, system_recovering, recovering, offline })
    }

    /// Logs and counts corruption that was found in a replica.
    pub fn record(&self, fault: &Corruption) {
        tracing::error!("{fault}");
        self.corruption.with_label_values(&[fault.part.name()]).inc();
    }

    /// Counts a replica as offline until the returned guard is dropped.
    pub fn offline(&self) -> GaugeGuard {
        GaugeGuard::new(&self.offline)
    }
}

/// Completes the recovery of a newly started replica, and any that begins later. Runs until the future is dropped.
pub async fn complete(group: Group, storage: ReplicaStorage, metrics: RecoveryMetrics) {
    tokio::join!(complete_recoveries(&group, &storage, &metrics), retire_losses(&group, &storage));
}

async fn complete_recoveries(group: &Group, storage: &ReplicaStorage, metrics: &RecoveryMetrics) {
    loop {
        complete_once(group.clone(), storage, metrics).await;
        group.recovery().gate().begun().await;
        let reason = "the leader reports that this replica has lost acknowledged entries, as after a disk rollback";
        metrics.record(&Corruption::for_group(group.group_id, CorruptPart::Log, reason));
    }
}

/// Waits for a replica to catch up. Then allows the replica to vote and deletes its quarantined files.
async fn complete_once(group: Group, storage: &ReplicaStorage, metrics: &RecoveryMetrics) {
    let group_id = group.group_id;
    if group.recovery().gate().is_recovering() {
        let _counted =
            GaugeGuard::new(if group.is_system() { &metrics.system_recovering } else { &metrics.recovering });
        tracing::warn!(group_id, "recovering the replica from peers; voting suspended until recovery completes");
        if let Err(error) = group.recovery().finish().await {
            // There is no need to retry, because a failed write to the Raft log stops the node.
            return tracing::error!(group_id, %error, "failed to mark the replica as recovered");
        }
        tracing::info!(group_id, "the replica has caught up and can vote again");
    }
    // Move the `Group` handle into the closure, so that the replica cannot finish closing until the files are deleted.
    let remove = move |storage: &ReplicaStorage| {
        let _open = group;
        storage.directories.remove_leftovers(group_id)
    };
    if let Err(error) = storage.on_disk(remove).await {
        tracing::warn!(group_id, %error, "failed to delete quarantined files");
    }
}

/// Stops reporting each accepted data loss once it is settled. Otherwise, any later election would pause the namespace.
async fn retire_losses(group: &Group, storage: &ReplicaStorage) {
    let group_id = group.group_id;
    let loss = group.recovery().gate().accepted_loss();
    loop {
        let term = loss.known().await;
        while !is_loss_settled(group).await {
            tokio::time::sleep(LOSS_POLL_INTERVAL).await;
        }
        loss.forget(term);
        // The replica cannot finish closing while the closure has its handle.
        let open = group.clone();
        let clear = move |storage: &ReplicaStorage| {
            let _open = open;
            storage.directories.clear_lost_data(group_id)
        };
        if let Err(error) = storage.on_disk(clear).await {
            tracing::warn!(group_id, %error, "failed to unmark the replica; a restart may pause the namespace");
        }
    }
}

/// Catches up with the leader, and returns whether that includes its first proposal. Either the proposal has recorded
/// the loss, or the leader was elected without an incomplete replica's vote, and nothing is lost.
async fn is_loss_settled(group: &Group) -> bool {
    group.recovery().catch_up().await;
    let leadership = group.leadership.borrow().clone();
    match leadership.leader {
        // A leader that restarts may keep its term, so the term does not show whether it has proposed since.
        Some((leader, _)) if leader == group.node_id => {
            group.proposer.propose(Command::Identify(Identify::default())).await.is_ok()
        }
        Some(_) => group.read(Consistency::Stale, Machine::leader_term).await.is_ok_and(|term| term >= leadership.term),
        None => false,
    }
}
