//! Limits the rate of failed sign-ons, each of which can cost a request to the identity provider.
//!
//! An attempt takes a token from the bucket of its address and from that of the node, and a successful one returns
//! them. Attempts that are in progress or were abandoned therefore count as failures.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const PER_ADDRESS: Rate = Rate { burst: 10, interval: Duration::from_secs(5) };
/// This also bounds the number of addresses that are tracked.
const PER_NODE: Rate = Rate { burst: 100, interval: Duration::from_millis(200) };

/// The size of a token bucket, and the time in which it regains one token.
struct Rate {
    burst: u32,
    interval: Duration,
}

impl Rate {
    /// Returns the number of tokens in a bucket that will be full at `full_at`.
    fn tokens(&self, full_at: Instant, now: Instant) -> u32 {
        let missing = full_at.saturating_duration_since(now).as_nanos().div_ceil(self.interval.as_nanos());
        self.burst.saturating_sub(u32::try_from(missing).unwrap_or(u32::MAX))
    }
}

/// The recent sign-ons on a node that have not succeeded.
pub struct SignOnThrottle(Mutex<Buckets>);

/// The times at which the buckets will be full again.
struct Buckets {
    node: Instant,
    addresses: HashMap<IpAddr, Instant>,
}

impl SignOnThrottle {
    pub fn new() -> SignOnThrottle {
        SignOnThrottle(Mutex::new(Buckets { node: Instant::now(), addresses: HashMap::new() }))
    }

    /// Returns whether `address` may attempt a sign-on, and if so, counts the attempt as failed.
    pub fn admit(&self, address: IpAddr) -> bool {
        let now = Instant::now();
        let Buckets { node, addresses } = &mut *self.0.lock();
        addresses.retain(|_, full_at| *full_at > now);
        let own = addresses.get(&address).copied().unwrap_or(now);
        // Addresses that keep failing must leave room for the others.
        let reserved = if own > now { PER_NODE.burst / 2 } else { 0 };
        if PER_ADDRESS.tokens(own, now) == 0 || PER_NODE.tokens(*node, now) <= reserved {
            return false;
        }
        addresses.insert(address, own + PER_ADDRESS.interval);
        *node = now.max(*node) + PER_NODE.interval;
        true
    }

    /// Returns the tokens of an attempt that has succeeded.
    pub fn refund(&self, address: IpAddr) {
        let Buckets { node, addresses } = &mut *self.0.lock();
        *node -= PER_NODE.interval;
        if let Some(full_at) = addresses.get_mut(&address) {
            *full_at -= PER_ADDRESS.interval;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: u32) -> IpAddr {
        std::net::Ipv4Addr::from_bits(number).into()
    }

    fn admitted(throttle: &SignOnThrottle, addresses: impl Iterator<Item = u32>) -> usize {
        addresses.filter(|number| throttle.admit(address(*number))).count()
    }

    #[tokio::test(start_paused = true)]
    async fn only_failures_slow_an_address_down() {
        let throttle = SignOnThrottle::new();
        for _ in 0..200 {
            assert!(throttle.admit(address(1)));
            throttle.refund(address(1));
        }
        assert_eq!(admitted(&throttle, std::iter::repeat_n(1, 200)), 10);
        assert!(throttle.admit(address(2)));
        tokio::time::advance(PER_ADDRESS.interval).await;
        assert_eq!(admitted(&throttle, std::iter::repeat_n(1, 200)), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn many_addresses_share_one_limit_in_which_repeated_failures_leave_room_for_others() {
        let throttle = SignOnThrottle::new();
        assert_eq!(admitted(&throttle, (0..30).cycle().take(1000)), 50);
        assert_eq!(admitted(&throttle, 100..1000), 50);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(admitted(&throttle, 1000..2000), 5);
    }
}
