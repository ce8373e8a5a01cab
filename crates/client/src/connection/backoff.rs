//! Exponential backoff between retries.

use std::time::Duration;

/// The initial retry delay. It is short because a leader election takes only about 100 ms.
const FIRST: Duration = Duration::from_millis(10);
/// The maximum retry delay, not including jitter. This limit does not apply to a retry-after hint from the server.
const LONGEST: Duration = Duration::from_millis(100);
/// The upper bound on a server's retry-after hint.
const LONGEST_HINT: Duration = Duration::from_secs(5);

/// The factor by which the delay grows after each retry. The factor is small so that clients reconnect soon after the
/// cluster recovers. With this value, each delay is about a fifth of the total wait so far.
const GROWTH: f64 = 1.25;

/// The maximum value of the attempt counter. The delay reaches its maximum long before the counter does.
const ATTEMPTS_MAX: i32 = 32;

/// Exponential backoff with ±50% jitter, which keeps clients from retrying in lockstep.
#[derive(Debug, Default)]
pub(crate) struct Backoff {
    attempts: i32,
}

impl Backoff {
    /// Returns the delay before the next attempt. `hint` is the retry delay that the server suggested. This method caps
    /// the hint at five seconds.
    pub(crate) fn next_delay(&mut self, hint: Option<Duration>) -> Duration {
        let chosen = FIRST.mul_f64(GROWTH.powi(self.attempts)).min(LONGEST);
        // Cap the exponent to avoid overflow.
        self.attempts = (self.attempts + 1).min(ATTEMPTS_MAX);
        let spread = chosen.mul_f64(rand::random_range(0.5..1.5));
        match hint {
            // The server's retry-after hint is a minimum, so jitter must only lengthen the delay.
            Some(hint) => hint.min(LONGEST_HINT).mul_f64(rand::random_range(1.0..1.25)),
            None => spread,
        }
    }

    /// Resets the delay to its initial value after a success.
    pub(crate) fn reset(&mut self) {
        self.attempts = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_grow_from_ten_milliseconds_and_stay_bounded() {
        let mut backoff = Backoff::default();
        assert!(backoff.next_delay(None) <= Duration::from_millis(15));
        for _ in 0..100 {
            assert!(backoff.next_delay(None) <= LONGEST.mul_f64(1.5));
        }
        assert!(backoff.next_delay(None) >= LONGEST.mul_f64(0.5));
        backoff.reset();
        assert!(backoff.next_delay(None) <= Duration::from_millis(15));
    }

    #[test]
    fn retry_hint_is_honored_up_to_five_seconds() {
        let mut backoff = Backoff::default();
        assert!(backoff.next_delay(Some(Duration::from_millis(80))) >= Duration::from_millis(80));
        assert!(backoff.next_delay(Some(Duration::from_secs(3600))) <= LONGEST_HINT.mul_f64(1.25));
    }
}
