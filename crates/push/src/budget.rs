//! Fair sharing of a node's connections and memory between push queues.
//!
//! Half of the connections are set aside for the first connection of each queue, and are shared between namespaces.
//! The other half is shared between queues. All queues of a namespace whose last request timed out count as one there,
//! and get no first connection, so any number of them leave room for healthy queues.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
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

/// An idle connection is closed after one to two of these intervals. Many servers close theirs after 5 seconds.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// The age at which a busy connection is closed, so that changes of DNS records and of fair shares take effect.
const AGE_MAX: Duration = Duration::from_secs(60);

/// The name of a namespace or a queue that holds part of a pool.
type Holder = Arc<str>;

/// The resources of a node. Clones share them.
#[derive(Debug, Clone)]
pub struct Budget {
    first_connections: Shares<Holder>,
    further_connections: Shares<Holder>,
    prefetched: DeliveryMemory,
    uploads: DeliveryMemory,
}

impl Budget {
    pub fn new(config: &Config) -> Budget {
        let eighth = config.memory_bytes_max / 8;
        Budget {
            first_connections: Shares::new(config.requests_max.div_ceil(2)),
            further_connections: Shares::new(config.requests_max / 2),
            prefetched: DeliveryMemory::new(eighth, 0),
            uploads: DeliveryMemory::new(eighth * 3, eighth * 4),
        }
    }

    pub fn connections(&self) -> usize {
        self.first_connections.used() + self.further_connections.used()
    }

    pub fn used_bytes(&self) -> usize {
        self.prefetched.used_bytes() + self.uploads.used_bytes()
    }

    pub fn for_queue(&self, namespace: &str, queue: &str) -> QueueBudget {
        QueueBudget {
            node: self.clone(),
            namespace: namespace.into(),
            queue: format!("{namespace}\0{queue}").into(),
            first: Arc::default(),
            timed_out: AtomicBool::new(false),
            idle: Mutex::default(),
            changed: Notify::new(),
            expirable: Notify::new(),
        }
    }
}

/// A permit for one connection, and that connection once it is open.
pub struct Slot {
    pub connection: Option<Connection>,
    granted_at: Instant,
    _share: Share<Holder>,
    first: Option<OwnedMutexGuard<()>>,
}

/// A queue's access to the [`Budget`], and its idle connections.
pub struct QueueBudget {
    node: Budget,
    namespace: Holder,
    queue: Holder,
    /// Locked by the slot of the queue's first connection.
    first: Arc<tokio::sync::Mutex<()>>,
    /// Whether the last request timed out.
    timed_out: AtomicBool,
    idle: Mutex<Vec<(Slot, Instant)>>,
    /// Wakes [`QueueBudget::acquire`] when a slot becomes idle or `timed_out` changes.
    changed: Notify,
    /// Wakes [`QueueBudget::close_idle`] when a slot becomes idle.
    expirable: Notify,
}

impl QueueBudget {
    pub fn prefetch_memory(&self) -> Flow {
        self.node.prefetched.flow(&self.queue)
    }

    /// Returns the memory for one request whose message was not prefetched.
    pub fn upload_memory(&self) -> Flow {
        self.node.uploads.flow(&self.queue)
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
            let timed_out = self.timed_out.load(Ordering::Relaxed);
            let holder = if timed_out { &self.namespace } else { &self.queue };
            let (share, guard) = tokio::select! {
                biased;
                () = self.changed.notified() => continue,
                granted = first, if !timed_out => granted,
                share = self.node.further_connections.wait_for(holder.clone(), 1) => (share, None),
            };
            return Slot { connection: None, granted_at: Instant::now(), _share: share, first: guard };
        }
    }

    /// Keeps a reusable connection for the next request, or else returns the slot to the node.
    pub fn release(&self, slot: Slot, timed_out: bool) {
        if self.timed_out.swap(timed_out, Ordering::Relaxed) != timed_out {
            self.changed.notify_one();
        }
        let (now, shared) = (Instant::now(), &self.node.further_connections);
        // While the shared half is full, other queues may have no connection at all.
        let is_wanted = slot.first.is_none() && shared.used() == shared.capacity();
        if slot.connection.is_some() && !is_wanted && now < slot.granted_at + AGE_MAX {
            self.idle.lock().push((slot, now));
            self.changed.notify_one();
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
    fn queues_that_have_timed_out_count_as_one_until_they_recover() {
        let budget = Budget::new(&Config { requests_max: 32, ..Config::default() });
        let dead: Vec<_> = (0..100).map(|queue| budget.for_queue("a", &queue.to_string())).collect();
        for queue in &dead {
            queue.release(queue.acquire().now_or_never().unwrap(), true);
        }
        let mut held: Vec<_> = dead.iter().flat_map(take_all).collect();
        assert_eq!((held.len(), take_all(&budget.for_queue("a", "healthy")).len()), (8, 5));
        dead[0].release(held.remove(0), false);
        assert_eq!(take_all(&dead[0]).len(), 6);
    }
}
