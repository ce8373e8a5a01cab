//! The token bucket behind a rate limit.

use prost::Message;

use crate::command::RateLimit;

/// The number of fixed-point units in one token.
const TOKEN: u128 = 1_000_000_000_000;
/// The timer lateness that a fast rate makes up for. Without it, a bucket with a burst of 1 would deliver only one
/// message per tick.
const LATENESS_MS: u128 = 20;
/// The spacing between deliveries at which timer lateness becomes negligible.
const SLOW_SPACING_MS: u128 = 100;
/// Making up for lateness lowers the sustained rate by at most one part in this many.
const RATE_LOSS_PARTS: u128 = 50;

/// The state of a rate limit. The default value is a full bucket.
///
/// The bucket stores used tokens instead of the time of the next delivery, so that a new rate applies immediately. All
/// times are on the monotonic clock.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct TokenBucket {
    /// The tokens that were missing from the bucket at `at_ms`, in fixed-point units.
    #[prost(uint64, tag = "1")]
    used: u64,
    #[prost(uint64, tag = "2")]
    at_ms: u64,
}

/// The size and refill rate of a bucket, in fixed-point units.
struct Shape {
    capacity: u128,
    refill: u128,
    period_ms: u128,
}

impl From<RateLimit> for Shape {
    fn from(limit: RateLimit) -> Shape {
        let [count, burst] = [limit.count, limit.burst].map(|value| u128::from(value.max(1)));
        let interval_ms = u128::from(limit.interval_ms.max(1));
        let tolerated_ms = if interval_ms / count < SLOW_SPACING_MS { LATENESS_MS } else { 0 };
        let slack_ms =
            tolerated_ms.saturating_sub((burst - 1) * interval_ms / count).min(interval_ms / RATE_LOSS_PARTS);
        // The slack enlarges the bucket and slows the refill by the same number of tokens per interval.
        let refill = count * TOKEN;
        let period_ms = interval_ms + slack_ms;
        Shape { capacity: burst * TOKEN + refill * slack_ms / period_ms, refill, period_ms }
    }
}

impl TokenBucket {
    /// Returns the time until a token is available, or 0 if one is available now.
    pub fn wait_ms(self, limit: RateLimit, now_ms: u64) -> u64 {
        self.wait_for_ms(1, limit, now_ms)
    }

    /// Returns the time until `tokens` are available or the bucket is full.
    pub fn wait_for_ms(self, tokens: u64, limit: RateLimit, now_ms: u64) -> u64 {
        let shape = Shape::from(limit);
        self.refill_ms(&shape, shape.capacity.saturating_sub(u128::from(tokens) * TOKEN), now_ms)
    }

    /// Returns the number of available tokens.
    pub fn available(self, limit: RateLimit, now_ms: u64) -> u64 {
        let shape = Shape::from(limit);
        saturate((shape.capacity - self.used_at(&shape, now_ms)) / TOKEN)
    }

    /// Returns the number of tokens that can be taken from now until `span_ms` later.
    pub fn available_within(self, limit: RateLimit, now_ms: u64, span_ms: u64) -> u64 {
        let shape = Shape::from(limit);
        let refilled = u128::from(span_ms).saturating_mul(shape.refill) / shape.period_ms;
        saturate(refilled.saturating_add(shape.capacity - self.used_at(&shape, now_ms)) / TOKEN)
    }

    /// Takes a token. The caller must have checked that one is available.
    pub fn take(&mut self, limit: RateLimit, now_ms: u64) {
        *self = TokenBucket { used: saturate(self.used_at(&limit.into(), now_ms) + TOKEN), at_ms: now_ms };
    }

    fn used_at(self, shape: &Shape, now_ms: u64) -> u128 {
        let refilled = u128::from(now_ms.saturating_sub(self.at_ms)).saturating_mul(shape.refill) / shape.period_ms;
        u128::from(self.used).min(shape.capacity).saturating_sub(refilled)
    }

    /// Returns the time until at most `used_max` units are missing.
    fn refill_ms(self, shape: &Shape, used_max: u128, now_ms: u64) -> u64 {
        let excess = u128::from(self.used).min(shape.capacity).saturating_sub(used_max);
        self.at_ms.saturating_add(saturate((excess * shape.period_ms).div_ceil(shape.refill))).saturating_sub(now_ms)
    }
}

fn saturate(value: u128) -> u64 {
    u64::try_from(value).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the delivery times of a backlog when each timer fires late by the next value of `lateness`.
    fn drain(limit: RateLimit, lateness: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let mut bucket = TokenBucket::default();
        let mut now_ms = 1;
        let mut times = Vec::new();
        for late_ms in lateness {
            while bucket.wait_ms(limit, now_ms) == 0 {
                bucket.take(limit, now_ms);
                times.push(now_ms);
            }
            assert_eq!(bucket.available(limit, now_ms), 0);
            now_ms += bucket.wait_ms(limit, now_ms) + late_ms;
        }
        times
    }

    proptest! {
        #[test]
        fn no_window_exceeds_the_limit(
            (count, interval_ms, burst) in (1..300_u32, 100..3000_u64, 1..20_u32),
            lateness in prop::collection::vec(prop_oneof![50 => 0..3_u64, 1 => 0..5000_u64], 500),
        ) {
            for window in drain(RateLimit { count, interval_ms, burst }, lateness).windows((count + burst) as usize) {
                prop_assert!(window[window.len() - 1] - window[0] >= interval_ms);
            }
        }
    }

    #[test]
    fn late_timers_do_not_lower_a_fast_rate() {
        for count in [100, 20_000] {
            let times = drain(RateLimit { count, interval_ms: 1000, burst: 1 }, [15; 1000]);
            let in_ten_seconds = times.iter().filter(|at_ms| **at_ms <= 10_000).count() as u32;
            assert!(in_ten_seconds >= count * 97 / 10, "{in_ten_seconds} at {count}/s");
        }
    }

    #[test]
    fn a_slow_rate_is_exact() {
        assert_eq!(drain(RateLimit { count: 2, interval_ms: 1000, burst: 2 }, [0; 3]), [1, 1, 501, 1001]);
    }
}
