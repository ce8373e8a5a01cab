//! The settings of a node and of a queue.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// The settings that all push queues on a node share.
#[derive(Debug, Clone)]
pub struct Config {
    /// The allowed destinations, in the forms that `docs/operations/push.md` describes.
    pub allow: Vec<String>,
    /// A PEM file of certificate authorities to trust in addition to the system's.
    pub ca_file: Option<PathBuf>,
    /// The HTTP proxy through which connections are tunneled, as `http://HOST:PORT`.
    pub proxy: Option<String>,
    /// A file that contains `USER:PASSWORD` for the proxy.
    pub proxy_credentials_file: Option<PathBuf>,
    /// The maximum number of connections that are the first of their queue. Must be at least 1.
    pub first_connections_max: usize,
    /// The maximum number of other connections.
    pub further_connections_max: usize,
    /// The memory for messages. Each connection and each queue can also hold one small message.
    pub memory_bytes_max: usize,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            allow: Vec::new(),
            ca_file: None,
            proxy: None,
            proxy_credentials_file: None,
            first_connections_max: 4096,
            further_connections_max: 1024,
            memory_bytes_max: 128 << 20,
        }
    }
}

/// The push settings of one queue. The type does not implement `Debug`, because it holds secrets.
#[derive(Clone)]
pub struct Endpoint {
    /// The `http` or `https` URL, without credentials or a fragment.
    pub url: String,
    /// The maximum number of requests in flight, from 1 to 5,000.
    pub concurrency: u32,
    /// The time allowed for connecting, sending a request and receiving the response's status.
    pub timeout: Duration,
    /// The format of request bodies.
    pub format: Format,
    /// The decoded secrets. A request has one signature for each.
    pub keys: Vec<Vec<u8>>,
    /// The HTTP headers of every request.
    pub headers: BTreeMap<String, String>,
    /// The names of the HTTP headers that messages may set.
    pub message_headers: Vec<String>,
    /// The longest delay that a response can cause, for its message or for the queue.
    pub retry_after_max: Duration,
}

/// The format of a request's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// A JSON object with the message's metadata and its body in base64. Most libraries can verify only JSON.
    Envelope,
    /// The message's body, with its content type.
    Raw,
}
