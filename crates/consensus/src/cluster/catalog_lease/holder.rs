//! The catalog lease that this node holds.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use crate::types::NodeId;

/// The duration of a lease on the namespace catalog. With the default timeouts, a lease outlasts several elections.
///
/// The duration is part of the peer protocol. It is not configurable, because the leader assumes that all nodes use the
/// same value.
pub const LEASE_DURATION: Duration = Duration::from_secs(6);

/// The maximum time that a client request waits for this node to obtain a catalog lease. After that, the request must
/// go to another node.
const ACQUIRE_TIMEOUT: Duration = Duration::from_millis(500);

/// The error returned when this node does not hold a catalog lease. Without a lease, the node's copy of the namespaces
/// and users may be stale.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("node {node_id} has no catalog lease, so its namespaces and users may be out of date: {reason}")]
pub struct NoLease {
    node_id: NodeId,
    reason: String,
}

/// This node's lease. Cheap to clone.
#[derive(Debug, Clone)]
pub struct LeaseHolder(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    node_id: NodeId,
    period: watch::Sender<Period>,
    /// The error from the last attempt to renew the lease, if that attempt failed.
    failure: Mutex<Option<String>>,
}

/// A period in which the lease is held without interruption.
#[derive(Debug, Clone, Copy)]
struct Period {
    number: u64,
    expiry: Instant,
}

impl Period {
    fn is_valid(&self) -> bool {
        Instant::now() < self.expiry
    }
}

/// Proof that this node held the catalog lease when a request began. If the lease expires, the guard becomes
/// permanently invalid, even if the lease is renewed later.
#[derive(Debug, Clone)]
pub struct LeaseGuard {
    holder: LeaseHolder,
    period: u64,
}

impl LeaseHolder {
    pub(super) fn new(node_id: NodeId) -> LeaseHolder {
        let period = watch::Sender::new(Period { number: 0, expiry: Instant::now() });
        LeaseHolder(Arc::new(Inner { node_id, period, failure: Mutex::default() }))
    }

    /// Extends the lease until `requested_at + LEASE_DURATION`. The caller must first load the catalog version that the
    /// leader returned.
    pub(super) fn extend(&self, requested_at: Instant) {
        *self.0.failure.lock() = None;
        self.0.period.send_modify(|period| {
            period.number += u64::from(!period.is_valid());
            period.expiry = requested_at + LEASE_DURATION;
        });
    }

    pub(super) fn record_failure(&self, reason: &str) {
        *self.0.failure.lock() = Some(reason.to_owned());
    }

    /// Returns a guard if the lease is valid now.
    pub fn try_acquire(&self) -> Result<LeaseGuard, NoLease> {
        let period = *self.0.period.borrow();
        period
            .is_valid()
            .then(|| LeaseGuard { holder: self.clone(), period: period.number })
            .ok_or_else(|| self.error())
    }

    /// Waits up to half a second for a valid lease, and returns a guard for it.
    pub async fn acquire(&self) -> Result<LeaseGuard, NoLease> {
        if let Ok(guard) = self.try_acquire() {
            return Ok(guard);
        }
        drop(timeout(ACQUIRE_TIMEOUT, self.0.period.subscribe().wait_for(Period::is_valid)).await);
        self.try_acquire()
    }

    fn error(&self) -> NoLease {
        let reason = self.0.failure.lock().clone().unwrap_or_else(|| "it is waiting for a renewal".to_owned());
        NoLease { node_id: self.0.node_id, reason }
    }
}

impl LeaseGuard {
    /// Returns the time at which the lease expires. Every call reads the clock, so an expired lease is detected even
    /// right after a process pause.
    ///
    /// # Errors
    ///
    /// Fails if the lease has lapsed since the guard was acquired.
    pub fn check(&self) -> Result<Instant, NoLease> {
        let period = *self.holder.0.period.borrow();
        (period.number == self.period && period.is_valid()).then_some(period.expiry).ok_or_else(|| self.holder.error())
    }

    /// Waits until the catalog lease expires.
    pub async fn lapsed(&self) -> NoLease {
        loop {
            match self.check() {
                Ok(expiry) => sleep_until(expiry).await,
                Err(error) => return error,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_late_response_does_not_grant_a_lease() {
        let (holder, requested_at) = (LeaseHolder::new(1), Instant::now());
        assert!(holder.try_acquire().is_err());
        advance(LEASE_DURATION).await;
        holder.extend(requested_at);
        assert!(holder.acquire().await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_guard_survives_a_renewal_but_not_a_gap() {
        let (holder, began) = (LeaseHolder::new(1), Instant::now());
        holder.extend(began);
        let guard = holder.try_acquire().unwrap();
        advance(LEASE_DURATION / 2).await;
        holder.extend(Instant::now());
        guard.lapsed().await;
        assert_eq!(began.elapsed(), LEASE_DURATION * 3 / 2);
        holder.extend(Instant::now());
        assert!(guard.check().is_err() && holder.try_acquire().is_ok());
    }
}
