//! A clock for test servers that stays paused until it is advanced.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{Mutex, MutexGuard};

use super::source::{Clock as _, SystemClock};

/// The time of one Raft group on a test server. Clones share the same time.
///
/// The clock is neither replicated nor persisted, so it suits only a single node that never restarts.
#[derive(Debug, Clone)]
pub struct ManualClock {
    start_ms: Option<u64>,
    now_ms: Arc<AtomicU64>,
    advancing: Arc<Mutex<()>>,
}

impl ManualClock {
    /// Creates a clock that shows `start_ms`, in milliseconds since the Unix epoch, or else the current system time.
    pub fn new(start_ms: Option<u64>) -> ManualClock {
        let now_ms = start_ms.unwrap_or_else(|| SystemClock.wall_us() / 1000);
        ManualClock { start_ms, now_ms: Arc::new(AtomicU64::new(now_ms)), advancing: Arc::default() }
    }

    /// Creates an independent clock with the same start setting.
    pub(super) fn fresh(&self) -> ManualClock {
        ManualClock::new(self.start_ms)
    }

    /// Returns the time in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        self.now_ms.load(Ordering::SeqCst)
    }

    /// Serializes advances that take several steps, so that concurrent ones add up.
    pub async fn lock(&self) -> MutexGuard<'_, ()> {
        self.advancing.lock().await
    }

    /// Moves the clock forward to `at_ms`. Does nothing if the clock is already past that time.
    pub fn advance_to(&self, at_ms: u64) {
        self.now_ms.fetch_max(at_ms, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manual_clock_only_moves_forward_and_a_fresh_one_starts_over() {
        let clock = ManualClock::new(Some(1000));
        clock.advance_to(3000);
        clock.advance_to(2000);
        assert_eq!((clock.now_ms(), clock.fresh().now_ms()), (3000, 1000));
    }
}
