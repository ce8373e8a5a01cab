//! Retries snapshot operations while the disk is full.
//!
//! openraft treats any failure to build or install a snapshot as fatal, and a full disk would cause the same failure
//! after every restart. The operation therefore stays pending instead of returning an error. Meanwhile, the previous
//! snapshot and the log remain in use.

use std::io;
use std::time::Duration;

use tokio::sync::watch;

use crate::runtime::tasks::TaskScope;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const ATTEMPTS_PER_WARNING: u64 = 60;

/// Retries a group's snapshot operations while the disk is full. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct DiskFullRetry {
    /// The replica's task scope. It is cancelled when the replica stops, which aborts all retries.
    tasks: TaskScope,
    failures: watch::Sender<String>,
}

impl DiskFullRetry {
    pub fn new(tasks: TaskScope) -> Self {
        Self { tasks, failures: watch::Sender::default() }
    }

    /// Sleeps until the next retry if `error` indicates a full disk. Returns `error` if it has any other cause, or if
    /// the replica stops during the wait.
    pub(super) async fn backoff(&self, error: io::Error, attempts: &mut u64) -> io::Result<()> {
        if error.kind() != io::ErrorKind::StorageFull {
            return Err(error);
        }
        if attempts.is_multiple_of(ATTEMPTS_PER_WARNING) {
            tracing::warn!(%error, "snapshot deferred: the disk is full; keeping the previous snapshot");
        }
        *attempts += 1;
        self.failures.send_replace(error.to_string());
        self.tasks.sleep(RETRY_INTERVAL).await.ok_or(error)
    }

    /// Waits until a snapshot operation fails because the disk is full, and returns the error message.
    pub async fn next_failure(&self) -> String {
        // Cannot fail, because `self` holds the sender.
        let _ = self.failures.subscribe().changed().await;
        self.failures.borrow().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_full_disk_is_retried_and_only_until_the_group_stops() {
        let retry = DiskFullRetry::default();
        assert!(retry.backoff(io::ErrorKind::StorageFull.into(), &mut 0).await.is_ok());
        assert!(retry.backoff(io::ErrorKind::InvalidData.into(), &mut 0).await.is_err());
        retry.tasks.cancel();
        assert!(retry.backoff(io::ErrorKind::StorageFull.into(), &mut 0).await.is_err());
    }
}
