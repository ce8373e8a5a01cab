//! Fair sharing of a node's connections and memory between push queues.
//!
//! A hung endpoint looks like a slow one until its timeout, so it keeps whatever connections it gets. The connections
//! are therefore divided into [pools](Pool), two of which a hung endpoint cannot drain. In each pool, all queues whose
//! last request timed out count as one.

use std::sync::Arc;
use std::time::Duration;

use dwell_pools::{DeliveryMemory, Flow, Share, Shares};
use tokio::time::{Instant, sleep_until};

use crate::config::Config;
use crate::connection::Connection;
use crate::error::Failure;

/// The size up to which a message is sent without waiting for memory. Set it as the client's
/// [`message_bytes_max`](dwell_client::ClientOptions::message_bytes_max), so that larger ones are loaded only then.
pub const INLINE_BYTES_MAX: u64 = 32 * 1024;

/// The time after which an idle connection is closed. Many servers close theirs after 5 seconds.
const IDLE_MAX: Duration = Duration::from_secs(3);
/// The age at which a busy connection is closed, so that changes of DNS records and of fair shares take effect.
const AGE_MAX: Duration = Duration::from_secs(60);

/// The name of a namespace or a queue that holds part of a pool, or `None` for all queues that have timed out.
type Holder = Option<Arc<str>>;

/// A part of a node's connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pool {
    /// One connection for each queue, shared between namespaces.
    First,
    /// Connections that any queue may take.
    Open,
    /// Connections of which a queue may take one for each successful request, as in TCP's slow start.
    Earned,
}

/// The resources of a node. Clones share them.
#[derive(Debug, Clone)]
pub struct Budget {
    /// The connections, indexed by [`Pool`].
    pools: [Shares<Holder>; 3],
    deliveries: DeliveryMemory,
    uploads: DeliveryMemory,
}

impl Budget {
    pub fn new(config: &Config) -> Budget {
        let further = config.further_connections_max;
        let eighth = config.memory_bytes_max / 8;
        Budget {
            pools: [config.first_connections_max, further.div_ceil(2), further / 2].map(Shares::new),
            deliveries: DeliveryMemory::new(eighth, 0),
            uploads: DeliveryMemory::new(eighth * 3, eighth * 4),
        }
    }

    pub fn connections(&self) -> usize {
        self.pools.iter().map(Shares::used).sum()
    }

    pub fn for_queue(&self, namespace: &str, queue: &str) -> QueueBudget {
        QueueBudget { node: self.clone(), namespace: namespace.into(), queue: format!("{namespace}\0{queue}").into() }
    }
}

/// A queue's access to the [`Budget`].
#[derive(Clone)]
pub struct QueueBudget {
    node: Budget,
    namespace: Arc<str>,
    queue: Arc<str>,
}

impl QueueBudget {
    /// Returns the memory for deliveries on their way from the consumer to their requests.
    pub fn delivery_memory(&self) -> Flow {
        self.node.deliveries.flow(&self.queue)
    }

    /// Returns the memory for one request whose delivery omitted the message.
    pub fn upload_memory(&self) -> Flow {
        self.node.uploads.flow(&self.queue)
    }
}

/// A permit for one connection, and that connection once it is open. It must be returned with [`Slots::release`].
pub struct Slot {
    pub connection: Option<Connection>,
    granted_at: Instant,
    pool: Pool,
    _share: Share<Holder>,
}

/// The slots that a queue holds.
pub struct Slots {
    budget: QueueBudget,
    concurrency: u32,
    /// The number of slots, whether idle or in use.
    held: u32,
    /// The idle slots and their expiry times, earliest first.
    idle: Vec<(Slot, Instant)>,
    has_first: bool,
    /// Whether the queue was refused a slot, and has had none to spare since.
    is_short: bool,
    /// Whether the last request timed out.
    timed_out: bool,
}

impl Slots {
    pub fn new(budget: QueueBudget, concurrency: u32) -> Slots {
        Slots { budget, concurrency, held: 0, idle: Vec::new(), has_first: false, is_short: false, timed_out: false }
    }

    /// Returns the number of messages to lease at a time.
    pub fn credit(&self) -> u32 {
        if self.is_short { self.held.min(self.concurrency) } else { self.concurrency }
    }

    /// Takes an idle or a new slot. If there is none, limits the [credit](Slots::credit) to the slots that are held.
    pub fn take(&mut self) -> Option<Slot> {
        let idle = self.idle.pop().map(|(slot, _)| slot);
        let slot = idle.or_else(|| self.take_from(Pool::First)).or_else(|| self.take_from(Pool::Open));
        self.is_short |= slot.is_none();
        slot
    }

    /// Keeps a slot for the next request, or returns it to the node.
    pub fn release(&mut self, slot: Slot, result: &Result<(), Failure>) {
        self.timed_out = matches!(result, Err(Failure::Timeout(_)));
        let is_reusable = result.is_ok() || slot.connection.is_some() && slot.pool != Pool::Earned;
        // While a pool is full, other queues may have no share of it at all.
        let is_wanted = self.shares(slot.pool).used() == self.shares(slot.pool).capacity();
        if is_reusable && !is_wanted && slot.granted_at.elapsed() < AGE_MAX {
            self.keep(slot);
        } else {
            self.close(slot);
        }
        if result.is_ok()
            && self.wants_more()
            && let Some(slot) = self.take_from(Pool::Earned)
        {
            self.keep(slot);
        }
    }

    /// Waits until it has gained a slot that the queue lacks, or closed an idle one. This method is cancel safe.
    pub async fn adjust(&mut self) {
        let expires_at = self.idle.first().map(|(_, at)| *at);
        let gained = tokio::select! {
            biased;
            () = sleep_until(expires_at.unwrap_or_else(Instant::now)), if expires_at.is_some() => None,
            gained = self.wait_for(Pool::First), if self.wants_more() && !self.has_first => Some(gained),
            gained = self.wait_for(Pool::Open), if self.wants_more() => Some(gained),
            else => std::future::pending().await,
        };
        if let Some((pool, share)) = gained {
            let slot = self.open(pool, share);
            self.keep(slot);
        } else {
            let (slot, _) = self.idle.remove(0);
            self.close(slot);
            self.is_short = false;
        }
    }

    fn wants_more(&self) -> bool {
        self.credit() < self.concurrency
    }

    fn shares(&self, pool: Pool) -> &Shares<Holder> {
        &self.budget.node.pools[pool as usize]
    }

    fn holder(&self, pool: Pool) -> Holder {
        let name = if pool == Pool::First { &self.budget.namespace } else { &self.budget.queue };
        (!self.timed_out).then(|| name.clone())
    }

    async fn wait_for(&self, pool: Pool) -> (Pool, Share<Holder>) {
        (pool, self.shares(pool).wait_for(self.holder(pool), 1).await)
    }

    fn take_from(&mut self, pool: Pool) -> Option<Slot> {
        if pool == Pool::First && self.has_first {
            return None;
        }
        let share = self.shares(pool).take(self.holder(pool), 1)?;
        Some(self.open(pool, share))
    }

    fn open(&mut self, pool: Pool, share: Share<Holder>) -> Slot {
        self.held += 1;
        self.has_first |= pool == Pool::First;
        Slot { connection: None, granted_at: Instant::now(), pool, _share: share }
    }

    fn keep(&mut self, slot: Slot) {
        self.idle.push((slot, Instant::now() + IDLE_MAX));
    }

    fn close(&mut self, slot: Slot) {
        self.held -= 1;
        self.has_first &= slot.pool != Pool::First;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn slots(budget: &Budget, namespace: &str, queue: usize) -> Slots {
        Slots::new(budget.for_queue(namespace, &queue.to_string()), 16)
    }

    fn take_all(queue: &mut Slots) -> Vec<Slot> {
        std::iter::from_fn(|| queue.take()).take(16).collect()
    }

    fn small() -> Budget {
        Budget::new(&Config { first_connections_max: 16, further_connections_max: 32, ..Config::default() })
    }

    #[test]
    fn a_queue_reaches_its_concurrency_beside_a_namespace_full_of_newly_hung_endpoints() {
        let budget = Budget::new(&Config::default());
        let _hung: Vec<_> = (1..1000).map(|queue| take_all(&mut slots(&budget, "a", queue))).collect();
        let mut healthy = slots(&budget, "a", 0);
        for expected in [1, 2, 4, 8, 16, 16] {
            let requests = take_all(&mut healthy);
            assert_eq!((requests.len(), healthy.credit() as usize), (expected, expected));
            requests.into_iter().for_each(|slot| healthy.release(slot, &Ok(())));
        }
    }

    #[test]
    fn stuck_queues_leave_connections_for_other_namespaces() {
        let budget = small();
        let stuck: Vec<_> = (0..10).map(|queue| take_all(&mut slots(&budget, "a", queue))).collect();
        assert_eq!(stuck.iter().map(Vec::len).collect::<Vec<_>>(), [9, 5, 3, 2, 2, 1, 1, 1, 0, 0]);
        assert_eq!(take_all(&mut slots(&budget, "b", 0)).len(), 1);
        drop(stuck);
        assert_eq!(budget.connections(), 0);
    }

    #[test]
    fn queues_that_have_timed_out_count_as_one_until_they_recover() {
        let budget = small();
        let mut dead: Vec<_> = (1..100).map(|queue| slots(&budget, "a", queue)).collect();
        for queue in &mut dead {
            let slot = queue.take().unwrap();
            queue.release(slot, &Err(Failure::Timeout(Duration::ZERO)));
        }
        let mut held: Vec<_> = dead.iter_mut().flat_map(take_all).collect();
        assert_eq!((held.len(), take_all(&mut slots(&budget, "a", 0)).len()), (16, 5));
        dead[0].release(held.remove(0), &Ok(()));
        assert_eq!(take_all(&mut dead[0]).len(), 6);
    }

    #[tokio::test(start_paused = true)]
    async fn the_credit_follows_the_slots_until_one_goes_unused() {
        let budget = Budget::new(&Config { first_connections_max: 1, further_connections_max: 0, ..Config::default() });
        let other = slots(&budget, "a", 0).take();
        let mut queue = slots(&budget, "a", 1);
        assert!(queue.take().is_none() && queue.adjust().now_or_never().is_none());
        assert_eq!(queue.credit(), 0);
        drop(other);
        for expected in [(1, 1), (16, 0)] {
            queue.adjust().await;
            assert_eq!((queue.credit(), budget.connections()), expected);
        }
    }
}
