//! Computes the backoff delay for a requeued message.

use std::hash::Hasher as _;

use siphasher::sip::SipHasher13;

use super::queue_settings::{Backoff, BackoffKind};
use crate::limits::HORIZON_MS;

impl Backoff {
    /// The backoff of a nack that sets [`default_backoff`](crate::Nack::default_backoff).
    pub(crate) const FALLBACK: Backoff =
        Backoff { kind: BackoffKind::Exponential as i32, base_ms: 1000, cap_ms: 60_000, jitter_percent: 0 };

    /// Returns the backoff delay for a message that has been requeued `returns` times. The jitter is derived from a
    /// hash of the arguments, so that all replicas compute the same delay.
    pub(crate) fn wait_ms(&self, now_ms: u64, sequence: u64, returns: u32) -> u64 {
        let nth = u64::from(returns.max(1));
        let factor = match self.kind() {
            BackoffKind::Fixed => 1,
            BackoffKind::Linear => nth,
            BackoffKind::Exponential => 1_u64.checked_shl(returns.saturating_sub(1)).unwrap_or(u64::MAX),
        };
        let cap_ms = if self.cap_ms == 0 { HORIZON_MS } else { self.cap_ms };
        let wait_ms = self.base_ms.saturating_mul(factor).min(cap_ms);
        let most = wait_ms / 100 * u64::from(self.jitter_percent.min(100))
            + wait_ms % 100 * u64::from(self.jitter_percent.min(100)) / 100;
        let mut hasher = SipHasher13::new();
        hasher.write_u64(now_ms);
        hasher.write_u64(sequence);
        hasher.write_u64(nth);
        wait_ms - hasher.finish() % most.saturating_add(1)
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn waits(kind: BackoffKind, cap_ms: u64) -> Vec<u64> {
        let backoff = Backoff { kind: kind.into(), base_ms: 100, cap_ms, jitter_percent: 0 };
        (1..=5).map(|returns| backoff.wait_ms(7, 7, returns)).collect()
    }

    #[test]
    fn backoff_grows_by_its_kind_up_to_the_cap() {
        assert_eq!(waits(BackoffKind::Fixed, 0), [100, 100, 100, 100, 100]);
        assert_eq!(waits(BackoffKind::Linear, 350), [100, 200, 300, 350, 350]);
        assert_eq!(waits(BackoffKind::Exponential, 1000), [100, 200, 400, 800, 1000]);
    }

    #[test]
    fn a_wait_never_overflows() {
        let backoff =
            Backoff { kind: BackoffKind::Exponential.into(), base_ms: u64::MAX, cap_ms: 0, jitter_percent: 100 };
        for returns in [0, 1, 63, 64, 65, u32::MAX] {
            assert!(backoff.wait_ms(1, 2, returns) <= HORIZON_MS);
            // Check that the computation does not overflow, even with a maximum delay that request validation would
            // reject.
            Backoff { cap_ms: u64::MAX, ..backoff }.wait_ms(1, 2, returns);
        }
    }

    #[test]
    fn jitter_is_bounded_and_differs_between_messages() {
        let backoff = Backoff { kind: BackoffKind::Fixed.into(), base_ms: 1000, cap_ms: 0, jitter_percent: 20 };
        let waits: std::collections::BTreeSet<u64> = (0..100).map(|sequence| backoff.wait_ms(5, sequence, 1)).collect();
        assert!(waits.iter().all(|wait_ms| (800..=1000).contains(wait_ms)), "{waits:?}");
        assert!(waits.len() > 50, "{waits:?}");
    }
}
