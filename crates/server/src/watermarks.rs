//! Limits at which a node refuses publishes, long before it is in trouble: memory, disk, and work in flight.
//!
//! Only publishes are refused: consumption, settlements, recalls and administration go on, by which room is made. What is
//! scheduled or dead-lettered goes its way, too. The leader decides, by its own figures and by what the members announce:
//! one whose disk fills would drop out, and could be spared no more.

mod figures;
mod metrics;
mod room;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dwell_consensus::announcements::{Announcements, Announcer};
use dwell_consensus::proposer::Party;
use dwell_consensus::types::NodeId;
use dwell_shares::{Share, Shares};
use parking_lot::Mutex;
use prometheus::Registry;

pub use self::figures::{Figures, Meter, disk_bytes, kibibytes};
use self::metrics::WatermarkMetrics;
pub use self::room::DiskSpace;

/// How often memory and disk are looked at.
const INTERVAL: Duration = Duration::from_millis(250);

/// Where publishes are refused. 0: never.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct WatermarkLimits {
    /// Resident bytes of the process.
    pub memory_bytes: u64,
    /// Bytes that must be free where the data is.
    pub disk_free_bytes: u64,
    /// Bytes of messages that wait to be committed.
    pub in_flight_bytes: u64,
    /// Publish calls that wait to be committed.
    pub in_flight: u64,
}

/// A watermark that is reached.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Exhausted {
    /// Too much memory is in use.
    #[error(
        "publishes are refused: the process has {used} bytes resident, and `memory_watermark_bytes` is {limit}; that ends 5 % below"
    )]
    Memory {
        /// Resident bytes.
        used: u64,
        /// The limit.
        limit: u64,
    },
    /// Too little disk is free.
    #[error(
        "publishes are refused: {free} bytes are free where the data is, and `disk_free_watermark_bytes` is {limit}; that ends 10 % above"
    )]
    Disk {
        /// Free bytes.
        free: u64,
        /// The limit.
        limit: u64,
    },
    /// Another member says so.
    #[error("node {node_id}: {reason}")]
    Member {
        /// The member.
        node_id: NodeId,
        /// What it says.
        reason: String,
    },
    /// Too many bytes wait.
    #[error(
        "publishes are refused: `publish_bytes_in_flight_max` is {limit}, at least {waiting} wait to be committed, and nobody may have more than are left"
    )]
    BytesInFlight {
        /// Bytes that wait. A request above the limit counts for the limit.
        waiting: u64,
        /// The limit.
        limit: u64,
    },
    /// Too many calls wait.
    #[error(
        "publishes are refused: `publishes_in_flight_max` is {limit}, and nobody may have more waiting to be committed than are left"
    )]
    InFlight {
        /// The limit.
        limit: u64,
    },
}

impl Exhausted {
    /// Whether it ends within a moment by itself, as soon as what waits is committed.
    pub fn is_momentary(&self) -> bool {
        matches!(self, Exhausted::BytesInFlight { .. } | Exhausted::InFlight { .. })
    }
}

/// The figures and limits of a node; cheap to clone.
#[derive(Clone)]
pub struct Watermarks {
    inner: Arc<Inner>,
}

struct Inner {
    limits: WatermarkLimits,
    in_flight_bytes: Shares<Party>,
    in_flight: Shares<Party>,
    /// What [`Self::reached`] holds something, without the lock.
    is_reached: AtomicBool,
    reached: Mutex<Option<Exhausted>>,
    /// What takes the disk, as it was last looked at.
    disk: Mutex<DiskSpace>,
    metrics: WatermarkMetrics,
}

/// A publish that waits to be committed. To be kept until it is.
#[must_use]
pub struct InFlight {
    _call: Share<Party>,
    _bytes: Share<Party>,
}

impl Watermarks {
    /// Nothing is reached and nothing in flight.
    pub fn new(limits: WatermarkLimits, registry: &Registry) -> Result<Watermarks, prometheus::Error> {
        let metrics = WatermarkMetrics::register(&limits, registry)?;
        let shares = |limit| Shares::new(usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX));
        let (in_flight_bytes, in_flight) = (shares(limits.in_flight_bytes), shares(limits.in_flight));
        let (is_reached, reached, disk) = Default::default();
        let inner = Inner { limits, in_flight_bytes, in_flight, is_reached, reached, disk, metrics };
        Ok(Watermarks { inner: Arc::new(inner) })
    }

    /// Admits a publish with so many bytes of messages, if its party has no more in flight than is left for others. One that
    /// is alone is admitted whatever its size. Another node's watermark counts only if `is_any_exhausted` says that one of those
    /// which are to store it has reached one.
    pub fn admit(
        &self,
        party: Party,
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
        let _bytes = inner.in_flight_bytes.take(party, bytes.min(inner.in_flight_bytes.whole())).ok_or_else(|| {
            let waiting = inner.in_flight_bytes.taken() as u64;
            inner.refuse(Exhausted::BytesInFlight { waiting, limit: inner.limits.in_flight_bytes })
        })?;
        let _call = inner
            .in_flight
            .take(party, 1)
            .ok_or_else(|| inner.refuse(Exhausted::InFlight { limit: inner.limits.in_flight }))?;
        Ok(InFlight { _call, _bytes })
    }

    /// Looks at memory and disk again and again, announces what it finds, and takes what other members announce.
    pub async fn watch(self, meter: Meter, own_id: NodeId, announcer: Announcer, members: Announcements) {
        let mut own: Option<Exhausted> = None;
        loop {
            let figures = meter.read().await;
            self.inner.metrics.set(&figures);
            let now = own_reached(&figures, &self.inner.limits, own.as_ref());
            if now.as_ref().map(std::mem::discriminant) != own.as_ref().map(std::mem::discriminant) {
                match &now {
                    Some(reached) => tracing::warn!(%reached, "watermark reached"),
                    None => tracing::info!("no watermark is reached any more"),
                }
            }
            announcer.set_exhausted(now.as_ref().map(ToString::to_string));
            own = now;
            let member = || {
                let (node_id, reason) = members.exhausted_besides(own_id)?;
                Some(Exhausted::Member { node_id, reason })
            };
            self.inner.set_reached(own.clone().or_else(member));
            self.inner
                .metrics
                .set_in_flight(self.inner.in_flight.taken() as u64, self.inner.in_flight_bytes.taken() as u64);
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

/// What this node's own figures reach. What was reached before ends a little later than it began, lest publishes be
/// admitted and refused in turn.
fn own_reached(figures: &Figures, limits: &WatermarkLimits, before: Option<&Exhausted>) -> Option<Exhausted> {
    let WatermarkLimits { memory_bytes, disk_free_bytes, .. } = *limits;
    let memory_limit = match before {
        Some(Exhausted::Memory { .. }) => memory_bytes - memory_bytes / 20,
        _ => memory_bytes,
    };
    let disk_limit = match before {
        Some(Exhausted::Disk { .. }) => disk_free_bytes + disk_free_bytes / 10,
        _ => disk_free_bytes,
    };
    if let Some(free) = figures.disk_free_bytes.filter(|free| *free < disk_limit) {
        return Some(Exhausted::Disk { free, limit: disk_free_bytes });
    }
    let used = figures.resident_bytes.filter(|used| memory_bytes != 0 && *used > memory_limit)?;
    Some(Exhausted::Memory { used, limit: memory_bytes })
}

#[cfg(test)]
mod tests {
    use super::figures::Figures;
    use super::*;

    fn figures(resident: u64, free: u64) -> Figures {
        Figures { resident_bytes: Some(resident), disk_free_bytes: Some(free) }
    }

    #[test]
    fn memory_and_disk_are_reached_at_their_limits_and_left_a_little_later() {
        let limits = WatermarkLimits { memory_bytes: 1000, disk_free_bytes: 500, ..WatermarkLimits::default() };
        let reached = |figures: Figures, before: Option<&Exhausted>| own_reached(&figures, &limits, before);
        assert_eq!(reached(figures(1000, 500), None), None);
        let disk = reached(figures(0, 499), None);
        assert_eq!(disk, Some(Exhausted::Disk { free: 499, limit: 500 }));
        assert_eq!(reached(figures(0, 549), disk.as_ref()), Some(Exhausted::Disk { free: 549, limit: 500 }));
        assert_eq!(reached(figures(0, 550), disk.as_ref()), None);
        let memory = reached(figures(1001, 500), None);
        assert_eq!(memory, Some(Exhausted::Memory { used: 1001, limit: 1000 }));
        assert!(reached(figures(951, 500), memory.as_ref()).is_some());
        assert_eq!(reached(figures(950, 500), memory.as_ref()), None);
    }

    #[test]
    fn a_limit_of_zero_is_none_and_what_is_not_known_reaches_nothing() {
        assert_eq!(own_reached(&figures(u64::MAX, 0), &WatermarkLimits::default(), None), None);
        let limits = WatermarkLimits { memory_bytes: 1, disk_free_bytes: 1, ..WatermarkLimits::default() };
        assert_eq!(own_reached(&Figures::default(), &limits, None), None);
    }

    #[test]
    fn work_in_flight_is_bounded_by_bytes_and_by_count_and_one_alone_always_passes() {
        let limits = WatermarkLimits { in_flight_bytes: 100, in_flight: 4, ..WatermarkLimits::default() };
        let watermarks = Watermarks::new(limits, &Registry::new()).unwrap();
        let large = watermarks.admit(Party::default(), 1000, || true).unwrap();
        let refused = watermarks.admit(Party::default(), 1, || true).err().unwrap();
        assert_eq!(refused, Exhausted::BytesInFlight { waiting: 100, limit: 100 });
        drop(large);
        let two = [
            watermarks.admit(Party::default(), 1, || true).unwrap(),
            watermarks.admit(Party::default(), 1, || true).unwrap(),
        ];
        assert_eq!(watermarks.admit(Party::default(), 1, || true).err(), Some(Exhausted::InFlight { limit: 4 }));
        assert!(
            watermarks.admit(Party::named("another"), 1, || true).is_ok(),
            "nobody is refused for somebody else's flood"
        );
        drop(two);
        assert!(watermarks.admit(Party::default(), 100, || true).is_ok());
    }

    #[test]
    fn what_a_member_announces_refuses_publishes() {
        let watermarks = Watermarks::new(WatermarkLimits::default(), &Registry::new()).unwrap();
        let member = Exhausted::Member { node_id: 3, reason: "full".into() };
        watermarks.inner.set_reached(Some(member.clone()));
        assert_eq!(watermarks.admit(Party::default(), 1, || true).err(), Some(member));
        watermarks.inner.set_reached(None);
        assert!(watermarks.admit(Party::default(), 1, || true).is_ok());
    }
}
