//! The `x-delayed-retry-type` argument, which selects the requeued messages that the queue's retry backoff applies to.

use dwell_client::Queue;

use super::equivalence::{RETRY_TYPE, signature_value};

/// The event that requeued a delivered message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequeueCause {
    /// `basic.nack`. RabbitMQ calls such a message *returned*.
    Nack,
    /// `basic.recover`. The message also counts as *returned*.
    Recover,
    /// `basic.reject`. RabbitMQ calls such a message *failed*.
    Reject,
    /// The channel closed. The message also counts as *failed*.
    ChannelClose,
}

/// The requeued messages that a queue delays.
#[derive(Debug, Clone, Copy)]
pub enum DelayedRetry {
    /// None of them.
    Disabled,
    /// All of them.
    All,
    /// Those that count as *failed*.
    Failed,
    /// Those that count as *returned*.
    Returned,
}

impl DelayedRetry {
    /// Returns the retry policy of `queue`.
    pub fn of(queue: &Queue) -> DelayedRetry {
        if queue.settings.as_ref().is_none_or(|settings| settings.backoff.is_none()) {
            return DelayedRetry::Disabled;
        }
        match signature_value(&queue.declared_with, RETRY_TYPE) {
            Some("failed") => DelayedRetry::Failed,
            Some("returned") => DelayedRetry::Returned,
            _ => DelayedRetry::All,
        }
    }

    /// Returns true if a requeued message must immediately return to its previous position. Otherwise, the queue's
    /// backoff and type determine where it goes.
    pub fn restores_position(self, cause: RequeueCause) -> bool {
        let is_returned = matches!(cause, RequeueCause::Nack | RequeueCause::Recover);
        match self {
            DelayedRetry::Disabled => cause == RequeueCause::ChannelClose,
            DelayedRetry::All => false,
            DelayedRetry::Failed => is_returned,
            DelayedRetry::Returned => !is_returned,
        }
    }
}
