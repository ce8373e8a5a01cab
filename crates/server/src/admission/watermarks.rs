//! Watermarks are thresholds for memory, disk space and in-flight work at which a node rejects publishes.
//!
//! Only publishes are rejected. Consuming, settling, recalling and administration continue, because they free
//! resources. Scheduling and dead-lettering also continue.
//!
//! The leader checks the usage reported by other members as well as its own, because a member that runs out of disk
//! space would fail and reduce the cluster's fault tolerance.

mod limits;
mod metrics;
mod disk_space;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dwell_consensus::group::Group;
use dwell_consensus::peer::announcements::Announcements;
use dwell_consensus::peer::announcer::Announcer;
use dwell_consensus::proposer::FairnessKey;
use dwell_consensus::types::NodeId;
use dwell_pools::{Share, Shares};
use parking_lot::Mutex;
use prometheus::Registry;

pub use self::disk_space::DiskSpace;
pub use self::limits::{Exhausted, WatermarkLimits};
use self::metrics::WatermarkMetrics;
use super::resource_usage::{ResourceMeter, ResourceUsage};

/// The interval between checks of memory and disk usage.
const INTERVAL: Duration = Duration::from_millis(250);

/// A node's watermarks and current resource usage. Cheap to clone.
#[derive(Clone)]
pub struct Watermarks {
    inner: Arc<Inner>,
}

struct Inner {
    limits: WatermarkLimits,
    in_flight_bytes: Shares<FairnessKey>,
    in_flight: Shares<FairnessKey>,
    /// Whether [`Self::reached`] is `Some`. Can be read without taking the lock.
    is_reached: AtomicBool,
    reached: Mutex<Option<Exhausted>>,
    /// The most recent measurement of disk usage.
    disk: Mutex<DiskSpace>,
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
        let (in_flight_bytes, in_flight) = (shares(limits.in_flight_bytes), shares(limits.in_flight));
        let (is_reached, reached, disk) = Default::default();
        let inner = Inner { limits, in_flight_bytes, in_flight, is_reached, reached, disk, metrics };
        Ok(Watermarks { inner: Arc::new(inner) })
    }

    /// Reserves capacity for a publish whose messages total `bytes`. Any size is accepted if no other publish is in
    /// flight.
    ///
    /// # Errors
    /// Fails if the user would have more data in flight than the remaining free capacity, or if this node has reached a
    /// watermark. If only another node has reached a watermark, the result depends on `is_any_exhausted`. That callback
    /// should return true, rejecting the publish, if such a node would have to store the messages.
    pub fn admit(
        &self,
        fairness_key: FairnessKey,
        bytes: usize,
        is_any_exhausted: impl FnOnce() -> bool,
    ) -> Result<InFlight, Exhausted> {
        let inner = &self.inner;
        if inner.is_reached.load(Ordering::Relaxed)
            && let Some(reached) = inner.reached.lock().clone()
            && (!matches!(reached, Exhausted::Member { .. }) || is_any_exhausted())
        {
            return Err(inner.refuse(reached));
        }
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

    /// Returns the cached disk usage, which may be up to 30 seconds old.
    pub fn disk(&self) -> DiskSpace {
        *self.inner.disk.lock()
    }

    /// Monitors disk usage, and reclaims space whenever the disk is nearly full. Never completes.
    pub async fn manage_disk(self, meter: ResourceMeter, data_directory: PathBuf, groups: impl Fn() -> Vec<Group>) {
        tokio::join!(
            disk_space::measure(&meter, &data_directory, &self.inner.disk, &self.inner.metrics),
            disk_space::reclaim_when_low(&meter, self.inner.limits.disk_free_bytes, groups)
        );
    }

    /// Periodically measures memory and disk usage and reports it to the other members. Also checks whether another
    /// member has reached a watermark. Never completes.
    pub async fn watch(self, meter: ResourceMeter, own_id: NodeId, announcer: Announcer, members: Announcements) {
        let mut own: Option<Exhausted> = None;
        loop {
            let usage = meter.read().await;
            self.inner.metrics.set(&usage);
            let now = check_local(&usage, &self.inner.limits, own.as_ref());
            if now.as_ref().map(std::mem::discriminant) != own.as_ref().map(std::mem::discriminant) {
                match &now {
                    Some(reached) => tracing::warn!(%reached, "memory or disk watermark reached"),
                    None => tracing::info!("watermark cleared"),
                }
            }
            announcer.set_exhausted(now.as_ref().map(ToString::to_string));
            own = now;
            let member = || {
                let (node_id, reason) = members.exhausted_peer(own_id)?;
                Some(Exhausted::Member { node_id, reason })
            };
            self.inner.set_reached(own.clone().or_else(member));
            self.inner
                .metrics
                .set_in_flight(self.inner.in_flight.used() as u64, self.inner.in_flight_bytes.used() as u64);
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

impl Inner {
    fn refuse(&self, reached: Exhausted) -> Exhausted {
        self.metrics.refused(&reached);
        reached
    }

    fn set_reached(&self, reached: Option<Exhausted>) {
        self.metrics.set_reached(reached.as_ref());
        self.is_reached.store(reached.is_some(), Ordering::Relaxed);
        *self.reached.lock() = reached;
    }
}

/// Returns the memory or disk watermark that this node has reached, if any. Applies hysteresis to prevent flapping.
fn check_local(usage: &ResourceUsage, limits: &WatermarkLimits, before: Option<&Exhausted>) -> Option<Exhausted> {
    let WatermarkLimits { memory_bytes, disk_free_bytes, .. } = *limits;
    let memory_limit = match before {
        Some(Exhausted::Memory { .. }) => memory_bytes - memory_bytes / 20,
        _ => memory_bytes,
    };
    let disk_limit = match before {
        Some(Exhausted::Disk { .. }) => disk_free_bytes + disk_free_bytes / 10,
        _ => disk_free_bytes,
    };
    if let Some(free) = usage.disk_free_bytes.filter(|free| *free < disk_limit) {
        return Some(Exhausted::Disk { free, limit: disk_free_bytes });
    }
    let used = usage.resident_bytes.filter(|used| memory_bytes != 0 && *used > memory_limit)?;
    Some(Exhausted::Memory { used, limit: memory_bytes })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(resident: u64, free: u64) -> ResourceUsage {
        ResourceUsage { resident_bytes: Some(resident), disk_free_bytes: Some(free) }
    }

    #[test]
    fn watermarks_have_hysteresis() {
        let limits = WatermarkLimits { memory_bytes: 1000, disk_free_bytes: 500, ..WatermarkLimits::default() };
        let reached = |usage: ResourceUsage, before: Option<&Exhausted>| check_local(&usage, &limits, before);
        assert_eq!(reached(usage(1000, 500), None), None);
        let disk = reached(usage(0, 499), None);
        assert_eq!(disk, Some(Exhausted::Disk { free: 499, limit: 500 }));
        assert_eq!(reached(usage(0, 549), disk.as_ref()), Some(Exhausted::Disk { free: 549, limit: 500 }));
        assert_eq!(reached(usage(0, 550), disk.as_ref()), None);
        let memory = reached(usage(1001, 500), None);
        assert_eq!(memory, Some(Exhausted::Memory { used: 1001, limit: 1000 }));
        assert!(reached(usage(951, 500), memory.as_ref()).is_some());
        assert_eq!(reached(usage(950, 500), memory.as_ref()), None);
    }

    #[test]
    fn zero_limits_and_unknown_usage_reject_nothing() {
        assert_eq!(check_local(&usage(u64::MAX, 0), &WatermarkLimits::default(), None), None);
        let limits = WatermarkLimits { memory_bytes: 1, disk_free_bytes: 1, ..WatermarkLimits::default() };
        assert_eq!(check_local(&ResourceUsage::default(), &limits, None), None);
    }

    #[test]
    fn in_flight_publishes_are_limited_but_a_single_one_is_always_admitted() {
        let limits = WatermarkLimits { in_flight_bytes: 100, in_flight: 4, ..WatermarkLimits::default() };
        let watermarks = Watermarks::new(limits, &Registry::new()).unwrap();
        let large = watermarks.admit(FairnessKey::default(), 1000, || true).unwrap();
        let refused = watermarks.admit(FairnessKey::default(), 1, || true).err().unwrap();
        assert_eq!(refused, Exhausted::BytesInFlight { waiting: 100, limit: 100 });
        drop(large);
        let two = [
            watermarks.admit(FairnessKey::default(), 1, || true).unwrap(),
            watermarks.admit(FairnessKey::default(), 1, || true).unwrap(),
        ];
        assert_eq!(watermarks.admit(FairnessKey::default(), 1, || true).err(), Some(Exhausted::InFlight { limit: 4 }));
        assert!(
            watermarks.admit(FairnessKey::named("another"), 1, || true).is_ok(),
            "one user's flood must not cause rejections for another"
        );
        drop(two);
        assert!(watermarks.admit(FairnessKey::default(), 100, || true).is_ok());
    }

    #[test]
    fn a_watermark_on_another_member_rejects_publishes() {
        let watermarks = Watermarks::new(WatermarkLimits::default(), &Registry::new()).unwrap();
        let member = Exhausted::Member { node_id: 3, reason: "full".into() };
        watermarks.inner.set_reached(Some(member.clone()));
        assert_eq!(watermarks.admit(FairnessKey::default(), 1, || true).err(), Some(member));
        watermarks.inner.set_reached(None);
        assert!(watermarks.admit(FairnessKey::default(), 1, || true).is_ok());
    }
}
