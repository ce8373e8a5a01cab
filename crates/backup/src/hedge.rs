//! Repeats a request that gets no answer.
//!
//! A connection that has silently died holds its request until the 30-second timeout. That would fail a backup, or hold
//! up the recovery point although the store is reachable.

use std::time::Duration;

use tokio::time::{sleep, timeout};

/// The time after which a request without a body is repeated.
const PATIENCE: Duration = Duration::from_secs(4);
/// The upload speed that is allowed for on top of that. It is low, because repeats make a slow link slower.
const BYTES_PER_SECOND_MIN: u64 = 128 << 10;

/// Returns the time after which a request with a body of `sent_bytes` is repeated.
pub(crate) fn patience(sent_bytes: u64) -> Duration {
    PATIENCE + Duration::from_secs(sent_bytes / BYTES_PER_SECOND_MIN)
}

/// Returns the first answer to `request`, which is repeated every `patience`. At most two attempts run at a time. The
/// first is never cancelled, so a slow store still works.
pub(crate) async fn hedged<F: Future>(patience: Duration, request: impl Fn() -> F) -> F::Output {
    let repeats = async {
        sleep(patience).await;
        loop {
            if let Ok(answer) = timeout(patience, request()).await {
                return answer;
            }
        }
    };
    tokio::select! {
        biased;
        answer = request() => answer,
        answer = repeats => answer,
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::*;

    #[tokio::test]
    async fn either_a_slow_first_attempt_or_a_repeat_can_answer() {
        for answering in [1, 3] {
            let attempts = watch::Sender::new(0);
            let request = || async {
                attempts.send_modify(|count| *count += 1);
                let own = *attempts.borrow();
                attempts.subscribe().wait_for(|count| own == answering && *count >= 3).await.unwrap();
                own
            };
            assert_eq!(hedged(Duration::from_millis(1), request).await, answering);
        }
    }
}
