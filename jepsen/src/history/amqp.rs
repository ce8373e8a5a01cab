//! What clients of AMQP do. They see neither handles nor tokens, and nobody answers their acknowledgements: so they have calls,
//! and queues, of their own.

use serde::{Deserialize, Serialize};

/// Takes what is published directly, and what has waited in [`PARKING`].
pub const WORK: &str = "amqp-work";
/// Nobody consumes it: its messages expire.
pub const PARKING: &str = "amqp-parking";
/// An exchange that routes when a message is due.
pub const DELAYED: &str = "amqp-delayed";
/// Where its messages wait.
pub const HOLDING: &str = "amqp-delayed@delayed";
/// Where it leads.
pub const COPIES: [&str; 2] = ["amqp-copy-a", "amqp-copy-b"];
/// Takes the dead letters of [`WORK`].
pub const REJECTED: &str = "amqp-rejected";

/// What a client of AMQP asks for.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AmqpCall {
    /// Publish, never again, and wait for all confirms, or for the end of the transaction.
    Publish {
        /// Names the connection.
        connection: u64,
        /// How it ends.
        manner: Manner,
        /// The messages' numbers, in order, and their ways.
        messages: Vec<(u64, Way)>,
    },
    /// Wait for a delivery.
    Receive {
        /// Names the connection.
        connection: u64,
        /// Where from.
        queue: String,
    },
    /// Settle one. Its outcome is never known.
    Settle {
        /// Where it came from.
        queue: String,
        /// Its number.
        message: u64,
        /// How.
        verdict: Verdict,
    },
    /// Recall by the API, and by its message id, what was published with [`Way::Delayed`].
    Recall {
        /// Its number.
        message: u64,
    },
}

/// How publishing ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Manner {
    /// Each message is confirmed.
    Confirmed,
    /// All are one transaction.
    Committed,
    /// That is rolled back.
    RolledBack,
}

/// How a message gets to its consumers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Way {
    /// To [`WORK`].
    Direct,
    /// To [`PARKING`], with an expiration of so many milliseconds.
    Parked(u64),
    /// To [`DELAYED`], with an `x-delay` of so many.
    Delayed(u64),
}

impl Way {
    /// Where it arrives.
    pub fn queues(self) -> &'static [&'static str] {
        match self {
            Way::Direct | Way::Parked(_) => &[WORK],
            Way::Delayed(_) => &COPIES,
        }
    }

    /// How long it takes.
    pub fn delay_ms(self) -> u64 {
        match self {
            Way::Direct => 0,
            Way::Parked(delay_ms) | Way::Delayed(delay_ms) => delay_ms,
        }
    }
}

/// What a consumer says of a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// `basic.ack`.
    Ack,
    /// `basic.reject` with `requeue`.
    Requeue,
    /// The same without.
    Reject,
}
