//! Fair sharing of a node's connections and memory between push queues.
//!
//! Half of the connections are set aside for the first connection of each queue, and are shared between namespaces.
//! Dead endpoints can thus use up the other half without stopping a healthy queue.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use dwell_pools::{DeliveryMemory, Flow, Share, Shares};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedMutexGuard};
use tokio::time::{Instant, sleep};

use crate::config::Config;
use crate::connection::Connection;

/// The size up to which a message is sent without waiting for memory. Set it as the client's
/// [`message_bytes_max`](dwell_client::ClientOptions::message_bytes_max), so that larger ones are loaded only then.
pub const INLINE_BYTES_MAX: u64 = 32 * 1024;

/// An idle connection is closed after one to two of these intervals. Many servers close theirs after 5 seconds, and a
/// request that is sent just then fails.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// The age at which a busy connection is closed, so that changes of DNS records and of fair shares take effect.
const AGE_MAX: Duration = Duration::from_secs(60);

/// The name of a namespace or a queue that holds part of a pool.
pub type Holder = Arc<str>;

/// The resources of a node. Clones share them.
#[derive(Debug, Clone)]
pub struct Budget {
    first_connections: Shares<Holder>,
    further_connections: Shares<Holder>,
    prefetched: DeliveryMemory,
    large_messages: Shares<Holder>,
}

impl Budget {
    pub fn new(config: &Config) -> Budget {
        let prefetch_bytes = config.memory_bytes_max / 8;
        Budget {
            first_connections: Shares::new(config.requests_max.div_ceil(2)),
            further_connections: Shares::new(config.requests_max / 2),
            prefetched: DeliveryMemory::new(prefetch_bytes, 0),
            large_messages: Shares::new(config.memory_bytes_max - prefetch_bytes),
        }
    }

    pub fn connections(&self) -> usize {
        self.first_connections.used() + self.further_connections.used()
    }

    pub fn used_bytes(&self) -> usize {
        self.prefetched.used_bytes() + self.large_messages.used()
    }

    pub fn for_queue(&self, namespace: &str, queue: &str) -> QueueBudget {
        QueueBudget {
            node: self.clone(),
            namespace: namespace.into(),
            queue: format!("{namespace}\0{queue}").into(),
            first: Arc::default(),
            idle: Mutex::default(),
            reusable: Notify::new(),
            expirable: Notify::new(),
        }
    }
}

/// A permit for one connection, and that connection once it is open.
pub struct Slot {
    pub connection: Option<Connection>,
    granted_at: Instant,
    _share: Share<Holder>,
    _first: Option<OwnedMutexGuard<()>>,
}

/// A queue's access to the [`Budget`], and its idle connections.
pub struct QueueBudget {
    node: Budget,
    namespace: Holder,
    queue: Holder,
    /// Locked by the slot of the queue's first connection.
    first: Arc<tokio::sync::Mutex<()>>,
    idle: Mutex<Vec<(Slot, Instant)>>,
    /// Wakes [`QueueBudget::acquire`] when a slot becomes idle.
    reusable: Notify,
    /// Wakes [`QueueBudget::close_idle`] when a slot becomes idle.
    expirable: Notify,
}

impl QueueBudget {
    pub fn prefetch_memory(&self) -> Flow {
        self.node.prefetched.flow(&self.queue)
    }

    /// Waits for the memory to hold a message and its base64 encoding. Returns `None` for a small message.
    pub async fn reserve(&self, message_bytes: usize) -> Option<Share<Holder>> {
        if message_bytes as u64 <= INLINE_BYTES_MAX {
            return None;
        }
        let pool = &self.node.large_messages;
        Some(pool.wait_for(self.queue.clone(), (message_bytes * 7 / 3).min(pool.capacity())).await)
    }

    /// Waits for an idle connection, or for permission to open one.
    pub async fn acquire(&self) -> Slot {
        loop {
            let idle = self.idle.lock().pop();
            if let Some((slot, _)) = idle {
                return slot;
            }
            let first = async {
                let guard = self.first.clone().lock_owned().await;
                (self.node.first_connections.wait_for(self.namespace.clone(), 1).await, Some(guard))
            };
            let (share, guard) = tokio::select! {
                biased;
                granted = first => granted,
                share = self.node.further_connections.wait_for(self.queue.clone(), 1) => (share, None),
                () = self.reusable.notified() => continue,
            };
            return Slot { connection: None, granted_at: Instant::now(), _share: share, _first: guard };
        }
    }

    /// Keeps a reusable connection for the next request, or else returns the slot to the node.
    pub fn release(&self, slot: Slot) {
        let now = Instant::now();
        if slot.connection.is_some() && now < slot.granted_at + AGE_MAX {
            self.idle.lock().push((slot, now));
            self.reusable.notify_one();
            self.expirable.notify_one();
        }
    }

    /// Closes idle connections until it is dropped.
    pub async fn close_idle(&self) -> Infallible {
        loop {
            self.expirable.notified().await;
            sleep(IDLE_INTERVAL).await;
            // Any slot that remains was released during the sleep, and has thus requested another round.
            self.idle.lock().retain(|(_, since)| since.elapsed() < IDLE_INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn take_all(queue: &QueueBudget) -> Vec<Slot> {
        std::iter::from_fn(|| queue.acquire().now_or_never()).collect()
    }

    #[test]
    fn stuck_queues_leave_connections_for_other_queues_and_namespaces() {
        let budget = Budget::new(&Config { requests_max: 32, ..Config::default() });
        let stuck: Vec<_> = (0..10).map(|queue| take_all(&budget.for_queue("a", &queue.to_string()))).collect();
        assert_eq!(stuck.iter().map(Vec::len).collect::<Vec<_>>(), [9, 5, 3, 2, 2, 1, 1, 1, 0, 0]);
        assert_eq!(take_all(&budget.for_queue("b", "0")).len(), 1);
        drop(stuck);
        assert_eq!(budget.connections(), 0);
    }

    #[test]
    fn only_large_messages_wait_for_memory() {
        let queue = Budget::new(&Config { memory_bytes_max: 1 << 20, ..Config::default() }).for_queue("a", "b");
        let oversized = queue.reserve(16 << 20).now_or_never().unwrap();
        assert!(queue.reserve(1000).now_or_never().is_some());
        assert!(queue.reserve(100_000).now_or_never().is_none());
        drop(oversized);
        assert!(queue.reserve(100_000).now_or_never().is_some());
    }
}
