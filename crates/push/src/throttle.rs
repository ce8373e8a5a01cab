//! The pause that a queue makes when its endpoint answers 429.
//!
//! The pause only withdraws the consumer's credit. Messages stay in the queue, where they keep their order and their
//! attempts, and can be recalled.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::error::Failure;

/// The first pause after a 429 without `Retry-After`. It doubles until a request gets another result.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The longest time after a pause for which a single request tests the endpoint. A refusal is rarely slower.
const PROBE_MS_MAX: u64 = 5000;
/// The longest sleep between two readings of cluster time, which jumps when it is set or advanced.
const CLOCK_CHECK_MS: u64 = 250;

/// The pause of one queue and URL, in cluster time. A worker shares it with its predecessors, whose requests may still
/// be answered.
#[derive(Clone)]
pub struct Hold {
    /// The time before which no request may start.
    pub until_ms: watch::Sender<u64>,
    /// The clock of the queue's namespace, in milliseconds since the Unix epoch.
    pub now_ms: Arc<dyn Fn() -> u64 + Send + Sync>,
}

impl Hold {
    pub(crate) fn is_active(&self) -> bool {
        let until_ms = *self.until_ms.borrow();
        (self.now_ms)() < until_ms
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    Held,
    /// One request at a time, so that an endpoint which still refuses costs only one attempt.
    Probing,
}

/// The limit that an endpoint's responses put on one worker.
pub struct Throttle {
    hold: Hold,
    changes: watch::Receiver<u64>,
    hold_max: Duration,
    backoff: Duration,
    phase: Phase,
}

impl Throttle {
    pub fn new(hold: Hold, hold_max: Duration) -> Throttle {
        Throttle { changes: hold.until_ms.subscribe(), hold, hold_max, backoff: BACKOFF_MIN, phase: Phase::Open }
    }

    /// Returns the part of `credit` that may be used now.
    pub fn limit(&mut self, credit: u32) -> u32 {
        let until_ms = *self.changes.borrow_and_update();
        let now_ms = (self.hold.now_ms)();
        self.phase = match self.phase {
            _ if now_ms < until_ms => Phase::Held,
            Phase::Held | Phase::Probing if now_ms < until_ms + PROBE_MS_MAX => Phase::Probing,
            _ => Phase::Open,
        };
        match self.phase {
            Phase::Open => credit,
            Phase::Held => 0,
            Phase::Probing => credit.min(1),
        }
    }

    /// Starts or extends a pause after a 429. Any other response after the pause restores the full credit.
    pub fn record(&mut self, result: &Result<(), Failure>) {
        // The requests that were in progress when a pause began say nothing new about the backoff.
        let is_held = self.phase == Phase::Held;
        match result {
            Err(Failure::Status { status: StatusCode::TOO_MANY_REQUESTS, retry_after, .. }) => {
                if !retry_after.is_zero() {
                    self.hold(*retry_after);
                } else if !is_held {
                    self.hold(self.backoff);
                    self.backoff = BACKOFF_MAX.min(self.backoff * 2);
                }
            }
            Ok(()) | Err(Failure::Status { .. }) if !is_held => {
                self.phase = Phase::Open;
                self.backoff = BACKOFF_MIN;
            }
            _ => {}
        }
    }

    /// Waits until the [limit](Throttle::limit) may have changed. This method is cancel safe.
    pub async fn changed(&mut self) {
        let until_ms = *self.hold.until_ms.borrow();
        let phase_ends_ms = if self.phase == Phase::Held { until_ms } else { until_ms + PROBE_MS_MAX };
        let remaining_ms = phase_ends_ms.saturating_sub((self.hold.now_ms)());
        tokio::select! {
            _ = self.changes.changed() => {}
            () = sleep(Duration::from_millis(remaining_ms.min(CLOCK_CHECK_MS))), if self.phase != Phase::Open => {}
        }
    }

    fn hold(&mut self, duration: Duration) {
        let duration_ms = u64::try_from(duration.min(self.hold_max).as_millis()).unwrap_or(u64::MAX);
        let wanted_ms = (self.hold.now_ms)().saturating_add(duration_ms);
        self.hold.until_ms.send_if_modified(|until_ms| {
            let is_later = wanted_ms > *until_ms;
            *until_ms = wanted_ms.max(*until_ms);
            is_later
        });
        self.phase = Phase::Held;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use tokio::time::Instant;

    use super::*;

    fn throttle() -> Throttle {
        let started = Instant::now();
        throttle_at(move || u64::try_from(started.elapsed().as_millis()).unwrap())
    }

    fn throttle_at(now_ms: impl Fn() -> u64 + Send + Sync + 'static) -> Throttle {
        Throttle::new(Hold { until_ms: watch::Sender::new(0), now_ms: Arc::new(now_ms) }, Duration::from_secs(100))
    }

    fn answer(throttle: &mut Throttle, status: u16, retry_after_s: u64) {
        let status = StatusCode::from_u16(status).unwrap();
        let retry_after = Duration::from_secs(retry_after_s);
        throttle.record(&Err(Failure::Status { status, excerpt: String::new(), retry_after }));
    }

    /// Returns the number of seconds for which a credit of 16 is limited to `limit`.
    async fn seconds_at(throttle: &mut Throttle, limit: u32) -> u64 {
        let started = Instant::now();
        while throttle.limit(16) == limit {
            throttle.changed().await;
        }
        started.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn the_longest_retry_after_holds_the_queue_up_to_the_maximum() {
        let mut throttle = throttle();
        answer(&mut throttle, 503, 50);
        assert_eq!(throttle.limit(16), 16);
        for retry_after_s in [10, 30, 20, 0] {
            answer(&mut throttle, 429, retry_after_s);
        }
        throttle.record(&Ok(()));
        assert_eq!(seconds_at(&mut throttle, 0).await, 30);
        answer(&mut throttle, 429, u64::MAX);
        assert_eq!(seconds_at(&mut throttle, 0).await, 100);
        assert_eq!(seconds_at(&mut throttle, 1).await, PROBE_MS_MAX / 1000);
        assert_eq!(throttle.limit(16), 16);
    }

    #[tokio::test(start_paused = true)]
    async fn without_retry_after_the_pause_doubles_until_a_probe_is_accepted() {
        let mut throttle = throttle();
        for expected in [1, 2, 4, 8, 16, 32, 60, 60] {
            answer(&mut throttle, 429, 0);
            answer(&mut throttle, 429, 0);
            assert_eq!((seconds_at(&mut throttle, 0).await, throttle.limit(16)), (expected, 1));
        }
        throttle.record(&Ok(()));
        assert_eq!(throttle.limit(16), 16);
        answer(&mut throttle, 429, 0);
        assert_eq!(seconds_at(&mut throttle, 0).await, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn the_pause_follows_cluster_time() {
        let now_ms = Arc::new(AtomicU64::new(0));
        let clock = now_ms.clone();
        let mut throttle = throttle_at(move || clock.load(Ordering::Relaxed));
        answer(&mut throttle, 429, 60);
        let advance = async {
            sleep(Duration::from_secs(200)).await;
            now_ms.store(60_000, Ordering::Relaxed);
        };
        assert_eq!(tokio::join!(seconds_at(&mut throttle, 0), advance).0, 200);
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_to_a_stopping_worker_holds_its_successor() {
        let mut stopping = throttle();
        let mut successor = Throttle::new(stopping.hold.clone(), stopping.hold_max);
        answer(&mut stopping, 429, 7);
        successor.changed().await;
        assert_eq!(seconds_at(&mut successor, 0).await, 7);
    }
}
