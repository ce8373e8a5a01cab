//! Errors that stop a pusher, and failures of single attempts.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// An error that prevents pushing. It never contains a URL's credentials, path or query.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An entry of the allow list is malformed.
    #[error(
        "invalid push allow list entry {0:?}; use `public`, an IP address, a CIDR range, a host name or `*.DOMAIN`"
    )]
    InvalidRule(String),
    /// The file of certificate authorities cannot be used.
    #[error("cannot load the push CA file {}: {}", .0.display(), .1)]
    CaFile(PathBuf, String),
    /// The URL is malformed or unsupported.
    #[error("invalid push URL: {0}")]
    InvalidUrl(String),
    /// The allow list does not cover this host.
    #[error("{0} is not an allowed push destination; ask an administrator to add its address to `push_allow`")]
    NotAllowed(String),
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
    #[error("HTTP {status}: {excerpt}")]
    Status { status: u16, excerpt: String, retry_after: Duration },
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("cannot connect")]
    Connect(#[from] io::Error),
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
    /// The lease has ended, so there is nothing to record.
    #[error("the lease was revoked")]
    Revoked,
    /// The message cannot be turned into a request, so a retry would not help.
    #[error("cannot push the message: {0}")]
    InvalidMessage(String),
}
