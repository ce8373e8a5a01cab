//! The grace period for clients during shutdown. The removal of the node from the cluster also shuts connections down.

use std::pin::Pin;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The grace period for in-flight work at shutdown. It is much shorter than the node's overall shutdown timeout.
const GRACE_PERIOD: Duration = Duration::from_secs(1);
/// The time after the grace period in which a connection may still requeue its deliveries. Together, they must leave time
/// to send `connection.close` before the node exits.
const REQUEUE_PERIOD: Duration = Duration::from_secs(2);

/// Waits for `work` to finish. Returns `None` if it outlasts the grace period of a shutdown.
///
/// The caller must pin `work`. If `work` were passed by value, the returned future would need space for two copies of
/// it.
pub async fn with_grace_period<T>(stopping: &CancellationToken, work: Pin<&mut impl Future<Output = T>>) -> Option<T> {
    let over = async {
        stopping.cancelled().await;
        // Box the timer so that it does not increase the size of every connection task and channel task.
        Box::pin(sleep(GRACE_PERIOD)).await;
    };
    tokio::select! {
        biased;
        done = work => Some(done),
        () = over => None,
    }
}

/// Waits until a connection that is shutting down must leave its cleanup to the cluster's session timeouts. A removed
/// node gets only the grace period, because a refusal of its requests is not temporary.
pub async fn cleanup_cutoff(stopping: CancellationToken, mut is_removed: watch::Receiver<bool>) {
    stopping.cancelled().await;
    sleep(GRACE_PERIOD).await;
    let removed = async {
        if is_removed.wait_for(|is_removed| *is_removed).await.is_err() {
            std::future::pending::<()>().await;
        }
    };
    let _ = timeout(REQUEUE_PERIOD, removed).await;
}
