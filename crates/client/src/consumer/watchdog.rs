//! Detects that the sessions on a consume stream may have expired, for example while the process was suspended.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::config::options::SILENCE_TIMEOUT_MIN;

/// The session timeout that the server applies if the consumer specifies none.
const SESSION_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// A timer that expires if no response is read from a stream for the shortest session timeout of its consumers.
///
/// Expiry is permanent, because responses that waited in the socket do not prove that a session is still alive.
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

    /// Shortens the timeout to that of a new session, but keeps it above the interval between heartbeats.
    pub(super) fn watch(&self, session_timeout_ms: i64) {
        let timeout = match session_timeout_ms.unsigned_abs() {
            0 => SESSION_TIMEOUT_DEFAULT,
            timeout_ms => Duration::from_millis(timeout_ms).max(SILENCE_TIMEOUT_MIN),
        };
        let mut timer = self.0.lock();
        timer.timeout = timer.timeout.min(timeout);
    }

    /// Restarts the timer. Returns `false` instead if it has expired.
    pub(super) fn renew(&self) -> bool {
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
