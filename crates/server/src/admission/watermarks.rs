//! Watermarks are thresholds for memory, disk space and in-flight work at which a node rejects publishes.
//!
//! Only requests that add data are rejected. Consuming, settling, recalling and administration continue, because they
//! free resources.
//!
//! A namespace accepts publishes while its leader and a majority of its voters have reached no watermark.

mod limits;
mod disk_budget;
mod metrics;
mod disk_space;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dwell_consensus::group::Group;
use dwell_consensus::peer::announcer::Announcer;
use dwell_consensus::proposer::FairnessKey;
use dwell_pools::{Share, Shares};
use dwell_storage::state::StateResources;
use parking_lot::Mutex;
use prometheus::Registry;
use tokio::sync::watch;

use self::disk_budget::DiskBudget;
use self::disk_space::Disk;
pub use self::disk_space::DiskSpace;
pub use self::limits::{Exhausted, WatermarkLimits};
use self::metrics::WatermarkMetrics;
use super::resource_usage::ResourceMeter;

/// The interval between checks of memory and disk usage.
const INTERVAL: Duration = Duration::from_millis(250);
/// The interval between checks while the disk has less than [`NEAR_BYTES`] of headroom.
const NEAR_INTERVAL: Duration = Duration::from_millis(50);
const NEAR_BYTES: u64 = 512 << 20;

/// A summary of the watermarks that a cluster has reached.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Alarms {
    /// Whether this node has reached a watermark.
    pub is_exhausted: bool,
    /// Whether this node's disk is critically low.
    pub is_disk_critical: bool,
    /// Whether this node's disk has no space left for routing.
    pub is_disk_nearly_full: bool,
    /// Whether another node has reached a watermark.
    pub has_exhausted_peer: bool,
}

/// A node's watermarks and current resource usage. Cheap to clone.
#[derive(Clone)]
pub struct Watermarks {
    inner: Arc<Inner>,
}

struct Inner {
    limits: WatermarkLimits,
    in_flight_bytes: Shares<FairnessKey>,
    in_flight: Shares<FairnessKey>,
    /// Whether any node has reached a watermark. Can be read without taking a lock.
    is_any_reached: AtomicBool,
    /// The watermark that this node has reached.
    reached: Mutex<Option<Exhausted>>,
    alarms: watch::Sender<Alarms>,
    disk: Disk,
    metrics: WatermarkMetrics,
}

/// The capacity reserved for an in-flight publish. Hold this guard until the publish is committed.
#[must_use]
pub struct InFlight {
    /// The total size of the messages, in bytes.
    pub bytes: usize,
    _call: Share<FairnessKey>,
    _bytes: Share<FairnessKey>,
}

impl Watermarks {
    /// Creates the watermarks and registers their metrics.
    pub fn new(limits: WatermarkLimits, registry: &Registry) -> Result<Watermarks, prometheus::Error> {
        let metrics = WatermarkMetrics::register(&limits, registry)?;
        let shares = |limit| Shares::new(usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX));
        let in_flight_bytes = shares(limits.in_flight_bytes);
        let in_flight = shares(limits.in_flight);
        let is_any_reached = Default::default();
        let reached = Default::default();
        let alarms = Default::default();
        let disk = Default::default();
        let inner = Inner { limits, in_flight_bytes, in_flight, is_any_reached, reached, alarms, disk, metrics };
        Ok(Watermarks { inner: Arc::new(inner) })
    }

    /// Returns the watermark that blocks publishes to `group`, which this node leads.
    pub fn blocking(&self, group: &Group) -> Option<Exhausted> {
        if !self.inner.is_any_reached.load(Ordering::Relaxed) {
            return None;
        }
        let own = self.inner.reached.lock().clone();
        own.or_else(|| {
            let (node_id, reason) = group.health().room_for_publishes().blocking_peer()?;
            Some(Exhausted::Member { node_id, reason })
        })
    }

    /// Like [`Self::blocking`], but counts a rejection.
    pub fn check(&self, group: &Group) -> Result<(), Exhausted> {
        self.blocking(group).map_or(Ok(()), |reached| Err(self.inner.refuse(reached)))
    }

    /// Returns whether `group`, which this node leads, depends on a disk that is critically low.
    pub fn is_disk_critical(&self, group: &Group) -> bool {
        let alarms = *self.inner.alarms.borrow();
        alarms.is_disk_critical
            || alarms.has_exhausted_peer && group.health().room_for_entries().blocking_peer().is_some()
    }

    /// Returns whether every responsive voter of `group` has space to route a few more messages. A majority is not
    /// enough, because a follower cannot tell how much a small entry will copy.
    pub fn has_room_for_routing(&self, group: &Group) -> bool {
        let is_nearly_full = self.inner.alarms.borrow().is_disk_nearly_full;
        !is_nearly_full && !group.health().room_for_routing().is_any_lacking()
    }

    /// Returns whether this node has reached its disk watermark.
    pub fn is_disk_low(&self) -> bool {
        matches!(*self.inner.reached.lock(), Some(Exhausted::Disk { .. }))
    }

    /// Subscribes to the summary of the reached watermarks.
    pub fn alarms(&self) -> watch::Receiver<Alarms> {
        self.inner.alarms.subscribe()
    }

    /// Reserves capacity for a publish whose messages total `bytes`. Any size is accepted if no other publish is in
    /// flight.
    ///
    /// # Errors
    /// Fails if the user would have more data in flight than the remaining free capacity.
    pub fn admit(&self, fairness_key: FairnessKey, bytes: usize) -> Result<InFlight, Exhausted> {
        let inner = &self.inner;
        let _bytes =
            inner.in_flight_bytes.take(fairness_key, bytes.min(inner.in_flight_bytes.capacity())).ok_or_else(|| {
                let waiting = inner.in_flight_bytes.used() as u64;
                inner.refuse(Exhausted::BytesInFlight { waiting, limit: inner.limits.in_flight_bytes })
            })?;
        let _call = inner
            .in_flight
            .take(fairness_key, 1)
            .ok_or_else(|| inner.refuse(Exhausted::InFlight { limit: inner.limits.in_flight }))?;
        Ok(InFlight { bytes, _call, _bytes })
    }

    /// Waits for `bytes` of the memory for publishes, on behalf of a restore. A larger amount takes all of that memory.
    pub async fn reserve_for_restore(&self, bytes: usize) -> Share<FairnessKey> {
        let pool = &self.inner.in_flight_bytes;
        pool.wait_for(FairnessKey::named("namespace restore"), bytes.min(pool.capacity())).await
    }

    /// Returns the cached disk usage, which may be up to 30 seconds old.
    pub fn disk(&self) -> DiskSpace {
        self.inner.disk.space()
    }

    /// Returns whether the Raft log must shrink for the sake of the disk, even if the archive lacks its entries.
    pub fn needs_shorter_log(&self) -> bool {
        self.inner.disk.needs_shorter_log()
    }

    /// Keeps the node's data within its disk. Never completes.
    pub async fn manage_disk(
        self,
        data_directory: PathBuf,
        state: StateResources,
        system: Group,
        groups: impl Fn() -> Vec<Group>,
    ) {
        let Inner { disk, metrics, .. } = &*self.inner;
        tokio::join!(
            disk.count(&data_directory, metrics),
            disk.plan_compactions(&state, &system, &groups),
            disk.reclaim_when_low(&groups),
            disk_space::reclaim_deleted_backlogs(&groups),
            disk_space::help_followers(&system, &groups),
        );
    }

    /// Periodically measures memory and disk usage and reports it to the other members. Also checks whether another
    /// member has reached a watermark. Never completes.
    pub async fn watch(self, meter: ResourceMeter, state: StateResources, system: Group, announcer: Announcer) {
        let Inner { limits, metrics, in_flight, in_flight_bytes, disk, .. } = &*self.inner;
        let gate = announcer.disk_gate();
        loop {
            let usage = meter.read().await;
            let in_flight_bytes = in_flight_bytes.used() as u64;
            let budget = usage.disk_free_bytes.map(|free_bytes| {
                let watermark_bytes = limits.disk_free_bytes;
                let budget = DiskBudget { free_bytes, watermark_bytes, in_flight_bytes, ..DiskBudget::default() };
                disk.update(budget, &state, &system)
            });
            let before = self.inner.reached.lock().clone();
            let reached = check_disk(budget, before.as_ref())
                .or_else(|| check_memory(usage.resident_bytes, limits.memory_bytes, before.as_ref()));
            if reached.as_ref().map(std::mem::discriminant) != before.as_ref().map(std::mem::discriminant) {
                match &reached {
                    Some(reached) => tracing::warn!(%reached, "memory or disk watermark reached"),
                    None => tracing::info!("watermark cleared"),
                }
            }
            announcer.set_exhausted(reached.as_ref().map(ToString::to_string));
            if let Some(budget) = &budget {
                let room = budget.replication_room(gate.is_critical());
                if room.is_critical() && !gate.is_critical() {
                    tracing::warn!(free_bytes = budget.free_bytes, "disk space is critically low; replicas may lag");
                }
                gate.set(room);
                metrics.set_disk_budget(budget, room.is_critical());
            }
            let alarms = Alarms {
                is_exhausted: reached.is_some(),
                is_disk_critical: gate.is_critical(),
                is_disk_nearly_full: gate.is_nearly_full(),
                has_exhausted_peer: system.announcements.any_peer(system.node_id, |peer| peer.exhausted.is_some()),
            };
            self.inner.publish(reached, alarms);
            metrics.set_reached(self.blocking(&system).as_ref());
            metrics.set_in_flight(in_flight.used() as u64, in_flight_bytes);
            let is_near = budget.is_some_and(|budget| budget.headroom_bytes() < NEAR_BYTES);
            tokio::time::sleep(if is_near { NEAR_INTERVAL } else { INTERVAL }).await;
        }
    }
}

impl Inner {
    fn refuse(&self, reached: Exhausted) -> Exhausted {
        self.metrics.refused(&reached);
        reached
    }

    fn publish(&self, reached: Option<Exhausted>, alarms: Alarms) {
        *self.reached.lock() = reached;
        self.is_any_reached.store(alarms != Alarms::default(), Ordering::Relaxed);
        self.alarms.send_if_modified(|current| std::mem::replace(current, alarms) != alarms);
    }
}

/// Returns the disk watermark if it is reached. `before` is the result of the previous check.
fn check_disk(budget: Option<DiskBudget>, before: Option<&Exhausted>) -> Option<Exhausted> {
    let budget = budget.filter(|budget| budget.is_exhausted(matches!(before, Some(Exhausted::Disk { .. }))))?;
    Some(Exhausted::Disk { free: budget.free_bytes, limit: budget.watermark_bytes, reserve: budget.reserve_bytes() })
}

/// Returns the memory watermark if it is reached. Applies hysteresis to prevent flapping.
fn check_memory(resident_bytes: Option<u64>, limit: u64, before: Option<&Exhausted>) -> Option<Exhausted> {
    let hysteresis = if matches!(before, Some(Exhausted::Memory { .. })) { limit / 20 } else { 0 };
    let used = resident_bytes.filter(|used| limit != 0 && *used > limit - hysteresis)?;
    Some(Exhausted::Memory { used, limit })
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn the_memory_watermark_has_hysteresis() {
        assert_eq!(check_memory(Some(1000), 1000, None), None);
        let memory = check_memory(Some(1001), 1000, None);
        assert_eq!(memory, Some(Exhausted::Memory { used: 1001, limit: 1000 }));
        assert!(check_memory(Some(951), 1000, memory.as_ref()).is_some());
        assert_eq!(check_memory(Some(950), 1000, memory.as_ref()), None);
    }

    #[test]
    fn zero_limits_and_unknown_usage_reject_nothing() {
        assert_eq!([check_memory(Some(u64::MAX), 0, None), check_memory(None, 1, None)], [None, None]);
    }

    #[tokio::test]
    async fn a_restore_waits_for_the_memory_of_publishes_and_counts_toward_it() {
        let limits = WatermarkLimits { in_flight_bytes: 100, ..WatermarkLimits::default() };
        let watermarks = Watermarks::new(limits, &Registry::new()).unwrap();
        let publish = watermarks.admit(FairnessKey::default(), 50).unwrap();
        let mut reserving = Box::pin(watermarks.reserve_for_restore(1000));
        assert!(reserving.as_mut().now_or_never().is_none());
        drop(publish);
        let _reserved = reserving.await;
        assert!(watermarks.admit(FairnessKey::default(), 1).is_err());
    }

    #[test]
    fn in_flight_publishes_are_limited_but_a_single_one_is_always_admitted() {
        let limits = WatermarkLimits { in_flight_bytes: 100, in_flight: 4, ..WatermarkLimits::default() };
        let watermarks = Watermarks::new(limits, &Registry::new()).unwrap();
        let large = watermarks.admit(FairnessKey::default(), 1000).unwrap();
        let refused = watermarks.admit(FairnessKey::default(), 1).err().unwrap();
        assert_eq!(refused, Exhausted::BytesInFlight { waiting: 100, limit: 100 });
        drop(large);
        let two = [
            watermarks.admit(FairnessKey::default(), 1).unwrap(),
            watermarks.admit(FairnessKey::default(), 1).unwrap(),
        ];
        assert_eq!(watermarks.admit(FairnessKey::default(), 1).err(), Some(Exhausted::InFlight { limit: 4 }));
        assert!(
            watermarks.admit(FairnessKey::named("another"), 1).is_ok(),
            "one user's flood must not cause rejections for another"
        );
        drop(two);
        assert!(watermarks.admit(FairnessKey::default(), 100).is_ok());
    }
}
