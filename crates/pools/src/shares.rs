//! Fair sharing of a limited resource, such as connections, memory or worker slots.
//!
//! Each client of a pool is called a *holder*. There is one rule: **a holder may not use more than the amount that
//! remains free.** A single greedy holder gets half of the pool, two get a third each, and some capacity always remains
//! for a newcomer. This avoids fixed per-holder limits, which would be too low under light load and too high under
//! heavy load. Network switches share memory between ports in the same way (Choudhury and Hahne, *Dynamic queue length
//! thresholds for shared-memory packet switches*, 1998).

use std::collections::HashMap;
use std::fmt::{self, Debug};
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// A resource pool that is shared among clients, each identified by an `H`. A client's usage may not exceed the pool's
/// remaining free capacity. Clones refer to the same pool.
pub struct Shares<H>(Arc<Pool<H>>);

struct Pool<H> {
    capacity: usize,
    held: Mutex<Held<H>>,
    /// Notified whenever capacity is returned to the pool.
    released: Notify,
    /// One wait queue per client. Releasing capacity wakes only the first waiter in each queue, because there may be
    /// thousands of waiters.
    queues: Mutex<HashMap<H, WaitQueue>>,
}

#[derive(Default)]
struct WaitQueue {
    waiting: usize,
    first: Arc<tokio::sync::Mutex<()>>,
}

/// A waiter's position in a per-client wait queue. Dropping this value removes the waiter from the queue.
struct Waiter<'a, H: Hash + Eq> {
    pool: &'a Pool<H>,
    holder: &'a H,
}

struct Held<H> {
    all: usize,
    by_holder: HashMap<H, usize>,
}

/// A reservation of pool capacity. The capacity is returned to the pool on drop.
#[must_use]
pub struct Share<H: Hash + Eq> {
    pool: Arc<Pool<H>>,
    holder: H,
    amount: usize,
}

impl<H: Hash + Eq + Clone> Shares<H> {
    /// Creates a pool with the given capacity.
    pub fn new(capacity: usize) -> Shares<H> {
        let held = Mutex::new(Held { all: 0, by_holder: HashMap::new() });
        Shares(Arc::new(Pool { capacity, held, released: Notify::new(), queues: Mutex::default() }))
    }

    /// Reserves `amount` for `holder`. To leave room for other holders, returns `None` if `amount` plus the holder's
    /// existing reservations exceeds the pool's free capacity.
    pub fn take(&self, holder: H, amount: usize) -> Option<Share<H>> {
        let pool = &self.0;
        let mut held = pool.held.lock();
        let own = held.by_holder.get(&holder).copied().unwrap_or(0);
        let left = pool.capacity.saturating_sub(held.all);
        if own.saturating_add(amount) > left {
            return None;
        }
        held.all += amount;
        held.by_holder.insert(holder.clone(), own + amount);
        drop(held);
        Some(Share { pool: pool.clone(), holder, amount })
    }

    /// Reserves `amount` for the client `holder`, waiting for capacity if necessary. Each client's requests are served
    /// in FIFO order. Never completes if `amount` exceeds the pool's total capacity.
    pub async fn wait_for(&self, holder: H, amount: usize) -> Share<H> {
        let first = {
            let mut queues = self.0.queues.lock();
            if !queues.contains_key(&holder)
                && let Some(share) = self.take(holder.clone(), amount)
            {
                return share;
            }
            let queue = queues.entry(holder.clone()).or_default();
            queue.waiting += 1;
            queue.first.clone()
        };
        let _waiter = Waiter { pool: &self.0, holder: &holder };
        let _first = first.lock().await;
        loop {
            // Subscribe before checking, so that a release in between is not missed.
            let released = self.0.released.notified();
            if let Some(share) = self.take(holder.clone(), amount) {
                return share;
            }
            released.await;
        }
    }

    /// Returns the size of the pool.
    pub fn capacity(&self) -> usize {
        self.0.capacity
    }

    /// Returns the total amount in use.
    pub fn used(&self) -> usize {
        self.0.held.lock().all
    }
}

impl<H: Hash + Eq> Drop for Share<H> {
    fn drop(&mut self) {
        let mut held = self.pool.held.lock();
        held.all -= self.amount;
        if let Some(own) = held.by_holder.get_mut(&self.holder) {
            *own -= self.amount;
            if *own == 0 {
                held.by_holder.remove(&self.holder);
            }
        }
        drop(held);
        self.pool.released.notify_waiters();
    }
}

impl<H: Hash + Eq> Drop for Waiter<'_, H> {
    fn drop(&mut self) {
        let mut queues = self.pool.queues.lock();
        if let Some(queue) = queues.get_mut(self.holder) {
            queue.waiting -= 1;
            if queue.waiting == 0 {
                queues.remove(self.holder);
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
        formatter
            .debug_struct("Shares")
            .field("capacity", &self.0.capacity)
            .field("used", &self.0.held.lock().all)
            .finish()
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
    fn a_holder_uses_no_more_than_remains_free() {
        let shares = Shares::new(12);
        let held = ["a", "b", "c"].map(|holder| all_of(&shares, holder));
        assert_eq!(held.each_ref().map(Vec::len), [6, 3, 2]);
        assert!(shares.take("d", 1).is_some(), "capacity should remain for a new holder");
        drop(held);
        assert_eq!(shares.used(), 0);
        assert!(shares.0.held.lock().by_holder.is_empty(), "holders without shares should be removed");
    }

    #[test]
    fn a_new_holder_may_take_all_that_is_free() {
        let shares = Shares::new(10);
        let large = shares.take("a", 8);
        assert!(large.is_some() && shares.take("a", 1).is_none());
        assert!(shares.take("b", 3).is_none() && shares.take("b", 2).is_some());
    }

    #[tokio::test]
    async fn a_waiter_gets_a_released_share() {
        let shares = Shares::new(2);
        let first = shares.wait_for("a", 1).await;
        let mut second = Box::pin(shares.wait_for("a", 1));
        assert!((&mut second).now_or_never().is_none());
        assert!(shares.wait_for("b", 1).now_or_never().is_some(), "other holders should not be blocked");
        drop(first);
        assert_eq!(second.await.amount, 1);
    }

    #[tokio::test]
    async fn requests_of_one_holder_are_served_in_order() {
        let shares = Shares::new(10);
        let _held = shares.wait_for("a", 2).await;
        let mut large = Box::pin(shares.wait_for("a", 8));
        let mut small = Box::pin(shares.wait_for("a", 1));
        assert!((&mut large).now_or_never().is_none() && (&mut small).now_or_never().is_none());
        drop(large);
        assert_eq!(small.await.amount, 1);
        assert!(shares.0.queues.lock().is_empty(), "empty wait queues should be removed");
    }
}
