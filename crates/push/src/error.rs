//! Errors that stop a pusher, and failures of single attempts.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use http::StatusCode;

/// An error that prevents pushing. It never contains a URL's credentials, path or query.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An entry of the allow list is malformed.
    #[error("invalid `push_allow` entry {0:?}: {1}")]
    InvalidRule(String, &'static str),
    /// The proxy's URL is malformed. It is not shown, because it may contain a password.
    #[error("`push_proxy` must be `http://HOST:PORT`; put any credentials in `push_proxy_credentials_file`")]
    InvalidProxy,
    /// The proxy's credentials cannot be used.
    #[error("cannot use `push_proxy_credentials_file` {}: {}", .0.display(), .1)]
    ProxyCredentials(PathBuf, String),
    /// The file of certificate authorities cannot be used.
    #[error("cannot load the push CA file {}: {}", .0.display(), .1)]
    CaFile(PathBuf, String),
    /// The URL is malformed or unsupported.
    #[error("invalid push URL: {0}")]
    InvalidUrl(String),
    /// No entry of the allow list covers the URL.
    #[error(
        "this URL of {origin} is not an allowed push destination in the namespace `{namespace}`; check its scheme, \
         port and path, or ask an administrator to add it to `push_allow`"
    )]
    NotAllowed {
        /// The URL's scheme, host and port.
        origin: String,
        /// The queue's namespace.
        namespace: String,
    },
    /// The host resolves only to addresses that the allow list does not cover.
    #[error("{0} has no allowed address; ask an administrator to add one to `push_allow`")]
    NoAllowedAddress(String),
    /// The host is allowed only if it resolves into certain ranges, and does not resolve at present.
    #[error(
        "{0} does not resolve, and `push_allow` does not name it; correct the URL, or ask an administrator to add it"
    )]
    Unresolved(String),
    /// TLS cannot be set up.
    #[error(transparent)]
    Tls(#[from] tokio_rustls::rustls::Error),
    /// The metrics are already registered.
    #[error(transparent)]
    Metrics(#[from] prometheus::Error),
    /// The consumer has failed.
    #[error(transparent)]
    Client(#[from] dwell_client::Error),
}

/// The reason that an attempt failed. It is recorded, with its causes, in the message's history.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("HTTP {}: {excerpt}", .status.as_u16())]
    Status { status: StatusCode, excerpt: String, retry_after: Duration },
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("cannot connect")]
    Connect(#[from] io::Error),
    #[error("cannot connect through the proxy")]
    Proxy(#[source] io::Error),
    #[error("the request failed")]
    Http(#[from] hyper::Error),
    #[error("{0} has no allowed address; ask an administrator to add one to `push_allow`")]
    NotAllowed(String),
    /// The node could not read the message, so the attempt does not count.
    #[error("cannot load the message")]
    Unreadable,
    /// The request was aborted in favor of the queue's new URL, so the attempt does not count.
    #[error("the URL was replaced")]
    Replaced,
    /// The request was not sent, because the queue is held back. The attempt does not count.
    #[error("the endpoint has asked for a pause")]
    Held,
    /// The lease has ended, so there is nothing to record.
    #[error("the lease was revoked")]
    Revoked,
    /// The message cannot be turned into a request, so a retry would not help.
    #[error("cannot push the message: {0}")]
    InvalidMessage(String),
}
