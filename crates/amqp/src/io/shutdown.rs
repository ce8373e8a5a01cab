//! The grace period for clients during shutdown.

use std::pin::Pin;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

/// The grace period for in-flight work at shutdown. It is much shorter than the node's overall shutdown timeout.
const GRACE_PERIOD: Duration = Duration::from_secs(1);

/// Waits for `work` to finish. Returns `None` if it is still running [`GRACE_PERIOD`] after shutdown begins.
///
/// The caller must pin `work`. If `work` were passed by value, the returned future would need space for two copies of
/// it.
pub async fn with_grace_period<T>(stopping: &CancellationToken, work: Pin<&mut impl Future<Output = T>>) -> Option<T> {
    let over = async {
        stopping.cancelled().await;
        // Box the timer so that it does not increase the size of every connection task and channel task.
        Box::pin(tokio::time::sleep(GRACE_PERIOD)).await;
    };
    tokio::select! {
        biased;
        done = work => Some(done),
        () = over => None,
    }
}
