//! The stored credentials of a push queue.

use crate::command::PushSecret;

/// The user on whose behalf a queue is pushed, and the secrets that sign its requests.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct PushRecord {
    /// The user who last set the push settings, or empty if authentication was disabled.
    #[prost(string, tag = "1")]
    pub owner: String,
    /// At most two secrets, newest first.
    #[prost(message, repeated, tag = "2")]
    pub secrets: Vec<PushSecret>,
}
