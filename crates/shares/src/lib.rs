//! Shares out what there is only so much of: places for connections, memory, turns at slow work.
//!
//! One rule for all of it: **nobody may hold more than is left.** So one that is alone gets half of everything, two get a third
//! each, and there is always something for who comes next, however much somebody else would like to have. It needs no numbers for
//! each holder, which would be too low on a quiet day and too high on a busy one. (It is how switches share their memory between
//! ports: Choudhury and Hahne, *Dynamic queue length thresholds for shared-memory packet switches*, 1998.)

use std::collections::HashMap;
use std::fmt::{self, Debug};
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// What there is so much of, and who holds how much. Cheap to clone; the clones share it.
pub struct Shares<H>(Arc<Good<H>>);

struct Good<H> {
    whole: usize,
    held: Mutex<Held<H>>,
    /// Told of each share that is given back.
    given_back: Notify,
    /// Of each holder who waits. Only the first in a line looks at what is given back: thousands may stand behind it.
    lines: Mutex<HashMap<H, Line>>,
}

#[derive(Default)]
struct Line {
    waiting: usize,
    first: Arc<tokio::sync::Mutex<()>>,
}

/// A place in a holder's line, until it is dropped.
struct InLine<'a, H: Hash + Eq> {
    good: &'a Good<H>,
    holder: &'a H,
}

struct Held<H> {
    all: usize,
    by_holder: HashMap<H, usize>,
}

/// What one holds, until it is dropped.
#[must_use]
pub struct Share<H: Hash + Eq> {
    good: Arc<Good<H>>,
    holder: H,
    amount: usize,
}

impl<H: Hash + Eq + Clone> Shares<H> {
    /// So much, of which nobody holds anything.
    pub fn new(whole: usize) -> Shares<H> {
        let held = Mutex::new(Held { all: 0, by_holder: HashMap::new() });
        Shares(Arc::new(Good { whole, held, given_back: Notify::new(), lines: Mutex::default() }))
    }

    /// Takes so much more for this holder, if it then holds no more than is left.
    pub fn take(&self, holder: H, amount: usize) -> Option<Share<H>> {
        let good = &self.0;
        let mut held = good.held.lock();
        let own = held.by_holder.get(&holder).copied().unwrap_or(0);
        let left = good.whole.saturating_sub(held.all);
        if own.saturating_add(amount) > left {
            return None;
        }
        held.all += amount;
        held.by_holder.insert(holder.clone(), own + amount);
        drop(held);
        Some(Share { good: good.clone(), holder, amount })
    }

    /// The same, as soon as there is so much for this holder, and those of its waits that began before are over. One that wants more
    /// than there is waits for ever.
    pub async fn wait_for(&self, holder: H, amount: usize) -> Share<H> {
        let first = {
            let mut lines = self.0.lines.lock();
            if !lines.contains_key(&holder)
                && let Some(share) = self.take(holder.clone(), amount)
            {
                return share;
            }
            let line = lines.entry(holder.clone()).or_default();
            line.waiting += 1;
            line.first.clone()
        };
        let _in_line = InLine { good: &self.0, holder: &holder };
        let _first = first.lock().await;
        loop {
            // Before it is looked: what is given back in between is not missed.
            let given_back = self.0.given_back.notified();
            if let Some(share) = self.take(holder.clone(), amount) {
                return share;
            }
            given_back.await;
        }
    }

    /// How much there is.
    pub fn whole(&self) -> usize {
        self.0.whole
    }

    /// How much of it somebody holds.
    pub fn taken(&self) -> usize {
        self.0.held.lock().all
    }
}

impl<H: Hash + Eq> Drop for Share<H> {
    fn drop(&mut self) {
        let mut held = self.good.held.lock();
        held.all -= self.amount;
        if let Some(own) = held.by_holder.get_mut(&self.holder) {
            *own -= self.amount;
            if *own == 0 {
                held.by_holder.remove(&self.holder);
            }
        }
        drop(held);
        self.good.given_back.notify_waiters();
    }
}

impl<H: Hash + Eq> Drop for InLine<'_, H> {
    fn drop(&mut self) {
        let mut lines = self.good.lines.lock();
        if let Some(line) = lines.get_mut(self.holder) {
            line.waiting -= 1;
            if line.waiting == 0 {
                lines.remove(self.holder);
            }
        }
    }
}

impl<H> Clone for Shares<H> {
    fn clone(&self) -> Shares<H> {
        Shares(self.0.clone())
    }
}

impl<H> Debug for Shares<H> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Shares").field("whole", &self.0.whole).field("taken", &self.0.held.lock().all).finish()
    }
}

impl<H: Hash + Eq + Debug> Debug for Share<H> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Share").field("holder", &self.holder).field("amount", &self.amount).finish()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn all_of(shares: &Shares<&'static str>, holder: &'static str) -> Vec<Share<&'static str>> {
        std::iter::from_fn(|| shares.take(holder, 1)).collect()
    }

    #[test]
    fn nobody_holds_more_than_is_left_for_others() {
        let shares = Shares::new(12);
        let held = ["a", "b", "c"].map(|holder| all_of(&shares, holder));
        assert_eq!(held.each_ref().map(Vec::len), [6, 3, 2]);
        assert!(shares.take("d", 1).is_some(), "there is something for who comes next");
        drop(held);
        assert_eq!(shares.taken(), 0);
        assert!(shares.0.held.lock().by_holder.is_empty(), "nothing is remembered of who is gone");
    }

    #[test]
    fn one_who_holds_nothing_may_have_all_that_is_left() {
        let shares = Shares::new(10);
        let large = shares.take("a", 8);
        assert!(large.is_some() && shares.take("a", 1).is_none());
        assert!(shares.take("b", 3).is_none() && shares.take("b", 2).is_some());
    }

    #[tokio::test]
    async fn who_waits_gets_his_share_when_there_is_one() {
        let shares = Shares::new(2);
        let first = shares.wait_for("a", 1).await;
        let mut second = Box::pin(shares.wait_for("a", 1));
        assert!((&mut second).now_or_never().is_none());
        assert!(shares.wait_for("b", 1).now_or_never().is_some(), "others do not wait behind him");
        drop(first);
        assert_eq!(second.await.amount, 1);
    }

    #[tokio::test]
    async fn what_is_small_does_not_overtake_what_its_holder_has_waited_for() {
        let shares = Shares::new(10);
        let _held = shares.wait_for("a", 2).await;
        let (mut large, mut small) = (Box::pin(shares.wait_for("a", 8)), Box::pin(shares.wait_for("a", 1)));
        assert!((&mut large).now_or_never().is_none() && (&mut small).now_or_never().is_none());
        drop(large);
        assert_eq!(small.await.amount, 1);
        assert!(shares.0.lines.lock().is_empty(), "nothing is remembered of who waits no more");
    }
}
