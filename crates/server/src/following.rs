//! Detects replicas on this node that cannot follow their leaders, for readiness, metrics and admin calls.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::catalog_lease::CatalogLease;
use dwell_consensus::group::Group;
use dwell_consensus::peer::{Divergence, Groups};
use dwell_consensus::progress::STALL_TIMEOUT;
use dwell_consensus::types::GroupId;
use dwell_proto::DEFAULT_NAMESPACE;
use parking_lot::Mutex;
use prometheus::{IntGauge, Registry};
use tokio::time::Instant;

use crate::overview::Overview;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The reason why a replica does not follow its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// It refuses the leader's log.
    #[error(transparent)]
    Diverged(Divergence),
    /// It makes no progress, whatever the cause.
    #[error("the replica is stalled at index {applied}, while the leader has committed index {leader_commit}")]
    Stalled { applied: u64, leader_commit: u64 },
}

/// The position of a replica that is behind its leader.
#[derive(Debug, Clone, Copy)]
struct Lag {
    applied: u64,
    leader_commit: u64,
    /// When the replica was first seen to be behind at `applied`.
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

/// The monitor of a node's replicas. Cheap to clone.
#[derive(Clone)]
pub struct Following(Arc<Inner>);

struct Inner {
    peers: Groups,
    overview: Overview,
    lags: Mutex<BTreeMap<GroupId, Lag>>,
    diverged: IntGauge,
    stalled: IntGauge,
    lease_valid: IntGauge,
}

impl Following {
    /// Creates the monitor. Fails if its metrics are already registered.
    pub fn new(peers: Groups, overview: Overview, registry: &Registry) -> Result<Following, prometheus::Error> {
        let gauge = |name: &str, help: &str| {
            let gauge = IntGauge::new(name, help)?;
            registry.register(Box::new(gauge.clone())).map(|()| gauge)
        };
        Ok(Following(Arc::new(Inner {
            peers,
            overview,
            lags: Mutex::default(),
            diverged: gauge("dwell_replicas_diverged", "Replicas with committed entries that their leader lacks.")?,
            stalled: gauge("dwell_replicas_stalled", "Replicas that are behind their leader and make no progress.")?,
            lease_valid: gauge("dwell_catalog_lease_valid", "1 if this node holds a catalog lease.")?,
        })))
    }

    /// Returns why a replica does not follow its leader, if it does not.
    pub fn fault(&self, group: &Group) -> Option<Fault> {
        let stall = || self.0.lags.lock().get(&group.group_id)?.stall(applied_index(group));
        self.0.peers.divergence(group.group_id).map(Fault::Diverged).or_else(stall)
    }

    /// Describes the fault of a replica, naming its namespace.
    pub fn describe(&self, group: &Group) -> Option<String> {
        let (fault, catalog) = (self.fault(group)?, self.0.overview.catalog());
        let name = if group.is_system() { DEFAULT_NAMESPACE } else { &catalog.of_group(group.group_id)?.name };
        Some(format!("cannot follow the leader of namespace `{name}`: {fault}"))
    }

    /// Monitors the replicas that `groups` returns. Never completes.
    pub async fn run(self, lease: CatalogLease, groups: impl Fn() -> Vec<Group>) {
        let mut faulty = BTreeSet::new();
        loop {
            self.0.lease_valid.set(lease.holder().try_acquire().is_ok().into());
            // Not held across the sleep: removing a replica waits for the clones of its group.
            {
                let groups = groups();
                self.observe(&groups, lease.leader_commit());
                faulty = self.report(&groups, &faulty);
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    fn observe(&self, groups: &[Group], system_commit: u64) {
        let (catalog, leads) = (self.0.overview.catalog(), self.0.overview.leads());
        let leader_commit = |group: &Group| {
            if group.is_system() {
                return self.0.overview.members().contains_key(&group.node_id).then_some(system_commit);
            }
            // A joining replica may spend a long time on its snapshot, and a leaving one is sent nothing.
            let record = catalog.of_group(group.group_id)?;
            let is_voter = record.nodes.contains(&group.node_id) && !record.joining.contains(&group.node_id);
            is_voter.then_some(leads.get(&group.group_id)?.1.committed_index)
        };
        let mut lags = self.0.lags.lock();
        let observed = groups.iter().filter(|group| !group.gate.is_recovering()).filter_map(|group| {
            let lag = Lag::observe(lags.get(&group.group_id).copied(), applied_index(group), leader_commit(group)?)?;
            Some((group.group_id, lag))
        });
        *lags = observed.collect();
    }

    /// Updates the metrics, logs the faults that are not `known`, and returns the faulty groups.
    fn report(&self, groups: &[Group], known: &BTreeSet<GroupId>) -> BTreeSet<GroupId> {
        let faults: BTreeMap<_, _> =
            groups.iter().filter_map(|group| Some((group.group_id, self.fault(group)?))).collect();
        for (group_id, fault) in faults.iter().filter(|(group_id, _)| !known.contains(group_id)) {
            tracing::warn!(group_id, %fault, "a replica cannot follow its leader");
        }
        let diverged = faults.values().filter(|fault| matches!(fault, Fault::Diverged(_))).count();
        self.0.diverged.set(diverged as i64);
        self.0.stalled.set((faults.len() - diverged) as i64);
        faults.into_keys().collect()
    }
}

fn applied_index(group: &Group) -> u64 {
    group.last_applied().map_or(0, |applied| applied.index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_replica_is_stalled_only_if_it_stays_behind_without_progress() {
        let (idle, behind) = (Lag::observe(None, 5, 5), Lag::observe(None, 5, 6));
        tokio::time::advance(STALL_TIMEOUT).await;
        let stall = |previous, applied| Lag::observe(previous, applied, 9).unwrap().stall(applied);
        assert_eq!(stall(behind, 5), Some(Fault::Stalled { applied: 5, leader_commit: 9 }));
        assert_eq!((stall(behind, 6), stall(idle, 5)), (None, None));
    }
}
