//! How long a client can hold up a process that is to stop.

use std::pin::Pin;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

/// Enough for what is under way, and little of the time that a node has for stopping.
const GRACE: Duration = Duration::from_secs(1);

/// Does the work. None if it is given up: the process is to stop, and the work has had [`GRACE`] since.
///
/// The work is pinned by the caller, or there would be room for it twice.
pub async fn within_grace<T>(stopping: &CancellationToken, work: Pin<&mut impl Future<Output = T>>) -> Option<T> {
    let over = async {
        stopping.cancelled().await;
        // Boxed: each connection and channel would have room for it.
        Box::pin(tokio::time::sleep(GRACE)).await;
    };
    tokio::select! {
        biased;
        done = work => Some(done),
        () = over => None,
    }
}
