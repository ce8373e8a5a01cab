//! Detects local replicas that cannot receive log entries from their leaders. The results are used by readiness checks,
//! metrics and admin calls.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::cluster::catalog_sync::CatalogSync;
use dwell_consensus::group::Group;
use dwell_consensus::peer::{Divergence, PeerGroups};
use dwell_consensus::raft::progress::STALL_TIMEOUT;
use dwell_consensus::types::GroupId;
use dwell_metrics::RegistryExt as _;
use dwell_proto::DEFAULT_NAMESPACE;
use dwell_transport::logging::WARNING_DELAY;
use parking_lot::Mutex;
use prometheus::{IntGauge, Registry};
use tokio::time::Instant;

use crate::namespaces::cluster_view::ClusterView;

/// The maximum number of committed but unapplied log entries that a replica can have and still be considered ready.
pub const LAG_MAX: u64 = 1000;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The reason why a replica cannot replicate from its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// Some of the replica's committed entries conflict with the leader's log.
    #[error(transparent)]
    Diverged(Divergence),
    /// The replica is behind its leader and is not making progress.
    #[error("replication stalled at index {applied} (the leader's commit index is {leader_commit})")]
    Stalled { applied: u64, leader_commit: u64 },
}

/// The log position of a replica that lags behind its leader.
#[derive(Debug, Clone, Copy)]
struct Lag {
    applied: u64,
    leader_commit: u64,
    /// The time at which the replica was first seen stuck at log index `applied`.
    since: Instant,
}

impl Lag {
    fn observe(previous: Option<Lag>, applied: u64, leader_commit: u64) -> Option<Lag> {
        let since = previous.filter(|lag| lag.applied == applied).map_or_else(Instant::now, |lag| lag.since);
        (applied < leader_commit).then_some(Lag { applied, leader_commit, since })
    }

    fn stall(self, applied: u64) -> Option<Fault> {
        let is_stalled = applied == self.applied && self.since.elapsed() >= STALL_TIMEOUT;
        is_stalled.then_some(Fault::Stalled { applied, leader_commit: self.leader_commit })
    }
}

/// Monitors a node's replicas for divergence and stalls. Cheap to clone.
#[derive(Clone)]
pub struct ReplicaHealth(Arc<Inner>);

struct Inner {
    peers: PeerGroups,
    cluster_view: ClusterView,
    lags: Mutex<BTreeMap<GroupId, Lag>>,
    diverged: IntGauge,
    stalled: IntGauge,
    catalog_current: IntGauge,
}

impl ReplicaHealth {
    /// Creates the monitor. Fails if its metrics are already registered.
    pub fn new(
        peers: PeerGroups,
        cluster_view: ClusterView,
        registry: &Registry,
    ) -> Result<ReplicaHealth, prometheus::Error> {
        Ok(ReplicaHealth(Arc::new(Inner {
            peers,
            cluster_view,
            lags: Mutex::default(),
            diverged: registry.gauge(
                "dwell_replicas_diverged",
                "Replicas on this node with committed entries that their leader lacks.",
            )?,
            stalled: registry.gauge(
                "dwell_replicas_stalled",
                "Replicas on this node that are behind their leader and have applied nothing for 10 seconds.",
            )?,
            catalog_current: registry.gauge(
                "dwell_catalog_current",
                "1 if changes to users and namespaces reach this node. Otherwise, it uses the last copy that it received.",
            )?,
        })))
    }

    /// Returns the reason why a replica cannot replicate from its leader, or `None` if the replica is healthy.
    pub fn fault(&self, group: &Group) -> Option<Fault> {
        let stall = || self.0.lags.lock().get(&group.group_id)?.stall(applied_index(group));
        self.0.peers.divergence(group.group_id).map(Fault::Diverged).or_else(stall)
    }

    /// Returns whether the replica is receiving or installing a snapshot.
    pub fn is_receiving_snapshot(&self, group: &Group) -> bool {
        self.0.peers.is_receiving_snapshot(group.group_id)
    }

    /// Describes the replica's problem, or returns `None` if the replica is healthy. The description includes the
    /// namespace name.
    pub fn describe(&self, group: &Group) -> Option<String> {
        let fault = self.fault(group)?;
        let catalog = self.0.cluster_view.catalog();
        let name = if group.is_system() { DEFAULT_NAMESPACE } else { &catalog.by_group_id(group.group_id)?.name };
        Some(format!("cannot follow the leader of namespace `{name}`: {fault}"))
    }

    /// Monitors the replicas that `groups` returns. Never completes.
    pub async fn run(self, catalog_sync: CatalogSync, groups: impl Fn() -> Vec<Group>) {
        let mut faulty = BTreeSet::new();
        loop {
            self.0.catalog_current.set(catalog_sync.is_current().await.into());
            // Drop the `Group` handles before sleeping, because a replica cannot be removed while a handle to it
            // exists.
            {
                let groups = groups();
                self.observe(&groups, catalog_sync.leader_commit());
                faulty = self.report(&groups, &faulty);
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    fn observe(&self, groups: &[Group], system_commit: Option<u64>) {
        let catalog = self.0.cluster_view.catalog();
        let leads = self.0.cluster_view.leads();
        let leader_commit = |group: &Group| {
            if group.is_system() {
                return system_commit.filter(|_| self.0.cluster_view.members().contains_key(&group.node_id));
            }
            // Check only voters for lag. A joining replica may take a long time to install a snapshot, and a replica
            // that is being removed receives no entries.
            let record = catalog.by_group_id(group.group_id)?;
            let is_voter = record.nodes.contains(&group.node_id) && !record.joining.contains(&group.node_id);
            is_voter.then_some(leads.get(&group.group_id)?.1.committed_index)
        };
        let mut lags = self.0.lags.lock();
        let observed = groups.iter().filter(|group| !group.recovery().gate().is_recovering()).filter_map(|group| {
            let lag = Lag::observe(lags.get(&group.group_id).copied(), applied_index(group), leader_commit(group)?)?;
            Some((group.group_id, lag))
        });
        *lags = observed.collect();
    }

    /// Updates the metrics and returns the IDs of the Raft groups whose local replica has a lasting fault. Logs a
    /// warning for each such group that is not already in `known`.
    fn report(&self, groups: &[Group], known: &BTreeSet<GroupId>) -> BTreeSet<GroupId> {
        let faults: BTreeMap<_, _> =
            groups.iter().filter_map(|group| Some((group.group_id, self.fault(group)?))).collect();

        let mut lasting = BTreeSet::new();
        for (&group_id, fault) in &faults {
            let is_lasting = match fault {
                Fault::Diverged(_) => true,
                Fault::Stalled { .. } => {
                    self.0.lags.lock().get(&group_id).is_some_and(|lag| lag.since.elapsed() >= WARNING_DELAY)
                }
            };
            if !is_lasting {
                continue;
            }

            lasting.insert(group_id);
            if !known.contains(&group_id) {
                tracing::warn!(group_id, %fault, "cannot replicate from the leader");
            }
        }

        let diverged = faults.values().filter(|fault| matches!(fault, Fault::Diverged(_))).count();
        self.0.diverged.set(diverged as i64);
        self.0.stalled.set((faults.len() - diverged) as i64);
        lasting
    }
}

fn applied_index(group: &Group) -> u64 {
    group.progress().last_applied().map_or(0, |applied| applied.index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_replica_is_stalled_only_if_it_stays_behind_without_progress() {
        let idle = Lag::observe(None, 5, 5);
        let behind = Lag::observe(None, 5, 6);
        tokio::time::advance(STALL_TIMEOUT).await;
        let stall = |previous, applied| Lag::observe(previous, applied, 9).unwrap().stall(applied);
        assert_eq!(stall(behind, 5), Some(Fault::Stalled { applied: 5, leader_commit: 9 }));
        assert_eq!((stall(behind, 6), stall(idle, 5)), (None, None));
    }
}
