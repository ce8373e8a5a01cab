//! Flow control that slows a namespace's publishes while RocksDB compaction is behind.
//!
//! A RocksDB write stall blocks every command of a namespace, including acks and timers. Like TiKV's flow controller,
//! the leader therefore limits the rate of new data before it enters Raft. The rate falls as the [`CompactionDebt`]
//! grows, so it settles where compaction keeps up.

mod metrics;
mod pacer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dwell_consensus::group::Group;
use dwell_consensus::peer::announcements::Announcements;
use dwell_consensus::peer::announcer::Announcer;
use dwell_consensus::proposer::FairnessKey;
use dwell_consensus::runtime::blocking;
use dwell_consensus::types::{GroupId, NodeId};
use dwell_storage::state::CompactionDebt;
use parking_lot::Mutex;
use prometheus::Registry;

use self::metrics::ThrottleMetrics;
use self::pacer::Pacer;

/// The interval between samples of the compaction debt.
const INTERVAL: Duration = Duration::from_millis(500);
/// The maximum pressure that another node can cause, which corresponds to 32 MiB/s. A follower that cannot sustain this
/// rate falls behind instead of slowing the namespace further.
const PEER_PRESSURE_MAX: u32 = 60;

/// The publish rate limits of a node's namespaces. Cheap to clone.
#[derive(Clone)]
pub struct PublishThrottle {
    inner: Arc<Inner>,
}

struct Inner {
    /// Whether `pacers` has any entries. Can be read without taking the lock.
    is_active: AtomicBool,
    /// The rate limiters of the groups that are under pressure.
    pacers: Mutex<BTreeMap<GroupId, Pacer>>,
    metrics: ThrottleMetrics,
}

impl PublishThrottle {
    /// Creates the throttle and registers its metrics.
    pub fn new(registry: &Registry) -> Result<PublishThrottle, prometheus::Error> {
        let metrics = ThrottleMetrics::register(registry)?;
        let inner = Inner { is_active: AtomicBool::new(false), pacers: Mutex::default(), metrics };
        Ok(PublishThrottle { inner: Arc::new(inner) })
    }

    /// Charges a publish of `bytes` to a client, and returns the time for which the client must wait, if any. A request
    /// of zero bytes, such as a transaction that contains only acks, never waits.
    pub fn charge(&self, group: GroupId, client: FairnessKey, bytes: usize) -> Option<Duration> {
        if bytes == 0 || !self.inner.is_active.load(Ordering::Relaxed) {
            return None;
        }
        let delay = self.inner.pacers.lock().get_mut(&group)?.charge(client, bytes)?;
        self.inner.metrics.throttled_seconds.inc_by(delay.as_secs_f64());
        Some(delay)
    }

    /// Periodically samples the debt of the local replicas, announces it to the other members, and adjusts the rates.
    /// Never completes.
    pub async fn watch(
        self,
        groups: impl Fn() -> Vec<Group>,
        own_id: NodeId,
        announcer: Announcer,
        members: Announcements,
    ) {
        loop {
            let replicas = groups();
            let debts = blocking::offload(move || sample(&replicas)).await.unwrap_or_default();
            self.inner.metrics.set(&debts);
            let pressures = debts.iter().map(|(group, debt)| (*group, debt.pressure()));
            let local: BTreeMap<_, _> = pressures.filter(|(_, pressure)| *pressure > 0).collect();
            self.adjust(&local, &members.peer_compaction_pressure(own_id));
            announcer.set_compaction_pressure(local);
            tokio::time::sleep(INTERVAL).await;
        }
    }

    fn adjust(&self, local: &BTreeMap<GroupId, u32>, peers: &BTreeMap<GroupId, u32>) {
        let mut pacers = self.inner.pacers.lock();
        for group in local.keys().chain(peers.keys()) {
            pacers.entry(*group).or_default();
        }
        pacers.retain(|group, pacer| {
            let [own, peer] = [local, peers].map(|pressures| pressures.get(group).copied().unwrap_or(0));
            pacer.approach(own.max(peer.min(PEER_PRESSURE_MAX)))
        });
        self.inner.is_active.store(!pacers.is_empty(), Ordering::Relaxed);
    }
}

fn sample(groups: &[Group]) -> BTreeMap<GroupId, CompactionDebt> {
    groups.iter().map(|group| (group.group_id, group.reader.compaction_debt())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settle(throttle: &PublishThrottle, local: &[(GroupId, u32)], peers: &[(GroupId, u32)]) {
        for _ in 0..5 {
            throttle.adjust(&local.iter().copied().collect(), &peers.iter().copied().collect());
        }
    }

    fn delay_ms(throttle: &PublishThrottle, group: GroupId, bytes: usize) -> Option<u128> {
        throttle.charge(group, FairnessKey::default(), bytes).map(|delay| delay.as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_namespace_with_debt_is_throttled_and_followers_count_less() {
        let throttle = PublishThrottle::new(&Registry::new()).unwrap();
        settle(&throttle, &[(1, 100)], &[(2, 100)]);
        assert_eq!([1, 2, 3].map(|group| delay_ms(&throttle, group, 8 << 20)), [Some(990), Some(240), None]);
        assert!((throttle.inner.metrics.throttled_seconds.get() - 1.23).abs() < 1e-6);
        settle(&throttle, &[], &[]);
        assert_eq!(delay_ms(&throttle, 1, 8 << 20), None);
        assert!(!throttle.inner.is_active.load(Ordering::Relaxed));
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_without_messages_never_waits() {
        let throttle = PublishThrottle::new(&Registry::new()).unwrap();
        settle(&throttle, &[(1, 100)], &[]);
        assert!((0..100).filter_map(|_| delay_ms(&throttle, 1, 4096)).count() > 0);
        assert_eq!(delay_ms(&throttle, 1, 0), None);
    }
}
