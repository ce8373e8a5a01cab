//! The settings of a queue whose messages are posted to a URL.

use std::fmt;

use super::setting_text::{choice, duration};

/// The push settings of a queue, with defaults filled in by the server.
///
/// Only a command has `secret` and the fields about the owner. They are stored apart from the settings, so that no
/// comparison or view of settings can reveal a secret.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PushSettings {
    /// The destination.
    #[prost(string, tag = "1")]
    pub url: String,
    /// The maximum number of requests in progress.
    #[prost(uint32, tag = "2")]
    pub concurrency: u32,
    /// The time limit of each request.
    #[prost(uint64, tag = "3")]
    pub timeout_ms: u64,
    /// The format of the request body.
    #[prost(enumeration = "PushFormat", tag = "4")]
    pub format: i32,
    /// The longest delay that a `Retry-After` header can request.
    #[prost(uint64, tag = "5")]
    pub retry_after_max_ms: u64,
    /// The new signing secret, or `None` to keep the current one.
    #[prost(message, optional, tag = "6")]
    pub secret: Option<PushSecret>,
    /// Whether the most recently replaced secret also signs requests.
    #[prost(bool, tag = "7")]
    pub keep_previous_secret: bool,
    /// The user who sends the command, or empty if authentication is disabled.
    #[prost(string, tag = "8")]
    pub owner: String,
    /// That user's [ID](crate::UserRecord::id).
    #[prost(uint64, tag = "9")]
    pub owner_id: u64,
    /// Whether an update makes that user the owner even if the URL stays the same.
    #[prost(bool, tag = "10")]
    pub take_ownership: bool,
}

impl PushSettings {
    pub(super) fn text(&self) -> String {
        format!(
            "{:?} (concurrency {}, timeout {}, format {}, retry_after_max {}, keep_previous_secret {})",
            self.url,
            self.concurrency,
            duration(self.timeout_ms),
            choice::<PushFormat>(self.format),
            duration(self.retry_after_max_ms),
            self.keep_previous_secret,
        )
    }
}

/// A signing secret, which `Debug` output omits.
#[derive(Clone, PartialEq, Eq, prost::Message)]
#[prost(skip_debug)]
pub struct PushSecret {
    /// The decoded key.
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
}

impl fmt::Debug for PushSecret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("(redacted)")
    }
}

/// The format of a push request's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum PushFormat {
    /// `Envelope` if the queue has a secret, and otherwise `Raw`.
    Unspecified = 0,
    /// The message's body.
    Raw = 1,
    /// A JSON object that contains the message.
    Envelope = 2,
}
