//! The threads on which a node's replicas read from disk ahead of time.

use std::sync::{Arc, OnceLock};

use dwell_pools::Shares;
use tokio::runtime::{Builder, Runtime};

use crate::types::FairnessKey;

/// The maximum number of concurrent reads. One user can perform half of them.
const THREADS_MAX: usize = 32;

/// A pool of threads that users share fairly. Threads start on demand and end when idle. Clones share the pool.
#[derive(Clone)]
pub(crate) struct PrefetchPool {
    slots: Shares<FairnessKey>,
    threads: Arc<Threads>,
}

/// A runtime of which only the blocking pool is used. The node's own blocking threads take turns as async workers, so
/// each additional one would retain a worker's memory.
#[derive(Default)]
struct Threads(OnceLock<Option<Runtime>>);

impl Default for PrefetchPool {
    fn default() -> PrefetchPool {
        PrefetchPool { slots: Shares::new(THREADS_MAX), threads: Arc::default() }
    }
}

impl PrefetchPool {
    /// Waits for a thread, and runs `read` on it. If the future is dropped while it waits, `read` does not run.
    pub async fn run(&self, key: FairnessKey, read: impl FnOnce() + Send + 'static) {
        let slot = self.slots.wait_for(key, 1).await;
        let start = || Builder::new_current_thread().max_blocking_threads(THREADS_MAX).thread_name("prefetch").build();
        let Some(runtime) = self.threads.0.get_or_init(|| start().ok()) else { return };

        let finished = runtime.spawn_blocking(move || {
            read();
            drop(slot);
        });
        // A read that has failed only leaves the cache as it was.
        let _ = finished.await;
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        // Dropping a runtime would block, which async code may not do.
        if let Some(runtime) = self.0.take().flatten() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use parking_lot::RwLock;

    use super::*;

    #[test]
    fn the_stalled_reads_of_one_user_leave_threads_for_another() {
        let pool = PrefetchPool::default();
        let disk = Arc::new(RwLock::new(()));
        let stall = disk.write();
        let mut stalled = Box::pin(join_all((0..2 * THREADS_MAX).map(|_| {
            let disk = disk.clone();
            pool.run(FairnessKey::named("eve"), move || drop(disk.read()))
        })));
        assert!(futures::FutureExt::now_or_never(&mut stalled).is_none());
        assert_eq!(pool.slots.used(), THREADS_MAX / 2);

        futures::executor::block_on(pool.run(FairnessKey::named("ann"), || {}));
        drop(stall);
        futures::executor::block_on(stalled);
        assert_eq!(pool.slots.used(), 0);
    }
}
