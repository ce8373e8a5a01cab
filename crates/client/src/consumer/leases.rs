//! The leases that a consumer holds, and its buffer of deliveries.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::SystemTime;

use dwell_pools::Reservation;
use dwell_proto::v1;
use rustc_hash::{FxHashMap, FxHashSet};

/// The API's limit on a consumer's credit, excluding extra credit.
pub(super) const CREDIT_MAX: usize = 10_000;

/// A delivery that the application has not received yet.
#[derive(Debug)]
pub(super) struct Buffered {
    pub(super) delivery: v1::Delivery,
    pub(super) received_at: SystemTime,
    pub(super) _memory: Option<Arc<Reservation>>,
}

#[derive(Debug, Default)]
pub(super) struct Leases {
    /// The consumer's credit normally bounds this buffer; see [`Leases::drop_stale`].
    buffer: VecDeque<Buffered>,
    /// Every lease whose end the server has not confirmed, keyed by sequence number.
    held: FxHashMap<u64, Held>,
    /// The sequence number and token of each lost lease for which the application still has a [`crate::Delivery`].
    cancelled: FxHashSet<(u64, u64)>,
}

#[derive(Debug)]
struct Held {
    token: u64,
    /// Whether the delivery no longer exists, so that nothing can observe a cancellation.
    is_abandoned: bool,
}

impl Leases {
    /// Buffers a delivery, unless it is a duplicate. Returns `true` if it ended an older lease on the same message.
    pub(super) fn push(&mut self, buffered: Buffered) -> bool {
        let v1::Lease { sequence, token } = delivery_lease(&buffered.delivery);
        let Some(previous) = self.held.insert(sequence, Held { token, is_abandoned: false }) else {
            self.buffer.push_back(buffered);
            return false;
        };
        if previous.token == token {
            self.held.insert(sequence, previous);
            return false;
        }
        if !previous.is_abandoned {
            self.cancelled.insert((sequence, previous.token));
            self.discard_cancelled();
        }
        self.buffer.push_back(buffered);
        true
    }

    pub(super) fn pop(&mut self) -> Option<Buffered> {
        self.buffer.pop_front()
    }

    pub(super) fn has_buffered(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Empties the buffer and returns its leases, which stay held until they are settled.
    pub(super) fn abandon_buffer(&mut self) -> Vec<v1::Lease> {
        let leases: Vec<_> = self.buffer.drain(..).map(|buffered| delivery_lease(&buffered.delivery)).collect();
        for lease in &leases {
            self.abandon(lease);
        }
        leases
    }

    /// Records that a delivery was dropped. Returns `true` if its lease is still held.
    pub(super) fn abandon(&mut self, lease: &v1::Lease) -> bool {
        if let Some(held) = self.held.get_mut(&lease.sequence).filter(|held| held.token == lease.token) {
            held.is_abandoned = true;
            return true;
        }
        if !self.cancelled.is_empty() {
            self.cancelled.remove(&(lease.sequence, lease.token));
        }
        false
    }

    /// Returns all held leases, sorted by sequence number.
    pub(super) fn holding(&self) -> Vec<v1::Lease> {
        let mut leases: Vec<_> =
            self.held.iter().map(|(&sequence, held)| v1::Lease { sequence, token: held.token }).collect();
        leases.sort_unstable_by_key(|lease| lease.sequence);
        leases
    }

    /// Returns `true` if this exact lease is held. A newer lease on the same message does not count.
    fn holds(&self, lease: &v1::Lease) -> bool {
        self.held.get(&lease.sequence).is_some_and(|held| held.token == lease.token)
    }

    /// Stops tracking a lease that was settled.
    pub(super) fn release(&mut self, lease: &v1::Lease) {
        if self.holds(lease) {
            self.held.remove(&lease.sequence);
        }
    }

    /// Stops tracking a lost lease whose delivery is not in the buffer.
    pub(super) fn cancel(&mut self, lease: &v1::Lease) {
        if self.holds(lease) && self.held.remove(&lease.sequence).is_some_and(|held| !held.is_abandoned) {
            self.cancelled.insert((lease.sequence, lease.token));
        }
    }

    /// Stops tracking lost leases, and discards their buffered deliveries.
    pub(super) fn cancel_all(&mut self, leases: &[v1::Lease]) {
        leases.iter().for_each(|lease| self.cancel(lease));
        self.discard_cancelled();
    }

    pub(super) fn is_cancelled(&self, lease: &v1::Lease) -> bool {
        self.cancelled.contains(&(lease.sequence, lease.token))
    }

    fn discard_cancelled(&mut self) {
        self.buffer.retain(|buffered| {
            let lease = delivery_lease(&buffered.delivery);
            !self.cancelled.remove(&(lease.sequence, lease.token))
        });
    }

    /// Trims the buffer if it holds more deliveries than the consumer's credit allows, dropping the oldest first. Only
    /// deliveries with expired leases are dropped, unless the buffer also holds more than `CREDIT_MAX`.
    ///
    /// The server never leases more messages than the credit allows. The buffer can therefore exceed the credit only if
    /// leases timed out on a server that does not report it, or if the session was resumed with a lower credit.
    pub(super) fn drop_stale(&mut self, credit: usize, now_ms: i64) {
        while let Some(Buffered { delivery: oldest, .. }) = self.buffer.front()
            && self.buffer.len() > credit
            && (self.buffer.len() > CREDIT_MAX || (1..now_ms).contains(&oldest.lease_deadline_ms))
        {
            let lease = delivery_lease(oldest);
            self.buffer.pop_front();
            self.release(&lease);
        }
    }
}

/// Returns a delivery's lease.
pub(super) fn delivery_lease(delivery: &v1::Delivery) -> v1::Lease {
    let sequence = delivery.handle.as_ref().map_or(0, |handle| handle.sequence);
    v1::Lease { sequence, token: delivery.token }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cancellation_is_kept_only_while_its_delivery_exists() {
        let mut leases = Leases::default();
        let all = [1, 2, 3].map(|sequence| v1::Lease { sequence, token: sequence });
        for v1::Lease { sequence, token } in all {
            let handle = Some(v1::Handle { sequence, ..Default::default() });
            let delivery = v1::Delivery { handle, token, ..Default::default() };
            leases.push(Buffered { delivery, received_at: SystemTime::UNIX_EPOCH, _memory: None });
        }
        let [running, dropped, _buffered] = all;
        leases.pop().unwrap();
        leases.pop().unwrap();
        assert!(leases.abandon(&dropped));
        leases.cancel_all(&all);
        assert!(leases.is_cancelled(&running));
        assert!(!leases.abandon(&running), "a lost lease needs no nack");
        assert!(leases.cancelled.is_empty() && leases.held.is_empty() && leases.buffer.is_empty());
    }
}
