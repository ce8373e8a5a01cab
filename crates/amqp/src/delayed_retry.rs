//! Which of the messages wait that a client sends back to a queue with RabbitMQ's `x-delayed-retry-type`.
//!
//! The queue's backoff is for those that *failed*: they were rejected, or their channel has ended. That is all that most queues need.
//! Those that are *returned*, by `basic.nack` or `basic.recover`, are no try, and are told how long to wait.

use std::time::Duration;

use dwell_client::Queue;

use crate::equivalence::{RETRY_TYPE, word};

/// Of a queue where what is returned waits.
#[derive(Debug, Clone, Copy)]
pub struct DelayedRetry {
    min_ms: u64,
    max_ms: u64,
    /// What has failed waits, too.
    pub delays_failures: bool,
}

impl DelayedRetry {
    /// None of all other queues.
    pub fn of(queue: &Queue) -> Option<DelayedRetry> {
        let kind = word(&queue.declared_with, RETRY_TYPE).filter(|kind| matches!(*kind, "all" | "returned"))?;
        let backoff = queue.settings.as_ref()?.backoff?;
        let [min_ms, max_ms] = [backoff.base_ms, backoff.cap_ms].map(i64::unsigned_abs);
        Some(DelayedRetry { min_ms, max_ms, delays_failures: kind == "all" })
    }

    /// How long a message waits that is returned, and has failed so often.
    pub fn wait(self, failures: u32) -> Duration {
        Duration::from_millis(self.min_ms.saturating_mul(failures.max(1).into()).min(self.max_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_grows_by_failures_alone() {
        let retry = DelayedRetry { min_ms: 400, max_ms: 1000, delays_failures: true };
        assert_eq!([0, 1, 2, 3].map(|failures| retry.wait(failures).as_millis()), [400, 400, 800, 1000]);
    }
}
