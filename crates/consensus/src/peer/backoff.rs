//! Exponential backoff for requests to an unreachable peer.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::types::{DEFAULT_GROUP, GroupId};

/// The initial retry delay. It is short because a restarted follower starts accepting connections within milliseconds,
/// and a refused connection attempt costs little.
const DELAY_FIRST: Duration = Duration::from_millis(20);
const DELAY_MAX: Duration = Duration::from_millis(200);
/// The maximum retry delay for a namespace's Raft group. Namespace groups back off for longer than the system group,
/// because a thousand of them may be trying to reach the same node.
const NAMESPACE_DELAY_MAX: Duration = Duration::from_millis(1500);

/// Returns the sequence of delays between retries.
pub(super) fn delays() -> impl Iterator<Item = Duration> + Send + 'static {
    delays_up_to(DELAY_MAX)
}

fn delays_up_to(longest: Duration) -> impl Iterator<Item = Duration> + Send + 'static {
    std::iter::successors(Some(DELAY_FIRST), move |delay| Some((*delay * 2).min(longest)))
}

/// The backoff state for requests to one peer.
#[derive(Debug, Default)]
pub(super) struct Retry {
    failures: usize,
    not_before: Option<Instant>,
    is_namespace: bool,
}

impl Retry {
    /// Creates the backoff state for requests sent by the given Raft group.
    pub(super) fn for_group(group: GroupId) -> Retry {
        Retry { is_namespace: group != DEFAULT_GROUP, ..Retry::default() }
    }

    /// Waits until the current backoff delay, if any, has elapsed.
    pub(super) async fn wait(&self) {
        if let Some(not_before) = self.not_before {
            sleep_until(not_before).await;
        }
    }

    /// Records the outcome of an attempt.
    pub(super) fn record(&mut self, succeeded: bool) {
        if succeeded {
            self.failures = 0;
            self.not_before = None;
            return;
        }
        let longest = if self.is_namespace { NAMESPACE_DELAY_MAX } else { DELAY_MAX };
        let delay = delays_up_to(longest).nth(self.failures).unwrap_or(longest);
        // Cap the counter, because the delay stops growing after eight failures.
        self.failures = (self.failures + 1).min(8);
        self.not_before = Some(Instant::now() + delay);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_to_a_limit() {
        let millis: Vec<_> = delays().take(7).map(|delay| delay.as_millis()).collect();
        assert_eq!(millis, [20, 40, 80, 160, 200, 200, 200]);
    }

    #[tokio::test]
    async fn only_a_failure_is_followed_by_a_delay() {
        let mut retry = Retry::default();
        assert_eq!(retry.not_before, None);
        let noted = Instant::now();
        retry.record(false);
        retry.wait().await;
        assert!(noted.elapsed() >= Duration::from_millis(15), "waited only {:?}", noted.elapsed());
        retry.record(true);
        assert_eq!(retry.not_before, None);
    }
}
