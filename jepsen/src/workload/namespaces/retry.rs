//! Retry logic for administrative operations.

use std::time::Duration;

use tokio::time::{sleep, timeout};

/// Time allowed for any operation on a healthy cluster.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Delay between attempts.
pub(super) const PAUSE: Duration = Duration::from_millis(200);

/// Retries an operation that must eventually succeed on a healthy cluster.
///
/// # Errors
/// On timeout, returns a message that contains `what` and the last error.
pub async fn persist<T, E: ToString, A: Future<Output = Result<T, E>>>(
    what: &str,
    attempt: impl Fn() -> A,
) -> Result<T, String> {
    let mut reason = "no response".to_owned();
    let trying = async {
        loop {
            match attempt().await {
                Ok(done) => return done,
                Err(error) => reason = error.to_string(),
            }
            sleep(PAUSE).await;
        }
    };
    let done = timeout(TIMEOUT, trying).await;
    done.map_err(|_| format!("{what} did not succeed within {TIMEOUT:?}: {reason}"))
}
