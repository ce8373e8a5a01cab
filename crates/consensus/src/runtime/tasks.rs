//! Cancels a replica's async tasks when the replica stops.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

/// The grace period for client-facing tasks to finish after their [`TaskScope`] is cancelled.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

/// A scope for a replica's async tasks. The tasks are cancelled when the replica stops, so that they do not keep the
/// replica's files open. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct TaskScope {
    cancelled: CancellationToken,
}

impl TaskScope {
    /// Runs a task until the scope is cancelled.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // Box the future to save memory. Otherwise, the async block below would reserve space for it twice: once as a
        // captured variable and once while awaiting it.
        let token = self.cancelled.clone();
        let task = Box::pin(task);
        let scoped = async move {
            tokio::select! {
                // Check for cancellation first, so that the task does not mistake Raft's shutdown for a failure.
                biased;
                () = token.cancelled() => {}
                () = task => {}
            }
        };
        tokio::spawn(scoped.in_current_span());
    }

    /// Spawns a task that may keep running for up to [`GRACE_PERIOD`] after the scope is cancelled.
    pub fn spawn_with_grace(&self, task: impl Future<Output = ()> + Send + 'static) {
        let token = self.cancelled.clone();
        tokio::spawn(async move {
            let mut task = std::pin::pin!(task);
            if token.run_until_cancelled(&mut task).await.is_none() {
                let _ = tokio::time::timeout(GRACE_PERIOD, task).await;
            }
        });
    }

    /// Sleeps for `duration`. Returns `None` early if the scope is cancelled.
    pub async fn sleep(&self, duration: Duration) -> Option<()> {
        self.cancelled.run_until_cancelled(tokio::time::sleep(duration)).await
    }

    /// Cancels all tasks in this scope, including any that are spawned later.
    pub fn cancel(&self) {
        self.cancelled.cancel();
    }
}
