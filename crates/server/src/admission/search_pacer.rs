//! Limits the time and memory that all searches on a node use together.

use std::sync::Arc;
use std::time::Duration;

use dwell_metrics::RegistryExt as _;
use dwell_pools::{Share, Shares};
use prometheus::{IntCounter, Registry};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tonic::Status;

use crate::admission::principal::Principal;
use crate::status::overloaded;

/// The maximum number of concurrent searches. One user can run half of them.
const SEARCHES_MAX: usize = 32;
/// The length of a pause relative to the work before it. Searches therefore use at most a third of a core.
const PAUSE_FACTOR: u32 = 2;
/// The resolution of timers. Shorter pauses accumulate.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// The longest pause, so that one stalled read does not stop searches for even longer.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A limiter that runs one step of one search at a time, with pauses in between. Cheap to clone.
#[derive(Clone)]
pub struct SearchPacer {
    slots: Shares<Principal>,
    /// The pause that is owed for earlier steps. The lock is fair, so searches take turns.
    owed: Arc<Mutex<Duration>>,
    examined: IntCounter,
}

/// The permit for one step. Move it to the thread that runs the step, so that a cancelled search is still charged.
pub struct Turn(OwnedMutexGuard<Duration>);

impl SearchPacer {
    /// Creates the pacer and registers its metrics.
    pub fn new(registry: &Registry) -> Result<SearchPacer, prometheus::Error> {
        let slots = Shares::<Principal>::new(SEARCHES_MAX);
        let running = slots.clone();
        let help = "Running searches, including those of bulk operations.";
        registry.gauge_fn("dwell_searches_in_flight", help, move || running.used() as f64)?;
        let examined = registry.counter("dwell_search_examined_total", "Messages that searches have examined.")?;
        Ok(SearchPacer { slots, owed: Arc::default(), examined })
    }

    /// Reserves a slot for a search, or fails if the user has reached their share.
    pub fn admit(&self, principal: Principal) -> Result<Share<Principal>, Status> {
        self.slots.take(principal, 1).ok_or_else(|| {
            overloaded(format!(
                "too many searches are running (at most {SEARCHES_MAX} per node, and half of that per user); cancel one \
                 or retry later"
            ))
        })
    }

    /// Waits for a slot, for a search that completes an operation which has already changed messages.
    pub async fn wait_for_slot(&self, principal: Principal) -> Share<Principal> {
        self.slots.wait_for(principal, 1).await
    }

    /// Waits until the next step may run.
    pub async fn turn(&self) -> Turn {
        let mut owed = self.owed.clone().lock_owned().await;
        if *owed >= PAUSE_MIN {
            tokio::time::sleep((*owed).min(PAUSE_MAX)).await;
            *owed = Duration::ZERO;
        }
        Turn(owed)
    }

    /// Charges for work that was done without a turn, and waits out its pause. Work that needs a quorum must not hold
    /// a turn, because it could stall every search.
    pub async fn pause_after(&self, worked: Duration) {
        self.turn().await.charge(worked);
        drop(self.turn().await);
    }

    pub fn count_examined(&self, messages: u64) {
        self.examined.inc_by(messages);
    }
}

impl Turn {
    /// Runs a step, and delays later steps in proportion to its duration.
    pub fn run<T>(self, step: impl FnOnce() -> T) -> T {
        let started = tokio::time::Instant::now();
        let output = step();
        self.charge(started.elapsed());
        output
    }

    fn charge(mut self, worked: Duration) {
        *self.0 += worked * PAUSE_FACTOR;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_searches_share_one_budget() {
        let pacer = SearchPacer::new(&Registry::new()).unwrap();
        let started = tokio::time::Instant::now();
        let step = || async { pacer.turn().await.charge(Duration::from_millis(10)) };
        tokio::join!(step(), step(), step());
        assert!(started.elapsed() >= Duration::from_millis(20) * PAUSE_FACTOR);
    }

    #[tokio::test(start_paused = true)]
    async fn the_pauses_of_concurrent_bulk_scans_add_up() {
        let pacer = SearchPacer::new(&Registry::new()).unwrap();
        let started = tokio::time::Instant::now();
        let worked = Duration::from_millis(10);
        tokio::join!(pacer.pause_after(worked), pacer.pause_after(worked));
        assert!(started.elapsed() >= worked * 2 * PAUSE_FACTOR);
    }

    #[test]
    fn one_user_cannot_take_every_slot() {
        let pacer = SearchPacer::new(&Registry::new()).unwrap();
        let admit = |user: &str| pacer.admit(Principal::User(user.into())).ok();
        let taken: Vec<_> = std::iter::from_fn(|| admit("greedy")).collect();
        assert_eq!((taken.len(), admit("other").is_some()), (SEARCHES_MAX / 2, true));
    }
}
