//! Runs expensive work on one core, for which users take turns.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use tokio::sync::Mutex;

use crate::problem::{ErrorCode, Problem, Result};

/// A core that serves users in round-robin order. Tokio's mutexes are fair, and only one task per user waits for the core.
#[derive(Default)]
pub struct Worker {
    core: Arc<Mutex<()>>,
    lanes: parking_lot::Mutex<HashMap<String, Weak<Mutex<()>>>>,
}

impl Worker {
    /// Runs `work` off the async runtime, after the user's earlier work.
    pub async fn run<T: Send + 'static>(
        &self,
        user: &str,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let lane = self.lane(user).lock_owned().await;
        let core = self.core.clone().lock_owned().await;
        let task = tokio::task::spawn_blocking(move || {
            // The task holds the locks, because it continues if the client disconnects.
            let _turn = (core, lane);
            work()
        });
        task.await.map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))?
    }

    fn lane(&self, user: &str) -> Arc<Mutex<()>> {
        let mut lanes = self.lanes.lock();
        lanes.retain(|_, lane| lane.strong_count() > 0);
        let lane = lanes.get(user).and_then(Weak::upgrade).unwrap_or_default();
        lanes.insert(user.to_owned(), Arc::downgrade(&lane));
        lane
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use futures::future::join_all;

    use super::*;

    #[tokio::test]
    async fn users_take_turns() {
        let worker = Worker::default();
        let (sender, order) = std::sync::mpsc::channel();
        let busy = worker.core.lock().await;
        let mut tasks = join_all(["eve", "eve", "eve", "ada"].map(|user| {
            let sender = sender.clone();
            worker.run(user, move || Ok(sender.send(user)))
        }));
        assert!((&mut tasks).now_or_never().is_none());
        drop(busy);
        tasks.await;
        assert_eq!(order.try_iter().collect::<Vec<_>>(), ["eve", "ada", "eve", "eve"]);
    }
}
