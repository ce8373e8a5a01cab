//! Keeps a leader's log for a node that is being sent a snapshot.
//!
//! openraft purges behind each new snapshot, whoever is still receiving an older one. That node then needs the new one, from its
//! beginning: a state that takes longer to send than the group takes to fill its log would never arrive. So while one is under way
//! for long, the next is put off, unless somebody asks for it: an operator, or a node whose log has
//! grown [far beyond its bound](crate::reclaim).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Of one group; cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Shipments(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    long: AtomicUsize,
    is_asked_for: AtomicBool,
}

/// Puts snapshots off until it is dropped.
#[derive(Debug)]
pub(crate) struct LongShipment(Shipments);

impl Shipments {
    /// A snapshot is on its way, and takes a while.
    pub(crate) fn begin_long(&self) -> LongShipment {
        self.0.long.fetch_add(1, Ordering::Relaxed);
        LongShipment(self.clone())
    }

    /// The next snapshot is not to be put off.
    pub(crate) fn ask_for_snapshot(&self) {
        self.0.is_asked_for.store(true, Ordering::Relaxed);
    }

    /// Who has asked has his snapshot, or has given up.
    pub(crate) fn stop_asking(&self) {
        self.0.is_asked_for.store(false, Ordering::Relaxed);
    }

    /// Whether a snapshot may be made now.
    pub(crate) fn allow_snapshot(&self) -> bool {
        self.0.is_asked_for.swap(false, Ordering::Relaxed) || !self.is_any_long()
    }

    /// Whether a snapshot is on its way that takes a while.
    pub(crate) fn is_any_long(&self) -> bool {
        self.0.long.load(Ordering::Relaxed) > 0
    }
}

impl Drop for LongShipment {
    fn drop(&mut self) {
        self.0.0.long.fetch_sub(1, Ordering::Relaxed);
    }
}
