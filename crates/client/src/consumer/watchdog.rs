//! Detects that the process was suspended for so long that the sessions on a consume stream may have expired.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The session timeout that the server applies if the consumer specifies none.
const SESSION_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// Shorter pauses are ignored, because they also occur on a busy host.
const TIMEOUT_MIN: Duration = Duration::from_secs(2);
const RENEWAL_INTERVAL: Duration = Duration::from_millis(250);

/// A timer that expires if the runtime makes no progress for the shortest session timeout of a stream's consumers.
///
/// It does not depend on responses, because backpressure can keep a healthy stream silent. Expiry is permanent, because
/// responses that waited in the socket do not prove that a session is still alive.
#[derive(Debug)]
pub(super) struct Watchdog(Mutex<Timer>);

#[derive(Debug)]
struct Timer {
    renewed_at: Instant,
    timeout: Duration,
}

impl Watchdog {
    pub(super) fn start() -> Watchdog {
        Watchdog(Mutex::new(Timer { renewed_at: Instant::now(), timeout: Duration::MAX }))
    }

    /// Shortens the timeout to that of a new session.
    pub(super) fn watch(&self, session_timeout_ms: i64) {
        let timeout = match session_timeout_ms.unsigned_abs() {
            0 => SESSION_TIMEOUT_DEFAULT,
            timeout_ms => Duration::from_millis(timeout_ms).max(TIMEOUT_MIN),
        };
        let mut timer = self.0.lock();
        timer.timeout = timer.timeout.min(timeout);
    }

    /// Renews the timer periodically, and completes when a renewal comes too late.
    pub(super) async fn expired(&self) {
        while self.renew() {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
        }
    }

    fn renew(&self) -> bool {
        let mut timer = self.0.lock();
        let now = Instant::now();
        let is_live = now - timer.renewed_at < timer.timeout;
        if is_live {
            timer.renewed_at = now;
        }
        is_live
    }

    /// Returns `true` until the timer expires.
    pub(super) fn is_live(&self) -> bool {
        let timer = self.0.lock();
        timer.renewed_at.elapsed() < timer.timeout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_timer_does_not_expire_while_the_runtime_makes_progress() {
        let watchdog = Watchdog::start();
        watchdog.watch(1);
        assert!(tokio::time::timeout(Duration::from_secs(600), watchdog.expired()).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn one_gap_of_the_shortest_session_timeout_causes_permanent_expiry() {
        for (session_timeout_ms, effective_ms) in [(100, 2000), (9000, 9000), (0, 30_000)] {
            let watchdog = Watchdog::start();
            watchdog.watch(session_timeout_ms);
            watchdog.watch(60_000);
            for (gap_ms, is_live) in [(effective_ms - 1, true), (1, true), (effective_ms, false), (0, false)] {
                tokio::time::advance(Duration::from_millis(gap_ms)).await;
                assert_eq!((watchdog.is_live(), watchdog.renew()), (is_live, is_live));
            }
        }
    }
}
