//! The settings of a queue whose messages are posted to a URL.

use std::collections::BTreeMap;
use std::fmt;

use super::push_request::PushRules;
use super::setting_text::{choice, duration};

/// The text that replaces the query of a push URL wherever that URL is shown.
pub const HIDDEN_QUERY: &str = "?...";

/// Returns a push URL without the content of its query, which may be a credential.
pub fn hide_query(url: &str) -> String {
    url.split_once('?').map_or_else(|| url.to_owned(), |(start, _)| format!("{start}{HIDDEN_QUERY}"))
}

/// A command that records a pause which a push endpoint has asked for, so that the next leader observes it too. It
/// never shortens a pause, and does nothing if the queue is gone or has another URL.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct HoldPush {
    /// The queue's ID.
    #[prost(uint64, tag = "1")]
    pub queue_id: u64,
    /// The [URL](PushSettings::url) of the endpoint.
    #[prost(string, tag = "2")]
    pub url: String,
    /// The length of the pause. It is limited to [`PushSettings::retry_after_max_ms`].
    #[prost(uint64, tag = "3")]
    pub delay_ms: u64,
    /// The query that `url` hides, if it has one.
    #[prost(message, optional, tag = "4")]
    pub credentials: Option<EndpointCredentials>,
}

/// The push settings of a queue, with defaults filled in by the server.
///
/// Only a command has the secrets, `credentials` and the fields about the owner. They are stored apart from the
/// settings, so that no comparison or view of settings can reveal a secret.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PushSettings {
    /// The destination, with [`HIDDEN_QUERY`] in place of any query.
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
    /// Whether requests have no signature.
    #[prost(bool, tag = "11")]
    pub unsigned: bool,
    /// The names of the HTTP headers that every request has, in lowercase and in order.
    #[prost(string, repeated, tag = "12")]
    pub headers: Vec<String>,
    /// The names of the HTTP headers that messages may set, in lowercase and in order.
    #[prost(string, repeated, tag = "13")]
    pub message_headers: Vec<String>,
    /// The signing secret for a queue that would otherwise have none. The server generates it.
    #[prost(message, optional, tag = "14")]
    pub default_secret: Option<PushSecret>,
    /// The new query and header values. One that is missing keeps its current value.
    #[prost(message, optional, tag = "15")]
    pub credentials: Option<EndpointCredentials>,
}

impl PushSettings {
    pub(crate) fn rules(&self) -> PushRules<'_> {
        PushRules { url: &self.url, message_headers: &self.message_headers, is_raw: self.format() == PushFormat::Raw }
    }

    pub(super) fn text(&self) -> String {
        format!(
            "{:?} (concurrency {}, timeout {}, format {}, retry_after_max {}, keep_previous_secret {}, unsigned {}, \
             headers {:?}, message_headers {:?})",
            self.url,
            self.concurrency,
            duration(self.timeout_ms),
            choice::<PushFormat>(self.format),
            duration(self.retry_after_max_ms),
            self.keep_previous_secret,
            self.unsigned,
            self.headers,
            self.message_headers,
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

/// The write-only values with which a queue authenticates to its endpoint. `Debug` output omits them.
#[derive(Clone, PartialEq, Eq, prost::Message)]
#[prost(skip_debug)]
pub struct EndpointCredentials {
    /// The URL's query, without the question mark.
    #[prost(string, tag = "1")]
    pub query: String,
    /// The value of each of [`PushSettings::headers`].
    #[prost(btree_map = "string, string", tag = "2")]
    pub headers: BTreeMap<String, String>,
}

impl EndpointCredentials {
    /// Returns `None` if there are no values.
    pub fn if_any(self) -> Option<EndpointCredentials> {
        (self != EndpointCredentials::default()).then_some(self)
    }
}

impl fmt::Debug for EndpointCredentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("(redacted)")
    }
}

/// The format of a push request's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum PushFormat {
    /// No format, which is treated as `Envelope`.
    Unspecified = 0,
    /// The message's body.
    Raw = 1,
    /// A JSON object that contains the message.
    Envelope = 2,
}
