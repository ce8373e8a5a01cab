//! The state that all requests share.

use std::sync::Arc;

use dwell_transport::{ConnectionLimiter, TrustedProxies};

use crate::backend::Backend;

/// The settings of the HTTP API.
#[derive(Debug, Clone)]
pub struct Options {
    /// Whether connections use TLS. If so, browsers are told to send the session cookie only over TLS.
    pub uses_tls: bool,
    /// The names accepted in the `Host` header besides `localhost` and IP addresses, or `None` to accept any name.
    pub allowed_hosts: Option<Vec<String>>,
    /// The maximum size of the JSON body of a publish request, in bytes.
    pub publish_bytes_max: usize,
    /// The proxies whose requests are attributed to the client in `X-Forwarded-For`.
    pub trusted_proxies: TrustedProxies,
    /// The connection limit of the port.
    pub connections_max: usize,
}

pub type AppState = Arc<App>;

pub struct App {
    pub options: Options,
    pub backend: Arc<dyn Backend>,
    /// The connections of trusted proxies, shared among the clients whose requests they carry.
    pub proxied: ConnectionLimiter,
}
