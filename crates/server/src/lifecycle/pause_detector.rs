//! Detects when this process has been paused by a stop signal, a system suspend or CPU starvation.
//!
//! A process is not notified that it was paused. When it resumes, the data buffered on its connections may be stale,
//! because the senders may have declared the process dead in the meantime.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The interval between checks for a pause.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// If at least this much time passes between two checks, the server process is considered to have been paused. The
/// value is well below the timeout after which peers consider this node unresponsive (see
/// [`crate::broker::handlers::consume`]).
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// Counts how often this process has been paused. Cheap to clone.
#[derive(Debug, Clone)]
pub struct PauseDetector {
    last: Arc<Mutex<LastCheck>>,
}

#[derive(Debug)]
struct LastCheck {
    checked_at: Instant,
    count: u64,
}

impl PauseDetector {
    /// Starts counting pauses. Must be called within a tokio runtime.
    pub fn watch() -> PauseDetector {
        let last = Arc::new(Mutex::new(LastCheck { checked_at: Instant::now(), count: 0 }));
        let watched = Arc::downgrade(&last);
        tokio::spawn(async move {
            while let Some(last) = watched.upgrade() {
                last.lock().check();
                drop(last);
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        });
        PauseDetector { last }
    }

    /// Returns the number of process pauses so far, including a pause that has only just ended.
    pub fn count(&self) -> u64 {
        self.last.lock().check()
    }
}

impl LastCheck {
    fn check(&mut self) -> u64 {
        let now = Instant::now();
        if now - self.checked_at >= PAUSE_MIN {
            self.count += 1;
        }
        self.checked_at = now;
        self.count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_gap_between_checks_counts_as_a_pause() {
        let pauses = PauseDetector::watch();
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(pauses.count(), 0);
        for count in 1..=2 {
            // Simulate a pause by advancing the clock in a single jump, so that no check runs in between.
            tokio::time::advance(PAUSE_MIN).await;
            assert_eq!(pauses.count(), count);
            tokio::time::sleep(Duration::from_secs(1)).await;
            assert_eq!(pauses.count(), count);
        }
    }
}
