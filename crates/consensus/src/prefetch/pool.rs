//! The threads on which a node's replicas read from disk ahead of time.

use std::sync::{Arc, OnceLock};

use dwell_pools::Shares;
use futures::future::join_all;
use tokio::runtime::{Builder, Runtime};

use crate::types::FairnessKey;

/// The maximum number of concurrent reads. One user can perform half of them.
const THREADS_MAX: usize = 32;
/// The number of threads that a user gets while nobody else reads.
pub(super) const USER_THREADS_MAX: usize = THREADS_MAX / 2;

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
    /// Divides `reads` among at most `threads` threads, and waits for them.
    ///
    /// A thread performs all of its reads in turn. If the caller's task had to start each one, every read would wait
    /// for the scheduler twice, which on a busy machine takes much longer than the disk.
    pub(super) async fn run_all<R: FnOnce() + Send + 'static>(
        &self,
        key: FairnessKey,
        mut reads: Vec<R>,
        threads: usize,
    ) {
        let reads_per_thread = reads.len().div_ceil(threads);
        let mut running = Vec::new();
        while !reads.is_empty() {
            let part = reads.split_off(reads.len().saturating_sub(reads_per_thread));
            running.push(self.run(key, move || part.into_iter().for_each(|read| read())));
        }
        join_all(running).await;
    }

    /// Waits for a thread, and runs `read` on it. If the future is dropped while it waits, `read` does not run.
    async fn run(&self, key: FairnessKey, read: impl FnOnce() + Send + 'static) {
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
    use std::sync::mpsc;

    use parking_lot::RwLock;

    use super::*;

    #[test]
    fn reads_continue_while_their_caller_is_not_scheduled() {
        const READS: usize = 10 * THREADS_MAX;
        let pool = PrefetchPool::default();
        let disk = Arc::new(RwLock::new(()));
        let stall = disk.write();
        let (done, finished) = mpsc::channel();
        let reads = (0..READS).map(move |_| done.clone()).map(|done| {
            let disk = disk.clone();
            move || {
                drop(disk.read());
                done.send(()).unwrap();
            }
        });

        // The future is polled once, and dropped with any reads that it has not started.
        let running = pool.run_all(FairnessKey::named("ann"), reads.collect(), USER_THREADS_MAX);
        assert!(futures::FutureExt::now_or_never(running).is_none());
        drop(stall);
        assert_eq!(finished.iter().count(), READS);
    }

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
        assert_eq!(pool.slots.used(), USER_THREADS_MAX);

        futures::executor::block_on(pool.run(FairnessKey::named("ann"), || {}));
        drop(stall);
        futures::executor::block_on(stalled);
        assert_eq!(pool.slots.used(), 0);
    }
}
