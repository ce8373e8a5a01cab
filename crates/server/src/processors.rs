//! Turns at the processors: the calls of one party do not keep all else that a node does waiting.
//!
//! The runtime takes tasks in the order in which they were woken. Behind some hundred large requests, each of which takes a millisecond to
//! read and check, Raft would wait so long at every step that its leader's lease runs out. So a party whose calls have had a slice of time
//! gives way to whatever else can go on. Nothing is idle for that: who is alone goes on at once.
//!
//! A refusal takes no turn at the log, which is what slows all other requests down. So refusals have a pace of their own.

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use dwell_consensus::proposer::Party;
use futures::FutureExt as _;
use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec, Opts, Registry};
use tokio::runtime::Handle;
use tokio::time::Instant;

/// What a party's calls may take of each of the runtime's threads before they give way.
const SLICE: Duration = Duration::from_micros(500);
/// A refusal counts for so many times what it took: calls that come one after the other have a tenth of a processor for them.
const IN_VAIN: u32 = 10;
/// What a request and its answer take on their way, about.
const WAY_TIME: Duration = Duration::from_micros(10);
/// Refusals that count for so much together are told at once.
const REFUSALS_FREE: Duration = Duration::from_secs(1);
/// None waits longer, or clients would take the node for gone. So a thousand calls side by side can be refused once a second each.
const REFUSAL_WAIT_MAX: Duration = Duration::from_secs(1);

/// What each party has had lately. Cheap to clone.
#[derive(Clone)]
pub struct Processors {
    accounts: Arc<Mutex<HashMap<Party, Arc<Account>>>>,
    gave_way: IntCounter,
    refusals_held: IntCounter,
}

struct Account {
    slice_ns: u64,
    /// Since it last gave way.
    used_ns: AtomicU64,
    /// Calls that have found the slice used up go on one after the other, or they would all be back in the runtime's queue together.
    line: tokio::sync::Mutex<()>,
    /// When its refusals so far are made up for. The generic cell rate algorithm (ITU-T I.371) has such a time.
    refused_until: Mutex<Instant>,
    gave_way: IntCounter,
}

impl Processors {
    /// Nobody has had anything.
    pub fn new(registry: &Registry) -> Result<Processors, prometheus::Error> {
        let help = "Times that a user's calls waited, since they had had much of the processors.";
        let slowed = IntCounterVec::new(Opts::new("dwell_calls_slowed_total", help), &["after"])?;
        registry.register(Box::new(slowed.clone()))?;
        let [gave_way, refusals_held] = ["work", "refusals"].map(|after| slowed.with_label_values(&[after]));
        Ok(Processors { accounts: Arc::default(), gave_way, refusals_held })
    }

    /// Does work in the turns of a party. It must not await other work in turns, which would stand in line behind it.
    pub fn in_turns<F: Future>(&self, party: Party, work: F) -> impl Future<Output = F::Output> + use<F> {
        self.account(party).work(work).map(|(output, _)| output)
    }

    /// The same of a call. If its answer is a refusal, it comes at the pace of those; but well before the call's deadline, which
    /// would leave its client in doubt whether it was done.
    pub async fn answer<F: Future>(
        &self,
        party: Party,
        deadline: Option<Instant>,
        call: F,
        is_refusal: fn(&F::Output) -> bool,
    ) -> F::Output {
        let (answer, took) = self.account(party).work(call).await;
        if is_refusal(&answer)
            && let Some(wait) = self.refused(party, took)
        {
            let left = deadline.map_or(Duration::MAX, |deadline| deadline.duration_since(Instant::now()));
            tokio::time::sleep(wait.min(left / 2)).await;
        }
        answer
    }

    /// Counts a refusal that took so long. How long its party is to wait, if it has had many.
    pub fn refused(&self, party: Party, took: Duration) -> Option<Duration> {
        let (account, now) = (self.account(party), Instant::now());
        let mut until = account.refused_until.lock();
        let owed = (until.duration_since(now) + (took + WAY_TIME) * IN_VAIN).min(REFUSALS_FREE + REFUSAL_WAIT_MAX);
        *until = now + owed;
        (owed > REFUSALS_FREE).then(|| owed - REFUSALS_FREE).inspect(|_| self.refusals_held.inc())
    }

    fn account(&self, party: Party) -> Arc<Account> {
        let mut accounts = self.accounts.lock();
        if let Some(account) = accounts.get(&party) {
            return account.clone();
        }
        let now = Instant::now();
        if accounts.len() == accounts.capacity() {
            accounts.retain(|_, account| Arc::strong_count(account) > 1 || *account.refused_until.lock() > now);
        }
        let account = Account {
            slice_ns: SLICE.as_nanos() as u64 * Handle::current().metrics().num_workers() as u64,
            used_ns: AtomicU64::new(0),
            line: tokio::sync::Mutex::new(()),
            refused_until: Mutex::new(now),
            gave_way: self.gave_way.clone(),
        };
        accounts.entry(party).or_insert(Arc::new(account)).clone()
    }
}

impl Account {
    /// What comes of work, and how long it has had a thread.
    async fn work<F: Future>(self: Arc<Account>, work: F) -> (F::Output, Duration) {
        let (mut work, mut took) = (pin!(work), Duration::ZERO);
        loop {
            self.wait_for_turn().await;
            let mut is_woken = false;
            let step = poll_fn(|context| {
                if std::mem::replace(&mut is_woken, true) {
                    return Poll::Ready(None);
                }
                let begun = Instant::now();
                let polled = work.as_mut().poll(context);
                let used = begun.elapsed();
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

    async fn wait_for_turn(&self) {
        if !self.is_used_up() {
            return;
        }
        let _first = self.line.lock().await;
        if self.is_used_up() {
            self.gave_way.inc();
            // It comes back when the thread has looked at the sockets and the timers, and has done what it had to do, or much of it.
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

    fn processors() -> Processors {
        Processors::new(&Registry::new()).unwrap()
    }

    #[tokio::test]
    async fn who_comes_behind_a_flood_of_dear_calls_goes_before_nearly_all_of_them_and_they_are_all_done() {
        const CALLS: usize = 100;
        let (processors, done, mut flood) = (processors(), Arc::new(AtomicUsize::new(0)), JoinSet::new());
        for _ in 0..CALLS {
            let done = done.clone();
            flood.spawn(processors.in_turns(Party::named("eve"), async move {
                // Work that takes its time.
                std::thread::sleep(SLICE);
                done.fetch_add(1, Ordering::Relaxed);
            }));
        }
        let seen = done.clone();
        let other = tokio::spawn(processors.in_turns(Party::named("ann"), async move { seen.load(Ordering::Relaxed) }));
        let before = other.await.unwrap();
        assert!(before < CALLS / 10, "{before} went before it");
        flood.join_all().await;
        assert_eq!(done.load(Ordering::Relaxed), CALLS);
    }

    #[tokio::test]
    async fn calls_that_are_given_up_in_line_hold_up_nobody() {
        let (processors, party) = (processors(), Party::named("eve"));
        processors.in_turns(party, async { std::thread::sleep(SLICE) }).await;
        let mut calls: Vec<_> =
            (0..3).map(|number| Box::pin(processors.in_turns(party, async move { number }))).collect();
        for call in &mut calls {
            assert!(futures::poll!(call).is_pending());
        }
        let last = calls.pop().unwrap();
        drop(calls);
        assert_eq!(last.await, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn refusals_are_told_at_once_unless_there_is_a_flood_of_them_which_slows_nobody_else() {
        let (processors, eve) = (processors(), Party::named("eve"));
        let taken = async |party, calls, is_refused: bool| {
            let begun = Instant::now();
            for _ in 0..calls {
                processors.answer(party, None, async { is_refused }, |is_refused| *is_refused).await;
            }
            begun.elapsed()
        };
        assert_eq!(taken(eve, 10_000, true).await, Duration::ZERO);
        assert_eq!(taken(eve, 20_500, true).await.as_secs(), 2);
        assert_eq!(processors.refused(eve, Duration::from_secs(60)), Some(REFUSAL_WAIT_MAX));
        assert_eq!(taken(eve, 1, false).await, Duration::ZERO);
        assert_eq!(taken(Party::named("ann"), 1, true).await, Duration::ZERO);
        tokio::time::advance(REFUSALS_FREE + REFUSAL_WAIT_MAX).await;
        assert_eq!(taken(eve, 10_000, true).await, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_that_waits_comes_before_its_deadline() {
        let (processors, eve) = (processors(), Party::named("eve"));
        processors.refused(eve, Duration::from_secs(60));
        let deadline = Instant::now() + REFUSAL_WAIT_MAX / 10;
        processors.answer(eve, Some(deadline), async {}, |()| true).await;
        assert!(Instant::now() < deadline);
    }

    #[tokio::test(start_paused = true)]
    async fn only_parties_that_do_nothing_and_owe_nothing_are_forgotten() {
        let (processors, [eve, ann]) = (processors(), ["eve", "ann"].map(Party::named));
        processors.refused(eve, Duration::ZERO);
        let _call = processors.in_turns(ann, async {});
        for name in 0..1000 {
            processors.in_turns(Party::named(name), async {}).await;
        }
        let accounts = processors.accounts.lock();
        assert!(accounts.len() < 100 && accounts.contains_key(&eve) && accounts.contains_key(&ann));
    }
}
