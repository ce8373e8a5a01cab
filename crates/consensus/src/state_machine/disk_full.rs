//! Retries snapshot operations while the disk is full.
//!
//! openraft treats any error from building or installing a snapshot as fatal, and would fail again after each restart. So the
//! operation stays pending instead, and the previous snapshot and the log remain in use.

use std::io;
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const ATTEMPTS_PER_WARNING: u64 = 60;

/// The retry policy of one group; cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct DiskFullRetry {
    /// Cancelled when the group stops, which ends all retries.
    pub stopped: CancellationToken,
    failures: watch::Sender<String>,
}

impl DiskFullRetry {
    /// Waits for the next attempt if `error` is a full disk. Returns `error` otherwise, or if the group stops.
    pub(super) async fn backoff(&self, error: io::Error, attempts: &mut u64) -> io::Result<()> {
        if error.kind() != io::ErrorKind::StorageFull {
            return Err(error);
        }
        if attempts.is_multiple_of(ATTEMPTS_PER_WARNING) {
            tracing::warn!(%error, "the disk is full: keeping the previous snapshot and retrying");
        }
        *attempts += 1;
        self.failures.send_replace(error.to_string());
        self.stopped.run_until_cancelled(tokio::time::sleep(RETRY_INTERVAL)).await.ok_or(error)
    }

    /// Waits until an attempt fails, and returns its error message.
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
        retry.stopped.cancel();
        assert!(retry.backoff(io::ErrorKind::StorageFull.into(), &mut 0).await.is_err());
    }
}
