//! Limits the number of connections on a port, both in total and per source address.

use std::fmt::{self, Debug};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use dwell_pools::{Share, Shares};

const DEFAULT_SLOTS: usize = 10_000;

/// A callback that is invoked whenever a connection is refused.
pub type OnRefusal = Arc<dyn Fn() + Send + Sync>;

/// The connection limit of a port, shared fairly between source addresses. Clones share the limit.
#[derive(Clone)]
pub struct ConnectionLimiter {
    slots: Shares<IpAddr>,
    refusals: Option<OnRefusal>,
}

/// A permit for one connection, released on drop.
pub type ConnectionSlot = Share<IpAddr>;

impl ConnectionLimiter {
    /// Creates a limiter that allows up to `slots` connections.
    pub fn new(slots: usize) -> ConnectionLimiter {
        ConnectionLimiter { slots: Shares::new(slots), refusals: None }
    }

    /// Sets a callback to run for each refused connection.
    pub fn on_refusal(self, callback: OnRefusal) -> ConnectionLimiter {
        ConnectionLimiter { refusals: Some(callback), ..self }
    }

    /// Acquires a permit for a connection from `address`. Returns `None` if the total or per-address limit has been
    /// reached.
    pub fn try_acquire(&self, address: IpAddr) -> Option<ConnectionSlot> {
        let slot = self.slots.take(source_network(address), 1);
        if let (None, Some(callback)) = (&slot, &self.refusals) {
            callback();
        }
        slot
    }

    /// Returns the number of open connections.
    pub fn used(&self) -> usize {
        self.slots.used()
    }
}

impl Default for ConnectionLimiter {
    fn default() -> ConnectionLimiter {
        ConnectionLimiter::new(DEFAULT_SLOTS)
    }
}

impl Debug for ConnectionLimiter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ConnectionLimiter").field("slots", &self.slots).finish()
    }
}

/// Returns the address to use as the key for per-source limits. All addresses in an IPv6 /64 count as one source (RFC
/// 4291, section 2.5.4).
pub fn source_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_one_network_are_one_source() {
        let of = |text: &str| source_network(text.parse().unwrap());
        assert_eq!(of("2001:db8:1:2:3::4"), of("2001:db8:1:2:ffff::"));
        assert_ne!(of("2001:db8:1:2::"), of("2001:db8:1:3::"));
        assert_eq!(of("::ffff:10.0.0.1"), IpAddr::from([10, 0, 0, 1]));
    }

    #[test]
    fn refused_connections_are_counted() {
        let refused = Arc::new(std::sync::atomic::AtomicUsize::new(0));
        let counted = refused.clone();
        let count = move || {
            let _ = counted.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        };
        let limiter = ConnectionLimiter::new(2).on_refusal(Arc::new(count));
        let address = IpAddr::from([10, 0, 0, 1]);
        let slot = limiter.try_acquire(address);
        assert!(slot.is_some() && limiter.try_acquire(address).is_none());
        assert_eq!((refused.load(std::sync::atomic::Ordering::Relaxed), limiter.used()), (1, 1));
    }
}
