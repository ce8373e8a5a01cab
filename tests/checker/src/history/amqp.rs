//! Operations performed by AMQP clients.
//!
//! AMQP clients use different call types and queues than gRPC clients, because AMQP exposes neither message sequence
//! numbers nor lease tokens, and does not confirm acknowledgements.

use serde::{Deserialize, Serialize};

/// The queue that receives directly published messages, as well as messages that expire in the [`PARKING`] queue.
pub const WORK: &str = "amqp-work";
/// A queue without consumers, in which messages wait until they expire.
pub const PARKING: &str = "amqp-parking";
/// An exchange that routes each message when it becomes due.
pub const DELAYED: &str = "amqp-delayed";
/// The queue that holds the delayed exchange's messages until they are due.
pub const HOLDING: &str = "amqp-delayed@delayed";
/// The queues bound to the delayed exchange.
pub const COPIES: [&str; 2] = ["amqp-copy-a", "amqp-copy-b"];
/// The dead-letter queue of [`WORK`].
pub const REJECTED: &str = "amqp-rejected";

/// An operation performed by an AMQP client.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AmqpCall {
    /// Publishes messages without retrying, and waits until all of them are confirmed or the transaction ends.
    Publish {
        /// The connection ID.
        connection: u64,
        /// The publish mode: individual confirms, a committed transaction, or a rolled-back transaction.
        mode: PublishMode,
        /// The messages in publish order. Each entry contains the message's unique number and its route.
        messages: Vec<(u64, Route)>,
    },
    /// Waits for a delivery.
    Receive {
        /// The connection ID.
        connection: u64,
        /// The queue to consume from.
        queue: String,
    },
    /// Acks, nacks or rejects one delivery. The outcome is always unknown, because the broker does not reply.
    Settle {
        /// The queue that delivered the message.
        queue: String,
        /// The unique number that the workload assigned to the message.
        message: u64,
        /// The consumer's response to the delivery.
        verdict: Verdict,
    },
    /// Recalls a message by its ID through the gRPC API. The message was published with [`Route::Delayed`].
    Recall {
        /// The unique number that the workload assigned to the message.
        message: u64,
    },
}

/// The publish mode: publisher confirms, a committed transaction or a rolled-back transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PublishMode {
    /// Each message gets a publisher confirm.
    Confirmed,
    /// The messages are published and committed in a single transaction.
    Committed,
    /// The messages are published in one transaction, which is rolled back.
    RolledBack,
}

/// The path that a message takes to its consumers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Route {
    /// Published directly to [`WORK`].
    Direct,
    /// Published to [`PARKING`] with the given expiration, in milliseconds.
    Parked(u64),
    /// Published to [`DELAYED`] with the given `x-delay`, in milliseconds.
    Delayed(u64),
}

impl Route {
    /// Returns the final destination queues for this route.
    pub fn queues(self) -> &'static [&'static str] {
        match self {
            Route::Direct | Route::Parked(_) => &[WORK],
            Route::Delayed(_) => &COPIES,
        }
    }

    /// Returns the delay before the message can be delivered, in milliseconds.
    pub fn delay_ms(self) -> u64 {
        match self {
            Route::Direct => 0,
            Route::Parked(delay_ms) | Route::Delayed(delay_ms) => delay_ms,
        }
    }
}

/// A consumer's response to a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// `basic.ack`.
    Ack,
    /// `basic.reject` with `requeue`.
    Requeue,
    /// `basic.reject` without `requeue`.
    Reject,
}

impl PublishMode {
    /// Returns the ID of a message in a batch that starts with the message `first`. Those of a transaction share a key,
    /// because it must stay in one partition.
    pub fn message_id(self, first: u64, message: u64) -> String {
        if self == PublishMode::Confirmed || message == first {
            message.to_string()
        } else {
            format!("{{{first}}}{message}")
        }
    }
}
