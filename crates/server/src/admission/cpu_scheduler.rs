//! Shares CPU time fairly between users, and rate limits floods of rejected requests.
//!
//! The runtime polls tasks in the order in which they were woken. A large request takes about a millisecond to decode
//! and validate. If the Raft tasks repeatedly had to wait behind hundreds of such requests, the leader lease would
//! expire. A user's calls therefore yield to other tasks after each time slice. Yielding wastes no CPU time, because
//! the calls resume immediately if no other task is runnable.
//!
//! Accepted requests are slowed down by backpressure from the Raft log. Rejected requests never reach the log, so they
//! need their own rate limit.

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use dwell_consensus::proposer::FairnessKey;
use dwell_metrics::RegistryExt as _;
use futures::FutureExt as _;
use parking_lot::Mutex;
use prometheus::{IntCounter, Registry};
use tokio::runtime::Handle;
use tokio::time::Instant;

/// The time slice that each user gets per runtime thread. A user's requests yield to other tasks after using this much
/// CPU time.
const SLICE: Duration = Duration::from_micros(500);
/// The factor by which the rate limiter multiplies the CPU time of a rejected request. This penalty limits a user who
/// continuously sends bad requests to a tenth of a core.
const REFUSAL_COST_FACTOR: u32 = 10;
/// The approximate CPU time for receiving a request and sending its response.
const TRANSPORT_COST: Duration = Duration::from_micros(10);
/// The rate limiter's burst allowance. Responses to a user's rejected requests are delayed only when the accumulated
/// cost of those requests exceeds this value.
const REFUSAL_BURST: Duration = Duration::from_secs(1);
/// The maximum delay before responding to a rejected request. A longer delay would throttle retries more, but clients
/// would assume that the node is down. At this value, a client with 1,000 concurrent calls can still cause 1,000
/// rejections per second.
const REFUSAL_WAIT_MAX: Duration = Duration::from_secs(1);

/// Per-user accounting of CPU time and rejections. Cheap to clone.
#[derive(Clone)]
pub struct CpuScheduler {
    accounts: Arc<Mutex<HashMap<FairnessKey, Arc<Account>>>>,
    yields: IntCounter,
    refusals_delayed: IntCounter,
}

struct Account {
    slice_ns: u64,
    /// The CPU time used since the last yield.
    used_ns: AtomicU64,
    /// The lock that requests wait on after the user's CPU time slice runs out. It makes them resume one at a time
    /// instead of flooding the runtime's run queue.
    queue: tokio::sync::Mutex<()>,
    /// The time at which the rate limiter for rejected requests will be back at full capacity. This is the "theoretical
    /// arrival time" of the generic cell rate algorithm (ITU-T I.371).
    refused_until: Mutex<Instant>,
    yields: IntCounter,
}

impl CpuScheduler {
    /// Creates a scheduler and registers its metrics.
    pub fn new(registry: &Registry) -> Result<CpuScheduler, prometheus::Error> {
        let help = "Times that a user's calls were delayed, by reason: `work` (the calls used up their CPU time slice \
            and yielded, which is normal under load) or `refusals` (the user sent a flood of rejected requests).";
        let slowed = registry.counter_vec("dwell_calls_throttled_total", help, &["reason"])?;
        let [yields, refusals_delayed] = ["work", "refusals"].map(|after| slowed.with_label_values(&[after]));
        Ok(CpuScheduler { accounts: Arc::default(), yields, refusals_delayed })
    }

    /// Runs `work` and charges its CPU time to the user identified by `fairness_key`.
    ///
    /// `work` must not await another future that this scheduler runs, because that future would be queued behind
    /// `work`.
    pub fn schedule<F: Future>(&self, fairness_key: FairnessKey, work: F) -> impl Future<Output = F::Output> + use<F> {
        self.account(fairness_key).work(work).map(|(output, _)| output)
    }

    /// Runs a request and charges its CPU time to a user.
    ///
    /// If the user's requests are rejected too often, the error responses are delayed to slow the user down. They are
    /// still sent well before the deadline, because a client that times out cannot tell whether its request took
    /// effect.
    pub async fn answer<F: Future>(
        &self,
        fairness_key: FairnessKey,
        deadline: Option<Instant>,
        call: F,
        is_refusal: fn(&F::Output) -> bool,
    ) -> F::Output {
        let (answer, took) = self.account(fairness_key).work(call).await;
        if is_refusal(&answer)
            && let Some(wait) = self.refused(fairness_key, took)
        {
            let left = deadline.map_or(Duration::MAX, |deadline| deadline.duration_since(Instant::now()));
            tokio::time::sleep(wait.min(left / 2)).await;
        }
        answer
    }

    /// Records a rejected request, where `took` is the CPU time spent on it. Returns the delay to apply if the user is
    /// over the rate limit.
    pub fn refused(&self, fairness_key: FairnessKey, took: Duration) -> Option<Duration> {
        let account = self.account(fairness_key);
        let now = Instant::now();
        let mut until = account.refused_until.lock();
        let owed = (until.duration_since(now) + (took + TRANSPORT_COST) * REFUSAL_COST_FACTOR)
            .min(REFUSAL_BURST + REFUSAL_WAIT_MAX);
        *until = now + owed;
        (owed > REFUSAL_BURST).then(|| owed - REFUSAL_BURST).inspect(|_| self.refusals_delayed.inc())
    }

    fn account(&self, fairness_key: FairnessKey) -> Arc<Account> {
        let mut accounts = self.accounts.lock();
        if let Some(account) = accounts.get(&fairness_key) {
            return account.clone();
        }
        let now = Instant::now();
        if accounts.len() == accounts.capacity() {
            accounts.retain(|_, account| Arc::strong_count(account) > 1 || *account.refused_until.lock() > now);
        }
        let account = Account {
            slice_ns: SLICE.as_nanos() as u64 * Handle::current().metrics().num_workers() as u64,
            used_ns: AtomicU64::new(0),
            queue: tokio::sync::Mutex::new(()),
            refused_until: Mutex::new(now),
            yields: self.yields.clone(),
        };
        accounts.entry(fairness_key).or_insert(Arc::new(account)).clone()
    }
}

impl Account {
    /// Runs the future `work`. Returns the future's output and the total time spent in `poll`.
    async fn work<F: Future>(self: Arc<Account>, work: F) -> (F::Output, Duration) {
        let mut work = pin!(work);
        let mut took = Duration::ZERO;
        loop {
            self.wait_for_slice().await;
            let mut is_woken = false;
            let step = poll_fn(|context| {
                if std::mem::replace(&mut is_woken, true) {
                    return Poll::Ready(None);
                }
                let started = Instant::now();
                let polled = work.as_mut().poll(context);
                let used = started.elapsed();
                self.used_ns.fetch_add(used.as_nanos() as u64, Ordering::Relaxed);
                took += used;
                polled.map(Some)
            });
            if let Some(output) = step.await {
                return (output, took);
            }
        }
    }

    fn is_used_up(&self) -> bool {
        self.used_ns.load(Ordering::Relaxed) >= self.slice_ns
    }

    async fn wait_for_slice(&self) {
        if !self.is_used_up() {
            return;
        }
        let _first = self.queue.lock().await;
        if self.is_used_up() {
            self.yields.inc();
            // Yield to let this thread poll I/O and timers and run other tasks first.
            tokio::task::yield_now().await;
            self.used_ns.store(0, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use tokio::task::JoinSet;

    use super::*;

    fn cpu_scheduler() -> CpuScheduler {
        CpuScheduler::new(&Registry::new()).unwrap()
    }

    #[tokio::test]
    async fn a_flood_of_expensive_calls_yields_to_other_users() {
        const CALLS: usize = 100;
        let cpu_scheduler = cpu_scheduler();
        let done = Arc::new(AtomicUsize::new(0));
        let mut flood = JoinSet::new();
        for _ in 0..CALLS {
            let done = done.clone();
            flood.spawn(cpu_scheduler.schedule(FairnessKey::named("eve"), async move {
                // Simulate CPU-bound work.
                std::thread::sleep(SLICE);
                done.fetch_add(1, Ordering::Relaxed);
            }));
        }
        let seen = done.clone();
        let other = tokio::spawn(
            cpu_scheduler.schedule(FairnessKey::named("ann"), async move { seen.load(Ordering::Relaxed) }),
        );
        let before = other.await.unwrap();
        assert!(before < CALLS / 10, "{before} calls of the flood ran first");
        flood.join_all().await;
        assert_eq!(done.load(Ordering::Relaxed), CALLS);
    }

    #[tokio::test]
    async fn cancelled_calls_leave_the_queue() {
        let cpu_scheduler = cpu_scheduler();
        let fairness_key = FairnessKey::named("eve");
        cpu_scheduler.schedule(fairness_key, async { std::thread::sleep(SLICE) }).await;
        let mut calls: Vec<_> =
            (0..3).map(|number| Box::pin(cpu_scheduler.schedule(fairness_key, async move { number }))).collect();
        for call in &mut calls {
            assert!(futures::poll!(call).is_pending());
        }
        let last = calls.pop().unwrap();
        drop(calls);
        assert_eq!(last.await, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_flood_of_rejections_is_paced() {
        let cpu_scheduler = cpu_scheduler();
        let eve = FairnessKey::named("eve");
        let taken = async |fairness_key, calls, is_refused: bool| {
            let started = Instant::now();
            for _ in 0..calls {
                cpu_scheduler.answer(fairness_key, None, async { is_refused }, |is_refused| *is_refused).await;
            }
            started.elapsed()
        };
        assert_eq!(taken(eve, 10_000, true).await, Duration::ZERO);
        assert_eq!(taken(eve, 20_500, true).await.as_secs(), 2);
        assert_eq!(cpu_scheduler.refused(eve, Duration::from_secs(60)), Some(REFUSAL_WAIT_MAX));
        assert_eq!(taken(eve, 1, false).await, Duration::ZERO);
        assert_eq!(taken(FairnessKey::named("ann"), 1, true).await, Duration::ZERO);
        tokio::time::advance(REFUSAL_BURST + REFUSAL_WAIT_MAX).await;
        assert_eq!(taken(eve, 10_000, true).await, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_delayed_rejection_arrives_before_the_deadline() {
        let cpu_scheduler = cpu_scheduler();
        let eve = FairnessKey::named("eve");
        cpu_scheduler.refused(eve, Duration::from_secs(60));
        let deadline = Instant::now() + REFUSAL_WAIT_MAX / 10;
        cpu_scheduler.answer(eve, Some(deadline), async {}, |()| true).await;
        assert!(Instant::now() < deadline);
    }

    #[tokio::test(start_paused = true)]
    async fn only_idle_accounts_without_debt_are_evicted() {
        let cpu_scheduler = cpu_scheduler();
        let [eve, ann] = ["eve", "ann"].map(FairnessKey::named);
        cpu_scheduler.refused(eve, Duration::ZERO);
        let _call = cpu_scheduler.schedule(ann, async {});
        for name in 0..1000 {
            cpu_scheduler.schedule(FairnessKey::named(name), async {}).await;
        }
        let accounts = cpu_scheduler.accounts.lock();
        assert!(accounts.len() < 100 && accounts.contains_key(&eve) && accounts.contains_key(&ann));
    }
}
